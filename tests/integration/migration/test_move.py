"""`init --from` by logical replication: each trap is handled, or refused before it does harm.

One source server and one node serve all tests. Those of a class are the stages of one move, and run
in order.
"""

import contextlib
import difflib
import re
from dataclasses import replace

import pg8000.native
import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.hosts.loopback import free_port
from tests.integration.migration.moves import (
    LEFT_ON_SOURCE,
    ORDERS,
    Move,
    new_database,
    source_server,
)
from tests.integration.plain_server import NAME, PASSWORD
from tests.integration.problems import run_in_shell, wait_for_problems, wait_until_cleared
from tests.integration.real_cluster import ONE_NODE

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


@pytest.fixture(scope="module")
def server():
    with source_server() as made:
        yield made


@pytest.fixture(scope="module")
def node(shapes):
    with shapes.fresh(ONE_NODE) as made:
        yield made


def test_obstacles_are_listed_together_with_the_statements_that_help(node, server):
    move = new_database(node, server)
    move.there(f"""{NOT_REPLICABLE}
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE TRIGGER again BEFORE UPDATE ON orders EXECUTE FUNCTION suppress_redundant_updates_trigger();
ALTER TABLE orders ENABLE ALWAYS TRIGGER again""")
    server.sql("ALTER ROLE app NOREPLICATION")
    try:
        said = move.run("--follow", "--trust-owners", "--schema=public", "--schema=pubic", check=3)
        for text in ("BYPASSRLS", "again on public.orders", "no schema", "public.moods"):
            assert text in said
        assert server.sql(LEFT_ON_SOURCE, move.name) == ""
        statements = re.findall("the source(?: now)?: (.*)", said)
        assert ('ALTER ROLE "app" REPLICATION' in statements, len(statements)) == (True, 6)
        server.sql(";".join((*statements, "DROP TABLE moods; ALTER ROLE app BYPASSRLS")), move.name)
        move.run("--follow", "--trust-owners", "--dry-run")
    finally:
        server.sql("ALTER ROLE app REPLICATION NOBYPASSRLS")


class TestMoveOfTwoDatabases:
    """`shop` has TRAPS and takes writes, and `old` has AFTER_THE_ROWS."""

    @pytest.fixture(scope="class")
    @classmethod
    def shop(cls, node, server):
        (made := new_database(node, server)).there(TRAPS)
        return made

    @pytest.fixture(scope="class")
    @classmethod
    def old(cls, node, server):
        (made := new_database(node, server)).there(AFTER_THE_ROWS)
        return made

    @pytest.fixture(scope="class")
    @classmethod
    def acknowledged(cls, shop):
        with shop.writing() as rows:
            yield rows

    @pytest.fixture(scope="class")
    @classmethod
    def taken_over(cls, node, server, shop, old, acknowledged):
        """Change both databases and run the remedy of `status`; return what they must contain."""
        shop.there(CHANGES)
        server.sql("CREATE ROLE newcomer")
        tools = f"export PGHOST=/tmp PGPORT={server.port} PGUSER=boss; createdb stock"
        copy = f"pg_dump -Fc {old.name} | pg_restore -e -d stock && pg_dump stock && dropdb stock"
        expected = {shop: shop.there(CONTENTS)}
        expected[old] = docker("exec", NAME, "sh", "-c", f"{tools} && {copy}")
        problems = wait_for_problems(node, "move-following", 2)
        assert ["The source retains" in each["message"] for each in problems] == [True, True]
        run_in_shell(problems[0]["remedy"])
        return expected

    def test_a_dry_run_names_the_unreplicated_tables_and_leaves_the_source_alone(self, shop):
        assert "public.keyless" in shop.run("--follow", "--dry-run")
        assert shop.there(LEFT_ON_SOURCE) == ""

    def test_the_rehearsal_names_a_view_that_cannot_be_populated(self, old):
        assert '"public"."top" in' in old.run("--follow")

    def test_the_first_copy_is_a_dump_and_the_password_stays_out_of_logs(self, node):
        logs = node.said()
        assert PASSWORD not in logs
        assert PASSWORD.replace(" ", "%20") not in logs + str(node.status())
        # PostgreSQL's own first copy would fill tables that have their indexes already.
        assert "table synchronization worker" not in logs

    def test_the_rehearsal_after_a_further_copy_compares_all_rows(self, shop, old, acknowledged):
        old.here("UPDATE orders SET n = -1 WHERE id = 3")
        assert f"Rows of {old.name} differ from the source's" in shop.run("--follow", check=1)
        old.here("UPDATE orders SET n = 3 WHERE id = 3")

    def test_only_tables_with_a_usable_key_are_published(self, shop):
        published = shop.there(
            "SELECT tablename FROM pg_publication_tables WHERE pubname !~ 'truncate' ORDER BY 1"
        )
        assert published.splitlines() == ['Odd "name" é', "orders", "part", "whole"]

    def test_the_copy_is_closed_to_clients_and_destroy_mentions_the_move(self, node, shop):
        as_app = ("psql", shop.name, "--user", "app", "-c", "DELETE FROM orders")
        assert "closed until pgha move.finish" in node.inv(*as_app, check=None).stderr
        assert "move.cancel" in node.inv("destroy", "--dry-run").stdout

    def test_a_uri_that_names_one_database_does_not_end_the_move(self, shop, old):
        for flag in ("--abandon", "--take-over"):
            assert f"which includes {old.name}" in shop.run(flag, "--yes", check=3)

    def test_a_view_that_cannot_be_refreshed_fails_the_take_over_with_a_remedy(self, node, old):
        old.there(f"{LATE_ROWS}; INSERT INTO events VALUES (7)")
        said = node.inv("move.finish", check=1).stderr
        for text in ('"public"."ratios"', f"database {old.name} on", "division by zero"):
            assert text in said
        assert "status" not in said
        old.there(re.search("REFRESH MATERIALIZED VIEW .* WITH NO DATA", said)[0])

    def test_a_take_over_under_writes_brings_everything_that_is_not_replicated(
        self, shop, acknowledged, taken_over
    ):
        shop.assert_has(acknowledged)
        assert shop.here(CONTENTS) == taken_over[shop]
        assert int(shop.here("INSERT INTO orders DEFAULT VALUES RETURNING id")) > max(acknowledged)
        analyzed = "SELECT count(*) FROM pg_stats WHERE tablename IN ('orders', 'parts')"
        assert shop.here(analyzed) == "3"
        assert shop.here("SELECT rolname FROM pg_roles WHERE rolname = 'newcomer'") == "newcomer"

    def test_a_move_gives_what_pg_dump_and_pg_restore_give(self, node, old, taken_over):
        words = (node.container("node-0"), "pg_dump", f"-p{node.settings.pgport}", old.name)
        own = re.compile(r"--|\\(un)?restrict|.*PUBLICATION pgha_move")
        ours, stock = (
            sorted(line for line in each.splitlines() if line and not own.match(line))
            for each in (docker("exec", "-upostgres", *words), taken_over[old])
        )
        assert [*difflib.unified_diff(ours, stock, n=0)] == []

    def test_clients_are_admitted_only_here_and_nothing_of_the_move_remains(
        self, node, server, shop, old, taken_over
    ):
        assert (shop.is_open_there(), old.is_open_there()) == (False, False)
        text = f"\\connect {shop.name}\nSELECT n FROM orders WHERE id = 5"
        assert node.client.psql(text, user="app", password=PASSWORD) == "5"
        assert shop.here("TABLE pg_subscription") == ""
        assert "already taken over" in shop.run("--take-over")
        server.sql(f"ALTER DATABASE {shop.name} ALLOW_CONNECTIONS true")
        assert shop.there(LEFT_ON_SOURCE) == ""
        assert node.status()["problems"] == []


class TestMoveWithSetbacks:
    """The table has forced row security, and the role `reports` also uses the database."""

    @pytest.fixture(scope="class")
    @classmethod
    def move(cls, node, server):
        server.sql(f"ALTER ROLE app BYPASSRLS; CREATE ROLE reports LOGIN PASSWORD '{PASSWORD}'")
        made = new_database(node, server)
        made.there("ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        assert "set the passwords of reports" in made.run("--follow")
        return made

    def test_a_lost_slot_is_reported_and_the_remedy_copies_again(self, node, move):
        move.here("ALTER SUBSCRIPTION pgha_move DISABLE")
        drop = """SELECT pg_drop_replication_slot(slot_name), 1
        FROM pg_replication_slots WHERE NOT active"""
        wait_until(lambda: move.there(drop), timeout_s=30, what="the slot is dropped")
        move.there("INSERT INTO orders VALUES (0, 0)")
        (problem,) = wait_for_problems(node, "move-failing")
        run_in_shell(problem["remedy"])
        assert move.here("SELECT count(*) FROM orders") == "1001"

    def test_ddl_on_the_source_is_reported_and_refused_until_it_has_run_here(self, node, move):
        ddl = "ALTER TABLE orders ADD note text; CREATE TABLE late (id int PRIMARY KEY);"
        move.there(f"{ddl} INSERT INTO orders VALUES (-1, 0, 'new'); INSERT INTO late VALUES (1)")
        assert "differs from the source" in move.run("--take-over", "--yes", check=3)
        assert move.is_open_there()
        (drift,) = wait_for_problems(node, "move-drift")
        assert "CREATE TABLE public.late" in drift["message"]
        (failing,) = wait_for_problems(node, "move-failing")
        assert 'missing replicated column: "note"' in failing["message"]
        move.here(f"SET ROLE app; {ddl}")

    def test_clients_that_could_not_be_stopped_or_not_log_in_refuse_the_take_over(self, node, move):
        assert "cannot log in" in move.run("--take-over", check=3)
        with move.connect("reports"):
            assert "pg_signal_backend" in move.run("--take-over", "--yes", check=3)
            move.server.sql("GRANT pg_signal_backend TO app")
            assert "has no password here" in move.run("--take-over", "--yes", check=3)
        node.inv("user.password", "reports", "secret")
        move.there("BEGIN; INSERT INTO orders VALUES (-2, 0); PREPARE TRANSACTION 'open'")
        assert "prepared transaction open" in move.run("--take-over", check=3)
        move.there("COMMIT PREPARED 'open'")

    def test_a_take_over_that_times_out_reopens_the_source(self, move):
        with move.stalled_take_over() as said:
            pass
        assert "serves its clients as before" in said[0]
        assert move.is_open_there()

    def test_replication_has_resumed_since_the_ddl_ran_here(self, node, move):
        wait_until_cleared(node, "move-drift")
        assert move.here("SELECT id, note FROM orders WHERE id < 0 ORDER BY 1") == "-2|\n-1|new"

    def test_rows_that_differ_are_found_under_writes_and_the_advice_repairs_them(self, move):
        move.here("UPDATE orders SET n = -1 WHERE id = 3")
        with move.writing() as acknowledged:
            said = move.run("--take-over", check=3)
            move.there(re.search("run on the source: (.*?;)", said)[1])
            # The take-over ends this session, so that closing it may fail.
            with contextlib.suppress(pg8000.Error), move.connect("reports"):
                move.run("--take-over")
        move.assert_has(acknowledged)
        assert move.here("SELECT n FROM orders WHERE id = 3; TABLE late") == "3\n1"


def test_clients_do_not_wait_for_unreplicated_tables_that_have_not_changed(node, server):
    move = new_database(node, server)
    move.there("CREATE TABLE keyless AS SELECT 1")
    move.run("--follow")
    copies = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'keyless'"
    before = int(move.here(copies))
    move.run("--take-over", "--yes")
    # The one copy is made while the source is still open.
    assert int(move.here(copies)) == before + 1


def test_one_schema_of_an_idle_latin1_database_moves_and_then_gets_an_extension(node, server):
    move = Move(node, server, "latin")
    server.sql("CREATE DATABASE latin OWNER app ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    table = 'kept.U&"t\\00e9"'
    move.there(f"{ORDERS} CREATE SCHEMA kept; CREATE TABLE {table} (id int PRIMARY KEY)")
    move.run("--follow", "--schema", "kept")
    move.there(f"INSERT INTO {table} VALUES (7)")
    assert "only the schemas kept" in move.run("--follow", check=3)
    said = move.run("--take-over", "--yes")
    assert ("closed as a whole" in said, "and no other schema" in said) == (True, True)
    assert move.here(f"TABLE {table}") == "7"
    node.inv("db.create", "latin", "--extension", "vector")
    assert move.here("SELECT '[1]'::public.vector") == "[1]"


@pytest.mark.parametrize("round_robin", [0, 1])
def test_a_transaction_pooler_is_refused_and_its_application_is_unharmed(node, server, round_robin):
    direct, port = new_database(node, server), free_port()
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
    pooled = Move(node, replace(server, port=port), direct.name)
    # PgBouncer becomes a daemon before it listens.
    is_ready = ("exec", NAME, "pg_isready", f"-h{server.address}", f"-p{port}", f"-d{direct.name}")
    wait_until(
        lambda: "accepting" in docker(*is_ready, check=False), timeout_s=30, what="it listens"
    )
    with pooled.connect() as application:
        for command in ("init", "setup"):
            done = node.inv(command, *pooled.words[1:], "--dry-run", check=3)
            assert "direct address" in done.stderr
        assert [application.run("SELECT count(*) FROM orders") for _ in range(9)] == [[[1000]]] * 9
    docker("exec", NAME, "pkill", "-9", "pgbouncer")


def test_abandoning_leaves_nothing_on_the_source_even_if_the_cluster_is_down(node, server):
    move = new_database(node, server)
    move.run("--follow")
    assert move.there(LEFT_ON_SOURCE) != ""
    node.inv("stop")
    move.run("--abandon")
    assert move.there(LEFT_ON_SOURCE) == ""
    node.inv("start")
    move.run("--abandon")
    assert move.here("TABLE pg_subscription") == ""
    assert node.status()["problems"] == []
    assert "not following" in node.inv("move.cancel").stderr
