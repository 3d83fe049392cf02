"""Takes a cluster's lock on every host.

If a local user without access to Docker holds the lock file, it is taken away from that user.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.hosts.locking import Note, UnusableLockFile, lock_file_path, note_now
from pgha.limits import DOCKER_S
from pgha.messages.errors import Locked, PghaError, Refused, Unreachable
from pgha.programs.sending import program

if TYPE_CHECKING:
    from pgha.hosts.host import Host


@contextlib.contextmanager
def lock_all(
    hosts: Sequence[Host], cluster: str, owner: str, image: str = ""
) -> Iterator[tuple[Host, ...]]:
    """Take the lock on every reachable host, and yield those hosts.

    Every operator locks the hosts one by one in the same order, so one of two always wins.
    image: the image of the helper container that checks for an unauthorized lock holder.
    Raises Locked if another command holds the lock, and Refused if no host responds.
    """
    answering: list[Host] = []
    silent, note = list[PghaError](), note_now(owner)
    with contextlib.ExitStack() as held:
        for host in hosts:
            try:
                _lock_host(held, host, cluster, note, image)
                answering.append(host)
            except Unreachable as error:
                silent.append(error)
        if not answering:
            first, *others = silent
            raise Refused(
                first.message,
                next=first.next,
                details=(*first.details, *(o.message for o in others)),
                unchanged=True,
            )
        yield tuple(answering)


def _lock_host(
    held: contextlib.ExitStack, host: Host, cluster: str, note: Note, image: str
) -> None:
    """Take the lock on one host, evicting an unauthorized holder if necessary."""
    try:
        held.enter_context(host.lock(cluster, note))
        return
    except (Locked, Refused, UnusableLockFile) as error:
        # The note in a lock file can be forged, so the holder is checked even if the note looks
        # like this operator's.
        try:
            freed = _evict_unauthorized_holder(host, cluster, image)
        except PghaError as why:
            # The check failed, so assume that another operator's command holds the lock.
            freed = False
            reason = (why.message, *why.details)[-1]
            error.details += (
                f"Could not check if an unauthorized user holds pgha's lock: {reason}",
            )
        if not freed and not isinstance(error, UnusableLockFile):
            raise
    held.enter_context(host.lock(cluster, note, check_owner=freed))
    if freed:
        # Open the new lock file to other users only now, so that none could lock it first.
        host.run(Command(("chmod", "666", lock_file_path(cluster))), timeout_s=DOCKER_S)


def _evict_unauthorized_holder(host: Host, cluster: str, image: str) -> bool:
    """Take the lock file away from an unauthorized user, acting as root on the host.

    Returns False if a legitimate operator holds the lock.
    Raises PghaError if the check or the removal fails.
    """
    path = lock_file_path(cluster)
    look = Command(("sh", "-c", 'stat -c %d:%i "$1" && id -u && id -g', "look", path))
    seen = host.run(look, timeout_s=DOCKER_S).stdout.split()
    command = docker.run_on_host(
        image, program("lock_clearing.py"), (path, *seen), labels={docker.HELPER_LABEL: cluster}
    )
    return host.run(command, timeout_s=DOCKER_S).stdout.strip() == "free"
