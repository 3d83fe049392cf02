"""`upgrade` from PostgreSQL 17 to 18 while a client writes, and the rehearsal's refusals."""

import re
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import soak
from tests.integration.maintenance.upgrades import (
    FAST,
    FIVE,
    THREE,
    add_tablespace,
    assert_failover_works,
    before_upgrade,
    major,
    restored,
    sql,
    version,
    wait_for_next_write,
    writing,
)

SHOP = """CREATE EXTENSION vector;
CREATE EXTENSION pg_stat_statements VERSION '1.10';
CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE, near vector(2)) TABLESPACE fast;
INSERT INTO items (name, near) SELECT 'ä' || n, ARRAY[n, 1] FROM generate_series(1, 2000) n;
CREATE INDEX ON items USING hnsw (near vector_l2_ops);
CREATE UNLOGGED TABLE cache (n int);
SELECT lo_from_bytea(4711, 'a large object');
GRANT SELECT ON items TO clerk;
VACUUM items;
"""
SHOP_QUERIES = """SET enable_seqscan = off;
SELECT name FROM items ORDER BY near <-> '[7,1]' LIMIT 1;
SELECT count(*), max(id) FROM items WHERE name > '';
SELECT last_value >= 2000 FROM items_id_seq;
SELECT encode(lo_get(4711), 'escape'), has_table_privilege('clerk', 'items', 'SELECT');
SELECT current_setting('work_mem'), pg_tablespace_location(oid) FROM pg_tablespace
 WHERE spcname = 'fast';
"""
SHOP_RESULTS = f"ä7\n2000|2000\nt\na large object|t\n9MB|{FAST}"


def create_shop_database(cluster):
    add_tablespace(cluster)
    sql(cluster, "CREATE DATABASE shop")
    sql(cluster, "CREATE ROLE clerk; ALTER ROLE ALL SET work_mem = '9MB';")
    sql(cluster, SHOP, "shop")


@contextmanager
def subscriber(cluster):
    """Yield a function that returns the row numbers received by a logical slot's consumer."""
    client = cluster.client
    sql(
        cluster,
        "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)",
    )
    how = (
        "--start",
        "--slot=cdc",
        "--file=/tmp/changes",
        "--fsync-interval=1",
        "--status-interval=1",
    )
    docker("exec", "-d", client.name, "pg_recvlogical", *how, "-d", client.conninfo(door=False))

    def got():
        lines = docker("exec", client.name, "cat", "/tmp/changes", check=False).splitlines()
        inserts = (line for line in lines if line.startswith("table public.written: INSERT"))
        return {int(line.partition("]:")[2].split()[0]) for line in inserts}

    yield got
    docker("exec", client.name, "pkill", "pg_recvlogical")


@pytest.mark.parametrize(
    ("nodes", "way"),
    [
        pytest.param(THREE, "links", id="three-links"),
        pytest.param(FIVE, "dump", id="five-dump"),
        pytest.param(THREE, "dump", id="three-dump", marks=soak),
        pytest.param(FIVE, "links", id="five-links", marks=soak),
    ],
)
def test_upgrade_from_17_to_18_loses_no_write_of_a_running_client(tmp_path, nodes, way):
    (tmp_path / "repository").mkdir()
    more = {"BACKUP_REPO": str(tmp_path / "repository"), "TLS": "required" if nodes else "on"}
    flags = ("--by-dump",) * (way == "dump")
    with before_upgrade("up", tmp_path, extended=True, **nodes, **more) as cluster:
        create_shop_database(cluster)
        cluster.inv("failover")
        cluster.inv("backup")
        with subscriber(cluster) as got:
            with writing(cluster, links=way == "links") as writer:
                assert "→ inv upgrade" in cluster.inv("apply", check=3).stderr
                moment = datetime.now(UTC).isoformat()
                sql(
                    cluster, "INSERT INTO cache VALUES (2); DELETE FROM items WHERE id = 1;", "shop"
                )
                sql(cluster, "INSERT INTO items VALUES (1, 'again', '[1,1]')", "shop")
                said = cluster.inv("upgrade", "--yes", *flags).stderr
                wait_for_next_write(writer)
            assert writer.written.errors == {}
            rows = set(writer.written.acknowledged)
            wait_until(lambda: rows <= got(), timeout_s=90, what="the consumer has every row")
            assert major(cluster) == 18
            assert "Expected downtime: about" in said
            assert ("emptied: public.cache in shop" in said) == (way == "links")
            assert ('ALTER EXTENSION "pg_stat_statements" UPDATE' in said) == (way == "links")
            assert (
                sql(cluster, "SELECT count(*) FROM cache", "shop")
                == {"links": "0", "dump": "1"}[way]
            )
            assert sql(cluster, SHOP_QUERIES, "shop") == SHOP_RESULTS
            assert "is already on PostgreSQL 18" in cluster.inv("upgrade").stderr
            assert_failover_works(cluster)
        assert sql(cluster, SHOP_QUERIES, "shop") == SHOP_RESULTS
        assert not cluster.client.lost(writer.written, door=False)
        primary = cluster.container(cluster.status()["primary"])
        check = ("pg_amcheck", "--all", "--install-missing", "--heapallindexed")
        docker("exec", "-u", "postgres", primary, *check, "-p", str(cluster.settings.pgport))
        cluster.inv("apply")
        assert "matches its configuration" in cluster.inv("apply").stderr
        if (nodes, way) in ((THREE, "links"), (FIVE, "dump")):
            restores_both_versions(cluster, moment)


def restores_both_versions(cluster, moment):
    refused = cluster.inv("restore", "--to", moment, "--in-place", "--yes", check=3).stderr
    assert "--into before-upgrade" in refused
    assert not cluster.inv("backups", "--json").json["faults"]
    for to, has in ((moment, "17|ä1"), ("latest", "18|again")):
        with restored(cluster, to) as copy:
            first = "SELECT current_setting('server_version_num')::int / 10000, name FROM items"
            assert copy(f"{first} WHERE id = 1", "shop") == has


def test_two_nodes_without_a_witness_are_upgraded(tmp_path):
    with before_upgrade("two", tmp_path, WITNESS_NODE="") as cluster:
        with writing(cluster, links=True) as writer:
            cluster.inv("upgrade", "--yes")
            cluster.inv("failover")
            wait_for_next_write(writer)
        assert (major(cluster), cluster.status()["verdict"]) == (18, "healthy")


def test_link_upgrade_to_an_earlier_release_is_refused_without_affecting_clients(tmp_path):
    with before_upgrade("real", tmp_path) as cluster:
        with writing(cluster, links=False) as writer:
            before = cluster.fingerprint()
            said = cluster.inv("upgrade", "--yes", check=3).stderr
            assert "was released before the one the cluster runs" in said
            assert "Expected downtime: about" in said
            assert "--by-dump" in said.splitlines()[-1]
            assert "Expected downtime:" in cluster.inv("upgrade", "--by-dump", "--rehearse").stderr
            assert "--yes" in cluster.inv("upgrade", "--by-dump", check=3).stderr
            cluster.inv("upgrade", "--dry-run")
            assert cluster.fingerprint() == before
        assert writer.written.errors == {}
        # Between `build` and `upgrade`, the cluster on the old version is still fully managed.
        assert_failover_works(cluster)
        cluster.inv("stop")
        cluster.inv("start")
        docker("rm", "-f", cluster.container("node-2"))
        assert "POSTGRES_VERSION=17" in cluster.inv("start", check=3).stderr


def test_upgrade_rehearsal_reports_each_obstacle(tmp_path):
    with before_upgrade("way", tmp_path, extended=True) as cluster:
        sql(cluster, "SELECT pg_create_logical_replication_slot('idle', 'pgoutput')")
        sql(cluster, "CREATE DATABASE shut ALLOW_CONNECTIONS false")
        said = cluster.inv("upgrade", "--rehearse", check=3).stderr
        assert "logical slots are inactive: idle" in said
        assert "do not allow connections: shut" in said
        sql(cluster, "SELECT pg_drop_replication_slot('idle'); DROP DATABASE shut;")
        sql(cluster, "CREATE EXTENSION ip4r")
        cluster.change(**version(18))
        cluster.inv("build")
        assert "lacks extensions: ip4r" in cluster.inv("upgrade", "--rehearse", check=3).stderr
        sql(cluster, "CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false)")
        assert "subscriptions: feed" in cluster.inv("upgrade", "--by-dump", check=3).stderr
        sql(cluster, "DROP EXTENSION ip4r")
        assert "Expected downtime:" in cluster.inv("upgrade", "--rehearse").stderr
        sql(cluster, "ALTER SUBSCRIPTION feed SET (slot_name = NONE); DROP SUBSCRIPTION feed")
        sql(cluster, 'CREATE TABLE t (name text COLLATE "de-x-icu" UNIQUE)')
        said = cluster.inv("upgrade", "--rehearse", check=3).stderr
        assert re.search(r"postgres uses collation version \S+ of ICU", said)
        assert "A test upgrade by dump and restore succeeded" in said
        cluster.change(SHM_SIZE_MB="300")
        assert "configuration changes are pending" in cluster.inv("upgrade", check=3).stderr
