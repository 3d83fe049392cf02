"""Takes a cluster's lock file away from a user who may not use Docker on the host.

It runs as root in a helper container, whose image may come from an earlier release, so it imports
only the standard library. See `pgha.hosts.locking`.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
import stat
import subprocess
import sys
import time
from collections.abc import Iterator

SOCKET = "/var/run/docker.sock"
# The time allowed between a program's opening the file and locking it. Earlier releases do not
# check afterwards that the path still names the same file.
OPEN_TO_LOCK_S = 0.2


def replace_lock_file(path: str, expected_id: str, user: int, group: int) -> str:
    """Replace the lock file unless an operator holds it, and return the outcome.

    * `free`: `path` is now a new file that only `user` can open.
    * `held`: an operator holds the lock, and nothing was changed.
    * `elsewhere`: `path` here is not the file that the user sees.

    expected_id: the file's `device:inode`, as the user sees it.
    """
    found = os.lstat(path)
    if f"{found.st_dev}:{found.st_ino}" != expected_id:
        return "elsewhere"
    with _try_lock(path, found) as locked:
        if not locked and held_by_operator(found, user):
            return "held"
        aside = f"{path}.{secrets.token_hex(4)}"
        fresh = f"{aside}.new"
        os.fchown(
            handle := os.open(fresh, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), user, group
        )
        os.close(handle)
        os.rename(path, aside)
        os.rename(fresh, path)
        time.sleep(OPEN_TO_LOCK_S)
        if not locked and held_by_operator(found, user):
            # In the meantime, the non-operator released the lock and an operator acquired it.
            os.rename(aside, path)
            return "held"
        with contextlib.suppress(OSError):
            os.unlink(aside)  # A directory is left in place, because its contents are unknown.
        return "free"


@contextlib.contextmanager
def _try_lock(path: str, found: os.stat_result) -> Iterator[bool]:
    """Try to hold the lock in the `with` block, and yield False if another process has it.

    Anything other than a regular file counts as acquired, because nobody can hold a lock on it.
    """
    if not stat.S_ISREG(found.st_mode):
        yield True
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield True
    except BlockingIOError:
        yield False
    finally:
        os.close(descriptor)


def held_by_operator(found: os.stat_result, operator: int) -> bool:
    """Tell whether a user who may use Docker holds a lock on this file.

    A process that cannot be inspected is assumed to. PID 1 is skipped: it runs no user's command,
    but services hand it file descriptors to keep.

    operator: the user who started this container, and so may use Docker whatever sudo lists.
    """
    for pid in (each for each in os.listdir("/proc") if each.isdigit() and each != "1"):
        try:
            if _holds_lock(pid, found) and may_use_docker(pid, operator):
                return True
        except PermissionError:
            return True
        except (FileNotFoundError, ProcessLookupError):
            continue  # The process has exited.
    return False


def _holds_lock(pid: str, found: os.stat_result) -> bool:
    """Tell whether a process holds a lock on the file, according to proc_pid_fdinfo(5)."""
    for number in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(os.stat(f"/proc/{pid}/fd/{number}"), found):
                with open(f"/proc/{pid}/fdinfo/{number}") as info:
                    if any(line.startswith("lock:") for line in info):
                        return True
    return False


def may_use_docker(pid: str, operator: int) -> bool:
    """Tell whether a process's user is root or `operator`, or has Docker's group or sudo."""
    with open(f"/proc/{pid}/status") as status:
        fields = dict(line.rstrip("\n").split(":\t", 1) for line in status if ":\t" in line)
    # Use the real IDs, so that a setuid-root program counts as the user who started it.
    user, group = fields["Uid"].split()[0], fields["Gid"].split()[0]
    if int(user) in (0, operator):
        return True
    with contextlib.suppress(FileNotFoundError):
        if str(os.stat(SOCKET).st_gid) in (group, *fields["Groups"].split()):
            return True
    with contextlib.suppress(FileNotFoundError):
        asked = ("sudo", "-n", "-l", "-U", f"#{user}", "docker")
        return subprocess.run(asked, capture_output=True, timeout=5).returncode == 0
    return False


if __name__ == "__main__":
    os.chroot(sys.argv[1])
    os.chdir("/")
    print(replace_lock_file(sys.argv[2], sys.argv[3], int(sys.argv[4]), int(sys.argv[5])))
