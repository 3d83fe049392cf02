"""Validates the user's certificate files and converts them to the form that nodes get."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes

from pgha.commands.base import Secret
from pgha.messages.errors import Usage
from pgha.protocol.certificates import chain, handshake, pem
from pgha.protocol.certificates.issuing import IssuedCertificate

_UNREADABLE = (ValueError, UnsupportedAlgorithm, x509.InvalidVersion)


@dataclass(frozen=True)
class PemFile:
    path: Path
    text: str = field(repr=False)

    def usage_error(self, cause: str) -> Usage:
        return Usage(f"{self.path}: {cause}.", next=f"correct the files in {self.path.parent}")

    def blocks(self) -> tuple[pem.Block, ...]:
        try:
            return pem.parse_blocks(self.text)
        except ValueError as error:
            raise self.usage_error(str(error)) from error

    def certificates(self) -> dict[x509.Certificate, pem.Block]:
        """Return the file's certificates in order, each with its PEM block.

        Raises Usage.
        """
        found = (block for block in self.blocks() if block.is_certificate)
        try:
            return {x509.load_pem_x509_certificate(block.text.encode()): block for block in found}
        except _UNREADABLE as error:
            raise self.usage_error("the file contains an unreadable certificate") from error


def authority_text(ca: PemFile) -> str:
    """Return ca.crt without any private key, for nodes and clients.

    Raises Usage.
    """
    if not ca.certificates():
        raise ca.usage_error("the file contains no certificate")
    return pem.render_blocks(ca.text, [block for block in ca.blocks() if block.is_certificate])


def validated_certificate(crt: PemFile, key: PemFile, ca: PemFile) -> IssuedCertificate:
    """Return a certificate chain and key that the servers can load and libpq can verify.

    `crt` and `key` may be the same file. Raises Usage.
    """
    private, public = _load_key(key)
    if not crt.certificates():
        raise crt.usage_error("the file contains no certificate")
    known = crt.certificates() | key.certificates()
    leaf = next((each for each in known if _has_key(each, public)), None)
    if leaf is None:
        raise crt.usage_error("the certificate does not match the private key")
    if fault := chain.client_compatibility_fault(leaf):
        raise crt.usage_error(fault)
    sent, trusted = chain.order_chain(leaf, [*known]), ca.certificates()
    text = pem.render_blocks(crt.text, [known[each] for each in sent])
    roots = "".join(block.text for block in trusted.values())
    if said := handshake.handshake_error(text, Secret(private.text), roots):
        fault = chain.explain_rejection(sent, [*trusted], datetime.now(UTC))
        raise crt.usage_error(fault or f'verification with ca.crt failed, OpenSSL reports "{said}"')
    return IssuedCertificate(text, Secret(pem.render_blocks(key.text, [private])))


def require_name(
    crt: PemFile, issued: IssuedCertificate, hosts: Sequence[str], origin: str
) -> None:
    """Raise Usage unless verify-full accepts the certificate for at least one of these hosts.

    origin: where the host names come from, for the error message.
    """
    leaf = x509.load_pem_x509_certificate(issued.certificate.encode())
    if not any(chain.matches_host(leaf, host) for host in hosts):
        raise crt.usage_error(
            f"the certificate is not valid for {origin} ({', '.join(hosts)}), so "
            "sslmode=verify-full would fail"
        )


def _load_key(file: PemFile) -> tuple[pem.Block, PublicKeyTypes]:
    """Return the file's first private key, which OpenSSL would use, and its public key."""
    block = next((each for each in file.blocks() if each.is_key), None)
    if block is None:
        raise file.usage_error("the file contains no private key")
    if block.is_encrypted:
        raise Usage(
            f"{file.path}: the key has a passphrase, which cannot be entered when a node starts.",
            next=f"replace the key with the output of `openssl pkey -in {file.path}`",
        )
    try:
        return block, serialization.load_pem_private_key(block.text.encode(), None).public_key()
    except _UNREADABLE as error:
        raise file.usage_error("the key is damaged or of an unsupported type") from error


def _has_key(certificate: x509.Certificate, key: PublicKeyTypes) -> bool:
    try:
        return certificate.public_key() == key
    except _UNREADABLE:
        return False
