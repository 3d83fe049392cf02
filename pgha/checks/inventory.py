"""Lists each host's containers, networks and directories, for `destroy` and `prune`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from pgha.checks.survey import all_containers, all_networks
from pgha.checks.swarm import swarm_problem
from pgha.commands import docker, swarm
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo, EngineInfo, NetworkInfo
from pgha.commands.swarm_output import parse_labels
from pgha.hosts.engine import fetch_engine_info, find_image
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S, SURVEY_S
from pgha.messages.errors import PghaError, Unreachable
from pgha.programs import directory_program
from pgha.programs.sending import program
from pgha.provision.backups import backup_directories
from pgha.provision.container import CLUSTER_LABEL, HELPER_LABEL, Provision
from pgha.waiting import at_once


@dataclass(frozen=True)
class Directory:
    """The state of a volume's directory on its host.

    link: whether the path is a symbolic link.
    entries: the names in the directory.
    cluster: the cluster named in its node.json.
    role: the role recorded in its state.json.
    initialising: whether an `init` started here and did not finish.
    staged: whether a restore has staged its data here.
    claim: the record that `destroy` left in the directory.
    inside: the cluster of each subdirectory that has a node.json, by path.
    """

    exists: bool = False
    link: bool = False
    entries: tuple[str, ...] = ()
    cluster: str = ""
    role: str = ""
    initialising: bool = False
    staged: bool = False
    claim: Mapping[str, Any] = field(default_factory=dict)
    inside: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Inventory:
    """The containers, networks and directories on one host.

    node: the name of one of the nodes on this host.
    error: the error that prevented the inventory, if any.
    engine: the host's `docker info`; None if Docker is not installed.
    image: an image for running a helper container; "" if there is none.
    labels: the labels of each Swarm node, by ID, if this host is a manager.
    directories: the state of each volume, by path.
    unread: the volumes that may exist but could not be read because there is no image.
    real: each path with its symbolic links resolved.
    mounts: the host's mount points.
    """

    host: str
    node: str
    error: PghaError | None = None
    engine: EngineInfo | None = None
    image: str = ""
    containers: tuple[ContainerInfo, ...] = ()
    networks: tuple[NetworkInfo, ...] = ()
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    directories: Mapping[str, Directory] = field(default_factory=dict)
    unread: tuple[str, ...] = ()
    real: Mapping[str, str] = field(default_factory=dict)
    mounts: tuple[str, ...] = ()

    def of(self, cluster: str) -> tuple[ContainerInfo, ...]:
        """Return a cluster's containers on this host: nodes, poolers and helpers."""
        marks = (CLUSTER_LABEL, HELPER_LABEL)
        return tuple(c for c in self.containers if cluster in map(c.labels.get, marks))

    def directory(self, path: str) -> Directory:
        return self.directories.get(path, Directory())

    def real_path(self, path: str) -> str:
        return self.real.get(path, path)


def directory_command(image: str, cluster: str, verb: str, /, **arguments: object) -> Command:
    """Return the command that runs a verb of `directory_program` as root on a host."""
    return docker.run_helper(
        image,
        (*program("directory_program.py"), verb, json.dumps(arguments, ensure_ascii=False)),
        labels={HELPER_LABEL: cluster},
        mounts=(docker.Mount("/", directory_program.HOST, read_only=verb in ("look", "aside")),),
    )


def take_inventory(reach: Reach, provision: Provision) -> tuple[Inventory, ...]:
    """Take the inventory of all hosts in parallel, changing nothing.

    A host's failure is recorded in its `Inventory.error`.
    """
    topology = provision.topology
    first = {n.host: n.name for n in reversed(topology.nodes)}
    blank = {host: Inventory(host, first[host]) for host in topology.hosts}
    jobs = {h: partial(_inventory_host, reach.host(first[h]), provision, blank[h]) for h in blank}
    answers = at_once(jobs, timeout_s=SURVEY_S + DOCKER_S)
    return tuple(
        replace(blank[h], error=answer) if isinstance(answer := answers[h], PghaError) else answer
        for h in blank
    )


def _inventory_host(host: Host, provision: Provision, found: Inventory) -> Inventory:
    topology = provision.topology
    paths = [p for n in topology.nodes if n.host == found.host for p in n.volumes.all()]
    has_docker = Command(("sh", "-c", "command -v docker"))
    if host.run(has_docker, timeout_s=DOCKER_S, check=False).status == 0:
        found = _add_docker_inventory(host, provision, found)
    if not found.image:
        result = host.run(Command((*program("existing_paths.sh"), *paths)), timeout_s=DOCKER_S)
        return replace(found, unread=tuple(result.stdout.splitlines()))
    used = {source for c in found.containers for source in c.mounts.values()}
    others = sorted({*used, *backup_directories(provision.settings).values()} - {""})
    command = directory_command(found.image, topology.cluster, "look", paths=paths, others=others)
    result = host.run(command, timeout_s=SURVEY_S)
    seen = json.loads(result.stdout)
    directories = {
        path: Directory(**{**each, "entries": tuple(each["entries"])})
        for path, each in seen["directories"].items()
    }
    return replace(found, directories=directories, real=seen["real"], mounts=tuple(seen["mounts"]))


def _add_docker_inventory(host: Host, provision: Provision, found: Inventory) -> Inventory:
    try:
        engine = fetch_engine_info(host, timeout_s=DOCKER_S)
    except Unreachable as error:
        error.message = f"{found.host}: {error.message}"
        raise
    found = replace(found, engine=engine, containers=tuple(all_containers(host).values()))
    had = (c.image_id for c in found.of(provision.topology.cluster))
    image = provision.image if find_image(host, provision.image) else next(had, "")
    if swarm_problem(found.host, engine.swarm):
        # A Swarm without a manager quorum answers no queries, and Docker may hang waiting for it.
        return replace(found, image=image)
    found = replace(found, image=image, networks=all_networks(host))
    if not (provision.topology.swarm and engine.swarm.manager):
        return found
    ids = host.run(swarm.node_ids(), timeout_s=DOCKER_S).stdout.split()
    return replace(
        found, labels=parse_labels(host.run(swarm.inspect(*ids), timeout_s=DOCKER_S).stdout)
    )
