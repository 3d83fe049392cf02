"""The verbs on a standby that accepts no connections yet, has paused replay, or lags far behind.

The tests use real containers, one scenario per test.
"""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator

import pytest

from pgha.commands.lsn import format_lsn
from pgha.node.postgres.transfer.fetch import PART_SEGMENTS
from tests.extent import in_soak
from tests.integration.containers import Nodes, eventually
from tests.integration.verbs.verb_nodes import (
    disconnect,
    position,
    reconnect,
)

# A hot standby's snapshot cannot hold more than 64 subtransactions of one session.
MANY_SUBTRANSACTIONS = """BEGIN;
CREATE TABLE u (i int);
DO $$ BEGIN FOR i IN 1..100 LOOP
  BEGIN INSERT INTO u VALUES (i); EXCEPTION WHEN division_by_zero THEN NULL; END;
END LOOP; END $$;
SELECT 'open';
"""


@contextlib.contextmanager
def open_transaction(nodes: Nodes, name: str, text: str) -> Iterator[None]:
    """Run this SQL in a session, and leave its transaction open."""
    words = ("docker", "exec", "-i", "-u", "postgres", f"{nodes.prefix}-{name}")
    psql = ("psql", "-XAtq", "-h", "/var/run/postgresql", "-p", "5433", "-d", "postgres")
    session = subprocess.Popen(
        (*words, *psql), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    assert session.stdin is not None
    assert session.stdout is not None
    session.stdin.write(text.encode())
    session.stdin.flush()
    assert session.stdout.readline() == b"open\n"
    try:
        yield
    finally:
        session.kill()
        session.wait()


def accepts_connections(nodes: Nodes, name: str) -> bool:
    return bool(nodes.verb(name, "probe").report["postgres"]["accepting"])


def elect_b(nodes: Nodes, term: int) -> int:
    """Elect `b` with `w`'s vote as its agent would, and return the end of the longer WAL."""
    for voter in ("b", "w"):
        assert nodes.vote(voter, "b", term).exit == 0
    end = max(position(nodes, "b"), position(nodes, "w"))
    if nodes.verb("b", "probe").report["postgres"]["running"] is False:
        nodes.done("b", "stand_by")
    if position(nodes, "w") > position(nodes, "b"):
        nodes.done("b", "fetch", source="w")
    promoted = nodes.done("b", "promote", term=term, lsn=format_lsn(end), report=8)
    assert promoted.report["postgres"]["timeline"] == term
    nodes.done("w", "follow", upstream="b", term=term)
    nodes.done("b", "confirm", term=term, wait_s=30)
    return end


def test_standby_that_never_accepts_connections_can_be_promoted(cluster: Nodes) -> None:
    """A transaction with many subtransactions was open when the primary died, and never ends."""
    with open_transaction(cluster, "a", MANY_SUBTRANSACTIONS):
        cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000); CHECKPOINT;")
        eventually(lambda: cluster.sql("b", "SELECT count(*) FROM t;") == "1000")
        cluster.sql("b", "CHECKPOINT;")
        # b lacks the last rows, which w has.
        disconnect(cluster, "b")
        cluster.sql("a", "INSERT INTO t SELECT generate_series(1001, 2000);")
        for name in ("a", "b", "w"):
            cluster.docker("kill", name)
    for name in ("b", "w"):
        cluster.start_again(name)
        cluster.done(name, "tend")
    reconnect(cluster, "b")
    assert not accepts_connections(cluster, "b")
    elect_b(cluster, 2)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "2000"
    assert cluster.sql("b", "SELECT to_regclass('u') IS NULL;") == "t"


def test_standby_with_paused_replay_can_be_promoted(cluster: Nodes) -> None:
    cluster.sql("b", "SELECT pg_wal_replay_pause();")
    cluster.sql("a", "INSERT INTO t SELECT generate_series(1, 1000);")
    cluster.docker("kill", "a")
    elect_b(cluster, 2)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == "1000"


@pytest.mark.parametrize(("segments", "per_part"), [(7, 2), *in_soak((100, PART_SEGMENTS))])
def test_standby_that_fetches_its_wal_in_several_parts_can_be_promoted(
    cluster: Nodes, segments: int, per_part: int
) -> None:
    cluster.sh("w", "sed -i 's/1073741824/8589934592/g' /etc/pgpool2/pgha/node.json")
    code = cluster.place / "code/pgha/node/postgres/transfer/fetch.py"
    before, after = code.read_text().split(f"PART_SEGMENTS = {PART_SEGMENTS}\n")
    code.write_text(f"{before}PART_SEGMENTS = {per_part}\n{after}")
    cluster.end_runners("b")
    disconnect(cluster, "b")
    for row in range(segments):
        cluster.sql("a", f"INSERT INTO t VALUES ({row}); SELECT pg_switch_wal();")
    cluster.docker("kill", "a")
    reconnect(cluster, "b")
    elect_b(cluster, 2)
    assert cluster.sql("b", "SELECT count(*) FROM t;") == str(segments)
    left = cluster.sh("b", "ls /var/lib/postgresql/archive/incoming", check=False)
    assert not left
