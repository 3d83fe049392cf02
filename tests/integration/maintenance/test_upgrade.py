"""`upgrade` of three nodes from PostgreSQL 17 to 18 with hard links, and `upgrade --back`.

The tests share a cluster and run in order.
"""

from datetime import UTC, datetime

import pytest

from pgha.provision.pre_upgrade import pre_upgrade_image
from tests.client.client import docker
from tests.integration.maintenance.shop import (
    assert_shop_is_intact,
    assert_upgraded_as_announced,
    create_shop_database,
    upgrade_under_load,
)
from tests.integration.maintenance.upgrades import (
    THREE_WITH_DATA,
    assert_failover_works,
    before_upgrade,
    major,
    restored,
    sql,
    wait_for_next_write,
    writing,
)

FIRST_ITEM = """SELECT current_setting('server_version_num')::int / 10000, name,
to_regclass('since') FROM items WHERE id = 1"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three data nodes, whose primary is not MASTER_NODE.

    One standby is upgraded with hard links, and the other is rebuilt. So only one node keeps usable
    old data, and no election is possible during a rollback.
    """
    directory = tmp_path_factory.mktemp("up")
    (directory / "repository").mkdir()
    more = {"BACKUP_REPO": str(directory / "repository"), "TLS": "required", **THREE_WITH_DATA}
    with before_upgrade("up", directory, **more) as made:
        create_shop_database(made)
        made.inv("failover")
        made.wait_for_verdict("healthy")
        yield made


def test_link_upgrade_to_an_earlier_release_is_refused_without_affecting_clients(cluster):
    with writing(cluster, links=False) as writer:
        before = without_backups(cluster.fingerprint())
        said = cluster.inv("upgrade", "--yes", check=3).stderr
        cluster.inv("upgrade", "--dry-run")
        assert without_backups(cluster.fingerprint()) == before
    assert "was released before the one the cluster runs" in said
    assert "A test upgrade by dump and restore succeeded. Expected downtime: about" in said
    assert "--by-dump" in said.splitlines()[-1]
    assert writer.written.errors == {}


def without_backups(fingerprint):
    """Return a fingerprint without the status and the files, which scheduled backups change."""
    return {key: fingerprint[key] for key in ("containers", "networks", "roles")}


def test_failed_pg_upgrade_rolls_back_automatically_and_clients_keep_sessions(cluster):
    def spoil(_):
        sql(cluster, "CREATE TABLE late (a regproc)")  # pg_upgrade rejects this column type.

    # Unlike a dump, hard links keep a subscription, so the rehearsal accepts it.
    sql(cluster, "CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false)")
    with writing(cluster, links=True) as writer:
        done = cluster.interrupted("upgrade", "--yes", at="pgha-node backup", by=spoil)
        wait_for_next_write(writer)
    sql(cluster, "ALTER SUBSCRIPTION feed SET (slot_name = NONE); DROP SUBSCRIPTION feed")
    sql(cluster, "DROP TABLE IF EXISTS late")
    assert done.code == 1, done
    assert "Rolled back to PostgreSQL 17; your data is intact" in done.stderr
    assert "public.late.a" in done.stderr
    assert writer.written.errors == {}
    assert cluster.status()["verdict"] == "healthy"


@pytest.fixture(scope="module")
def upgraded(cluster):
    return upgrade_under_load(cluster, links=True)


def test_upgrade_keeps_clients_slots_and_data_and_announces_the_exceptions(cluster, upgraded):
    assert_upgraded_as_announced(cluster, upgraded.said, links=True)
    assert "is already on PostgreSQL 18" in cluster.inv("upgrade").stderr


def test_a_failover_after_the_upgrade_loses_nothing(cluster, upgraded):
    assert_failover_works(cluster)
    assert_shop_is_intact(cluster)
    assert not cluster.client.lost(upgraded.written, door=False)


def test_one_apply_after_the_upgrade_replaces_the_poolers(cluster, upgraded):
    cluster.inv("apply")
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []


def test_backups_of_both_versions_are_restored_after_the_upgrade(cluster, upgraded):
    refused = cluster.inv("restore", "--to", upgraded.before, "--in-place", "--yes", check=3)
    assert "--into before-upgrade" in refused.stderr
    assert not cluster.inv("backups", "--json").json["faults"]
    for to, has in ((upgraded.before, "17|ä1|"), ("latest", "18|again|")):
        with restored(cluster, to) as copy:
            assert copy(FIRST_ITEM, "shop") == has


@pytest.fixture(scope="module")
def abandoned(cluster, upgraded):
    """Write to the new version, and return a time after that write."""
    sql(cluster, "CREATE TABLE since ()", "shop")
    return datetime.now(UTC).isoformat()


def test_upgrade_back_needs_confirmation_and_survives_a_cleanup_of_images(cluster, abandoned):
    docker("rmi", pre_upgrade_image(cluster.name, 17))
    said = cluster.inv("upgrade", "--back", check=3).stderr
    assert "loses everything written to PostgreSQL 18" in said
    cluster.inv("upgrade", "--back", "--yes")
    assert (major(cluster), sql(cluster, FIRST_ITEM, "shop")) == (17, "17|again|")
    told = cluster.inv("history").stdout
    assert "Upgrade from PostgreSQL 17 to 18" in told
    assert "Roll back to PostgreSQL 17" in told
    assert "No node reports an upgrade" in cluster.inv("upgrade", "--back").stderr
    assert_failover_works(cluster)
    assert_shop_is_intact(cluster)


def test_latest_then_restores_the_old_version_and_a_time_the_abandoned_one(cluster, abandoned):
    for to, has in (("latest", "17|again|"), (abandoned, "18|again|since")):
        with restored(cluster, to) as copy:
            assert copy(FIRST_ITEM, "shop") == has
