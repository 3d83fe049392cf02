"""Access to the backup repository: nodes archive WAL to it, and a helper container reads it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from pgha.cluster.verbs import VerbError, parse_verb_result
from pgha.commands import docker
from pgha.commands.base import Secret
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.images.earlier import ensure_earlier_image
from pgha.limits import BACKUP_S, BACKUPS_S, SQL_S, UNKNOWN_ROLE_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import CommandFailed, Failed, Refused, Unreachable
from pgha.messages.repositories import (
    location_variable,
    rename_variables,
)
from pgha.protocol import lineage, old_images, paths, verbs
from pgha.protocol.old_images import OldImage
from pgha.protocol.recovery import RecoveryTarget
from pgha.protocol.report import Backups, Role, from_json
from pgha.provision.backups import backup_config, backup_directory, sftp_login_key
from pgha.provision.container import HELPER_LABEL
from pgha.provision.pre_upgrade import pre_upgrade_image
from pgha.status import backups as backup_status
from pgha.status.listing import Listing, parse_listing
from pgha.status.state import ContainerStatus
from pgha.waiting import Deadline

if TYPE_CHECKING:
    from pgha.cluster.connections import ClusterAccess
    from pgha.status.state import ClusterState, NodeState

# The interval for polling a running backup or WAL upload.
POLL_INTERVAL_S = 1.0
# Attempts to archive WAL: a node's worker may briefly hold pgBackRest's lock to create the stanza
# of a new backup history.
MAX_UPLOAD_ATTEMPTS = 3
OTHER_REPOSITORY_HINT = "Each repository has its own labels. Choose with --repo 1 or --repo 2."


def is_cluster_lost(state: ClusterState) -> bool:
    """Tell whether the cluster has no nodes left.

    Nodes of a restore that was interrupted before it served any client do not count.
    """

    def is_new(node: NodeState) -> bool:
        report = node.report
        return report is not None and report.initialising and report.assignment.term == 0

    return all(n.container is ContainerStatus.MISSING or is_new(n) for n in state.nodes)


def archiving_nodes(state: ClusterState) -> list[str]:
    """Return the nodes that can archive the cluster's current WAL, best first.

    The witness is best; without a primary, the node with the most WAL. Other nodes are left out,
    because after an interrupted restore they may have WAL of a different backup history.
    """
    reported = {n.name: n.report.backups for n in state.answering if n.report and n.report.backups}
    if state.primary is None:
        ends = {name: state.node(name).log_end or (0, 0) for name in reported}
        return sorted(reported, key=lambda n: (bool(reported[n].checked_at), ends[n]), reverse=True)
    followers = (n.name for role in (Role.WITNESS, Role.STANDBY) for n in state.having(role))
    return [
        name for name in (*filter(state.streams, followers), state.primary.name) if name in reported
    ]


def archive_wal(access: ClusterAccess, name: str, *, verify: bool = False) -> Mapping[str, Any]:
    """Have a node archive its completed WAL segments and repair what it can.

    Raises Failed.
    """
    nodes, call = access.world.nodes, verbs.Backups(verify, access.provision.repository)
    reached = (0, 0)
    with _translate_verb_errors(name, access.provision.repository):
        while True:
            try:
                return nodes.query(name, call, BACKUP_S if verify else BACKUPS_S)
            except Unreachable:
                # The backlog may have any size, so continue for as long as the upload advances.
                row = nodes.call(name, verbs.Probe(), SQL_S).report.backups
                # A gap that only another node can fill holds `keeps_from` back.
                position = (row.keeps_from or 0, -row.waiting) if row else reached
                if verify or position <= reached:
                    raise
                reached = position


def archive_state_of(document: Mapping[str, Any]) -> Backups:
    """Extract the archive's state from the result of `archive_wal`."""
    found: Backups = from_json(document["row"], Backups)
    return found


def archive_newest_wal(access: ClusterAccess, state: ClusterState, primary: str) -> tuple[int, int]:
    """Archive all WAL committed so far, and return the timeline and LSN at which it ends.

    Raises Failed.
    """
    patient = verbs.FinishSegment(report=f"{UNKNOWN_ROLE_S:.0f}")
    answer = access.world.nodes.call(primary, patient, SQL_S + UNKNOWN_ROLE_S)
    node = replace(state.node(primary), report=answer.report)
    postgres, limit, failures = answer.report.postgres, Deadline(BACKUPS_S), 0
    if postgres is None or postgres.lsn is None or not node.timeline:
        raise Failed(f"Cannot upload WAL: {primary} reported no WAL position.", next=inv("status"))
    end = postgres.lsn // SEGMENT_BYTES * SEGMENT_BYTES
    name, *others = archiving_nodes(state) or [primary]
    reached = 0
    while not limit.passed:
        try:
            row = archive_state_of(archive_wal(access, name))
            if (uploaded := min(row.keeps_from or 0, end)) > reached:
                reached, limit = uploaded, Deadline(BACKUPS_S)
            if not row.waiting and (row.keeps_from or 0) >= end:
                return node.timeline, end
            if row.checked_at is None:
                archive_wal(access, primary)  # Only a primary creates the stanza.
            elif row.gaps or row.waiting:
                # A new standby lacks the WAL from before it was copied, so ask the other nodes.
                for other in reversed(others):
                    archive_wal(access, other)
        except Failed:
            failures += 1
            if failures == MAX_UPLOAD_ATTEMPTS:
                raise
        time.sleep(POLL_INTERVAL_S)
    raise Failed("Timed out uploading the latest WAL to the backup repository.", next=inv("status"))


def archive_partial_segment(access: ClusterAccess, state: ClusterState) -> tuple[int, int] | None:
    """Have the node with the most WAL archive its incomplete last segment.

    Without a primary, the newest commits are in a segment that no node will complete.
    Returns the timeline and LSN at which the archive ends, or None if the node has no WAL.
    Raises Failed.
    """
    name = archiving_nodes(state)[0]
    end = state.node(name).log_end
    if end is None:
        return None
    archive_wal(access, name)
    access.world.nodes.call(name, verbs.ShipLast(access.provision.repository), BACKUPS_S)
    return end[0], lineage.segment_floor(end[1] - 1) + SEGMENT_BYTES


def read_archive_state(
    access: ClusterAccess, state: ClusterState
) -> tuple[Backups | None, Mapping[str, Any]]:
    """Return the archive's state as the nodes report it, and one node's complete response.

    A repository that rejects uploads can still be read, so an upload error is part of the result.
    Raises Refused if no repository is configured or applied.
    """
    names = archiving_nodes(state)
    if not access.settings.backup_repo:
        raise Refused("BACKUP_REPO is empty: this cluster has no backups.")
    if state.answering and not names:
        name = location_variable(access.provision.repository)
        raise Refused(f"{name} is set, but not applied to the nodes yet.", next=inv("apply"))
    seen = backup_status.repository_status(state)
    if seen is None:
        return None, {}
    try:
        document = archive_wal(access, names[0])
        if state.primary is not None and archive_state_of(document).checked_at is None:
            archive_wal(access, state.primary.name)  # Only a primary creates the stanza.
            document = archive_wal(access, names[0])
    except Failed as error:
        return replace(seen, error=error.message.removeprefix(f"{names[0]}: ")), {}
    row = archive_state_of(document)
    if state.primary is None and row.checked_at is None:
        return None, {}  # No client was ever served from this node's data.
    return replace(row, life=row.life or seen.life, rehearsal=seen.rehearsal), document


def current_stanza(cluster: str, row: Backups | None) -> str:
    """Return the pgBackRest stanza that the running nodes use, or "" if none reports one."""
    return "" if row is None else cluster if row.life is None else row.life


def query_repository(
    access: ClusterAccess, state: ClusterState, request: verbs.Repository
) -> Mapping[str, Any]:
    """Run the `repository` verb in a helper container, with the env file's settings.

    A recovery target before a major upgrade is looked up with the image of that version, and the
    result's `found` then includes its `major`.
    Raises OldImage without the verb, Refused if the earlier image is missing, and Failed if
    the repository cannot be read.
    """
    node = min(state.nodes, key=lambda n: (not n.running, n.container is ContainerStatus.UNKNOWN))
    document = _run_repository_verb(access, node, access.provision.image, request)
    if "major" not in document:
        return document
    major = document["major"]
    image = pre_upgrade_image(access.topology.cluster, major)
    place = access.topology.node(node.name)
    if not ensure_earlier_image(access.reach.host(node.name), access.provision, place, major):
        raise Refused(
            f"The recovery target needs PostgreSQL {major}, but {node.host} has no image {image}.",
            next=Remedy(f"set POSTGRES_VERSION={major} in the env file").then(
                inv("build"), ", and restore again"
            ),
        )
    document = _run_repository_verb(access, node, image, request)
    return {"found": {**document["found"], "major": major}} if "found" in document else document


def _run_repository_verb(
    access: ClusterAccess, node: NodeState, image: str, request: verbs.Repository
) -> Mapping[str, Any]:
    settings = access.provision.repository_settings
    directory, key = backup_directory(settings), sftp_login_key(settings)
    call = request.with_login(backup_config(settings), key.private if key else Secret(""))
    container = access.topology.node(node.name).container
    command = docker.run_helper(
        image,
        call.words,
        labels={HELPER_LABEL: access.topology.cluster},
        mounts=(docker.Mount(directory, str(paths.BACKUPS), read_only=True),) if directory else (),
        user="postgres",
        # The storage's host name may resolve only on the node's own networks.
        network="none" if directory else f"container:{container}" if node.running else "bridge",
        stdin=call.stdin,
    )
    # The timeout is long: finding a transaction or a restore point may require reading all WAL.
    answer = access.reach.host(node.name).run(command, timeout_s=BACKUP_S, check=False)
    with _translate_verb_errors("", access.provision.repository):
        return parse_verb_result(call, node.name, answer)


def list_repository(access: ClusterAccess, *, life: str = "", verify: bool = False) -> Listing:
    """List the repository's contents, even if the cluster has no nodes left.

    verify: first read back the archived WAL, and repair it from the nodes.
    Raises Refused or Failed.
    """
    state, cluster = access.whole(patient=True), access.topology.cluster
    row, document = read_archive_state(access, state)
    if verify:
        _verify_and_repair_wal(access, state, row)
    chosen = lineage.stanza_name(cluster, life) if life else ""
    try:
        asked = verbs.Repository(
            cluster, RecoveryTarget(chosen=chosen), current_stanza(cluster, row)
        )
        found = parse_listing(query_repository(access, state, asked))
    except OldImage:
        if "backups" not in document or life:
            raise
        return parse_listing(document)
    if life and life not in (each.life for each in found.lives):
        raise Refused(
            f"{cluster} has no backup history with the ID {life} (given in --life).",
            next=inv("backups"),
        )
    if row is None or life:
        return found
    said = replace(found.row, error=row.error, waiting=row.waiting, rehearsal=row.rehearsal)
    return replace(found, row=replace(said, repository=row.repository))


def _verify_and_repair_wal(access: ClusterAccess, state: ClusterState, row: Backups | None) -> None:
    """Have one node verify the archived WAL, then have each node repair the faults that it can."""
    if row is None:
        raise Refused("--verify needs a running node, but none is responding.", next=inv("status"))
    if old_images.predates_backup_histories(row):
        why = old_images.describe("The nodes' image", "to verify archived WAL")
        raise OldImage(why, next=inv("apply"))
    first, *others = archiving_nodes(state)
    archive_wal(access, first, verify=True)
    for name in (*others, first):
        archive_wal(access, name)


@contextlib.contextmanager
def _translate_verb_errors(node: str, repository: int) -> Iterator[None]:
    """Translate the errors of a backup verb into OldImage or Failed.

    node: the node that runs the verb; "" for a helper container.
    """
    remedy = inv("status") if node else inv("doctor")
    try:
        yield
    except CommandFailed as error:
        why = f"{node} did not report its backups." if node else "The repository cannot be read."
        raise Failed(why, next=remedy, details=error.details) from error
    except VerbError as error:
        if error.unsupported:
            why = old_images.describe("The Docker image on the hosts", "for this backup operation")
            raise OldImage(why, next=inv("build")) from error
        why = error.message if node else f"{error.sentence.rstrip('.')}."
        raise Failed(rename_variables(why, repository), next=remedy) from error
