"""Plans that start, cancel or test a backup.

Does no I/O.

A backup may take hours, so these plans only start it on a node and do not wait for it.
"""

from __future__ import annotations

from pgha.commands import docker
from pgha.limits import BACKUP_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused
from pgha.messages.repositories import (
    BACKUP_REPO,
)
from pgha.operations.conditions import Condition
from pgha.operations.plan import Plan, Run, Step, stages, step_on_running_node, unchecked_step, verb
from pgha.operations.restore.staging import repository_helper_command
from pgha.protocol import old_images, paths, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.report import BackupRun, Role
from pgha.provision.container import Provision
from pgha.settings.topology import Kind
from pgha.status.backups import running_backups
from pgha.status.state import ClusterState, NodeState


def backup(
    state: ClusterState,
    request: str,
    kind: str,
    *,
    configured: bool,
    label: str = "",
    confirm: str = "",
) -> Plan:
    """Plan the start of a backup, on a standby if possible.

    request: an ID by which the backup job is recognized later.
    kind, label, confirm: as for the verb `backup`.
    configured: whether the settings name a repository.

    Raises Refused if there is no primary or repository, or if a backup is already running.
    """
    if state.primary is None:
        raise Refused("A backup needs a primary, and there is none.", next=inv("status"))
    if not configured:
        raise Refused("BACKUP_REPO is empty. Set it to a backup location, then run inv apply.")
    under_way = next(
        (n for n in state.answering if (run := latest_backup_run(n)) and run.running), None
    )
    if under_way is not None:
        can_cancel = under_way.kind is Kind.DATA
        details = ("To end that one: inv backup --cancel",) if can_cancel else ()
        message = f"{under_way.name} is already taking a backup."
        raise Refused(message, next=inv("status", watch=True), details=details)
    node = choose_backup_node(state, state.primary)
    if node.report is None or node.report.backups is None:
        raise Refused("BACKUP_REPO has not been applied to the nodes yet.", next=inv("apply"))
    if label:
        begin = _start_job_step(node, f"Ask {node.name} to release it", request, kind, label)
        return Plan(f"Release the backup {label}", stages(begin))
    begin = _start_job_step(node, f"Start a backup of {node.name}", request, kind, confirm=confirm)
    return Plan(f"Back up {node.name}, the {node.role.value}", stages(begin))


def cancel(state: ClusterState) -> Plan:
    """Plan to cancel the running backup.

    Raises OldImage.
    """
    steps = tuple(_cancel_step(node) for node, _ in running_backups(state))
    return Plan("Cancel the backup" if steps else "No backup is running", stages(steps))


def _cancel_step(node: NodeState) -> Step:
    name = node.name
    if not old_images.knows(node.report, verbs.CancelBackup):
        why = old_images.describe(f"The image of {name}", "to cancel a backup")
        raise OldImage(
            f"{why} A restart ends it too.", next=inv("restart", node=name), unchanged=True
        )

    def has_ended(state: ClusterState) -> bool:
        return all(each.name != name for each, _ in running_backups(state))

    ended = Condition(f"the backup on {name} has ended", (name,), has_ended)
    return step_on_running_node(
        f"Cancel the backup on {name}", name, verb(verbs.CancelBackup(_repository_of(node))), ended
    )


def responding_witness(state: ClusterState) -> NodeState | None:
    """Return the witness if it responds."""
    return next((n for n in state.answering if n.kind is Kind.WITNESS), None)


def temporary_server_nodes(state: ClusterState) -> list[NodeState]:
    """Return the nodes that can host a temporary server, the primary last. Raises Refused."""
    nodes = [n for n in state.answering if n.report and n.report.backups]
    if not state.answering:
        raise Refused("No node is responding.", next=inv("status"))
    if not nodes:
        raise Refused(
            "Backups are not configured.", next=Remedy("set ", BACKUP_REPO).then(inv("apply"))
        )
    return sorted(nodes, key=lambda n: (n is state.primary, n.kind is Kind.DATA))


def rehearsal_in_a_helper(provision: Provision, name: str, stanza: str) -> Plan:
    """Plan a test restore of the newest backup on a data node's host.

    It runs in a helper container without access to that node's data.
    """
    node = provision.topology.node(name)
    needed = (
        str(paths.CONFIG.parent),
        provision.settings.cluster_archive,
        str(paths.REPOSITORIES[provision.repository].mount),
    )
    mounts = tuple(mount for mount in provision.mounts(node) if mount.target in needed)
    earlier = docker.remove(f"{node.container}-rehearsal", force=True)
    call = verbs.Rehearse(stanza, provision.repository)
    run = repository_helper_command(provision, name, call, mounts, "rehearsal")
    action = Run((earlier, run), each_s=BACKUP_S, answers=True)
    step = unchecked_step(f"Test-restore the latest backup on {name}", name, action)
    return Plan(f"Test restoring the latest backup on {name}", stages(step))


def rehearsal(state: ClusterState, request: str) -> Plan:
    """Plan a test restore of the newest backup on the witness.

    Raises Refused.
    """
    witness = responding_witness(state)
    if witness is None or witness.report is None:
        raise Refused("The witness has stopped responding.", next=AGAIN)
    if witness.report.backups is None:
        raise Refused("The nodes have no backup repository configured.", next=inv("apply"))
    begin = _start_job_step(
        witness, f"Start a test restore on {witness.name}", request, "rehearsal"
    )
    return Plan(f"Test restoring the latest backup on {witness.name}", stages(begin))


def _repository_of(node: NodeState) -> int:
    """Return the number of the repository that the node's report is about."""
    return node.report.backups.repository if node.report and node.report.backups else 1


def _start_job_step(
    node: NodeState, title: str, request: str, kind: str, label: str = "", confirm: str = ""
) -> Step:
    """Return the step that starts a backup job, which the node then runs in the background."""
    name = node.name
    return step_on_running_node(
        title,
        name,
        verb(verbs.Backup(request, kind, label, _repository_of(node), confirm)),
        Condition(
            f"{name} began the backup job",
            (name,),
            lambda s: _has_job_started(s.node(name), request),
        ),
    )


def choose_backup_node(state: ClusterState, primary: NodeState) -> NodeState:
    """Return a streaming standby, to spare the primary the reads, or else the primary."""
    standbys = (n for n in state.having(Role.STANDBY) if state.streams(n.name))
    return next(standbys, primary)


def latest_backup_run(node: NodeState) -> BackupRun | None:
    """Return the node's running or most recent backup job, or None."""
    found = node.report.backups if node.report else None
    return found.run if found else None


def _has_job_started(node: NodeState, request: str) -> bool:
    run = latest_backup_run(node)
    return run is not None and run.asked == request
