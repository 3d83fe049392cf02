"""Writes local files atomically; files with secrets are readable only by their owner."""

from __future__ import annotations

import contextlib
import os
import secrets
import stat
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from pgha.messages.errors import Refused
from pgha.protocol.durability import sync_directory_if_supported


class TargetExists(Refused):
    """The target exists with different contents, and replacing it was not allowed."""


@dataclass(frozen=True)
class Placed:
    """The result of writing a file.

    changed: False if the file already had these contents.
    aside: the path to which the previous file was moved, if any.
    """

    changed: bool
    aside: Path | None = None


def write_private_file(
    target: Path, text: str, *, stamp: str = "", force: bool, dry_run: bool
) -> Placed:
    """Write `text` to `target` atomically, with mode 0600.

    stamp: the timestamp in the name under which a previous file is kept; by default, now.

    Raises TargetExists if a different file exists and `force` is not set, and Refused if the file
    cannot be written.
    """
    with _refuse_on_os_error(target):
        there = os.path.lexists(target)
        if there and _has_contents(target, text):
            if not dry_run and stat.S_IMODE(target.stat().st_mode) != 0o600:
                target.chmod(0o600)
            return Placed(changed=False)
        if there and not force:
            raise TargetExists(f"{target} already exists and its contents differ.", unchanged=True)
        stamp = stamp or datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
        aside = target.with_name(f"{target.name}.{stamp}") if there else None
        if not dry_run:
            _write_atomically(target, text.encode(), aside)
        return Placed(changed=True, aside=aside)


def write_public_file(target: Path, text: str) -> Path | None:
    """Write a file without secrets that other users' programs must be able to read.

    Returns the path to which a previous, different file was moved. Raises Refused.
    """
    with _refuse_on_os_error(target):
        if _has_contents(target, text):
            return None
        target.parent.mkdir(parents=True, exist_ok=True)
        placed = write_private_file(target, text, force=True, dry_run=False)
        target.chmod(0o644)
        return placed.aside


def create_file(target: Path, text: str, *, private: bool) -> None:
    """Create a file that must not exist yet.

    private: use mode 0600 instead of the umask's mode.

    Raises Refused if the file cannot be written, or if another process created it first.
    """
    with _refuse_on_os_error(target):
        target.parent.mkdir(exist_ok=True)
        draft = target.with_name(f".{target.name}.{secrets.token_hex(4)}")
        handle = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if private else 0o666)
        try:
            with os.fdopen(handle, "wb") as file:
                file.write(text.encode())
                file.flush()
                os.fsync(file.fileno())
            _link_or_rename(draft, target)
        finally:
            draft.unlink(missing_ok=True)
        sync_directory_if_supported(target.parent)


def _link_or_rename(draft: Path, target: Path) -> None:
    """Give the draft its final name without replacing an existing file.

    A hard link, unlike a rename, never replaces a file. Some shared folders do not support links.
    """
    try:
        os.link(draft, target)
    except OSError:
        if os.path.lexists(target):
            raise
        os.rename(draft, target)


def rewrite(target: Path, data: bytes) -> None:
    """Replace a file's contents, keeping its owner and any symlink, and set mode 0600.

    Raises Refused if the file cannot be written or belongs to another user.
    """
    target = Path(os.path.realpath(target))
    with _refuse_on_os_error(target):
        owner = target.stat() if target.exists() else None
        if owner is not None and os.geteuid() not in (0, owner.st_uid):
            raise Refused(
                f"{target} belongs to another user and was not changed.", next=f"ls -l {target}"
            )
        if owner is not None and target.read_bytes() == data:
            target.chmod(0o600)
            return
        _write_atomically(target, data, None, owner)


@contextlib.contextmanager
def _refuse_on_os_error(target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        why = error.strerror or type(error).__name__
        raise Refused(f"{target} cannot be written: {why}.") from None


def _has_contents(target: Path, text: str) -> bool:
    if not target.is_file():
        return False
    expected = text.encode()
    with target.open("rb") as file:
        return file.read(len(expected) + 1) == expected


def _write_atomically(
    target: Path, data: bytes, aside: Path | None, owner: os.stat_result | None = None
) -> None:
    target.parent.mkdir(exist_ok=True)
    # mkstemp uses mode 0600, so other users can never read the file.
    handle, name = tempfile.mkstemp(prefix=f".{target.name}.", dir=target.parent)
    try:
        with os.fdopen(handle, "wb") as file:
            if owner is not None:
                os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        if aside is not None:
            os.rename(target, aside)
        os.rename(name, target)
    except BaseException:
        if aside is not None and not os.path.lexists(target):
            os.rename(aside, target)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name)
        raise
    sync_directory_if_supported(target.parent)
