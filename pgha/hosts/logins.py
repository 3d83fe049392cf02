"""Waits for the logins to the hosts, so that they use up none of a command's own time limits."""

from __future__ import annotations

from collections.abc import Iterable

from pgha.hosts.host import Host
from pgha.hosts.remote import SshHost
from pgha.limits import GREETING_S, VERIFY_PAUSE_S
from pgha.waiting import Deadline, waiting_for


def await_logins(hosts: Iterable[Host]) -> None:
    """Connect to all hosts at once, and wait for those that are slow rather than lost.

    A host counts as slow if its SSH server has responded, or if no other host is any faster. An
    attempt ends after SSH_CONNECT_TIMEOUT. The command reports its error if it needs that host.
    """
    remote = [host for host in hosts if isinstance(host, SshHost)]
    attempts, greeting = [host.pool.attempt() for host in remote], Deadline(GREETING_S)

    def is_slow(host: SshHost) -> bool:
        return host.is_logging_in or not any(each.is_connected for each in remote)

    for host, attempt in zip(remote, attempts, strict=True):
        with waiting_for(f"the SSH connection to {host.name}"):
            while attempt and attempt.is_running and (is_slow(host) or not greeting.passed):
                attempt.wait(Deadline(VERIFY_PAUSE_S))
