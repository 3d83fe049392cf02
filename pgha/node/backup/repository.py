"""Asks pgBackRest about the repository, and has it do things there."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path

from pgha.node import process
from pgha.node.backup import catalog, commands, row
from pgha.node.backup.catalog import Catalog
from pgha.node.backup.commands import Server
from pgha.node.errors import Failed
from pgha.node.postgres import data
from pgha.node.state import Node

# Storage far away may take its time for a list of tens of thousands of names.
ASK_S, PUSH_S = 120.0, 300.0


def server(node: Node, name: str = "") -> Server:
    """A node's PostgreSQL as pgBackRest reaches it; "": this node's own."""
    address = node.member(name).address if name and name != node.node else ""
    return Server(node.pgport, node.postgres_user, address)


def look(stanza: str) -> Catalog:
    """The backups that there are. Raises Failed("repository")."""
    said = _run("The repository of backups", commands.info(stanza), ASK_S)
    try:
        return catalog.parse(said)
    except ValueError as error:
        raise Failed("repository", f"pgBackRest's answer cannot be read: {error}.") from error


def archived(stanza: str) -> frozenset[str]:
    """The WAL that is there, by its files' names. Raises Failed("repository")."""
    return row.archived(listing(stanza))


def listing(stanza: str) -> str:
    """The paths of the WAL that is there, one a line. Raises Failed("repository")."""
    return _run("The repository's WAL", commands.listing(stanza), ASK_S)


def text_of(stanza: str, path: str) -> str:
    """A file of the WAL's part. Raises Failed("repository")."""
    return _run(f"{path} in the repository", commands.file(stanza, path), ASK_S)


def time_of(stanza: str, path: str) -> float:
    """When a file there was written, in seconds since 1970. Raises Failed("repository")."""
    said = _run(f"{path} in the repository", commands.details(stanza, path), ASK_S)
    return float(next(iter(json.loads(said).values()))["time"])


def begin(node: Node) -> None:
    """Make the cluster's part of the repository; no harm where it is there. Raises
    Failed("repository")."""
    _run("The repository", commands.create(node.cluster, server(node)), ASK_S)


def require_own(node: Node, found: Catalog) -> None:
    """Raises Failed("foreign") where the repository has another database under our name."""
    system = data.need_control().system_identifier
    if found.system not in ("", system):
        raise Failed(
            "foreign",
            f"The repository has backups of another database that was called {node.cluster}: name "
            "another place in BACKUP_REPO, or move these away",
        )


def push(node: Node, file: Path) -> None:
    """Ship a finished segment or a history file. Raises Failed("repository")."""
    _run(f"{file.name} in the repository", commands.push(node.cluster, str(file)), PUSH_S)


def withdraw(stanza: str, files: Iterable[Path]) -> None:
    """Remove the repository's copies of these segments, so that they can be shipped again. One with
    another checksum is no copy, and stays. Raises Failed("repository")."""
    there = listing(stanza)
    for file in files:
        checksum = hashlib.sha1(file.read_bytes(), usedforsecurity=False).hexdigest()
        for path in row.copies(there, file.name, checksum):
            remove(stanza, path)


def remove(stanza: str, path: str) -> None:
    """A file of the WAL's part. Raises Failed("repository")."""
    _run(f"{path} in the repository", commands.remove(stanza, path), ASK_S)


def _run(what: str, words: tuple[str, ...], timeout_s: float) -> str:
    done = process.run(words, timeout_s=timeout_s)
    if done.status != 0:
        raise Failed("repository", f"{what}: {reason(done)}")
    return done.stdout


def reason(done: process.Done) -> str:
    """pgBackRest's first error, without its process's number. If it ends with a colon, the next
    line has the reason."""
    first = done.reason
    if first.endswith(":"):
        after = f"{done.stderr}{done.stdout}".partition(first)[2]
        first += " " + after.strip().partition("\n")[0]
    return first.partition("ERROR: ")[2] or first
