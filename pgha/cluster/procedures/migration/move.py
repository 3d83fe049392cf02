"""`move.start`, `move.finish` and `move.cancel`, and their aliases among the flags of `init`."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from functools import partial

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.procedures.access.sql import run_privileged
from pgha.cluster.procedures.migration import migrate
from pgha.cluster.procedures.migration.source_server import (
    CopyRequest,
    copy_request,
    inspect_source,
    look_from_container,
)
from pgha.commands.base import Secret
from pgha.commands.second_login import MARK as SECOND_LOGIN_MARK
from pgha.commands.selection import MOVE, Selection
from pgha.commands.source import parse_source
from pgha.limits import DATABASE_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, Refused
from pgha.operations import policies
from pgha.operations.create import dump
from pgha.operations.create import move as plans
from pgha.operations.create.logins import login_notes
from pgha.operations.create.omissions import BUILT_IN
from pgha.operations.execute import Outcome, after_steps, combine_outcomes, with_notes
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.protocol import verbs
from pgha.protocol.move import Move, Phase
from pgha.status.source_server import followed_source_server
from pgha.status.state import ClusterState

# After `user.rotate` on the source, a role's password may be its second login's.
_WITHOUT_PASSWORD = f"""SELECT rolname FROM pg_authid r
WHERE rolcanlogin AND NOT rolsuper AND rolpassword ~ '^SCRAM' IS NOT TRUE
 AND NOT EXISTS (SELECT FROM pg_auth_members JOIN pg_authid m ON m.oid = member WHERE roleid = r.oid
  AND starts_with(shobj_description(m.oid, 'pg_authid'), '{SECOND_LOGIN_MARK}')
  AND m.rolpassword ~ '^SCRAM')
 AND EXISTS (SELECT FROM pg_database d
  WHERE datname = ANY (%s) AND has_database_privilege(r.oid, d.oid, 'CONNECT')) ORDER BY 1"""


def _current_move(context: Context, request: CopyRequest) -> tuple[Move | None, CopyRequest]:
    """Return the cluster's move, and the request with the password that its subscriptions have.

    Raises Refused if the cluster is following another server.
    """
    context.access.ensure_docker_access()
    if request.force or not context.access.whole(patient=True).is_made:
        return None, request
    move, source = migrate.read_move(context), parse_source(request.server.reveal())
    plans.require_same_source(move, source)
    if move is None or parse_source(move.uri).address != source.address:
        return None, request
    named = source.first_database
    if move.phase is Phase.DONE and named not in BUILT_IN and move.database(named) is None:
        return None, request
    text = f"SELECT subconninfo FROM pg_subscription WHERE subname = '{MOVE}'"
    for (stored,) in () if source.password else run_privileged(context, text):
        source = replace(source, password=parse_source(stored).password)
    return move, replace(request, server=Secret(source.uri_with_password))


def request_for_ending(
    context: Context, uri: str | None, password: Secret | str | None
) -> CopyRequest:
    """Return the request for the cluster's move, or for the server `uri`. Raises Refused, Usage."""
    if uri is None:
        context.access.ensure_docker_access()
        if not context.access.whole(patient=True).is_made:
            raise Refused(
                "Only a running primary knows the source. Add --from URL --password-file FILE.",
                unchanged=True,
            )
        if (move := migrate.read_move(context)) is None:
            raise Refused("The cluster is not following a source server.", unchanged=True)
        uri = parse_source(move.uri).database("")
    # The start of the move has asked about the owners' code.
    return copy_request(uri, password, follow=True, trust_owners=True)


def _move_to_end(
    context: Context, request: CopyRequest, flag: str
) -> tuple[Move | None, CopyRequest]:
    """Like `_current_move`, but raise Refused if the URI names only a part of the move."""
    move, request = _current_move(context, request)
    source = parse_source(request.server.reveal())
    plans.require_whole_move(move, source, flag)
    if move is not None:  # Not every server lets users connect to `postgres`.
        source = source.at(parse_source(move.uri).first_database)
    return move, replace(request, server=Secret(source.uri_with_password))


def follow(
    context: Context, request: CopyRequest, *, dry_run: bool, confirm: Confirm | None = None
) -> Outcome:
    """Copy the source server and keep replicating from it, or resume an attempt to do so."""
    move, request = _current_move(context, request)
    plans.require_same_schemas(move, request.selection.schemas)
    document, selection = inspect_source(context.access, request)
    if selection is None:
        return migrate.follow_physically(context, request, document, dry_run=dry_run)
    found = dump.parse_source_contents(document, selection)
    logins = login_notes(document, context.settings, request.server)
    found = replace(found, remarks=(*found.remarks, *logins))
    begun, found = migrate.create_for_copy(context, found, request, dry_run, confirm)
    planner = partial(
        plans.plan_following,
        document=document,
        found=found,
        server=request.server,
        jobs=request.jobs,
        trial_copies=() if begun else migrate.trial_copies(context),
    )
    outcome = context.changing.change(
        policies.INIT, planner, dry_run=dry_run, confirm=confirm, hold=False
    )
    outcome = combine_outcomes(begun, outcome) if begun else outcome
    outcome = replace(outcome, plan=replace(outcome.plan, effects=found.effects))
    if dry_run:
        return outcome
    migrate.set_own_password(context, found, request.server)
    move = _required(migrate.read_move(context))
    if errors := plans.copy_errors(move):
        raise Failed(
            "The cluster is following the source, but the copy has skipped some statements.",
            details=(*errors, *(f"Note: {note}" for note in outcome.plan.notes)),
        )
    if all(each.copied for each in move.databases):
        rehearsal = partial(plans.plan_rehearsal, server=request.server)
        with after_steps(outcome.done):
            rehearsed = context.changing.change(policies.INIT, rehearsal, dry_run=False, hold=False)
        outcome, move = combine_outcomes(outcome, rehearsed), _required(migrate.read_move(context))
    last = plans.following_notes(move, _roles_without_password(context, move))
    return with_notes(outcome, *outcome.plan.notes, *last)


def _required(move: Move | None) -> Move:
    if move is None:
        raise Failed("Another command has abandoned the move.", next=inv("status"))
    return move


def _roles_without_password(context: Context, move: Move) -> list[str]:
    names = [each.name for each in move.databases]
    return [name for (name,) in run_privileged(context, _WITHOUT_PASSWORD, (names,))]


def take_over(
    context: Context, request: CopyRequest, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Catch up with the source server, and make the cluster serve its clients."""
    move, request = _move_to_end(context, request, "--take-over")
    if move is None:
        return migrate.take_over_physically(context, request, dry_run=dry_run, confirm=confirm)
    changing, server, prepared = context.changing, request.server, None
    try:
        notes = _current_differences(context, move, server) if move.phase is Phase.FOLLOWING else ()
    except Failed, Refused:
        # The verb of an interrupted command continues, and may have closed the source just now.
        notes, move = (), _required(migrate.read_move(context))
        if move.phase is Phase.FOLLOWING:
            raise
    for note in notes:
        context.listener.said(note)
    # Separate verbs, so that an interrupted comparison does not go on to close the source.
    with nullcontext() if dry_run else changing.locked_for_all("init"):
        if not move.is_taken_over:
            bare = _roles_without_password(context, move)
            planner = partial(plans.plan_preparation, move=move, server=server, bare=bare)
            prepared = changing.change(
                policies.INIT, planner, dry_run=dry_run, confirm=confirm, hold=False
            )
        with after_steps(prepared.done if prepared else ()):
            planner = partial(plans.plan_switch, move=move, server=server)
            outcome = changing.change(policies.INIT, planner, dry_run=dry_run, hold=False)
    if prepared:
        outcome = combine_outcomes(prepared, outcome)
        outcome = replace(outcome, plan=replace(outcome.plan, loses=prepared.plan.loses))
    if not outcome.done:
        return outcome
    move = _required(migrate.read_move(context))
    bare = _roles_without_password(context, move)
    return with_notes(outcome, *notes, *plans.take_over_notes(move, bare))


def _current_differences(context: Context, move: Move, server: Secret) -> tuple[str, ...]:
    """Return what the move leaves behind, which may have changed since its start."""
    chosen = Selection(tuple(each.name for each in move.databases), move.schemas)
    document = look_from_container(context.access, verbs.LookAt(server, True, chosen))
    found = dump.parse_source_contents(document, chosen)
    return (*found.lacking, *found.remarks, *login_notes(document, context.settings, server))


def cancel(
    context: Context, uri: str | None, password: Secret | str | None, *, dry_run: bool
) -> Outcome:
    state = context.access.whole(patient=True)
    if uri is None and state.is_made and migrate.read_move(context) is None:
        return Outcome(Plan("The cluster is not following a source server."), (), state, 0.0)
    return abandon(context, request_for_ending(context, uri, password), dry_run=dry_run)


def abandon(context: Context, request: CopyRequest, *, dry_run: bool) -> Outcome:
    """Stop following the source server, and remove what the move has created there."""
    move, request = _move_to_end(context, request, "--abandon")

    def plan(state: ClusterState) -> Plan:
        if state.is_made:
            return plans.plan_abandoning(state, move, request.server)
        if followed_source_server(state):
            raise Refused(
                "Only logical replication can be cancelled, and the nodes are physical standbys.",
                next=inv("stop").then("drop the replication slots pgha_… on the source"),
                unchanged=True,
            )
        return _plan_cleaning_source(context, request.server)

    return context.changing.change(policies.INIT, plan, dry_run=dry_run, hold=False)


def _plan_cleaning_source(context: Context, server: Secret) -> Plan:
    """Plan `--abandon` for a cluster that is down or destroyed."""
    provision, topology = context.access.provision, context.access.topology
    call = verbs.CleanSource(server, topology.cluster)
    command = provision.run_helper(call.words, user="postgres", network="bridge", stdin=call.stdin)
    action = Run((command,), DATABASE_S, answers=True)
    step = unchecked_step(
        "Remove the publications and slots from the source", topology.home, action
    )
    note = "The cluster is not running. If you start it again, repeat this command."
    return Plan("Abandon the move", stages(step), notes=(note,))
