"""The preview of `init --from` accepts the source servers that libpq accepts later."""

import ssl
import subprocess

import pytest

from pgha.cluster.procedures.migration.source_preview import _tls
from pgha.commands.source import parse_source
from pgha.protocol.certificates.handshake import _run_handshake


def test_a_trusted_authority_from_plain_openssl_is_accepted(tmp_path, monkeypatch):
    def request(name, *more):
        files = ("-keyout", f"{name}.key", "-out", f"{name}.crt")
        words = ("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}")
        subprocess.run((*words, *files, *more), cwd=tmp_path, check=True, capture_output=True)

    def handshake():
        client = _tls(parse_source("postgresql://ann@old/shop?sslmode=verify-full"))
        client.check_hostname = False
        _run_handshake(server, client)

    request("ca")
    request("old", "-CA", "ca.crt", "-CAkey", "ca.key")
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "old.crt", tmp_path / "old.key")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
    handshake()
