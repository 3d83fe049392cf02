"""Observes a cluster by querying every Docker engine and probing every node, all in parallel."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial

from pgha.cluster.verbs import VerbClient
from pgha.commands import docker
from pgha.commands.docker_output import ContainerInfo, ContainerLine, parse_inspect, parse_ps
from pgha.hosts.container import CONNECT_S, PendingInspect
from pgha.hosts.host import NOT_FOUND
from pgha.hosts.reach import Reach
from pgha.limits import ENGINE_S, OBSERVE_S, ROUND_TRIP_S, SPARE_S, STOPPED_NODE_S
from pgha.messages.advice import inv
from pgha.messages.errors import CommandFailed, PghaError, TimedOut, Unreachable
from pgha.protocol import verbs
from pgha.protocol.report import Report, WalFault, from_json
from pgha.protocol.topology import Rights
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.settings.topology import Node, Topology
from pgha.status.state import ContainerStatus, NodeState
from pgha.waiting import at_once, waiting_for

_STATUS_BY_DOCKER_STATE = {
    "running": ContainerStatus.RUNNING,
    "paused": ContainerStatus.PAUSED,
    "created": ContainerStatus.STOPPED,
    "exited": ContainerStatus.STOPPED,
    "dead": ContainerStatus.STOPPED,
    "removing": ContainerStatus.STOPPED,
    "restarting": ContainerStatus.STOPPED,
}


@dataclass(frozen=True)
class ProbeResult:
    """The result of probing a node.

    report: the node's report.
    at: when the report arrived, in seconds of the monotonic clock.
    """

    report: Report
    at: float


def observe(
    reach: Reach,
    nodes: VerbClient,
    topology: Topology,
    names: tuple[str, ...] | None,
    timeout_s: float,
) -> tuple[NodeState, ...]:
    """Return the state of the named nodes (None: all) within `timeout_s` seconds.

    A host or node that does not respond is reported as unreachable; nothing is raised for it.
    """
    wanted = [n for n in topology.nodes if names is None or n.name in names]
    engine_s = timeout_s - (OBSERVE_S - ENGINE_S)

    def listing(host_node: str) -> Callable[[], object]:
        return lambda: _list_containers(reach, topology, host_node, engine_s)

    # With a longer timeout, let the node wait longer for PostgreSQL: opening a session may take
    # seconds.
    patient = verbs.Probe(report=f"{timeout_s - ROUND_TRIP_S:.1f}" if timeout_s > OBSERVE_S else "")

    def probe(name: str) -> Callable[[], object]:
        return lambda: ProbeResult(
            nodes.call(name, patient, timeout_s - SPARE_S).report, time.monotonic()
        )

    by_host = {n.host: n.name for n in wanted}
    jobs: dict[tuple[str, str], Callable[[], object]] = {
        **{("engine", host): listing(name) for host, name in by_host.items()},
        **{("places", host): _make_inspect_job(reach, wanted, host) for host in by_host},
        **{("rights", h): partial(reach.host(n).rights, engine_s) for h, n in by_host.items()},
        **{("node", n.name): probe(n.name) for n in wanted},
    }
    unconnected = {host for host, name in by_host.items() if not reach.host(name).is_connected}

    def is_delayed_by_login(node: Node) -> bool:
        host, is_late = reach.host(node.name), isinstance(answers["engine", node.host], TimedOut)
        return is_late and (host.is_logging_in or (node.host in unconnected and host.is_connected))

    try:
        with waiting_for(f"the status of {', '.join(n.name for n in wanted)}"):
            answers = at_once(jobs, timeout_s=timeout_s)
    finally:
        for n in wanted:
            reach.container(n.name).use_pending_inspect(None)
    return tuple(
        replace(
            _node_state(n, topology, answers["engine", n.host], answers["node", n.name]),
            image_id=reach.container(n.name).image_id,
            shell=reach.shell(n.name),
            rights=known if isinstance(known := answers["rights", n.host], Rights) else Rights.ROOT,
            logging_in=is_delayed_by_login(n),
            connected=reach.host(n.name).is_connected,
            pooler_differs=_has_other_pooler_image(n, answers["places", n.host]),
        )
        for n in wanted
    )


def _has_other_pooler_image(node: Node, inspected: object) -> bool:
    found = inspected if isinstance(inspected, Mapping) else {}
    return len({found[n].image_id for n in (node.container, node.pooler) if n in found}) > 1


def _make_inspect_job(reach: Reach, wanted: Sequence[Node], host: str) -> Callable[[], object]:
    """Return a job that inspects all of the cluster's containers on a host with one Docker call.

    Connections to those containers wait for the result. If it arrives too late for this
    observation, the connections are ready for the next one.
    """
    here = [n for n in wanted if n.host == host]
    inspected: PendingInspect = Future()
    for n in here:
        reach.container(n.name).use_pending_inspect(inspected)

    def ask() -> Mapping[str, ContainerInfo]:
        found: Mapping[str, ContainerInfo] = {}
        try:
            names = (name for n in here for name in (n.container, n.pooler) if name)
            near = reach.host(here[0].name)
            limit_s = max(CONNECT_S, near.connect_timeout_s)
            answer = near.run(docker.inspect(*names), timeout_s=limit_s, check=False)
            found = parse_inspect(answer.stdout)
        finally:
            inspected.set_result(found)
        return found

    return ask


def _list_containers(
    reach: Reach, topology: Topology, node: str, timeout_s: float
) -> Mapping[str, ContainerLine]:
    host = reach.host(node)
    result = host.run(
        docker.ps({CLUSTER_LABEL: topology.cluster}), timeout_s=timeout_s, check=False
    )
    if result.status == NOT_FOUND:
        raise Unreachable(f"Docker is not installed on {host.name}.", next=inv("setup"))
    if result.status != 0:
        why = " ".join(result.stderr.split())
        raise Unreachable(f"Docker is not responding on {host.name}{f': {why}' if why else '.'}")
    return {line.name: line for line in parse_ps(result.stdout)}


def _node_state(node: Node, topology: Topology, engine: object, probe: object) -> NodeState:
    """Build a node's state from Docker's container list and the probe's result."""
    base = NodeState(
        node.name, node.kind, node.host, ContainerStatus.UNKNOWN, seen_at=time.monotonic()
    )
    report = probe.report if isinstance(probe, ProbeResult) else None
    error = probe.message if isinstance(probe, PghaError) else ""
    if report is not None and not report.node:
        error, report = report.busy, None
    if isinstance(engine, PghaError):
        if report is not None:  # The Docker engine hangs, but the node itself is alive.
            return replace(base, container=ContainerStatus.RUNNING, report=report)
        late = isinstance(engine, TimedOut)
        return replace(base, error=engine.in_full, next=engine.next, late=late)
    assert isinstance(engine, Mapping)
    beside = engine.get(node.pooler)
    base = replace(base, pooler=beside is not None and beside.state == "running")
    line = engine.get(node.container)
    if line is None:
        return replace(base, container=ContainerStatus.MISSING)
    if line.state == "created" and topology.frontend_network not in line.networks:
        return replace(base, container=ContainerStatus.MISSING, half_made=True)
    status = _STATUS_BY_DOCKER_STATE.get(line.state, ContainerStatus.UNKNOWN)
    # Docker lists a container's image by name while that name still refers to it, and by ID
    # otherwise.
    base = replace(base, outdated=line.image.startswith("sha256:"))
    base = replace(base, detached=topology.swarm and not any(line.networks))
    if status is not ContainerStatus.RUNNING:
        return replace(base, container=status, exit=line.status)
    return replace(base, container=status, report=report, error="" if report else error)


def read_stopped_node(reach: Reach, provision: Provision, seen: NodeState) -> NodeState:
    """Return the node's state with a report read from its volumes, if its container is not running.

    Nothing is changed: a helper container mounts the volumes and probes them.
    """
    node = provision.topology.node(seen.name)
    if seen.container not in (ContainerStatus.STOPPED, ContainerStatus.MISSING):
        return seen
    command = provision.helper(node, verbs.Probe(offline=True).words, reads=True)
    try:
        answer = reach.host(node.name).run(command, timeout_s=STOPPED_NODE_S)
        report = from_json(json.loads(answer.stdout)["report"])
    except CommandFailed as error:
        # The last line of Docker's output explains why its client exited with status 125.
        return replace(seen, error=f"{error.message} {error.cause}".strip())
    except PghaError as error:
        return replace(seen, error=error.in_full)
    except ValueError, KeyError:
        return replace(seen, error=f"Found no readable pgha data in the volumes of {node.name}.")
    if not report.node:
        # The directories lack the node's state files, so its past votes are unknown.
        return replace(seen, error=report.busy)
    other = report.major not in (0, provision.settings.postgres_version)
    other = other or (report.wal is not None and report.wal.fault == WalFault.VERSION)
    if other and seen.image_id not in ("", provision.image):
        # POSTGRES_VERSION was changed for an upgrade: only the node's own image reads its data.
        return read_stopped_node(reach, replace(provision, image=seen.image_id), seen)
    return replace(seen, report=report, at_rest=True)
