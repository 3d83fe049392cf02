"""Prompts for key passphrases and checks sudo access before a command's timeouts start."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from pgha.commands.base import secret
from pgha.hosts.credentials import Ask, Credentials
from pgha.hosts.docker_rights import MAY_USE_DOCKER
from pgha.hosts.ssh.machines import machine_for_host, resolve_route
from pgha.messages.errors import Unreachable
from pgha.settings.load import Mode, Settings
from pgha.settings.topology import Topology
from pgha.waiting import Deadline, at_once

if TYPE_CHECKING:
    from pgha.hosts.host import Host


def prompt_for_passphrases(
    settings: Settings, topology: Topology, credentials: Credentials, ask: Ask
) -> None:
    """Prompt once for the passphrase of each encrypted key that no SSH agent holds."""
    if settings.mode is Mode.SINGLE or credentials.passphrase:
        return
    for file in dict.fromkeys(_encrypted_key_files(settings, topology)):
        if file not in credentials.by_file:
            credentials.by_file[file] = secret(ask(f"Passphrase for {file}: "))


def _encrypted_key_files(settings: Settings, topology: Topology) -> Iterator[Path]:
    from pgha.hosts.ssh.authentication import files_needing_passphrase

    for host in topology.hosts:
        machine = machine_for_host(settings, host)
        # A configuration error is reported later, when the host is needed.
        with contextlib.suppress(Unreachable):
            limit = Deadline(machine.connect_timeout_s)
            for hop in resolve_route(machine, limit).hops:
                yield from files_needing_passphrase(hop, limit)


def probe_docker_access(hosts: Iterable[Host], settings: Settings) -> None:
    """Record in `Credentials.refused` the hosts on which Docker needs a sudo password."""
    limit_s = settings.ssh_connect_timeout
    jobs = {h.name: partial(h.run, MAY_USE_DOCKER, timeout_s=limit_s, check=False) for h in hosts}
    at_once(jobs, timeout_s=limit_s + 1)
