"""The state of a migration by logical replication, which the manual calls a move."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum

from pgha.messages.shown import format_list

# The record is a setting of template0. So it is replicated and transactional, and one query reads
# it; no session loads it, and no dump contains it.
SETTING = "pgha.move"
RECORD = f"""(SELECT substr(entry, length('{SETTING}=') + 1)::json
 FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry
 WHERE datname = 'template0' AND starts_with(entry, '{SETTING}='))"""
# A database has this setting while it is being copied, or with the value TRIAL after a trial run.
# The next copy replaces it.
MARK, TRIAL = "pgha.copied_from_elsewhere", "trial"
# A database that pgha cannot close must show no write for this long. An idle session reports its
# statistics within 10 s.
QUIET_S = 11.0


class Phase(Enum):
    """How far a move has come.

    FOLLOWING: the source serves the clients.
    CLOSING: `--take-over` may have closed the source's databases.
    OPENED: the cluster serves the clients, but the subscriptions or slots may still exist.
    DONE: nothing is left to do.
    """

    FOLLOWING = "following"
    CLOSING = "closing"
    OPENED = "opened"
    DONE = "done"


@dataclass(frozen=True)
class MovedDatabase:
    """One database of a move.

    name: the database's name.
    copied: the first copy is complete, and the subscription exists.
    closable: pgha can make the source refuse connections to it.
    opening: the statement that admits clients to it in the cluster.
    accepted: digests of the differences between the two schemas right after the copy. Versions
        format some definitions differently.
    errors: the statements that the copy skipped.
    """

    name: str
    copied: bool = False
    closable: bool = False
    opening: str = ""
    accepted: tuple[str, ...] = ()
    errors: tuple[str, ...] = ()


@dataclass(frozen=True)
class Move:
    """The record of a move. Every role can read it, so it has no password.

    uri: the source server.
    schemas: the chosen schemas; empty for all.
    rehearsal_s: how long it took to copy what is not replicated.
    closed_s: how long the take-over stopped the clients' writes, or would have in the rehearsal.
    roles: the roles that were created for the move, and follow the source's.
    notes: what the last rehearsal or take-over could not carry over.
    """

    uri: str
    schemas: tuple[str, ...] = ()
    databases: tuple[MovedDatabase, ...] = ()
    phase: Phase = Phase.FOLLOWING
    rehearsal_s: float = 0.0
    closed_s: float = 0.0
    roles: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def is_taken_over(self) -> bool:
        return self.phase in (Phase.OPENED, Phase.DONE)

    def database(self, name: str) -> MovedDatabase | None:
        return next((each for each in self.databases if each.name == name), None)

    def with_database(self, database: MovedDatabase) -> Move:
        others = (each for each in self.databases if each.name != database.name)
        return replace(self, databases=(*others, database))


@dataclass(frozen=True)
class FollowedDatabase:
    """The replication of one database, as the primary last observed it.

    name: the database's name.
    copied: the first copy is complete.
    lag_bytes: the source's WAL that the cluster has not confirmed; None if it is not known.
    retained_bytes: the WAL that the source retains for the slot.
    slot_lost: the slot is gone, or has lost its WAL.
    error: why the source could not be asked.
    drift: the first definitions that differ between the two servers.
    """

    name: str
    copied: bool = True
    lag_bytes: int | None = None
    retained_bytes: int = 0
    slot_lost: bool = False
    error: str = ""
    drift: tuple[str, ...] = ()


@dataclass(frozen=True)
class MoveStatus:
    """An unfinished move, in the primary's report.

    uri: the source server, without a password.
    busy: a command is copying or taking over.
    apply_error: the last error of a subscription's worker.
    schemas: the chosen schemas; empty for all.
    """

    uri: str
    phase: Phase
    databases: tuple[FollowedDatabase, ...] = ()
    busy: bool = False
    apply_error: str = ""
    schemas: tuple[str, ...] = ()


def describe_drift(name: str, statements: Sequence[str]) -> str:
    return (
        f"The schema of {name} differs from the source's. In pg_dump --schema-only, see the "
        f"statements that begin with {format_list([repr(each) for each in statements])}."
    )
