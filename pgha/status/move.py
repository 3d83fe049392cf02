"""The notices about an unfinished migration by logical replication. Pure."""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Iterable, Iterator, Sequence

from pgha.commands.selection import MOVE
from pgha.commands.source import parse_source
from pgha.messages.advice import Advice, Remedy, inv
from pgha.messages.problem import Problem
from pgha.messages.shown import format_size
from pgha.protocol.contents import FailingSubscription, Findings
from pgha.protocol.move import FollowedDatabase, Move, MoveStatus, Phase, describe_drift
from pgha.status.state import ClusterState

# More retained WAL than this threatens the disk of a small source server.
MUCH_WAL_BYTES = 1024**3
FINISH, CANCEL = inv("move.finish"), inv("move.cancel")


def start_command(uri: str, *flags: str) -> Remedy:
    return Remedy(
        Advice("move.start", tuple(map(shlex.quote, flags)), arguments=(shlex.quote(uri),))
    )


def follow_command(move: Move | MoveStatus, databases: Iterable[str]) -> str:
    """Return the command that copies these databases of the move again."""
    flags = (*(("--database", d) for d in databases), *(("--schema", s) for s in move.schemas))
    return start_command(move.uri, *itertools.chain(*flags))


def _findings(state: ClusterState) -> Findings:
    report = state.primary.report if state.primary else None
    return (report.findings if report else None) or Findings()


def unfinished_move(state: ClusterState) -> MoveStatus | None:
    return _findings(state).move


def move_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield the state of each followed database, and what threatens the move or the source."""
    move = unfinished_move(state)
    if move is None:
        return
    if move.phase is Phase.FOLLOWING:
        for each in move.databases:
            yield from _database_problems(move, each, _findings(state).subscriptions)
        return
    what = "The source may refuse clients, and the cluster does not admit them yet."
    if move.phase is Phase.OPENED:
        what = "The cluster has taken over, and admits clients. The source still has its slots."
    if move.busy:
        yield Problem("move-following", None, f"A take-over is running. {what}", "")
    else:
        message = f"A take-over is unfinished. {what}"
        yield Problem("move-interrupted", None, message, FINISH)


def _database_problems(
    move: MoveStatus, database: FollowedDatabase, failing: Sequence[FailingSubscription]
) -> Iterator[Problem]:
    name, address = database.name, parse_source(move.uri).address
    follow = follow_command(move, (name,))
    retained = f"The source retains {format_size(database.retained_bytes)} of WAL."

    def problem(code: str, message: str, remedy: str) -> Problem:
        return Problem(code, None, message, remedy, subject=name)

    if not database.copied and move.busy:
        yield problem("move-following", f"{name} is being copied from {address}.", "")
    elif not database.copied:
        message = f"The copy of {name} was interrupted. {address} may be retaining WAL for it."
        yield problem("move-failing", message, follow)
    elif database.slot_lost:
        message = f"{address} has lost the replication slot of {name}, which needs a new copy."
        yield problem("move-failing", message, follow)
    elif any((each.name, each.database) == (MOVE, name) for each in failing):
        why = database.error or (f"{move.apply_error}." if move.apply_error else "")
        known = retained if database.lag_bytes is not None else ""
        message = " ".join(
            filter(None, (f"{name} receives no changes from {address}.", why, known))
        )
        yield problem("move-failing", message, Remedy("remove the cause, or give up: ", CANCEL))
    else:
        lag = database.error
        if database.lag_bytes is not None:
            lag = f"It is {format_size(database.lag_bytes)} behind. {retained}"
        message = f"{name} is following {address}, and is not serving clients yet. {lag}"
        yield problem("move-following", message, FINISH)
    if database.drift:
        message = describe_drift(name, database.drift)
        remedy = Remedy(
            "make the same changes here, with the same owners: ", inv("psql", shlex.quote(name))
        )
        yield problem("move-drift", message, remedy)
    if database.retained_bytes > MUCH_WAL_BYTES:
        message = f"The move of {name} may fill the disk of {address}. {retained}"
        remedy = Remedy("let it catch up, or give up: ", CANCEL)
        yield problem("move-retaining", message, remedy)
