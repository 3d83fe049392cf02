"""`init --from` copies everything by pg_dump, or reports what it skipped and exits with 1."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator

import pytest

from tests.integration.image import IMAGE
from tests.integration.plain_server import OTHER_VERSIONS, PASSWORD, PlainServer, plain_server
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import RealCluster

# This script works on PostgreSQL 9.5 and later.
CONTENT = """CREATE ROLE readers; CREATE ROLE "Mc; Coy" LOGIN PASSWORD 'w' CONNECTION LIMIT 9;
CREATE ROLE postgres SUPERUSER;
GRANT readers TO "Mc; Coy" WITH ADMIN OPTION; GRANT readers TO postgres;
COMMENT ON ROLE readers IS E'two lines\\nCREATE ROLE postgres;';
ALTER ROLE readers SET search_path = "a b", public;
ALTER ROLE ALL SET work_mem = '7MB';
CREATE DATABASE model IS_TEMPLATE true;
CREATE DATABASE empty OWNER readers CONNECTION LIMIT 5;
CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C';
CREATE DATABASE "the shop's" OWNER "Mc; Coy";
REVOKE CONNECT ON DATABASE postgres FROM PUBLIC;
ALTER DATABASE postgres SET timezone = 'JST-9';
ALTER ROLE readers IN DATABASE postgres SET work_mem = '3MB';
CREATE TABLE words AS SELECT unnest(ARRAY['B', 'a', 'C']) AS word;
\\connect model
CREATE TABLE c AS SELECT generate_series(1, 200) AS n;
\\connect latin
SET client_encoding = UTF8;
CREATE TABLE "Grüße" AS SELECT 'Köln'::text AS town;
\\connect template1
CREATE FUNCTION everywhere() RETURNS int LANGUAGE sql AS 'SELECT 7; -- it''s here';
\\connect "the shop's"
SELECT 'CREATE EXTENSION hstore' FROM pg_available_extensions WHERE name = 'hstore' \\gexec
CREATE TYPE pair AS (a int, b text);
CREATE TABLE sold (n serial PRIMARY KEY, p pair, f float8, r real, m money, t timestamptz,
  i interval, b bytea, j jsonb, x point, c regclass);
ALTER TABLE sold ALTER n SET (n_distinct = 5);
INSERT INTO sold (p, f, r, m, t, i, b, j, x, c)
SELECT (g, 'x')::pair, 1.0 / g, 1.0 / g, g::money, now(), g * interval '1 hour', '\\x00ff',
  '{"a": 1}', point(1.0 / g, 2), 'sold' FROM generate_series(1, 1000) g;
CREATE TABLE heir (more int) INHERITS (sold); ALTER TABLE sold ADD late int;
INSERT INTO heir (more, late) VALUES (1, 2);
CREATE UNLOGGED TABLE scratch AS SELECT 1 AS n;
CREATE MATERIALIZED VIEW later AS SELECT n FROM sold WITH NO DATA;
CREATE MATERIALIZED VIEW filled AS SELECT n, p FROM sold;
CREATE RULE twice AS ON UPDATE TO scratch DO (NOTIFY a; NOTIFY b);
GRANT SELECT ON sold TO readers;
SELECT lo_from_bytea(4711, 'large');
ALTER DATABASE "the shop's" SET default_transaction_read_only = on;
ALTER DATABASE "the shop's" SET statement_timeout = '20s';
"""
SHOP = "the shop's"
# For each database, queries that must give the same result on the source and on the copy.
COMPARED_QUERIES = {
    "postgres": """SHOW timezone; SHOW work_mem; SELECT word FROM words ORDER BY 1;
SELECT datname, datistemplate, datconnlimit, encoding, datcollate, datdba::regrole,
 has_database_privilege('readers', oid, 'CONNECT')
FROM pg_database WHERE datname <> 'template0' ORDER BY 1;
SELECT rolname, rolpassword, rolconnlimit, shobj_description(oid, 'pg_authid') FROM pg_authid
WHERE rolname IN ('boss', 'readers', 'Mc; Coy') ORDER BY 1;
SELECT member::regrole::text, admin_option FROM pg_auth_members
WHERE roleid = 'readers'::regrole ORDER BY member::regrole::text COLLATE "C";
SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'readers'::regrole ORDER BY setdatabase;
""",
    "model": "SELECT count(*) FROM c",
    "template1": "SELECT everywhere()",
    "latin": 'SET client_encoding = UTF8; SELECT town, octet_length(town) FROM "Grüße"',
    SHOP: """SHOW default_transaction_read_only; SELECT count(*), sum((p).a) FROM sold;
SELECT relname, relispopulated FROM pg_class WHERE relkind = 'm' ORDER BY 1;
SELECT count(*) FROM filled; SELECT n FROM scratch; SELECT lo_get(4711);
SELECT last_value FROM sold_n_seq; SELECT has_table_privilege('readers', 'sold', 'SELECT');
SELECT 'n_distinct=5' = ANY (attoptions) FROM pg_attribute
WHERE attrelid = 'sold'::regclass AND attname = 'n';
""",
}


@pytest.fixture
def cluster(tmp_path) -> Iterator[RealCluster]:
    made = RealCluster("copied", tmp_path)
    yield made
    made.tear_down()


def run_init_from(
    cluster: RealCluster, server: PlainServer, *more: str, user="boss", check=0
) -> str:
    """Run `init --from`; return its output, or after a failure its findings without the notes."""
    words = ("init", "--from", server.uri(user), "--password-file", "-", "--json", *more)
    told = cluster.inv(*words, stdin=PASSWORD, check=check).stdout
    lines = json.loads(told)["details"] if check else [told]
    return "\n".join(line for line in lines if not line.startswith("Note: "))


@pytest.mark.parametrize("version", [pytest.param(IMAGE, id="own"), *OTHER_VERSIONS])
def test_init_from_copies_all_roles_databases_and_settings(cluster, version):
    with plain_server(version) as server:
        server.sql(CONTENT)
        assert "Copied all 1,206 rows of 6 databases." in run_init_from(cluster, server)
        for database, text in COMPARED_QUERIES.items():
            assert query_cluster(cluster, text, database) == server.sql(text, database)
        cluster.wait_for_verdict("healthy")
        run_init_from(cluster, server)
        if int(server.sql("SHOW server_version_num")) < 120000:
            server.sql("CREATE DATABASE early")
            server.sql("CREATE TABLE numbered (n int) WITH OIDS", "early")
            assert "WITH OIDS are not copied: public.numbered" in run_init_from(
                cluster, server, check=1
            )


def test_cluster_works_normally_after_its_postgres_database_was_replaced(cluster):
    with plain_server() as server:
        server.sql("""REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; CREATE TABLE t ();
CREATE ROLE postgres SUPERUSER NOLOGIN; ALTER ROLE ALL SET default_transaction_read_only = on;""")
        run_init_from(cluster, server)
        sorting = "SELECT datlocprovider FROM pg_database WHERE datname = '{}';"
        assert (
            query_cluster(cluster, sorting.format("postgres") + sorting.format("template1"))
            == "c\nb"
        )
        cluster.inv("failover")
        # The record of the copy stays behind on the old primary.
        assert "postgres existed before this run" in run_init_from(cluster, server, check=1)
    cluster.kill("node-1")
    cluster.wait_for_verdict("degraded")
    cluster.inv("recovery")
    cluster.wait_for_verdict("healthy")
    assert json.loads(cluster.inv("apply", "--dry-run", "--json").stdout)["changes"] == []


def test_second_run_reports_source_changes_since_an_earlier_copy(cluster):
    with plain_server() as server:
        names = ("rows", "columns", "counter", "dropped", "same")
        server.sql("CREATE ROLE app;" + "".join(f"CREATE DATABASE {name};" for name in names))
        for name in names:
            server.sql("CREATE TABLE t (n serial, word text); INSERT INTO t DEFAULT VALUES", name)
        run_init_from(cluster, server)
        server.sql("UPDATE t SET word = 'today'", "rows")
        server.sql("CREATE INDEX ON t (n)", "columns")
        server.sql("SELECT nextval('t_n_seq')", "counter")
        server.sql("DROP DATABASE dropped; ALTER ROLE app PASSWORD 'today'")

        said = run_init_from(cluster, server, check=1)
        assert "rows has 1 rows (source: 1). Differences in: public.t. rows was copied" in said
        assert "columns differs from the source in schema" in said
        assert "Differences in: public.t_n_seq" in said
        assert "no longer has these databases: dropped" in said
        assert "roles now differ from the source server: app." in said
        assert len(said.splitlines()) == 5

        cluster.inv("stop")
        run_init_from(cluster, server, "-f", "--yes")
        assert query_cluster(cluster, "SELECT word FROM t", "rows") == "today"


def test_objects_that_cannot_be_copied_are_reported_and_the_rest_is_copied(cluster):
    with plain_server() as server:
        server.sql(f"""CREATE DATABASE sealed IS_TEMPLATE true ALLOW_CONNECTIONS false;
CREATE ROLE {cluster.settings.replication_user} LOGIN;
CREATE DATABASE shop;
\\connect shop
CREATE TABLE kept AS SELECT 1 AS n;
CREATE TABLE wrong AS SELECT 1 AS n;
CREATE FUNCTION fine(int) RETURNS bool LANGUAGE sql AS 'SELECT true';
ALTER TABLE wrong ADD CHECK (fine(n));
CREATE OR REPLACE FUNCTION fine(int) RETURNS bool LANGUAGE sql AS 'SELECT false';
CREATE MATERIALIZED VIEW broken AS SELECT 1 / (2 - n) FROM kept; UPDATE kept SET n = 2;
CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false);
SELECT pg_create_logical_replication_slot('reader', 'pgoutput');
BEGIN; INSERT INTO kept VALUES (3); PREPARE TRANSACTION 'waits';
""")
        for _ in ("the first run", "one that finds it all there"):
            said = run_init_from(cluster, server, check=1)
            for name in ("sealed", "feed", "reader", "waits", "public.wrong", "public.broken"):
                assert name in said
            assert "violates check constraint" in said
            assert "a different REPLICATION_USER" in said
        assert query_cluster(cluster, "SELECT n FROM kept", "shop") == "2"
        cluster.wait_for_verdict("healthy")


def test_non_superuser_copies_the_databases_that_it_can_read(cluster):
    with plain_server() as server:
        server.sql(f"""CREATE ROLE owner LOGIN PASSWORD '{PASSWORD}' CREATEROLE;
CREATE DATABASE mine OWNER owner; CREATE DATABASE secret; CREATE DATABASE closed;
REVOKE CONNECT ON DATABASE closed FROM PUBLIC;
SET ROLE owner; CREATE ROLE team; CREATE ROLE member; GRANT team TO member;
\\connect secret
CREATE TABLE hidden ();
\\connect mine
SET ROLE owner; CREATE TABLE t AS SELECT 1 AS n;
""")
        closed, secret, passwords = run_init_from(
            cluster, server, user="owner", check=1
        ).splitlines()
        assert "closed is skipped" in closed
        assert "secret is skipped because the --from user cannot read public.hidden" in secret
        assert "have none: boss." in passwords
        assert query_cluster(
            cluster, "SELECT n, pg_has_role('member', 'team', 'USAGE') FROM t", "mine"
        ) == ("1|t")
        server.sql("DROP DATABASE closed; DROP DATABASE secret")
        query_cluster(cluster, "ALTER ROLE boss PASSWORD 'a'")
        run_init_from(cluster, server, user="owner")


def test_interrupted_copy_is_finished_by_the_next_run(cluster, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    with plain_server() as server:
        server.sql(CONTENT)
        words = ("init", "--from", server.uri(), "--password-file", str(tmp_path / "password"))
        cluster.interrupt_with_signal(*words, at="take_database name=postgres", by=signal.SIGINT)
        cluster.inv("stop")
        cluster.inv("start")
        run_init_from(cluster, server)
        for database, text in COMPARED_QUERIES.items():
            assert query_cluster(cluster, text, database) == server.sql(text, database)


PROVIDER = f"""CREATE ROLE heroku_admin SUPERUSER LOGIN; CREATE ROLE neighbour LOGIN;
CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}'; CREATE ROLE team; GRANT team TO app;
CREATE DATABASE theirs OWNER neighbour; CREATE DATABASE shop OWNER app; CREATE DATABASE rdsadmin;
REVOKE CONNECT ON DATABASE theirs, shop, postgres, template1 FROM PUBLIC;
\\connect shop
SET ROLE heroku_admin; CREATE SCHEMA _heroku; CREATE TABLE _heroku.log ();
CREATE FUNCTION _heroku.watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER log_drop_ext ON sql_drop EXECUTE FUNCTION _heroku.watch();
CREATE SCHEMA heroku_ext; CREATE EXTENSION vector SCHEMA heroku_ext;
GRANT USAGE ON SCHEMA heroku_ext TO PUBLIC;
SET ROLE app; CREATE TABLE t AS SELECT '[1]'::heroku_ext.vector;
CREATE SCHEMA archive; CREATE TABLE archive.old AS SELECT 1;
"""


def test_a_providers_objects_are_skipped_and_a_trial_is_replaced_by_the_real_copy(cluster):
    with plain_server() as server:
        server.sql(PROVIDER)
        words = ("init", "--from", server.uri("app") + "shop", "--password-file", "-")

        def run(*flags, check=0):
            done = cluster.inv(*words, *flags, stdin=PASSWORD, check=check)
            return done.stdout + done.stderr

        assert "Heroku does not offer" in run("--follow", check=3)
        assert "no database shp" in run("--database", "shp", check=3)
        said = run("--trial", "--schema", "public", "--jobs", "1")
        assert "Expected downtime" in said
        assert "These schemas of shop are not copied: _heroku, archive." in said
        assert "replaces the trial copy of shop" in run(check=3)
        assert "Copied all 2 rows of 1 databases" in run("--yes")
        roles = (
            "SELECT rolname, rolsuper FROM pg_roles WHERE rolname ~ 'heroku|neigh|team' ORDER BY 1"
        )
        assert query_cluster(cluster, roles) == "heroku_admin|f\nteam|f"
        assert query_cluster(cluster, "TABLE t; TABLE archive.old", "shop") == "[1]\n1"


def test_a_role_with_too_few_connections_for_a_parallel_dump_is_copied_through_a_pipe(cluster):
    with plain_server() as server:
        server.sql(f"""CREATE ROLE app LOGIN PASSWORD '{PASSWORD}' CONNECTION LIMIT 2;
CREATE DATABASE shop OWNER app; CREATE DATABASE other;
\\connect shop
SET ROLE app; CREATE TABLE t AS SELECT 1""")
        said = run_init_from(
            cluster, server, "--database", "shop", "--jobs", "4", user="app", check=1
        )
        assert said.startswith("Only a superuser can read passwords")
        assert query_cluster(cluster, "TABLE t", "shop") == "1"
        assert query_cluster(cluster, "SELECT 1 FROM pg_database WHERE datname = 'other'") == ""
