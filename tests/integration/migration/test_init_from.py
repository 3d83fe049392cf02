"""`init --from` copies everything by pg_dump, or reports what it skipped and exits with 1."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from pgha.protocol.move import MARK
from tests.client.engine import docker
from tests.extent import in_soak
from tests.integration.generated import ROLES, Server, fingerprint
from tests.integration.plain_server import (
    HIGH_XID,
    NAME,
    OTHER_VERSIONS,
    PASSWORD,
    PlainServer,
    plain_server,
)
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.shapes import AUTOMATIC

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
XID, XID_WARNING = "SELECT txid_current()", "by transaction ID may stall"


@pytest.fixture
def node(shapes) -> Iterator[RealCluster]:
    with shapes.fresh(ONE_NODE) as made:
        yield made


def run_init_from(
    cluster: RealCluster, server: PlainServer, *more: str, user="boss", check=0
) -> str:
    """Run `init --from`; return its output, or after a failure its findings without the notes."""
    words = ("init", "--from", server.uri(user), "--password-file", "-", "--json", *more)
    done = cluster.inv(*words, stdin=PASSWORD, check=check)
    lines = done.json["details"] if check else [done.stdout + done.stderr]
    return "\n".join(line for line in lines if not line.startswith("Note: "))


def assert_content_is_copied(cluster: RealCluster, server: PlainServer, said: str) -> None:
    assert "Copied all 1,206 rows of 6 databases." in said
    for database, text in COMPARED_QUERIES.items():
        assert query_cluster(cluster, text, database) == server.sql(text, database)
    cluster.wait_for_verdict("healthy")


class TestRepeatedCopies:
    """One server with CONTENT is copied to one node, again and again. The tests run in order."""

    @pytest.fixture(scope="class")
    @classmethod
    def node(cls, shapes):
        with shapes.fresh(ONE_NODE) as made:
            yield made

    @pytest.fixture(scope="class")
    @classmethod
    def server(cls):
        with plain_server(past_xid=HIGH_XID) as made:
            made.sql(CONTENT)
            yield made

    @pytest.fixture(scope="class")
    @classmethod
    def said(cls, node, server, tmp_path_factory):
        """Interrupt a copy, restart the node, and return the output of the next run."""
        (file := tmp_path_factory.mktemp("copies") / "password").write_text(PASSWORD)
        words = ("init", "--from", server.uri(), "--password-file", str(file))
        node.interrupt_with_signal(*words, at="take_database name=postgres", by=signal.SIGINT)
        node.inv("stop")
        node.inv("start")
        return run_init_from(node, server)

    def test_all_roles_databases_and_settings_are_copied_despite_an_interruption(
        self, node, server, said
    ):
        assert_content_is_copied(node, server, said)
        login = f"{node.client.conninfo(door=False)} dbname=model user='Mc; Coy' password=w"
        words = ("exec", node.client.name, "psql", "-XAt", login, "-c", "SELECT current_user")
        assert docker(*words).strip() == "Mc; Coy"

    def test_a_running_cluster_warns_of_transaction_ids_that_it_cannot_reach(self, said):
        assert XID_WARNING in said

    def test_a_later_run_reports_changes_and_replaces_only_a_marked_database(
        self, node, server, said
    ):
        server.sql("UPDATE words SET word = 'today' WHERE word = 'a'")
        server.sql('SET client_encoding = UTF8; CREATE INDEX ON "Grüße" (town)', "latin")
        server.sql("SET default_transaction_read_only = off; SELECT nextval('sold_n_seq')", SHOP)
        server.sql("DROP DATABASE empty; ALTER ROLE readers PASSWORD 'today'")
        query_cluster(node, 'ALTER ROLE "Mc; Coy" CONNECTION LIMIT 7')
        # This database has objects, but no tables.
        query_cluster(node, "CREATE FUNCTION own() RETURNS int RETURN 1", "template1")
        query_cluster(node, f"DELETE FROM c; ALTER DATABASE model SET {MARK} = 'on'", "model")

        found = run_init_from(node, server, check=1)
        assert "has 3 rows (source: 3). Differences in: public.words. postgres was copied" in found
        assert "latin differs from the source in schema" in found
        assert "template1 differs from the source in schema" in found
        assert "Differences in: public.sold_n_seq" in found
        assert "no longer has these databases: empty" in found
        assert "roles now differ from the source server: readers." in found
        assert len(found.splitlines()) == 6
        limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = 'Mc; Coy'"
        assert query_cluster(node, f"SELECT own(); {limit}", "template1") == "1\n7"
        assert query_cluster(node, "SELECT count(*) FROM c", "model") == "200"

    def test_force_starts_over_with_the_chosen_databases_and_higher_transaction_ids(
        self, node, server
    ):
        theirs = Server(NAME, ("PGHOST=/tmp", f"PGPORT={server.port}", "PGUSER=boss"))
        ours = Server(node.container("node-0"))
        seeds = {f"seed{seed}": seed for seed in (2001, *in_soak(2002))}
        theirs.sql(ROLES)
        for name, seed in seeds.items():
            theirs.create(name, seed)
        last = int(theirs.sql(XID))
        node.inv("stop")
        run_init_from(node, server, "-f", "--yes", *(f"--database={name}" for name in seeds))
        assert HIGH_XID < last < int(ours.sql(XID))
        for name in seeds:
            assert fingerprint(ours, name) == fingerprint(theirs, name)
        assert ours.sql("SELECT 1 FROM pg_database WHERE datname = 'model'") == ""


if OTHER_VERSIONS:

    @pytest.mark.parametrize("version", OTHER_VERSIONS)
    def test_init_from_copies_a_server_of_another_version(node, version):
        with plain_server(version) as server:
            server.sql(CONTENT)
            assert_content_is_copied(node, server, run_init_from(node, server))
            run_init_from(node, server)
            if int(server.sql("SHOW server_version_num")) < 120000:
                server.sql("CREATE DATABASE early")
                server.sql("CREATE TABLE numbered (n int) WITH OIDS", "early")
                said = run_init_from(node, server, check=1)
                assert "WITH OIDS are not copied: public.numbered" in said


def test_objects_that_cannot_be_copied_are_reported_and_the_rest_is_copied(node):
    with plain_server() as server:
        server.sql(f"""CREATE DATABASE sealed IS_TEMPLATE true ALLOW_CONNECTIONS false;
CREATE ROLE {node.settings.replication_user} LOGIN;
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
            said = run_init_from(node, server, check=1)
            for name in ("sealed", "feed", "reader", "waits", "public.wrong", "public.broken"):
                assert name in said
            assert "violates check constraint" in said
            assert "a different REPLICATION_USER" in said
        assert query_cluster(node, "SELECT n FROM kept", "shop") == "2"
        node.wait_for_verdict("healthy")


def test_a_non_superuser_with_few_connections_copies_the_databases_that_it_can_read(node):
    """Two connections are too few for a parallel dump, so the copy goes through a pipe."""
    with plain_server() as server:
        server.sql(f"""CREATE ROLE owner LOGIN PASSWORD '{PASSWORD}' CREATEROLE CONNECTION LIMIT 2;
CREATE DATABASE mine OWNER owner; CREATE DATABASE secret; CREATE DATABASE closed;
REVOKE CONNECT ON DATABASE closed FROM PUBLIC;
SET ROLE owner; CREATE ROLE team; CREATE ROLE member; GRANT team TO member;
\\connect secret
CREATE TABLE hidden ();
\\connect mine
SET ROLE owner; CREATE TABLE t AS SELECT 1 AS n;
""")
        said = run_init_from(node, server, "--jobs", "4", user="owner", check=1)
        closed, secret, passwords = said.splitlines()
        assert "closed is skipped" in closed
        assert "secret is skipped because the --from user cannot read public.hidden" in secret
        assert passwords.startswith("Only a superuser can read passwords")
        assert "have none: boss." in passwords
        copied = "SELECT n, pg_has_role('member', 'team', 'USAGE') FROM t"
        assert query_cluster(node, copied, "mine") == "1|t"
        server.sql("DROP DATABASE closed; DROP DATABASE secret")
        query_cluster(node, "ALTER ROLE boss PASSWORD 'a'")
        run_init_from(node, server, user="owner")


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


def test_a_providers_objects_are_skipped_and_a_trial_is_replaced_by_the_real_copy(node):
    with plain_server() as server:
        server.sql(PROVIDER)
        words = ("init", "--from", server.uri("app") + "shop", "--password-file", "-")

        def run(*flags, check=0):
            done = node.inv(*words, *flags, stdin=PASSWORD, check=check)
            return done.stdout + done.stderr

        said = run("--follow", "--database", "shp", check=3)
        assert ("Heroku does not offer" in said, "no database shp" in said) == (True, True)
        said = run("--trial", "--schema", "public", "--jobs", "1")
        assert "Expected downtime" in said
        assert "These schemas of shop are not copied: _heroku, archive." in said
        assert "replaces the trial copy of shop" in run(check=3)
        assert "Copied all 2 rows of 1 databases" in run("--yes")
        roles = (
            "SELECT rolname, rolsuper FROM pg_roles WHERE rolname ~ 'heroku|neigh|team' ORDER BY 1"
        )
        assert query_cluster(node, roles) == "heroku_admin|f\nteam|f"
        assert query_cluster(node, "TABLE t; TABLE archive.old", "shop") == "[1]\n1"


def test_three_running_nodes_catch_up_and_work_normally_after_postgres_was_replaced(shapes):
    with shapes.fresh(AUTOMATIC) as cluster:
        with plain_server(past_xid=1) as server:
            server.sql("""REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; CREATE TABLE t ();
CREATE ROLE postgres SUPERUSER NOLOGIN; ALTER ROLE ALL SET default_transaction_read_only = on;""")
            assert XID_WARNING not in run_init_from(cluster, server)
            assert int(query_cluster(cluster, XID)) > 2**20
            sorting = """SELECT datlocprovider FROM pg_database
            WHERE datname IN ('postgres', 'template1') ORDER BY datname"""
            assert query_cluster(cluster, sorting) == "c\nb"
            cluster.inv("failover")
            # The record of the copy stays behind on the old primary.
            assert "postgres existed before this run" in run_init_from(cluster, server, check=1)
        cluster.kill("node-1")
        cluster.wait_for_verdict("degraded")
        cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")
        assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
