"""Plans `pause` and `resume`, which suspend automatic failover for a while.

Does no I/O.

A paused node neither becomes a candidate nor votes. So a pause takes effect once the nodes that are
not paused are fewer than a majority.
"""

from __future__ import annotations

from datetime import timedelta

from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Usage
from pgha.operations.conditions import Condition, always_true
from pgha.operations.plan import Plan, Step, stages, step_on_running_node, verb
from pgha.operations.restore.times import duration_s
from pgha.protocol import old_images, verbs
from pgha.protocol.old_images import OldImage
from pgha.status.candidates import failover_pauses
from pgha.status.state import SILENT_ON_LIVE_HOST, TIMED_OUT, ClusterState

# A shorter pause could be over before the node has reported it.
MIN_PAUSE_S, MAX_PAUSE_S = 10, 7 * 86400
MAX_REASON_LENGTH = 200


def parse_pause_duration(duration: str | timedelta) -> int:
    """Return a pause's duration in seconds, such as 7200 for `2h`.

    Raises Usage.
    """
    seconds = duration_s(duration) if isinstance(duration, str) else duration.total_seconds()
    if seconds is None:
        raise Usage(f"Invalid --for value '{duration}'. Use a duration such as 30m or 2h.")
    if not MIN_PAUSE_S <= seconds <= MAX_PAUSE_S:
        raise Usage(
            f"--for {duration}: must be between {MIN_PAUSE_S} seconds and "
            f"{MAX_PAUSE_S // 86400} days.",
            details=("For a longer pause, set AUTO_FAILOVER=off.",)
            if seconds > MAX_PAUSE_S
            else (),
        )
    return round(seconds)


def normalize_reason(reason: str) -> str:
    """Return the reason as a single line that `status` can show.

    Raises Usage.
    """
    line = " ".join(reason.split())
    if len(line) > MAX_REASON_LENGTH or not line.isprintable():
        raise Usage(f"--reason must be at most {MAX_REASON_LENGTH} printable characters.")
    return line


def require_maintenance_support(state: ClusterState, purpose: str) -> None:
    """Raise OldImage unless every node's image supports `pause` and `drain`."""
    reporting = (node for node in state.answering if node.report)
    if old := [n.name for n in reporting if not old_images.knows(n.report, verbs.Pause)]:
        raise OldImage(
            old_images.describe(f"The image on {' and '.join(old)}", f"to support {purpose}"),
            next=inv("build").then(inv("apply")),
            unchanged=True,
        )


def pause(state: ClusterState, for_s: int, by: str, reason: str) -> Plan:
    """Plan a pause that starts now and replaces any earlier one.

    Raises Refused if a node's image cannot pause, or if the unreachable nodes could elect a
    primary.
    """
    require_maintenance_support(state, "pausing automatic failover")
    away = _unreachable_nodes(state)
    if len(away) >= state.topology.majority:
        raise Refused(
            f"Cannot pause automatic failover: {' and '.join(away)} are unreachable and could "
            "elect a primary on their own.",
            next=inv("status"),
            unchanged=True,
        )
    action = verb(verbs.Pause(for_s, by, reason=reason))
    steps = tuple(
        step_on_running_node(
            f"Pause automatic failover on {n.name}", n.name, action, _has_pause_state(n.name)
        )
        for n in state.answering
    )
    return Plan(
        f"Pause automatic failover for {timedelta(seconds=for_s)}",
        stages(steps),
        notes=("If the primary fails while paused: inv failover. To end the pause: inv resume",),
    )


def resume(state: ClusterState) -> Plan:
    """Plan the end of a pause on the responding nodes; the plan is empty if none is paused.

    A node that only timed out is resumed too: while it stays paused, there may be no majority that
    votes.
    """
    late = [
        node.name for node in state.nodes if node.reachability in SILENT_ON_LIVE_HOST & TIMED_OUT
    ]
    steps = tuple(
        Step(
            f"Resume automatic failover on {name}",
            name,
            always_true(),
            verb(verbs.Resume()),
            _has_pause_state(name, paused=False),
            may_fail=name in late,
        )
        for name in (*failover_pauses(state), *late)
    )
    notes = tuple(
        f"{name} is not responding, so failover may still be paused there. When it is back: inv "
        "resume"
        for name in _unreachable_nodes(state)
        if name not in late
    )
    if not steps:
        which = " on the reachable nodes" if notes else ""
        return Plan(f"Automatic failover is not paused{which}.", notes=notes)
    return Plan("Resume automatic failover", stages(steps), notes=notes)


def _unreachable_nodes(state: ClusterState) -> list[str]:
    return [node.name for node in state.nodes if not node.answers]


def _has_pause_state(name: str, *, paused: bool = True) -> Condition:
    return Condition(
        f"automatic failover is {'paused' if paused else 'not paused'} on {name}",
        (name,),
        lambda state: state.node(name).answers and (name in failover_pauses(state)) == paused,
    )
