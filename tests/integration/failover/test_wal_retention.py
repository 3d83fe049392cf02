"""Tests that WAL retention for an absent node is limited, and that the node can still rejoin.

The tests share a cluster, and run in order: the last ones raise the limits.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.protocol import paths
from pgha.settings.recommended import RECOMMENDED
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.queries import healthy_primary, sql
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster

KEPT_MB = 32
SEGMENT_MB = 16


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    limits = {"WAL_KEEP_MAX_MB": str(KEPT_MB), "ARCHIVE_MAX_MB": "64"}
    made = RealCluster("bounds", tmp_path_factory.mktemp("bounds"), **limits)
    try:
        made.set_postgres_settings(wal_level="logical", **RECOMMENDED)
        made.inv("init")
        made.client.start()
        await_wal_limit(made)  # `init` copies the standby, which lifts the limit for a while.
        yield made
    finally:
        made.tear_down()


def write_wal_segments(cluster: RealCluster, segments: int) -> None:
    """Write this many nearly empty WAL segments, then a checkpoint, which removes unneeded WAL."""
    for _ in range(segments):
        cluster.client.psql(
            "SELECT pg_logical_emit_message(true, 'x', 'x'); SELECT pg_switch_wal()"
        )
    cluster.client.psql("CHECKPOINT")


def kept_segments(cluster: RealCluster) -> int:
    """Count the past segments in pg_wal; preallocated files do not count."""
    past = "length(name) = 24 AND name < pg_walfile_name(pg_current_wal_lsn())"
    return int(cluster.client.psql(f"SELECT count(*) FROM pg_ls_waldir() WHERE {past}"))


def megabytes(cluster: RealCluster, node: str, directory: str) -> int:
    words = ("exec", cluster.container(node), "du", "-sm", "--exclude=aside", directory)
    return int(docker(*words).split()[0])


def setting(cluster: RealCluster, name: str) -> str:
    return cluster.client.psql(f"SHOW {name}").strip()


def await_wal_limit(cluster: RealCluster) -> None:
    """Wait until the WAL limit applies again; it is lifted until a new copy has caught up."""
    wait_until(
        lambda: setting(cluster, "max_slot_wal_keep_size") == f"{KEPT_MB}MB",
        timeout_s=VERDICT_WAIT_S,
        what="WAL_KEEP_MAX_MB counts",
        pause_s=0.5,
    )


def await_problem_remedy(cluster: RealCluster, code: str) -> str:
    """Wait until `status` reports a problem with this code, and return its remedy."""
    found: list[str] = []

    def there() -> bool:
        found[:] = [p["remedy"] for p in cluster.status()["problems"] if p["code"] == code]
        return bool(found)

    wait_until(there, timeout_s=VERDICT_WAIT_S, what=f"status tells of {code}", pause_s=0.5)
    return found[0]


def test_status_advises_a_new_copy_for_a_standby_that_was_down_too_long(
    cluster: RealCluster,
) -> None:
    docker("stop", cluster.container("node-1"))
    write_wal_segments(cluster, 12)
    assert kept_segments(cluster) <= KEPT_MB // SEGMENT_MB + 1
    docker("start", cluster.container("node-1"))
    # At first the other nodes get no heartbeats from its agent, and `status` advises waiting.
    wait_until(
        lambda: await_problem_remedy(cluster, "slot-lost").startswith(
            "inv recovery --node node-1 --force"
        ),
        timeout_s=VERDICT_WAIT_S,
        what="status advises a new copy",
        pause_s=0.5,
    )
    wait_until(
        lambda: cluster.role("node-1") == "standby",
        timeout_s=VERDICT_WAIT_S,
        what="node-1 asks",
        pause_s=0.5,
    )


def test_the_advised_copy_is_reported_by_status_and_its_wal_is_retained(
    cluster: RealCluster,
) -> None:
    """The copy is suspended midway while more WAL than WAL_KEEP_MAX_MB is written."""
    # Add more data than the socket buffers hold, or the primary would finish sending before the
    # copy is suspended.
    cluster.client.psql(
        "CREATE TABLE filler (t text STORAGE PLAIN);"
        "INSERT INTO filler SELECT repeat('x', 7000) FROM generate_series(1, 15000)"
    )
    node = cluster.container("node-1")
    begun = "test -e /var/lib/pgha/volume/pgdata.incoming/backup_label"
    hold = f"until {begun} && pkill -STOP -x pg_basebackup; do sleep 0.01; done"
    held = subprocess.Popen(("docker", "exec", node, "sh", "-c", hold))
    pool = ThreadPoolExecutor()
    copying = pool.submit(cluster.inv, "recovery", "--node", "node-1", "--force", "--yes")
    try:
        assert held.wait(60) == 0
        # The limit is lifted before the copy's checkpoint, which would invalidate its slot.
        assert setting(cluster, "max_slot_wal_keep_size") != f"{KEPT_MB}MB"
        assert await_problem_remedy(cluster, "copying") == "inv status --watch"
        write_wal_segments(cluster, 3 * KEPT_MB // SEGMENT_MB)
    finally:
        docker("exec", node, "pkill", "-CONT", "-x", "pg_basebackup")
        pool.shutdown()
    # The node must be stopped first, or it would keep requesting the lost WAL and move its new slot
    # back.
    assert "✓ Stop and demote node-1" in copying.result().stderr
    cluster.wait_for_verdict("healthy")


def test_witness_that_was_down_too_long_resumes_from_the_primarys_position(
    cluster: RealCluster,
) -> None:
    await_wal_limit(cluster)
    docker("stop", cluster.container("node-2"))
    write_wal_segments(cluster, 12)
    await_problem_remedy(cluster, "slot-lost")
    docker("start", cluster.container("node-2"))
    cluster.wait_for_verdict("healthy")
    docker("stop", cluster.container("node-1"))
    # The witness's acknowledgement counts again: without it this commit would hang.
    cluster.client.psql("CREATE TABLE counts_again (i int)")
    docker("start", cluster.container("node-1"))
    cluster.wait_for_verdict("healthy")


def test_unwritable_archive_does_not_fill_the_data_disk(
    cluster: RealCluster,
) -> None:
    """PostgreSQL keeps unarchived WAL regardless of its other limits."""
    name = cluster.container("node-0")
    pid = docker("inspect", "-f", "{{.State.Pid}}", name).strip()
    mount = ("nsenter", "-t", pid, "-m", "mount", "-o")
    subprocess.run((*mount, "remount,ro,bind", "/var/lib/postgresql/archive"), check=True)
    try:
        write_wal_segments(cluster, 20)

        def bounded() -> bool:
            cluster.client.psql("CHECKPOINT")
            # Allow WAL_KEEP_MAX_MB for the archive, and as much again for absent nodes.
            return kept_segments(cluster) <= 2 * KEPT_MB // SEGMENT_MB + 1

        wait_until(bounded, timeout_s=60.0, what="pg_wal is bounded", pause_s=0.5)
        await_problem_remedy(cluster, "archive-stuck")
        await_problem_remedy(cluster, "archive-gap")
    finally:
        subprocess.run((*mount, "remount,rw,bind", "/var/lib/postgresql/archive"), check=True)
    # Archiving resumes once the disk is writable again.
    write_wal_segments(cluster, 3)
    cluster.wait_for_verdict("healthy")


def test_archives_on_the_primary_and_the_witness_stay_within_their_limit(
    cluster: RealCluster,
) -> None:
    write_wal_segments(cluster, 12)

    def bounded() -> bool:
        # The node's main process checks every five seconds.
        kept = [megabytes(cluster, n, "/var/lib/postgresql/archive") for n in ("node-0", "node-2")]
        return max(kept) <= 64 + 2 * SEGMENT_MB

    wait_until(bounded, timeout_s=60.0, what="what is kept is bounded", pause_s=0.5)


def test_new_wal_limits_apply_to_a_running_cluster_and_zero_fits_the_disk(
    cluster: RealCluster,
) -> None:
    """This must also work while a node is down, since that is when the limits matter."""
    docker("stop", cluster.container("node-1"))
    cluster.inv("recovery", environ={"WAL_KEEP_MAX_MB": "48", "ARCHIVE_MAX_MB": "96"})
    wait_until(
        lambda: setting(cluster, "max_slot_wal_keep_size") == "48MB",
        timeout_s=30.0,
        what="PostgreSQL keeps 48 MB",
    )
    cluster.change(WAL_KEEP_MAX_MB="0")
    cluster.inv("recovery")
    sizes = "pg_size_bytes(current_setting('max_slot_wal_keep_size')) > 48 * 1024 * 1024"
    wait_until(
        lambda: cluster.client.psql(f"SELECT {sizes}").strip() == "t",
        timeout_s=30.0,
        what="PostgreSQL keeps what the disk has room for",
    )
    # Eight segments are more than the old limits would have kept.
    write_wal_segments(cluster, 8)
    docker("start", cluster.container("node-1"))
    cluster.wait_for_verdict("healthy")


def stall_a_consumer(cluster: RealCluster, primary: str, slot: str, unread_mb: int) -> str:
    """Stop a logical consumer by a signal, write past it, and return its walsender's PID."""
    sql(cluster, primary, f"SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding')")
    # Disable the timeout, which would also end the walsender, only later.
    place = (
        f"host=/var/run/postgresql port={cluster.settings.pgport} dbname=postgres"
        " options=-cwal_sender_timeout=0"
    )
    inside = ("-u", "postgres", cluster.container(primary))
    read = f"echo $$ > /tmp/{slot}; exec pg_recvlogical -d '{place}' -S {slot} --start -n -f -"
    docker("exec", "-d", *inside, "sh", "-c", f"{read} > /dev/null")
    streams = (
        "SELECT pid FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid"
        f" WHERE slot_name = '{slot}' AND state = 'streaming'"
    )
    sender = wait_until(lambda: sql(cluster, primary, streams), timeout_s=20, what="it reads")
    docker("exec", *inside, "sh", "-c", f"kill -STOP $(cat /tmp/{slot})")
    write = "SELECT count(pg_logical_emit_message(true, 'a', repeat('x', 1000000)))"
    sql(cluster, primary, f"{write} FROM generate_series(0, {unread_mb})")
    return sender


def test_stalled_logical_consumers_do_not_prevent_a_clean_switchover(cluster: RealCluster) -> None:
    """With 30 MB unread, the socket of the first one's walsender is full."""
    old = healthy_primary(cluster)
    senders = [stall_a_consumer(cluster, old, f"stuck_{mb}", mb) for mb in (30, 0)]
    cluster.inv("failover", "--yes")
    inside = ("exec", "-u", "postgres", cluster.container(old))
    docker(*inside, "sh", "-c", "kill -KILL $(cat /tmp/stuck_*)")

    journal = map(json.loads, docker(*inside, "cat", str(paths.JOURNAL)).splitlines())
    fence = [line for line in journal if line.get("verb") == "fence"][-1]
    assert fence["result"].startswith("fenced (fast)")
    ended = [line for line in cluster.said().splitlines() if "due to administrator command" in line]
    for sender in senders:
        assert any(f"[{sender}]" in line for line in ended)
    assert healthy_primary(cluster) != old
