"""Infers partitions and slow nodes from the heartbeats that the agents report.

Pure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from pgha.messages.advice import inv
from pgha.protocol.report import Agent, Role
from pgha.protocol.topology import Kind
from pgha.status.state import (
    NO_REPORT,
    ROLE_PENDING,
    SILENT_ON_LIVE_HOST,
    TIMED_OUT,
    ClusterState,
    NodeState,
)


def _running_agent(state: ClusterState, name: str) -> Agent | None:
    """Return the report of a node's agent, or None unless the agent is running and in service."""
    node = state.node(name)
    if not node.answers or node.report is None or node.report.assignment.stopped:
        return None
    agent = node.report.agent
    return agent if agent is not None and agent.running else None


def _other_nodes_with_agent(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the names of the other responding nodes that report on an agent."""
    others = (n for n in state.answering if n.name != name)
    return tuple(n.name for n in others if n.report is not None and n.report.agent is not None)


def missing_heartbeats(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the nodes with a running agent from which `name` receives no heartbeats.

    An agent that has just started is ignored, because it has had no time to exchange heartbeats. So
    is a pair of nodes in which one does not list the other as a member, because such an agent
    neither sends heartbeats to the other node nor accepts them.
    """
    agent = _running_agent(state, name)
    if agent is None or agent.new:
        return ()
    agents = ((n.name, n.report.agent) for n in state.answering if n.report and n.report.agent)
    settled = (
        other
        for other, a in agents
        if a.running
        and not a.new
        and other in (agent.members or (other,))
        and name in (a.members or (name,))
    )
    return tuple(other for other in settled if other != name and other not in agent.hears)


def is_isolated_in_swarm(state: ClusterState, name: str) -> bool:
    """Tell whether a responding Swarm node receives no heartbeats from any other node.

    Docker may have dropped the node's host from the overlay network.
    """
    return (
        state.topology.swarm
        and len(missing_heartbeats(state, name)) == len(_other_nodes_with_agent(state, name)) > 1
    )


def has_connected_majority(state: ClusterState) -> bool:
    """Tell whether some data node exchanges heartbeats with a majority, counting itself.

    Missing heartbeats are known only from responding nodes. Without such a majority, no node can be
    elected and no commit can be acknowledged.
    """

    def are_connected(one: str, other: str) -> bool:
        return other not in missing_heartbeats(state, one) and one not in missing_heartbeats(
            state, other
        )

    responding = state.answering
    circles = (
        [n for n in responding if are_connected(d.name, n.name)]
        for d in responding
        if d.kind is Kind.DATA
    )
    return any(len(circle) >= state.topology.majority for circle in circles)


def serving_primary_missed_by_probe(state: ClusterState) -> str | None:
    """Return the node whose agent reports a serving primary, if the probe got no reply from it.

    On a busy host, opening a session can take longer than the status check waits. Returns None if
    there is no such node.
    """
    return next((name for name, agent in _primaries_by_own_agent(state) if agent.opened), None)


def unresponsive_new_primary(state: ClusterState) -> str | None:
    """Return the newly elected primary whose PostgreSQL has not responded yet, or None.

    Its agent reports that it is about to admit clients, which is when a node is busiest.
    """
    return next((name for name, agent in _primaries_by_own_agent(state) if agent.opening), None)


def stalled_primaries(state: ClusterState) -> tuple[str, ...]:
    """Return the primaries by their own agent's report whose running PostgreSQL did not respond.

    They include one that has also failed its agent's check, which high load alone can cause.
    """
    names = (name for name, _ in _primaries_by_own_agent(state))
    return tuple(name for name in names if state.node(name).reachability in ROLE_PENDING)


def _primaries_by_own_agent(state: ClusterState) -> Iterator[tuple[str, Agent]]:
    """Yield the nodes that are the primary of the newest term according to their agent only."""
    for node in state.having(Role.UNKNOWN) if state.primary is None else ():
        agent = _running_agent(state, node.name)
        if agent is not None and agent.leader == node.name and agent.term >= state.term:
            yield node.name, agent


def primary_reported_by_agents(state: ClusterState) -> str | None:
    """Return the primary that only the agents know of, because this machine cannot observe it.

    Either the node sent no report, but nodes that form a majority with it have received its
    heartbeats as the primary within `ELECTION_TIMEOUT`; or its own agent reports it as the primary.
    Returns None if a primary was observed directly, or if no agent reports one.
    """
    if state.primary is not None:
        return None
    if (speechless := serving_primary_missed_by_probe(state)) is not None:
        return speechless
    agents = [
        agent for n in state.answering if (agent := _running_agent(state, n.name)) is not None
    ]
    leaders = Counter(a.leader for a in agents if a.leader is not None and a.term >= state.term)
    for name, hearers in leaders.items():
        away = name in state.topology.names and state.node(name).report is None
        if away and hearers + 1 >= state.topology.majority:
            return name
    return None


def describe_missing_primary(state: ClusterState) -> str:
    """Return a clause for a message that explains why no primary was observed."""
    name = primary_reported_by_agents(state)
    if name is None:
        return "there is no primary"
    if (agent := _running_agent(state, name)) and agent.login_error:
        return f"{name} is the primary, but new connections fail ({agent.login_error})"
    if name == serving_primary_missed_by_probe(state):
        return f"{name} is the primary and accepts connections, but its status check timed out"
    return f"{name} is not responding to this machine, but the other nodes see it as the primary"


def sends_heartbeats(state: ClusterState, name: str) -> bool:
    """Tell whether any responding node's agent receives heartbeats from `name`."""
    agents = (_running_agent(state, n.name) for n in state.answering)
    return any(agent is not None and name in agent.hears for agent in agents)


def unresponsive_live_nodes(state: ClusterState) -> tuple[str, ...]:
    """Return the nodes whose report is missing or incomplete, but that may still respond.

    Their container is running, other nodes receive their heartbeats, or a connection to their host
    is open, so their host is busy rather than dead.
    """
    heard = (
        n.name
        for n in state.nodes
        if n.reachability in NO_REPORT and sends_heartbeats(state, n.name)
    )
    others = (*_nodes_on_slow_hosts(state), *_nodes_with_silent_pgpool(state))
    return tuple(dict.fromkeys((*slow_nodes(state), *heard, *others)))


def _nodes_on_slow_hosts(state: ClusterState) -> tuple[str, ...]:
    """Return the nodes whose host is connected, but whose Docker engine timed out.

    A stopped node sends no heartbeats, so the connection is the only sign that its host is up.
    Returns none if a majority responds without a primary, because waiting would delay the failover.
    """
    if state.primary is None and len(state.answering) >= state.topology.majority:
        return ()
    return tuple(n.name for n in state.nodes if n.connected and n.reachability in TIMED_OUT)


def busy_nodes(state: ClusterState) -> tuple[str, ...]:
    """Return the nodes whose report timed out, wholly or in part, while their agent is running.

    A dead or frozen node sends no heartbeats, so it is excluded. A primary that has just failed its
    own agent's check is included: it will soon respond again or be replaced. So is a node on
    whose host the login is still under way.
    """

    def is_alive(name: str) -> bool:
        node = state.node(name)
        return node.answers or (node.reachability in TIMED_OUT and sends_heartbeats(state, name))

    alive, stalled = filter(is_alive, unresponsive_live_nodes(state)), stalled_primaries(state)
    return tuple(dict.fromkeys((*alive, *stalled, *(n.name for n in state.nodes if n.logging_in))))


def may_still_respond(state: ClusterState, name: str) -> bool:
    """Tell whether a node whose role is unknown is worth a long wait.

    A host that timed out may be busy or dead. It counts as dead if other nodes respond and none of
    them receives its heartbeats, because waiting for it would delay the failover.
    """
    node = state.node(name)
    return node.reachability in ROLE_PENDING or (
        node.reachability in TIMED_OUT and (sends_heartbeats(state, name) or not state.answering)
    )


def _nodes_with_silent_pgpool(state: ClusterState) -> Iterator[str]:
    """Yield the nodes whose Pgpool-II did not report its backends in time.

    Yields nothing if there is no primary, because the backends are then not worth waiting for.
    """
    for node in state.answering if state.primary is not None else ():
        pgpool = node.report.door if node.report else None
        if pgpool is None or (pgpool.running and not pgpool.backends):
            yield node.name


def slow_nodes(state: ClusterState) -> tuple[str, ...]:
    """Return the nodes that timed out before they had reported everything that is needed.

    A node that rejects the login of the cluster's superuser is excluded, because waiting would not
    help. If no node responded, every host that timed out may just be busy.
    """
    if not state.answering:
        return tuple(
            n.name for n in state.nodes if n.reachability in SILENT_ON_LIVE_HOST | TIMED_OUT
        )
    heard = (
        n.name
        for n in state.nodes
        if n.reachability in TIMED_OUT and sends_heartbeats(state, n.name)
    )
    slow = (
        serving_primary_missed_by_probe(state),
        unresponsive_new_primary(state),
        # Waiting for a primary that hangs would delay the failover, if there can be one.
        *(() if state.having(Role.STANDBY) else stalled_primaries(state)),
        *state.late_standbys,
        *heard,
    )
    return tuple(
        n.name
        for n in state.nodes
        if n.reachability in SILENT_ON_LIVE_HOST or (n.name in slow and not refuses_logins(n))
    )


def refuses_logins(node: NodeState) -> bool:
    """Tell whether a node's PostgreSQL responds to new connections with an error."""
    agent = node.report.agent if node.report else None
    return bool(node.locked_out or (agent and agent.login_error))


def needs_missing_reports(state: ClusterState) -> bool:
    """Tell whether a decision needs the reports that are still missing.

    That is the case if no majority has reported, if the primary has not, or if a streaming standby
    would be mistaken for a broken one.
    """
    if state.late_standbys:
        return True
    heard = sum(node.report is not None for node in state.nodes)
    return heard < state.topology.majority or primary_reported_by_agents(state) is not None


def is_partitioned_from_primary(state: ClusterState, name: str) -> bool:
    """Tell whether heartbeats between a node and the primary are lost in either direction.

    Until the link is back, the node can neither follow the primary nor be cloned from it.
    """
    primary = state.primary
    if primary is None or primary.name == name or _running_agent(state, name) is None:
        return False
    return primary.name in missing_heartbeats(state, name) or name in missing_heartbeats(
        state, primary.name
    )


def partition_message(state: ClusterState, name: str) -> str:
    """Return the error message for an attempt to recover a node that cannot reach the primary."""
    primary = state.primary.name if state.primary else "the primary"
    return (
        f"{name} cannot reach {primary}. Check the network between "
        f"them.{overlay_reconnect_hint(state)}"
    )


def overlay_reconnect_hint(state: ClusterState) -> str:
    """Return a hint that Swarm's overlay network needs a minute to reconnect; "" without Swarm."""
    # Docker's NetworkDB needs one 30 s round for the networks, and another for their addresses.
    return (
        " After a network outage, allow Docker's overlay network a minute to reconnect."
        if state.topology.swarm
        else ""
    )


def partition_remedy(state: ClusterState, name: str) -> str:
    """Return the command line that helps a node that is missing heartbeats.

    Docker reconnects hosts automatically, unless it has dropped one permanently
    (docs/reference/networks.md). In that case the node receives no heartbeats at all, so restarting
    its Docker engine loses nothing.
    """
    if state.node(name).detached:
        return inv("start")
    if is_isolated_in_swarm(state, name):
        return state.node(name).typed("systemctl restart docker")
    return inv("status", watch=True)
