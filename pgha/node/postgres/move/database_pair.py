"""One followed database on both servers: its replication, and the differences between the two."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from pgha.commands.source import Source
from pgha.commands.source_inspection import USER_RELATIONS, slot_name
from pgha.messages.shown import format_size
from pgha.node.errors import Failed, Refused
from pgha.node.postgres.migrate.compare import TABLE_HASH_QUERY, UNIFORM_OUTPUT
from pgha.node.postgres.migrate.programs import SILENT_S
from pgha.node.postgres.migrate.psql import explained
from pgha.node.postgres.move import publisher
from pgha.node.postgres.move.connection import Connection
from pgha.node.postgres.move.schemas import schema_drift
from pgha.node.postgres.move.subscribe import OWN_SUBSCRIPTION
from pgha.node.state import Node
from pgha.protocol.move import Move, MovedDatabase, describe_drift

# The subscriber has caught up once it confirms a new marker within CAUGHT_UP_S. It gets as long as
# it needs, provided that its lag shrinks within each STALLED_S.
CAUGHT_UP_S, STALLED_S = 1.0, 60.0
# A comparison makes the writers of a busy table wait for at most LOCK_S plus CAUGHT_UP_S.
LOCK_S, LOCK_ATTEMPTS = 1.5, 10

# A value that changes with any DDL, but not with TRUNCATE, VACUUM or temporary tables. Unlike
# pg_dump it needs no new connection, and takes milliseconds.
_OF_RELATIONS = (
    *(("attribute", "attrelid"), ("attrdef", "adrelid"), ("constraint", "conrelid")),
    *(("trigger", "tgrelid"), ("rewrite", "ev_class"), ("policy", "polrelid")),
    *(("sequence", "seqrelid"), ("inherits", "inhrelid"), ("publication_rel", "prrelid")),
)
_OF_SCHEMAS = (("proc", "pronamespace"), ("type", "typnamespace"), ("namespace", "oid"))
_OTHERS = """enum extension default_acl cast event_trigger foreign_server foreign_table opclass
statistic_ext ts_config_map ts_dict publication"""
CATALOG_STAMP = """(WITH schemas AS (SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_'),
relations AS (SELECT oid, (oid, relname, relnamespace, relowner, relpersistence, relreplident,
  relrowsecurity, relforcerowsecurity, relacl, reloptions)::text AS definition
  FROM pg_class WHERE relnamespace IN (TABLE schemas))
SELECT md5(string_agg(entry, ' ' ORDER BY entry COLLATE "C")) FROM (
 SELECT definition FROM relations UNION ALL {}) entries (entry))""".format(
    " UNION ALL ".join(
        (
            *(
                f"SELECT xmin::text FROM pg_{name} WHERE {key} IN (SELECT oid FROM relations)"
                for name, key in _OF_RELATIONS
            ),
            *(
                f"SELECT xmin::text FROM pg_{n} WHERE {k} IN (TABLE schemas)"
                for n, k in _OF_SCHEMAS
            ),
            *(f"SELECT xmin::text FROM pg_{n}" for n in _OTHERS.split()),
        )
    )
)
QUALIFIED_NAME = (
    "format('\"%s\".\"%s\"', replace(nspname, '\"', '\"\"'), replace(relname, '\"', '\"\"'))"
)


class DatabasePair(contextlib.ExitStack):
    """Open sessions to a followed database on the source and on this primary.

    Methods raise Failed.
    """

    def __init__(self, node: Node, source: Source, move: Move, database: MovedDatabase) -> None:
        super().__init__()
        self.database, self.name = database, database.name
        self._node, self._source, self._move = node, source.at(self.name), move
        self.slot = slot_name(node.cluster, self.name)
        with contextlib.ExitStack() as opened:
            self.there = opened.enter_context(Connection.to_source(self._source))
            self.here = opened.enter_context(Connection.to_local(node, self.name))
            self.push(opened.pop_all())

    def require_same_schema(self) -> None:
        """Raise Refused if DDL has run on only one of the servers."""
        if drift := schema_drift(self._node, self._source, self._move, self.database):
            message = f"{describe_drift(self.name, drift)} Make the same changes in the cluster."
            raise Refused("move", message)

    def catch_up(self) -> None:
        """Wait until the subscriber is less than CAUGHT_UP_S behind."""
        least, since = float("inf"), time.monotonic()
        while not publisher.wait_for_subscriber(self.there, self.slot, CAUGHT_UP_S):
            state = publisher.slot_state(self.there, self.slot)
            if state is None or state["lost"]:
                raise Failed("move", f"The source server has lost the slot of {self.name}.")
            if state["lag"] < least:
                least, since = state["lag"], time.monotonic()
            elif time.monotonic() - since > STALLED_S:
                behind = format_size(state["lag"])
                raise Failed(
                    "move",
                    f"{self.name} is {behind} behind, and is not catching up. If replication has "
                    "no error, run the command again when the source has fewer writes.",
                )

    def replicated_tables(self) -> dict[str, str]:
        """Return the tables whose changes arrive, each with the query that hashes its rows.

        A table that was dropped and created again on the source is no longer published.
        """
        names = self.there.value(f"""ARRAY(SELECT {QUALIFIED_NAME} {USER_RELATIONS}
 AND c.oid IN (SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
   WHERE pubname = '{self.slot}'))""")
        subscribed = self.here.value(f"""ARRAY(SELECT ARRAY[{QUALIFIED_NAME}, {TABLE_HASH_QUERY}]
 {USER_RELATIONS} AND c.oid IN (SELECT srrelid FROM pg_subscription_rel
   WHERE srsubstate = 'r' AND srsubid = (SELECT s.oid {OWN_SUBSCRIPTION})))""")
        published = set(names)
        return {name: query for name, query in subscribed if name in published}

    def differing_tables(self, too_busy: Callable[[str], None]) -> list[str]:
        """Compare the rows of the replicated tables, and tell `too_busy` of any that cannot be."""
        with (
            Connection.to_source(self._source) as there,
            Connection.to_local(self._node, self.name) as here,
            ThreadPoolExecutor(1) as beside,
        ):

            def is_same(query: str) -> bool:
                theirs = beside.submit(there.run, f"{query}; COMMIT;", SILENT_S)
                return here.run(f"{query}; COMMIT;", SILENT_S) == theirs.result()

            for each in (there, here):
                each.run(UNIFORM_OUTPUT)
            differing = []
            for table, query in self.replicated_tables().items():
                with explained(f"Could not compare {table}."):
                    if is_same(query):
                        continue
                    if self._take_common_snapshots(table, there, here):
                        differing += [] if is_same(query) else [table]
                    else:
                        too_busy(f"Cannot compare {table}: long transactions keep writing to it.")
            return differing

    def _take_common_snapshots(self, table: str, there: Connection, here: Connection) -> bool:
        """Begin a transaction on each server in which a table has had the same changes.

        A subscription cannot be stopped at a chosen position. So the table's writers wait while the
        subscriber catches up, and continue before its rows are read. Returns False if it fails.
        """
        begin = f"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM ONLY {table} LIMIT 0;"
        for _ in range(LOCK_ATTEMPTS):
            self.catch_up()
            with Connection.to_source(self._source) as lock:
                # The second timeout releases the lock if this node is cut off.
                limits = (
                    f"SET lock_timeout = {LOCK_S * 1000:.0f};"
                    f" SET idle_in_transaction_session_timeout = {5 * CAUGHT_UP_S * 1000:.0f};"
                )
                locking = f"{limits} BEGIN;\nLOCK ONLY {table} IN SHARE MODE;\n\\echo :ERROR"
                if lock.run(f"\\set ON_ERROR_STOP 0\n{locking}") != ["false"]:
                    continue
                if publisher.wait_for_subscriber(self.there, self.slot, CAUGHT_UP_S):
                    there.run(begin)
                    here.run(begin)
                    lock.run("\\set ON_ERROR_STOP 1\nCOMMIT;")
                    return True
        return False
