"""Test clusters on a lab: one node per host, and the client on a host without a node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dotenv import dotenv_values

from lab import Lab
from pgha.settings.load import load
from pgha.settings.topology import Node
from pgha.waiting import Deadline
from tests.chaos.chaos_cluster import ChaosCluster
from tests.client.client import Client
from tests.client.engine import Engine
from tests.integration import networks
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import RealCluster
from tests.lab.image_store import preload

NODES = ("node-0", "node-1", "node-2")
# The fourth host, which runs no node.
CLIENTS_HOST = "node-3"
SWARM_PORT = 2377
NETWORK_REMOVAL_S = 20.0


def engine_of(lab: Lab, host: str) -> Engine:
    """Return a host's Docker engine, reached by `docker exec`, so it works during a partition."""
    return Engine("docker", "exec", "-i", f"{lab.name}-{host}")


# The variables that a test cluster inherits from the lab's env file.
_INHERITED_VARIABLES = (
    *("MODE", "MACHINE_STORAGE_PATH", "SSH_KNOWN_HOSTS", "MEMORY_MB"),
    *("DOCKER_REGISTRY_HOST", "DOCKER_REGISTRY_PORT"),
)


# Lists the same files as `RealCluster._files`.
_FILES = r"""
find "$1" \( -name pgdata -o -name archive -o -name disk-check \) -prune -o -print |
while read -r file; do
    case ${file##*/} in
        state.json | pool_passwd | node.json) echo "$file: $(cat "$file")" ;;
        *) echo "$file" ;;
    esac
done
"""


class BaseLabCluster(RealCluster):
    """A `RealCluster` whose nodes run on lab hosts instead of on this machine."""

    lab: Lab
    ssh_destination = NODES[0]

    def __init__(self, lab: Lab, name: str, directory: Path, **settings: str) -> None:
        self.lab = lab
        given = dotenv_values(lab.files.env)
        ours = {key: given[key] or "" for key in _INHERITED_VARIABLES} | {
            "VOLUME_ROOT": f"/data/{name}"
        }
        super().__init__(name, directory, **{**ours, **settings})
        self.client = Client(self.settings, self.client.name, engine_of(lab, CLIENTS_HOST))

    def engine(self, node: str) -> Engine:
        return engine_of(self.lab, node)

    def engines(self) -> tuple[Engine, ...]:
        return tuple(engine_of(self.lab, host) for host in self.topology_hosts)

    def _files(self) -> Iterator[tuple[str, str]]:
        for host in self.topology_hosts:
            answer = self.lab.on(host, "sh", "-c", _FILES, "files", self.settings.volume_root)
            yield from ((f"{host} {line}", "") for line in answer.stdout.splitlines())

    def text_of(self, node: str, path: str) -> str | None:
        answer = self.lab.on(node, "cat", path, check=False)
        return answer.stdout if answer.status == 0 else None

    def start_client(self) -> None:
        """Join the client's host to the Swarm, like any application host, and start a client.

        The nodes must be running, because the networks belong to the Swarm.
        """
        engine = engine_of(self.lab, CLIENTS_HOST)
        if engine("info", "--format", "{{.Swarm.LocalNodeState}}").strip() != "active":
            manager = self.engine(self.topology_hosts[0])
            token = manager("swarm", "join-token", "--quiet", "worker").strip()
            address = manager("info", "--format", "{{.Swarm.NodeAddr}}").strip()
            engine("swarm", "join", "--token", token, f"{address}:{SWARM_PORT}")
        self.client.start()

    @property
    def topology_hosts(self) -> tuple[str, ...]:
        return tuple(node.host for node in self._nodes())

    def _nodes(self) -> tuple[Node, ...]:
        return self.client.topology.nodes

    def tear_down(self) -> None:
        """Remove the cluster's containers and files from every host, but keep the Swarm."""
        self.close()
        self.lab.heal()
        self.client.remove()
        for host in self.topology_hosts:
            self.remove_containers(engine_of(self.lab, host))
            self.lab.on(host, "rm", "-rf", self.settings.volume_root)
        self.remove_networks()
        if not self._networks_left():
            networks.give_back(self._network)

    def release(self) -> None:
        """Free what the cluster holds on this machine, if the rest goes with its lab."""
        self.close()
        networks.give_back(self._network)

    def remove_networks(self) -> None:
        """Remove the cluster's networks, retrying until Swarm notices that the containers are gone.

        After a manager has died, Swarm may never notice. It then keeps the network, and no other
        cluster can use that subnet.
        """
        limit = Deadline(NETWORK_REMOVAL_S)
        while (left := self._networks_left()) and not limit.passed:
            engine_of(self.lab, self.topology_hosts[0])("network", "rm", *left, check=False)

    def _networks_left(self) -> set[str]:
        # No filter is used, because `name=^…$` misses a network that exists only in the Swarm.
        manager = engine_of(self.lab, self.topology_hosts[0])
        known = manager("network", "ls", "--format", "{{.Name}}").split()
        return {f"{self.name}-backend", f"{self.name}-frontend"}.intersection(known)


class LabCluster(BaseLabCluster):
    """A lab cluster for testing commands."""


class DefaultLabCluster(BaseLabCluster):
    """The cluster described by the env file that `bin/lab up` wrote."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.env = lab, lab.files.env
        self.settings = load(str(self.env), environ={}, cwd=lab.files.root)
        self.name = self.settings.compose_project_name


class LabChaosCluster(BaseLabCluster, ChaosCluster):
    """A lab cluster for fault scenarios with running clients."""

    def kill_host(self, node: str) -> None:
        self.lab.kill(self.topology.node(node).host)

    def start_all_containers(self) -> None:
        """Start every host, and then every container."""
        self.lab.heal()
        super().start_all_containers()


@contextmanager
def four_hosts(name: str) -> Iterator[Lab]:
    """Create a four-host lab with the image on the first three; the fourth is for clients."""
    lab = Lab(f"{PREFIX}-{name}")
    try:
        lab.up(4)
        preload(lab, NODES, {IMAGE: IMAGE})
        yield lab
    finally:
        lab.down()


@contextmanager
def bare_hosts(name: str) -> Iterator[Lab]:
    """Create a lab of three hosts that have SSH, sudo and systemd, but no Docker.

    The first finds the image once it has Docker, so that `setup` need not build it.
    """
    lab = Lab(f"{PREFIX}-{name}")
    try:
        lab.up(3, bare=True)
        preload(lab, NODES[:1], {IMAGE: IMAGE})
        yield lab
    finally:
        lab.down()


@contextmanager
def running[C: BaseLabCluster](made: C, *, units: bool = True) -> Iterator[C]:
    """Initialize the cluster, start its client, and tear both down afterwards.

    units: install systemd units, so that a node restarts with its host or if its container dies.
    """
    try:
        made.inv("init")
        if units:
            made.inv("units")
        made.start_client()
        yield made
    finally:
        made.lab.heal()
        if units:
            made.inv("units", "--remove", check=None)
        made.tear_down()


@contextmanager
def on_four_hosts(name: str, directory: Path, **settings: str) -> Iterator[LabChaosCluster]:
    """Run a cluster on a new four-host lab."""
    with (
        four_hosts(name) as lab,
        running(LabChaosCluster(lab, name, directory, **settings)) as made,
    ):
        yield made
