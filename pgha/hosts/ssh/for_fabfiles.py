"""Fabric connections for people's own tasks, which reach a host as pgha does."""

from __future__ import annotations

import os
import shutil
from typing import IO, Any

import fabric  # type: ignore[import-untyped]
import paramiko

from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh.connect import open_host
from pgha.hosts.ssh.machines import Machine, way_to
from pgha.waiting import Deadline


def connection_to(machine: Machine, credentials: Credentials) -> fabric.Connection:
    """Return a connection that opens when it is first used. Raises Unreachable."""
    sudo = {"sudo": {"password": credentials.sudo.reveal() or None}}
    # `way_to` has read the SSH configuration: Fabric is not to add gateways of its own.
    config = fabric.Config(overrides=sudo, ssh_config=paramiko.SSHConfig())
    if machine.local:
        return _ThisMachine(machine.name, config=config)
    hop = way_to(machine, Deadline(machine.connect_timeout_s)).hops[0]
    made = _Host(machine.target.name, user=hop.user, port=hop.port, config=config)
    # Fabric takes an unknown attribute for a setting.
    made._set(_machine=machine, _credentials=credentials)
    return made


class _Host(fabric.Connection):  # type: ignore[misc]
    """Checks the host's key, and knows docker-machine's store and jump hosts."""

    is_connected: bool

    def open(self) -> None:
        if not self.is_connected:
            limit = Deadline(self._machine.connect_timeout_s)
            opened = open_host(self._machine, self._credentials, limit)
            self.client, self.transport = opened.client, opened.transport


class _ThisMachine(fabric.Connection):  # type: ignore[misc]
    """The one host of MODE=single, which needs no SSH: the same task works there."""

    def open(self) -> None:
        """Open nothing."""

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
