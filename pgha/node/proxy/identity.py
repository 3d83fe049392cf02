"""A proxy's key and self-signed certificate, which its peers pin."""

from __future__ import annotations

import os
import site
from collections.abc import Iterable
from pathlib import Path

from pgha.node.proxy.reports import IDENTITY, fetch_offer
from pgha.node.state import write_durably
from pgha.protocol.certificates.issuing import create_identity
from pgha.protocol.durability import remove_durably, sync_directory
from pgha.protocol.proxy import VOLUME, Peer

NEXT, OLD = VOLUME / "identity.next.pem", VOLUME / "identity.old.pem"


def certificate(file: Path) -> str:
    """Return the certificate in one of the files, without its key; "" if the file is missing."""
    return file.read_text().partition("-----BEGIN PRIVATE")[0] if file.exists() else ""


def ensure(file: Path) -> str:
    """Create a key unless the file exists, and return its certificate."""
    if not file.exists():
        site.main()  # The launcher has skipped the packages, among them `cryptography`.
        # HAProxy checks a gateway's certificate for the name of the service that it asks for.
        made = create_identity(("postgres", "pooler"))
        write_durably(file, (made.certificate + made.key.reveal()).encode())
    return certificate(file)


def switch() -> str:
    """Make the next key the current one, if there is one, and return the current certificate."""
    if NEXT.exists():
        write_durably(OLD, IDENTITY.read_bytes())
        os.replace(NEXT, IDENTITY)
        sync_directory(VOLUME)
    return certificate(IDENTITY)


def retire(peers: Iterable[Peer]) -> str:
    """Delete the old key if the gateways reject it and admit the new one. Otherwise say why not."""
    for gateway in (each for each in peers if each.certificate and OLD.exists()):
        if fetch_offer(gateway, OLD):
            return f"The gateway of {gateway.name} still admits the old key."
        if not fetch_offer(gateway):
            return f"The gateway of {gateway.name} does not admit the new key."
    remove_durably(OLD)
    return ""
