"""Power cuts of all nodes and the repository: under writes, and right after each command."""

import time

import pytest

from tests.chaos.power import PoweredCluster
from tests.chaos.watch import until
from tests.chaos.world import GOES_ON_S
from tests.extent import first_line
from tests.integration.test_contents import ONE_NODE

COMMANDS = {
    "db.create": ("db.create shop",),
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


class TestOneNode:
    @first_line
    def test_no_acknowledged_row_is_lost(self, one):
        assert lost_in_cuts(one) == []

    def test_the_method_loses_commits_that_were_not_synced(self, one):
        one.client.psql("CREATE TABLE control (); CHECKPOINT", door=False)
        # The WAL writer would flush an asynchronous commit within 600 ms.
        one.engine("node-0")("exec", one.container("node-0"), "pkill", "-STOP", "-f", "[w]alwriter")
        one.client.psql("SET synchronous_commit = off; INSERT INTO control SELECT", door=False)
        one.cut_power()
        one.becomes("healthy")
        assert one.client.psql("SELECT count(*) FROM control", door=False) == "0"

    @pytest.mark.parametrize("name", ["kept.conf", "postgresql.auto.conf"])
    def test_it_starts_with_zeros_in_an_optional_settings_file(self, one, name):
        def files():
            return list((one.directory / "volumes").rglob(name))

        until(files, timeout_s=GOES_ON_S, what=f"{name} exists")
        with one.without_power():
            for file in files():
                file.write_bytes(bytes(40))
        one.becomes("healthy")


class TestThreeNodes:
    def test_no_acknowledged_row_is_lost_even_in_a_cut_during_recovery(self, three):
        assert lost_in_cuts(three, cuts=2) == []

    @pytest.mark.parametrize("lines", COMMANDS.values(), ids=COMMANDS)
    def test_what_a_command_reports_as_done_survives(self, three, lines):
        for line in lines:
            words = line.replace("STANDBY", three.heals().standby).split()
            three.inv(*words, stdin=f"a long password for {words[0]}")
            three.cut_power()
            three.heals()

    def test_new_settings_and_passwords_survive(self, three):
        three.change(PCP_PASSWORD="another-password", ELECTION_TIMEOUT="2")
        three.inv("apply", "--yes")
        three.cut_power()
        three.heals()
        assert three.inv("apply", "--dry-run", "--json").json["changes"] == []
