"""Validates SSH host certificates against the `@cert-authority` lines of known_hosts.

Does no I/O.

Sources: OpenSSH, PROTOCOL.certkeys; sshkey.c, `sshkey_cert_check_host`.
"""

from __future__ import annotations

import base64
from fnmatch import fnmatchcase

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    SSHCertificateType,
    load_ssh_public_identity,
)

from pgha.hosts.ssh.public_keys import key_type_of


def certificate_error(blob: bytes, authorities: frozenset[bytes], name: str, now_s: float) -> str:
    """Return a sentence on why a host certificate is not valid for `name`, or "" if it is.

    authorities: the public keys of the trusted CAs.
    now_s: the current Unix time.
    """
    line = b" ".join((key_type_of(blob).encode(), base64.b64encode(blob)))
    try:
        certificate = load_ssh_public_identity(line)
        if not isinstance(certificate, SSHCertificate):
            return "The host presented no certificate."
        signer = certificate.signature_key()
        certificate.verify_cert_signature()
    except ValueError, InvalidSignature, UnsupportedAlgorithm:
        return "The host certificate is invalid or uses an unsupported signature algorithm."
    public = signer.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    names = [each.decode("utf-8", "replace").lower() for each in certificate.valid_principals]
    if base64.b64decode(public.split()[1]) not in authorities:
        return "The host certificate is signed by an untrusted CA."
    if isinstance(signer, RSAPublicKey) and _is_signed_with_sha1(blob, signer):
        return "The host certificate is signed with SHA-1, which is no longer secure."
    if certificate.type is not SSHCertificateType.HOST or certificate.critical_options:
        return "The host certificate was rejected: wrong type, or unsupported options."
    if not certificate.valid_after <= now_s < certificate.valid_before:
        return "The host certificate has expired or is not yet valid."
    if names and not any(fnmatchcase(name.lower(), pattern) for pattern in names):
        return f"The host certificate is valid only for {', '.join(names)}."
    return ""


def _is_signed_with_sha1(blob: bytes, signer: RSAPublicKey) -> bool:
    """Tell whether a certificate's RSA signature uses SHA-1 (the `ssh-rsa` algorithm).

    The certificate ends with the algorithm's name, a 4-byte length and the signature.
    """
    return blob[: -((signer.key_size + 7) // 8) - 4].endswith(b"ssh-rsa")
