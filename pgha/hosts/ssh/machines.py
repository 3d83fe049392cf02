"""Resolves a host name to an SSH route, from docker-machine's store or the SSH configuration."""

from __future__ import annotations

import os
import pwd
import shutil
import socket
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.commands.base import Command
from pgha.hosts.account import expand_home, home, user_name
from pgha.hosts.processes import ProcessTimeout, run_locally
from pgha.hosts.ssh import docker_machine, openssh
from pgha.hosts.ssh.openssh import Hop, Jump, LocalEnvironment, ResolvedConfig
from pgha.messages.errors import Unreachable
from pgha.messages.program_output import error_lines
from pgha.settings.destination import Destination
from pgha.settings.load import Mode, Settings
from pgha.settings.topology import LOCAL_HOST
from pgha.settings.variables import ssh_destinations
from pgha.waiting import Deadline

# More jump hosts than any real route has, so reaching this limit means a ProxyJump loop.
_MAX_HOPS = 16
# For pgha's own tests: an environment variable that names an ssh_config file. With it, MODE=single
# reaches the local machine through that file's entry for `localhost`, as it would any other host.
TEST_SSH_CONFIG = "PGHA_TEST_SSH_CONFIG"

ConfigLookup = Callable[[Jump, tuple[Jump, ...]], ResolvedConfig]


@dataclass(frozen=True)
class Machine:
    """A host's name and the settings that determine how to reach it.

    name: the host's name in the settings.
    local: whether commands run on the local machine, without SSH.
    ssh_config: the only SSH configuration file to use; None for the user's and the system's.
    known_hosts: a file that replaces the user's known_hosts files; None to follow the SSH
        configuration.
    connect_timeout_s: the timeout for connecting, including authentication.
    store: docker-machine's storage directory; None if there is none.
    destination: the name to look up in the store or with OpenSSH; None to use `name`.
    """

    name: str
    local: bool
    ssh_config: Path | None
    known_hosts: Path | None
    connect_timeout_s: float
    store: Path | None = None
    destination: Destination | None = None

    @property
    def target(self) -> Jump:
        """The name to look up, with any user and port that override the result."""
        way = self.destination or Destination(self.name)
        return Jump(way.host, way.user, way.port)


@dataclass(frozen=True)
class SshRoute:
    """The SSH route to a machine.

    hops: the machine itself first, then the jump host that leads to it, and so on.
    look: an `ssh` command with which the user can test the connection and accept an unknown host
        key.
    """

    hops: tuple[Hop, ...]
    look: Command


def machine_for_host(settings: Settings, host: str) -> Machine:
    """Return the Machine for a host in the settings; always the local one with MODE=single."""
    single = settings.mode is Mode.SINGLE
    if single and (config := os.environ.get(TEST_SSH_CONFIG)):
        return Machine(LOCAL_HOST, False, Path(config), None, settings.ssh_connect_timeout)
    store = settings.machine_storage_path or "~/.docker/machine"
    return Machine(
        name=LOCAL_HOST if single else host,
        local=single,
        ssh_config=_optional_path(settings.ssh_config),
        known_hosts=_optional_path(settings.ssh_known_hosts),
        connect_timeout_s=settings.ssh_connect_timeout,
        store=expand_home(store),
        destination=None if single else ssh_destinations(settings).get(host),
    )


def _optional_path(text: str) -> Path | None:
    return expand_home(text) if text else None


def resolve_route(machine: Machine, deadline: Deadline) -> SshRoute:
    """Resolve the SSH route to a machine, without connecting to it.

    Raises Unreachable, naming the unusable file or quoting ssh's error.
    """
    stored = _read_docker_machine(machine)
    look = Command((*_build_ssh_argv(machine, stored), "true"))
    if stored is not None:
        return SshRoute(
            (docker_machine.direct_hop(stored, local_environment(), machine.known_hosts),), look
        )

    def ask_ssh(jump: Jump, through: tuple[Jump, ...]) -> ResolvedConfig:
        return _query_ssh_config(
            machine, openssh.config_query_command(jump, machine.ssh_config, through), deadline
        )

    # If `ssh` is not installed, Paramiko reads the configuration, with limited support for Match.
    ask = ask_ssh if shutil.which("ssh") else _paramiko_lookup(machine)
    try:
        return SshRoute(
            resolve_hops(machine.target, ask, local_environment(), machine.known_hosts), look
        )
    except ValueError as error:
        raise Unreachable(
            f"The SSH configuration of {machine.name} cannot be read: {error}.", next=look.quoted
        ) from None


def ssh_prefix(machine: Machine) -> str:
    """Return the `ssh …` prefix that a user types to run a command on a machine; "" if local."""
    if machine.local:
        return ""
    try:
        return Command(_build_ssh_argv(machine, _read_docker_machine(machine))).quoted
    except Unreachable:
        return Command(_build_ssh_argv(machine, None)).quoted


def ssh_argv(machine: Machine) -> tuple[str, ...]:
    """Return the `ssh` command line for a machine, with its options.

    Raises Unreachable.
    """
    return _build_ssh_argv(machine, _read_docker_machine(machine))


def _build_ssh_argv(
    machine: Machine, stored: docker_machine.MachineConfig | None
) -> tuple[str, ...]:
    known = _known_hosts_options(machine)
    if stored is not None:
        return docker_machine.ssh_command(stored, known)
    configuration = ("-F", str(machine.ssh_config)) if machine.ssh_config else ()
    to = machine.target
    port = ("-p", str(to.port)) if to.port else ()
    return ("ssh", *configuration, *known, *port, f"{to.user}@{to.name}" if to.user else to.name)


def resolve_hops(
    name: str | Jump, lookup: ConfigLookup, local: LocalEnvironment, known_hosts: Path | None
) -> tuple[Hop, ...]:
    """Return the hops to a destination, in the order of `SshRoute.hops`.

    As in OpenSSH, the last ProxyJump host leads to the destination. It is reached through the hosts
    before it, which override its own configuration. Raises ValueError.
    """
    found: list[Hop] = []
    jump, through = Jump(name) if isinstance(name, str) else name, tuple[Jump, ...]()
    while len(found) < _MAX_HOPS:
        hop = openssh.hop_from_config(jump.name, lookup(jump, through), local, known_hosts)
        found.append(hop)
        if not hop.jumps:
            return tuple(found)
        *before, jump = hop.jumps
        through = tuple(before)
    raise ValueError(f"ProxyJump forms a loop through {jump.name}")


def local_environment() -> LocalEnvironment:
    """Describe the local machine and the current user, for expanding the SSH configuration.

    Like OpenSSH, take the home directory from the user database rather than from HOME.
    """
    try:
        user = pwd.getpwuid(os.getuid())
        directory, name = user.pw_dir, user.pw_name
    except KeyError:
        # The UID has no entry in the user database, as can happen in a container.
        directory, name = str(home()), user_name()
    return LocalEnvironment(Path(directory), name, os.getuid(), socket.gethostname(), os.environ)


def _read_docker_machine(machine: Machine) -> docker_machine.MachineConfig | None:
    if machine.store is None:
        return None
    to = machine.target
    file = docker_machine.config_path(machine.store, to.name)
    look = f"docker-machine inspect {to.name}"
    try:
        found = docker_machine.read_config(machine.store, to.name)
        return found and replace(found, user=to.user or found.user, port=to.port or found.port)
    except OSError as error:
        raise Unreachable(f"{file} cannot be read: {error.strerror}.", next=look) from None
    except ValueError as error:
        raise Unreachable(f"{file} cannot be used: {error}.", next=look) from None


def _known_hosts_options(machine: Machine) -> tuple[str, ...]:
    if machine.known_hosts is None:
        return ()
    # OpenSSH splits this option's value at spaces, so quote a path that contains one.
    file = str(machine.known_hosts)
    return ("-o", f'UserKnownHostsFile="{file}"' if " " in file else f"UserKnownHostsFile={file}")


def _query_ssh_config(machine: Machine, command: Command, deadline: Deadline) -> ResolvedConfig:
    try:
        status, stdout, stderr = run_locally(command.words, b"", deadline, None)
    except ProcessTimeout:
        # For example, a `Match exec` command that hangs.
        message = f"ssh timed out after {deadline} reading your ssh_config for {machine.name}."
        raise Unreachable(message, next=command.quoted) from None
    except OSError as error:
        raise Unreachable(f"ssh cannot be started: {error.strerror}.") from None
    if status != 0:
        said = error_lines(stderr) or (f"exit code {status}",)
        raise Unreachable(
            f"ssh could not read the configuration for {machine.name}: {said[0].rstrip('.')}.",
            next=command.quoted,
            details=said[1:],
        )
    return openssh.parse_ssh_config_output(stdout)


def _paramiko_lookup(machine: Machine) -> ConfigLookup:
    from pgha.hosts.ssh.without_ssh import load_config_lookup

    return load_config_lookup(machine.ssh_config or local_environment().home / ".ssh" / "config")
