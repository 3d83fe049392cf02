"""Simulates `init` on a model of the hosts, interrupted at every point and run again.

The invariants are checked throughout: never two primaries, no acknowledged write lost, and no file
deleted.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

import pytest

from pgha.checks.site import HostFacts, Site, VolumeFacts
from pgha.commands.base import Command, Secret
from pgha.commands.docker_output import EngineInfo, NetworkInfo
from pgha.messages.errors import PghaError, Refused, Unreachable
from pgha.operations.create.init import FIRST_TERM, init
from pgha.operations.execute import Listener, execute
from pgha.operations.plan import Plan, Relay, Run, Step
from pgha.protocol.paths import FORCED, INITIALISING
from pgha.protocol.report import Agent, Assignment, Postgres, Role
from pgha.provision.keys import ClusterSecrets, generate_cluster_secrets
from pgha.settings.topology import Kind, Topology
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.status.verdict import Verdict, assess_cluster
from tests.extent import everything
from tests.unit.builders import (
    provision,
    three_and_a_witness,
    three_hosts,
    two_and_a_witness,
    two_nodes,
)
from tests.unit.checks.swarm_model import ADDRESSES, Swarm, require
from tests.unit.model import InvariantViolated, Model, ModelNode, SimulatedCrash, VerbFailed
from tests.unit.simulation import DONE, FAILED, INTERRUPTED, REFUSED, follow_the_advice, settle
from tests.unit.simulation import Command as Line
from tests.unit.simulation import run as run_line

CLUSTERS = {
    "two nodes and a witness": two_and_a_witness(),
    "two nodes": two_nodes(),
    "three hosts": three_hosts(),
    "three data nodes and a witness": three_and_a_witness(),
}
FRESH = "a fresh cluster"  # The reason for which `initdb` marks a node as fenced.
PLENTY = 1 << 40
ENGINE = EngineInfo("h", "28.0", "Debian", "x86_64", 2, 4 << 30, "overlay2", "/d")


class Hosts(Model):
    """The World for `init`: hosts with networks, containers and volumes, initially empty.

    volumes: a directory → its entries, each with the stamp of the `init` that created it.
    aside: the same for the entries that were moved aside.
    marked: the nodes that have the marker of an unfinished `init`.
    forced: the nodes whose marker says that the `init` had -f.
    """

    def __init__(self, topology: Topology, seed: int = 0) -> None:
        super().__init__(topology, seed)
        self.provision = provision(topology)
        self.births = 0
        self.networks: dict[str, dict[str, str]] = {host: {} for host in topology.hosts}
        self.swarm = Swarm()
        paths = [path for n in topology.nodes for path in n.volumes.all()]
        self.volumes: dict[str, dict[str, str]] = {path: {} for path in paths}
        self.aside: dict[str, set[tuple[str, str]]] = {path: set() for path in paths}
        self.marked: set[str] = set()
        self.forced: set[str] = set()
        self.roles: dict[str, set[str]] = {name: set() for name in topology.names}
        self.points = 0
        for node in self.nodes.values():
            node.container = ContainerStatus.MISSING
            self._reset_node(node)

    def _reset_node(self, node: ModelNode) -> None:
        """Reset the node to empty volumes."""
        node.assignment = Assignment()
        node.replace_wal(())
        node.has_data = node.standby_signal = node.was_primary = node.rewinding = False
        node.conf_upstream, node.clean = None, True
        node.slots.clear()
        self.roles[node.name].clear()
        self.marked.discard(node.name)

    # --- observations ---

    def site(self) -> Site:
        """Return these hosts as `pgha.checks.survey` would report them."""
        return Site(tuple(self._facts(host) for host in self.topology.hosts))

    def _facts(self, host: str) -> HostFacts:
        nodes = [n for n in self.topology.nodes if n.host == host]
        there = [n for n in nodes if self.nodes[n.name].container is not ContainerStatus.MISSING]
        marked = {n.volumes.etc_pgpool for n in nodes if n.name in self.marked}
        forced = {n.volumes.etc_pgpool for n in nodes if n.name in self.marked & self.forced}
        return HostFacts(
            host,
            engine=replace(ENGINE, name=host, swarm=self.swarm.info(host)),
            addresses=(f"eth0 {ADDRESSES[host]}/24",) if host in ADDRESSES else (),
            swarm_nodes=self.swarm.list_nodes(host),
            image=True,
            containers=tuple((n.container, self.topology.cluster) for n in there),
            networks=(
                NetworkInfo("1", "bridge", "bridge", ("172.17.0.0/16",), {}, ()),
                *(
                    NetworkInfo("1", name, "bridge", (subnet,), {}, ())
                    for name, subnet in self.networks[host].items()
                ),
                *(
                    NetworkInfo("1", name, "overlay", (subnet,), {}, (), attachable=True)
                    for name, subnet in self.swarm.networks.items()
                    if host in self.swarm.managers
                ),
            ),
            volumes=tuple(
                VolumeFacts(
                    path,
                    tuple(self.volumes[path]),
                    "",
                    path in marked,
                    PLENTY,
                    PLENTY,
                    path in forced,
                )
                for n in nodes
                for path in n.volumes.all()
            ),
        )

    def state_of(self, node: ModelNode, *, rest: bool = False) -> NodeState:
        state = super().state_of(node, rest=rest)
        known = self.volumes[self.topology.node(node.name).volumes.etc_pgpool]
        told = known and state.container is not ContainerStatus.PAUSED
        if told and self.topology.swarm and state.report is not None and node.up:
            up = tuple(n.name for n in self.nodes.values() if n.up and n is not node)
            state = replace(state, report=replace(state.report, agent=Agent(True, hears=up)))
        return state if told else replace(state, report=None, at_rest=False)

    # --- actions ---

    def act(self, step: Step, state: ClusterState) -> NodeState | None:
        """Act as the base model does, but allow interruptions before and between the commands."""
        self.tick()
        node = self.nodes[step.node]
        self._maybe_interrupt(node)
        if isinstance(step.action, Run):
            for command in step.action.commands:
                self._on_host(node, command)
                self._maybe_interrupt(node)
            return None
        if isinstance(step.action, Relay):
            source = self.topology.node(step.action.source).host
            said = self.swarm.run(source, step.action.ask)
            self._maybe_interrupt(node)
            host = self.topology.node(step.node).host
            self.swarm.run(host, replace(step.action.command, stdin=Secret(said)))
            self._maybe_interrupt(node)
            return None
        if not node.up or not node.reachable:
            raise Unreachable(f"{node.name} does not answer.")
        secrets = {key: value.reveal() for key, value in (step.action.secrets or {}).items()}
        self._run_verb(node, step.action.name, dict(step.action.known_args(state)) | secrets)
        return self.state_of(node)

    def _interruption_point(self, node: ModelNode) -> bool:
        self.points += 1
        return super()._interruption_point(node)

    def _maybe_interrupt(self, node: ModelNode) -> None:
        if self._interruption_point(node):
            self.cut_at = None
            raise SimulatedCrash

    def _on_host(self, node: ModelNode, command: Command) -> None:
        words = command.words[1:]
        host = self.topology.node(node.name).host
        networks = self.networks[host]
        if host in self.swarm.members:
            networks = networks | self.swarm.networks
        exists = node.container is not ContainerStatus.MISSING
        match words[:2]:
            case ("swarm", _):
                self.swarm.run(host, command)
            case ("network", "create") if "overlay" in words:
                self.swarm.run(host, command)
            case ("network", "create"):
                require(words[-1] not in networks, words)
                networks[words[-1]] = words[words.index("--subnet") + 1]
            case ("network", "connect"):
                require(words[-2] in networks and exists, words)
            case ("container", "create"):
                known = self.volumes[self.topology.node(node.name).volumes.etc_pgpool]
                require(not exists and words[words.index("--network") + 1] in networks, words)
                require(bool(known), words)
                node.container = ContainerStatus.STOPPED
            case ("container", "start"):
                require(exists, words)
                self.start_container(node.name)
            case ("container", "stop"):
                require(exists, words)
                self.stop_container(node.name)
            case ("container", "rm"):
                require(exists and ("--force" in words or not node.up), words)
                self.remove(node.name)
            case ("run", _):
                assert isinstance(command.stdin, Secret)
                self._prepare(node, json.loads(command.stdin.reveal()))
            case _:
                raise AssertionError(words)

    def _prepare(self, node: ModelNode, document: dict[str, Any]) -> None:
        """Model pgha/node/prepare.py."""
        volumes = self.topology.node(node.name).volumes.all()
        if node.up:
            raise InvariantViolated(f"{node.name} runs while its files are made anew")
        if document.get("stamp"):
            for path in volumes:
                self.aside[path] |= set(self.volumes[path].items())
                self.volumes[path].clear()
            self._reset_node(node)
        elif any(self.volumes[path] for path in volumes):
            raise InvariantViolated(f"rule 5: {node.name}'s files are overwritten")
        self.births += 1
        stamp = f"init {self.births}"
        mounts = self.provision.mounts(self.topology.node(node.name))
        for file in document["files"]:
            mount = next(m for m in mounts if file["path"].startswith(f"{m.target}/"))
            inside = file["path"].removeprefix(f"{mount.target}/")
            self.volumes[mount.source][inside.split("/")[0]] = stamp
        self.marked.add(node.name)
        mark = str(INITIALISING)
        if any((f["path"], f["content"]) == (mark, FORCED) for f in document["files"]):
            self.forced.add(node.name)
        else:
            self.forced.discard(node.name)

    # --- verbs that the base model is missing, or whose effects on the volumes matter here ---

    def _verb_initdb(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        if node.has_data:
            if node.assignment.reason != FRESH:
                raise VerbFailed(f"{node.name}'s data directory is not empty.")
            node.replace_wal(())
            node.has_data = False
        yield
        node.change(role=Role.FENCED, reason=FRESH, position=None)
        yield
        node.append(((FIRST_TERM, self._next_entry_number()),))
        node.has_data = node.was_primary = node.clean = True
        self._data_in_place(node)

    def _verb_serve(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield from super()._verb_serve(node, args)
        node.change(reason="serves")

    def _verb_copy(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield from super()._verb_copy(node, args)
        self._data_in_place(node)

    def _verb_door_users_set(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield
        self.roles[node.name].update(json.loads(args["roles"]))

    def _verb_complete(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield
        self.marked.discard(node.name)

    def _verb_promote(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        yield from super()._verb_promote(node, args)
        self.marked.discard(node.name)

    def _verb_halt(self, node: ModelNode, args: dict[str, str]) -> Iterator[None]:
        self.marked.discard(node.name)
        yield from super()._verb_halt(node, args)

    def _data_in_place(self, node: ModelNode) -> None:
        path = self.topology.node(node.name).volumes.postgres_data
        assert path is not None
        if "pgdata" in self.volumes[path]:
            self.aside[path].add(("pgdata", self.volumes[path]["pgdata"]))
        self.volumes[path]["pgdata"] = f"made at {self.clock:.2f}"

    # --- invariants ---

    def check(self) -> None:
        super().check()
        primaries = [n.name for n in self.nodes.values() if n.is_primary]
        if len(primaries) > 1:
            raise InvariantViolated(f"rule 1: {primaries} are primaries")

    def everything(self) -> dict[str, set[tuple[str, str]]]:
        """Return the entries of all volumes, including those moved aside."""
        return {path: set(v.items()) | self.aside[path] for path, v in self.volumes.items()}


@dataclass(frozen=True)
class Result:
    ending: str
    error: PghaError | None = None


@cache
def cluster_secrets(topology: Topology) -> ClusterSecrets:
    return generate_cluster_secrets(provision(topology).settings, topology)


def plan_init(hosts: Hosts, *, force: bool = False) -> tuple[ClusterState, Plan]:
    """Plan `init` as `Cluster` does, reading stopped containers after an interrupted `init`."""
    state = hosts.whole(rest=bool(hosts.marked))
    born = cluster_secrets(hosts.topology)
    return state, init(state, hosts.site(), hosts.provision, born, force=force)


def run(hosts: Hosts, *, force: bool = False) -> Result:
    try:
        state, plan = plan_init(hosts, force=force)
    except Refused as error:
        return Result(REFUSED, error)
    return execute_plan(hosts, state, plan)


def execute_plan(hosts: Hosts, state: ClusterState, plan: Plan) -> Result:
    try:
        execute(plan, state, hosts, Listener())
    except SimulatedCrash:
        return Result(INTERRUPTED)
    except PghaError as error:
        return Result(FAILED, error)
    hosts.tick()
    return Result(DONE)


def initialized_hosts(topology: Topology, seed: int = 0) -> Hosts:
    hosts = Hosts(topology, seed)
    assert run(hosts) == Result(DONE)
    return hosts


def cluster_defects(hosts: Hosts) -> str:
    """Return what keeps the cluster from being complete and healthy, or "" if nothing does."""
    settle(hosts)
    state, topology = hosts.whole(rest=False), hosts.topology
    if state.primary is None or state.primary.name != topology.home:
        return "the home node is not the primary"
    if (state.primary.timeline, state.term) != (FIRST_TERM, FIRST_TERM):
        return f"it is term {state.term}"
    lost = [n.name for n in topology.others(topology.home) if not state.streams(n.name)]
    up = state.to_attach(topology.home, topology.names)
    away = [n.name for n in hosts.nodes.values() if n.door != (topology.home, up)]
    settings = hosts.provision.settings
    known = {settings.postgres_user, settings.replication_user}
    strange = [name for name, roles in hosts.roles.items() if roles != known]
    if topology.swarm and (fault := hosts.swarm.describe_mismatch(topology.hosts)):
        return fault
    if lost or away or strange or hosts.marked:
        return f"lost={lost} doors={away} roles={strange} marked={hosts.marked}"
    return "" if assess_cluster(state)[0] is Verdict.HEALTHY else f"{assess_cluster(state)}"


def write_and_get_rows(hosts: Hosts) -> tuple[tuple[int, int], ...]:
    """Let clients write some more, and return all rows of the primary."""
    hosts.tick()
    return next((n.log for n in hosts.nodes.values() if n.is_primary), ())


def interrupted_runs(
    start: Hosts, mode: str, *, force: bool = False
) -> Iterator[tuple[Hosts, Result]]:
    """Yield runs of the same `init`, each interrupted at another point, on fresh hosts."""
    state, plan = plan_init(start, force=force)
    # One run is enough to count the points, because every run visits the nodes in the same order.
    whole = clone(start)
    whole.points = 0
    assert execute_plan(whole, state, plan) == Result(DONE)
    for at in range(whole.points):
        hosts = clone(start)
        hosts.mode, hosts.cut_at = mode, at
        yield hosts, execute_plan(hosts, state, plan)
        assert hosts.cut()


def clone(hosts: Hosts) -> Hosts:
    return copy.deepcopy(hosts)


@pytest.mark.parametrize("name", CLUSTERS)
def test_init_creates_a_healthy_cluster_on_empty_hosts(name: str) -> None:
    hosts = initialized_hosts(CLUSTERS[name])
    assert cluster_defects(hosts) == ""
    assert not any(hosts.aside.values())
    assert hosts.swarm.exposed == set()


@pytest.mark.parametrize(
    ("name", "mode"),
    [
        ("two nodes and a witness", "operator"),
        *everything(
            ("two nodes and a witness", "verb"),
            ("two nodes", "operator"),
            ("three hosts", "operator"),
            ("three data nodes and a witness", "operator"),
        ),
    ],
)
def test_init_interrupted_at_any_point_is_finished_by_running_it_again(
    name: str, mode: str
) -> None:
    seen = set()
    for seed, (hosts, first) in enumerate(interrupted_runs(Hosts(CLUSTERS[name], 1), mode)):
        hosts.random.seed(seed)
        assert first.ending == INTERRUPTED
        rows, before, marked = write_and_get_rows(hosts), hosts.everything(), set(hosts.marked)
        again = run(hosts)
        seen.add((again.ending, bool(rows), bool(marked)))
        if again.ending == REFUSED:
            assert not marked, again
        else:
            assert again == Result(DONE)
        assert cluster_defects(hosts) == ""
        if rows:
            assert hosts.nodes[hosts.topology.home].log[: len(rows)] == rows
        assert all(before[path] <= now for path, now in hosts.everything().items())
        assert run(hosts).ending == REFUSED
    # The cases: nothing created yet; no primary yet; a primary in use; finished but for the final
    # output.
    assert {
        (DONE, False, False),
        (DONE, False, True),
        (DONE, True, True),
        (REFUSED, True, False),
    } == seen


@pytest.mark.parametrize("name", ["two nodes", *everything("two nodes and a witness")])
def test_a_container_crash_during_init_loses_no_acknowledged_write(name: str) -> None:
    for hosts, first in interrupted_runs(Hosts(CLUSTERS[name], 1), "node"):
        assert first.ending == FAILED
        before, marked = hosts.everything(), set(hosts.marked)
        rows = hosts.nodes[hosts.topology.home].log
        served = hosts.nodes[hosts.topology.home].assignment.term > 0
        again = run(hosts)
        if again.ending == REFUSED:
            # The last marker had already been removed when the container died.
            assert not marked
            follow_the_advice(hosts, Line("start"))
        else:
            assert again == Result(DONE)
        assert cluster_defects(hosts) == ""
        assert not served or hosts.nodes[hosts.topology.home].log[: len(rows)] == rows
        assert run(hosts).ending == REFUSED
        assert all(before[path] <= now for path, now in hosts.everything().items())


def almost_initialized_hosts(*, force: bool = False) -> Hosts:
    """Return a cluster in use whose `init` (or `init -f`) was interrupted before its last stage."""
    hosts = initialized_hosts(two_and_a_witness())
    hosts.marked = set(hosts.nodes)
    hosts.forced = set(hosts.nodes) if force else set()
    return hosts


def test_resumed_init_restarts_a_primary_that_has_crashed() -> None:
    hosts = almost_initialized_hosts()
    rows = write_and_get_rows(hosts)
    hosts.kill_postgres("node-0")
    assert run(hosts) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert hosts.nodes["node-0"].log[: len(rows)] == rows


@pytest.mark.parametrize("removed", [False, True], ids=("stopped", "removed"))
@pytest.mark.parametrize("names", [("node-0",), ("node-0", "node-1", "node-2")], ids=len)
def test_resumed_init_starts_containers_that_have_died(
    names: tuple[str, ...], removed: bool
) -> None:
    hosts = almost_initialized_hosts()
    rows = write_and_get_rows(hosts)
    for name in names:
        hosts.remove(name) if removed else hosts.kill(name)
    before = hosts.everything()
    assert run(hosts) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert hosts.nodes["node-0"].log[: len(rows)] == rows
    assert hosts.everything() == before


def test_resumed_init_keeps_a_primary_that_is_still_starting() -> None:
    """The interrupted init's `serve` is still running, so PostgreSQL reports nothing yet."""
    hosts = almost_initialized_hosts()
    state = hosts.whole(rest=True)
    report = state.node("node-0").report
    assert report is not None
    starting = replace(report, postgres=Postgres(running=True))
    state = state.with_nodes(replace(state.node("node-0"), report=starting))
    plan = init(state, hosts.site(), hosts.provision, cluster_secrets(hosts.topology))
    assert plan.titles[0] == "Start node-0 as the primary"
    assert not any("Prepare" in title for title in plan.titles)


def test_resumed_init_is_refused_if_the_primary_does_not_respond() -> None:
    hosts = almost_initialized_hosts()
    hosts.nodes["node-0"].container = ContainerStatus.PAUSED
    before = hosts.everything()
    refused = run(hosts)
    assert (refused.ending, suggested_command(refused)) == (REFUSED, "inv status")
    assert hosts.everything() == before


def suggested_command(result: Result) -> str:
    return result.error.next if result.error is not None else ""


@pytest.mark.parametrize("dead", [False, True], ids=("serves", "crashed"))
def test_forced_init_requires_stopping_a_half_initialized_cluster_in_use(dead: bool) -> None:
    hosts = almost_initialized_hosts()
    rows = write_and_get_rows(hosts)
    if dead:
        hosts.kill_postgres("node-0")
    before = hosts.everything()
    refused = run(hosts, force=True)
    assert (refused.ending, suggested_command(refused)) == (REFUSED, "inv stop")
    assert hosts.everything() == before
    assert run_line(hosts, Line("stop")).ending == DONE
    assert not hosts.marked
    hosts.acknowledged.clear()  # With -f, the operator has accepted replacing the cluster.
    assert run(hosts, force=True) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert set(rows) <= hosts.nodes["node-0"].aside


@pytest.mark.parametrize("dead", [False, True], ids=("serves", "crashed"))
def test_an_interrupted_forced_init_is_finished_by_the_same_command(dead: bool) -> None:
    hosts = almost_initialized_hosts(force=True)
    rows = write_and_get_rows(hosts)
    if dead:
        hosts.kill("node-0")
    assert run(hosts, force=True) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert hosts.nodes["node-0"].log[: len(rows)] == rows


def test_forced_init_moves_aside_the_data_of_a_stopped_half_initialized_cluster() -> None:
    hosts = almost_initialized_hosts()
    rows = write_and_get_rows(hosts)
    for name in hosts.nodes:
        hosts.kill(name)
    hosts.acknowledged.clear()
    assert run(hosts, force=True) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert set(rows) <= hosts.nodes["node-0"].aside


@pytest.mark.parametrize("back", [False, True], ids=("away", "back"))
def test_resumed_init_does_not_restart_a_primary_replaced_by_a_failover(back: bool) -> None:
    hosts = almost_initialized_hosts()
    hosts.kill("node-0")
    assert run_line(hosts, Line("failover", "node-1")).ending == DONE
    write_and_get_rows(hosts)
    if back:
        hosts.start_container("node-0")
    hosts.kill_postgres("node-1")
    before = hosts.everything()
    refused = run(hosts)
    assert (refused.ending, suggested_command(refused)) == (REFUSED, "inv start")
    assert hosts.everything() == before
    assert not hosts.nodes["node-0"].is_primary


@pytest.mark.parametrize("stopped", [False, True], ids=("running", "stopped"))
def test_init_of_an_existing_cluster_is_refused_and_changes_nothing(stopped: bool) -> None:
    hosts = initialized_hosts(two_and_a_witness())
    if stopped:
        assert run_line(hosts, Line("stop")).ending == DONE
    before, logs = hosts.everything(), {n.name: n.log for n in hosts.nodes.values()}
    points = hosts.points
    refused = run(hosts)
    assert refused.ending == REFUSED
    assert refused.error is not None
    assert refused.error.exit_code == 3
    assert "already exists" in refused.error.message
    assert refused.error.next == ("inv start" if stopped else "inv status")
    assert "inv stop" not in " ".join(refused.error.details)
    assert (hosts.everything(), hosts.points) == (before, points)
    assert all(n.log[: len(logs[n.name])] == logs[n.name] for n in hosts.nodes.values())
    if not stopped:
        assert run(hosts, force=True).ending == REFUSED
        assert hosts.points == points


def stopped_cluster() -> Hosts:
    hosts = initialized_hosts(two_and_a_witness())
    assert run_line(hosts, Line("stop")).ending == DONE
    hosts.acknowledged.clear()  # With -f, the operator has accepted replacing the cluster.
    return hosts


def test_forced_init_moves_the_existing_data_aside() -> None:
    hosts = stopped_cluster()
    old = {path: set(entries.items()) for path, entries in hosts.volumes.items()}
    rows = {n.name: set(n.log) for n in hosts.nodes.values()}
    assert run(hosts, force=True) == Result(DONE)
    assert cluster_defects(hosts) == ""
    assert hosts.aside == old
    for node in hosts.nodes.values():
        assert rows[node.name] <= node.aside
        assert not rows[node.name] & set(node.log)


@pytest.mark.parametrize("mode", ["operator", *everything("verb", "node")])
@pytest.mark.parametrize(
    "again_with_force", [True, *everything(False)], ids=lambda f: f"init{' -f' * f}"
)
def test_forced_init_interrupted_at_any_point_deletes_no_data(
    mode: str, again_with_force: bool
) -> None:
    start = stopped_cluster()
    old = start.everything()
    for hosts, first in interrupted_runs(start, mode, force=True):
        assert first.ending == (FAILED if mode == "node" else INTERRUPTED)
        complete_before = not hosts.marked and hosts.everything() != old
        rows = write_and_get_rows(hosts)
        again = run(hosts, force=again_with_force)
        if again.ending == REFUSED and complete_before:
            follow_the_advice(hosts, Line("start"))
        elif again.ending == REFUSED:
            # Some nodes still have their old data, which only -f moves aside.
            advice = (
                "inv start" if hosts.everything() == old and not hosts.marked else "inv init -f"
            )
            assert (again_with_force, suggested_command(again)) == (False, advice)
            assert run(hosts, force=True) == Result(DONE)
        else:
            assert again == Result(DONE)
        assert cluster_defects(hosts) == ""
        assert all(old[path] <= hosts.aside[path] for path in old)
        assert hosts.nodes[hosts.topology.home].log[: len(rows)] == rows


def test_each_pgpool_gets_its_roles_in_one_step() -> None:
    """A stage's steps run in any order, and agents replace a file with another role order."""
    hosts = Hosts(two_and_a_witness())
    steps = [
        s for stage in plan_init(hosts)[1].stages for s in stage if " to Pgpool-II " in s.title
    ]
    assert tuple(step.node for step in steps) == hosts.topology.names


def test_init_adds_a_note_for_four_voters() -> None:
    notes = {name: plan_init(Hosts(of))[1].notes for name, of in CLUSTERS.items()}
    assert notes == {
        "two nodes and a witness": (),
        "two nodes": (),
        "three hosts": (),
        "three data nodes and a witness": (
            "A cluster of 4 nodes survives no more failures than a cluster of 3, because it "
            "needs 3 nodes for a quorum.",
        ),
    }


@pytest.mark.parametrize("name", CLUSTERS)
def test_every_node_but_the_witness_carries_data(name: str) -> None:
    hosts = initialized_hosts(CLUSTERS[name])
    held = {n.name for n in hosts.nodes.values() if n.has_data}
    assert held == {n.name for n in hosts.topology.nodes if n.kind is Kind.DATA}
