"""The verbs of backups and restores."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from pgha.node.backup import (
    audit,
    backup_job,
    description,
    listing,
    partial_segment,
    rehearsing,
    restoring,
    selected,
    watchdog,
)
from pgha.node.backup.shipping import Shipping
from pgha.node.errors import Refused, Unsupported
from pgha.node.state import read_node
from pgha.node.verbs.handlers import on
from pgha.protocol import lineage, results, verbs
from pgha.protocol.report import to_json


def _in_repository(run: Callable[[Any], object]) -> Callable[[Any], object]:
    """Wrap a verb's function, so that it works with the repository that the call names."""

    def wrapped(c: Any) -> object:
        if c.repository > 1 and c.repository not in read_node().repositories:
            raise Refused("no-repository", "BACKUP_2_REPO has not been applied to this node.")
        with selected.using(c.repository):
            return run(c)

    return wrapped


def _request_backup(c: verbs.Backup) -> str:
    if c.kind == "rehearsal":
        return rehearsing.request_rehearsal(read_node(), c.request)
    if c.kind not in ("due", "full", "incr", "keep", "release"):
        raise Unsupported(f"Internal error: unknown backup type {c.kind!r}.")
    full = {"full": True, "keep": True, "incr": False}.get(c.kind)
    wanted = backup_job.Request(
        c.request, full, keep=c.kind == "keep", release=c.label, confirm=c.confirm
    )
    return backup_job.request_backup(read_node(), wanted)


def _upload_and_verify(c: verbs.Backups) -> results.WalUploadResult:
    """Upload this node's completed WAL to the repository, and repair known damage.

    With `verify`, also read back all WAL that a restore could need.
    """
    shipping = Shipping(node := read_node())
    try:
        shipping.ship_all()
        if c.verify and (found := shipping.shipped_range(inherited=True)):
            audit.verify_segments(node, found[0][-1].stanza, lineage.segments_between(*found))
            audit.verify_points(node, found[0])
            audit.Audit().check_backup_files(found[0][-1].stanza)
    finally:  # The worker checks the repository too, so that `status` agrees with this result.
        selected.files().changed.touch()
    return {"ok": True, "row": to_json(replace(shipping.status, repository=c.repository))}


def _describe_repository(c: verbs.Repository) -> results.JsonObject:
    listing.configure(c.config.reveal(), c.login.reveal())
    return {"ok": True, **listing.query_repository(c)}


def _swap_in_restored_data(c: verbs.Swap) -> str:
    mark = lineage.LifeMark(before=c.before, ended=c.ended, whole=not c.cut)
    return restoring.swap(read_node(), c.term, None if c.unmarked else mark)


on(verbs.Backup, _in_repository(_request_backup), lock=None)
on(verbs.CancelBackup, _in_repository(lambda c: watchdog.cancel()), lock=None)
on(verbs.ShipLast, _in_repository(lambda c: partial_segment.upload_all_wal(read_node())), lock=None)
on(verbs.Backups, _in_repository(_upload_and_verify))
on(verbs.Repository, _describe_repository)
on(verbs.Rehearse, _in_repository(lambda c: rehearsing.rehearse_now(read_node(), c.stanza)))
on(verbs.Stage, _in_repository(lambda c: restoring.stage(read_node(), c)))
on(verbs.Swap, _swap_in_restored_data)
on(verbs.Retire, lambda c: restoring.retire(read_node(), deletes=c.deletes))
on(verbs.ShipRest, lambda c: restoring.upload_final_wal())
on(verbs.Describe, lambda c: {"ok": True, **description.with_secrets(read_node())})
