"""Fabric connections for the user's own tasks, which reach hosts the same way as pgha."""

from __future__ import annotations

import os
import shutil
from typing import IO, Any

import fabric  # type: ignore[import-untyped]
import paramiko

from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh.connect import open_host
from pgha.hosts.ssh.machines import Machine, resolve_route
from pgha.waiting import Deadline


def connection_to(machine: Machine, credentials: Credentials) -> fabric.Connection:
    """Return a Fabric connection to a machine, opened on first use.

    Raises Unreachable.
    """
    sudo = {"sudo": {"password": credentials.sudo.reveal() or None}}
    # `resolve_route` already applies the SSH configuration, so Fabric must not add its own
    # gateways.
    config = fabric.Config(overrides=sudo, ssh_config=paramiko.SSHConfig())
    if machine.local:
        return _LocalConnection(machine.name, config=config)
    hop = resolve_route(machine, Deadline(machine.connect_timeout_s)).hops[0]
    made = _RemoteConnection(machine.target.name, user=hop.user, port=hop.port, config=config)
    # Fabric would treat a plain assignment to an unknown attribute as a config setting.
    made._set(_machine=machine, _credentials=credentials)
    return made


class _RemoteConnection(fabric.Connection):  # type: ignore[misc]
    """A Fabric connection that checks host keys and supports docker-machine and jump hosts."""

    is_connected: bool

    def open(self) -> None:
        if not self.is_connected:
            opened = open_host(self._machine, self._credentials, [])
            self.client, self.transport = opened.client, opened.transport


class _LocalConnection(fabric.Connection):  # type: ignore[misc]
    """A Fabric connection that runs locally, so that tasks also work with MODE=single."""

    def open(self) -> None:
        """Do nothing, because the local machine needs no connection."""

    def run(self, command: str, **options: Any) -> Any:
        return self._run(self.config.runners.local(self), command, **options)

    def sudo(self, command: str, **options: Any) -> Any:
        return self._sudo(self.config.runners.local(self), command, **options)

    def put(self, local: str | IO[Any], remote: str | None = None, **_: Any) -> None:
        target = os.path.join(os.path.expanduser("~"), remote or "")
        if isinstance(local, str | os.PathLike):
            shutil.copy(local, target)
            return
        local.seek(0)
        content = local.read()
        with open(target, "wb") as file:
            file.write(content.encode() if isinstance(content, str) else content)

    def get(self, remote: str, local: str | IO[bytes] | None = None, **_: Any) -> None:
        source = os.path.join(os.path.expanduser("~"), remote)
        if local is None or isinstance(local, str | os.PathLike):
            shutil.copy(source, local or ".")
            return
        with open(source, "rb") as file:
            shutil.copyfileobj(file, local)
