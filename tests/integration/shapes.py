"""Creates each shape of cluster once per worker, and resets it from a copy of its stopped volumes.

A reset costs less than half of an `init`, and the first use of a shape a third more. Between its
uses a shape has no containers, so it costs nothing.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

from pgha.commands import docker as docker_commands
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.settings.topology import Node, topology
from pgha.waiting import wait_until
from tests.client.client import Client, docker
from tests.integration.image import IMAGE
from tests.integration.real_cluster import (
    CLUSTERS_WITH_FAILED_COMMANDS,
    NO_AUTOMATION,
    VERDICT_WAIT_S,
    RealCluster,
)

# With ONE_NODE and NO_AUTOMATION, these are the shapes that many files share.
AUTOMATIC = dict[str, str]()
POOLED = {"POOLER_PORT": "6432", "TLS": "required", **NO_AUTOMATION}


class Shapes:
    """The clusters of one worker, by their settings."""

    def __init__(self, directories: pytest.TempPathFactory) -> None:
        self._directories, self._numbers = directories, count()
        self._idle = dict[tuple[object, ...], _Copied]()

    @contextmanager
    def fresh(
        self, settings: Mapping[str, str], kind: type[RealCluster] = RealCluster
    ) -> Iterator[RealCluster]:
        """Yield a healthy cluster as `init` and a restart leave it, with its client running.

        The test may do anything to it. Only what is in the cluster's directory is reset, so the
        settings can name no local proxy and no repository elsewhere.
        """
        key = (kind, *sorted(settings.items()))
        copied = self._idle.pop(key, None) or self._create(settings, kind)
        try:
            yield copied.start()
        finally:
            copied.remove_containers()
            if key in self._idle:
                copied.tear_down()
            else:
                self._idle[key] = copied

    def _create(self, settings: Mapping[str, str], kind: type[RealCluster]) -> _Copied:
        name = f"{os.environ.get('PYTEST_XDIST_WORKER', 'alone')}-shape{next(self._numbers)}"
        cluster = kind(name, self._directories.mktemp(name), **settings)
        try:
            cluster.inv("init")
            return _Copied(cluster)
        except BaseException:
            cluster.tear_down()
            raise

    def tear_down(self) -> None:
        for copied in self._idle.values():
            copied.tear_down()


@pytest.fixture(scope="session")
def shapes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shapes]:
    made = Shapes(tmp_path_factory)
    yield made
    made.tear_down()


class _Copied:
    """A cluster, and a copy of its directory from a moment at which its containers were stopped."""

    def __init__(self, cluster: RealCluster) -> None:
        self.cluster, self._attributes = cluster, dict(vars(cluster))
        self._values = dict(cluster._values)
        self.copy = cluster.directory.with_name(f"{cluster.directory.name}-copy")
        ours = docker("ps", "-q", "--filter", f"label={CLUSTER_LABEL}={cluster.name}").split()
        docker("stop", *ours)
        subprocess.run(("cp", "-a", cluster.directory, self.copy), check=True)
        self.remove_containers()

    def remove_containers(self) -> None:
        CLUSTERS_WITH_FAILED_COMMANDS.discard(self.cluster)
        self.cluster.close()
        self.cluster.client.remove()
        self.cluster.remove_containers(docker)

    def tear_down(self) -> None:
        self.cluster.tear_down()
        shutil.rmtree(self.copy)

    def start(self) -> RealCluster:
        """Put the directory and the object back as they were, and start new containers."""
        cluster = self.cluster
        shutil.rmtree(cluster.directory)
        subprocess.run(("cp", "-a", self.copy, cluster.directory), check=True)
        cluster.__dict__ = self._attributes | {"_values": dict(self._values)}
        cluster.client = Client(cluster.change(), cluster.client.name)
        networks = docker("network", "ls", "--format", "{{.Name}}").split()
        if {f"{cluster.name}-backend", f"{cluster.name}-frontend"} <= set(networks):
            self._start_nodes()
        else:
            cluster.inv("start")
        cluster.client.start()
        first = topology(cluster.settings).data_nodes[0].name
        if cluster.wait_for_verdict("healthy")["primary"] != first:
            print(f"{first} lost its role during the reset.\n{cluster.said()}")
        return cluster

    def _start_nodes(self) -> None:
        """Run only the Docker commands of `start`, whose checks would double the time.

        A running standby is elected if the primary takes a few seconds to start. So the standbys
        start only when the primary serves, provided that it has a majority without them.
        """
        settings = self.cluster.settings
        provision = Provision(settings, topology(settings), IMAGE)
        nodes, primary = provision.topology.nodes, provision.topology.data_nodes[0]

        standbys = provision.topology.data_nodes[1:]
        late = standbys if settings.auto_failover and 2 * len(standbys) < len(nodes) else ()

        def serves() -> bool:
            words = ("docker", "logs", primary.container)
            log = subprocess.run(words, capture_output=True, text=True, check=True)
            return f"opened: {primary.name} accepts writes" in log.stdout + log.stderr

        def create(node: Node) -> None:
            for command in provision.container(node):
                docker(*command.words[1:])

        def start(node: Node) -> None:
            docker("start", node.container)
            if node.pooler:
                docker(*docker_commands.run_service(provision.pooler(node)).words[1:])

        with ThreadPoolExecutor() as pool:
            list(pool.map(create, nodes))
            docker("start", primary.container)
            list(pool.map(start, (node for node in nodes if node not in late)))
            if late:
                wait_until(serves, timeout_s=VERDICT_WAIT_S, what="the primary serves", pause_s=0.3)
                list(pool.map(start, late))
