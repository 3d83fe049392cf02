"""Manages pool_passwd: the roles that this node's Pgpool-II knows, with encrypted passwords.

Each change increments a version number, by which nodes find the latest file (`role_sync`).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import time
from collections.abc import Collection, Iterator, Mapping
from functools import lru_cache
from pathlib import Path, PurePath

from pgha.commands import pgpool as commands
from pgha.commands.base import Secret
from pgha.node import process
from pgha.node.errors import Failed, Refused
from pgha.node.pgpool import process as pgpool_process
from pgha.node.state import write_durably
from pgha.protocol import paths
from pgha.protocol.key_ring import key_id
from pgha.time_scale import scaled

ENCRYPT_TIMEOUT_S, LOCK_TIMEOUT_S = scaled(5.0), scaled(5.0)
PER_PASSWORD_S = scaled(0.05)
# A command changes all nodes together, but busy nodes may be seconds apart. Until the change has
# reached the other nodes, their files are older, whatever their version numbers.
PROPAGATION_S = 15.0

_PASSWD = Path(commands.PASSWD_FILE)


def put(passwords: Mapping[str, str]) -> None:
    """Set these roles' passwords in Pgpool-II, effective from the next connection.

    Raises Refused if a name or a password cannot work through Pgpool-II; nothing is changed then.
    """
    entries = encrypt_all(passwords)
    with write_lock():
        number, text = read_versioned()
        _write(commands.with_users(text, entries), number + 1)


def correct(name: str, password: str) -> None:
    """Correct one role's password that is wrong only on this node.

    The version number stays the same: other nodes must not copy the rest of this file, which may be
    outdated. Raises the same errors as `put`.
    """
    entries = encrypt_all({name: password})
    with write_lock():
        number, text = read_versioned()
        right = commands.with_users(text, entries)
        if right != text:
            _write(right, number)


def encrypt_all(passwords: Mapping[str, str], key: PurePath = commands.KEY_FILE) -> dict[str, str]:
    """Return the entries of pool_passwd for these passwords. Raises Refused, Failed."""
    secrets = {name: Secret(password) for name, password in passwords.items()}
    for name, secret in secrets.items():
        problem = commands.name_problem(name) or commands.password_problem(secret)
        if problem:
            raise Refused("bad-credentials", problem)
    command = commands.encrypt_passwords(*secrets.values(), key=key)
    limit_s = ENCRYPT_TIMEOUT_S + PER_PASSWORD_S * len(secrets)
    done = process.run(command.words, timeout_s=limit_s, stdin=command.stdin_bytes.decode())
    try:
        entries = commands.parse_encrypted(done.stdout, len(secrets))
    except ValueError as error:
        # Its output may name the key file, but neither stream contains a password.
        why = f"Could not encrypt passwords for Pgpool-II: {error} (exit code {done.status})."
        raise Failed("not-encrypted", why) from None
    return dict(zip(secrets, entries, strict=True))


def decrypted_password(name: str, key: PurePath = commands.KEY_FILE) -> str:
    """Return the password that Pgpool-II has for a role. Raises Failed."""
    prefix = commands.passwd_line(name, "AES").rstrip("\n")
    for line in read_versioned()[1].split("\n"):
        if line.startswith(prefix):
            if password := _last_decrypted(line.removeprefix(prefix), key, current_key_id()):
                return password
            raise Failed("no-password", "Could not decrypt pool_passwd.")
    raise Failed("no-password", f"Pgpool-II's pool_passwd has no password for the role {name}.")


@lru_cache(maxsize=1)
def _last_decrypted(entry: str, key: PurePath, _current_key_id: str) -> str:
    return decrypt(entry, key)


def decrypt(entry: str, key: PurePath) -> str:
    """Decrypt an entry with openssl, because pg_enc cannot decrypt; "" if the key does not fit.

    The parameters are pg_enc's (Pgpool-II 4.6, src/utils/ssl_utils.c).
    """
    cipher = ("-aes-256-cbc", "-md", "sha1", "-nosalt", "-pass", f"file:{key}")
    words = ("openssl", "enc", "-d", "-a", "-A", *cipher)
    done = process.run(words, timeout_s=ENCRYPT_TIMEOUT_S, stdin=entry)
    if done.status not in (0, 1):
        raise Failed("no-password", f"Could not decrypt pool_passwd (status {done.status}).")
    return "" if done.status else done.stdout


def drop(name: str) -> None:
    """Remove a role, so that Pgpool-II rejects its new connections.

    Open sessions continue.
    """
    with write_lock():
        number, text = read_versioned()
        _write(commands.without_user(text, name), number + 1)


def restore(earlier: str, *, but: Collection[str]) -> None:
    """Restore an earlier file, but keep the current entries of the roles in `but`."""
    with write_lock():
        number, text = read_versioned()
        lines = zip(commands.passwd_users(text), filter(None, text.split("\n")), strict=True)
        kept = {name: line.rpartition(":")[2] for name, line in lines if name in but}
        _write(commands.with_users(earlier, kept), number + 1)


def read_versioned() -> tuple[int, str]:
    """Return pool_passwd's version number and text.

    Clusters of older releases have version 0.
    """
    number = text = ""
    with contextlib.suppress(FileNotFoundError):
        text = _PASSWD.read_text()
        number = paths.PGPOOL_ROLES_SERIAL.read_text()
    return int(number) if number.strip().isdigit() else 0, text


def current_key_id() -> str:
    return key_id(Path(commands.KEY_FILE).read_text())


def adopt_if_newer(number: int, text: str, its_key_id: str = "", *, rather: bool) -> bool:
    """Adopt another node's file if it is newer than this node's, and tell whether it was adopted.

    number: the other file's version number.
    its_key_id: the ID of that file's key, if the other node tells it.
    rather: also adopt the file if the version is the same and the text differs.

    Raises Failed if the file has another key, as during a rotation.
    """
    with write_lock():
        if its_key_id and its_key_id != current_key_id():
            raise Failed("other-key", "The other node's Pgpool-II has another key.")
        own, mine = read_versioned()
        if text == mine and number > own:
            # Otherwise this node's next change would count as older than the other node's file.
            _write_version(number)
        if text == mine or number < own or (number == own and not rather):
            return False
        if _just_changed():
            return False
        _write(text, number)
        return True


def _just_changed() -> bool:
    return _PASSWD.exists() and 0 <= time.time() - _PASSWD.stat().st_mtime < PROPAGATION_S


def _write_version(number: int) -> None:
    write_durably(paths.PGPOOL_ROLES_SERIAL, f"{number}\n".encode(), mode=0o600)


def _write(text: str, number: int) -> None:
    """Replace pool_passwd atomically, and make every Pgpool-II process reopen it.

    Pgpool-II's children keep the file open, and reopen it on SIGHUP before their next client. The
    version number is written last: after a crash in between, the new text has an old number, and
    the node copies the file again.
    """
    write_durably(_PASSWD, text.encode(), mode=0o600)
    _write_version(number)
    children, main = pgpool_process.children(), pgpool_process.main_pid()
    # Signal the children directly too: the main process forwards the signal only when it is idle.
    for pid in (*children, *((main,) if main is not None else ())):
        process.send(pid, signal.SIGHUP)


@contextlib.contextmanager
def write_lock() -> Iterator[None]:
    """Hold the lock on pool_passwd.

    Raises Failed if another writer does not release it.
    """
    handle = os.open(_PASSWD.with_name("pool_passwd.lock"), os.O_WRONLY | os.O_CREAT, 0o600)

    def taken() -> bool:
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        return False

    try:
        if not process.holds_within(taken, LOCK_TIMEOUT_S):
            raise Failed("busy", "Another process is changing Pgpool-II's passwords.")
        yield
    finally:
        os.close(handle)
