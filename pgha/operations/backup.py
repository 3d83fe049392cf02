"""`backup`: have a node begin one. Pure. It takes hours, perhaps, and no command waits for it."""

from __future__ import annotations

from pgha.errors import Refused
from pgha.operations.conditions import Condition
from pgha.operations.plan import Plan, Step, stages, verb, while_up
from pgha.protocol import verbs
from pgha.protocol.report import BackupRun, Role
from pgha.settings.topology import Kind
from pgha.status.state import ClusterState, NodeState


def backup(state: ClusterState, request: str, kind: str, *, configured: bool) -> Plan:
    """request: by which it is known again. kind: `full`, `incr` or `due`. configured: whether the
    settings name a repository. Raises Refused."""
    if state.primary is None:
        raise Refused("A backup needs a primary, and there is none.", next="inv status")
    if not configured:
        raise Refused("BACKUP_REPO is empty. Set it to a backup location, then run inv apply.")
    under_way = next((n for n in state.answering if (run := run_of(n)) and run.running), None)
    if under_way is not None:
        raise Refused(f"{under_way.name} is already taking a backup.", next="inv status --watch")
    node = chosen(state, state.primary)
    if node.report is None or node.report.backups is None:
        raise Refused("BACKUP_REPO has not been applied to the nodes yet.", next="inv apply")
    begin = _begin(node.name, f"Start a backup of {node.name}", request, kind)
    return Plan(f"Back up {node.name}, the {node.role.value}", stages(begin))


def rehearsal(state: ClusterState, request: str) -> Plan:
    """Have the witness try the newest backup. Raises Refused."""
    witness = next((n for n in state.nodes if n.kind is Kind.WITNESS and n.answers), None)
    if witness is None or witness.report is None:
        why = "No witness node is reachable to run the test restore. Restore into a copy instead."
        raise Refused(why, next="inv restore --to latest --into rehearsal")
    if witness.report.backups is None:
        raise Refused("The nodes have no backup repository configured.", next="inv apply")
    begin = _begin(witness.name, f"Start a test restore on {witness.name}", request, "rehearsal")
    return Plan(f"Test restoring the latest backup on {witness.name}", stages(begin))


def _begin(name: str, title: str, request: str, kind: str) -> Step:
    """The node's worker goes on by itself once it has begun."""
    return while_up(
        title,
        name,
        verb(verbs.Backup(request, kind=kind)),
        Condition(
            f"{name} has begun the backup job", (name,), lambda s: _begun(s.node(name), request)
        ),
    )


def chosen(state: ClusterState, primary: NodeState) -> NodeState:
    """A standby that streams, so that the primary does not read all its files; else the primary."""
    standbys = (n for n in state.having(Role.STANDBY) if state.streams(n.name))
    return next(standbys, primary)


def run_of(node: NodeState) -> BackupRun | None:
    """The backup that a node makes or made last."""
    found = node.report.backups if node.report else None
    return found.run if found else None


def _begun(node: NodeState, request: str) -> bool:
    run = run_of(node)
    return run is not None and run.asked == request
