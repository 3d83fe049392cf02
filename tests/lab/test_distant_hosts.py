"""A cluster on hosts at three providers, judged by a client of the printed URL on a fourth.

The tests share the cluster, and run in order.
"""

import contextlib
import json
import re
import sys
import time
from itertools import pairwise
from pathlib import Path
from statistics import median

import pytest

from lab import Lab
from pgha.checks.latency import MAX_ROUND_TRIP_S
from pgha.settings.load import load
from tests.client.client import Client
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.image import IMAGE, PREFIX, SOURCE
from tests.lab.distant_hosts import INTERFACE, apart, install_vpn
from tests.lab.image_store import preload
from tests.lab.reader import run_as_reader

# test_host_faults.py has the short form.
pytestmark = soak

WEB, SPARE = "node-3", "node-4"
ROUND_TRIP_MS, RECOVERY_S = 30, 300.0
SET_UP = f"""pgha new prod node-0 node-1 node-2
printf '%s\\n' SWARM_INTERFACE={INTERFACE} APP_HOSTS={WEB} LOCAL_PROXY_PORT=7432 >> env/prod.env
pgha setup -e prod
pgha db.create shop --proxy 127.0.0.1 -e prod
"""


class Shop(Client):
    """The application, in its host's network namespace, and its operator."""

    def __init__(self, lab, folder):
        self.lab, self.folder = lab, folder
        self.url = re.search(r"DATABASE_URL='?([^\s']+)", self.run(SET_UP))[1]
        super().__init__(load("prod", environ=SOURCE, cwd=folder), f"{lab.name}-application")

    def _network(self):
        return (f"--network=container:{self.lab.name}-{WEB}", f"-v={self.folder}:{self.folder}:ro")

    def conninfo(self, **_):
        return self.url

    def run(self, commands):
        return run_as_reader(self.lab, self.folder, Path(sys.executable).parent, commands)

    def healthy(self):
        """Wait for a healthy cluster, and return its primary and its term."""
        self.run(f"""until pgha status --json -e prod > status && ! grep -q proxy- status; do
            [ $SECONDS -lt {RECOVERY_S:.0f} ] || {{ cat status; exit 1; }}; sleep 5; done""")
        status = json.loads((self.folder / "status").read_text())
        return status["primary"], max(node["agent"]["term"] for node in status["nodes"])

    @contextlib.contextmanager
    def losing_nothing(self, round_trip_ms):
        with self.writing() as writing:
            yield
            writing.acknowledged_after(time.time() + 1, timeout_s=RECOVERY_S)
        written = writing.written
        commit_ms = 1000 * median(b - a for a, b in pairwise(written.acknowledged_at))
        print(f"rows: {len(written.acknowledged)}, failed: {len(written.unknown)}", end=", ")
        print(f"median commit: {commit_ms:.0f} ms, longest gap: {written.gap_s:.1f} s")
        assert self.lost(written) == []
        # One round trip to the primary, and one to its quorum.
        assert commit_ms >= 2 * round_trip_ms

    def write_then_lose_the_primary(self, seconds, round_trip_ms):
        before = self.healthy()
        with self.losing_nothing(round_trip_ms):
            time.sleep(seconds)
        assert self.healthy() == before
        try:
            with self.losing_nothing(round_trip_ms):
                self.lab.kill(before[0])
        finally:
            docker("start", f"{self.lab.name}-{before[0]}")
        assert self.healthy()[0] != before[0]


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    lab = Lab(f"{PREFIX}-far")
    try:
        lab.up(5)
        preload(lab, (f"node-{number}" for number in range(5)), {IMAGE: IMAGE})
        install_vpn(lab)
        with apart(lab, ROUND_TRIP_MS):
            made = Shop(lab, tmp_path_factory.mktemp("shop"))
        made.start()
        yield made
    finally:
        docker("rm", "-f", f"{lab.name}-application", check=False)
        lab.down()


def test_doctor_shows_the_round_trip_and_its_cost(shop):
    said = " ".join(shop.run("pgha doctor -e prod").split())
    assert int(re.search(r"That adds (\d+) ms to each commit", said)[1]) >= ROUND_TRIP_MS
    assert "MTU" not in said


def test_ten_minutes_of_writes_cause_no_election_but_a_lost_host_does(shop):
    with apart(shop.lab, ROUND_TRIP_MS):
        shop.write_then_lose_the_primary(600, ROUND_TRIP_MS)


@pytest.mark.parametrize("command", ["reboot", f"replace node-0 {SPARE}"])
def test_maintenance_loses_no_row(shop, command):
    with apart(shop.lab, ROUND_TRIP_MS), shop.losing_nothing(ROUND_TRIP_MS):
        shop.run(f"pgha {command} --yes -e prod")
        shop.healthy()


def test_failover_works_at_the_longest_round_trip_that_doctor_accepts(shop):
    longest_ms = round(1000 * MAX_ROUND_TRIP_S)
    with apart(shop.lab, longest_ms):
        shop.write_then_lose_the_primary(120, longest_ms)
