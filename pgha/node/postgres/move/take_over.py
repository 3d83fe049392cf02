"""Ends a move: makes the cluster the only server that accepts the clients' writes.

One commit admits clients to all databases and sets the record to Phase.OPENED. Until then, any
failure reopens the source. Afterwards nothing does.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from pgha.commands import source_inspection
from pgha.commands.providers import Provider
from pgha.commands.source import Source
from pgha.commands.source_inspection import NEXT_XID, USER_RELATIONS, slot_name
from pgha.messages.shown import format_list
from pgha.node import process
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.lock import locked
from pgha.node.postgres.migrate import source_server
from pgha.node.postgres.migrate.programs import (
    JOBS,
    SILENT_S,
    LocalServer,
    advance_transaction_ids_sql,
    scratch_directory,
)
from pgha.node.postgres.migrate.psql import explained
from pgha.node.postgres.move import checks, publisher, record, remainder, roles
from pgha.node.postgres.move.connection import Connection
from pgha.node.postgres.move.database_pair import CATALOG_STAMP, DatabasePair
from pgha.node.postgres.move.logins import REMOVE_TRIGGER, login_error
from pgha.node.postgres.move.subscribe import drop_subscription
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.move import QUIET_S, FollowedDatabase, Move, MoveStatus, Phase

# The source is reopened after this long, plus a multiple of the rehearsal's duration.
CLOSED_S, REHEARSALS = 20.0, 3
DISCONNECT_S = 5.0
# Materialized views that refresh this fast are refreshed again after the last write.
QUICK_REFRESH_S = 1.0
_HAS_CRON = "to_regclass('cron.job') IS NOT NULL"
# Covers the transactions that the source runs until it is closed.
XID_MARGIN = 20_000
_ALREADY = "has already taken over from the source server"


@contextlib.contextmanager
def _begin(node: Node, source: Source, *, final: bool) -> Iterator[TakeOver | None]:
    """Yield the work; None if the verb of an interrupted command has taken over meanwhile."""
    with locked("take", 1.0, paths.COPY_LOCK), contextlib.ExitStack() as stack:
        reopen_source(node, source)
        move = record.require(node)
        if move.is_taken_over:
            yield None
            return
        if not all(each.copied for each in move.databases):
            raise Refused("move", "The cluster is not following every database of the move.")
        pairs = [stack.enter_context(DatabasePair(node, source, move, d)) for d in move.databases]
        server = stack.enter_context(publisher.anywhere(source))
        scratch = stack.enter_context(scratch_directory())
        yield TakeOver(node, source, move, pairs, server, scratch, final=final)


def rehearse(node: Node, source: Source) -> str:
    """Run `prepare` and `switch` without their effects on clients. Raises Refused, Failed."""
    with _begin(node, source, final=False) as work:
        if work is None:
            return _ALREADY
        work.compare_rows()
        work.switch()
    return "rehearsed the take-over"


def prepare(node: Node, source: Source) -> str:
    """Compare the rows while the source is in use. Raises Refused, Failed."""
    with _begin(node, source, final=True) as work:
        if work is None:
            return _ALREADY
        work.compare_rows()
    return "the rows match"


def switch(node: Node, source: Source) -> str:
    """Close the source, copy the rest, and admit the clients here. Raises Refused, Failed."""
    with _begin(node, source, final=True) as work:
        if work is None:
            return _ALREADY
        work.switch()
        _set_deadline(work.pairs, math.inf)
        # These are the last sessions that the source's databases have.
        for pair in work.pairs:
            with contextlib.suppress(Failed):  # An unused publication does no harm.
                publisher.drop_publication(pair.there, pair.slot)
    return "took over from the source server"


class TakeOver:
    """A take-over or its rehearsal. Methods raise Refused or Failed.

    The constructor updates the roles, and compares the schemas.

    server: a session on the source, outside the databases that are closed.
    final: false for a rehearsal, which does not close the source, and only notes obstacles.
    opening: the statements that admit the clients.
    """

    def __init__(
        self,
        node: Node,
        source: Source,
        move: Move,
        pairs: Sequence[DatabasePair],
        server: Connection,
        scratch: Path,
        *,
        final: bool,
    ) -> None:
        self._node, self._source, self._final = node, source, final
        self.pairs, self.server, self._scratch = pairs, server, scratch
        self.provider = source_inspection.provider_of(source_server.runner(source))
        self._superuser = server.value("current_setting('is_superuser')::bool")
        self._stamps = self._read_stamps()
        self.move = roles.update_roles(node, source, move, passwords=self._superuser)
        record.write(node, self.move)
        self.opening, self._notes = "".join(each.opening for each in move.databases), list[str]()
        self._login_errors, user = dict[str, dict[str, str]](), server.value("session_user")
        for pair in pairs:
            pair.require_same_schema()
            settings, notes = checks.carried_settings(pair)
            self.opening += settings
            self._notes += (*notes, *checks.changed_extensions(pair))
            if source.password and (why := login_error(node, pair.name, user, source.password)):
                self._login_errors[pair.name] = {user: why}
                self._notes.append(f"With its old password, {user} cannot log in here: {why}.")
        self._remainders, self._refreshes = list[remainder.Remainder](), False

    def _read_stamps(self) -> list[str]:
        of_roles = roles.STAMP.format("pg_authid" if self._superuser else "pg_roles")
        return [pair.there.value(f"{CATALOG_STAMP} || {of_roles}") for pair in self.pairs]

    def compare_rows(self) -> None:
        self.require_no_obstacles(stopped=False)
        for pair in self.pairs:
            pair.catch_up()
            if tables := pair.differing_tables(self._refuse):
                raise Refused(
                    "move",
                    f"Rows of {pair.name} differ from the source's, in {format_list(tables)}. To "
                    "copy such a table again during the take-over, run on the source: ALTER "
                    f"PUBLICATION {pair.slot} DROP TABLE ONLY {tables[0]};",
                )

    def switch(self) -> None:
        self.require_no_obstacles(stopped=self._final)
        writes, quiet_at = self.count_writes(), time.monotonic() + QUIET_S
        self.copy_ahead()
        for pair in self.pairs:
            LocalServer(self._node).analyze(pair.name, JOBS)
            pair.catch_up()
        if self._final:
            time.sleep(max(0.0, quiet_at - time.monotonic()) * bool(writes))
            self.require_no_writes(writes)
            record.write(self._node, replace(self.move, phase=Phase.CLOSING))
            names = tuple(FollowedDatabase(each.name) for each in self.move.databases)
            record.publish(MoveStatus(self.move.uri, Phase.CLOSING, names, busy=True))
        try:
            result = self._close_source_and_copy(writes)
        except (VerbError, OSError) as error:
            for pair in self.pairs:
                pair.close()
            with explained(f"{error} The take-over could not be undone either."):
                _roll_back(self._node, self._source, self.move)
            raise Failed("move", f"{error} The source serves its clients as before.") from error
        if not self._final:
            return record.write(self._node, result, f"SAVEPOINT s; {self.opening} ROLLBACK TO s;")
        try:
            return record.write(self._node, result, self.opening)
        except Failed as error:
            raise Failed(
                "unconfirmed",
                f"The last commit of the take-over was not confirmed. {error} If it is lost, "
                "the primary reopens the source automatically.",
            ) from error

    def _close_source_and_copy(self, writes: Mapping[str, object]) -> Move:
        """Do the work for which clients wait, and return the record to commit."""
        began, final = time.monotonic(), self._final
        deadline = began + CLOSED_S + REHEARSALS * self.move.rehearsal_s
        _set_deadline(self.pairs, deadline)
        end = "COMMIT" if final else "ROLLBACK"
        publisher.allow_connections(self.server, _closable(self.move), False, end)
        _wait_for_last_changes(self.pairs, self.provider, deadline, closed=final)
        self.copy_last()
        self.require_no_obstacles(stopped=final)
        self.require_no_writes(writes)
        notes = tuple(dict.fromkeys((*self.move.notes, *self._notes)))
        phase, took_s = Phase.OPENED if final else Phase.FOLLOWING, time.monotonic() - began
        return replace(self.move, phase=phase, closed_s=round(took_s, 3), notes=notes)

    def _refuse(self, message: str) -> None:
        if self._final:
            raise Refused("move", message)
        self._notes.append(f"Before the take-over: {message}")

    def require_no_obstacles(self, *, stopped: bool) -> None:
        for pair in self.pairs:
            errors = self._login_errors.get(pair.name, {})
            if why := checks.client_obstacle(pair, self.provider, errors, stopped=stopped):
                self._refuse(f"Cannot take over the source's database {pair.name}: {why}.")

    def count_writes(self) -> dict[str, object]:
        """Return a write counter for each source database that pgha cannot close to clients.

        A change of the counter shows that a client still writes there. Only large objects and the
        schemas that the move copies are counted.
        """
        schemas = f"ARRAY(SELECT DISTINCT nspname {USER_RELATIONS})"
        found = (pair for pair in self.pairs if not pair.database.closable)
        return {p.name: publisher.count_writes(p.there, p.here.value(schemas)) for p in found}

    def require_no_writes(self, before: Mapping[str, object]) -> None:
        names = [name for name, now in self.count_writes().items() if now != before[name]]
        if names and self._final:
            raise Refused(
                "move",
                f"Rows of {format_list(names)} are still changing on the source, where pgha cannot "
                "close it. Stop whatever writes there, and run this command again.",
            )

    def copy_ahead(self) -> None:
        """Copy what is not replicated, so that only later changes are left."""
        began = time.monotonic()
        self._remainders = [remainder.Remainder(pair, self._scratch) for pair in self.pairs]
        for each in self._remainders:
            each.copy(final=False)
        copied = time.monotonic()
        for pair in self.pairs:
            self._notes += remainder.refresh_views(pair)
        self._refreshes = time.monotonic() - copied < QUICK_REFRESH_S
        self.move = replace(self.move, rehearsal_s=round(copied - began, 3))
        self._advance_transaction_ids(XID_MARGIN)

    def copy_last(self) -> None:
        if self._read_stamps() != self._stamps and self._final:
            raise Failed("move", "A schema or a role changed during the take-over.")
        for pair, each in zip(self.pairs, self._remainders, strict=True):
            each.copy(final=self._final)
            if self._refreshes:
                remainder.refresh_views(pair)
        theirs, ours = self._advance_transaction_ids(0), self.pairs[0].here.value(NEXT_XID)
        if ours < theirs:
            self._notes.append(
                f"Warning: this cluster's transaction IDs ({ours}) are lower than the source's "
                f"({theirs}). Applications that track their progress by transaction ID may stall."
            )

    def _advance_transaction_ids(self, margin: int) -> int:
        theirs: int = self.pairs[0].there.value(NEXT_XID)
        self.pairs[0].here.run(advance_transaction_ids_sql(theirs + margin), SILENT_S)
        return theirs


def _set_deadline(pairs: Sequence[DatabasePair], deadline: float) -> None:
    for pair in pairs:
        pair.there.deadline = pair.here.deadline = deadline


def _closable(move: Move) -> list[str]:
    return [each.name for each in move.databases if each.closable]


def _wait_for_last_changes(
    pairs: Sequence[DatabasePair], provider: Provider, deadline: float, *, closed: bool
) -> None:
    for pair in (each for each in pairs if closed and each.database.closable):
        disconnect = partial(publisher.terminate_clients, pair.there, provider)
        if not process.holds_within(disconnect, DISCONNECT_S, 0.02):
            raise Failed("move", f"Clients of {pair.name} are still connected to the source.")
    for pair in pairs:
        # The session's own deadline comes a second later, and would give a vaguer error.
        if not publisher.wait_for_subscriber(
            pair.there, pair.slot, deadline - time.monotonic() - 1
        ):
            raise Failed("move", f"Timed out waiting for the last changes of {pair.name}.")


def _roll_back(node: Node, source: Source, move: Move) -> None:
    with publisher.anywhere(source) as server:
        publisher.allow_connections(server, _closable(move), True)
    for each in move.databases:
        with Connection.to_local(node, each.name) as here:
            if here.value(_HAS_CRON):
                here.run(f"DELETE FROM {remainder.CRON_JOBS};")
    record.write(node, replace(move, phase=Phase.FOLLOWING))


def reopen_source(node: Node, source: Source) -> bool:
    """Reopen the source if a take-over died before its commit, and tell whether it had.

    The caller must hold COPY_LOCK. Raises Failed.
    """
    move = record.read_settled(node)
    if move is None or move.phase is not Phase.CLOSING:
        return False
    _roll_back(node, source, move)
    return True


def finish(node: Node, source: Source) -> str:
    """Start the jobs of pg_cron, and drop the slots and subscriptions. Raises Refused, Failed."""
    with locked("take", 1.0, paths.COPY_LOCK):
        move = record.require(node)
        if not move.is_taken_over:
            raise Refused("move", "The cluster has not taken over from the source server.")
        for each in move.databases:
            with Connection.to_local(node, each.name) as here:
                if here.value(_HAS_CRON):  # Its trigger makes pg_cron read the jobs.
                    here.run(f"UPDATE {remainder.CRON_JOBS} SET active = active;")
            drop_subscription(node, each.name, REMOVE_TRIGGER)
        with publisher.anywhere(source) as server:
            for each in move.databases:
                publisher.drop_slot(server, slot_name(node.cluster, each.name))
        record.write(node, replace(move, phase=Phase.DONE))
        record.publish(None)
    return "removed the subscriptions and slots"
