"""The connections to a cluster's hosts and nodes: opened on first use, reused, closed together."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from pgha.commands.base import secret
from pgha.hosts.credentials import Ask, Credentials
from pgha.settings.destination import parse_destination
from pgha.settings.load import Mode, Settings
from pgha.settings.removed_nodes import with_removed_nodes
from pgha.settings.server_settings import (
    NO_SERVER_SETTINGS,
    ServerSettings,
    with_extension_settings,
)
from pgha.settings.topology import Node, Topology, topology

if TYPE_CHECKING:
    from pgha.cluster.world import RealWorld
    from pgha.hosts.host import Host, Observer
    from pgha.hosts.reach import Reach
    from pgha.hosts.ssh.machines import Machine
    from pgha.provision.container import Provision
    from pgha.status.state import ClusterState, NodeState


class ClusterAccess:
    """The connections to a cluster, and the credentials that its hosts require.

    observer: is notified of each command that is run.
    ask: prompts for a key's passphrase or the sudo password; None if prompting is impossible.
    server: the settings from the user's PostgreSQL configuration file.
    env: the env file's name, as in `Provision`.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        observer: Observer | None = None,
        ask: Ask | None = None,
        server: ServerSettings = NO_SERVER_SETTINGS,
        env: str = "",
    ) -> None:
        self.settings = settings
        self._server, self._env = server, env
        self.topology: Topology = topology(settings)
        self.credentials = Credentials(settings.ssh_passphrase, settings.sudo_password)
        self._observer = observer
        self._ask = ask
        self._opened: tuple[Reach, RealWorld] | None = None
        self.last_seen: ClusterState | None = None
        # The stopped containers whose volumes `status` has read, when it did so, and the result.
        self.volumes_read: tuple[object, float, tuple[NodeState, ...]] = (None, 0.0, ())
        self._other_hosts: dict[str, Host] = {}
        # The repository that the operator has named; `backup` then leaves out the other one.
        self.only_repository: int | None = None
        # Resources that were handed to a caller; `close` releases them.
        self.closing = contextlib.ExitStack()

    def with_settings(self, settings: Settings) -> ClusterAccess:
        """Return a copy with other settings and the same credentials.

        The caller must close it.
        """
        other = ClusterAccess(
            settings, observer=self._observer, ask=self._ask, server=self._server, env=self._env
        )
        other.credentials = self.credentials
        return other

    def select_repository(self, number: int) -> None:
        """Make backup commands, and the nodes' reports, refer to repository 1 or 2."""
        self.provision = replace(self.provision, repository=number)
        if self._opened is not None:
            self._opened[1].nodes.repository = number

    @contextlib.contextmanager
    def using_repository(self, number: int) -> Iterator[None]:
        before = self.provision.repository
        self.select_repository(number)
        try:
            yield
        finally:
            self.select_repository(before)

    def with_nodes(self, more: tuple[Node, ...]) -> ClusterAccess:
        """Return a copy that also reaches nodes which the settings no longer name.

        The caller must close it.
        """
        other = self.with_settings(with_removed_nodes(self.settings, more))
        other.topology = replace(self.topology, nodes=(*self.topology.nodes, *more))
        return other

    def resolve_published_addresses(self) -> None:
        """Update the topology with the current addresses of the interfaces that PUBLISH names.

        No host is contacted if it names none.
        """
        from pgha.cluster.world import RealWorld
        from pgha.hosts.host import null_observer
        from pgha.hosts.interfaces import resolve_interfaces

        named = topology(self.settings)
        if not any(node.outside and node.outside.is_interface for node in named.nodes):
            return
        reach, world = self._open()
        world.nodes.close()
        self.topology = resolve_interfaces(reach, named)
        self.provision = replace(self.provision, topology=self.topology)
        self._opened = reach, RealWorld(reach, self.provision, self._observer or null_observer)

    @property
    def reach(self) -> Reach:
        return self._open()[0]

    def host(self, name: str) -> Host:
        """Return a node's host by its name, or an application host by its SSH destination."""
        from pgha.hosts.host import null_observer
        from pgha.hosts.ssh.connect import host_of

        if node := next((n.name for n in self.topology.nodes if n.host == name), None):
            return self.reach.host(node)
        if name not in self._other_hosts:
            observer = self._observer or null_observer
            self._other_hosts[name] = host_of(self.machine(name), observer, self.credentials)
        return self._other_hosts[name]

    def machine(self, destination: str) -> Machine:
        """Return how to reach an application host."""
        from pgha.hosts.ssh.machines import machine_for_host

        way = parse_destination(destination)
        return replace(machine_for_host(self.settings, way.host), destination=way)

    @property
    def world(self) -> RealWorld:
        return self._open()[1]

    @cached_property
    def provision(self) -> Provision:
        from pgha.images.inputs import image_name
        from pgha.provision.container import Provision

        image = image_name(self.settings)
        server = with_extension_settings(self._server, self.settings.extensions)
        return Provision(self.settings, self.topology, image, server, self._env)

    def open_without_waiting(self) -> None:
        """Prepare the connections, but leave it to each observation how long it waits for a login.

        Otherwise the first use waits for slow hosts.
        """
        self._open(waits=False)

    def _open(self, *, waits: bool = True) -> tuple[Reach, RealWorld]:
        from pgha.cluster.world import RealWorld
        from pgha.hosts.host import null_observer

        if self._opened is None:
            observer = self._observer or null_observer
            if self._ask is not None:
                from pgha.hosts.ssh.unlocking import prompt_for_passphrases

                prompt_for_passphrases(self.settings, self.topology, self.credentials, self._ask)
            reach = build_reach(self.settings, self.topology, observer, self.credentials)
            self._opened = reach, RealWorld(reach, self.provision, observer)
            if waits:
                from pgha.hosts.logins import await_logins

                await_logins(reach.hosts())
            elif self.topology.swarm:
                from pgha.hosts.ssh.approval import await_approval

                await_approval(self.settings, reach.hosts(), self.credentials.approvals)
        return self._opened

    def close(self) -> None:
        """Close every connection, and every resource that was handed to a caller."""
        self.closing.close()
        self.reconnect()

    def reconnect(self) -> None:
        """Close the connections to hosts and nodes, so that the next use opens new ones."""
        if self._opened is not None:
            reach, world = self._opened
            world.nodes.close()
            reach.close()
        for host in self._other_hosts.values():
            host.close()
        self._opened = None

    def whole(self, *, rest: bool = False, patient: bool = False) -> ClusterState:
        """Observe every node, and return the cluster's state.

        If a host demands the sudo password and the operator enters it, the nodes are observed
        again.
        """
        state = self.world.whole(rest=rest, patient=patient)
        if self._ask_for_sudo_if_refused():
            state = self.world.whole(rest=rest, patient=patient)
        self.last_seen = state
        return state

    def ensure_docker_access(self, hosts: Sequence[Host] | None = None) -> None:
        """Prompt for the sudo password if any of the hosts (None: all) needs it to run Docker.

        If prompting is impossible, the hosts are not contacted.
        """
        from pgha.hosts.ssh.unlocking import probe_docker_access

        reach = self.reach
        if self._can_ask_for_docker_sudo:
            probe_docker_access(reach.hosts() if hosts is None else hosts, self.settings)
            self._ask_for_sudo_if_refused()

    @property
    def can_ask_for_sudo(self) -> bool:
        """True if prompting is possible, and the sudo password is neither known nor asked for."""
        return self._ask is not None and not (self.credentials.sudo or self.credentials.sudo_asked)

    @property
    def _can_ask_for_docker_sudo(self) -> bool:
        """Like `can_ask_for_sudo`, but for Docker, which never runs through sudo locally."""
        return self.can_ask_for_sudo and self.settings.mode is not Mode.SINGLE

    def _ask_for_sudo_if_refused(self) -> bool:
        return self._can_ask_for_docker_sudo and self.ask_for_sudo(self.credentials.refused)

    def ask_for_sudo(self, hosts: Iterable[str]) -> bool:
        """Prompt for the sudo password of these hosts, and tell whether one was entered.

        There is no prompt if the password is known or was asked for before.
        """
        names = sorted(hosts)
        if self._ask is None or not names or not self.can_ask_for_sudo:
            return False
        self.credentials.sudo_asked = True
        question = f"sudo password on {', '.join(names)}: "
        self.credentials.sudo = secret(self._ask(question))
        return bool(self.credentials.sudo)


def build_reach(
    settings: Settings,
    topology: Topology,
    observer: Observer | None = None,
    credentials: Credentials | None = None,
) -> Reach:
    """Build the handles for every node's host and container, without connecting yet."""
    from pgha.hosts.host import Host, null_observer
    from pgha.hosts.local_agent import can_connect_directly
    from pgha.hosts.reach import NodeLocation, Reach
    from pgha.hosts.remote import SshHost
    from pgha.hosts.ssh.connect import create_container_handle, host_of, import_fabric
    from pgha.hosts.ssh.machines import machine_for_host, ssh_prefix

    seen = observer or null_observer
    hosts, places = dict[str, Host](), dict[str, NodeLocation]()
    for node in topology.nodes:
        machine = machine_for_host(settings, node.host)
        if machine.name not in hosts:
            hosts[machine.name] = host_of(machine, seen, credentials)
        host = hosts[machine.name]
        places[node.name] = NodeLocation(
            host, ssh_prefix(machine), create_container_handle(host, node.container, seen)
        )
    if not can_connect_directly() or any(isinstance(host, SshHost) for host in hosts.values()):
        # Import Fabric while the Docker engines are queried, which saves `status` 0.1 s.
        threading.Thread(target=import_fabric, daemon=True, name="import of Fabric").start()
    return Reach(places)
