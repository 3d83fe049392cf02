"""The cluster lock: an flock on one file on each host, with a note that names the holder.

The lock belongs to the process (over SSH, the connection) that acquired it and is released when
that ends, for whatever reason. So locks never go stale, and there is no command to break one.

**Only a lock held by an operator, a user who may use Docker on the host, is honoured.** The file is
in /tmp and world-writable because pgha 0.1 locks it there, and operators have separate accounts and
may reach Docker through sudo. So any local user can lock the file too, or replace it with a
symbolic link. That cannot be prevented, but it can be detected: if the file is locked or does not
belong to an operator, `lock_clearing` checks as root who holds it. Docker access grants root on the
host, so operators need no extra privilege for this. A non-operator's file is replaced by a new one,
which no other user can open until pgha has locked it. The check costs a second, and runs only in
those two cases.

A separate file for newer versions would not help: the old file would have to be locked as well, and
a non-operator could release it in the middle of a command.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import pwd
import secrets
import stat
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from datetime import datetime

from pgha.messages.advice import inv
from pgha.messages.errors import Failed, Locked, Refused
from pgha.programs.lock_clearing import SOCKET
from pgha.programs.sending import program
from pgha.time_scale import scaled

# The remote lock holder exits after this long without a heartbeat. A partitioned host has no other
# way to learn that the client's end of the connection is gone.
SILENCE_S = round(scaled(30))
HEARTBEAT_S = 5.0

_NOTE_BYTES = 2000


class UnusableLockFile(Failed):
    """The lock file is unusable or untrusted; root on the host can replace it."""


@dataclass(frozen=True)
class Note:
    """Describes the holder of the cluster lock.

    owner: the user and the command that hold the lock.
    since: when the lock was acquired, as local time in ISO 8601 with offset, to the second.
    taking: a random token that identifies one command, the same on all hosts that it locks.
    """

    owner: str
    since: str
    taking: str = ""

    def to_json(self) -> str:
        """Return the note as one line of JSON."""
        return json.dumps(asdict(self), ensure_ascii=False)


def note_now(owner: str) -> Note:
    """Create the note for a command that is acquiring the lock now."""
    since = datetime.now().astimezone().isoformat(timespec="seconds")
    return Note(owner, since, secrets.token_hex(8))


def lock_file_path(cluster: str) -> str:
    """Return the path of a cluster's lock file.

    It is in /tmp, which exists on every host, is writable by all users, and is emptied at boot.
    """
    return f"/tmp/pgha-{cluster}.lock"


def lock_holder_command(
    cluster: str, *, silence_s: int = SILENCE_S, check_owner: bool = True
) -> tuple[str, ...]:
    """Return the command line of the script that holds the lock on a remote host.

    The script holds the lock while it receives a line at least every `silence_s` seconds, and
    replies to each line.

    check_owner: whether to reject a lock file whose owner may not be an operator.
    """
    care = "wary" if check_owner else "trusting"
    return (*program("lock.sh"), lock_file_path(cluster), str(silence_s), care)


def note_reader_command(cluster: str) -> tuple[str, ...]:
    """Return the command line of the script that prints the lock holder's note."""
    return (*program("note.sh"), lock_file_path(cluster))


def read_local_note(cluster: str) -> str:
    """Return the note of the process that holds the lock on the local machine, or "" if none."""
    try:
        descriptor = os.open(lock_file_path(cluster), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return ""
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode) or _try_flock(descriptor, fcntl.LOCK_SH):
            return ""
        return os.pread(descriptor, _NOTE_BYTES, 0).decode("utf-8", "replace")
    finally:
        os.close(descriptor)


def _try_flock(descriptor: int, mode: int) -> bool:
    try:
        fcntl.flock(descriptor, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def describe_lock_holder(note: str) -> str:
    """Format a lock note as "A command is running (ann@laptop: restore), started at …"."""
    try:
        document = json.loads(note)
        return f"A command is running ({document['owner']}), started at {document['since']}"
    except ValueError, KeyError, TypeError:
        return "Another operator's command is running"


def locked_error(
    cluster: str, host: str, note: str, own_note: Note, ssh_name: str = ""
) -> Locked | Refused:
    """Return the error for a lock that is already held, naming the holder if possible.

    The note may be unreadable because another version of pgha wrote it. The error is Refused if the
    holder is this same command, which has locked the same machine under another host name.
    """
    try:
        document = json.loads(note)
        if document.get("taking") == own_note.taking:
            return Refused(
                f"{host} is the same machine as another host of the cluster.",
                next=f"ssh -G {ssh_name or host} | grep -i ^hostname",
                unchanged=True,
            )
        who, since = str(document["owner"]), f", running since {document['since']}"
    except ValueError, KeyError, TypeError, AttributeError:
        who, since = "another operator", ""
    return Locked(f"{cluster} is locked by {who}{since} (lock on {host}).", next=inv("status"))


def unusable_lock_file_error(cluster: str, why: str, host: str = "") -> UnusableLockFile:
    """Return the error for an unusable lock file.

    why: the rest of the sentence "The lock file …".
    host: the host's name; "" for the local machine.
    """
    path, where = lock_file_path(cluster), f" on {host}" if host else ""
    return UnusableLockFile(
        f"The lock file {path}{where} {why}.", next=f"ls -ld {os.path.dirname(path)} {path}"
    )


@contextlib.contextmanager
def hold_local_lock(
    cluster: str, host: str, note: Note, *, check_owner: bool = True
) -> Iterator[None]:
    """Hold the cluster lock on the local machine for the duration of the `with` block.

    Raises Locked immediately if another process holds the lock. Raises UnusableLockFile if the lock
    file is unusable, or if `check_owner` is set and the file does not belong to an operator.
    """
    path = lock_file_path(cluster)
    descriptor = _open_lock_file(cluster)
    try:
        owner = os.fstat(descriptor).st_uid
        if check_owner and not _is_operator(owner):
            raise unusable_lock_file_error(cluster, "belongs to a user without Docker access")
        if not _try_flock(descriptor, fcntl.LOCK_EX) and not read_local_note(cluster):
            time.sleep(1.0)  # A `status` command holds a shared lock briefly to read the note.
        if not _try_flock(descriptor, fcntl.LOCK_EX):
            held = os.pread(descriptor, _NOTE_BYTES, 0).decode("utf-8", "replace")
            raise locked_error(cluster, host, held, note)
        if not _is_same_file(path, descriptor):
            raise unusable_lock_file_error(cluster, "was replaced concurrently")
        # The file may be read-only because of another user's umask. The lock then works without a
        # note.
        with contextlib.suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, (note.to_json() + "\n").encode(), 0)
        yield
    finally:
        os.close(descriptor)


def _is_same_file(path: str, descriptor: int) -> bool:
    try:
        return os.path.samestat(os.lstat(path), os.fstat(descriptor))
    except FileNotFoundError:
        return False


def _is_operator(user: int) -> bool:
    """Tell whether a local user is root, the current user, or a member of Docker's group."""
    if user in (0, os.geteuid()):
        return True
    try:
        known = pwd.getpwuid(user)
        return os.stat(SOCKET).st_gid in os.getgrouplist(known.pw_name, known.pw_gid)
    except KeyError, OSError:
        return False


def _open_lock_file(cluster: str) -> int:
    """Open the lock file without following symbolic links; create it world-writable if missing."""
    path = lock_file_path(cluster)
    # O_NONBLOCK: opening a FIFO that has no writer would otherwise block.
    safe = os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        for flags in (os.O_RDWR, os.O_RDONLY):
            try:
                return _require_regular_file(cluster, os.open(path, flags | safe))
            except FileNotFoundError, PermissionError:
                continue
            except OSError as error:
                # On a read-only file system, retry read-only: flock needs only read access.
                if error.errno != errno.EROFS:
                    raise
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | safe, 0o666)
    except OSError as error:
        raise unusable_lock_file_error(cluster, f"cannot be opened: {error.strerror}") from None
    # Restore the permissions that the umask removed. If another user created the file first, only
    # that user can do so.
    with contextlib.suppress(PermissionError):
        os.fchmod(descriptor, 0o666)
    return _require_regular_file(cluster, descriptor)


def _require_regular_file(cluster: str, descriptor: int) -> int:
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise unusable_lock_file_error(cluster, "is not a regular file")
    return descriptor
