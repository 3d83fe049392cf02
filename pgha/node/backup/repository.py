"""Runs pgBackRest to read from and write to the repository."""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from pathlib import Path

from pgha.messages.program_output import ERROR
from pgha.node import process
from pgha.node.backup import catalog, commands
from pgha.node.backup.catalog import Catalog
from pgha.node.backup.commands import Server
from pgha.node.errors import Failed
from pgha.node.state import Node
from pgha.programs.inspection import extract_s3_error
from pgha.time_scale import scaled

ASK_S, PUSH_S, DELETE_S = scaled(120.0), scaled(300.0), 6 * 3600.0
PUT_ATTEMPTS = 3
# pgBackRest's exit codes: repo-get found no such file; CryptoError (src/build/error/error.yaml).
MISSING, GARBLED = 1, 95
# The directory of a stanza's WAL, such as `17-1`. It never changes, so it is cached.
_ARCHIVE = re.compile(r"\d+-\d+")
_archives: dict[str, str] = {}


def server(node: Node, name: str = "") -> Server:
    """Return how pgBackRest reaches PostgreSQL on node `name`; "" means this node."""
    address = node.member(name).address if name and name != node.node else ""
    return Server(node.pgport, node.postgres_user, address)


def read_catalog(stanza: str) -> Catalog:
    """Return a stanza's catalog of backups.

    Raises Failed: "key", "repository".
    """
    said = _run("The backup repository", commands.info(stanza), ASK_S)
    try:
        return catalog.parse(said)
    except catalog.WrongKey as error:
        raise Failed(
            "key",
            f"BACKUP_KEY does not match the backups of {stanza}. They were made with a different "
            "key or without encryption",
        ) from error
    except ValueError as error:
        raise Failed("repository", f"Could not read the backups of {stanza}: {error}") from error


def list_stanzas() -> list[str]:
    """List the stanzas of all clusters. Raises Failed("repository")."""
    return _list("The backup repository", commands.list_stanzas()).split()


def list_archive(stanza: str, path: str) -> str:
    """List one directory of the archived WAL, one name per line.

    Raises Failed("repository").
    """
    return _list("The repository's WAL", commands.list_archive(stanza, path))


def _list(what: str, command: tuple[str, ...]) -> str:
    listed = _run(what, command, ASK_S)
    if listed.strip() == ".":  # Otherwise the repository would seem empty.
        why = f"the storage reports the directory {command[-1]} as a file"
        raise Failed("repository", f"{what} cannot be listed: {why}")
    return listed


def read_archive_file(stanza: str, path: str) -> bytes | None:
    """Read a file of the archived WAL; None if it is missing or cannot be decrypted.

    Raises Failed("repository") if the storage fails.
    """
    return _read_file(commands.get_archive_file(stanza, path), path)


def list_backup_files(stanza: str, label: str) -> frozenset[str]:
    """List a backup's files that are not empty. Raises Failed("repository")."""
    listed = json.loads(
        _run(f"The backup {label}", commands.list_backup_files(stanza, label), PUSH_S)
    )
    return frozenset(name for name, entry in listed.items() if entry.get("size"))


def list_backups(stanza: str) -> list[str]:
    """List the names in a stanza's directory of backups. Raises Failed("repository")."""
    return _list("The backup repository", commands.list_backups(stanza)).split()


def list_backup_history(stanza: str) -> list[str]:
    """List the paths of pgBackRest's copies of all manifests. Raises Failed("repository")."""
    return [f"backup.history/{name}" for name in list_backup_files(stanza, "backup.history")]


def read_backup_file(stanza: str, label: str, name: str) -> bytes | None:
    """Read a file of a backup; None if it is missing or cannot be decrypted."""
    return _read_file(commands.get_backup_file(stanza, label, name), f"{label}/{name}")


def read_note(stanza: str, name: str) -> bytes | None:
    """Read one of pgha's notes about a stanza; None if it is missing or cannot be decrypted.

    Notes are small files that are stored next to the timeline history files.
    """
    if stanza not in _archives:
        found = [each for each in list_archive(stanza, "").split() if _ARCHIVE.fullmatch(each)]
        if not found:
            return None
        _archives[stanza] = max(found)
    return read_archive_file(stanza, f"{_archives[stanza]}/{name}")


def _read_file(command: tuple[str, ...], path: str) -> bytes | None:
    done = _run_binary(command)
    if done.returncode in (0, MISSING, GARBLED):
        return None if done.returncode else done.stdout
    said = process.ProcessResult(done.returncode, "", done.stderr.decode(errors="replace"))
    raise Failed(
        "repository", f"Could not read {path} in the backup repository: {error_message(said)}"
    )


def read_segment(stanza: str, path: str) -> bytes | None:
    """Read and decompress a segment; None if it is missing or damaged."""
    packed = read_archive_file(stanza, path)
    done = _run_binary(commands.UNPACK, packed) if packed else None
    return done.stdout if done and done.returncode == 0 else None


def write_note(stanza: str, name: str, text: str) -> None:
    """Write one of pgha's notes about a stanza.

    pgBackRest 2.60 has no `repo-put`, but `archive-push` accepts any file, and overwrites one that
    is not a segment.

    Raises Failed("repository").
    """
    with tempfile.TemporaryDirectory() as place:
        Path(place, name).write_text(text)
        # Concurrent writers share pgBackRest's temporary file, so another one may rename it first.
        for attempts_left in reversed(range(PUT_ATTEMPTS)):
            try:
                push(stanza, Path(place, name))
                return
            except Failed as error:
                if not attempts_left or "[FileMoveError]" not in error.message:
                    raise


def create_stanza(node: Node, stanza: str) -> None:
    """Create a stanza in the repository, unless it exists.

    Raises Failed("repository").
    """
    _run("The repository", commands.create_stanza(stanza, server(node)), ASK_S)


def push(stanza: str, file: Path) -> None:
    """Upload a finished segment or a history file.

    Raises Failed("repository").
    """
    _run(f"{file.name} in the repository", commands.push(stanza, str(file)), PUSH_S)


def remove_archive_file(stanza: str, path: str) -> None:
    """Delete a file of the archived WAL.

    Raises Failed("repository").
    """
    _run(f"{path} in the repository", commands.remove_archive_file(stanza, path), ASK_S)


def change(command: tuple[str, ...]) -> None:
    """Run a command that annotates or deletes backups. Raises Failed("repository")."""
    _run(f"pgBackRest's {command[-1]}", command, DELETE_S)


def backup_details(stanza: str, label: str) -> str:
    """Return pgBackRest's JSON description of one backup.

    Raises Failed("repository").
    """
    return _run(f"The backup {label}", commands.info(stanza, label), ASK_S)


def _run(what: str, words: tuple[str, ...], timeout_s: float) -> str:
    done = process.run(words, timeout_s=timeout_s, moves_data=True)
    if done.status != 0:
        raise Failed("repository", f"{what}: {error_message(done)}")
    return done.stdout


def _run_binary(command: tuple[str, ...], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    try:
        return subprocess.run(
            command, input=stdin, capture_output=True, timeout=PUSH_S, env=process.environment()
        )
    except subprocess.TimeoutExpired as error:
        raise Failed("repository", f"Timed out after {PUSH_S:g} s reading {command[-1]}") from error


def error_message(done: process.ProcessResult) -> str:
    """Return pgBackRest's first error message, without the process number.

    If the message ends with a colon, the next line has the cause and is appended.
    """
    said = f"{done.stderr}{done.stdout}"
    # Its hints are left out: they advise commands that pgha runs, or options that skip checks.
    first = next(filter(ERROR.search, said.splitlines()), done.reason)
    if refusal := extract_s3_error(said):
        first = f"{first.rstrip(':')}: {refusal}"
    elif first.endswith(":"):
        after = said.partition(first)[2]
        first += " " + after.strip().partition("\n")[0]
    return first.partition("ERROR: ")[2] or first
