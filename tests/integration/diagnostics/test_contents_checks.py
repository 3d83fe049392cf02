"""Problems that applications cause in PostgreSQL are detected, and the printed advice works."""

import subprocess

import pytest

from pgha.protocol import paths
from pgha.waiting import wait_until
from tests.chaos.disks import SmallDisk
from tests.client.engine import docker
from tests.integration.problems import (
    WAITS_S,
    problems,
    run_in_shell,
    wait_for_problems,
    wait_until_cleared,
)
from tests.integration.queries import primary, psql
from tests.integration.real_cluster import RealCluster

DISK_MB = 2500
ODD = 'it\'s "ö"'
SPILL = """SELECT count(*)
FROM (SELECT n || repeat('x', 1900) FROM generate_series(1, 2e6) n ORDER BY 1) s"""


@pytest.fixture(scope="module")
def watched(tmp_path_factory):
    place = tmp_path_factory.mktemp("checks")
    more = {"POOLER_PORT": "6432", "BACKUP_REPO": str(place / "repository"), "MEMORY_MB": "1024"}
    cluster = RealCluster("checks", place, TEMP_FILE_LIMIT_PERCENT="20", **more)
    disk = SmallDisk(place / "volumes/master/postgresql/data", DISK_MB)
    try:
        cluster.inv("init")
        cluster.client.start()
        cluster.inv("backup")
        yield cluster
    finally:
        cluster.remove_containers(docker)
        disk.remove()
        cluster.tear_down()


@pytest.fixture
def shop(watched):
    """The cluster with its primary on the initial node, and a new database `shop`."""
    fresh = "DROP DATABASE IF EXISTS shop WITH (FORCE); CREATE DATABASE shop"
    psql(primary(watched.reset_to_healthy()), fresh, "postgres")
    return watched


def findings(cluster, check):
    found = cluster.inv("doctor", "--json", check=None).json["findings"]
    return [each for each in found if each["check"] == check and each["level"] != "fine"]


# --- plans


def test_locks_neither_hide_a_table_nor_block_a_switchover(shop):
    node = primary(shop)
    psql(node, "CREATE UNLOGGED TABLE baskets AS SELECT 1; CREATE DATABASE locked")
    for database, table in (("shop", "baskets"), ("locked", "pg_class")):
        session = f"BEGIN; LOCK {table}; SELECT pg_sleep(900)"
        docker("exec", "-d", "-u", "postgres", node, "psql", "-p", "5433", database, "-c", session)
    asleep = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    wait_until(lambda: psql(node, asleep) == "2", timeout_s=WAITS_S, what="both hold their locks")
    effects = shop.inv("failover", "--json").json["effects"]
    assert {each["code"]: each["objects"] for each in effects} == {
        "unlogged-tables": ["public.baskets in shop"],
        "uninspected": ["locked"],
    }
    psql(primary(shop), "DROP DATABASE locked")


# --- sequences and settings

SEQUENCES = """CREATE TABLE "or ders" (id serial); SELECT setval('"or ders_id_seq"', 2100000000);
CREATE TABLE visits (id smallint GENERATED ALWAYS AS IDENTITY);
SELECT setval('visits_id_seq', 32000);
CREATE TABLE users (id bigserial PRIMARY KEY);
CREATE TABLE authors (id bigint PRIMARY KEY REFERENCES users);
CREATE TABLE posts (author int REFERENCES authors);
SELECT setval('users_id_seq', 2100000000);
CREATE SEQUENCE down INCREMENT -1; SELECT setval('down', -2100000000);
CREATE TABLE parts (id int DEFAULT nextval('down'));
CREATE SEQUENCE small MAXVALUE 1000; SELECT setval('small', 990);
-- Not running out:
CREATE SEQUENCE round MAXVALUE 1000 CYCLE; SELECT setval('round', 990);
CREATE TABLE big (id bigserial, shard smallint); SELECT setval('big_id_seq', 2100000000);
ALTER TABLE big ALTER shard SET DEFAULT nextval('big_id_seq') % 16;
CREATE TABLE young (id serial); SELECT setval('young_id_seq', 1000000000);
"""


def test_exhausted_sequences_are_reported_and_the_printed_alter_resolves_them(shop):
    node, name = primary(shop), '"' + ODD.replace('"', '""') + '"'
    psql(node, f"CREATE DATABASE {name}")
    psql(node, SEQUENCES, ODD)
    names = {'public."or ders_id_seq"', "public.visits_id_seq", "public.users_id_seq"}
    names |= {"public.down", "public.small"}

    def named(found):
        return {each["message"].removeprefix("Sequence ").partition(" in ")[0] for each in found}

    assert named(findings(shop, "sequences")) == names
    warnings = wait_for_problems(shop, "sequence-low", len(names))
    assert named(warnings) == names
    for warning in warnings:
        run_in_shell(warning["remedy"])
    beyond = """SELECT setval(s::regclass, 3e9::int8) FROM unnest(ARRAY['"or ders_id_seq"',
      'visits_id_seq', 'users_id_seq', 'small']) s; SELECT setval('down', -3e9::int8);
    INSERT INTO "or ders" DEFAULT VALUES; INSERT INTO visits DEFAULT VALUES;
    INSERT INTO parts DEFAULT VALUES;
    WITH u AS (INSERT INTO users DEFAULT VALUES RETURNING id),
      a AS (INSERT INTO authors TABLE u) INSERT INTO posts TABLE u"""
    psql(node, beyond, ODD)
    wait_until_cleared(shop, "sequence-low")
    psql(node, f"DROP DATABASE {name}")


def test_advice_for_a_column_that_needs_more_than_alter_says_why(shop):
    script = """CREATE DOMAIN key int CHECK (VALUE > 0);
    CREATE SEQUENCE s; SELECT setval('s', 2e9::int);
    CREATE TABLE typed (id key DEFAULT nextval('s'));
    CREATE TABLE parted (id int DEFAULT nextval('s')) PARTITION BY HASH (id);
    CREATE TABLE shown (id numeric(9) DEFAULT nextval('s')); CREATE VIEW v AS TABLE shown"""
    psql(primary(shop), script)
    (finding,) = findings(shop, "sequences")
    assert "beyond 999,999,999" in finding["message"]
    for reason in ("its domain public.key", "the partition key", "the view public.v"):
        assert reason in finding["remedy"].removeprefix("write a migration, because ")


def test_advice_with_a_non_ascii_name_works_in_a_latin1_database(shop):
    psql(primary(shop), "CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    script = """CREATE TABLE größe (id serial); SELECT setval('größe_id_seq', 2e9::int)"""
    psql(primary(shop), f"SET client_encoding = UTF8;\n{script}", "latin")
    (finding,) = findings(shop, "sequences")
    run_in_shell(finding["remedy"])
    assert findings(shop, "sequences") == []
    psql(primary(shop), "DROP DATABASE latin")


def test_doctor_lists_settings_that_bypass_the_quorum_and_outdated_extensions(shop):
    script = """CREATE ROLE batch; ALTER ROLE batch SET synchronous_commit = off;
    ALTER ROLE batch IN DATABASE shop SET synchronous_commit = 'LOCAL';
    ALTER DATABASE shop SET synchronous_commit = remote_write;
    ALTER DATABASE postgres SET synchronous_commit = on;
    CREATE EXTENSION hstore VERSION '1.7'"""
    psql(primary(shop), script)
    found = findings(shop, "quorum")
    assert {each["message"].partition(" has ")[0] for each in found} == {
        *("Role batch", "Role batch in database shop", "Database shop")
    }
    (outdated,) = findings(shop, "extensions")
    for each in (*found, outdated):
        run_in_shell(each["remedy"])
    assert findings(shop, "quorum") + findings(shop, "extensions") == []


def test_a_subscription_that_cannot_reach_its_publisher_is_reported(shop):
    create = """CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p
    WITH (connect = false); ALTER SUBSCRIPTION feed ENABLE"""
    psql(primary(shop), create)
    try:
        (problem,) = wait_for_problems(shop, "subscription-failing")
        assert "feed in database shop" in problem["message"]
        assert "could not connect to the publisher" in run_in_shell(problem["remedy"])
    finally:
        drop = "ALTER SUBSCRIPTION feed DISABLE; ALTER SUBSCRIPTION feed SET (slot_name = NONE);"
        psql(primary(shop), f"{drop} DROP SUBSCRIPTION feed")
    wait_until_cleared(shop, "subscription-failing")


# --- missing files


def remove_data_files(cluster, node, what):
    """Remove a table's file, or the database's directory, from a node's disk."""
    # Autovacuum would log the table's pages, and replaying them would write the file again.
    create = "CREATE TABLE orders WITH (autovacuum_enabled = off)"
    psql(primary(cluster), f"{create} AS SELECT generate_series(1, 1000); CHECKPOINT")
    standby = cluster.container("node-1")
    arrived = "SELECT count(*) FROM orders; CHECKPOINT"
    wait_until(lambda: psql(standby, arrived, check=False), timeout_s=WAITS_S, what="replay")
    file = psql(standby, "SELECT pg_relation_filepath('orders')")
    path = file if what == "table" else file.rpartition("/")[0]
    docker("exec", cluster.container(node), "rm", "-r", f"{paths.DATA}/{path}")


@pytest.mark.parametrize(
    ("node", "what"), [("node-0", "database"), ("node-0", "table"), ("node-1", "table")]
)
def test_a_missing_file_fails_backups_and_verify_and_the_advice_repairs_it(shop, node, what):
    remove_data_files(shop, node, what)
    if node == "node-1":  # Fail over before the node's periodic check has noticed the missing file.
        assert "public.orders" in shop.inv("failover", check=3).stderr
    named = "table public.orders in database shop" if what == "table" else "database shop"
    assert f"{node} is missing files of {named}" in shop.inv("backup", check=1).stderr
    (problem,) = wait_for_problems(shop, "files-missing")
    assert (problem["node"], shop.status()["verdict"]) == (node, "degraded")
    assert named in shop.inv("verify", check=1).stderr
    shop.follow_advice()
    for name in ("node-0", "node-1"):
        assert psql(shop.container(name), "SELECT count(*) FROM orders") == "1000"
    shop.inv("backup")


def test_file_recreated_by_replay_is_reported_until_its_table_is_dropped(shop):
    """The standby is down while the file is missing, so no check ever sees it missing."""
    home = primary(shop)
    psql(home, "CREATE TABLE orders AS SELECT generate_series(1, 9000); CHECKPOINT")
    path = psql(home, "SELECT pg_relation_filepath('orders')")
    arrived = "SELECT count(*) FROM orders; CHECKPOINT"
    standby = shop.container("node-1")
    wait_until(lambda: psql(standby, arrived, check=False), timeout_s=WAITS_S, what="replay")
    docker("stop", standby)
    (shop.directory / "volumes/standby/postgresql/data/pgdata" / path).unlink()
    psql(home, "CHECKPOINT; INSERT INTO orders VALUES (0)")
    docker("start", standby)
    (problem,) = wait_for_problems(shop, "files-missing")
    assert f"public.orders in database shop ({path}" in problem["message"]
    assert "public.orders" in shop.inv("backup", check=1).stderr
    psql(home, "DROP TABLE orders")
    wait_until_cleared(shop, "files-missing")


def test_verify_finds_a_file_that_was_emptied(shop):
    home = primary(shop)
    psql(home, "CREATE TABLE orders AS SELECT generate_series(1, 9000); VACUUM orders; CHECKPOINT")
    psql(home, "CREATE TABLE drained AS TABLE orders; DELETE FROM drained; VACUUM drained")
    path = psql(home, "SELECT pg_relation_filepath('orders')")
    docker("exec", home, "truncate", "--size=0", f"{paths.DATA}/{path}")
    said = shop.inv("verify", "--node", "node-0", check=1).stderr
    assert ("public.orders" in said, "drained" in said) == (True, False)
    psql(home, "DROP TABLE orders")
    wait_until_cleared(shop, "files-missing")


def test_concurrent_migrations_cause_no_false_reports_of_missing_files(shop):
    churn = """CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE UNLOGGED TABLE u AS SELECT 1;
    TRUNCATE t RESTART IDENTITY; VACUUM FULL t; REINDEX TABLE t; DROP TABLE t, u;
    CREATE TABLE q AS SELECT generate_series(1, 900); DELETE FROM q; VACUUM q;
    INSERT INTO q SELECT generate_series(1, 900); DROP TABLE q; SELECT pg_sleep(0.05);"""
    loop = (
        f"until [ -e /tmp/calm ]; do echo '{churn}'; done | psql -qv ON_ERROR_STOP=1 -p 5433 shop"
    )
    node = primary(shop)
    with subprocess.Popen(docker.words("exec", "-u", "postgres", node, "sh", "-c", loop)) as ddl:
        try:
            for _ in range(3):
                shop.inv("backup")
                shop.inv("verify")
                assert problems(shop, "files-missing") == []
        finally:
            docker("exec", node, "sh", "-c", "touch /tmp/calm")
    assert ddl.returncode == 0


# --- one client's effect on the others


def start_spilling_query(node, before=""):
    words = ("exec", "-u", "postgres", node, "psql", "-p", "5433", "shop", "-c", before + SPILL)
    return subprocess.Popen(docker.words(*words), stderr=subprocess.PIPE, text=True)


def test_temporary_files_are_limited_by_the_size_of_the_disk(shop):
    assert psql(primary(shop), "SHOW temp_file_limit") == f"{DISK_MB // 5}MB"
    assert "exceeds" in start_spilling_query(primary(shop)).communicate()[1]
    assert findings(shop, "temp-files") == []


def test_sessions_that_together_would_fill_the_disk_are_terminated_and_writes_continue(shop):
    node = primary(shop)
    with shop.client.writing(door=False) as writing:
        readers = [start_spilling_query(node, "SET temp_file_limit = -1; ") for _ in range(3)]
        errors = [reader.communicate()[1] for reader in readers]
    assert all("terminating connection" in error for error in errors), errors
    assert writing.written.errors == {}
    assert wait_for_problems(shop, "temp-files")
    assert "terminated" in {each["event"] for each in shop.inv("history", "--json").json["events"]}


def pooler_conninfo(cluster, user="postgres"):
    return f"host={cluster.container('node-0')}-pooler port=6432 user={user} dbname=postgres"


@pytest.mark.parametrize(
    ("statement", "is_clean"),
    [
        (
            "SET default_transaction_read_only = on",
            "current_setting('transaction_read_only') = 'off'",
        ),
        ("SET search_path = ''", "current_schema IS NOT NULL"),
        ("SET ROLE pg_monitor", "current_user = session_user"),
        ("SELECT pg_advisory_lock(7)", "NOT EXISTS (SELECT FROM pg_locks WHERE objid = 7)"),
    ],
)
def test_session_state_at_the_pooler_is_discarded_while_its_connection_stays_busy(
    shop, statement, is_clean
):
    def ask(text):
        return docker(
            "exec", shop.client.name, "psql", "-XAtq", pooler_conninfo(shop), "-c", text
        ).strip()

    def leaked():
        ask(statement)
        return ask(f"SELECT {is_clean}") == "f"

    wait_until(leaked, timeout_s=WAITS_S, what="another client sees the state")
    # The timeout is far below PgBouncer's default lifetime of an hour, and the connection is never
    # idle for a minute.
    wait_until(lambda: ask(f"SELECT {is_clean}") == "t", timeout_s=WAITS_S, what="it is discarded")


def test_a_connected_client_outlives_its_server_connections_after_a_password_change(shop):
    shop.inv("user.create", "app", "--password-file", "-", stdin="the first one")
    shop.client.add_password("app", "the first one")
    psql(primary(shop), "GRANT CREATE ON SCHEMA public TO app", "postgres")
    logins = (
        "SELECT coalesce(max(backend_start), 'epoch') FROM pg_stat_activity WHERE usename = 'app'"
    )
    with shop.client.writing(uri=pooler_conninfo(shop, "app"), table="by_app") as writing:
        shop.inv("user.password", "app", "--password-file", "-", stdin="the second one")
        now = psql(primary(shop), "SELECT now()")
        renewed = f"SELECT ({logins}) > '{now}'"
        wait_until(lambda: psql(primary(shop), renewed) == "t", timeout_s=WAITS_S, what="a login")
    assert writing.written.errors == {}
