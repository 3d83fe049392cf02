"""Plans the end of the sessions that have logged in with an old password or key."""

from __future__ import annotations

from dataclasses import replace

from pgha.limits import REJOIN_S
from pgha.operations.conditions import streams_from
from pgha.operations.plan import Plan, Step, stages, step_on_running_node, verb
from pgha.operations.primary import require_primary
from pgha.protocol.verbs import EndSessions
from pgha.settings.variables import Settings
from pgha.status.state import ClusterState


def plan_database_sessions(settings: Settings, state: ClusterState) -> Plan:
    """Plan to end every session of the superuser and the replication role that had a password.

    The followers reconnect one after the other, so that commits keep their quorum.
    """
    primary, topology = require_primary(state).name, state.topology
    followers = {node.name: node.address for node in topology.nodes if node.name != primary}

    def end(title: str, node: str, role: str, *spared: str) -> Step:
        return step_on_running_node(title, node, verb(EndSessions(role, spared)))

    def of_role(role: str, *spared: str) -> tuple[Step, ...]:
        return tuple(
            end(
                f"End the sessions of {role} on {n.name}",
                n.name,
                role,
                *spared * (n.name == primary),
            )
            for n in topology.data_nodes
        )

    def reconnect(name: str) -> Step:
        others = (address for each, address in followers.items() if each != name)
        step = end(f"Make {name} log in again", primary, settings.replication_user, *others)
        return replace(step, ensures=streams_from(name, primary), timeout_s=REJOIN_S)

    return Plan(
        "End the old sessions in PostgreSQL",
        stages(
            of_role(settings.postgres_user),
            of_role(settings.replication_user, *followers.values()),
            *map(reconnect, followers),
        ),
    )
