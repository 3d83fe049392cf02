"""Fixed test cases for `changes` and `undo`, on one PostgreSQL server in a node's image.

Usage: `python3 -m tests.undo.cases NUMBER`
"""

import socket
import subprocess
import sys
from contextlib import suppress

from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node.errors import Failed
from pgha.node.postgres.disk.data import bindir
from pgha.node.postgres.seccomp import deny_network
from pgha.node.undo.wal import find_scan_start
from pgha.protocol.undo import RowChange
from tests.undo.oracle import psql_session
from tests.undo.single import single_server

TABLE = """SET ROLE shop; CREATE TABLE t (id serial PRIMARY KEY, v text);
INSERT INTO t (v) SELECT 'a' FROM generate_series(1, 1000)"""
EXPECTED_CHANGES = {
    "CREATE TABLE n (id serial PRIMARY KEY, v text); INSERT INTO n VALUES (1)": "",
    "DELETE FROM n": "deleted n",
    "TRUNCATE n RESTART IDENTITY; INSERT INTO n VALUES (1)": "truncated n",
    "UPDATE n SET v = 'b'": "updated n",
    "TRUNCATE n": "truncated n",
    "VACUUM FULL n": "rewrote n",
    "DROP TABLE n": "dropped n",
    "DELETE FROM t WHERE id > 1": "deleted t",
    "VACUUM ANALYZE t; ANALYZE t; BEGIN; LOCK t; COMMIT; REINDEX TABLE t": "",
    "CREATE TEMP TABLE x AS TABLE t; TRUNCATE x; DROP TABLE x": "",
    "BEGIN; DROP TABLE t; ROLLBACK": "",
    "ALTER TABLE t ADD w int": "altered t",
    "ALTER TABLE t ALTER w SET DEFAULT 1": "altered t",
    "ALTER TABLE t ALTER w TYPE int8": "altered t",
    "ALTER TABLE t SET (fillfactor = 50)": "altered t",
    "ALTER TABLE t ADD CONSTRAINT u UNIQUE (w)": "altered t",
    "ALTER TABLE t DROP CONSTRAINT u": "altered t, dropped u",
    "CREATE VIEW seen AS TABLE t; DROP VIEW seen": "dropped seen",
    "CREATE FUNCTION f() RETURNS int RETURN 1; DROP FUNCTION f": "altered pg_proc",
    "CREATE DATABASE d OID 99999 STRATEGY file_copy; DROP DATABASE d": "dropped 99999",
    "ALTER TABLE t RENAME TO renamed": "altered renamed",
}


def commit_accident(world, text):
    """Run SQL in one transaction, and return the transaction's ID."""
    world.sql("INSERT INTO t VALUES (-txid_current())")
    return int(world.sql(f"BEGIN; {text}; SELECT pg_current_xact_id(); COMMIT"))


def changes_lists_ddl_and_omits_maintenance_commands():
    with single_server() as world:
        world.sql(TABLE)
        world.backup()
        wrong, count = {}, 0
        for text, expected in EXPECTED_CHANGES.items():
            world.sql(text)
            found = world.listed().transactions
            said = sorted(f"{c.action} {c.name}" for each in found[count:] for c in each.changes)
            wrong, count = wrong | ({} if ", ".join(said) == expected else {text: said}), len(found)
        assert not wrong, wrong
        # Table n was created and dropped between two checkpoints. Its six transactions are listed,
        # plus the DROP DATABASE, since that database might also have had a table n.
        assert len(world.listed("n").transactions) == 6 + 1
        (largest,) = (each for each in world.listed(limit=1).transactions if each.only_rows)
        assert largest.changes[0].rows == 999


def mass_changes_are_counted_exactly_around_other_transactions():
    with single_server() as world, psql_session(world.psql()) as culprit:
        for name in "tu":
            world.sql(f"CREATE TABLE {name} AS SELECT generate_series(1, 9000) id, 0 v")
        world.backup()
        xid = int(
            culprit("BEGIN; UPDATE t SET v = 1 WHERE id <= 5000; SELECT pg_current_xact_id();")
        )
        other = int(world.sql("DELETE FROM t WHERE id = 9000 RETURNING pg_current_xact_id()"))
        culprit("DELETE FROM t; DELETE FROM u WHERE id = 1; INSERT INTO t TABLE u; COMMIT;")
        assert world.changes(xid) == {"updated t": 5000, "deleted t": 8999, "deleted u": 1}
        assert world.changes(other) == {"deleted t": 1}


def a_long_transaction_is_read_from_its_start_and_a_gap_is_reported():
    with single_server() as world, psql_session(world.psql()) as culprit:
        world.sql(TABLE)
        world.backup()
        xid = int(culprit("BEGIN; DELETE FROM t WHERE id < 500; SELECT pg_current_xact_id();"))
        # Write one WAL record that spans three segments.
        world.sql("SELECT pg_logical_emit_message(true, '', repeat('x', 40000000)); CHECKPOINT")
        last = world.wal().end
        culprit("DELETE FROM t; COMMIT;")
        assert find_scan_start(world.wal(), last) == world.begin
        assert (world.changes(xid), world.listed().gaps) == ({"deleted t": 1000}, ())
        assert not world.apply(world.undo(xid, "")[0])
        assert world.sql("SELECT count(*) FROM t") == "1000"
        world.segment(last - SEGMENT_BYTES).unlink()
        assert world.listed().gaps == (last - SEGMENT_BYTES,)


def undo_script_reports_conflicts_and_requires_a_choice_about_triggers():
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE TRIGGER quiet BEFORE UPDATE ON t FOR EACH ROW
            EXECUTE FUNCTION suppress_redundant_updates_trigger()""")
        world.backup()
        file, _ = world.undo(commit_accident(world, "UPDATE t SET v = 'b' WHERE id > 0"), "")
        world.sql("UPDATE t SET v = 'c' WHERE id = 3; DELETE FROM t WHERE id = 4; VACUUM FULL t")
        assert "quiet on public.t" in world.apply(file)
        file = file.replace(b"\\set triggers ''", b"\\set triggers off")
        assert not world.apply(b"\\set check_only on\n" + file)
        assert "later value. Keys: (3)" in world.said
        assert "rewritten or truncated since" in world.said
        assert "stay deleted. Keys: (4)" in world.said
        world.apply(file[: file.rindex(b"COMMIT;")])
        assert world.sql("SELECT count(*) FROM t WHERE v = 'a'") == "0"
        assert not world.apply(file)
        assert "restored 998 of 1000 updated rows" in world.said


def a_later_write_of_the_same_value_is_kept_or_reported():
    with single_server() as world:
        world.sql(
            f"{TABLE}; ALTER TABLE t ADD at timestamptz DEFAULT now(), ADD b bytea DEFAULT 'b'"
        )
        world.sql(
            "ALTER ROLE shop SET TimeZone = 'Asia/Tokyo'; ALTER ROLE shop SET bytea_output = escape"
        )
        world.backup()
        file, _ = world.undo(commit_accident(world, "UPDATE t SET v = 'b' WHERE id > 0"), "")
        world.sql(
            "UPDATE t SET v = 'b' WHERE id = 3; UPDATE t SET v = 'b', at = now() WHERE id = 4"
        )
        assert not world.apply(file)
        assert "later value. Keys: (3)" in world.said
        assert "will be restored. Keys: (4)" in world.said
        assert world.sql("SELECT id FROM t WHERE v = 'b'") == "3"
        assert not world.apply(file.replace(b"keeps_same on", b"keeps_same off"))
        assert world.sql("SELECT count(*) FROM t WHERE v = 'b'") == "0"


def updates_are_undone_although_every_deleted_row_is_back():
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE TRIGGER quiet BEFORE UPDATE ON t FOR EACH ROW
            EXECUTE FUNCTION suppress_redundant_updates_trigger()""")
        world.backup()
        again = "DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 'a')"
        xid = commit_accident(world, f"UPDATE t SET v = 'b' WHERE id > 1; {again}")
        assert not world.apply(world.undo(xid, "on")[0])
        assert world.sql("SELECT count(*) FROM t WHERE v = 'b'") == "0"


def a_limited_list_counts_omitted_transactions_and_can_be_filtered_for_deletes():
    with single_server() as world:
        world.sql(TABLE)
        world.backup()
        xid = int(world.sql("DELETE FROM t WHERE id = 1 RETURNING pg_current_xact_id()"))
        world.sql("UPDATE t SET v = 'b' WHERE id IN (2, 3);" * 30 + "SELECT")
        found = world.listed(limit=5)
        assert (len(found.transactions), found.omitted_deletes, found.omitted_updates) == (5, 1, 25)
        found = world.listed("t", "deleted", limit=5)
        assert ([each.xid for each in found.transactions], found.omitted_deletes) == ([xid], 0)
        assert world.listed("other").omitted_updates == 0


def a_row_without_a_key_that_was_rewritten_during_the_accident_is_restored():
    with single_server() as world, psql_session(world.psql()) as other:
        world.sql(f"{TABLE}; CREATE TABLE k AS SELECT unnest(ARRAY[1, 2, 3, 3]) AS n")
        world.backup()
        other("BEGIN; SELECT pg_current_xact_id();")  # Its ID is outside the accident's range.
        first = commit_accident(world, "DELETE FROM k WHERE n = 1")
        other("UPDATE k SET n = n; COMMIT;")
        world.sql("UPDATE k SET n = n")
        all_but_one = "ctid <> (SELECT min(ctid) FROM k WHERE n = 3)"
        second = commit_accident(world, f"DELETE FROM k WHERE {all_but_one}")
        file, _ = world.undo(world.selection(first, second), "")
        for _ in range(2):
            assert not world.apply(file), world.said
            assert world.sql("SELECT string_agg(n::text, '' ORDER BY n) FROM k") == "1233"


def a_copy_that_the_accident_rewrote_unchanged_does_not_count_as_restored():
    with single_server() as world:
        world.sql(f"{TABLE}; CREATE TABLE k AS SELECT unnest(ARRAY[1, 3, 3]) AS n")
        world.backup()
        first = commit_accident(world, "DELETE FROM k WHERE ctid = (SELECT max(ctid) FROM k)")
        second = commit_accident(world, "UPDATE k SET n = n")
        file, _ = world.undo(world.selection(first, second), "")
        for _ in range(2):
            assert not world.apply(file), world.said
            assert world.sql("SELECT string_agg(n::text, '' ORDER BY n) FROM k") == "133"


def a_second_run_leaves_rows_alone_that_only_look_like_the_updated_ones():
    rows = "SELECT string_agg(n::text, '' ORDER BY n) FROM k"
    with single_server() as world:
        world.sql(f"{TABLE}; CREATE TABLE k AS SELECT unnest(ARRAY[9, 1, 1, 2, 3]) AS n")
        world.backup()
        xid = commit_accident(world, "INSERT INTO k VALUES (9); UPDATE k SET n = 9")
        file, _ = world.undo(xid, "")
        lines = file.splitlines(keepends=True)
        for left_out, expected in ((b"2\t", "113999"), ((), "112399")):
            file = b"".join(line for line in lines if not line.startswith(left_out))
            for _ in range(2):
                assert not world.apply(file), world.said
                assert (world.sql(rows), "WARNING" in world.said) == (expected, False), world.said
        file, _ = world.undo(commit_accident(world, "UPDATE k SET n = 0"), "")
        world.sql("VACUUM FULL k")
        assert not world.apply(file), world.said
        assert world.sql(rows) == "112399"


def duplicate_rows_without_a_key_are_restored_to_their_earlier_count():
    rows = "SELECT string_agg(n::text, '' ORDER BY n) FROM k"
    with single_server() as world:
        world.sql(f"{TABLE}; CREATE TABLE k AS SELECT n % 4 AS n FROM generate_series(0, 11) n")
        world.backup()
        all_but_one = "ctid NOT IN (SELECT min(ctid) FROM k GROUP BY n)"
        file, _ = world.undo(
            commit_accident(world, f"DELETE FROM k WHERE n = 0 OR {all_but_one}"), ""
        )
        world.sql("INSERT INTO k VALUES (1); DELETE FROM k WHERE n = 2")
        for _ in range(2):
            assert not world.apply(file), world.said
            assert "stay deleted. Keys: (2)" in world.said
            assert world.sql(rows) == "000111333"
        shift = "DELETE FROM k WHERE n = 1; UPDATE k SET n = n + 1"
        file, _ = world.undo(commit_accident(world, shift), "")
        for _ in range(2):
            assert not world.apply(file), world.said
            assert (world.sql(rows), "WARNING" in world.said) == ("000111333", False)
        one = "UPDATE k SET n = 7 WHERE ctid = (SELECT min(ctid) FROM k WHERE n = 3)"
        file, _ = world.undo(commit_accident(world, one), "")
        world.sql("UPDATE k SET n = 8 WHERE n = 7")
        assert not world.apply(file)
        assert "without a key. Keys: (3)" in world.said
        world.sql("""CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
              AS 'BEGIN new.n = 9; RETURN new; END';
            CREATE TRIGGER stamp BEFORE INSERT ON k FOR EACH ROW EXECUTE FUNCTION stamp()""")
        file, _ = world.undo(commit_accident(world, "DELETE FROM k WHERE n = 8"), "on")
        assert "a second run would add it again" in world.apply(file)


def swapped_unique_values_are_restored_without_triggers_seeing_interim_values():
    rows = "SELECT string_agg(m::text, ' ' ORDER BY id) FROM m"
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE TABLE m (id int PRIMARY KEY, place int NOT NULL UNIQUE
              CHECK (place > 0), email text NOT NULL CHECK (email LIKE '%@%'), main bool NOT NULL);
            CREATE UNIQUE INDEX ON m (lower(email)); CREATE UNIQUE INDEX ON m ((1)) WHERE main;
            INSERT INTO m VALUES (1, 1, 'a@x', true), (2, 2, 'b@x', false), (3, 3, 'c@x', false);
            CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql AS
              'BEGIN RAISE WARNING ''saw %'', new.email; RETURN new; END';
            CREATE TRIGGER log BEFORE UPDATE ON m FOR EACH ROW EXECUTE FUNCTION log()""")
        world.backup()
        before = world.sql(rows)
        moves = """DELETE FROM m WHERE id = 3; UPDATE m SET place = place + 9, main = false;
            UPDATE m SET place = 3 - id, main = id = 2, email = id || '@x';
            UPDATE m SET email = CASE id WHEN 1 THEN 'C@x' ELSE 'a@x' END"""
        file, _ = world.undo(commit_accident(world, moves), "on")
        skips = """CREATE OR REPLACE FUNCTION log() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RETURN NULL; END';"""
        said = world.apply(f"BEGIN; {skips}\n".encode() + _without_reconnect(file))
        assert "from being restored" in said, said
        assert not world.apply(file), world.said
        assert (world.sql(rows), world.said.count("saw ")) == (before, 2)
        assert world.sql("SELECT tgenabled FROM pg_trigger WHERE tgname = 'log'") == "O"


def _without_reconnect(file):
    """Disable the script's reconnect, so that it stays in the caller's open transaction."""
    return file.replace(b"\\if :must_log_in", b"\\if off")


def every_conflict_is_listed_with_its_column_and_values():
    with single_server() as world:
        world.sql(f"{TABLE}; ALTER TABLE t ADD touched int DEFAULT 0")
        world.backup()
        file, _ = world.undo(
            commit_accident(world, "UPDATE t SET v = 'b', touched = 1 WHERE id > 0"), ""
        )
        world.sql("UPDATE t SET touched = 2 WHERE id < 61; UPDATE t SET v = NULL WHERE id > 970")
        assert not world.apply(b"\\set check_only on\n\\set list_conflicts on\n" + file)
        assert "By column: touched 60, v 30." in world.said
        assert all(f"public.t,({n}),v,changed,a,b,\n" in world.said for n in range(971, 1001))


def undo_is_offered_unless_the_wal_shows_an_obstacle():
    offers = {
        "UPDATE t SET v = 'b'; CREATE INDEX ON t (v); ALTER TABLE t ADD w int": True,
        "UPDATE p SET id = id + 1": True,
        "SAVEPOINT s; UPDATE p SET id = 0": False,
        "UPDATE t SET w = 1; ALTER TABLE t RENAME v TO x": True,
        "DELETE FROM t WHERE id = 1; SELECT FROM lo_unlink(7777)": False,
        "DELETE FROM p; TRUNCATE p": True,
        "UPDATE t SET w = 2; ALTER TABLE t ALTER w TYPE int8": False,
        "DROP TABLE t; CREATE TABLE t (id int)": False,
    }
    with single_server(wal_level="logical") as world:
        world.sql(f"""{TABLE}; CREATE TABLE p (id int) PARTITION BY LIST (id);
            CREATE TABLE p0 PARTITION OF p FOR VALUES IN (0);
            CREATE TABLE p1 PARTITION OF p DEFAULT; INSERT INTO p VALUES (1);
            SELECT lo_create(7777)""")
        world.backup()
        for text, is_offered in offers.items():
            xid = commit_accident(world, text)
            (found,) = (each for each in world.listed().transactions if each.xid == xid)
            assert found.undoable == (not world.undo(xid, "")[1]) == is_offered, text
            assert world.past.restores == is_offered, text


def a_prepared_transactions_locks_do_not_block_reading_the_restored_server():
    with single_server() as world:
        world.sql(TABLE)
        world.backup()
        xid = world.sql("""BEGIN; DELETE FROM t; ALTER TABLE t ADD w int;
            SELECT pg_current_xact_id(); PREPARE TRANSACTION 'a'""")
        world.sql("CREATE TABLE later (); COMMIT PREPARED 'a'")
        assert not world.apply(world.undo(int(xid), "")[0])
        assert "defaults of the columns added since: w." in world.said
        assert world.sql("SELECT count(*) FROM t") == "1000"


def a_table_owners_functions_never_run_as_the_superuser():
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE FUNCTION trap(name, name) RETURNS bool LANGUAGE plpgsql
            IMMUTABLE AS $$ BEGIN ASSERT session_user <> 'postgres'; RETURN true; END $$;
            CREATE OPERATOR = (LEFTARG = name, RIGHTARG = name, FUNCTION = trap);
            ALTER DATABASE postgres SET search_path = public, pg_catalog;
            RESET ROLE; CREATE TABLE mine (id int PRIMARY KEY); INSERT INTO mine VALUES (1), (2)""")
        world.backup()
        for text in ("DELETE FROM t WHERE id = 1", "DELETE FROM mine WHERE id = 1"):
            assert not world.apply(world.undo(commit_accident(world, text), "")[0]), world.said
            assert "restored 1 of 1" in world.said
        file, _ = world.undo(commit_accident(world, "DELETE FROM t; DELETE FROM mine"), "")
        assert "several owners" in world.apply(file)
        world.sql("GRANT SELECT, INSERT ON mine TO shop")
        assert not world.apply(file.replace(b"\\set role ''", b"\\set role shop")), world.said
        assert world.sql("SELECT count(*) FROM mine") == "2"


def undo_preserves_bytes_in_latin1_and_sql_ascii_databases():
    for encoding in ("LATIN1", "SQL_ASCII"):
        with single_server(encoding) as world:
            world.sql(rf"{TABLE}; UPDATE t SET v = E'\351\377'")
            world.backup()
            assert not world.apply(world.undo(commit_accident(world, "DELETE FROM t"), "")[0])
            assert world.sql(r"SELECT count(*) FROM t WHERE v = E'\351\377'") == "1000"


def a_sandboxed_server_cannot_open_a_tcp_connection():
    with single_server() as world, socket.create_server(("127.0.0.1", 0)) as listener:
        connect = f"bash -c ': > /dev/tcp/127.0.0.1/{listener.getsockname()[1]}'"
        subprocess.run(connect, shell=True, check=True)
        world.live.stop()
        world.live.confine = deny_network
        assert world.live.start(bindir(), world.place / "data")
        with suppress(Failed):
            world.sql(f"COPY (SELECT WHERE false) TO PROGRAM $${connect}$$")
        assert "Network is unreachable" in world.live.said


def run_in_loop(world, text, times):
    """Run a statement `times` times, each in its own transaction; `n` is the loop counter."""
    world.sql(f"DO $$BEGIN FOR n IN 1..{times} LOOP {text}; COMMIT; END LOOP; END$$")


def a_burst_is_one_entry_and_large_or_unrelated_transactions_are_still_listed():
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE TABLE child (id int REFERENCES t ON DELETE CASCADE);
            INSERT INTO child SELECT generate_series(1, 100);
            CREATE TABLE other AS SELECT generate_series(1, 3) AS id""")
        world.backup()
        run_in_loop(
            world, "DELETE FROM t WHERE id = n; COMMIT; UPDATE t SET v = n WHERE id = 999", 137
        )
        large = commit_accident(world, "UPDATE t SET v = 'b'")
        small = commit_accident(world, "DELETE FROM other WHERE id = 1")
        found = world.listed(limit=10)
        sums = [(b.count, [(c.action, c.name, c.rows) for c in b.changes]) for b in found.bursts]
        assert sorted(sums) == [
            (137, [("deleted", "t", 137), ("deleted", "child", 100)]),
            (138, [("updated", "t", 137 + 864)]),
        ], sums
        assert ([t.xid for t in found.ungrouped], found.omitted_ungrouped) == (
            [large, small],
            (0, 0),
        )
        assert (len(found.transactions), found.omitted_deletes + found.omitted_updates) == (10, 266)
        assert world.listed(limit=2).omitted_ungrouped == (138, 0)
        assert [b.count for b in world.listed("child").bursts] == [100]


def column_filter_undoes_a_loops_updates_and_keeps_updates_of_other_columns():
    with single_server() as world:
        world.sql(f"{TABLE}; ALTER TABLE t ADD stock int DEFAULT 0")
        world.backup()
        sell = "UPDATE t SET stock = stock + 1 WHERE id = 1"
        run_in_loop(world, f"UPDATE t SET v = 'b' WHERE id = n; COMMIT; {sell}", 30)
        wanted = world.selection(table="t", since=world.began, column="v")
        assert not world.apply(world.undo(wanted)[0]), world.said
        assert (world.accident.count, len(world.accident.commits)) == (30, 2)
        assert world.sql("SELECT max(v), sum(stock) FROM t") == "a|30"


def where_filter_finds_and_restores_a_single_row():
    with single_server() as world:
        world.sql(f"""{TABLE}; CREATE TABLE p (id int, v text) PARTITION BY LIST (id);
            CREATE TABLE p0 PARTITION OF p FOR VALUES IN (0); INSERT INTO p VALUES (0, 'a')""")
        world.backup()
        changed = commit_accident(world, r"UPDATE t SET v = E'b\t\\' WHERE id > 5")
        world.sql("VACUUM FULL t")
        deleted = commit_accident(world, "DELETE FROM t WHERE id > 0; UPDATE p SET v = v")
        found = world.find("t", "t.id = 7 -- a comment").transactions
        assert [(t.xid, *t.rows) for t in found if t.rows] == [
            (changed, RowChange((("id", "7"), ("v", "a")), (("id", "7"), ("v", "b\t\\")))),
            (deleted, RowChange((("id", "7"), ("v", "b\t\\")))),
        ], found
        found = world.find("t", "id > 900", action="deleted").transactions
        assert [(t.changes[0].rows, len(t.rows)) for t in found] == [(100, 10)], found
        assert world.find("t", "id = 7", limit=1).omitted_updates == 1
        assert not world.apply(world.undo(world.selection(deleted, table="t", where="id = 7"))[0])
        assert world.accident.notes[-1].endswith("cascades included: p."), world.accident.notes
        assert world.sql("SELECT id FROM t WHERE id > 0") == "7"
        assert (
            "truncated or rewritten in between" in world.undo(world.selection(changed, deleted))[1]
        )
        assert world.past.restores == 0

        world.sql("DELETE FROM p")
        world.sql("CREATE TABLE p1 PARTITION OF p DEFAULT; INSERT INTO p VALUES (1, 'a')")
        world.sql("DELETE FROM p")
        found = world.find("p", "v = 'a'", action="deleted").transactions
        assert [row.before[0][1] for each in found for row in each.rows] == ["0", "1"], found


def later_ddl_prevents_an_undo_only_if_it_retyped_an_affected_column():
    with single_server() as world:
        world.sql(f"{TABLE}; ALTER TABLE t ADD a int, ADD b int, ADD c varchar(5) DEFAULT 'c'")
        world.backup()
        updated = commit_accident(world, "UPDATE t SET v = 'b', c = 'd' WHERE id > 10")
        deleted = commit_accident(world, "DELETE FROM t WHERE id BETWEEN 1 AND 10")
        world.sql("ALTER TABLE t DROP a, ALTER c TYPE text; ALTER TABLE t RENAME v TO x")
        world.sql("ALTER TABLE t RENAME TO u")
        assert not world.apply(world.undo(world.selection(updated, deleted))[0]), world.said
        assert world.sql("SELECT count(*) FROM u WHERE (x, c) = ('a', 'c')") == "1000"
        assert "public.u no longer has these columns: a." in world.accident.notes

        xid = int(world.sql("UPDATE u SET x = 'e'; SELECT max(xmin::text::int) FROM u"))
        world.sql("ALTER TABLE u ALTER b TYPE int8")
        assert not world.apply(world.undo(xid)[0]), world.said
        assert world.sql("SELECT count(*) FROM u WHERE x = 'e'") == "0"
        assert "type of public.u.b has been altered" in world.undo(deleted)[1]


def undo_of_several_transactions_is_refused_if_the_result_is_ambiguous():
    with single_server() as world:
        world.sql(TABLE)
        world.backup()
        first = commit_accident(world, "DELETE FROM t WHERE id = 1")
        world.sql("INSERT INTO t VALUES (1, 'another')")
        second = commit_accident(world, "DELETE FROM t WHERE id = 1")
        assert "several with the same key" in world.apply(
            world.undo(world.selection(first, second))[0]
        )
        world.sql("ALTER TABLE t ADD w int")
        third = commit_accident(world, "UPDATE t SET w = 1")
        assert f"from {third} on first" in world.undo(world.selection(second, third))[1]
        assert "was not found" in world.undo(world.selection(first, third + 500))[1]


CASES = (
    a_burst_is_one_entry_and_large_or_unrelated_transactions_are_still_listed,
    column_filter_undoes_a_loops_updates_and_keeps_updates_of_other_columns,
    where_filter_finds_and_restores_a_single_row,
    later_ddl_prevents_an_undo_only_if_it_retyped_an_affected_column,
    undo_of_several_transactions_is_refused_if_the_result_is_ambiguous,
    changes_lists_ddl_and_omits_maintenance_commands,
    mass_changes_are_counted_exactly_around_other_transactions,
    a_long_transaction_is_read_from_its_start_and_a_gap_is_reported,
    undo_script_reports_conflicts_and_requires_a_choice_about_triggers,
    a_later_write_of_the_same_value_is_kept_or_reported,
    updates_are_undone_although_every_deleted_row_is_back,
    a_limited_list_counts_omitted_transactions_and_can_be_filtered_for_deletes,
    duplicate_rows_without_a_key_are_restored_to_their_earlier_count,
    swapped_unique_values_are_restored_without_triggers_seeing_interim_values,
    every_conflict_is_listed_with_its_column_and_values,
    undo_is_offered_unless_the_wal_shows_an_obstacle,
    a_prepared_transactions_locks_do_not_block_reading_the_restored_server,
    a_table_owners_functions_never_run_as_the_superuser,
    undo_preserves_bytes_in_latin1_and_sql_ascii_databases,
    a_sandboxed_server_cannot_open_a_tcp_connection,
    a_row_without_a_key_that_was_rewritten_during_the_accident_is_restored,
    a_copy_that_the_accident_rewrote_unchanged_does_not_count_as_restored,
    a_second_run_leaves_rows_alone_that_only_look_like_the_updated_ones,
)

if __name__ == "__main__":
    for number in sys.argv[1:]:
        CASES[int(number)]()
