"""Keeps `build` and `apply` from broken and rejected images, and keeps the replaced one."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from pgha.cluster import image_history as history
from pgha.cluster.image_history import ImageRejected
from pgha.hosts.engine import find_image
from pgha.images.examination import examine
from pgha.images.inputs import BUILD_LABEL, is_pulled
from pgha.images.kept import image_key
from pgha.images.on_host import require_image
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations.update import record as records
from pgha.protocol.updates import TRIAL
from pgha.status.updates import finish_remedy, latest_record

if TYPE_CHECKING:
    from pgha.cluster.connections import ClusterAccess
    from pgha.cluster.context import Context
    from pgha.provision.actual import ActualNode
    from pgha.status.state import ClusterState

_KEPT = "The nodes keep their image."


def review_built_image(context: Context, *, fresh: bool) -> tuple[str, ...]:
    """Take the name from an image that was just built or pulled, if the nodes must not get it.

    Returns a note if the build had nothing else to offer. Raises Failed.
    """
    access = context.access
    state = access.whole(rest=True, patient=True)
    if (node := history.reference_node(state)) is None:
        return ()
    old, new = (
        find_image(access.host(node.host), each) for each in (node.image_id, access.provision.image)
    )
    if old is None or new is None or old.id == new.id:
        return ()
    try:
        history.require_usable_image(access, latest_record(state), node.host)
    except ImageRejected as error:
        history.restore_name(access, state)
        # After `update`, Docker's cache has the rejected packages, and any build would take them.
        is_cached = not (fresh or is_pulled(context.settings))
        if (
            error.is_known
            and is_cached
            and old.labels.get(BUILD_LABEL) == new.labels.get(BUILD_LABEL)
        ):
            return (f"{error.message} {_KEPT}",)
        raise Failed(f"{error.message} {_KEPT}", next=_remedy(error)) from None
    return ()


def _remedy(error: ImageRejected) -> Remedy:
    later = Remedy("wait for newer packages, and run ", inv("update"))
    return Remedy(later, "; or remove the cause, and run ", error.next) if error.is_known else later


def require_applicable_image(
    access: ClusterAccess, state: ClusterState, now: Mapping[str, ActualNode]
) -> None:
    """Raise Refused if `apply` would give a node an image that it must not get."""
    due = [each for each in now.values() if each.image and each.newest not in ("", each.image)]
    record = latest_record(state)
    if due and record.phase == TRIAL:
        message = "An update is unfinished, and its image has not passed yet."
        remedy = Remedy(finish_remedy(record), ", or ", inv("update", back=True))
        raise Refused(message, next=remedy, unchanged=True)
    proven = now[state.primary.name] if state.primary else None
    if due and not (proven and proven.image == proven.newest):
        history.require_usable_image(access, record, access.topology.node(due[0].name).host)


@contextlib.contextmanager
def guarding_images(context: Context, *, dry_run: bool) -> Iterator[None]:
    """Give the old image its name back if the new one is refused, or fails, in the block."""
    access = context.access
    try:
        yield
    except ImageRejected as error:
        if not dry_run:
            history.restore_name(access, access.whole(rest=True, patient=True))
        error.message, error.next = f"{error.message} {_KEPT}", _remedy(error)
        raise
    except PghaError as error:
        if error.rolled_back_image:
            with _noting_failure(error):
                _reject(context, error)
        raise


@contextlib.contextmanager
def _noting_failure(error: PghaError) -> Iterator[None]:
    try:
        yield
    except PghaError as other:
        error.details += (f"Could not record that the image has failed: {other.message}",)


def _reject(context: Context, error: PghaError) -> None:
    access = context.access
    state = access.whole(patient=True)
    node, provision = state.node(error.failed_on), access.provision
    new, old = (
        examine(access.host(node.host), provision, each)
        for each in (provision.image, node.image_id)
    )
    if state.primary and not state.primary.outdated:
        return  # The primary works with that image.
    found = history.rejection(new, old, f"{node.name} did not start with it.")
    record = records.with_rejection(latest_record(state), found)
    history.save_record(access, f"{context.by}: apply", record)
    history.restore_name(access, state)
    error.details += ("The new image is rejected, and the old one has its name again.",)


def keep_replaced_image(context: Context, before: ClusterState, after: ClusterState) -> None:
    """Keep the image that `apply` has just replaced, for `update --back`."""
    access, now = context.access, {node.name: node.image_id for node in after.nodes}
    replaced = [n for n in before.answering if now.get(n.name) not in (None, "", n.image_id)]
    record = latest_record(before)
    if not replaced or record.phase:
        return
    old = before.primary if before.primary in replaced else replaced[0]
    assert old is not None
    assert old.report is not None
    try:
        host = access.host(old.host)
        old_key, new_key = (
            image_key(require_image(host, e)) for e in (old.image_id, now[old.name])
        )
        if old_key in (each.image for each in record.rejected):
            return  # These nodes have only returned from a rejected image.
        history.keep_image(
            access, history.images_by_host([old, *replaced]) | {old.host: old.image_id}
        )
        record = records.after_rollout(record, old_key, old.report.image, new_key)
        history.release_images(access, history.save_record(access, f"{context.by}: apply", record))
    except PghaError as error:
        context.listener.said(f"Warning: the previous image was not kept. {error.in_full}")
