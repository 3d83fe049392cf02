"""`init --from`: copy a source server with pg_dump, or follow it as physical standbys."""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace
from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import announce_effects
from pgha.cluster.procedures.access.sql import run_privileged
from pgha.cluster.procedures.databases.users import set_password, set_passwords
from pgha.cluster.procedures.migration.source_server import (
    CopyRequest,
    inspect_source,
    source_uri_with_password,
)
from pgha.cluster.procedures.provision.create import create_with_planner
from pgha.cluster.verbs import VerbError
from pgha.commands.base import Secret
from pgha.commands.dump import MAX_CATCH_UP_XIDS
from pgha.commands.scram import matches_verifier
from pgha.commands.source import parse_source
from pgha.limits import COPY_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, Refused, Usage
from pgha.operations import policies
from pgha.operations.create import dump, follow_server
from pgha.operations.create.dump import SourceContents
from pgha.operations.create.follow_server import (
    FollowedServer,
    parse_followed_server,
    source_collations,
)
from pgha.operations.create.init import init
from pgha.operations.create.logins import login_notes
from pgha.operations.execute import Outcome, combine_outcomes, with_notes
from pgha.operations.plan import Plan
from pgha.protocol import verbs
from pgha.protocol.calls import Call, R
from pgha.protocol.move import MARK, RECORD, TRIAL, Move
from pgha.protocol.report import from_json
from pgha.protocol.results import SourceServer
from pgha.provision.collations import image_collation_versions
from pgha.status.move import CANCEL, FINISH, start_command
from pgha.status.source_server import followed_source_server


def init_from(
    context: Context, request: CopyRequest, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Create the cluster if necessary, copy whatever it is missing, and compare with the source."""
    access, server = context.access, request.server
    access.ensure_docker_access()
    document, _ = inspect_source(access, request)
    found = dump.parse_source_contents(document, request.selection)
    begun, found = create_for_copy(context, found, request, dry_run, confirm)
    if not begun and (move := read_move(context)) and not move.is_taken_over:
        raise Refused(
            "The cluster is following a source server.",
            next=Remedy(FINISH, ", or give up: ", CANCEL),
            unchanged=True,
        )
    trials = () if begun else trial_copies(context)
    planner = dump.copy_planner(
        found, server, jobs=request.jobs, trial=request.trial, trial_copies=trials
    )
    began = time.monotonic()
    taken = context.changing.change(
        policies.INIT, planner, dry_run=dry_run, confirm=confirm, hold=False
    )
    if taken.done:  # A prompt does not count as downtime.
        began = time.monotonic() - taken.seconds
    taken = _with_effects(combine_outcomes(begun, taken) if begun else taken, found)
    if dry_run:
        return taken
    set_own_password(context, found, server)
    facts = _compare_on_primary(access, taken, _comparison(server, found))
    user, notes = access.settings.replication_user, taken.plan.notes
    notes += tuple(login_notes(document, access.settings, server))
    if request.trial:
        seconds = time.monotonic() - began
        notes += dump.kept_in_trial_notes(found, trial_copies(context))
        return with_notes(taken, *dump.verify_trial(found, facts, notes, user, seconds))
    return with_notes(taken, *dump.verify_dump(found, facts, notes, user))


def _comparison(server: Secret, found: SourceContents) -> verbs.Compare:
    return verbs.Compare(server, list(found.databases), found.selection)


def create_for_copy(
    context: Context,
    found: SourceContents,
    request: CopyRequest,
    dry_run: bool,
    confirm: Confirm | None,
) -> tuple[Outcome | None, SourceContents]:
    """Create the cluster unless it exists; return that outcome, and `found` with any warning."""
    _announce_copy_effects(context, found, dry_run)
    if not request.force and context.access.whole(patient=True).is_made:
        return None, _with_xid_warning(context, found)
    # Leave a margin, since the source server may keep using transaction IDs during the copy.
    past_xid = found.next_xid and found.next_xid + 2 * MAX_CATCH_UP_XIDS
    planner = partial(init, force=request.force, past_xid=past_xid)
    return create_with_planner(context, planner, dry_run, confirm), found


def read_move(context: Context) -> Move | None:
    """Return the primary's record of a migration by logical replication, if it has one."""
    ((document,),) = run_privileged(context, f"SELECT {RECORD}")
    return from_json(document, Move) if document else None


def trial_copies(context: Context) -> tuple[str, ...]:
    """Return the databases that come from `--trial`."""
    text = f"""SELECT datname FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
WHERE '{MARK}={TRIAL}' = ANY (setconfig)"""
    return tuple(name for (name,) in run_privileged(context, text))


def set_own_password(context: Context, found: SourceContents, server: Secret) -> None:
    """Give the source's user its password, also at Pgpool-II, unless it has another one here."""
    password, settings = parse_source(server.reveal()).password, context.settings
    if not password or found.user in (settings.postgres_user, settings.replication_user):
        return
    text = "SELECT coalesce(rolpassword, 'md5') FROM pg_authid WHERE rolname = %s AND rolcanlogin"
    for (stored,) in run_privileged(context, text, (found.user,)):
        if stored.startswith("md5"):
            set_password(context, found.user, password, dry_run=False)
        elif matches_verifier(stored, password):
            with contextlib.suppress(Usage):  # It is too long for Pgpool-II, and works over TLS.
                set_passwords(context, {found.user: password}, dry_run=False)


def _announce_copy_effects(context: Context, found: SourceContents, dry_run: bool) -> None:
    if not dry_run:
        announce_effects(context.listener, Plan("Copy the source server", effects=found.effects))


def _with_effects(outcome: Outcome, found: SourceContents) -> Outcome:
    return replace(outcome, plan=replace(outcome.plan, effects=found.effects))


def _with_xid_warning(context: Context, found: SourceContents) -> SourceContents:
    """Warn before and after the copy if a running cluster's transaction IDs cannot catch up."""
    ((ours,),) = run_privileged(context, "SELECT txid_snapshot_xmax(txid_current_snapshot())")
    if found.next_xid - ours <= MAX_CATCH_UP_XIDS:
        return found
    warning = (
        f"Warning: this cluster's transaction IDs ({ours}) are lower than the source server's "
        f"({found.next_xid}). Applications that track their progress by transaction ID may stall. "
        "Rerun with --force to move this cluster's data aside and recreate it with high enough IDs."
    )
    context.listener.said(warning)
    return replace(found, remarks=(*found.remarks, warning))


def follow_physically(
    context: Context, request: CopyRequest, document: SourceServer, *, dry_run: bool
) -> Outcome:
    """Make the nodes standbys of the source server, or resume an interrupted attempt to do so."""
    access, force = context.access, request.force
    found, theirs = _parse_for_following(access, request.server, document)
    _announce_copy_effects(context, found, dry_run)
    if force or not followed_source_server(access.whole(rest=True, patient=True)):
        begin = partial(follow_server.plan_following, theirs=theirs, force=force)
        return _with_effects(create_with_planner(context, begin, dry_run, None), found)
    plan = partial(
        follow_server.plan_resumed_following,
        provision=context.provision_with_addresses(),
        theirs=theirs,
    )
    return _with_effects(
        context.changing.change(policies.INIT, plan, rest=True, dry_run=dry_run), found
    )


def take_over_physically(
    context: Context, request: CopyRequest, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Promote the following nodes to an independent cluster, and compare row counts."""
    access, server = context.access, request.server
    document, logical = inspect_source(access, request)
    if logical:
        follow = start_command(parse_source(server.reveal()).uri)
        raise Refused("The cluster is not following that server.", next=follow, unchanged=True)
    found, theirs = _parse_for_following(access, server, document)
    _announce_copy_effects(context, found, dry_run)
    made = create_with_planner(
        context, partial(follow_server.plan_take_over, theirs=theirs), dry_run, confirm
    )
    made = _with_effects(made, found)
    return made if dry_run else verify_take_over(access, server, made, found)


def _parse_for_following(
    access: ClusterAccess, server: Secret, document: SourceServer
) -> tuple[SourceContents, FollowedServer]:
    """Parse the source for physical replication. Raises Refused if that is impossible."""
    found = dump.parse_source_contents(document, follows=True)
    offered = image_collation_versions(
        access.reach, access.provision, access.topology.home, source_collations(document)
    )
    return found, parse_followed_server(document, server, access.settings, offered)


def verify_take_over(
    access: ClusterAccess, server: Secret, outcome: Outcome, found: SourceContents
) -> Outcome:
    """Compare the row counts of the cluster and the source server after `--take-over`.

    Raises Failed listing all that the cluster is missing, and Refused if the take-over happened in
    an earlier run and the rows differ.
    """
    if not outcome.done:
        dump.require_same_rows(_compare_on_primary(access, outcome, _comparison(server, found)))
        return outcome
    plan = outcome.plan
    rows = _compare_on_primary(access, outcome, verbs.Rows(server, list(found.databases)))
    notes = dump.verify_take_over(found, rows, plan.notes, at_risk=bool(plan.loses))
    return with_notes(outcome, *notes)


def _compare_on_primary(access: ClusterAccess, outcome: Outcome, call: Call[R]) -> R:
    """Run the `rows` or `compare` verb on the primary, and return its result.

    Raises Failed.
    """
    what = "Cannot compare the cluster's data with the source server"
    # On a busy machine, the primary may have timed out in the command's last observation.
    primary = outcome.state.primary or access.whole(patient=True).primary
    if primary is None:
        raise Failed(f"{what}: the cluster has no primary.", next=inv("status"))
    try:
        return access.world.nodes.query(primary.name, call, COPY_S)
    except VerbError as error:
        remedy = inv("apply") if error.unsupported else ""
        raise Failed(f"{what}: {error.sentence}", next=remedy) from error


server_of = source_uri_with_password  # Its name in earlier releases.
