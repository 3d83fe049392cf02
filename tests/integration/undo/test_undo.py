"""Tests `db.dump --at`, `changes` and `undo` on a real cluster."""

import csv
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

import pytest

from pgha.settings.recommended import RECOMMENDED
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.completion import completes
from tests.extent import first_line, in_soak
from tests.integration.queries import psql
from tests.integration.real_cluster import RealCluster
from tests.undo.oracle import play
from tests.undo.scenarios import Story

SHOP = """CREATE TABLE orders (id int PRIMARY KEY) PARTITION BY HASH (id);
CREATE TABLE orders_0 PARTITION OF orders FOR VALUES WITH (MODULUS 1, REMAINDER 0);
CREATE TABLE order_items (id serial PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE);
CREATE INDEX ON order_items (order_id); INSERT INTO orders SELECT generate_series(1, 1203);
INSERT INTO order_items (order_id) SELECT n % 1203 + 1 FROM generate_series(1, 3110) n;"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    place = tmp_path_factory.mktemp("undo")
    made = RealCluster("undo", place, BACKUP_REPO=str(place / "repository"), BACKUP_KEY="k" * 40)
    made.set_postgres_settings(max_prepared_transactions="2", **RECOMMENDED)
    try:
        made.inv("init")
        made.inv("db.create", "shop")
        assert "inv backup" in made.inv("changes", "shop", check=3).stderr
        made.inv("backup")
        yield made
    finally:
        made.tear_down()


def run_psql(cluster, text, database="postgres"):
    return psql(cluster.container(cluster.status()["primary"]), text, database)


@pytest.fixture
def sql(cluster):
    """Return a function that runs SQL as the owner of an empty database `shop`."""
    primary = cluster.container(cluster.status()["primary"])
    again = "DROP DATABASE IF EXISTS shop WITH (FORCE); CREATE DATABASE shop OWNER shop"
    psql(primary, f"{again}; ALTER ROLE shop RESET ALL", "postgres")
    return lambda text: psql(primary, f"SET SESSION AUTHORIZATION shop; {text}")


def last_entry_and_command(cluster, directory, *flags):
    """Return the last entry that `changes` prints, and the command that it suggests.

    The command is changed to write its file to `directory`.
    """
    *_, entry, advice = cluster.inv("changes", "shop", *flags).stdout.splitlines()
    print(entry, advice, sep="\n")
    for name in (" undo-", " before-"):
        advice = advice.replace(name, f" {directory}/{name.strip()}")
    return entry, advice.removeprefix("  → ")


def leftover_helpers_and_files(cluster):
    helpers = docker("ps", "-aq", "--filter", f"label=io.pgha.helper={cluster.name}").split()
    return [*helpers, *cluster.directory.glob("volumes/*/postgresql/archive/rehearsal*")]


@first_line
@completes("changes undo")
def test_a_delete_is_found_and_undone_with_the_printed_commands(cluster, sql, tmp_path):
    sql(f"{SHOP} DELETE FROM orders; INSERT INTO orders VALUES (5000)")
    entry, advice = last_entry_and_command(cluster, tmp_path, "--since", "3h")
    assert entry.endswith("deleted 1,203 rows in orders, 3,110 in order_items")
    done = cluster.typed(advice)
    assert (done.code, "on node-2" in done.stderr, "!" in done.stderr) == (0, True, False), done
    assert sql("SELECT count(*) FROM orders") == "1"
    (file,) = tmp_path.glob("undo-*.sql")
    print(done.stderr, cluster.inv("psql", "shop", stdin=file.read_text()).stdout)
    assert sql("SELECT count(*) FROM orders; SELECT count(*) FROM order_items") == "1204\n3110"
    assert not leftover_helpers_and_files(cluster)


def undo_as_advised(cluster, directory, *flags):
    """Run the command that `changes` suggests last, then the undo script; return that entry."""
    entry, advice = last_entry_and_command(cluster, directory, *flags)
    done = cluster.typed(advice)
    assert done.code == 0, done
    file = max(directory.glob("undo-*.sql"), key=lambda each: each.stat().st_mtime)
    print(done.stderr, cluster.inv("psql", "shop", stdin=file.read_text()).stdout)
    return entry


def test_undo_restores_a_dropped_schema_and_partitioned_table_despite_a_prepared_lock(
    cluster, sql, tmp_path
):
    sql(f"{SHOP} CREATE SCHEMA north; CREATE TABLE north.t AS SELECT 1; CREATE TABLE other ()")
    sql("BEGIN; LOCK other; PREPARE TRANSACTION 'a'")
    sql("BEGIN; DROP TABLE orders CASCADE; DROP SCHEMA north CASCADE; COMMIT")
    sql("ROLLBACK PREPARED 'a'")
    entry, _ = last_entry_and_command(cluster, tmp_path, "--table", "orders")
    assert "orders" in entry.partition("dropped ")[2].partition(";")[0].split(", "), entry
    undo_as_advised(cluster, tmp_path)
    assert sql("TABLE north.t; SELECT count(*) FROM orders") == "1\n1203"
    assert sql("DELETE FROM orders; SELECT count(*) FROM order_items") == "0"


def test_changes_groups_a_delete_loop_into_one_entry_and_where_finds_a_single_row(
    cluster, sql, tmp_path
):
    sql(SHOP)
    run_psql(cluster, "CREATE DATABASE other")
    run_psql(cluster, "CREATE TABLE t AS SELECT generate_series(1, 1000)", "other")
    cluster.inv("backup")
    run_psql(cluster, "DELETE FROM t; VACUUM t; INSERT INTO t VALUES (1)", "other")
    delete = "DELETE FROM orders WHERE id = n; COMMIT; INSERT INTO orders VALUES (-n); COMMIT;"
    sql(f"DO $$BEGIN FOR n IN 1..137 LOOP {delete} END LOOP; END$$")

    flags = "--table", "orders", "--where", "id = 7"
    found = cluster.inv("changes", "shop", *flags, "--json").json["transactions"]
    assert [each.get("rows") for each in found] == [[{"before": {"id": "7"}, "after": None}]], found
    assert undo_as_advised(cluster, tmp_path, *flags) == "    id=7"
    assert sql("SELECT id FROM orders WHERE id BETWEEN 1 AND 137") == "7"
    assert "mean orders?" in cluster.inv("changes", "shop", "--table", "ordrs").stderr
    assert "does not exist" in cluster.inv("changes", "shop", *flags[:3], "di", check=2).stderr

    entry = undo_as_advised(cluster, tmp_path)
    assert entry.endswith("137 transactions  deleted 137 rows in orders, 410 in order_items")
    assert sql("SELECT count(*) FROM orders; SELECT count(*) FROM order_items") == "1340\n3110"


def test_a_dropped_database_is_recovered_with_the_dump_command_that_changes_suggests(
    cluster, sql, tmp_path
):
    sql(SHOP)
    run_psql(cluster, "DROP DATABASE shop")
    assert (done := cluster.typed(last_entry_and_command(cluster, tmp_path)[1])).code == 0, done
    cluster.inv("db.create", "shop")
    cluster.inv("db.load", "shop", str(next(tmp_path.glob("before-*.dump"))))
    assert sql("SELECT count(*) FROM orders") == "1203"


def test_dump_at_accepts_an_lsn_and_either_side_of_a_transaction(cluster, sql):
    first = sql("CREATE TABLE t (v text); INSERT INTO t VALUES ('kept') RETURNING xmin")
    time, lsn = run_psql(cluster, "SELECT now(), pg_create_restore_point('p')").split("|")
    second = sql("UPDATE t SET v = 'later' RETURNING xmin")
    dump = partial(cluster.inv, "db.dump", "shop", "--plain", "--table", "t", "--at")
    # tests/integration/backup dumps at a time and at `latest`, and restores to a restore point.
    for target in (lsn, f"xid:{first}", f"before:{second}", *in_soak(time, "point:p")):
        assert "\nkept\n" in dump(target).stdout, target
    assert "no matching tables" in dump("latest", "--table", "typo", check=1).stderr


def test_interrupted_dump_at_leaves_no_helper_container_or_files(cluster, tmp_path):
    def once_it_unpacks(process):
        data = partial(cluster.directory.glob, "volumes/*/*/archive/rehearsal*/volume/*/base")
        wait_until(lambda: any(data()), timeout_s=120, what="the backup is being unpacked")
        process.send_signal(signal.SIGINT)

    words = ("db.dump", "shop", str(tmp_path / "dump"), "--at", "latest")
    assert cluster.interrupted(*words, at="dump_at", by=once_it_unpacks).code == 1
    wait_until(
        lambda: not leftover_helpers_and_files(cluster),
        timeout_s=20,
        what="Docker has removed the helper",
    )
    assert not list(tmp_path.iterdir())


@first_line
@pytest.mark.parametrize("words", ["changes shop", "undo shop 1", "db.dump shop --at latest"])
def test_commands_that_read_backups_advise_setting_backup_repo_if_it_is_empty(cluster, words):
    said = cluster.inv(*words.split(), check=3, environ={"BACKUP_REPO": ""}).stderr
    assert "set BACKUP_REPO" in said


class ClusterBackend:
    """Runs the steps of `oracle.play` on a real cluster, with or without a failover."""

    def __init__(self, cluster, fails_over):
        self.cluster, self.fails_over = cluster, fails_over

    def psql(self):
        container = self.cluster.container(self.cluster.status()["primary"])
        return ("docker", "exec", "-iu", "postgres", container, "psql", "-p5433", "shop")

    def backup(self):
        """Take no backup: the fixture's backup predates the schema and the earlier failovers."""

    def meanwhile(self):
        if not self.fails_over:
            return
        old = self.cluster.wait_for_verdict("healthy")["primary"]
        self.cluster.kill(old)

        def has_failed_over():
            return self.cluster.status()["primary"] not in (None, old)

        wait_until(has_failed_over, timeout_s=120, what="a failover", pause_s=0.5)
        docker("start", self.cluster.container(old))
        self.cluster.wait_for_verdict("healthy")

    def changes(self, xid):
        listed = self.cluster.inv("changes", "shop", "--json", "--limit", "99").json["transactions"]
        (found,) = (each for each in listed if each["xid"] == xid)
        return {f"{each['action']} {each['name']}": each["rows"] for each in found["changes"]}

    def undo(self, xid, triggers):
        flags = ("--triggers", triggers) if triggers else ()
        done = self.cluster.inv("undo", "shop", str(xid), *flags, check=None)
        assert done.code == 0 or (done.code, done.stdout) == (3, ""), done
        assert done.code == 0 or f"--at before:{xid}" in done.stderr
        return done.stdout, done.stderr if done.code else ""

    def apply(self, file):
        done = self.cluster.inv("psql", "shop", stdin=file, check=None)
        return done.stderr if done.code else ""


@pytest.mark.parametrize("seed", [1002, *in_soak(990, 992, 993, 1015)])
def test_undo_of_a_random_accident_is_exact_after_a_failover(cluster, sql, seed):
    assert play(Story(seed), ClusterBackend(cluster, fails_over=True)) == "exact"


def test_undo_of_a_table_that_was_altered_since_is_refused_with_a_dump_as_advice(cluster, sql):
    assert play(Story(1007), ClusterBackend(cluster, fails_over=False)) == "refused"


def test_changes_reports_a_corrupt_wal_segment_as_a_gap(cluster):
    *_, file, _, _ = sorted(cluster.directory.glob("repository/archive/*/*/*/*.zst"))
    name, content = file.name[:24], file.read_bytes()
    # A node that still has the segment may repair the repository before `changes` reads it.
    for copy in (f"archive/{name}", f"data/pgdata/pg_wal/archive_status/{name}.done"):
        for found in cluster.directory.glob(f"volumes/*/postgresql/{copy}"):
            found.unlink()
    file.write_bytes(content[:100])
    try:
        assert cluster.inv("changes", "shop", "--json", check=1).json["gaps"] == [name]
    finally:
        file.write_bytes(content)


def test_undo_restores_only_one_database_and_writes_all_conflicts_to_a_new_csv_file(
    cluster, sql, tmp_path
):
    run_psql(cluster, "CREATE DATABASE large")
    large = "CREATE TABLE t AS SELECT repeat('x', 999) FROM generate_series(1, 1e5)"
    # Otherwise autovacuum logs the table's pages after the backup, and replay writes them.
    run_psql(cluster, f"{large}; VACUUM (FREEZE, ANALYZE) t; CHECKPOINT", "large")
    sql("CREATE TABLE t (id int PRIMARY KEY, v text)")
    sql("INSERT INTO t SELECT generate_series(1, 20000), 'a'")
    cluster.inv("backup")
    xid, sizes = sql("BEGIN; UPDATE t SET v = 'b'; SELECT pg_current_xact_id(); COMMIT"), []
    sql("UPDATE t SET v = E'c,\\n'")
    (tmp_path / "undo.conflicts.csv").write_text("notes")

    words = ("undo", "shop", xid, "--write", str(tmp_path / "undo.sql"), "--json")
    with ThreadPoolExecutor() as pool:
        undoing = pool.submit(cluster.inv, *words)
        while wait([undoing], timeout=0.1).not_done:
            places = cluster.directory.glob("volumes/*/*/archive/rehearsal*/volume/*/base")
            used = subprocess.run(("du", "-scm", "/dev/null", *places), capture_output=True)
            sizes.append(int(used.stdout.split()[-2]))
    conflicts = Path(undoing.result().json["conflicts"])
    # The database `large` has 110 MB, so it cannot have been restored.
    assert 20 < max(sizes) < 100
    with conflicts.open(newline="") as file:
        header, first, *others = csv.reader(file)
    assert header == ["table", "key", "column", "problem", "before", "after", "now"]
    assert (first, len(others)) == (["public.t", "(1)", "v", "changed", "a", "b", "c,\n"], 19999)
    assert (tmp_path / "undo.conflicts.csv").read_text() == "notes"
