"""Works out how a plan affects the databases' contents, and announces those effects."""

from __future__ import annotations

from dataclasses import replace

from pgha.cluster.connections import ClusterAccess
from pgha.messages.errors import Failed
from pgha.operations.effects import (
    Effect,
    Impact,
    effects,
    inventory_of_database,
    uninspected_warning,
)
from pgha.operations.execute import Listener
from pgha.operations.plan import Plan
from pgha.provision.contents import read_inventory
from pgha.status.state import ClusterState


def read_effects(
    access: ClusterAccess, state: ClusterState, impact: Impact | None, database: str = ""
) -> tuple[Effect, ...]:
    """Inspect the primary, or one of its databases, and return the effects of `impact` on it.

    A failed inspection yields only a warning: a lock that a client holds must not prevent a
    switchover.
    """
    if impact is None or state.primary is None:
        return ()
    name = state.primary.name
    try:
        found = read_inventory(access.reach, access.provision, name, database=database)
    except Failed as error:
        reason = error.message.partition(f" on {name}: ")[2] or error.message
        return (uninspected_warning({f"the databases on {name}": reason}, impact),)
    return effects(inventory_of_database(found, database) if database else found, impact)


def with_effects(access: ClusterAccess, state: ClusterState, plan: Plan) -> Plan:
    """Return the plan, extended by the effects that its `impact` has on the databases."""
    return replace(plan, effects=(*plan.effects, *read_effects(access, state, plan.impact)))


def announce_effects(listener: Listener | None, plan: Plan) -> None:
    """Report a plan's effects before its first step. Raises Refused if the operator declines."""
    if listener is not None and plan.effects:
        listener.announce(plan)
