"""What prevents an upgrade, and the rehearsal of `upgrade --by-dump`, on one node.

The tests share a cluster and run in order.
"""

import re

import pytest

from tests.client.client import docker
from tests.extent import soak
from tests.integration.maintenance.shop import (
    assert_upgraded_as_announced,
    create_shop_database,
    upgrade_under_load,
)
from tests.integration.maintenance.upgrades import before_upgrade, sql, version
from tests.integration.real_cluster import ONE_NODE

REHEARSE = ("upgrade", "--by-dump", "--rehearse")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with before_upgrade("dump", tmp_path_factory.mktemp("dump"), **ONE_NODE) as made:
        yield made


def test_until_the_upgrade_the_cluster_can_be_started_but_gets_no_new_container(cluster):
    assert "→ inv upgrade" in cluster.inv("apply", check=3).stderr
    cluster.inv("stop")
    cluster.inv("start")
    docker("rm", "-f", cluster.container("node-0"))
    assert "POSTGRES_VERSION=17" in cluster.inv("start", check=3).stderr
    cluster.change(**version(17))
    cluster.inv("start")
    cluster.change(**version(18))
    cluster.wait_for_verdict("healthy")


def test_upgrade_is_refused_while_another_change_is_pending(cluster):
    cluster.change(MEMORY_MB="1024")
    refused = cluster.inv("upgrade", check=3)
    cluster.change(MEMORY_MB="2048")
    assert "configuration changes are pending" in refused.stderr


def test_the_rehearsal_reports_idle_slots_closed_databases_and_subscriptions(cluster):
    sql(cluster, "SELECT pg_create_logical_replication_slot('idle', 'pgoutput')")
    sql(cluster, "CREATE DATABASE shut ALLOW_CONNECTIONS false")
    sql(cluster, "CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false)")
    said = cluster.inv(*REHEARSE, check=3).stderr
    sql(cluster, "SELECT pg_drop_replication_slot('idle'); DROP DATABASE shut;")
    sql(cluster, "ALTER SUBSCRIPTION feed SET (slot_name = NONE); DROP SUBSCRIPTION feed")
    assert "logical slots are inactive: idle" in said
    assert "do not allow connections: shut" in said
    assert "subscriptions: feed" in said


def test_the_rehearsal_reports_an_extension_that_the_new_image_lacks(cluster):
    base = "/usr/share/postgresql/17/extension/units"
    for file, text in ((f"{base}.control", "default_version = '1'\n"), (f"{base}--1.sql", "")):
        docker("exec", "-i", cluster.container("node-0"), "tee", file, stdin=text)
    sql(cluster, "CREATE EXTENSION units")
    said = cluster.inv(*REHEARSE, check=3).stderr
    sql(cluster, "DROP EXTENSION units")
    assert "lacks extensions: units" in said


def test_a_changed_collation_rules_out_hard_links_and_the_dump_is_offered(cluster):
    sql(cluster, 'CREATE TABLE t (name text COLLATE "de-x-icu" UNIQUE)')
    cluster.wait_for_verdict("healthy")
    before = cluster.fingerprint()
    said = cluster.inv("upgrade", "--rehearse", check=3).stderr
    assert re.search(r"postgres uses collation version \S+ of ICU", said)
    assert "Too few standbys" in said
    assert "A test upgrade by dump and restore succeeded" in said
    assert cluster.fingerprint() == before


@soak
def test_upgrade_by_dump_keeps_clients_slots_and_data(cluster):
    create_shop_database(cluster)
    upgraded = upgrade_under_load(cluster, links=False)
    assert_upgraded_as_announced(cluster, upgraded.said, links=False)
