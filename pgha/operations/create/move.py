"""Plans `move.start`, `move.finish` and `move.cancel`.

Does no I/O. The cluster runs as usual, but keeps clients out of the databases that it follows.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from urllib.parse import unquote, urlsplit

from pgha.commands.base import Secret
from pgha.commands.dump import is_harmless
from pgha.commands.postgres import quote_identifier
from pgha.commands.source import Source, parse_source
from pgha.commands.source_facts import DatabaseFacts, SourceServer
from pgha.limits import COPY_S, DATABASE_S
from pgha.messages.advice import Remedy
from pgha.messages.errors import Refused
from pgha.messages.shown import format_seconds, format_size
from pgha.operations.create.dump import (
    SourceContents,
    copy_roles_step,
    replaced_trial_warning,
    step_on_primary,
)
from pgha.operations.create.obstacles import followed_databases
from pgha.operations.create.omissions import BUILT_IN, MAX_NAMED, format_names
from pgha.operations.plan import Plan, stages
from pgha.protocol import verbs
from pgha.protocol.move import QUIET_S, Move, Phase
from pgha.status.move import CANCEL, FINISH, follow_command
from pgha.status.state import ClusterState

# An unpublished table above this size gets advice of its own.
LARGE_BYTES = 32 * 1024 * 1024
_ADVICE = {
    "no-key": "it has no usable key. To replicate it, run on the source before the move: ALTER "
    "TABLE {} REPLICA IDENTITY FULL",
    "incomparable": "it needs a primary key without generated columns as its replica identity",
    "not-owned": "only its owner can publish it",
    "unlogged": "it is unlogged",
}


def require_same_source(move: Move | None, source: Source) -> None:
    """Raise Refused if the cluster is following another server."""
    if move and not move.is_taken_over and parse_source(move.uri).address != source.address:
        raise Refused(
            f"The cluster is following another server, {parse_source(move.uri).address}.",
            next=Remedy(FINISH, ", or ", CANCEL),
            unchanged=True,
        )


def require_whole_move(move: Move | None, source: Source, flag: str) -> None:
    """Raise Refused if the URI names one database, but `flag` would act on others."""
    named = source.first_database
    if move is None or move.is_taken_over or named in BUILT_IN:
        return
    if others := [each.name for each in move.databases if each.name != named]:
        raise Refused(
            f"The URI names {named}, but {flag} acts on the whole move, which includes "
            f"{format_names(others)}.",
            next=CANCEL if flag == "--abandon" else FINISH,
            unchanged=True,
        )


def require_same_schemas(move: Move | None, schemas: Collection[str]) -> None:
    """Raise Refused if an unfinished move has another choice of schemas."""
    if move is None or move.is_taken_over or {*schemas} == {*move.schemas}:
        return
    chosen = f"only the schemas {format_names(move.schemas)}" if move.schemas else "all schemas"
    raise Refused(
        f"The unfinished move copies {chosen}. Use the same --schema flags, or end it first.",
        next=Remedy(FINISH, ", or ", CANCEL),
        unchanged=True,
    )


def plan_following(
    state: ClusterState,
    document: SourceServer,
    found: SourceContents,
    server: Secret,
    *,
    jobs: int = 0,
    trial_copies: Collection[str] = (),
) -> Plan:
    """Plan to copy each database and subscribe to it. One that is being followed is kept."""
    source, databases = parse_source(server.reveal()), followed_databases(document)
    names = [each["name"] for each in databases]
    steps = (
        step_on_primary(
            state,
            f"Copy the database {name}, {format_size(found.databases[name])}, and follow it",
            verbs.Subscribe(server, name, found.selection, jobs),
            COPY_S,
        )
        for name in names
    )
    notes = (
        *found.lacking,
        *found.remarks,
        *(note for each in databases for note in _unpublished_notes(each)),
        "A move keeps a publication and a replication slot on the source. To remove them and "
        f"give up: {CANCEL}",
    )
    return Plan(
        f"Follow {source.address} by logical replication",
        stages(copy_roles_step(state, found, server), *steps),
        replaced_trial_warning(names, trial_copies),
        notes,
    )


def _unpublished_notes(database: DatabaseFacts) -> Iterator[str]:
    tables = [(table, why, size) for table, why, size in database["tables"] if why]
    if tables:
        yield (
            f"These tables of {database['name']} are not replicated, but copied while writes are "
            f"stopped if they change ({format_size(sum(size for *_, size in tables))}): "
            f"{format_names([table for table, *_ in tables])}."
        )
    keys, largest = dict(database.get("unique_keys", ())), sorted(tables, key=lambda t: -t[2])
    for table in [name for name, *_ in largest if name in keys][:MAX_NAMED]:
        yield (
            f"To replicate {table}, run on the source before the move: "
            f"ALTER TABLE {table} REPLICA IDENTITY USING INDEX {keys[table]}"
        )
    for table, why, size in (t for t in tables if t[2] > LARGE_BYTES and t[0] not in keys):
        advice = _ADVICE[why].format(table)
        yield f"{table} ({format_size(size)}) lengthens the downtime, because {advice}"


def plan_rehearsal(state: ClusterState, server: Secret) -> Plan:
    step = step_on_primary(state, "Rehearse the take-over", verbs.RehearseMove(server), COPY_S)
    return Plan(step.title, stages(step))


def _describe_downtime(move: Move) -> str:
    if names := [each.name for each in move.databases if not each.closable]:
        least = format_seconds(QUIET_S + move.closed_s)
        return (
            f"pgha cannot close {format_names(names)} on the source, so stop its applications "
            f"before you switch. Expected downtime: {least}, plus the time to read all rows."
        )
    return (
        f"Expected downtime: {format_seconds(move.closed_s)}, and up to "
        f"{format_seconds(move.closed_s + move.rehearsal_s)} if all unreplicated tables change."
    )


def following_notes(move: Move, bare: Sequence[str]) -> Iterator[str]:
    """Yield the final messages of `--follow`.

    bare: the roles that may log in to the databases, but have no password here.
    """
    yield from (*copy_errors(move, harmless=True), *move.notes, _describe_downtime(move))
    if bare:
        yield f"Before the take-over, set the passwords of {format_names(bare)}: inv user.passwords"
    yield (
        "Applications keep using the source. Do not change its schema from now on. To switch: "
        + FINISH
    )


def _names(move: Move) -> str:
    return format_names([each.name for each in move.databases])


def copy_errors(move: Move, *, harmless: bool = False) -> tuple[str, ...]:
    errors = ((each.name, error) for each in move.databases for error in each.errors)
    return tuple(f"{name}: {error}" for name, error in errors if is_harmless(error) == harmless)


def plan_preparation(state: ClusterState, move: Move, server: Secret, bare: Sequence[str]) -> Plan:
    """Plan the part of `--take-over` that leaves the source in use.

    bare: the roles that may log in to the databases, but have no password here.

    Raises Refused if a copy is unfinished.
    """
    if names := [each.name for each in move.databases if not each.copied]:
        raise Refused(
            f"The copy of {format_names(names)} is not finished.",
            next=follow_command(move, names),
            unchanged=True,
        )
    title = "Compare all rows with the source"
    return Plan(
        f"Take over {_names(move)} from {parse_source(move.uri).address}",
        stages(step_on_primary(state, title, verbs.PrepareMove(server), COPY_S)),
        " ".join(_risks(move, bare)),
    )


def _risks(move: Move, bare: Sequence[str]) -> list[str]:
    risks = [f"The copy skipped this: {error}." for error in copy_errors(move)]
    if names := [each.name for each in move.databases if not each.closable]:
        risks.append(
            f"pgha cannot close {format_names(names)} on the source. Its applications must be "
            "stopped: anything that they write there later will be missing here."
        )
    if move.schemas:
        risks.append(
            f"Only the schemas {format_names(move.schemas)} were copied, but the source's "
            "databases are closed as a whole."
        )
    if bare:
        risks.append(
            f"These roles cannot log in until you run inv user.passwords: {format_names(bare)}."
        )
    return risks


def plan_switch(state: ClusterState, move: Move, server: Secret) -> Plan:
    """Plan the remaining steps of `--take-over`."""
    if move.phase is Phase.DONE:
        return Plan(f"{state.topology.cluster} has already taken over from the source server.")
    title = "Close the source, wait for its last change, and admit clients here"
    switch = step_on_primary(state, title, verbs.SwitchMove(server), COPY_S)
    title = "Remove the subscriptions and slots"
    finish = step_on_primary(state, title, verbs.FinishMove(server), DATABASE_S)
    return Plan("Finish the take-over", stages(None if move.is_taken_over else switch, finish))


def take_over_notes(move: Move, bare: Sequence[str]) -> Iterator[str]:
    """Yield the final messages of a take-over. `bare` is as for `plan_preparation`."""
    yield from (*move.notes, *copy_errors(move, harmless=True), *_risks(move, bare))
    user = unquote(urlsplit(move.uri).username or "postgres")
    dsn = shlex.join(("inv", "dsn", move.databases[0].name, "--user", user))
    names = _names(move)
    if move.schemas:
        names = f"the schemas {format_names(move.schemas)} in {names}, and no other schema"
    stopped = f" Writes were stopped for {format_seconds(move.closed_s)}."
    if not all(each.closable for each in move.databases):
        stopped = ""  # The operator stopped the applications, at an unknown time.
    yield f"The cluster has all rows of {names}.{stopped} Point the applications at it now: {dsn}"
    for name in (each.name for each in move.databases if each.closable):
        yield (
            f"The source refuses connections to {name}. To read it there again: ALTER DATABASE "
            f"{quote_identifier(name)} ALLOW_CONNECTIONS true"
        )
    yield "Not copied: the rest of the server's configuration."


def plan_abandoning(state: ClusterState, move: Move | None, server: Secret) -> Plan:
    """Plan `--abandon` for a running cluster. Raises Refused after a take-over."""
    if move is not None and move.is_taken_over:
        raise Refused(
            "The cluster has already taken over, so there is no move to abandon.",
            next="" if move.phase is Phase.DONE else FINISH,
            unchanged=True,
        )
    title = "Stop replicating, and remove the publications and slots from the source"
    notes = (
        f"The outdated copy of {each.name} stays closed, and the next copy replaces it."
        for each in (move.databases if move else ())
        if each.copied
    )
    step = step_on_primary(state, title, verbs.AbandonMove(server), DATABASE_S)
    return Plan(
        f"Abandon the move{f' of {_names(move)}' if move else ''}", stages(step), notes=tuple(notes)
    )
