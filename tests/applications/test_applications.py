"""Tests that each driver survives a failed COMMIT, a timeout and a failover.

The writers have the settings of docs/reference/drivers.md, and all write at the same time.

The programs in failed_commit/ all do the same. They mark their session, insert a child row without
its parent, and print the SQLSTATE of the COMMIT. Then they print the mark and the number of child
rows, and commit a child with its parent.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest

from pgha.messages.errors import Failed
from pgha.waiting import wait_until
from tests.applications.writers import (
    DRIVERS,
    HERE,
    IMAGE,
    Driver,
    Writing,
    blocks,
    build,
    sections,
    source_contains_block,
)
from tests.chaos import faults, net
from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import Fault
from tests.chaos.watch import until
from tests.client.client import docker
from tests.extent import first_line, soak

# Only a bound against hanging forever; the actual time is printed (`pytest -rP`).
RESUME_LIMIT_S = 60.0
# A write that was in flight when the fault began does not prove that writes have resumed.
IN_FLIGHT_S = 0.5
WRITES_S = 1.0
PASSWORD = "of the application"
# The time limit for one program. It takes a second, but a session that is out of sync may wait
# forever.
RUNS_S = 60
FOREIGN_KEY_VIOLATION = "23503"
# The foreign key is deferred, like every one that Django creates. The trigger paces the writers.
TABLES = """
CREATE DATABASE app OWNER app;
\\connect app
SET ROLE app;
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (parent int REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE written (door text, n bigint, PRIMARY KEY (door, n));
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_sleep(0.1); RETURN NEW; END';
CREATE TRIGGER slow BEFORE INSERT ON written FOR EACH ROW EXECUTE FUNCTION slow();
"""
# Makes each insert take an hour on the server that runs this SQL, but on no other.
SLOW = """
\\connect app
SELECT format($f$
    CREATE OR REPLACE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_sleep(CASE WHEN pg_postmaster_start_time() = %L THEN 3600 ELSE 0.1 END);
        RETURN NEW;
    END $$
$f$, pg_postmaster_start_time()) \\gexec
"""
# A kernel acknowledges received packets within 0.2 s.
RECEIVED = f"""
SELECT 1 FROM pg_stat_activity WHERE usename = 'app' AND wait_event = 'PgSleep'
HAVING max(query_start) < now() - interval '0.5 s'
    AND count(*) >= {sum(len(driver.doors) for driver in DRIVERS)}
"""
NOT_IN_PYTHON = {
    "jdbc": ("java", "InJava"),
    "node_postgres": ("node", "/failed_commit/in_node.js"),
    "rails": ("ruby", "/failed_commit/in_ruby.rb"),
    "pgx": ("/failed_commit/in_go",),
}
ENDPOINTS = (
    pytest.param(("db", "5432"), id="db"),
    pytest.param(("node-0", "5433"), id="direct", marks=soak),
    pytest.param(("db-pooler", "6432"), id="pooler"),
)

root_only = pytest.mark.skipif(
    os.geteuid() != 0 or not (shutil.which("nft") and shutil.which("nsenter")),
    reason="needs root, nft and nsenter",
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    """Yield one cluster for all drivers, with an application's role and database."""
    # A primary that is cut off must outlast the drivers' timeouts and their retries. All drivers'
    # pools together need more than the default number of sessions.
    settings = {"POOLER_PORT": "6432", "ELECTION_TIMEOUT": "5", "PGPOOL_CLIENTS": "40"}
    made = ChaosCluster("applications", tmp_path_factory.mktemp("applications"), **settings)
    try:
        build(made.settings)
        made.inv("init")
        made.client.start()
        made.inv("user.create", "app", "--password-file", "-", stdin=f"{PASSWORD}\n")
        made.client.psql(TABLES, door=False)
        yield made
    finally:
        made.tear_down()


@pytest.fixture(scope="module")
def passwords(cluster: ChaosCluster) -> Path:
    file = cluster.directory / "pgpass"
    file.touch(mode=0o600)
    file.write_text(f"*:*:*:app:{PASSWORD}\n")
    return file


@pytest.fixture(scope="module")
def drivers(cluster: ChaosCluster, passwords: Path) -> Iterator[str]:
    """Yield the name of a container that has all drivers and the application's password."""
    name = f"{cluster.name}-drivers"
    options = (
        *("--init", "--name", name, "--network", cluster.client.topology.frontend_network),
        *("--volume", f"{passwords}:/root/.pgpass:ro"),
    )
    try:
        docker("run", "-d", *options, IMAGE, "sleep", "infinity")
        yield name
    finally:
        docker("rm", "-f", name, check=False)


@pytest.mark.parametrize("way_in", ENDPOINTS)
@pytest.mark.parametrize("driver", DRIVERS, ids=str)
def test_driver_keeps_its_session_after_a_failed_commit(
    cluster: ChaosCluster, drivers: str, driver: Driver, way_in: tuple[str, str]
) -> None:
    cluster.client.psql("\\connect app\nTRUNCATE parent, child", door=False)
    in_python = ("python3", "/failed_commit/in_python.py", driver.name)
    program = NOT_IN_PYTHON.get(driver.name, in_python)

    said = docker("exec", drivers, "timeout", "--verbose", str(RUNS_S), *program, *way_in)

    # A driver that had silently reconnected would have lost the mark.
    assert said.splitlines() == ["inserted", FOREIGN_KEY_VIOLATION, "marked 0"]
    assert cluster.client.psql("\\connect app\nTABLE child", door=False) == "2"


@root_only
def test_a_drivers_timeout_in_a_partition_loses_no_row(cluster: ChaosCluster, drivers: str) -> None:
    cluster.client.psql("\\connect app\nTRUNCATE parent, child", door=False)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    programs = (("java", "TimesOut"), ("python3", "/timeouts/times_out.py"))
    hosts = ("node-{}:5432", "node-{}:5433", f"{cluster.name}-node-{{}}-pooler:6432")
    sessions = []
    for key, (program, host) in enumerate(product(programs, hosts)):
        words = ("timeout", "120", *program, ",".join(map(host.format, (0, 1))), str(key))
        sessions.append(subprocess.Popen(docker.words("exec", "-i", drivers, *words), **pipes))
        assert sessions[-1].stdout.readline() == "connected\n"
    with net.cut_from_nodes(cluster, "node-0"):
        for session in sessions:
            print(file=session.stdin, flush=True)
        until(lambda: cluster.look()["primary"] == "node-1", timeout_s=RUNS_S, what="a failover")
    printed = [session.communicate()[0] for session in sessions]
    cluster.wait_until_healthy()

    assert [session.returncode for session in sessions] == [0] * 6, printed
    assert cluster.client.psql("\\connect app\nSELECT count(*) FROM parent", door=False) == "6"
    assert all("retry after" in each for each in printed)


@pytest.fixture(scope="module")
def writers(cluster: ChaosCluster, passwords: Path) -> Iterator[list[Writing]]:
    """Yield a running writer for each driver and endpoint."""
    with ExitStack() as stack:
        started = []
        for driver in DRIVERS:
            for door in driver.doors:
                name = f"{cluster.name}-{driver.name}-{door}"
                network = cluster.topology.frontend_network
                started.append(Writing(driver, door, name, network, passwords))
                stack.callback(started[-1].stop)
            # Programs that all start at once could starve the nodes.
            wait_for_writes(started, 0.0)
        yield started


def switchover_fault(cluster: ChaosCluster, node: str) -> Fault:
    """Return a switchover by an operator, as a fault."""
    return Fault("move", (node,), lambda: cluster.inv("failover") and None)


def isolate_mid_statement(cluster: ChaosCluster, node: str) -> Fault:
    """Return a fault that isolates a host after it has received each writer's statement.

    The clients then have nothing to retransmit, so their kernels notice nothing.
    """
    cluster.client.psql(SLOW, door=False)
    wait_until(
        lambda: cluster.client.psql(RECEIVED, door=False),
        timeout_s=RESUME_LIMIT_S,
        what="each writer's statement is under way",
    )
    return net.isolate(cluster, node)


FAULTS = (
    pytest.param(switchover_fault, id="moved"),
    pytest.param(faults.kill, id="killed"),
    pytest.param(net.isolate, id="silent"),
    pytest.param(isolate_mid_statement, id="at work"),
)


@root_only
@pytest.mark.parametrize("fault", FAULTS)
def test_every_driver_resumes_writing_after_a_fault_and_loses_no_acknowledged_row(
    cluster: ChaosCluster, writers: list[Writing], fault: Callable[[ChaosCluster, str], Fault]
) -> None:
    primary = cluster.put_right().primary
    wait_for_writes(writers, time.monotonic() + WRITES_S)
    begun = time.monotonic()
    with fault(cluster, primary):
        wait_for_writes(writers, time.monotonic() + IN_FLIGHT_S)
    cluster.wait_until_healthy()
    acknowledged = {f"{each.door}|{n}" for each in writers for n in each.acknowledged}
    rows = cluster.client.psql("\\connect app\nSELECT door, n FROM written", door=False).split()
    for writer in writers:
        print(f"{writer.name}: {writer.gap_s(begun):.1f} s; {', '.join(writer.lost(begun))}")
    assert acknowledged - set(rows) == set()


def wait_for_writes(writers: list[Writing], since: float) -> None:
    for writer in writers:
        try:
            wait_until(
                lambda writer=writer: writer.writes_since(since),
                timeout_s=RESUME_LIMIT_S,
                what=f"{writer.name} writes again",
            )
        except Failed as error:
            pytest.fail(f"{error.message} It said last: {writer.said[-10:]}")


@first_line
@pytest.mark.parametrize("driver", DRIVERS, ids=str)
def test_guides_code_samples_appear_in_the_tested_programs(driver: Driver) -> None:
    mine = [text for text in sections().values() if driver.files[0] in text]
    assert len(mine) == 1, f"{driver.files[0]} is named in {len(mine)} sections"
    sources = [(HERE / "writers" / file).read_text() for file in driver.files]
    quoted = blocks(mine[0])
    assert quoted
    for block in quoted:
        assert any(source_contains_block(block, source) for source in sources), block
