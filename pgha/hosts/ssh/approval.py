"""Lets the user approve an SSH agent's signatures before a command's timeouts start."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable

from pgha.hosts.credentials import Approvals
from pgha.hosts.host import Host
from pgha.hosts.remote import SshHost
from pgha.hosts.ssh.machines import machine_for_host, resolve_route
from pgha.limits import VERIFY_PAUSE_S
from pgha.messages.errors import Unreachable
from pgha.settings.load import Settings
from pgha.waiting import Deadline


def await_approval(settings: Settings, hosts: Iterable[Host], approvals: Approvals) -> None:
    """Log in ahead of time to the hosts for which an SSH agent may have to sign.

    If no signature is slow, return after the first login, so that an unreachable host causes no
    delay.
    """
    logged_in = threading.Event()

    def log_in(host: SshHost) -> None:
        limit_s = settings.ssh_connect_timeout
        try:
            hops = resolve_route(machine_for_host(settings, host.name), Deadline(limit_s)).hops
            if any(hop.agent and os.path.exists(hop.agent) for hop in hops):
                host.connect()
                logged_in.set()
        except Unreachable:
            return  # The command reports the error later if it needs this host.

    remote = (host for host in hosts if isinstance(host, SshHost))
    for thread in (logins := [threading.Thread(target=log_in, args=(h,)) for h in remote]):
        thread.daemon = True
        thread.start()
    for thread in logins:
        while thread.is_alive() and (approvals.are_needed or not logged_in.is_set()):
            thread.join(VERIFY_PAUSE_S)
