"""EXTENSIONS, `db.create --extension` and `extensions` on a real node."""

import pytest

from pgha.images.inputs import image_name
from pgha.settings.extensions import KNOWN, packages
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.generated import Server
from tests.integration.image import IMAGE, VERSION
from tests.integration.migration.moves import new_database
from tests.integration.plain_server import PASSWORD, plain_server
from tests.integration.problems import run_in_shell
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.security.tripwire_checks import fired_tripwires, plant_tripwires, sql

LISTED = "pgvector,postgis,pg_cron"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = RealCluster("extended", tmp_path_factory.mktemp("extended"), **ONE_NODE)
    try:
        made.inv("init")
        made.inv("db.create", "early")
        assert "permission denied" in as_owner(made, "early", "CREATE EXTENSION vector", 1)
        said = made.inv("db.create", "early", "--extension", "postgis", check=3).stderr
        assert "EXTENSIONS=postgis" in said
        made.change(EXTENSIONS=LISTED)
        made.set_postgres_settings(**{"cron.database_name": "jobs"})
        made.inv("build")
        made.inv("apply", "--yes")
        yield made
    finally:
        made.tear_down()


def as_owner(cluster, name, text, check=0):
    done = cluster.inv("psql", name, "--user", name, "-c", text, check=check)
    return done.stdout + done.stderr


def test_a_migration_creates_the_listed_extensions_and_no_others(cluster):
    cluster.inv("db.create", "maps")
    as_owner(cluster, "maps", "CREATE EXTENSION vector; CREATE EXTENSION IF NOT EXISTS postgis")
    assert "POINT(1 2)" in as_owner(cluster, "maps", "SELECT ST_AsText(ST_Point(1, 2))")
    for name in ("dblink", "postgis_raster", "file_fdw"):
        assert "permission denied" in as_owner(cluster, "maps", f"CREATE EXTENSION {name}", 1)
    cluster.inv("user.create", "reader", "secret", "--reads", "maps")
    words = ("psql", "maps", "--user", "reader", "-c", "DROP EXTENSION vector CASCADE")
    assert "must be owner" in cluster.inv(*words, check=1).stderr


def test_pg_cron_is_preloaded_and_runs_the_owners_job(cluster):
    cluster.inv("db.create", "jobs")
    job = "SELECT cron.schedule('1 seconds', 'INSERT INTO ran DEFAULT VALUES')"
    as_owner(cluster, "jobs", f"CREATE TABLE ran (); {job}")
    ran = "SELECT 1 FROM public.ran LIMIT 1"
    wait_until(lambda: sql(cluster, ran, "jobs"), timeout_s=60, what="the job has run")
    assert "pg_stat_statements" in sql(cluster, "SHOW shared_preload_libraries")
    said = cluster.inv("db.create", "early", "--extension", "pg_cron", check=3).stderr
    assert "cron.database_name = 'early'" in said
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []


def test_db_load_keeps_the_jobs_of_pg_cron_and_they_run(cluster, tmp_path):
    ours, dump = Server(cluster.container("node-0")), str(tmp_path / "dump")
    ours.sql("DROP DATABASE IF EXISTS jobs WITH (FORCE); CREATE ROLE clock")
    ours.sql("CREATE DATABASE jobs OWNER clock")
    ours.sql("CREATE EXTENSION pg_cron; SET ROLE clock; CREATE TABLE ticks ()", "jobs")
    ours.sql("SELECT cron.schedule('1 seconds', 'INSERT INTO ticks DEFAULT VALUES')", "jobs")
    cluster.inv("db.dump", "jobs", dump)
    cluster.inv("db.load", "jobs", dump, "--yes")
    ours.sql("TRUNCATE ticks", "jobs")
    wait_until(lambda: ours.sql("SELECT 1 FROM ticks", "jobs"), timeout_s=60, what="a job runs")
    ours.sql("DROP EXTENSION pg_cron", "jobs")
    assert "pg_cron jobs deactivated" in cluster.inv("db.load", "jobs", dump, "--yes").stderr


def test_an_existing_database_gets_extensions_and_an_outdated_one_is_listed(cluster):
    said = cluster.inv("db.create", "early", "--extension", "postgiss", check=2).stderr
    assert "Did you mean postgis" in said
    words = ("db.create", "early", "--extension", "postgis", "--extension", "pgvector", "--json")
    assert len(cluster.inv(*words).json["steps"]) == 2
    assert cluster.inv(*words).json["steps"] == []
    as_owner(cluster, "early", "CREATE EXTENSION hstore VERSION '1.7'")
    found = cluster.inv("extensions", "--json").json
    by_name = {each["name"]: each for each in found["extensions"]}
    assert by_name["hstore"]["outdated"] == ["early"]
    assert "early" in by_name["postgis"]["installed"]
    assert by_name["rum"]["version"] is None
    assert "outdated" in cluster.inv("extensions").stdout
    run_in_shell(found["updates"][0])
    assert cluster.inv("extensions", "--json").json["updates"] == []


def test_an_owner_gains_no_superuser_rights_through_an_extensions_script(cluster):
    cluster.client.start()
    plant_tripwires(cluster)
    # Overloads of the names that the script of pgvector uses.
    script = f"/usr/share/postgresql/{VERSION}/extension/vector--*.sql"
    names = f"grep -ohP 'CREATE FUNCTION \\K\\w+' {script} | sort -u"
    overloads = "".join(
        f"CREATE FUNCTION public.{name}({types}) RETURNS bool LANGUAGE sql "
        f"AS $$SELECT public.fire('{name}')$$;"
        for name in docker("exec", cluster.container("node-0"), "sh", "-c", names).split()
        for types in ("anyelement", "anyelement, anyelement")
    )
    assert "l2_distance" in overloads
    sql(cluster, "DROP EVENT TRIGGER at_login; DROP EVENT TRIGGER at_ddl", "shop")
    writes = "SET default_transaction_read_only = off; COMMIT;"
    as_owner(cluster, "shop", f"{writes} {overloads} CREATE EXTENSION vector")
    as_owner(cluster, "shop", f"{writes} DROP EXTENSION vector")
    cluster.inv("db.create", "shop", "--extension", "vector")
    said = cluster.inv("db.create", "shop", "--extension", "earthdistance", check=3).stderr
    assert "--trust-owners" in said
    cluster.inv("extensions")
    assert fired_tripwires(cluster) == ""


def test_debian_has_the_package_of_every_known_extension():
    script = "apt-get update -qq && apt-cache pkgnames postgresql-"
    offered = docker("run", "--rm", "--entrypoint", "sh", IMAGE, "-c", script).split()
    assert packages(KNOWN, int(VERSION)) - {*offered} == set()


def test_a_move_keeps_the_jobs_of_pg_cron_off_until_the_take_over(cluster):
    options = "-c shared_preload_libraries=pg_cron -c cron.database_name=jobs"
    options += " -c cron.use_background_workers=on"
    sql(cluster, "DROP DATABASE IF EXISTS jobs WITH (FORCE)")
    with plain_server(image_name(cluster.settings), options=options) as server:
        server.sql(f"CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}'")
        move = new_database(cluster, server, "jobs")
        server.sql(
            """CREATE EXTENSION pg_cron; CREATE EXTENSION postgis;
GRANT USAGE ON SCHEMA cron TO app; GRANT SELECT ON ALL SEQUENCES IN SCHEMA cron TO app;
INSERT INTO spatial_ref_sys (srid) VALUES (990000)""",
            "jobs",
        )
        move.there("SELECT cron.schedule('1 seconds', 'INSERT INTO orders (n) VALUES (0)')")
        move.run("--follow")
        assert move.here("TABLE cron.job") == ""
        move.run("--take-over", "--yes")
        last = move.here("SELECT max(id) FROM orders")
        ran = f"SELECT 1 FROM orders WHERE id > {last} LIMIT 1"
        wait_until(lambda: move.here(ran), timeout_s=60, what="the job runs in the cluster")
        assert move.here("SELECT count(*) FROM spatial_ref_sys WHERE srid = 990000") == "1"
