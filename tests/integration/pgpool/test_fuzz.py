"""Fuzzes pgha's parsers in Pgpool-II with libFuzzer.

Each file in fuzz/ states its invariants.
"""

import base64
import hashlib
import hmac
import struct
from pathlib import Path

import pytest

from pgha.images.inputs import base_name
from pgha.settings.load import parse
from tests.client.engine import docker
from tests.extent import extent
from tests.integration.c_images import build_once, c_context
from tests.integration.image import SOURCE

FUZZERS = "pgha-test-fuzz"
RUNS = extent(50_000, 50_000, 5_000_000)


def message(kind, body):
    return kind + struct.pack("!I", len(body) + 4) + body


def scram_server_messages():
    """Return the messages that PostgreSQL sends in a successful SCRAM login.

    They use the harness's nonce (RFC 5802).
    """
    nonce = b"r=" + b"A" * 24
    first = nonce + b"server,s=c2FsdA==,i=1"
    key = hmac.digest(hashlib.pbkdf2_hmac("sha256", b"secret", b"salt", 1), b"Server Key", "sha256")
    proof = hmac.digest(key, b"n=,%b,%b,c=biws,%bserver" % (nonce, first, nonce), "sha256")
    steps = {10: b"SCRAM-SHA-256\0\0", 11: first, 12: b"v=" + base64.b64encode(proof), 0: b""}
    return b"".join(message(b"R", struct.pack("!I", code) + body) for code, body in steps.items())


ERROR, READY = message(b"E", b"SFATAL\0C28P01\0\0"), message(b"Z", b"I")
SHOW = message(b"Q", b"show pool_nodes\0")
# Seed inputs for each parser, as (bytes from the client, bytes from the server).
SEEDS = {
    "startup": [
        (b"\0\3\0\2_pq_.a\0b\0application_name\0psql\0user\0shop\0\0", b""),
        (struct.pack("!HHII", 1234, 5678, 1, 2), b""),
    ],
    "login": [(message(b"p", b"secret\0"), scram_server_messages() + ERROR), (b"", ERROR)],
    "relay": [
        (SHOW + message(b"P", b"\0select 1\0\0\0") + message(b"S", b"") + SHOW, READY * 2),
        (SHOW, ERROR + message(b"Z", b"E")),
        # These messages end just before the end of the relay's buffer.
        (message(b"d", bytes(65_520)) + SHOW, message(b"G", bytes(65_528)) + READY),
    ],
}


@pytest.fixture(scope="module")
def fuzzers(tmp_path_factory):
    context = c_context("fuzz", tmp_path_factory.mktemp("fuzz"))
    base = base_name(parse("", source="-", environ=SOURCE))
    build_once(FUZZERS, context, filter(Path.is_file, context.rglob("*")), BASE=base)
    return FUZZERS


@pytest.mark.parametrize("parser", SEEDS)
def test_no_input_breaks_the_parser(fuzzers, parser, tmp_path):
    for number, (client, server) in enumerate(SEEDS[parser]):
        for options in range(4):
            seed = bytes([options]) + client + b"||||" + server
            (tmp_path / f"{number}-{options}").write_bytes(seed)
    container = ("run", "--rm", "--network=none", f"--volume={tmp_path}:/corpus", fuzzers)
    fuzz = f"./{parser} -runs={RUNS} -timeout=60 -artifact_prefix=/corpus/ /corpus 2>&1"
    output = docker(*container, "sh", "-c", fuzz, timeout_s=7200)
    assert "an input was accepted" in output
    assert f"Done {RUNS} runs" in output
