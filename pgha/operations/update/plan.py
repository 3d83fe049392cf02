"""Decides whether an update may begin, and lists its steps."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta

import pgha
from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Usage
from pgha.messages.shown import format_list, format_seconds
from pgha.operations.apply.changes import all_changes
from pgha.operations.apply.differences import cluster_wide_changes
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.refusals import (
    require_changeable,
    require_directories_moved,
    require_no_data_in_containers,
)
from pgha.operations.apply.rolling import needs_every_node
from pgha.operations.drill import plan as drill
from pgha.operations.effects import Impact
from pgha.operations.failover.switchover import lost_slots_warning
from pgha.operations.plan import Plan, part_step, stages
from pgha.operations.policies import UPDATE, require_preconditions
from pgha.operations.restore.times import duration_s
from pgha.protocol.releases import parse_release
from pgha.protocol.report import Report
from pgha.protocol.versions import Program
from pgha.provision.container import Provision
from pgha.settings.variables import Settings
from pgha.status.advisories import describe_vulnerable, unfixed
from pgha.status.document import Status
from pgha.status.state import ClusterState, ContainerStatus
from pgha.status.updates import REBUILD_REMEDY, exposed_programs

# PostgreSQL gives mixed minor versions no formal support, so the trial must stay short.
MAX_TRIAL_S = 3600.0
BUILD = "Build the new image, and start its programs"
BACK_UP = "Back up"
RESTORE = "Restore that backup with the new image"
POOLERS, PROXIES = "Replace the poolers", "Replace the proxies if their programs have changed"
RETURN_TITLE = "Return all nodes, poolers and proxies to the old image"
OWN_RELEASE = parse_release(pgha.__version__)
_IMAGE_CHANGES = ("image", "pooler's image")


def parse_trial_duration(duration: str | timedelta) -> float:
    """Return the seconds of `--for`. Raises Usage."""
    seconds = duration_s(duration) if isinstance(duration, str) else duration.total_seconds()
    if seconds is None or not 0 <= seconds <= MAX_TRIAL_S:
        raise Usage(f"Invalid --for value '{duration}'. Use a duration of up to 1h, such as 5m.")
    return seconds


def require_same_release(state: ClusterState) -> None:
    """Raise Refused if the nodes have the image of another release, and so other files too."""
    for report in (node.report for node in state.answering if node.report):
        if parse_release(report.release) != OWN_RELEASE:
            raise Refused(
                f"{report.node} has the image of another release of pgha than {pgha.__version__}, "
                "and `update` does not change the release (docs/guides/upgrading.md).",
                next=REBUILD_REMEDY,
                unchanged=True,
            )


def require_ready(status: Status) -> None:
    """Raise Refused unless the cluster is healthy, and could lose its primary now."""
    state = status.state
    try:
        require_same_release(state)
        others = tuple(each for each in status.problems if each.code != "update-unfinished")
        drill.require_healthy(replace(status, problems=others))
        for problem in (each for each in status.problems if each.code == "edited-by-hand"):
            raise Refused(problem.message, next=problem.remedy)
        if not (state.topology.has_one_node or drill.has_standby(state)):
            raise Refused("NEVER_PRIMARY excludes every standby from taking over.")
    except Refused as error:
        error.message, error.unchanged = f"Cannot update. {error.message}", True
        raise


def require_one_image(state: ClusterState) -> None:
    """Raise Refused if the containers' images differ, since there is then no single way back."""
    if len({n.image_id for n in state.nodes}) > 1 or any(n.pooler_differs for n in state.nodes):
        message = "Cannot update while the nodes and poolers have different images."
        raise Refused(message, next=inv("apply").then(inv("update")), unchanged=True)


def require_all_applied(
    state: ClusterState, provision: Provision, pairs: Mapping[str, NodeDiff]
) -> None:
    """Raise Refused if `apply` has other work than a new image, which going back would not undo."""
    if any(n.report and n.report.image not in ("", provision.image) for n in state.nodes):
        raise Refused(
            f"The env file asks for {provision.image}, which is not the nodes' image.",
            next=inv("build").then(inv("apply")),
            unchanged=True,
        )
    require_directories_moved(pairs)
    require_changeable(pairs, provision.settings.postgres_version)
    changes = (
        *(each for p in pairs.values() for each in cluster_wide_changes(p.now, p.wanted)),
        *all_changes(state, provision, pairs),
    )
    if names := [*dict.fromkeys(c.name for c in changes if c.name not in _IMAGE_CHANGES)]:
        raise Refused(
            f"Cannot update while changes are not applied: {format_list(names)}.",
            next=inv("apply").then(inv("update")),
            unchanged=True,
        )


def require_replaceable(state: ClusterState, version: int) -> None:
    """Raise Refused unless the nodes' containers may be replaced, also if some are failing.

    version: POSTGRES_VERSION.
    """
    require_preconditions(UPDATE, state, version)
    require_no_data_in_containers(state, [*state.topology.names])


def require_all_hosts(state: ClusterState) -> None:
    for node in (each for each in state.nodes if each.container is ContainerStatus.UNKNOWN):
        message = f"Cannot finish the update without {node.name}: {node.silence}."
        raise Refused(message, next=inv("status"), unchanged=True)


def nodes_title(names: Sequence[str]) -> str:
    return f"Update {', then '.join(names)}"


def switch_title(state: ClusterState) -> str:
    if state.topology.has_one_node:
        return f"Restart {state.topology.home} with the new image"
    return "Switch over to an updated standby"


def trial_title(for_s: float, *, has_check: bool) -> str:
    return f"Watch the {'check and the ' * has_check}clients for {format_seconds(for_s)}"


def plan_update(
    state: ClusterState, settings: Settings, summary: str, for_s: float, *, has_check: bool
) -> Plan:
    """Return the plan that a dry run prints and a prompt confirms."""
    assert state.primary is not None
    followers = [node.name for node in state.nodes if node is not state.primary]
    titles = (
        BUILD,
        *(BACK_UP, RESTORE) * bool(settings.backup_repo),
        *[nodes_title(followers)] * bool(followers),
        switch_title(state),
        *[POOLERS] * bool(settings.pooler_port),
        *[PROXIES] * settings.local_proxy,
        trial_title(for_s, has_check=has_check),
        *[nodes_title([state.primary.name])] * bool(followers),
    )
    slots = lost_slots_warning(state.primary) if followers else ""
    return Plan(
        f"Update {state.topology.cluster}{': ' * bool(summary)}{summary}",
        stages(*(part_step(each, state) for each in titles)),
        loses=f"{_downtime(state)} {slots}".strip(),
        notes=tuple(limits(state, settings, has_check=has_check)),
        impact=Impact.SWITCHOVER if followers else Impact.RESTART,
    )


def plan_resumption(state: ClusterState, settings: Settings, *, has_check: bool) -> Plan:
    """Return the plan for an update that was interrupted after its tests."""
    note = "Clients that lost their sessions before the interruption were not watched."
    return Plan(
        f"Finish the interrupted update of {state.topology.cluster}",
        stages(part_step("Continue from where it has stopped", state)),
        notes=(*limits(state, settings, has_check=has_check), note),
    )


def plan_return(state: ClusterState, notes: Sequence[str]) -> Plan:
    """Return the plan of `update --back` that a dry run prints and a prompt confirms."""
    is_alone = state.topology.has_one_node
    slots = lost_slots_warning(state.primary) if state.primary and not is_alone else ""
    return Plan(
        f"Return {state.topology.cluster} to its previous image",
        stages(part_step(RETURN_TITLE, state)),
        loses=" ".join(filter(None, (_downtime(state), slots, *notes))),
        impact=Impact.RESTART if is_alone else Impact.SWITCHOVER,
    )


def returning_vulnerabilities(report: Report | None, old: Sequence[Program]) -> tuple[str, ...]:
    """Return a warning if an old image's programs lack a fix that a node has now."""
    known = {each for program in (report and report.programs) or () for each in unfixed(program)}
    exposed = exposed_programs(report, old) if report else old
    found = describe_vulnerable(each for each in exposed if {*unfixed(each)} - known)
    return (f"Going back restores a vulnerability. {found}",) * bool(found)


def _downtime(state: ClusterState) -> str:
    if state.topology.has_one_node:
        return (
            f"{state.topology.home} is the only node, so the database is down while it restarts, "
            "usually for some seconds. Going back costs another restart."
        )
    if needs_every_node(state.topology):
        return (
            "With two nodes and no witness, writes wait while each node restarts, usually for "
            "some seconds, and stop for the switchover between them. Going back costs the same."
        )
    if len(state.nodes) == 2:
        return (
            "With two nodes and no witness, the primary has no standby while the other node "
            "restarts, and writes stop for the switchover. Going back costs the same."
        )
    return ""


def limits(state: ClusterState, settings: Settings, *, has_check: bool) -> Iterator[str]:
    """Yield a sentence on each thing that an update of this cluster cannot test."""
    if not settings.backup_repo:
        first = "the only node" if state.topology.has_one_node else "a standby"
        yield (
            "Without BACKUP_REPO, there is no backup and no test restore, so the new image first "
            f"reads your data on {first}."
        )
    if not has_check:
        yield (
            "Without --check, pgha notices only clients that crash or stay away, and a large share "
            "of failing transactions."
        )
