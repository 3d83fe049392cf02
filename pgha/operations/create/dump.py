"""Plans `init --from`, which copies a source server's roles and databases.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pgha.commands.base import Secret
from pgha.commands.selection import EVERYTHING, Selection
from pgha.commands.source_facts import SourceServer
from pgha.limits import COPY_S, SQL_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, Refused
from pgha.messages.shown import format_list, format_seconds, format_size
from pgha.operations.conditions import is_serving
from pgha.operations.create import omissions
from pgha.operations.effects import Effect, Impact, effects
from pgha.operations.plan import Plan, Step, stages, verb
from pgha.protocol import old_images, verbs
from pgha.protocol.calls import Operation
from pgha.protocol.old_images import OldImage
from pgha.status.state import ClusterState

START_OVER_HINT = Remedy("to start over: ", inv("stop")).then(
    "this command with -f, which moves the current data aside"
)


@dataclass(frozen=True)
class SourceContents:
    """The contents of the source server.

    superuser: whether the --from user is a superuser, and so can read the roles' passwords.
    databases: the databases to copy, with their sizes in bytes.
    unused: `postgres` and `template1`, if they are empty.
    lacking: a sentence for each thing that will be missing from the copy.
    remarks: a sentence for each thing that is copied but behaves differently.
    next_xid: the source's next transaction ID.
    effects: what the copy means for the databases' contents.
    selection: the databases and schemas to which the copy is limited.
    user: the role in --from.
    """

    superuser: bool
    databases: Mapping[str, int]
    unused: tuple[str, ...] = ()
    lacking: tuple[str, ...] = ()
    remarks: tuple[str, ...] = ()
    next_xid: int = 0
    effects: tuple[Effect, ...] = ()
    selection: Selection = EVERYTHING
    user: str = ""


def parse_source_contents(
    document: SourceServer, selection: Selection = EVERYTHING, *, follows: bool = False
) -> SourceContents:
    """Parse the output of the verb `look_at`.

    selection: what the user has chosen to copy.
    follows: the source's files will be replicated (--follow), rather than its rows dumped.

    Raises OldImage.
    """
    if not follows and old_images.predates_complete_copies(document):
        why = old_images.describe("The node image", "to copy the source server completely")
        raise OldImage(f"{why} Nothing was copied.", next=inv("build"))
    found = [each for each in document["databases"] if omissions.can_be_dumped(each)]
    if document.get("provider"):  # It may have the roles of other customers.
        selection = replace(selection, databases=tuple(each["name"] for each in found))
    return SourceContents(
        document["superuser"],
        {each["name"]: each["bytes"] for each in found},
        tuple(
            each["name"]
            for each in found
            if each["name"] in omissions.BUILT_IN and not each["used"]
        ),
        tuple(
            omissions.omitted_by_following(document)
            if follows
            else omissions.omitted_by_dump(document)
        ),
        tuple(omissions.remarks(document)),
        document.get("next_xid", 0),
        effects(omissions.inventory_of(document), Impact.FOLLOW if follows else Impact.COPY),
        selection,
        document.get("user", ""),
    )


def step_on_primary(state: ClusterState, title: str, call: Operation, timeout_s: float) -> Step:
    """Return a step that runs a verb on the primary."""
    # A dry run plans the copy before the cluster, and so a primary, exists.
    name = state.primary.name if state.primary else state.topology.home
    return Step(title, name, is_serving(name), verb(call, timeout_s), is_serving(name))


def copy_roles_step(state: ClusterState, found: SourceContents, server: Secret) -> Step:
    call = verbs.TakeRoles(server, found.superuser, found.selection)
    return step_on_primary(state, "Copy the roles", call, SQL_S)


def copy_planner(
    found: SourceContents,
    server: Secret,
    *,
    jobs: int = 0,
    trial: bool = False,
    trial_copies: Collection[str] = (),
) -> Callable[[ClusterState], Plan]:
    """Return a function that plans the copy of the roles and of each database in turn.

    A database that an interrupted run has copied completely is kept.

    jobs, trial: as for the verb `take_database`.
    trial_copies: the cluster's databases that come from a trial run.
    """

    def plan(state: ClusterState) -> Plan:
        steps = [copy_roles_step(state, found, server)]
        for name, size in found.databases.items():
            take = verbs.TakeDatabase(server, name, found.selection, jobs, trial)
            title = f"Copy the database {name}, {format_size(size)}"
            steps.append(step_on_primary(state, title, take, COPY_S))
        notes = (*found.lacking, *_notes_about_source(found))
        loses = replaced_trial_warning(found.databases, trial_copies)
        return Plan("Copy the source server", stages(*steps), loses, notes)

    return plan


def replaced_trial_warning(databases: Iterable[str], trial_copies: Collection[str]) -> str:
    if names := [name for name in databases if name in trial_copies]:
        return f"This replaces the trial copy of {format_list(names)}, with any changes made to it."
    return ""


def _notes_about_source(found: SourceContents) -> tuple[str, ...]:
    if found.superuser:
        passwords = "For logins without TLS, Pgpool-II needs each password: inv user.passwords"
    else:
        passwords = "Only a superuser can read role passwords. To set them: inv user.passwords"
    return (*found.remarks, "Not copied: the server configuration.", passwords)


def verify_dump(
    found: SourceContents, facts: Mapping[str, Any], notes: Sequence[str], replication_user: str
) -> tuple[str, ...]:
    """Return the final messages of a complete copy.

    facts: the output of the verb `compare`.

    Raises Failed with everything that is missing from the copy.
    """
    differing = tuple(omissions.differences(facts))
    lacking = (*found.lacking, *omissions.not_restored(facts, replication_user), *differing)
    if lacking:
        raise _incomplete_copy_error(lacking, notes, START_OVER_HINT if differing else "")
    rows = {name: each["rows"] for name, each in facts["databases"].items()}
    return (_row_count_summary(found, rows), *omissions.harmless_errors(facts), *notes)


def kept_in_trial_notes(found: SourceContents, trial_copies: Collection[str]) -> tuple[str, ...]:
    """Return a note for each database that a trial run skipped because the cluster has it."""
    return tuple(
        f"{name} is empty or exists here, so no rows were copied. The estimate omits it, and the "
        "real copy does not replace it."
        for name in found.databases
        if name not in (*trial_copies, *found.unused)
    )


def verify_trial(
    found: SourceContents,
    facts: Mapping[str, Any],
    notes: Sequence[str],
    replication_user: str,
    seconds: float,
) -> tuple[str, ...]:
    """Return the final messages of a trial run, in which the source may go on changing.

    seconds: how long the copy and the comparison took.

    Raises Failed with everything that a real copy would lack.
    """
    estimate = (
        f"Expected downtime: {format_seconds(seconds)}. For the real copy, stop the applications "
        "and run this command without --trial. It replaces this copy."
    )
    if lacking := (*found.lacking, *omissions.not_restored(facts, replication_user)):
        raise _incomplete_copy_error(lacking, (*notes, estimate), "")
    return (*notes, estimate)


def verify_take_over(
    found: SourceContents, rows: Mapping[str, Sequence[int]], notes: Sequence[str], *, at_risk: bool
) -> tuple[str, ...]:
    """Return the final messages of `--take-over`.

    rows: the output of the verb `rows`.
    at_risk: clients could write to the source server after the nodes had stopped following it.

    Raises Failed with everything that is missing from the cluster.
    """
    differing = tuple(
        f"{name} has {here:,} rows in this cluster and {there:,} on the source."
        for name, (here, there) in rows.items()
        if here != there
    )
    if found.lacking or (differing and at_risk):
        raise _incomplete_copy_error((*found.lacking, *differing), (*found.remarks, *notes), "")
    # Applications may already be writing to the new cluster.
    counted = [
        f"{line} The difference comes from writes made since this cluster took over from the "
        "source."
        for line in differing
    ]
    return (*(counted or [_row_count_summary(found, rows)]), *found.remarks, *notes)


def require_same_rows(facts: Mapping[str, Any]) -> None:
    """Raise Refused if the rows differ from the source's after an earlier `--take-over`.

    That earlier run may have been a trial.
    """
    if differing := tuple(omissions.row_differences(facts)):
        raise Refused(
            "Cannot finish the migration: an earlier --take-over stopped replication, and this "
            "cluster's rows now differ from the source server's.",
            next=Remedy("to discard this copy and start over: ", inv("stop")).then(
                "this command with --follow -f instead of --take-over"
            ),
            details=differing,
            unchanged=True,
        )


def _incomplete_copy_error(lacking: Sequence[str], notes: Sequence[str], advice: str) -> Failed:
    return Failed(
        "The new cluster is running, but not everything was copied from the --from server.",
        next=advice,
        details=(*lacking, *(f"Note: {note}" for note in notes if note not in lacking)),
    )


def _row_count_summary(found: SourceContents, rows: Mapping[str, Sequence[int]]) -> str:
    total = sum(here for here, _ in rows.values())
    count = len(rows.keys() - found.unused)
    return f"Copied all {total:,} rows of {count} databases." if total else "No rows to copy."


Elsewhere = SourceContents  # Its name in earlier releases.
