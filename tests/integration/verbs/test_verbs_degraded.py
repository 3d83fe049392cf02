"""Tests the verbs in degraded conditions, on real containers.

Examples are a single follower, an interrupted promotion and an unwritable disk. Each test is one
scenario.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import threading
from collections.abc import Iterator

import pytest

from pgha.commands.lsn import format_lsn, parse_lsn
from tests.extent import in_soak
from tests.integration.containers import Nodes, eventually, run
from tests.integration.verbs.verb_nodes import (
    disconnect,
    is_streaming,
    position,
    reconnect,
    supersede_a,
)

WAL = "/var/lib/pgha/volume/pgdata/pg_wal"
ARCHIVE = "/var/lib/postgresql/archive"
STATE = "/etc/pgpool2/pgha/state.json"
BOOT = "/proc/sys/kernel/random/boot_id"
REWINDING = "/var/lib/pgha/volume/rewinding"
PRINT_WHETHER_STREAMING = """
from pgha.node import state
from pgha.node.agent import disk, local_observer, login_check
node = state.read_node()
observer = local_observer.LocalObserver(node, login_check.LoginCheck(node), disk.DiskCheck())
print(observer.observe().receiving_wal)
"""
OPEN_GATE_CONCURRENTLY = """
from concurrent.futures import ThreadPoolExecutor
from pgha.node.postgres.server import gate
with ThreadPoolExecutor(4) as pool:
    for _ in range(300):
        gate.close()
        list(pool.map(gate.open_to_all, [1] * 4))
"""
PAGE_BYTES, SEGMENT_BYTES, ODD_BYTES = 8192, 16 * 1024 * 1024, 5 * 1024 * 1024


def start_verb_in_background(nodes: Nodes, name: str, verb: str) -> subprocess.Popen[bytes]:
    words = ("docker", "exec", "-u", "postgres", f"{nodes.prefix}-{name}", "pgha-node")
    return subprocess.Popen((*words, *verb.split()), stdout=subprocess.DEVNULL)


def run_python_on_node(nodes: Nodes, name: str, program: str) -> str:
    """Run a Python program on a node with the node's own modules, and return its output."""
    words = ("docker", "exec", "-i", "-u", "postgres", f"{nodes.prefix}-{name}", "/usr/bin/python3")
    found = "import sys; sys.path.append('/usr/lib/pgha')\n"
    return run(*words, "-IS", "-", stdin=found + program).strip()


def flush_lsn_by_follower(nodes: Nodes) -> dict[str, int]:
    """Return the flush LSN that each WAL receiver of node a reports, by name.

    Senders in the `startup` state are skipped: they only serve the query for a's WAL position with
    which each verb begins.
    """
    text = nodes.sql(
        "a",
        "SELECT json_object_agg(application_name, (coalesce(flush_lsn, '0/0') - '0/0')::bigint)"
        " FROM pg_stat_replication WHERE state <> 'startup';",
    )
    return json.loads(text) if text else {}


@contextlib.contextmanager
def continuous_writes(nodes: Nodes, name: str) -> Iterator[None]:
    """Write to a node continuously, without waiting for the quorum."""
    over = threading.Event()
    text = "SET synchronous_commit = local; UPDATE t SET i = i WHERE i < 2000;"

    def write() -> None:
        while not over.is_set():
            nodes.sql(name, text, check=False)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        over.set()
        writer.join()


@pytest.fixture
def busy(cluster: Nodes) -> Iterator[Nodes]:
    """A cluster in which only b follows the primary a, and a is written to continuously."""
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 200000);")
    disconnect(cluster, "w")
    with continuous_writes(cluster, "a"):
        yield cluster


def test_running_base_backup_does_not_count_towards_the_quorum(busy: Nodes) -> None:
    """The copy's WAL is not on disk yet, and all of it may be discarded."""
    busy.done("b", "halt", services="all")
    # On a busy primary, the WAL sender takes a moment to notice that its standby is gone.
    eventually(lambda: "b" not in flush_lsn_by_follower(busy))
    seen: set[str] = set()
    copying = start_verb_in_background(busy, "b", "copy upstream=a")
    while copying.poll() is None:
        seen |= flush_lsn_by_follower(busy).keys() - {"w"}
    assert copying.returncode == 0
    assert seen == {"pgha"}


def test_wal_acknowledged_during_a_recopy_survives_on_the_standby(busy: Nodes) -> None:
    acknowledged = 0
    copying = start_verb_in_background(busy, "b", "copy upstream=a")
    while copying.poll() is None:
        acknowledged = max(acknowledged, flush_lsn_by_follower(busy).get("b", 0))
    assert copying.returncode == 0
    assert acknowledged
    busy.docker("kill", "a")
    assert busy.vote("b", "b", 2).exit == 0
    assert position(busy, "b") >= acknowledged


def test_promotion_succeeds_after_one_died_while_writing_timeline_histories(
    cluster: Nodes,
) -> None:
    cluster.docker("kill", "a")
    for name in ("b", "w"):
        assert cluster.vote(name, "b", 5).exit == 0
    unused = "for n in 2 3 4; do for d in {0} {1}; do printf '1\\t0/1\\tnumber not used\\n' >"
    cluster.sh("b", f"{unused.format(WAL, ARCHIVE)} $d/0000000$n.history; done; done")
    cluster.docker("kill", "b")
    cluster.docker("start", "b")
    eventually(lambda: cluster.verb("b", "probe").report["main_running"])
    promoted = cluster.done("b", "promote", term=5)
    assert promoted.report["postgres"]["timeline"] == 5


def test_standby_streams_after_its_own_promotion_died_before_writing_wal(
    cluster: Nodes,
) -> None:
    """The standby has a history file for a timeline that the next primary never passed through."""
    cluster.done("b", "halt", services="all")
    assert cluster.vote("b", "b", 2).exit == 0
    left_at = position(cluster, "b")
    begun = f"printf '1\\t{format_lsn(left_at)}\\tno recovery target specified\\n' >"
    cluster.sh("b", f"for d in {WAL} {ARCHIVE}; do {begun} $d/00000002.history; done")
    cluster.done("a", "fence", reason="a promotion of its own")
    cluster.sh("a", f'sed -i \'s/"role": "fenced"/"role": "standby"/\' {STATE}')
    cluster.done("a", "promote", term=3)
    cluster.done("b", "follow", upstream="a", term=3)
    assert cluster.sql("a", "INSERT INTO t VALUES (1); SELECT count(*) FROM t;") == "1"


def test_rewind_interrupted_while_copying_is_redone(cluster: Nodes) -> None:
    """From the start, pg_rewind overwrites the information that it needs about its target."""
    cluster.sql("a", "SELECT pg_logical_emit_message(false, 'x', repeat('x', 100000000));")
    supersede_a(cluster, 100000)
    short = f"find {WAL} -name {'?' * 24} -size -{SEGMENT_BYTES}c | grep -q ."
    cluster.sh("a", f"pgha-node rewind upstream=b & until {short}; do :; done; kill -9 $!")
    assert cluster.verb("a", "follow", upstream="b", term=2).code == "rewinding"
    cluster.done("a", "rewind", upstream="b")
    cluster.done("a", "follow", upstream="b", term=2)
    assert cluster.sql("a", "SELECT count(*), min(i) FROM t;") == "100000|1"


def test_rewind_interrupted_at_its_end_is_completed(cluster: Nodes) -> None:
    """The rewound data is consistent only with WAL that the source has written meanwhile."""
    supersede_a(cluster, 100000)
    cluster.done("a", "rewind", upstream="b")
    left_at = parse_lsn(cluster.sql("b", "SELECT pg_current_wal_flush_lsn();"))
    cluster.sh("a", f"echo $(cat {BOOT}) 2 {left_at} > {REWINDING}; rm {WAL}/../standby.signal")
    cluster.sql("b", "UPDATE t SET i = i + 1;")
    assert cluster.verb("a", "follow", upstream="b", term=2).code == "rewinding"
    assert "completed" in cluster.done("a", "rewind", upstream="b").document["did"]
    cluster.done("a", "follow", upstream="b", term=2)
    disconnect(cluster, "w")
    assert cluster.sql("b", "INSERT INTO t VALUES (0); SELECT count(*) FROM t;") == "100001"
    eventually(lambda: cluster.sql("a", "SELECT count(*), min(i) FROM t;") == "100001|0")


def rewound_with_a_hole(cluster: Nodes) -> int:
    """Rewind a to b, zero ten pages of the last WAL that was copied, and return the hole's LSN.

    Such a hole appears if WAL is copied while it is being written.
    """
    supersede_a(cluster, 10000)
    cluster.sql("b", "UPDATE t SET i = i;")
    cluster.done("a", "rewind", upstream="b")
    needed = cluster.sh(
        "a", f"pg_controldata {WAL}/.. | sed -n 's/^Minimum recovery.*location: *//p'"
    )
    segment = cluster.sql("b", f"SELECT pg_walfile_name('{needed}');")
    page = parse_lsn(needed) // PAGE_BYTES - 20
    hole = f"bs={PAGE_BYTES} seek={page % (SEGMENT_BYTES // PAGE_BYTES)} count=10 conv=notrunc"
    cluster.sh("a", f"dd if=/dev/zero of={WAL}/{segment} {hole} 2> /dev/null")
    return page * PAGE_BYTES


def test_rewound_node_starts_even_if_its_source_dies_right_afterwards(cluster: Nodes) -> None:
    """A rewound node needs all WAL that the source had written by the end of the rewind.

    The last of that WAL may have been written too late to be copied, or only copied in part.
    """
    hole = rewound_with_a_hole(cluster)
    cluster.sh("a", f"echo $(cat {BOOT}) 2 {hole} > {REWINDING}")
    cluster.done("a", "rewind", upstream="b")
    cluster.docker("kill", "b")
    cluster.docker("kill", "w")
    cluster.done("a", "stand_by")
    assert cluster.sql("a", "SELECT count(*), min(i) FROM t;") == "10000|1"


def test_rewound_node_is_promoted_with_wal_that_only_the_witness_has(cluster: Nodes) -> None:
    """The source died before the missing WAL could be fetched from it."""
    rewound_with_a_hole(cluster)
    cluster.docker("kill", "b")
    assert cluster.vote("w", "a", 3).exit == 0
    assert cluster.vote("a", "a", 3).exit == 0
    assert position(cluster, "a") < position(cluster, "w")
    cluster.done("a", "stand_by")
    cluster.done("a", "fetch", source="w")
    cluster.done("a", "promote", term=3, lsn=format_lsn(position(cluster, "w")))
    assert cluster.sql("a", "SELECT count(*), min(i) FROM t;") == "10000|1"


def test_interrupted_rewind_needs_a_copy_after_a_reboot_or_timeline_change(cluster: Nodes) -> None:
    """A second pg_rewind would not rewrite torn pages, or data outside the new source's WAL."""
    supersede_a(cluster, 1000)
    for mark in ("another-boot 2 0", f"$(cat {BOOT}) 3 0"):
        cluster.sh("a", f"echo {mark} > {REWINDING}")
        assert cluster.verb("a", "rewind", upstream="b").code == "cannot-rewind"
    cluster.done("a", "copy", upstream="b")
    cluster.done("a", "follow", upstream="b", term=2)
    assert cluster.sql("a", "SELECT count(*), min(i) FROM t;") == "1000|1"


def test_wal_is_fetched_across_skipped_timeline_numbers(cluster: Nodes) -> None:
    disconnect(cluster, "b")
    cluster.sql("a", "INSERT INTO t VALUES (1);")
    # Node a is promoted again, in term 4, and w follows it.
    cluster.done("a", "fence", reason="a promotion of its own")
    cluster.sh("a", f'sed -i \'s/"role": "fenced"/"role": "standby"/\' {STATE}')
    cluster.done("a", "promote", term=4)
    cluster.done("w", "follow", upstream="a", term=4)
    cluster.sql("a", "INSERT INTO t SELECT generate_series(2, 1000);")
    cluster.docker("kill", "a")
    reconnect(cluster, "b")
    for name in ("w", "b"):
        assert cluster.vote(name, "b", 6).exit == 0
    cluster.done("b", "fetch", source="w")
    promoted = cluster.done("b", "promote", term=6)
    assert promoted.report["postgres"]["timeline"] == 6
    cluster.done("w", "follow", upstream="b", term=6)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "1000"


def test_witness_resumes_streaming_after_its_segment_was_only_partly_padded(cluster: Nodes) -> None:
    """After a full disk, a power cut or a vote's SIGKILL, pg_receivewal refuses such a size."""
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
    (partial,) = cluster.sh("w", f"ls {ARCHIVE}/*.partial").split()
    written = parse_lsn(cluster.sql("a", "SELECT pg_current_wal_flush_lsn();")) % SEGMENT_BYTES
    assert written < ODD_BYTES
    had = f"head -c {written} {partial} | sha256sum"
    before = cluster.sh("w", had)
    cluster.sh("w", "kill -9 $(cat /run/pgha/pg_receivewal.pid)")
    eventually(lambda: not cluster.sh("w", "pgrep pg_receivewal", check=False))
    ended_at = cluster.verb("w", "probe").report["wal"]["lsn"]
    cluster.sh("w", f"truncate -s {ODD_BYTES} {partial}")
    assert cluster.verb("w", "probe").report["wal"]["lsn"] == ended_at
    cluster.done("w", "tend")
    eventually(lambda: is_streaming(cluster, "w"))
    assert cluster.sh("w", f"stat -c %s {partial}") == str(SEGMENT_BYTES)
    assert cluster.sh("w", had) == before
    # The witness's acknowledgement alone completes a majority again.
    disconnect(cluster, "b")
    assert cluster.sql("a", "INSERT INTO t VALUES (0); SELECT count(*) FROM t;") == "1001"


def test_witness_follows_if_the_old_timeline_ended_on_a_segment_boundary(cluster: Nodes) -> None:
    """The WAL receiver would resume after that segment.

    No other primary ever reached that position on that timeline.
    """
    cluster.sql("a", "INSERT INTO t VALUES (1);")
    segment = cluster.sql("a", "SELECT pg_walfile_name(pg_current_wal_lsn());")
    cluster.sql("a", "SELECT pg_switch_wal();")
    eventually(lambda: cluster.sh("w", f"ls {ARCHIVE}/{segment}", check=False) != "")
    cluster.docker("kill", "a")
    for name in ("b", "w"):
        assert cluster.vote(name, "b", 2).exit == 0
    cluster.done("b", "promote", term=2)
    cluster.done("w", "follow", upstream="b", term=2)
    assert cluster.sql("b", "INSERT INTO t VALUES (2); SELECT count(*) FROM t;") == "2"


def test_witness_follows_after_missing_a_whole_term_within_one_segment(
    cluster: Nodes,
) -> None:
    """That term's WAL file has another name by then, and the new primary does not look for it."""
    disconnect(cluster, "w")
    cluster.docker("kill", "a")
    assert cluster.vote("b", "b", 2).exit == 0
    cluster.done("b", "promote", term=2)
    cluster.docker("start", "a")
    eventually(lambda: cluster.verb("a", "probe").report["main_running"])
    cluster.done("a", "follow", upstream="b", term=2)
    cluster.sql("b", "INSERT INTO t VALUES (1);")
    cluster.docker("kill", "b")
    assert cluster.vote("a", "a", 3).exit == 0
    cluster.done("a", "promote", term=3)
    reconnect(cluster, "w")
    cluster.done("w", "follow", upstream="a", term=3)
    assert cluster.sql("a", "INSERT INTO t VALUES (2); SELECT count(*) FROM t;") == "2"


def test_vote_finds_the_end_of_wal_in_a_partly_padded_segment(cluster: Nodes) -> None:
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
    written = parse_lsn(cluster.sql("a", "SELECT pg_current_wal_flush_lsn();"))
    cluster.docker("kill", "a")
    eventually(lambda: not cluster.sh("w", "pgrep pg_receivewal", check=False))
    cluster.sh("w", f"truncate -s {ODD_BYTES} {ARCHIVE}/*.partial")
    for name in ("w", "b"):
        assert cluster.vote(name, "b", 2).exit == 0
    assert position(cluster, "w") >= written
    cluster.done("b", "promote", term=2)
    cluster.done("w", "follow", upstream="b", term=2)


def postgres_is_stopped(nodes: Nodes, name: str) -> bool:
    return not nodes.sh(name, "pgrep -f '^/usr/lib/postgresql/.*/postgres '", check=False)


def test_partitioned_primary_stops_even_if_its_state_file_is_unwritable(attended: Nodes) -> None:
    attended.sh("a", f"chmod 555 $(dirname {STATE})", user="root")
    disconnect(attended, "a")
    eventually(lambda: postgres_is_stopped(attended, "a"))
    attended.sh("a", f"chmod 700 $(dirname {STATE})", user="root")


@pytest.mark.parametrize("how", [f"rm {STATE}", *in_soak(f"echo nonsense > {STATE}")])
def test_primary_stops_if_its_state_file_is_missing_or_corrupt(attended: Nodes, how: str) -> None:
    attended.sh("a", how)
    eventually(lambda: postgres_is_stopped(attended, "a"))


# Suspends the startup process as soon as it appears, which makes recovery last as long as needed.
_STALL = "until pkill -STOP -f '^postgres: .*startup'; do :; done"
_SERVER = "head -n 1 /var/lib/postgresql/data/postmaster.pid"


def test_vote_does_not_interrupt_a_long_crash_recovery(cluster: Nodes) -> None:
    """If each vote stopped the recovery, it would never finish, and no node would be elected."""
    cluster.sql("a", "CHECKPOINT; INSERT INTO t SELECT generate_series(1, 300000);")
    acknowledged = flush_lsn_by_follower(cluster)["b"]
    cluster.docker("kill", "a")
    disconnect(cluster, "b")
    cluster.docker("start", "a")
    eventually(lambda: cluster.verb("a", "probe").report["main_running"])
    stalled = subprocess.Popen(("docker", "exec", f"{cluster.prefix}-a", "sh", "-c", _STALL))
    starting = start_verb_in_background(cluster, "a", "stand_by")
    assert stalled.wait(20) == 0
    assert starting.wait(20) == 0
    server = cluster.sh("a", _SERVER)
    for term in (2, 3):
        assert cluster.vote("a", "a", term).exit == 0
        assert position(cluster, "a") >= acknowledged
        assert cluster.sh("a", _SERVER) == server
    assert not postgres_is_stopped(cluster, "a")
    cluster.sh("a", "pkill -CONT -f '^postgres: .*startup'")
    promoted = cluster.done("a", "promote", term=3)
    assert promoted.report["postgres"]["timeline"] == 3
    assert cluster.sql("a", "SELECT count(*) FROM t;") == "300000"


def test_leftovers_of_a_killed_wal_fetch_do_not_shorten_the_wal(cluster: Nodes) -> None:
    """PostgreSQL tries archived segments first, and would accept the shorter leftover segment."""
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
    segment = cluster.sql("a", "SELECT pg_walfile_name(pg_current_wal_lsn());")
    cluster.sh("b", f"mkdir -m 700 {ARCHIVE}/left && cp {WAL}/{segment} {ARCHIVE}/left/")
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1001, 2000);")
    acknowledged = flush_lsn_by_follower(cluster)["b"]
    for name in ("a", "b"):
        cluster.docker("kill", name)
    cluster.docker("start", "b")
    eventually(lambda: cluster.verb("b", "probe").report["main_running"])
    cluster.sh("b", f"mv {ARCHIVE}/left {ARCHIVE}/incoming")
    cluster.done("b", "stand_by")
    assert cluster.vote("b", "b", 2).exit == 0
    assert position(cluster, "b") >= acknowledged
    assert not cluster.sh("b", f"ls -d {ARCHIVE}/incoming", check=False)
    cluster.done("b", "promote", term=2)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "2000"


def test_fencing_works_even_if_the_lock_file_cannot_be_written(cluster: Nodes) -> None:
    """Simulates a full Docker disk: every write to /dev/full fails."""
    inside = run("docker", "inspect", "-f", "{{.State.Pid}}", f"{cluster.prefix}-a").strip()
    run("nsenter", "-t", inside, "-m", "mount", "--bind", "/dev/full", "/run/pgha/verb.lock")
    cluster.done("a", "fence", reason="a full disk", to="b")
    assert postgres_is_stopped(cluster, "a")


def test_commit_ending_on_a_wal_page_boundary_is_confirmed_by_a_majority(cluster: Nodes) -> None:
    """PostgreSQL then reports the position after the next page's header as the end of its WAL.

    No node has that position on disk until something else is written.
    """
    cluster.done("a", "confirm", term=1)
    place = "SELECT pg_current_wal_insert_lsn() - '0/0';"
    # In bytes: the record that `confirm` writes, the smallest record for a message of more than 255
    # bytes, and the page header.
    confirmed, least, header = 104, 320, 24

    def fill_up() -> bool:
        here = int(cluster.sql("a", place))
        end = (here // PAGE_BYTES + 1) * PAGE_BYTES - confirmed
        size = end - here
        if size < least:
            end, size = end + PAGE_BYTES, size + PAGE_BYTES - header
        text = f"SELECT pg_logical_emit_message(false, 'pgha', repeat('x', {size - 58}));"
        cluster.sql("a", text)
        return int(cluster.sql("a", place)) == end

    eventually(fill_up)
    cluster.done("a", "confirm", term=1, wait_s=2)
    flushed = int(cluster.sql("a", "SELECT pg_current_wal_flush_lsn() - '0/0';"))
    assert flushed % PAGE_BYTES == 0


def test_agent_sees_a_standby_as_streaming_from_an_idle_primary(
    cluster: Nodes,
) -> None:
    """The WAL receiver reports `streaming` only after it gets new WAL.

    If the agent mistook that for a stalled stream, it would reconfigure the standby every ten
    seconds, and `inv history` would list each time.
    """
    writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer';"
    cluster.sh("a", f"kill -STOP {cluster.sql('a', writer)}")
    cluster.done("b", "halt", services="all")
    cluster.done("b", "follow", upstream="a", term=1)
    eventually(lambda: run_python_on_node(cluster, "b", PRINT_WHETHER_STREAMING) == "True")


def test_gate_is_open_after_several_threads_open_it_concurrently(cluster: Nodes) -> None:
    """A promoting command and the agent may both open the gate.

    One must not remove the other's file and fail, and PostgreSQL must not read an empty file and
    reject all clients.
    """
    run_python_on_node(cluster, "a", OPEN_GATE_CONCURRENTLY)
    assert cluster.sh("a", "cat /etc/pgpool2/pgha/gate_hba.conf") == "include clients_hba.conf"
