"""Counts the Swarm's live managers: without a majority of them, no container can start."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial, reduce

from pgha.commands import swarm
from pgha.commands.swarm_output import SwarmInfo, SwarmNode, parse_swarm_nodes
from pgha.hosts.engine import fetch_engine_info
from pgha.hosts.reach import Reach
from pgha.limits import MANAGERS_S, PATIENT_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError, Unreachable
from pgha.messages.problem import Problem
from pgha.status.state import ClusterState, ContainerStatus
from pgha.waiting import Deadline, at_once

CODE = "swarm-managers"


def live_managers(members: Sequence[SwarmNode]) -> list[SwarmNode]:
    return [each for each in members if each.manager in ("Leader", "Reachable")]


def check_manager_redundancy(members: Sequence[SwarmNode], hosts: int) -> Iterator[Problem]:
    """Report a Swarm that would lose its quorum with one host, although the cluster would not."""
    alive, managers = live_managers(members), [each for each in members if each.manager]
    if hosts < 3 or not managers or len(alive) - 1 > len(managers) // 2:
        return
    down = ", ".join(each.hostname for each in managers if each not in alive)
    message = (
        f"{len(alive)} of {len(managers)} Swarm managers {'is' if len(alive) == 1 else 'are'} live"
        f"{down and f' ({down}: unreachable)'}. If one more is lost, Swarm loses its quorum, "
        "and no container can start."
    )
    yield Problem(CODE, None, message, inv("apply"))


def leave_advice(state: ClusterState, swarms: Mapping[str, SwarmInfo]) -> tuple[str, str] | None:
    """Return a message and a remedy if hosts must leave a Swarm before they can join the cluster's.

    The Swarm to keep has a manager, if possible one whose node still has its networks.
    swarms: by node name.
    """
    managers = (name for name, each in swarms.items() if each.manager)
    head = min(managers, key=lambda name: state.node(name).detached, default=None)
    kept = set(swarms[head].remotes if head else ())
    active = (name for name, each in swarms.items() if each.state == "active" and name != head)
    if not (apart := [name for name in active if kept.isdisjoint(swarms[name].remotes)]):
        return None
    message = (
        f"The Swarm of {' and '.join(apart)} is not the cluster's, and a host can be in only one. "
        "Leaving it stops everything that uses it there. To keep it, move the node with "
        f"inv replace {apart[0]} NEW_HOST."
    )
    leave = (state.node(name).typed("docker swarm leave --force") for name in apart)
    return message, reduce(Remedy.then, map(Remedy, (*leave, inv("start"))))


def check_detached_nodes(reach: Reach, state: ClusterState) -> tuple[Problem, ...]:
    """Report the nodes whose hosts have left the Swarm."""
    if not (detached := [node.name for node in state.nodes if node.detached]):
        return ()
    jobs = {
        node.name: partial(fetch_engine_info, reach.host(node.name), timeout_s=PATIENT_S)
        for node in state.nodes
    }
    answers = at_once(jobs, timeout_s=PATIENT_S).items()
    swarms = {name: each.swarm for name, each in answers if not isinstance(each, PghaError)}
    # A host that did not respond may be the manager. `start` asks again.
    advice = leave_advice(state, swarms) if len(swarms) == len(jobs) else None
    more, remedy = advice or ("", inv("start"))
    message = "{} has no networks, because its host has left the Swarm. {}"
    return tuple(Problem("unheard", n, message.format(n, more).strip(), remedy) for n in detached)


def check_managers(reach: Reach, state: ClusterState) -> tuple[Problem, ...]:
    """Check the Swarm's manager quorum by querying the first manager.

    The check is skipped while a host is unreachable, because that is then the problem to report.
    """
    hosts_answer = all(node.container is not ContainerStatus.UNKNOWN for node in state.nodes)
    if not (state.topology.swarm and hosts_answer and state.answering):
        return ()
    limit, no_leader = Deadline(MANAGERS_S), False
    for node in state.nodes:
        try:
            answer = reach.host(node.name).run(swarm.nodes(), timeout_s=limit.left_s, check=False)
        except Unreachable:
            message = "`docker node ls` timed out. The Swarm managers may have lost their quorum."
            return (Problem("swarm-unknown", None, message, inv("doctor"), is_news=True),)
        if answer.status == 0:
            return tuple(
                check_manager_redundancy(parse_swarm_nodes(answer.stdout), len(state.nodes))
            )
        no_leader = no_leader or "does not have a leader" in answer.stderr
    message = "Docker Swarm has lost its manager quorum, so stopped nodes cannot be started."
    return (Problem(CODE, None, message, inv("doctor")),) * no_leader
