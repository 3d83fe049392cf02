"""Tests the undo of many transactions that are interleaved with other writes.

Usage: `python3 -m tests.undo.loops FIRST LAST`

The expected result comes from a snapshot after every transaction, not from the WAL.
"""

import csv
import json
import sys
from itertools import groupby, pairwise

from tests.undo.oracle import OWNER, SNAPSHOT, psql_session
from tests.undo.scenarios import Story
from tests.undo.single import main

SWAP = """CREATE TEMP TABLE x ON COMMIT DROP AS
SELECT n, email FROM customers WHERE n IN ({0}, {0} + 1);
UPDATE customers SET email = NULL WHERE n IN (SELECT n FROM x);
UPDATE customers c SET email = coalesce((SELECT email FROM x WHERE x.n <> c.n), x.email)
FROM x WHERE x.n = c.n;"""


class Loop(Story):
    """A scenario whose accident consists of many transactions.

    target: the table and the action that select the accident; None if it needs a list of IDs.
    """

    def __post_init__(self):
        super().__post_init__()
        self.triggers = self.triggers and "off"
        self.target = (None, ("customers", "deleted"), None, ("items", "deleted"))[self.seed % 4]
        self.length = (1, 200, 3, 40, 200, 12, 90, 2)[self.seed % 8]
        # full_page_writes=off simulates the time right after a promotion, when a page's first
        # change may have no page image.
        self.settings = {"full_page_writes": "off" if self.seed % 3 == 1 else "on"}
        self.name, self._new = f"{self.length} transactions", iter(range(1000, 9000))

    def random_condition(self):
        """Return a condition on few rows, so that the accident and other writers often collide."""
        return f"n % 30 = {self.random.randrange(8)}"

    def accident_sql(self, number):
        pick, some = self.random.choice, self.random_condition()
        if self.target:
            table = self.target[0]
            return f"DELETE FROM {table} WHERE n = (SELECT {pick(['min', 'max'])}(n) FROM {table});"
        if self.length == 1:  # The statements below may match no row, which is nothing to undo.
            return f"UPDATE {pick(['orders', 'notes', 'items', 'keyless'])} SET v = 100;"
        table = pick(["orders", "notes", "items", "keyless"])
        return pick(
            [
                self.update(table),
                f"UPDATE {table} SET v = {number + 100} WHERE {some};",
                f"SAVEPOINT s; UPDATE {table} SET v = v + 1 WHERE {some}; RELEASE s;",
                f"DELETE FROM {table} WHERE n = (SELECT max(n) FROM {table} WHERE {some});",
                f"DELETE FROM notes WHERE n > 999; {self._insert('notes')}",
                SWAP.format(self.random.randint(1, 5)),
            ]
        )

    def _insert(self, table):
        n = next(self._new)
        return self.insert(table, n, n, **{"notes": {"id": "n"}, "items": {"part": "0"}}[table])

    def ordinary_write_sql(self):
        table, some = (
            self.random.choice(["orders", "notes", "items", "keyless"]),
            self.random_condition(),
        )
        copied = f"COPY notes (n, id) FROM stdin;\n{(n := next(self._new))}\t{n}\n\\.\n"
        return self.random.choice(
            [
                *[self.update(table)] * 3,
                f"UPDATE {table} SET w = w + 1 WHERE {some};",
                f"UPDATE {table} SET v = {self.random.randint(0, 1)} WHERE {some};",
                f"UPDATE {table} SET v = v WHERE {some};",
                f"UPDATE customers SET w = w + 1 WHERE {some};",
                f"DELETE FROM notes WHERE n = {self.random.randint(1, 60)};",
                self._insert(self.random.choice(["notes", "items"])),
                copied,
                f"BEGIN; {self.update(table)} DELETE FROM {table} WHERE {some}; ROLLBACK;",
                f"VACUUM {table};",
                self.random.choice(["CHECKPOINT;", f"CREATE INDEX ON {table} (w);"]),
            ]
        )

    def events(self):
        """Yield, for each transaction, whether it is part of the accident, and its SQL."""
        for number in range(self.length):
            yield True, self.accident_sql(number)
            for _ in range(self.random.choice([0, 0, 1, 2])):
                yield False, self.ordinary_write_sql()
        for _ in range(4):
            yield False, self.ordinary_write_sql()


def _without_xmin(row):
    return row and {column: value for column, value in row.items() if column != "xmin"}


def expected_row(writes, *, has_key, is_wider):
    """Return a row's expected values after the undo, and the columns with overwritten writes.

    writes: for each write, whether it is part of the accident, and the row before and after it.
    """
    restored, overwritten, row = {}, set(), None
    stretches = [(mine, [*each]) for mine, each in groupby(writes, lambda write: write[0])]
    for number, (mine, stretch) in enumerate(stretches, 1):
        old, row = _without_xmin(stretch[0][1]), _without_xmin(stretch[-1][2])
        for _, before, after in stretch if mine else ():
            if before and not after:
                return _without_xmin(before) | restored, overwritten
            for column in _without_xmin(before) or ():
                if before[column] != after[column]:
                    restored.setdefault(column, before[column])
        if not mine and old and row:
            is_last = number == len(stretches)
            if (old == row and not (is_last and is_wider)) or (is_last and not has_key):
                restored = {}
            restored = {c: v for c, v in restored.items() if old[c] == row[c]}
            overwritten |= {c for c, v in restored.items() if v != row[c]}
    return row and row | restored, overwritten & restored.keys()


def _run_transactions(story, world):
    """Run the scenario; return the accident's transaction IDs, and a snapshot after each commit."""
    xids = []
    with psql_session(world.psql()) as sql, psql_session(world.psql()) as other:
        sql(f"SET ROLE {OWNER}; {story.schema} RESET ROLE;")
        world.backup()
        # This insert commits after the accident has begun, so the restored server does not have its
        # TOAST values.
        other(f"BEGIN; {story.insert('notes', 9001, 9003, id='n')}")
        snapshots = [(False, json.loads(sql(SNAPSHOT)))]
        for number, (mine, text) in enumerate(story.events()):
            if not mine:
                sql(text)
            elif xid := sql(f"BEGIN; {text} SELECT pg_current_xact_id_if_assigned(); COMMIT;"):
                xids.append(int(xid))
            snapshots.append((mine, json.loads(sql(SNAPSHOT))))
            if number == 0:
                other("COMMIT;")
                snapshots.append((False, json.loads(sql(SNAPSHOT))))
    return xids, snapshots


def _select_accident(story, world, xids):
    """Return the `Selection` that a user would derive from the output of `changes`."""
    listed = world.listed(limit=1000)
    if not story.target:
        return world.selection(*sorted({*xids} & {each.xid for each in listed.transactions}))
    table, action = story.target
    if len(xids) < 10:
        return world.selection((xids[0], xids[-1]), table=table, action=action)
    (burst,) = (b for b in listed.bursts if (b.common.name, b.common.action) == story.target)
    assert (burst.count, burst.undoable) == (len(xids), True), burst
    return world.selection(table=table, action=action, since=burst.since, until=burst.until)


def play(story, world):
    xids, snapshots = _run_transactions(story, world)
    is_wider = story.random.random() < 0.3
    if is_wider:
        world.sql("ALTER TABLE orders ADD extra int")
    file, refusal = world.undo(_select_accident(story, world, xids), story.triggers)
    assert (refusal, world.past.restores) == ("", 1), refusal
    assert not world.apply(b"\\set list_conflicts on\n" + file), world.said
    named = {tuple(row[:3:2]) for row in csv.reader(world.said.splitlines(keepends=True))}
    with psql_session(world.psql()) as sql:
        result = json.loads(sql(SNAPSHOT))
        assert not world.apply(file), world.said
        assert json.loads(sql(SNAPSHOT)) == result, "the second run changed something"
    for table, rows in result.items():
        for n in {*rows, *(n for _, snapshot in snapshots for n in snapshot[table])}:
            pairs = ((b[0], a[1][table].get(n), b[1][table].get(n)) for a, b in pairwise(snapshots))
            writes = [each for each in pairs if each[1] != each[2]]
            kinds = {"has_key": table != "keyless", "is_wider": is_wider and table == "orders"}
            wanted, overwritten = expected_row(writes, **kinds)
            wanted = wanted if writes else _without_xmin(snapshots[0][1][table][n])
            found = _without_xmin(rows.get(n))
            assert (found and {c: found[c] for c in found if c != "extra"}) == wanted, (table, n)
            assert all((f"public.{table}", c) in named for c in overwritten), (table, n, named)
    return "exact"


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:]), kind=Loop, play=play))
