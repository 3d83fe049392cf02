"""Decides which events a drill may run on a cluster, and builds their steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Usage
from pgha.operations.backup import latest_backup_run
from pgha.operations.drill.result import KILL, RESTORE, SWITCHBACK, SWITCHOVER, UNREACHABLE
from pgha.operations.effects import Effect, Impact
from pgha.operations.failover import switchover
from pgha.operations.plan import Action, Plan, Run, Step, stages, unchecked_step, verb
from pgha.protocol import old_images, verbs
from pgha.protocol.old_images import OldImage
from pgha.provision.container import HELPER_LABEL
from pgha.settings.variables import Settings
from pgha.status.backups import repository_status, repository_views
from pgha.status.database import DRILL_DATABASE
from pgha.status.document import Status
from pgha.status.state import ClusterState
from pgha.status.verdict import Verdict

EVENTS = (SWITCHOVER, KILL, UNREACHABLE, RESTORE)
DATABASE = DRILL_DATABASE
# How long clients may take to come back after writes have resumed. Keepalives need 25 s, and
# a job that runs once a minute needs its next turn.
CLIENTS_S = 75.0
# From this version on, a NOTIFY wakes only the listeners of its channel (async.c, SignalBackends).
HIDES_LISTENERS = 19
_TITLES = {
    SWITCHOVER: "Switch over to a standby",
    KILL: "Kill PostgreSQL on the primary",
    UNREACHABLE: "Make the primary unreachable",
    SWITCHBACK: "Move the primary back if necessary",
    RESTORE: "Restore and check the newest backup",
}
_SLOT_CODES = ("logical-slots", "physical-slots")
_UNREADY_CODES = (
    "paused",
    "drained",
    "rebooting",
    "unapplied",
    "move-following",
    "update-unfinished",
)
# The kernel itself ends the isolation, when the set's elements expire (nft(8), "SETS").
_REMOVE_RULES = "table inet pgha_drill {}\ndelete table inet pgha_drill\n"
_DROP_PACKETS = """table inet pgha_drill {{
  set active {{
    type nf_proto; flags timeout; elements = {{ ipv4 timeout {0:.0f}s, ipv6 timeout {0:.0f}s }}
  }}
  chain inward {{
    type filter hook prerouting priority -500; iif != lo meta nfproto @active drop
  }}
  chain outward {{
    type filter hook postrouting priority 500; oif != lo meta nfproto @active drop
  }}
}}
"""


def parse_events(only: Sequence[str]) -> tuple[str, ...]:
    """Return the events that `--only` names, in the drill's order. Raises Usage."""
    words = [only] if isinstance(only, str) else only
    named = [name.strip() for each in words for name in each.split(",")]
    for name in (each for each in named if each not in EVENTS):
        raise Usage(f"There is no event {name!r}. --only takes {', '.join(EVENTS)}.")
    return tuple(each for each in EVENTS if each in named)


def select_events(
    state: ClusterState, settings: Settings, only: Sequence[str]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the events to run, and sentences on what this cluster does not survive.

    Raises Refused if `only` names an event that is not safe, or if there is nothing to restore.
    """
    unsafe = dict(_unsafe_events(state, settings))
    for name in (each for each in only if each in unsafe):
        raise Refused(f"Cannot run the event {name}. {unsafe[name]}", unchanged=True)
    events = tuple(each for each in only or EVENTS if each not in unsafe)
    if RESTORE in events and not ((found := repository_status(state)) and found.newest):
        raise Refused("There is no backup to restore yet.", next=inv("backup"), unchanged=True)
    limits = [*dict.fromkeys(unsafe.values())]
    if len(state.topology.hosts) == 1 and not state.topology.has_one_node:
        limits.append("All nodes are on one machine, so the cluster does not survive its loss.")
    if settings.postgres_version >= HIDES_LISTENERS and events != (RESTORE,):
        limits.append(
            f"On PostgreSQL {settings.postgres_version}, the drill recognizes a listener only "
            "while LISTEN is its last statement. Other listeners are not tested."
        )
    return events, tuple(limits)


def _unsafe_events(state: ClusterState, settings: Settings) -> Iterator[tuple[str, str]]:
    if not has_standby(state):
        why = "No standby can take over, so the cluster does not survive the primary host's loss."
        yield from ((SWITCHOVER, why), (UNREACHABLE, why))
    elif len(state.nodes) == 2:
        why = "Two nodes do not survive the loss of the primary's host without a forced failover"
        yield (
            UNREACHABLE,
            why + ("." if state.topology.quorum_commit else ", which may lose writes."),
        )
    if len(state.nodes) > 2 and not state.topology.quorum_commit:
        why = "With SYNCHRONOUS_MODE=off, a failure of the primary loses acknowledged writes."
        yield from ((KILL, why), (UNREACHABLE, why))
    if not (state.topology.has_one_node or (settings.auto_failover and settings.auto_recovery)):
        off = "AUTO_RECOVERY" if settings.auto_failover else "AUTO_FAILOVER"
        why = f"With {off}=off, the cluster needs an operator after a failure of its primary."
        yield from ((KILL, why), (UNREACHABLE, why))
    if not settings.backup_repo:
        yield RESTORE, "Without BACKUP_REPO, the data does not survive the loss of all hosts."


def has_standby(state: ClusterState) -> bool:
    names = {node.name for node in state.topology.data_nodes} - {*state.topology.never_primary}
    return bool(names - {state.primary.name if state.primary else ""})


def has_running_backup(state: ClusterState) -> bool:
    nodes = (node for each in repository_views(state).values() for node in each.answering)
    return any((run := latest_backup_run(node)) and run.running for node in nodes)


def require_healthy(status: Status) -> None:
    """Raise Refused unless the cluster is healthy, and no other work on it is unfinished."""
    if status.verdict is not Verdict.HEALTHY:
        first = next(each for each in status.problems if not each.is_news)
        message = f"The cluster is {status.verdict.value}: {first.message}"
        raise Refused(message, next=first.remedy or inv("status"))
    for problem in (each for each in status.problems if each.code in _UNREADY_CODES):
        raise Refused(problem.message, next=problem.remedy)


def require_ready(status: Status, *, for_faults: bool) -> None:
    """Raise Refused unless the cluster is healthy, and could lose its primary now."""
    state = status.state
    require_healthy(status)
    for node in (each for each in state.nodes if not old_images.knows(each.report, verbs.Drill)):
        message = old_images.describe(f"The image of {node.name}", "for a drill")
        raise OldImage(message, next=inv("build").then(inv("apply")))
    if has_running_backup(state):
        raise Refused("A backup or a test restore is running.", next=inv("status", watch=True))
    if for_faults and has_standby(state):
        switchover.failover(state)


def writes_limit_s(settings: Settings) -> float:
    """Return how long writes may stop. Patient nodes wait three times ELECTION_TIMEOUT."""
    return 3 * settings.election_timeout + 15.0


def plan_drill(state: ClusterState, events: Sequence[str], limits: Sequence[str]) -> Plan:
    """Return the plan that a dry run prints and a prompt confirms."""
    assert state.primary is not None
    name, faults = state.primary.name, [each for each in events if each != RESTORE]
    back = [SWITCHBACK] if faults and has_standby(state) else []
    steps = (event_step(each, name) for each in (*faults, *back, *events[len(faults) :]))
    plan = Plan(f"Drill {state.topology.cluster}", stages(*steps), notes=tuple(limits))
    if not faults:
        return plan
    most = len(faults) + len(back)
    loses = (
        f"The events are: {', '.join(faults)}. "
        f"Clients will lose their sessions and open transactions {'up to ' * len(back)}"
        f"{'once' if most == 1 else f'{most} times'}, and writes will stop for some seconds each "
        "time. A client that does not reconnect stays broken until you restart it."
    )
    if {KILL, UNREACHABLE} & {*faults}:
        loses += " Sessions with synchronous_commit=off may lose their last commits."
    if not back:
        loses += " After much writing, the recovery from a crash can take minutes."
    return replace(plan, loses=loses, impact=Impact.SWITCHOVER)


def lasting_losses(state: ClusterState, plan: Plan) -> tuple[Effect, ...]:
    """Return the effects that destroy something which does not come back by itself."""
    # A slot survives a crash, and is lost only if the primary moves.
    return tuple(
        each
        for each in plan.effects
        if (has_standby(state) if each.code in _SLOT_CODES else each.loses_data)
    )


def require_no_loss(state: ClusterState, plan: Plan) -> None:
    """Raise Refused if the drill would destroy something."""
    if losses := lasting_losses(state, plan):
        raise Refused(
            "The drill would destroy something that does not come back by itself. "
            + " ".join(each.message for each in losses),
            next="if you can do without it, run the drill again with --accept-loss",
            unchanged=True,
        )


def event_step(event: str, primary: str) -> Step:
    """Return the step that stands for an event. Its node is known only when the event begins."""
    return unchecked_step(_TITLES[event], primary, verb(verbs.Drill(reason=event)))


def announcement(state: ClusterState, call: verbs.Drill) -> Plan:
    """Plan to record something in the journal of every node that responds."""
    steps = (unchecked_step(f"Notify {n.name}", n.name, verb(call)) for n in state.answering)
    return Plan("Record the drill", stages(tuple(steps)))


def crash(node: str) -> Plan:
    return _one_step(f"Kill PostgreSQL on {node}", node, verb(verbs.Crash()))


def isolation(state: ClusterState, node: str, for_s: float, *, only_test: bool = False) -> Plan:
    """Plan to drop all packets of a node's container for some time; with 0, to stop that.

    The host keeps its network, so that its other containers and SSH are unharmed.

    only_test: only find out whether the host's kernel accepts the rules.
    """
    rules = _REMOVE_RULES + (_DROP_PACKETS.format(for_s) if for_s else "")
    command: Command = docker.run_helper(
        state.node(node).image_id,
        ("nft", *["--check"] * only_test, "--file", "-"),
        labels={HELPER_LABEL: state.topology.cluster},
        network=f"container:{state.topology.node(node).container}",
        stdin=rules.encode(),
        capabilities=("NET_ADMIN",),
    )
    what = "Test nftables for" if only_test else "Isolate" if for_s else "Reconnect"
    return _one_step(f"{what} {node}", node, Run((command,)))


def _one_step(title: str, node: str, action: Action) -> Plan:
    return Plan(title, stages(unchecked_step(title, node, action)))
