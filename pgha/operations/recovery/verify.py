"""Plans `verify`, which checks the data pages on the nodes' disks.

Does no I/O.
"""

from __future__ import annotations

from pgha.limits import COPY_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan, stages, step_on_running_node, verb
from pgha.protocol import old_images, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.report import Role
from pgha.protocol.topology import Kind
from pgha.status.state import ClusterState


def plan_verification(state: ClusterState, name: str | None) -> Plan:
    """Plan the check of one node, or of all that run PostgreSQL. Raises Refused."""
    running = state.having(Role.PRIMARY, Role.STANDBY)
    nodes = [state.node(name)] if name else running
    if name and nodes[0].kind is not Kind.DATA:
        raise Refused(f"{name} is the witness and has no database to verify.", next=inv("verify"))
    if not nodes or nodes[0] not in running:
        raise Refused(f"PostgreSQL is not running on {name or 'any node'}.", next=inv("status"))
    for node in (
        node for node in nodes if node.report and not old_images.knows(node.report, verbs.Verify)
    ):
        raise OldImage(
            old_images.describe(f"The image of {node.name}", "to verify checksums"),
            next=inv("build").then(inv("apply")),
        )
    names, action = [node.name for node in nodes], verb(verbs.Verify(), COPY_S)
    steps = (step_on_running_node(f"Check all data files on {n}", n, action) for n in names)
    return Plan(f"Verify the data files on {' and '.join(names)}", stages(tuple(steps)))
