"""Takes the lock of every host of a cluster, also from users who may not use Docker there."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.errors import Locked, PghaError, Refused, Unreachable
from pgha.hosts.locking import Barred, Note, note_now, path_of
from pgha.limits import DOCKER_S
from pgha.programs.sending import program

if TYPE_CHECKING:
    from pgha.hosts.host import Host


@contextlib.contextmanager
def lock_all(
    hosts: Sequence[Host], cluster: str, owner: str, image: str = ""
) -> Iterator[tuple[Host, ...]]:
    """Hold the lock of every host that answers, and tell which. Raises Locked; Refused if none
    answers.

    One after the other, in the same order for everybody: of two operators one comes first.
    image: of the container by which a stranger is found out.
    """
    answering: list[Host] = []
    silent, note = list[PghaError](), note_now(owner)
    with contextlib.ExitStack() as held:
        for host in hosts:
            try:
                _enter(held, host, cluster, note, image)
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


def _enter(held: contextlib.ExitStack, host: Host, cluster: str, note: Note, image: str) -> None:
    """Take the lock of one host; from a stranger too, if need be."""
    try:
        held.enter_context(host.lock(cluster, note))
        return
    except (Locked, Refused, Barred) as error:
        # Notes can be copied: one that seems our own is looked at too.
        try:
            freed = _free(host, cluster, image)
        except PghaError as why:
            # As before anybody looked: an operator may be at work.
            freed = False
            told = (why.message, *why.details)[-1]
            error.details += (f"Could not check if an unauthorized user holds pgha's lock: {told}",)
        if not freed and not isinstance(error, Barred):
            raise
    held.enter_context(host.lock(cluster, note, wary=freed))
    if freed:
        # Nobody else could open it before it was locked.
        host.run(Command(("chmod", "666", path_of(cluster))), timeout_s=DOCKER_S)


def _free(host: Host, cluster: str, image: str) -> bool:
    """Have root of the host take the lock's file from a stranger; False where an operator has it.

    Raises PghaError where that cannot be done.
    """
    path = path_of(cluster)
    look = Command(("sh", "-c", 'stat -c %d:%i "$1" && id -u && id -g', "look", path))
    seen = host.run(look, timeout_s=DOCKER_S).stdout.split()
    command = docker.run_on_host(
        image, program("lock_clearing.py"), (path, *seen), labels={docker.HELPER_LABEL: cluster}
    )
    return host.run(command, timeout_s=DOCKER_S).stdout.strip() == "free"
