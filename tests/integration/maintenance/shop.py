"""An application whose data, clients and logical slot must survive a major upgrade."""

from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from pgha.waiting import wait_until
from tests.client.client import Written, docker
from tests.integration.maintenance.upgrades import (
    FAST,
    add_tablespace,
    major,
    sql,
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

    try:
        yield got
    finally:
        docker("exec", client.name, "pkill", "pg_recvlogical", check=False)


@dataclass(frozen=True)
class Upgraded:
    """What a test has seen of an upgrade.

    said: the command's messages.
    written: the results of a client that wrote meanwhile.
    before: a time before the upgrade, at which the first item still had its first name.
    """

    said: str
    written: Written
    before: str


def upgrade_under_load(cluster, *, links):
    """Upgrade, and assert that a pooled client and a slot's consumer miss nothing."""
    with subscriber(cluster) as got:
        with writing(cluster, links=links) as writer:
            before = datetime.now(UTC).isoformat()
            sql(cluster, "INSERT INTO cache VALUES (2); DELETE FROM items WHERE id = 1;", "shop")
            sql(cluster, "INSERT INTO items VALUES (1, 'again', '[1,1]')", "shop")
            said = cluster.inv("upgrade", "--yes", *("--by-dump",) * (not links)).stderr
            wait_for_next_write(writer)
        assert writer.written.errors == {}
        rows = set(writer.written.acknowledged)
        wait_until(
            lambda: rows <= got(), timeout_s=90, what="the consumer has every row", pause_s=0.5
        )
    assert major(cluster) == 18
    return Upgraded(said, writer.written, before)


def assert_upgraded_as_announced(cluster, said, *, links):
    assert "Expected downtime: about" in said
    assert ("emptied: public.cache in shop" in said) == links
    assert ('ALTER EXTENSION "pg_stat_statements" UPDATE' in said) == links
    assert sql(cluster, "SELECT count(*) FROM cache", "shop") == ("0" if links else "1")
    assert_shop_is_intact(cluster)


def assert_shop_is_intact(cluster):
    assert sql(cluster, SHOP_QUERIES, "shop") == SHOP_RESULTS
    primary = cluster.container(cluster.status()["primary"])
    check = ("pg_amcheck", "--all", "--install-missing", "--heapallindexed")
    docker("exec", "-u", "postgres", primary, *check, "-p", str(cluster.settings.pgport))
