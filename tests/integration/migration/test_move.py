"""`init --from` by logical replication: each trap is handled, or refused before it does harm."""

import contextlib
import difflib
import re
import signal
import threading
from dataclasses import replace

import pg8000.native
import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.hosts.loopback import free_port
from tests.integration.migration.moves import ORDERS, Move, new_database
from tests.integration.plain_server import NAME, PASSWORD, plain_server
from tests.integration.problems import run_in_shell, wait_for_problems, wait_until_cleared
from tests.integration.real_cluster import RealCluster

TRAPS = """CREATE TABLE keyless (n int); INSERT INTO keyless VALUES (1), (1), (2);
CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE, n int); INSERT INTO deferred VALUES (1, 1);
CREATE TABLE documents (body json); ALTER TABLE documents REPLICA IDENTITY FULL;
INSERT INTO documents VALUES ('{"a": 1}');
CREATE TABLE derived (n int, twice int GENERATED ALWAYS AS (2 * n) STORED);
ALTER TABLE derived REPLICA IDENTITY FULL; INSERT INTO derived VALUES (1);
CREATE TABLE whole (n int, word varchar(9), f float8); ALTER TABLE whole REPLICA IDENTITY FULL;
INSERT INTO whole VALUES (1, 'a', 0.1);
CREATE TABLE "Odd ""name"" é" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, at timestamptz);
CREATE TABLE lines ("order" int REFERENCES orders ON DELETE CASCADE, f float8);
CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY HASH (id);
CREATE TABLE part PARTITION OF parts FOR VALUES WITH (MODULUS 1, REMAINDER 0);
CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM keyless;
CREATE SEQUENCE unused;
SELECT lo_from_bytea(101, 'old'), lo_from_bytea(102, 'gone');
"""
CHANGES = """UPDATE keyless SET n = n + 1; INSERT INTO keyless VALUES (9);
UPDATE deferred SET n = 2;
UPDATE documents SET body = '[]'; UPDATE derived SET n = 4; UPDATE whole SET f = 1.0 / 3;
INSERT INTO "Odd ""name"" é" (at) VALUES (now()); INSERT INTO parts VALUES (1);
INSERT INTO lines SELECT min(id), 0.1 + 0.2::float8 FROM orders; INSERT INTO cache VALUES (1);
REFRESH MATERIALIZED VIEW totals; SELECT setval('unused', 7, false);
SELECT lo_put(101, 0, 'new'), lo_unlink(102), lo_from_bytea(103, 'late');
GRANT SELECT ON LARGE OBJECT 103 TO PUBLIC;
"""
CONTENTS = """SET TIME ZONE 0; SELECT * FROM keyless ORDER BY 1; TABLE deferred; TABLE documents;
TABLE derived; TABLE whole; TABLE "Odd ""name"" é"; TABLE lines; TABLE parts; TABLE cache;
TABLE totals; SELECT last_value, is_called FROM unused;
SELECT oid, lomowner::regrole, lomacl, lo_get(oid) FROM pg_largeobject_metadata ORDER BY 1;
"""
LEFT_ON_SOURCE = (
    "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication"
)


@pytest.fixture(scope="module")
def server():
    with plain_server() as made:
        made.sql(f"CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}'")
        yield made


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    made = RealCluster("moved", tmp_path_factory.mktemp("moved"))
    yield made
    made.tear_down()


@pytest.fixture
def move(nodes, server):
    made = new_database(nodes, server)
    yield made
    server.sql("ALTER ROLE app REPLICATION NOBYPASSRLS")
    made.run("--abandon", check=None)


def test_a_take_over_under_writes_brings_everything_that_is_not_replicated(move):
    move.there(TRAPS)
    assert "public.keyless" in move.run("--follow", "--dry-run")
    assert move.there(LEFT_ON_SOURCE) == ""
    with move.writing() as acknowledged:
        move.run("--follow")
        published = move.there(
            "SELECT tablename FROM pg_publication_tables WHERE pubname !~ 'truncate' ORDER BY 1"
        )
        assert published.splitlines() == ['Odd "name" é', "orders", "part", "whole"]
        move.there(CHANGES)
        move.server.sql("CREATE ROLE newcomer")
        expected = move.there(CONTENTS)
        as_app = ("psql", move.name, "--user", "app", "-c", "DELETE FROM orders")
        assert "closed until pgha move.finish" in move.cluster.inv(*as_app, check=None).stderr
        (problem,) = wait_for_problems(move.cluster, "move-following")
        assert "The source retains" in problem["message"]
        run_in_shell(problem["remedy"])
    move.assert_has(acknowledged)
    assert move.here(CONTENTS) == expected
    assert int(move.here("INSERT INTO orders DEFAULT VALUES RETURNING id")) > max(acknowledged)
    assert move.here("SELECT count(*) FROM pg_stats WHERE tablename IN ('orders', 'parts')") == "3"
    assert move.here("SELECT rolname FROM pg_roles WHERE rolname = 'newcomer'") == "newcomer"
    assert move.here("TABLE pg_subscription") == ""
    assert not move.is_open_there()
    move.cluster.client.start()
    text = f"\\connect {move.name}\nSELECT n FROM orders WHERE id = 5"
    assert move.cluster.client.psql(text, user="app", password=PASSWORD) == "5"
    assert "already taken over" in move.run("--take-over")
    assert "already taken over" in move.run("--abandon", check=3)
    move.server.sql(f"ALTER DATABASE {move.name} ALLOW_CONNECTIONS true")
    assert move.there(LEFT_ON_SOURCE) == ""
    assert move.cluster.status()["problems"] == []


# Each of these depends on pg_restore's order: tables, then rows, then everything else.
AFTER_THE_ROWS = """CREATE TABLE log (n int); CREATE TABLE old_log () INHERITS (log);
CREATE TABLE keyed (id int PRIMARY KEY, n int, place int UNIQUE DEFERRABLE, during int4range,
  EXCLUDE USING gist (during WITH &&) DEFERRABLE);
CREATE TABLE events (n int) PARTITION BY RANGE (n); CREATE TABLE early PARTITION OF events DEFAULT;
CREATE UNLOGGED TABLE cache (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int,
  twice int GENERATED ALWAYS AS (2 * n) STORED);
INSERT INTO log VALUES (-1), (-1); INSERT INTO old_log VALUES (-2); INSERT INTO events VALUES (-3);
INSERT INTO cache (n) VALUES (-4); CREATE TABLE bare (); INSERT INTO bare DEFAULT VALUES;
INSERT INTO keyed VALUES (1, -5, 1, '[1,2)'), (2, 2, 2, '[2,3)'), (3, 3, 3, '[3,4)');
SELECT format('ALTER TABLE %s ADD CONSTRAINT positive CHECK (n > 0) NOT VALID', t),
  format('ALTER TABLE %s ADD FOREIGN KEY (n) REFERENCES orders NOT VALID', replace(t, 'events',
    'early')) FROM unnest('{log,keyed,events,cache}'::text[]) t \\gexec
COMMENT ON CONSTRAINT positive ON log IS 'since May';
CREATE RULE keep AS ON DELETE TO log DO INSTEAD NOTHING; ALTER TABLE log ENABLE ALWAYS RULE keep;
CREATE RULE wipe AS ON DELETE TO cache DO ALSO DELETE FROM keyed;
ALTER TABLE cache ENABLE REPLICA RULE wipe;
ALTER TABLE log ENABLE ROW LEVEL SECURITY; CREATE POLICY nobody ON log USING (false);
CREATE INDEX ON log (abs(n)); CREATE PUBLICATION everything FOR TABLE log, bare;
CREATE MATERIALIZED VIEW base AS TABLE log; CREATE VIEW middle AS TABLE base;
CREATE MATERIALIZED VIEW top AS TABLE middle; REFRESH MATERIALIZED VIEW base WITH NO DATA;
CREATE MATERIALIZED VIEW ratios AS SELECT 1 / (n - 7) AS ratio FROM events;
SELECT lo_create(201), lo_put(201, 17000000, 'end'); COMMENT ON LARGE OBJECT 201 IS 'a scan';
\\set ON_ERROR_STOP 0
CREATE UNIQUE INDEX CONCURRENTLY invalid ON log (n);
\\set ON_ERROR_STOP 1
RESET ROLE; CREATE FUNCTION frozen() RETURNS event_trigger LANGUAGE plpgsql
  AS $$BEGIN RAISE 'frozen'; END$$;
CREATE EVENT TRIGGER frozen ON ddl_command_start WHEN TAG IN ('ALTER TABLE')
  EXECUTE FUNCTION frozen(); ALTER EVENT TRIGGER frozen ENABLE ALWAYS;
"""
LATE_ROWS = """INSERT INTO log VALUES (1); INSERT INTO old_log VALUES (2);
UPDATE keyed SET place = 5 - place, during = int4range(5 - place, 6 - place) WHERE id > 1;
INSERT INTO cache (n) VALUES (4); INSERT INTO bare DEFAULT VALUES; SELECT lo_put(201, 17000000, 'E')
"""


def test_a_move_gives_what_pg_dump_and_pg_restore_give(move):
    move.there(AFTER_THE_ROWS)
    assert '"public"."top" in' in move.run("--follow")
    move.there(f"{LATE_ROWS}; INSERT INTO events VALUES (7)")
    said = move.run("--take-over", check=1)
    for text in ('"public"."ratios"', f"database {move.name} on", "division by zero"):
        assert text in said
    assert "status" not in said
    move.there(re.search("REFRESH MATERIALIZED VIEW .* WITH NO DATA", said)[0])
    tools = f"export PGHOST=/tmp PGPORT={move.server.port} PGUSER=boss; createdb stock"
    restore = f"pg_dump -Fc {move.name} | pg_restore -e -d stock && pg_dump stock && dropdb stock"
    expected = docker("exec", NAME, "sh", "-c", f"{tools} && {restore}")
    move.run("--take-over")
    primary = move.cluster.container(move.cluster.status()["primary"])
    port = f"-p{move.cluster.settings.pgport}"
    found = docker("exec", "-upostgres", primary, "pg_dump", port, move.name)
    own = re.compile(r"--|\\(un)?restrict|.*PUBLICATION pgha_move")
    ours, stock = (
        sorted(line for line in each.splitlines() if line and not own.match(line))
        for each in (found, expected)
    )
    assert [*difflib.unified_diff(ours, stock, n=0)] == []


NOT_REPLICABLE = """CREATE DOMAIN amount AS int; CREATE TABLE bills (id int PRIMARY KEY, n amount);
INSERT INTO bills VALUES (1, 1); ALTER DOMAIN amount ADD CHECK (VALUE > 0) NOT VALID;
CREATE TABLE allowed (n int); INSERT INTO allowed VALUES (1);
CREATE FUNCTION listed(int) RETURNS bool IMMUTABLE RETURN $1 IN (SELECT n FROM allowed);
CREATE FUNCTION fits(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql SET search_path = public
  AS 'BEGIN RETURN listed($1); END';
CREATE FUNCTION small(int) RETURNS bool IMMUTABLE RETURN $1 < 9;
ALTER TABLE bills ADD CHECK (fits(n)), ADD CHECK (small(id)); CREATE INDEX ON bills (listed(id));
CREATE TRIGGER again BEFORE UPDATE ON bills EXECUTE FUNCTION suppress_redundant_updates_trigger();
ALTER TABLE bills ENABLE REPLICA TRIGGER again;
CREATE TYPE mood AS ENUM ('good'); CREATE TABLE moods (m mood) PARTITION BY HASH (m);
"""


def test_what_could_stop_replication_is_refused_with_the_statements_that_help(move):
    move.there(NOT_REPLICABLE)
    said = move.run("--follow", "--trust-owners", check=3)
    assert "public.moods" in said
    statements = re.findall("the source(?: now)?: (.*)", said)
    assert len(statements) == 4
    move.there(";".join((*statements, "DROP TABLE moods")))
    move.run("--follow", "--trust-owners", "--dry-run")


def test_the_rehearsal_compares_the_rows(move):
    move.run("--follow")
    move.here("DELETE FROM orders WHERE id = 3")
    assert "differ from the source's" in move.run("--follow", check=1)


def test_no_row_is_lost_if_the_primary_is_killed_and_the_source_restarts(move):
    with move.writing() as acknowledged:
        move.run("--follow")
        assert move.here("SELECT subsynccommit FROM pg_subscription") == "on"
        move.cluster.kill(move.cluster.status()["primary"])
        move.server.restart()
        move.cluster.wait_for_verdict("degraded")
        move.cluster.inv("recovery")
        move.run("--take-over")
    move.assert_has(acknowledged)


def test_ddl_on_the_source_is_reported_and_refused_until_it_has_run_here(move):
    move.run("--follow")
    ddl = "ALTER TABLE orders ADD note text; CREATE TABLE late (id int PRIMARY KEY);"
    move.there(f"{ddl} INSERT INTO orders VALUES (0, 0, 'new'); INSERT INTO late VALUES (1)")
    (drift,) = wait_for_problems(move.cluster, "move-drift")
    assert "CREATE TABLE public.late" in drift["message"]
    (failing,) = wait_for_problems(move.cluster, "move-failing")
    assert 'missing replicated column: "note"' in failing["message"]
    assert "differs from the source" in move.run("--take-over", check=3)
    assert move.is_open_there()
    move.here(f"SET ROLE app; {ddl}")
    wait_until_cleared(move.cluster, "move-drift")
    # The source is idle from here on.
    move.run("--take-over")
    assert move.here("SELECT note FROM orders WHERE id = 0; TABLE late") == "new\n1"


def test_rows_that_differ_are_found_under_writes_and_the_advice_repairs_them(move):
    with move.writing() as acknowledged:
        move.run("--follow")
        move.here("UPDATE orders SET n = -1 WHERE id = 3")
        said = move.run("--take-over", check=3)
        move.there(said.partition("run on the source: ")[2].splitlines()[0].partition(" Noth")[0])
        move.run("--take-over")
    move.assert_has(acknowledged)
    assert move.here("SELECT n FROM orders WHERE id = 3") == "3"


def test_a_lost_slot_is_reported_and_the_remedy_copies_again(move):
    move.run("--follow")
    move.here("ALTER SUBSCRIPTION pgha_move DISABLE")
    drop = (
        "SELECT pg_drop_replication_slot(slot_name), 1 FROM pg_replication_slots WHERE NOT active"
    )
    wait_until(lambda: move.there(drop), timeout_s=30, what="the slot is dropped")
    move.there("INSERT INTO orders VALUES (0, 0)")
    (problem,) = wait_for_problems(move.cluster, "move-failing")
    run_in_shell(problem["remedy"])
    move.run("--take-over")
    assert move.here("SELECT count(*) FROM orders") == "1001"


def test_abandoning_leaves_nothing_on_the_source_even_if_the_cluster_is_down(move):
    for stopped in (False, True):
        move.run("--follow")
        assert move.there(LEFT_ON_SOURCE) != ""
        if stopped:
            move.cluster.inv("stop")
        move.run("--abandon")
        assert move.there(LEFT_ON_SOURCE) == ""
    move.cluster.inv("start")
    move.run("--abandon")
    assert move.here("TABLE pg_subscription") == ""
    assert move.cluster.status()["problems"] == []


def test_obstacles_are_listed_together_before_the_source_is_changed(move):
    move.there("""ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE TRIGGER again BEFORE UPDATE ON orders EXECUTE FUNCTION suppress_redundant_updates_trigger();
ALTER TABLE orders ENABLE ALWAYS TRIGGER again""")
    move.server.sql("ALTER ROLE app NOREPLICATION")
    said = move.run("--follow", "--schema", "public", "--schema", "pubic", check=3)
    for text in (
        "BYPASSRLS",
        "again on public.orders",
        'ALTER ROLE "app" REPLICATION',
        "no schema",
    ):
        assert text in said
    move.server.sql("ALTER ROLE app REPLICATION BYPASSRLS")
    assert move.there(LEFT_ON_SOURCE) == ""
    move.there("DROP TRIGGER again ON orders")
    move.run("--follow")
    move.there("INSERT INTO orders VALUES (0, 0)")
    move.run("--take-over")
    assert move.here("SELECT count(*) FROM orders") == "1001"


def test_clients_that_could_not_be_stopped_or_not_log_in_refuse_the_take_over(move):
    move.server.sql(f"CREATE ROLE reports LOGIN PASSWORD '{PASSWORD}'")
    assert "set the passwords of reports" in move.run("--follow")
    assert "cannot log in" in move.run("--take-over", check=3)
    with contextlib.suppress(pg8000.Error), move.connect("reports"):
        assert "pg_signal_backend" in move.run("--take-over", "--yes", check=3)
        move.server.sql("GRANT pg_signal_backend TO app")
        assert "has no password here" in move.run("--take-over", "--yes", check=3)
        move.cluster.inv("user.password", "reports", "secret")
        move.there("BEGIN; INSERT INTO orders VALUES (0, 0); PREPARE TRANSACTION 'open'")
        assert "prepared transaction open" in move.run("--take-over", check=3)
        move.there("COMMIT PREPARED 'open'")
        move.run("--take-over")
    assert move.here("SELECT count(*) FROM orders") == "1001"


@contextlib.contextmanager
def stalled_take_over(move):
    """Run a take-over that stalls after closing the source; yield a list that gets its output."""
    move.run("--follow")
    # The last copy of the large objects waits for this lock.
    hold = """DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_db_role_setting
 WHERE setconfig::text ~ 'closing') LOOP PERFORM pg_sleep(0.002); END LOOP;
LOCK pg_largeobject_metadata; PERFORM pg_sleep(120); END $$"""
    primary = move.cluster.container(move.cluster.status()["primary"])
    port = f"-p{move.cluster.settings.pgport}"
    docker("exec", "-d", "-u", "postgres", primary, "psql", port, move.name, "-c", hold)
    said = []
    command = threading.Thread(target=lambda: said.append(move.run("--take-over", check=None)))
    command.start()
    try:
        wait_until(lambda: not move.is_open_there(), timeout_s=120, what="the source is closed")
        yield said
    finally:
        command.join()
    move.here("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")


def test_a_take_over_that_times_out_reopens_the_source(move):
    with move.writing() as acknowledged:
        with stalled_take_over(move) as said:
            pass
        assert "serves its clients as before" in said[0]
        assert move.is_open_there()
        move.run("--take-over")
    move.assert_has(acknowledged)


def test_the_next_primary_reopens_the_source_if_the_old_one_dies_in_a_take_over(move):
    with move.writing() as acknowledged:
        with stalled_take_over(move):
            move.cluster.kill(move.cluster.status()["primary"])
            wait_until(move.is_open_there, timeout_s=120, what="the source is open again")
        move.cluster.inv("recovery")
        move.run("--take-over")
    move.assert_has(acknowledged)


def test_each_command_can_be_interrupted_and_run_again(move, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    words = (*move.words, "--password-file", str(tmp_path / "password"))
    with move.writing() as acknowledged:
        for flag, verb in (
            ("--follow", "take_roles"),
            ("--follow", "subscribe"),
            ("--abandon", "abandon_move"),
            ("--follow", "subscribe"),
        ):
            move.cluster.interrupt_with_signal(*words, flag, at=verb, by=signal.SIGKILL)
        move.run("--follow")
        for verb in ("prepare_move", "switch_move", "finish_move"):
            move.cluster.interrupt_with_signal(*words, "--take-over", at=verb, by=signal.SIGKILL)
            if not move.is_open_there():
                assert "is following" not in move.cluster.inv("status", check=None).stdout
        move.run("--take-over")
    move.assert_has(acknowledged)
    assert move.server.sql("TABLE pg_replication_slots") == ""


def test_the_first_copy_is_a_dump_and_the_password_stays_out_of_logs(move):
    move.run("--follow")
    assert PASSWORD not in move.cluster.said()
    assert PASSWORD.replace(" ", "%20") not in move.cluster.said() + str(move.cluster.status())
    # PostgreSQL's own first copy would fill tables that have their indexes already.
    assert "table synchronization worker" not in move.cluster.said()


def test_a_uri_that_names_one_database_does_not_end_the_move_of_two(move):
    other = new_database(move.cluster, move.server)
    for each in (move, other):
        each.run("--follow")
    assert "move.cancel" in move.cluster.inv("destroy", "--dry-run").stdout
    for flag in ("--abandon", "--take-over"):
        said = other.run(flag, "--yes", check=3)
        assert f"which includes {move.name}" in said
    run_in_shell(said.partition("→ ")[2].splitlines()[0] + " --yes")
    assert (move.is_open_there(), other.is_open_there()) == (False, False)


def test_one_schema_of_a_latin1_database_moves_and_then_gets_an_extension(nodes, server):
    move = Move(nodes, server, "latin")
    server.sql("CREATE DATABASE latin OWNER app ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    table = 'kept.U&"t\\00e9"'
    move.there(f"{ORDERS} CREATE SCHEMA kept; CREATE TABLE {table} (id int PRIMARY KEY)")
    move.run("--follow", "--schema", "kept")
    move.there(f"INSERT INTO {table} VALUES (7)")
    assert "only the schemas kept" in move.run("--follow", check=3)
    assert "closed as a whole" in move.run("--take-over", check=3)
    assert "and no other schema" in move.run("--take-over", "--yes")
    assert move.here(f"TABLE {table}") == "7"
    nodes.inv("db.create", "latin", "--extension", "vector")
    assert move.here("SELECT '[1]'::public.vector") == "[1]"


@pytest.mark.parametrize("round_robin", [0, 1])
def test_a_transaction_pooler_is_refused_and_its_application_is_unharmed(
    nodes, server, round_robin
):
    direct, port = new_database(nodes, server), free_port()
    config = f"""[databases]
* = host=/tmp port={server.port} user=app
[pgbouncer]
listen_addr = {server.address}
listen_port = {port}
auth_type = any
pool_mode = transaction
min_pool_size = 3
server_round_robin = {round_robin}
logfile = /tmp/{port}.log
pidfile = /tmp/{port}.pid
"""
    script = "cat > /tmp/pooler.ini && /usr/sbin/pgbouncer -d /tmp/pooler.ini"
    docker("exec", "-i", NAME, "sh", "-c", script, stdin=config)
    pooled = Move(nodes, replace(server, port=port), direct.name)
    # PgBouncer becomes a daemon before it listens.
    is_ready = ("exec", NAME, "pg_isready", f"-h{server.address}", f"-p{port}", f"-d{direct.name}")
    wait_until(
        lambda: "accepting" in docker(*is_ready, check=False), timeout_s=30, what="it listens"
    )
    with pooled.connect() as application:
        for command in ("init", "setup"):
            done = nodes.inv(command, *pooled.words[1:], "--dry-run", check=3)
            assert "direct address" in done.stderr
        assert [application.run("SELECT count(*) FROM orders") for _ in range(9)] == [[[1000]]] * 9
    docker("exec", NAME, "pkill", "-9", "pgbouncer")
