"""Two data nodes and a witness for the tests of verbs, and faults between them.

The tests of a class share their nodes, and run in order. Any other test gets nodes of its own.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.commands.lsn import format_lsn
from tests.integration import networks
from tests.integration.containers import Nodes, eventually, run
from tests.integration.image import PREFIX

WAL = "/var/lib/pgha/volume/pgdata/pg_wal"
ARCHIVE = "/var/lib/postgresql/archive"
STATE = "/etc/pgpool2/pgha/state.json"
KILL_POSTGRES = "kill -9 $(head -1 /var/lib/pgha/volume/pgdata/postmaster.pid)"
PAGE_BYTES, SEGMENT_BYTES = 8192, 16 * 1024 * 1024


@contextlib.contextmanager
def three_nodes(place: Path, *, agents: bool = False) -> Iterator[Nodes]:
    number = networks.take()
    made = Nodes(f"{PREFIX}-verbs-{number}", place / "n", f"10.{number}.0.0/24", agents=agents)
    made.place.mkdir()
    try:
        made.create()
        yield made
    finally:
        made.remove()
        networks.give_back(number)


def with_a_table(nodes: Nodes) -> Nodes:
    nodes.cluster()
    nodes.sql("a", "CREATE TABLE t (i int PRIMARY KEY);")
    return nodes


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """Three empty nodes without agents."""
    with three_nodes(tmp_path) as made:
        yield made


@pytest.fixture(scope="session")
def at_rest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """The template nodes that `cluster` copies, created once and then stopped."""
    with three_nodes(tmp_path_factory.mktemp("verbs")) as made:
        with_a_table(made).shut_down()
        yield made


@pytest.fixture(scope="class")
def cluster(at_rest: Nodes, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """Nodes without agents: primary `a` (term 1, table `t`), standby `b` and witness `w`."""
    made = at_rest.start_copy(tmp_path_factory.mktemp("verbs") / "n")
    try:
        yield made
    finally:
        made.clear()


@pytest.fixture(scope="class")
def attended(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """The same nodes as `cluster`, but with agents and without automatic failover."""
    with three_nodes(tmp_path_factory.mktemp("verbs"), agents=True) as made:
        yield with_a_table(made)


def disconnect(nodes: Nodes, *names: str) -> None:
    """Disconnect these nodes from the network."""
    for name in names:
        run("docker", "network", "disconnect", f"{nodes.prefix}-net", f"{nodes.prefix}-{name}")


def reconnect(nodes: Nodes, *names: str) -> None:
    for name in names:
        words = ("--ip", nodes.address(name), f"{nodes.prefix}-net", f"{nodes.prefix}-{name}")
        run("docker", "network", "connect", *words)


def position(nodes: Nodes, name: str) -> int:
    """Return the WAL position that the node recorded when it was fenced or voted."""
    found = nodes.verb(name, "probe").report["assignment"]["position"]
    assert isinstance(found, int)
    return found


def supersede_a(cluster: Nodes, rows: int) -> None:
    """Promote `b` in term 2, leaving `a` stopped with unreplicated changes to this many rows."""
    cluster.sql("a", f"INSERT INTO t SELECT generate_series(1, {rows});")
    disconnect(cluster, "b", "w")
    cluster.sql("a", "SET synchronous_commit = local; UPDATE t SET i = -i;")
    cluster.docker("kill", "a")
    reconnect(cluster, "b", "w")
    for name in ("b", "w"):
        assert cluster.vote(name, "b", 2).exit == 0
    # Only `w` may have the last commit, because its acknowledgement was enough for the quorum.
    cluster.done("b", "fetch", source="w")
    cluster.done("b", "promote", term=2)
    cluster.done("w", "follow", upstream="b", term=2)
    cluster.start_again("a")


def is_streaming(nodes: Nodes, name: str, source: str = "a") -> bool:
    followers = nodes.verb(source, "probe").report["postgres"]["followers"]
    return any(f["name"] == name and f["state"] == "streaming" for f in followers)


def wait_for_rows(nodes: Nodes, name: str, query: str, rows: str) -> None:
    """Wait until a standby has replayed enough for the query to return these rows."""
    eventually(lambda: nodes.sql(name, query) == rows)


def switch_over(nodes: Nodes, old: str, new: str, term: int) -> None:
    """Switch over from `old` to `new`, and make the other two nodes follow it."""
    nodes.done(old, "fence", reason="hand-over", to=new)
    nodes.done(new, "promote", term=term, lsn=format_lsn(position(nodes, old)))
    for name in ("w", old):
        nodes.done(name, "follow", upstream=new, term=term)
    nodes.done(new, "confirm", term=term, wait_s=30)


def postgres_is_stopped(nodes: Nodes, name: str) -> bool:
    return not nodes.sh(name, "pgrep -f '^/usr/lib/postgresql/.*/postgres '", check=False)
