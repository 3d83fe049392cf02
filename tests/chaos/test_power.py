"""Power cuts of all nodes and the repository: under writes, and during and after commands."""

import os
import random
import time
from pathlib import Path

import pytest

from tests.chaos.power import PoweredCluster
from tests.chaos.watch import until
from tests.chaos.world import GOES_ON_S
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.test_contents import ONE_NODE

SEED = int(os.environ.get("PGHA_SEED", "1"))
START_S, INIT_S = 0.5, 8.0
COMMANDS = {
    "db.create": ("db.create shop_RUN",),
    "user.password": (
        "user.create reports --password-file -",
        "user.password reports --password-file -",
    ),
    "failover": ("failover",),
    "restart": ("restart",),
    "recovery": ("recovery --node STANDBY --force --yes",),
    "backup": ("backup --full",),
    "restore": ("backup", "restore --to latest --in-place --yes"),
}


def initialized(name, directory, **settings):
    """Yield a cluster whose power was cut right after `init`."""
    cluster = PoweredCluster(name, directory, **settings)
    try:
        cluster.inv("init")
        cluster.cut_power()
        cluster.becomes("healthy")
        cluster.client.start()
        yield cluster
    finally:
        cluster.tear_down()


@pytest.fixture(scope="class")
def three(tmp_path_factory):
    yield from initialized("power", tmp_path_factory.mktemp("power"))


@pytest.fixture(scope="class")
def one(tmp_path_factory):
    yield from initialized("power-one", tmp_path_factory.mktemp("power-one"), **ONE_NODE)


def lost_in_cuts(cluster, cuts=1):
    """Return the acknowledged rows that are missing afterwards. A second cut hits the recovery."""
    with cluster.client.writing(door=False) as writing:
        for _ in range(cuts):
            cluster.cut_power()
            time.sleep(1.5)
        writing.acknowledged_after(time.time(), timeout_s=GOES_ON_S)
    cluster.becomes("healthy")
    return cluster.client.lost(writing.written, door=False)


def timed(cluster, words):
    begun = time.monotonic()
    cluster.inv(*words, stdin=f"a long password for {words[0]}")
    return time.monotonic() - begun


def moment(name, took_s):
    """Return when to cut the power. Python's own start comes on top of a command's time."""
    after_s = START_S + random.Random(f"{SEED} {name}").uniform(0, took_s)
    print(f"seed {SEED}: the power fails {after_s:.1f} s after the start of {name}")
    return after_s


def cut_after_and_during(cluster, lines):
    """The second run of the last command is cut off; the third must finish its work."""

    def words(line, run):
        nodes = cluster.becomes("healthy")["nodes"]
        standby = next((node["name"] for node in nodes if node["role"] == "standby"), "")
        return line.replace("STANDBY", standby).replace("RUN", str(run)).split()

    cluster.client.psql("CREATE TABLE IF NOT EXISTS kept (); INSERT INTO kept SELECT")
    rows = cluster.client.psql("SELECT count(*) FROM kept")
    for line in lines:
        took_s = timed(cluster, words(line, 1))
        cluster.cut_power()
    cluster.cut_power_during(words(line, 2), moment(line, took_s), stdin="another long password")
    cluster.follow_advice()
    timed(cluster, words(line, 2))
    cluster.becomes("healthy")
    assert cluster.client.psql("SELECT count(*) FROM kept", door=False) == rows


class TestOneNode:
    @first_line
    def test_no_acknowledged_row_is_lost(self, one):
        assert lost_in_cuts(one) == []

    @first_line
    def test_the_method_loses_unsynced_writes_in_every_volume_and_the_repository(self, one):
        places = (*one.topology.nodes[0].volumes.all(), one.repository)
        files = [Path(place, "control") for place in places]
        running = one.kill_all()  # A running node's syncs would commit the file system's journal.
        for file in files:
            file.write_text("never synced")
        one.lose_power()
        assert [file for file in files if file.exists() and file.read_text()] == []
        docker("start", *running)
        one.becomes("healthy")

    @pytest.mark.parametrize("name", ["kept.conf", "postgresql.auto.conf"])
    def test_it_starts_with_zeros_in_an_optional_settings_file(self, one, name):
        def files():
            return list((one.directory / "volumes").rglob(name))

        until(files, timeout_s=GOES_ON_S, what=f"{name} exists")
        with one.without_power():
            for file in files():
                file.write_bytes(bytes(40))
        one.becomes("healthy")

    @pytest.mark.parametrize("name", ["db.create", "restart", "backup", "restore"])
    def test_a_cut_right_after_a_command_and_one_during_it(self, one, name):
        cut_after_and_during(one, COMMANDS[name])


class TestThreeNodes:
    def test_no_acknowledged_row_is_lost_even_in_a_cut_during_recovery(self, three):
        assert lost_in_cuts(three, cuts=2) == []

    @pytest.mark.parametrize("lines", COMMANDS.values(), ids=COMMANDS)
    def test_a_cut_right_after_a_command_and_one_during_it(self, three, lines):
        cut_after_and_during(three, lines)

    def test_new_settings_and_passwords_survive(self, three):
        three.change(PCP_PASSWORD="another-password", ELECTION_TIMEOUT="2")
        three.set_server(max_locks_per_transaction="100")
        took_s = timed(three, ["apply", "--yes"])
        three.cut_power()
        three.heals()
        assert three.inv("apply", "--dry-run", "--json").json["changes"] == []

        three.change(PCP_PASSWORD="a-third-password", ELECTION_TIMEOUT="1.5")
        three.set_server(max_locks_per_transaction="110")
        three.cut_power_during(["apply", "--yes"], moment("apply", took_s))
        three.follow_advice()
        three.inv("apply", "--yes")
        assert three.client.psql("SHOW max_locks_per_transaction") == "110"


@pytest.mark.parametrize("settings", [ONE_NODE, {}], ids=["one", "three"])
def test_init_can_be_repeated_after_a_cut(tmp_path, settings):
    cluster = PoweredCluster("power-init", tmp_path, **settings)
    try:
        cluster.cut_power_during(["init"], moment(f"init {settings}", INIT_S))
        cluster.follow_advice(cluster.inv("init", check=None))
        cluster.becomes("healthy")
    finally:
        cluster.tear_down()
