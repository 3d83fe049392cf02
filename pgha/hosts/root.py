"""Runs commands as root on a host: as the login itself, or by sudo with or without a password."""

from __future__ import annotations

from dataclasses import dataclass

from pgha.commands.base import Command, Secret
from pgha.hosts.host import Host
from pgha.limits import DOCKER_S

NO_PASSWORD = Secret("")
# `-k`: sudo reads its line although it may have been told a moment ago, so the command gets none.
_ASKING = ("sudo", "-k", "-S", "-p", "")


@dataclass(frozen=True)
class Root:
    """words: those that make a command root's; none if the login is root. password: sudo's."""

    words: tuple[str, ...] = ()
    password: Secret = NO_PASSWORD

    def of(self, command: Command) -> Command:
        """Return the command as root's. The password goes by standard input."""
        if not self.password:
            return Command((*self.words, *command.words), command.stdin)
        fed = f"{self.password.reveal()}\n{command.stdin_bytes.decode()}"
        return Command((*self.words, *command.words), Secret(fed))


def root_on(host: Host, password: Secret = NO_PASSWORD) -> Root | None:
    """Find out how to be root there; None if there is no way. Raises Unreachable."""
    ways = (Root(), Root(("sudo", "-n")), *((Root(_ASKING, password),) if password else ()))
    for way in ways:
        told = host.run(way.of(Command(("id", "-u"))), timeout_s=DOCKER_S, check=False)
        if told.stdout.strip() == "0":
            return way
    return None
