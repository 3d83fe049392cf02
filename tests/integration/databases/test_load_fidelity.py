"""`db.load` compared with psql and pg_restore, and with dumps from hosting providers."""

import gzip
import io
import random

import pytest

from pgha import Cluster, Failed
from tests.client.engine import docker
from tests.extent import extent
from tests.integration.generated import ROLES, Server, fingerprint
from tests.integration.real_cluster import ONE_NODE
from tests.integration.security.tripwires import EXPRESSIONS, TRIP

FLAGS = (
    *("--clean --if-exists", "--clean", "-n public", "-n s", "--no-owner", "--no-acl"),
    *("--inserts", "--column-inserts --rows-per-insert=3", "--quote-all-identifiers"),
    *("--disable-dollar-quoting", "--load-via-partition-root", "--encoding=LATIN1"),
    *("--schema-only", "--data-only --disable-triggers", "--no-comments"),
)


@pytest.fixture(scope="module")
def db(shapes):
    with shapes.fresh(ONE_NODE) as made:
        made.server = Server(made.container("node-0"))
        made.sql = made.server.sql
        made.sql(ROLES)
        with Cluster.load(str(made.env), environ={}) as made.api:
            yield made


def load(db, name, dump, **how):
    """Load a dump into a database and return the plan's notes."""
    data = dump.encode() if isinstance(dump, str) else dump
    file = io.BytesIO(data) if isinstance(data, bytes) else data
    try:
        return "\n".join(db.api.db_load(name, file, confirm=lambda plan: True, **how).plan.notes)
    except Failed as error:
        error.add_note("\n".join(error.details))
        raise


def own_dump(db, name):
    db.api.db_dump(name, file := io.BytesIO())
    return file.getvalue()


def create_database(db, name, text=""):
    db.sql(f"CREATE DATABASE {name} OWNER app; \\c {name}\nSET ROLE app; {text}")


@pytest.mark.parametrize("seed", range(extent(1, 4, 200)))
def test_db_load_gives_the_same_result_as_psql_and_pg_restore(db, tmp_path, seed):
    draw, server = random.Random(seed), db.server
    source, stock, ours = (f"{name}{seed}" for name in ("source", "stock", "ours"))
    server.create(source, seed)
    kind, file = "pcptpd"[seed % 6], f"/tmp/dump{seed}"
    for more in draw.sample(FLAGS, len(FLAGS)):  # pg_dump refuses some combinations.
        flags = f"{FLAGS[seed % len(FLAGS)]} {more}".split()
        if not server.run(
            "pg_dump", f"-F{kind}", "-f", file, *flags, source, check=False
        ).returncode:
            break
    schema = server.run("pg_dump", "-s", source).stdout.decode()
    for name in (stock, ours):
        server.create(name, seed, filled=False)
        prepared = "SET ROLE app; CREATE EXTENSION citext SCHEMA public"
        db.sql(schema if "--data-only" in flags else prepared, name)
    role = "PGOPTIONS=" + "-crole=app" * (kind == "p" and "--no-owner" in flags)
    tool = ("psql", "-Xq", "-f") if kind == "p" else ("pg_restore", "--disable-triggers")
    server.run(role, *tool, file, "-d", stock, check=False)
    docker("cp", f"{server.container}:{file}", str(path := tmp_path / "dump"))
    if kind == "p" and "--encoding=LATIN1" not in flags:
        path.write_bytes(path.read_bytes().decode().encode(("utf-8-sig", "utf-16")[seed // 2 % 2]))
    if kind != "d" and draw.random() < 0.3:
        path.write_bytes(gzip.compress(path.read_bytes()))
    notes = load(db, ours, path)
    expected = fingerprint(server, stock)
    assert len(expected) > 30
    assert fingerprint(server, ours) == expected, (kind, flags, notes)


@pytest.mark.parametrize("seed", range(1000, 1000 + extent(1, 1, 30)))
def test_a_database_gets_its_own_dump_back_unchanged(db, seed):
    db.server.create(name := f"own{seed}", seed)
    db.api.user_create(f"reader{seed}", "secret", reads=[name])
    db.sql(f"REVOKE ALL ON ALL TABLES IN SCHEMA s FROM pgha_reads_{name}", name)
    before = fingerprint(db.server, name)
    notes = load(db, name, own_dump(db, name))
    assert (fingerprint(db.server, name), notes.count("\n")) == (before, 0), notes


def test_revoked_table_privileges_stay_revoked_and_readers_can_read_large_objects(db):
    create_database(
        db, "store", "CREATE TABLE logins (); CREATE TABLE t (); SELECT lo_from_bytea(7, 'a')"
    )
    db.api.user_create("first", "secret", reads=["store"])
    db.sql("REVOKE ALL ON logins FROM pgha_reads_store; GRANT INSERT ON t TO etl", "store")
    db.api.user_create("second", "secret", reads=["store"])
    load(db, "store", db.server.run("pg_dump", "--no-acl", "--no-owner", "store").stdout)
    asked = ("'logins', 'SELECT'", "'t', 'SELECT'", "'etl', 't', 'INSERT'")
    checks = ", ".join(f"has_table_privilege({each})" for each in asked)
    assert db.sql(f"SET ROLE second; SELECT {checks}, lo_get(7)", "store") == "f|t|t|\\x61"


def test_superusers_loaded_function_runs_as_neither_superuser_nor_database_owner(db):
    definer = "CREATE FUNCTION who() RETURNS name SECURITY DEFINER RETURN current_user"
    create_database(
        db, "mixed", f"RESET ROLE; {definer}; CREATE TABLE audit (); ALTER ROLE app LOGIN"
    )
    db.api.sql(TRIP + EXPRESSIONS, database="mixed", role="app")
    assert "Now owned by pgha_owns_app" in load(db, "mixed", own_dump(db, "mixed"))
    asked = "SET ROLE app; SELECT who(), has_table_privilege('audit', 'SELECT')"
    assert db.sql(asked, "mixed") == "pgha_owns_app|f"
    db.sql("CREATE DATABASE of_root")
    load(db, "of_root", own_dump(db, "mixed"))  # A tripwire in the dump fails if run as superuser.
    assert db.sql("SELECT who()", "of_root") == "pgha_owns_postgres"


def test_a_materialized_view_over_forced_row_security_shows_no_more_than_before(db):
    text = """CREATE TABLE t AS SELECT generate_series(1, 9) n; CREATE POLICY p ON t USING (n < 3);
    ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE MATERIALIZED VIEW m AS TABLE t"""
    create_database(db, "forced", text)
    before = fingerprint(db.server, "forced")
    load(db, "forced", own_dump(db, "forced"))
    assert fingerprint(db.server, "forced") == before


# Imitations of what each provider adds to a dump.
PROVIDERS = {
    "heroku": """CREATE SCHEMA _heroku; ALTER SCHEMA _heroku OWNER TO heroku_admin;
CREATE EXTENSION IF NOT EXISTS pg_stat_statements WITH SCHEMA heroku_ext;
COMMENT ON EXTENSION pg_stat_statements IS 'statistics';
CREATE FUNCTION _heroku.drop_ext() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
AS 'BEGIN RAISE $$not on Heroku$$; END';
CREATE EVENT TRIGGER log_drop_ext ON sql_drop EXECUTE FUNCTION _heroku.drop_ext();
ALTER EVENT TRIGGER log_drop_ext OWNER TO heroku_admin;""",
    "supabase": """SET session_replication_role = replica;
CREATE EXTENSION IF NOT EXISTS "supabase_vault" WITH SCHEMA "vault";
COMMENT ON EXTENSION supabase_vault IS 'secrets';
CREATE EXTENSION IF NOT EXISTS "dblink" WITH SCHEMA "extensions";
GRANT ALL ON FUNCTION extensions.dblink_connect_u(text) TO postgres;
COPY "vault"."secrets" ("id") FROM stdin;\n1\n\\.
ALTER PUBLICATION "supabase_realtime" OWNER TO "postgres";
ALTER DEFAULT PRIVILEGES FOR ROLE "postgres" IN SCHEMA "public" GRANT ALL ON TABLES TO "anon";
RESET ALL;""",
    "rds": """CREATE EXTENSION IF NOT EXISTS aws_commons WITH SCHEMA public;
COMMENT ON EXTENSION plpgsql IS 'language'; SET default_with_oids = false;
SET default_tablespace = rds_fast; REVOKE ALL ON SCHEMA public FROM rdsadmin;
GRANT ALL ON FUNCTION pg_catalog.pg_read_file(text) TO postgres; GRANT pg_monitor TO app;""",
}


@pytest.mark.parametrize("provider", PROVIDERS)
def test_hosting_providers_internal_objects_are_skipped_and_reported(db, provider):
    create_database(db, provider)
    table = "CREATE TABLE public.t AS SELECT 7; ALTER TABLE public.t OWNER TO postgres;"
    schema = "CREATE SCHEMA a; ALTER SCHEMA a OWNER TO postgres;"
    notes = load(db, provider, f"{schema}{table}\n{PROVIDERS[provider]}")
    assert ("Skipped" in notes, "app now owns the objects of: postgres" in notes) == (True, True)
    dangerous = """SELECT proname FROM pg_proc WHERE has_function_privilege(oid, 'EXECUTE')
    AND proname IN ('pg_read_file', 'dblink_connect_u', 'pg_ls_waldir')"""
    assert db.sql(f"SET ROLE app; TABLE t; DROP TABLE t; {dangerous}", provider) == "7"


@pytest.mark.parametrize("kind", "pc")
def test_a_missing_role_is_named_before_any_row_is_loaded(db, tmp_path, kind):
    name, file = f"early_{kind}", tmp_path / "dump"
    db.sql(f'CREATE ROLE "Lost {kind}"')
    table = "CREATE TABLE t (n int CHECK (current_database() !~ 'load')); INSERT INTO t VALUES (1)"
    create_database(db, name, f'{table}; CREATE POLICY p ON t TO "Lost {kind}"')
    file.write_bytes(db.server.run("pg_dump", f"-F{kind}", name).stdout)
    db.sql(f'DROP TABLE t; DROP ROLE "Lost {kind}"', name)
    assert db.typed(db.inv("db.load", name, str(file), "--json", check=1).json["next"]).code == 0
    assert "violates check constraint" in db.inv("db.load", name, str(file), check=1).stderr


def test_db_load_errors_name_the_cause_and_the_fix(db):
    create_database(db, "errors")
    noisy = "DO $$ BEGIN RAISE 'the cause' USING DETAIL = repeat(E'more\\n', 50); END $$;"
    footless = (
        "--\n-- PostgreSQL database dump\n--\nCREATE TABLE t AS SELECT '99999999999'::xid8 x;"
    )
    for text, said in (
        (f"\n{noisy}", "line 2: ERROR:  the cause"),
        ("CREATE EXTENSION postgis;", "-postgis-3) to EXTRA_PACKAGES"),
        (footless, "--accept-no-footer"),
    ):
        assert said in db.inv("db.load", "errors", stdin=text, check=1).stderr
    said = db.inv("db.load", "errors", "--accept-no-footer", stdin=footless).stderr
    assert "public.t.x (up to 99999999999)" in said
    assert db.sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^pgha_load'") == ""


def test_handwritten_script_can_create_extensions_and_uses_the_databases_search_path(db):
    create_database(db, "by_hand", "CREATE SCHEMA s; ALTER DATABASE by_hand SET search_path = s")
    text = """\\set ON_ERROR_STOP on\nBEGIN; CREATE EXTENSION file_fdw; CREATE TABLE a ();
    GRANT SELECT ON a TO etl; ALTER TABLE a RENAME TO b; CREATE TABLE a (); COMMIT;"""
    load(db, "by_hand", text)
    asked = "SELECT has_table_privilege('etl', t, 'SELECT') FROM unnest('{s.a, s.b}'::text[]) t"
    assert db.sql(asked, "by_hand").split() == ["f", "t"]
