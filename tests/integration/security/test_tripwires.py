"""No command, agent, monitor or pooler runs code of a database's owner as a superuser.

test_tripwires_in_restores.py has the commands that need several nodes.
"""

from __future__ import annotations

import pytest

from pgha import Cluster, SqlError
from pgha.protocol import paths
from tests.client.engine import docker
from tests.integration.copies import copy_of
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.security.tripwire_checks import (
    fired_tripwires,
    plant_tripwires,
    run_without_tripwires,
    sql,
)
from tests.integration.security.tripwires import (
    EXPRESSIONS,
    FIRED,
    RECORD,
    TRIP,
)


@pytest.fixture(scope="module")
def wired(tmp_path_factory):
    directory = tmp_path_factory.mktemp("wired")
    more = {
        "POOLER_PORT": "6432",
        "MONITOR_PORT": "8008",
        "BACKUP_REPO": str(directory / "backups"),
    }
    made = RealCluster("wired", directory, **ONE_NODE, **more)
    try:
        made.inv("init")
        made.client.start()
        plant_tripwires(made, EXPRESSIONS)
        yield made
    finally:
        made.tear_down()


def test_the_users_own_sql_fires_a_tripwire(wired):
    """It runs with the database's settings, which proves that the tripwires work."""
    assert FIRED in wired.inv("psql", "-c", "TABLE pg_database", check=1).stderr
    assert "pg_database\tpostgres" in fired_tripwires(wired)


def test_diagnostics_and_the_pooler_fire_no_tripwire(wired, tmp_path):
    run_without_tripwires(wired, "doctor", "status", "top", "top --statements", "history")
    run_without_tripwires(wired, "dsn shop", f"report --to {tmp_path}")
    wired.inv("cancel", "1", check=3)
    pooler = f"host={wired.client.topology.pooler_alias} port=6432 user=postgres"
    docker("exec", wired.client.name, "psql", "-Xw", pooler, "-c", "SELECT 1")
    assert fired_tripwires(wired) == ""


def test_commands_for_roles_and_databases_fire_no_tripwire(wired, tmp_path):
    run_without_tripwires(wired, "user.list", "user.create reader secret --reads shop")
    run_without_tripwires(wired, "user.password reader another", "user.delete reader")
    assert "public.fire(text)" in wired.inv("user.delete", "shop", check=3).stderr
    run_without_tripwires(wired, "db.list", "db.create blog", "db.delete blog --yes")
    dump = tmp_path / "dump"
    run_without_tripwires(wired, f"db.dump shop {dump}", f"db.load staging {dump}")
    assert sql(wired, "COPY public.wired (name) TO STDOUT", "staging") == "a row"
    said = wired.inv("psql", "shop", "--user", "shop", "-c", "TABLE wired").stdout
    assert ("a row" in said, fired_tripwires(wired)) == (True, "")


def test_apply_restarts_backups_and_restores_fire_no_tripwire(wired, tmp_path):
    run_without_tripwires(wired, "backup", "backups", "restore --rehearse")
    with Cluster.load(str(wired.env), environ={}) as opened:
        opened.restore_point("wired")
    wired.set_postgres_settings(work_mem="5MB")
    wired.change(POSTGRES_PASSWORD="another-one-of-a-test")
    run_without_tripwires(wired, "apply --yes", "restart --yes")
    run_without_tripwires(wired, "restore --to point:wired --in-place --yes")
    wired.inv("stop")
    with copy_of(wired, tmp_path / "copy", **ONE_NODE) as copy:
        wired.inv("restore", "--to", "latest", "--into", "copy")
        run_without_tripwires(copy, "doctor")
    run_without_tripwires(wired, "start")


class TestAsAnotherRole:
    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, shapes):
        with shapes.fresh(ONE_NODE) as made:
            yield made

    @pytest.fixture
    def blog(self, cluster):
        cluster.inv("db.create", "blog")
        with Cluster.load(str(cluster.env), environ={}) as opened:
            yield opened
        cluster.inv("db.delete", "blog", "--yes")
        cluster.inv("user.delete", "blog")

    def test_sql_run_as_a_role_cannot_switch_back_to_the_superuser(self, cluster, blog):
        text = "RESET SESSION AUTHORIZATION; RESET ROLE; SELECT current_user::text"
        assert blog.sql(text, database="blog", role="blog") == [("blog",)]
        with pytest.raises(SqlError, match="does not exist"):
            blog.sql(text, role="nobody")
        cluster.inv("psql", "--user", "", "-c", text, check=2)

    def test_psql_as_a_role_suggests_apply_if_pg_ident_conf_is_outdated(self, cluster, blog):
        edit = ("sed", "-i", 's/ all$/ "postgres"/', f"{paths.CONFIG}/pg_ident.conf")
        docker("exec", "-u", "postgres", cluster.container("node-0"), *edit)
        blog.sql("SELECT pg_reload_conf()")
        cluster.inv("db.load", "blog", stdin="CREATE TABLE t ();")
        words = ("psql", "blog", "--user", "blog", "-c", "TABLE t")
        assert "inv apply" in cluster.inv(*words, check=3).stderr
        cluster.inv("apply")
        cluster.inv(*words)

    def test_code_in_a_loaded_dump_gets_neither_superuser_rights_nor_a_shell(self, cluster, blog):
        hidden = f"SELECT 'a\\', ' \\! echo shell > {RECORD}\n';"
        for text, error in (
            ("RESET ROLE; TABLE pg_authid;", "permission denied"),
            (f"SET standard_conforming_strings = off;\n{hidden}", "does not run"),
        ):
            assert error in cluster.inv("db.load", "blog", stdin=text, check=1).stderr
        blog.sql("ALTER ROLE blog NOLOGIN")
        cluster.inv("db.load", "blog", stdin=f"{TRIP} SELECT fire('a statement');")
        assert fired_tripwires(cluster) == ""
        assert blog.sql("SELECT 1 FROM pg_roles WHERE rolname ~ '^pgha_load'") == []

    def test_db_load_creates_an_aggregate_whose_state_type_is_internal(self, cluster, blog):
        """PostgreSQL refuses it to other roles as an invalid definition, not for a privilege."""
        parts = "SFUNC = numeric_avg_accum, STYPE = internal, FINALFUNC = numeric_avg"
        cluster.inv("db.load", "blog", stdin=f"CREATE AGGREGATE public.mean(numeric) ({parts});")
        text = "SELECT public.mean(n)::int FROM (VALUES (1.0), (3.0)) v (n)"
        assert blog.sql(text, database="blog") == [(2,)]

    def test_db_load_restores_the_rows_of_an_extensions_table(self, cluster, blog):
        base = f"/usr/share/postgresql/{cluster.settings.postgres_version}/extension/units"
        for file, text in (
            (f"{base}.control", "default_version = '1'\nschema = units\n"),
            (f"{base}--1.sql", "CREATE TABLE known (n serial);"),
        ):
            docker("exec", "-i", cluster.container("node-0"), "tee", file, stdin=text)
        dump = "CREATE EXTENSION units;\nCOPY units.known (n) FROM stdin;\n7\n\\.\n"
        dump += "SELECT pg_catalog.setval('units.known_n_seq', 7, true);\n"
        cluster.inv("db.load", "blog", stdin=dump)
        text = "SELECT n, nextval('units.known_n_seq') FROM units.known"
        assert blog.sql(text, database="blog") == [(7, 8)]
