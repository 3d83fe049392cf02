"""Returns to the old image: after a failure, or later with `update --back`."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from dataclasses import replace

from pgha.checks.image_age import with_common_image_ids
from pgha.cluster import image_history as history
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import with_effects
from pgha.cluster.procedures.configuration.image_check import check_image, image_release
from pgha.cluster.procedures.diagnostics.status import status
from pgha.cluster.procedures.drill.database import drop_database
from pgha.cluster.procedures.update import containers
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.commands import docker
from pgha.images.examination import examine, start_failure
from pgha.images.kept import image_key
from pgha.images.on_host import require_image
from pgha.limits import CATCH_UP_S, DOCKER_S, SETTLES_PAUSE_S
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations.apply.rounds import node_diffs
from pgha.operations.failover.switchover import failover
from pgha.operations.plan import Plan
from pgha.operations.update import phases
from pgha.operations.update import plan as planning
from pgha.operations.update import record as records
from pgha.operations.update.result import Update, describe_packages, package_changes
from pgha.programs.sending import program
from pgha.protocol.updates import RETURN, UpdateRecord
from pgha.protocol.versions import parse_programs
from pgha.provision.certificate_updates import new_certificates
from pgha.provision.collations import require_same_collations
from pgha.status.database import has_drill_database
from pgha.status.state import ClusterState, NodeState
from pgha.waiting import Deadline


def update_back(shown: Context, *, dry_run: bool, confirm: Confirm | None) -> Update:
    """Return to the previous image, or give up an update. See `Cluster.revert_update`."""
    run = UpdateRun(shown)
    with run.context.changing.locked_for_all("update", dry_run=dry_run):
        run.refresh()
        if records.has_gone_back(run.record):
            return Update(run.outcome(Plan("The nodes have already gone back.")))
        if not (key := run.record.origin or run.record.previous):
            raise Refused("No previous image is on record.", unchanged=True)
        if not (images := history.find_kept_image(run.access, key)):
            raise Refused(history.lost_image_error().message, unchanged=True)
        plan, host = _plan_return(run, images), next(iter(images))
        where = run.access.host(host), run.access.provision
        new, old = examine(*where, run.access.provision.image), examine(*where, images[host])
        changes = package_changes(new.packages, old.packages)
        if dry_run:
            return Update(run.outcome(plan), changes)
        run.confirm(plan, confirm)
        if run.record.phase != RETURN:
            record = records.returning_on_request(run.record)
            if new.key != old.key:
                found = history.rejection(new, old, records.ON_REQUEST)
                record = replace(record, candidate=history.keep_new_image(run.access, host))
                record = records.with_rejection(record, found)
            run.save(record)
        go_back(run)
    summary = describe_packages(changes)
    note = f"The nodes have the previous image again{': ' * bool(summary)}{summary}."
    return Update(run.outcome(replace(plan, notes=(*run.notes, note))), changes)


def _plan_return(run: UpdateRun, images: Mapping[str, str]) -> Plan:
    """Return the plan to confirm. Raises Refused."""
    record, primary, notes = run.record, run.state.primary, list[str]()
    planning.require_replaceable(run.state, run.context.settings.postgres_version)
    if not record.phase:
        notes += _require_safe_return(run, images)
        if record.went_back:
            notes.append("The last update has gone back already, so this undoes the one before.")
    elif record.phase != RETURN and primary and primary.image_id not in images.values():
        try:
            notes += _require_safe_return(run, images)
        except Failed as error:  # The new image may be why the primary fails.
            notes.append(f"It is unknown whether the old image suits the data: {error.message}")
    return with_effects(run.access, run.state, planning.plan_return(run.state, notes))


def require_idle_cluster(run: UpdateRun) -> None:
    """Raise Refused unless the cluster is healthy, and differs from its settings only in images."""
    provision = run.access.provision
    planning.require_ready(status(run.context, patient=True))
    planning.require_one_image(with_common_image_ids(run.access.reach, run.state))
    now = run.read_nodes()
    pairs = node_diffs(provision, now, new_certificates(provision, now))
    planning.require_all_applied(run.state, provision, pairs)


def _require_safe_return(run: UpdateRun, images: Mapping[str, str]) -> tuple[str, ...]:
    """Raise Refused if the previous image cannot run this cluster. Return what to confirm."""
    state = run.state
    node = next(n for n in (state.primary, *state.nodes) if n and n.host in images)
    try:
        planning.require_same_release(state)
        _require_same_kind(run, node, images[node.host])
        _require_suits_data(run, node, images)
    except Refused as error:
        # The checks are those of `apply`, for which the image to install is the new one.
        why = error.message.replace("The new image", "It")
        details = tuple(each.replace("the new image", "that image") for each in error.details)
        message = f"Going back to the previous image is unsafe. {why}"
        raise Refused(message, details=details, unchanged=True) from None
    listed = docker.run_helper(images[node.host], program("versions.sh"), labels={})
    programs = parse_programs(run.access.host(node.host).run(listed, timeout_s=DOCKER_S).stdout)
    return planning.returning_vulnerabilities(node.report, programs)


def _require_same_kind(run: UpdateRun, node: NodeState, image: str) -> None:
    access, record = run.access, run.record
    if (release := image_release(access, node.name, image)) != planning.OWN_RELEASE:
        raise Refused(f"It is that of pgha {release}, which needs other files on the nodes.")
    running = require_image(access.host(node.host), node.image_id or access.provision.image)
    if not record.phase and record.successor != image_key(running):
        raise Refused("The nodes have had another image since, which was not kept.")
    names = {each.report.image for each in run.state.nodes if each.report} - {""}
    if (names if record.phase else {record.previous_name}) - {access.provision.image}:
        raise Refused("It was built for another POSTGRES_VERSION, or with other packages.")


def _require_suits_data(run: UpdateRun, node: NodeState, images: Mapping[str, str]) -> None:
    access, state = run.access, run.state
    earlier = replace(access.provision, image=images[node.host])
    if failure := start_failure(access.host(node.host), earlier, earlier.image):
        raise Refused(failure.replace("the new image", "it"))
    if state.primary is not None:
        now = run.read_nodes().items()
        back = {name: replace(e, newest=images.get(state.node(name).host, "")) for name, e in now}
        check_image(access, state, back)
    if node is state.primary:
        require_same_collations(access.reach, earlier, node.name)


def go_back(run: UpdateRun) -> None:
    """Give every container the image `origin`, and end the update. Raises Failed."""
    access, record = run.access, run.record
    try:
        if not (images := history.find_kept_image(access, record.origin)):
            raise history.lost_image_error()
        history.name_image(access, images)
        with run.step(planning.RETURN_TITLE) if record.is_tested else contextlib.nullcontext():
            if record.is_tested:
                _switch_back(run, images)
            history.spread_image(access, images, run.listener.moved)
            if record.is_tested:
                containers.replace_all(run, "Return to the old image")
    except PghaError as error:
        error.message = f"Going back to the old image has not finished. {error.message}"
        error.next = error.next if error.next.commands else AGAIN
        raise
    end(run, records.after_return(record))
    if record.is_tested:
        run.log(f"Go back to the old image: {record.went_back.rstrip('.')}")


def end(run: UpdateRun, record: UpdateRecord) -> None:
    """Remove the traces of the update, and store its last record."""
    if run.record.is_tested or has_drill_database(run.state):
        run.notes += drop_database(run.context)
    run.save(record)
    history.release_images(run.access, run.record)


def _switch_back(run: UpdateRun, images: Mapping[str, str]) -> None:
    """Move the primary to a standby that still has the old image, before anything else.

    If that is refused for long, `replace_all` restarts the standbys first, or reports why not.
    """

    def plan(state: ClusterState) -> Plan:
        new = [node.name for node in state.nodes if node.image_id != images.get(node.host)]
        to = phases.successor(state, new) if state.primary and state.primary.name in new else None
        return failover(state, to) if to else Plan("No switchover is needed or possible.")

    limit = Deadline(CATCH_UP_S)
    while True:
        try:
            return run.change(plan, hold=True)
        except Refused as error:
            if limit.passed:
                return run.listener.said(f"Warning: cannot switch back yet. {error.message}")
        time.sleep(SETTLES_PAUSE_S)
