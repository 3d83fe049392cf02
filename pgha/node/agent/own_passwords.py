"""The cluster's own passwords, as one agent hands them to another that was away while they changed.

They travel encrypted with the cluster's key; the answer as a whole is signed (`wal_client`).
"""

from __future__ import annotations

import json
from pathlib import Path

from pgha.commands import pgpool
from pgha.node import process
from pgha.node.state import write_durably
from pgha.protocol import paths

# Each node has the same ones.
FILES = (str(paths.PGPASS), str(pgpool.PCP_FILE), str(pgpool.PCPPASS_FILE))
CIPHER_S = 10.0


def _cipher(text: str, *more: str) -> str:
    """Through openssl(1), with the agents' key. Raises Failed("cipher")."""
    key = ("-pbkdf2", "-pass", f"file:{paths.AGENT_KEY}")
    words = ("openssl", "enc", "-aes-256-ctr", *key, "-a", "-A", *more)
    done = process.run(words, timeout_s=CIPHER_S, stdin=text)
    done.require("cipher", "openssl")
    return done.stdout


def answer() -> bytes:
    """This node's files, in one line."""
    texts = {path: Path(path).read_text() for path in FILES}
    return json.dumps({"sealed": _cipher(json.dumps(texts))}).encode() + b"\n"


def take(line: bytes) -> None:
    """Write what another node answered. One of an older version answers something else."""
    document = json.loads(line)
    if not isinstance(document, dict):
        return
    texts = json.loads(_cipher(str(document["sealed"]), "-d"))
    for path in FILES:
        write_durably(Path(path), str(texts[path]).encode(), mode=0o600)
