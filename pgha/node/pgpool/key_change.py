"""Replaces the key with which Pgpool-II's passwords are encrypted.

The passwords are first written to files whose names end with the new key's ID. Renaming the key
then decides the change, and `finish` can complete it after a crash.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from pgha.commands import pgpool as commands
from pgha.commands.base import Secret
from pgha.node import process
from pgha.node.pgpool import passwords
from pgha.node.pgpool import process as pgpool_process
from pgha.node.pgpool.suspension import LOGIN_S
from pgha.node.state import write_durably
from pgha.protocol import paths
from pgha.protocol.durability import sync_directory
from pgha.protocol.key_ring import key_id

_ENCRYPTED_FILES = (Path(commands.PASSWD_FILE), paths.UPGRADE_PASSWORDS)


def change(stop_pgpool: Callable[[], object]) -> None:
    """Put the next key into effect. Raises Failed, OSError.

    stop_pgpool: is called as late as possible. Pgpool-II reads its key only when it starts.
    """
    with passwords.write_lock():
        finish()
        new_id = key_id(paths.NEXT_PGPOOL_KEY.read_text())
        for file in filter(Path.exists, _ENCRYPTED_FILES):
            write_durably(_prepared(file, new_id), _with_next_key(file.read_text()).encode())
        process.holds_within(_has_no_login_under_way, LOGIN_S)
        stop_pgpool()
        os.replace(paths.NEXT_PGPOOL_KEY, commands.KEY_FILE)
        sync_directory(paths.CONFIG)
        sync_directory(paths.CONFIG.parent)
        finish()


def finish() -> None:
    """Put the files into place that were prepared for the current key."""
    for file in _ENCRYPTED_FILES:
        with contextlib.suppress(FileNotFoundError):
            # On a read-only disk, renaming a missing file fails with another error.
            if (prepared := _prepared(file, passwords.current_key_id())).exists():
                os.replace(prepared, file)
                sync_directory(file.parent)


def _prepared(file: Path, its_key_id: str) -> Path:
    return file.with_name(f"{file.name}.{its_key_id}")


def _has_no_login_under_way() -> bool:
    return not any(map(pgpool_process.is_logging_in, pgpool_process.children()))


def _with_next_key(text: str) -> str:
    """Encrypt a file's entries again. One that the current key cannot decrypt stays as it is."""
    plain = dict[str, str]()
    for name, line in zip(commands.passwd_users(text), filter(None, text.split("\n")), strict=True):
        password = passwords.decrypt(line.rpartition(":")[2].removeprefix("AES"), commands.KEY_FILE)
        if password and not commands.password_problem(Secret(password)):
            plain[name] = password
    entries = passwords.encrypt_all(plain, paths.NEXT_PGPOOL_KEY) if plain else {}
    return commands.with_users(text, entries)
