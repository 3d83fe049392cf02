"""Plans `update --hosts`, which is a rolling reboot that first updates each drained host."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from pgha.checks.host_updates import HostUpdates
from pgha.commands.docker import HELPER_LABEL
from pgha.commands.docker_output import ContainerInfo
from pgha.messages.advice import AGAIN, Remedy
from pgha.messages.errors import Refused
from pgha.messages.shown import format_list
from pgha.operations.effects import Impact
from pgha.operations.failover.switchover import lost_slots_warning
from pgha.operations.maintenance.reboot import reboot_order
from pgha.operations.plan import Plan, Run, Step, stages, unchecked_step
from pgha.provision.container import CLUSTER_LABEL
from pgha.status.state import ClusterState

_MOST_CONTAINERS = _MOST_PACKAGES = 20


def due_nodes(found: Mapping[str, HostUpdates]) -> list[str]:
    """Return the nodes whose hosts have updates, or need a reboot. Raises Refused."""
    for name, each in found.items():
        if not each.has_apt:
            message = f"pgha can update only hosts with apt, and {name} has none."
            raise Refused(message, next="update without --hosts", unchanged=True)
        if not each.is_current:
            raise Refused(
                f"{name} cannot download all of its package lists.",
                next=Remedy(f"run apt-get update on {name} to see why").then(AGAIN),
                unchanged=True,
            )
    return [name for name, each in found.items() if each.packages or each.reboot]


def other_containers(containers: Iterable[ContainerInfo], cluster: str) -> list[str]:
    """Return the running containers that are not the cluster's own."""
    marks = (CLUSTER_LABEL, HELPER_LABEL)
    return sorted(
        c.name for c in containers if c.running and cluster not in map(c.labels.get, marks)
    )


def host_step(name: str) -> Step:
    return unchecked_step(f"Update the host {name}, and reboot it if necessary", name, Run(()))


def plan_hosts(
    state: ClusterState, found: Mapping[str, HostUpdates], others: Mapping[str, Sequence[str]]
) -> Plan:
    """Return the plan that a dry run prints and a prompt confirms.

    found, others: for each node that is due, its host's updates and other containers.
    """
    if not (names := [name for name in reboot_order(state) if name in found]):
        return Plan("The hosts are up to date.")
    primary = state.primary if state.primary and state.primary.name in names else None
    is_alone = state.topology.has_one_node
    sentences = (
        *(_describe(name, found[name]) for name in names),
        "These updates cannot be undone, and may restart Docker or need a reboot.",
        *_interruptions({name: others.get(name, ()) for name in names}),
        "The database is down meanwhile, because it has only one node." * is_alone,
        lost_slots_warning(primary) if primary and not is_alone else "",
    )
    return Plan(
        f"Update the hosts of {state.topology.cluster}",
        stages(*map(host_step, names)),
        loses=" ".join(filter(None, sentences)),
        impact=Impact.RESTART if is_alone else Impact.SWITCHOVER if primary else None,
    )


def _describe(name: str, found: HostUpdates) -> str:
    if count := len(found.packages):
        docker = ", including Docker" * found.includes_docker
        packages = format_list(found.packages, _MOST_PACKAGES)
        return f"{name} gets {count} package{'s' * (count > 1)}{docker}: {packages}."
    return f"{name} needs a reboot." if found.reboot else f"{name} is not finished."


def _interruptions(others: Mapping[str, Sequence[str]]) -> Iterator[str]:
    for name, containers in others.items():
        if containers:
            yield f"On {name}, that interrupts {format_list(containers, _MOST_CONTAINERS)}."
