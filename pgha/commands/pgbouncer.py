"""Commands for a pooler's container, on its host. They work with every image that has a pooler."""

from __future__ import annotations

from pathlib import Path

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.programs.sending import program

# How long clients may stay at a pooler that is to end; then, how long their transactions may last.
CLIENTS_S, TRANSACTIONS_S = 10, 60


def drain(container: str, console: Path) -> tuple[Command, ...]:
    """PgBouncer takes no more clients, lets its own finish, and ends. console: its socket."""
    limits = str(CLIENTS_S), str(TRANSACTIONS_S)
    script = Command((*program("drain_pooler.py"), str(console), *limits), user="postgres")
    return (
        docker.never_restart(container),
        docker.exec_detached(container, script),
        docker.wait(container),
    )
