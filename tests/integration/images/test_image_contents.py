"""Tests an image that lacks an extension, library or locale that a database uses."""

import pytest

from tests.client.engine import docker
from tests.integration.image import VERSION
from tests.integration.problems import run_in_shell, wait_for_problems, wait_until_cleared
from tests.integration.queries import primary, psql
from tests.integration.real_cluster import ONE_NODE, RealCluster

IP4R, WAL2JSON = (f"postgresql-{VERSION}-{name}" for name in ("ip4r", "wal2json"))
FULL = {"EXTRA_PACKAGES": f"{IP4R} {WAL2JSON}", "LOCALES": "de_DE.UTF-8"}
BARE = {"EXTRA_PACKAGES": "", "LOCALES": ""}


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    place = tmp_path_factory.mktemp("image")
    cluster = RealCluster("image", place, BACKUP_REPO=str(place / "repository"), **ONE_NODE, **FULL)
    cluster.set_postgres_settings(wal_level="logical")
    try:
        cluster.inv("build")
        cluster.inv("init")
        psql(primary(cluster), "CREATE DATABASE shop", "postgres")
        psql(primary(cluster), "CREATE EXTENSION ip4r; CREATE TABLE t AS SELECT '1.2.3.4'::ip4")
        yield cluster
    finally:
        cluster.tear_down()


@pytest.fixture
def cluster(built):
    """Yield a cluster that runs the full image while its env file specifies the bare one."""
    built.change(**BARE)
    built.inv("build")
    yield built
    built.change(**FULL)


def test_apply_is_refused_naming_each_databases_missing_dependency_and_package(cluster):
    more = """CREATE DATABASE german LOCALE_PROVIDER libc LOCALE 'de_DE.UTF-8' TEMPLATE template0;
    SELECT set_config(name, 'wal2json', false) FROM pg_settings WHERE name ~ '^output_plugin_lib';
    SELECT pg_create_logical_replication_slot('cdc', 'wal2json')"""
    psql(primary(cluster), more)
    for flags in (("--dry-run",), ("--yes",)):
        details = cluster.inv("apply", "--json", *flags, check=3).json["details"]
        locale, extension, plugin = details
        assert "Database german uses the locale de_DE.UTF-8" in locale
        assert "Database shop uses the extension ip4r" in extension
        assert (IP4R in extension, WAL2JSON in plugin, "slot cdc" in plugin) == (True, True, True)
    assert psql(primary(cluster), "TABLE t") == "1.2.3.4"
    psql(primary(cluster), "DROP DATABASE german; SELECT pg_drop_replication_slot('cdc')")


def test_adding_nodes_is_refused_if_the_image_lacks_a_used_extension(cluster):
    cluster.change(STANDBY_NODE="node-1", WITNESS_NODE="node-2")
    try:
        assert IP4R in cluster.inv("apply", check=3).stderr
    finally:
        cluster.change(**ONE_NODE)


def test_apply_on_a_stopped_cluster_refuses_an_image_without_a_used_extension(cluster):
    cluster.inv("stop")
    try:
        assert IP4R in cluster.inv("apply", check=3).stderr
    finally:
        cluster.inv("start")
    assert psql(primary(cluster), "TABLE t") == "1.2.3.4"


def test_rehearsal_fails_if_the_image_lacks_a_used_extension(cluster):
    cluster.inv("backup")
    said = cluster.inv("restore", "--rehearse", check=1).stderr
    assert "needed by extension ip4r in database shop, is missing" in said
    cluster.change(**FULL)
    assert "can be restored" in cluster.inv("restore", "--rehearse").stderr


def test_a_library_that_does_not_load_is_reported(cluster):
    library = f"/usr/lib/postgresql/{VERSION}/lib/ip4r.so"
    docker("exec", primary(cluster), "sh", "-c", f"mv {library} /tmp/; echo junk > {library}")
    psql(primary(cluster), "CREATE TABLE changed ()")
    (problem,) = wait_for_problems(cluster, "library-missing")
    assert "extension ip4r in database shop, cannot be loaded" in problem["message"]
    docker("exec", primary(cluster), "mv", "/tmp/ip4r.so", library)
    psql(primary(cluster), "DROP TABLE changed")
    wait_until_cleared(cluster, "library-missing")


def test_apply_lists_pending_extension_updates_and_refuses_a_downgrade(cluster):
    """This runs last, because it drops ip4r to make the bare image acceptable."""
    node = primary(cluster)
    psql(node, "DROP TABLE t; DROP EXTENSION ip4r")
    psql(node, "CREATE EXTENSION hstore VERSION '1.7'")
    (note,) = cluster.inv("apply", "--dry-run", "--json").json["notes"]
    run_in_shell(note.partition("run: ")[2])
    assert cluster.inv("apply", "--dry-run", "--json").json["notes"] == []
    # Simulate a running container with a newer version of the extension than the new image has.
    docker("exec", node, "touch", f"/usr/share/postgresql/{VERSION}/extension/hstore--1.8--9.9.sql")
    psql(node, "ALTER EXTENSION hstore UPDATE TO '9.9'")
    assert "does not support version 9.9" in cluster.inv("apply", check=3).stderr
    psql(node, "DROP EXTENSION hstore")
