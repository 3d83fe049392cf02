"""Tests that each driver survives a failover with the settings in the applications guide.

The guide is docs/guides/applications.md.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from pgha.errors import Failed
from pgha.waiting import wait_until
from tests.applications.writers import (
    DRIVERS,
    HERE,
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
from tests.extent import first_line, soak

# Only a bound against hanging forever; the actual time is printed (`pytest -rP`).
RESUME_LIMIT_S = 60.0
# A write that was in flight when the fault began does not prove that writes have resumed.
IN_FLIGHT_S = 0.5
WRITES_S = 3.0
PASSWORD = "of the application"
TABLE = """
DROP DATABASE IF EXISTS app WITH (FORCE);
CREATE DATABASE app OWNER app;
\\connect app
SET ROLE app;
CREATE TABLE written (door text, n bigint, PRIMARY KEY (door, n));
CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER slow BEFORE INSERT ON written FOR EACH ROW EXECUTE FUNCTION slow();
"""
# Makes each insert take an hour on the server that runs this SQL, but on no other.
SLOW = """
\\connect app
SELECT format($f$
    CREATE OR REPLACE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_sleep(3600) WHERE pg_postmaster_start_time() = %L;
        RETURN NEW;
    END $$
$f$, pg_postmaster_start_time()) \\gexec
"""
# A kernel acknowledges received packets within 0.2 s.
RECEIVED = """
SELECT 1 FROM pg_stat_activity WHERE usename = 'app' AND wait_event = 'PgSleep'
HAVING max(query_start) < now() - interval '0.5 s'
"""

root_only = pytest.mark.skipif(
    os.geteuid() != 0 or not (shutil.which("nft") and shutil.which("nsenter")),
    reason="needs root, nft and nsenter",
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChaosCluster]:
    """Yield one cluster for all drivers, with an application's role and database."""
    made = ChaosCluster("applications", tmp_path_factory.mktemp("applications"))
    try:
        made.inv("init")
        made.client.start()
        made.inv("user.create", "app", "--password-file", "-", stdin=f"{PASSWORD}\n")
        made.client.psql(TABLE, door=False)
        build(made.settings)
        yield made
    finally:
        made.tear_down()


@pytest.fixture
def passwords(tmp_path: Path) -> Path:
    file = tmp_path / "pgpass"
    file.touch(mode=0o600)
    file.write_text(f"*:*:*:app:{PASSWORD}\n")
    return file


def switchover_fault(cluster: ChaosCluster, node: str) -> Fault:
    """Return a switchover by an operator, as a fault."""
    return Fault("move", (node,), lambda: cluster.inv("failover") and None)


def isolate_mid_statement(cluster: ChaosCluster, node: str) -> Fault:
    """Return a fault that isolates a host after it has received a statement.

    The client then has nothing to retransmit, so its kernel notices nothing.
    """
    cluster.client.psql(SLOW, door=False)
    wait_until(
        lambda: cluster.client.psql(RECEIVED, door=False),
        timeout_s=RESUME_LIMIT_S,
        what="a statement is under way",
    )
    return net.isolate(cluster, node)


FAULTS = {
    "moved": switchover_fault,
    "killed": faults.kill,
    "silent": net.isolate,
    "at work": isolate_mid_statement,
}


def driver_and_fault(driver: Driver, name: str):
    """A driver sees a connection that is closed, or one that falls silent. One gets all faults."""
    repeats = driver != DRIVERS[0] and name in ("moved", "silent")
    return pytest.param(driver, FAULTS[name], id=f"{driver}-{name}", marks=[soak] * repeats)


@root_only
@pytest.mark.parametrize(
    ("driver", "fault"), [driver_and_fault(driver, name) for driver in DRIVERS for name in FAULTS]
)
def test_driver_resumes_writing_after_a_fault_and_loses_no_acknowledged_row(
    cluster: ChaosCluster,
    passwords: Path,
    driver: Driver,
    fault: Callable[[ChaosCluster, str], Fault],
) -> None:
    primary = cluster.put_right().primary
    cluster.client.psql("\\connect app\nTRUNCATE written", door=False)
    with ExitStack() as stack:
        writers = []
        for door in driver.doors:
            name = f"{cluster.name}-{driver.name}-{door}"
            network = cluster.topology.frontend_network
            writers.append(Writing(driver, door, name, network, passwords))
            stack.callback(writers[-1].stop)
        wait_for_writes(writers, time.monotonic() + WRITES_S)
        with fault(cluster, primary):
            wait_for_writes(writers, time.monotonic() + IN_FLIGHT_S)
    rows = cluster.client.psql("\\connect app\nSELECT door, n FROM written", door=False).split()
    for writer in writers:
        print(f"{driver} {writer.door}: {writer.gap_s:.1f} s; {', '.join(writer.lost)}")
        missing = {n for n in writer.acknowledged if f"{writer.door}|{n}" not in rows}
        assert not missing, writer.door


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
