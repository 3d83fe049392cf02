"""Transfers the cluster's internal passwords to a node that has missed their change.

The passwords are encrypted with the cluster's key, and the whole response is signed (`wal_client`).
"""

from __future__ import annotations

import json
from pathlib import Path

from pgha.commands import pgpool
from pgha.node import process
from pgha.node.state import write_durably
from pgha.protocol import paths
from pgha.time_scale import scaled

# These files are identical on all nodes.
FILES = (str(paths.PGPASS), str(pgpool.PCP_FILE), str(pgpool.PCPPASS_FILE))
CIPHER_TIMEOUT_S = scaled(10.0)


def _run_openssl(text: str, key: bytes, *more: str) -> str:
    """Encrypt or decrypt text with openssl(1) and the agents' key.

    Raises Failed("cipher").
    """
    words = ("openssl", "enc", "-aes-256-ctr", "-pbkdf2", "-pass", "env:KEY", "-a", "-A", *more)
    done = process.run(words, timeout_s=CIPHER_TIMEOUT_S, stdin=text, env={"KEY": key.decode()})
    done.require("cipher", "openssl")
    return done.stdout


def encode_files(key: bytes) -> bytes:
    """Return this node's password files, encrypted, as one line of JSON."""
    texts = {path: Path(path).read_text() for path in FILES}
    return json.dumps({"sealed": _run_openssl(json.dumps(texts), key)}).encode() + b"\n"


def write_files(line: bytes, key: bytes) -> bool:
    """Write the password files from another node's response, and tell whether any differed.

    The response of an older release has a different format, and is ignored.
    """
    document = json.loads(line)
    if not isinstance(document, dict):
        return False
    texts = json.loads(_run_openssl(str(document["sealed"]), key, "-d"))
    wanted = {Path(path): str(texts[path]).encode() for path in FILES}
    other = [file for file in wanted if not file.exists() or file.read_bytes() != wanted[file]]
    for file in other:
        write_durably(file, wanted[file], mode=0o600)
    return bool(other)
