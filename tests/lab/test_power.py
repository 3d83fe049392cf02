"""Tests power failures of all hosts during and right after commands that change hosts.

The tests form one scenario and must run in order. No command may depend on anything that an earlier
one left unsynced.
"""

import re
from itertools import combinations

import pytest

from lab import Lab
from pgha import Cluster
from tests.chaos.cut_times import random_cut_delay
from tests.chaos.power import kill_command
from tests.chaos.watch import until
from tests.extent import SOAK, extent, in_soak, soak
from tests.integration.image import IMAGE, PREFIX
from tests.integration.real_cluster import ONE_NODE
from tests.lab.cluster import NODES, LabCluster
from tests.lab.image_store import preload
from tests.lab.power import powered

HOSTS = (*NODES, *in_soak("node-3"))
# The hosts after `replace`, which leaves the container and the data on the old host.
FINAL_HOSTS = extent(NODES, NODES, ("node-0", "node-3", "node-2"))
# The timeout for recovery. Hosts that boot together must first elect a Swarm leader.
RECOVERY_S = 300.0


class PoweredLab:
    def __init__(self, cluster, power):
        self.cluster, self.power, self.lab = cluster, power, cluster.lab

    def cut_during(self, line, at, within_s, once=lambda: True, first=None):
        """Run a command, and cut and restore the power after it prints `at`.

        once: a condition that must also hold before the power fails.
        first: the host that boots before the others.
        """

        def fail():
            until(once, timeout_s=RECOVERY_S, what=f"it is time to cut {line}")
            self.power.fail()

        after_s = within_s and random_cut_delay(f"{line} at {at}", within_s)
        kill_command(self.cluster.env, line.split(), after_s, at=at, before=fail)
        self.power.restore(first)

    def wait_for_primary(self):
        """Wait until some host runs a primary.

        `status` cannot be used, because the primary may be on the host that is being replaced.
        """
        ask = ("psql", f"-p{self.cluster.settings.pgport}", "-Atc", "SELECT pg_is_in_recovery()")

        def is_primary(host):
            words = ("docker", "exec", "-u", "postgres", f"{self.cluster.name}-{host}", *ask)
            return self.lab.on(host, *words, check=False).stdout.strip() == "f"

        until(lambda: any(map(is_primary, HOSTS)), timeout_s=RECOVERY_S, what="there is a primary")

    def wait_for_swarm(self, has_leader):
        """Wait until every host agrees that the Swarm has a leader, or that it has none."""
        ask = ("docker", "info", "--format={{.Swarm.LocalNodeState}}{{.Swarm.Error}}")

        def agrees(host):
            return (self.lab.on(host, *ask).stdout.strip() == "active") == has_leader

        what = f"the Swarm has {'a' if has_leader else 'no'} leader"
        until(lambda: all(map(agrees, FINAL_HOSTS)), timeout_s=RECOVERY_S, what=what)

    def finish_and_cut(self, line):
        """Rerun the command, following its advice if it fails, and then cut the power."""
        done = self.cluster.inv(*line.split(), check=None)
        if hosts := re.findall(r"Restart Docker on (\S+)\. ", done.stderr):
            print("As advised, Docker is restarted on", hosts)
            for host in hosts:
                self.lab.on(host, "systemctl", "restart", "docker")
            done = self.cluster.inv(*line.split(), check=None)
        if done.code:
            print(done.stderr)
            self.cluster.close()
            self.cluster.follow_advice(done)
            self.cluster.inv(*line.split())
        self.power.cut()

    def assert_recovers(self, *nodes):
        """Assert that exactly these nodes recover automatically, with the data intact."""
        self.cluster.close()
        status = self.cluster.wait_for_verdict("healthy", within_s=RECOVERY_S)
        assert tuple(node["name"] for node in status["nodes"]) == nodes
        assert "(1 row)" in self.cluster.inv("psql", "-c", "TABLE kept").stdout

    def leftovers(self, *places):
        """Return the cluster's remaining containers, and its files below the given directories."""
        ours = ("-path", "*power*", "-not", "-name", "*poweroff*")
        looks = ("find", *places, *ours), ("docker", "ps", "--all", "--quiet")
        return "".join(self.lab.on(host, *look).stdout for host in FINAL_HOSTS for look in looks)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    lab, directory = Lab(f"{PREFIX}-power"), tmp_path_factory.mktemp("power")
    try:
        # node-0 needs Docker, node-1 Docker and the image, and the others neither.
        lab.up(2, bare=True)
        lab.up(len(HOSTS))
        preload(lab, (HOSTS[0], *HOSTS[2:]), {IMAGE: IMAGE})
        cluster = LabCluster(lab, "power", directory, IMAGE_DISTRIBUTION="ssh", **ONE_NODE)
        try:
            with powered(lab, HOSTS, directory) as power:
                yield PoweredLab(cluster, power)
        finally:
            cluster.release()
    finally:
        lab.down()


def test_simulated_power_failure_loses_unsynced_writes_on_all_file_systems(site):
    files = ("/etc/control", "/data/control", "/var/lib/docker/control")
    site.lab.on("node-0", "tee", *files, stdin="never synced")
    site.power.cut()
    assert site.lab.on("node-0", "cat", *files, check=False).stdout == ""


def test_setup_can_be_completed_after_power_failures(site):
    def unpacks():
        return site.lab.on("node-0", "test", "-e", "/usr/bin/containerd", check=False).status == 0

    site.cut_during("setup --yes", at=r"apt-get .* install", within_s=0.0, once=unpacks)
    # A power failure sometimes leaves zeros in a package that apt has downloaded.
    zeros = 'for f in /var/cache/apt/archives/docker*.deb; do shred -n0 -zx "$f"; done'
    site.lab.on("node-0", "sh", "-c", zeros, check=False)
    site.cut_during("setup --yes", at=r"docker network create", within_s=3.0)
    # A power failure leaves this state if it comes just as dpkg finishes unpacking a package.
    damage = "/^Package: runc$/,/^$/s/^Status: .*/Status: install reinstreq unpacked/"
    site.lab.on("node-0", "sed", "-i", damage, "/var/lib/dpkg/status")
    site.lab.on("node-0", "sync")
    site.finish_and_cut("setup --yes")
    site.cluster.wait_for_verdict("healthy", within_s=RECOVERY_S)
    assert site.lab.on("node-0", "dpkg", "--audit").stdout == ""
    site.cluster.inv("psql", "-c", "CREATE TABLE kept AS SELECT 1")
    site.assert_recovers("node-0")


def test_grow_can_be_completed_after_power_failures(site):
    line = "grow node-1 node-2 --yes"
    # Docker has loaded the image, but pgha has not synced it.
    site.cut_during(line, at=r"✓ Load the image", within_s=0.0)
    site.wait_for_primary()
    if SOAK:
        site.cut_during(line, at=r"✓ Add node-2 to the Swarm", within_s=0.0, first="node-2")
        site.wait_for_primary()
    site.finish_and_cut(line)
    site.assert_recovers("node-0", "node-1", "node-2")


@soak
def test_replace_can_be_completed_after_a_power_failure(site):
    line = "replace node-1 node-3 --yes"
    site.cluster.inv("failover", "--to", "node-1")
    site.cut_during(line, at=r"now lists", within_s=15.0)
    site.wait_for_primary()
    # If the old host is still booting, it is removed from the Swarm as a dead manager. From then on
    # its `docker info` can hang, because the other managers reject it.
    site.power.awaited = FINAL_HOSTS
    site.finish_and_cut(line)
    site.assert_recovers(*FINAL_HOSTS)
    assert site.lab.on("node-1", "docker", "ps", "--quiet").stdout == ""


@soak
def test_build_can_be_completed_after_a_power_failure(site):
    """The power fails after Docker has loaded the image, but before pgha has synced it."""
    site.cluster.inv("destroy", "--yes")
    site.lab.on("node-2", "docker", "rmi", "--force", IMAGE)
    site.cut_during("build", at=r"✓ Load the image", within_s=0.0)
    site.finish_and_cut("build")
    said = site.lab.on("node-2", "docker", "run", "--rm", "--entrypoint", "psql", IMAGE, "-V")
    assert "PostgreSQL" in said.stdout
    site.finish_and_cut("setup --yes")
    site.assert_recovers(*FINAL_HOSTS)


@soak
def test_units_can_be_completed_after_a_power_failure(site):
    site.cluster.inv("units", "--remove")
    site.cut_during("units", at=r"daemon-reload", within_s=0.5)
    site.cluster.follow_advice()
    site.finish_and_cut("units")
    site.assert_recovers(*FINAL_HOSTS)


@soak
def test_destroy_keeps_the_data_despite_power_failures(site):
    site.cut_during("destroy --yes", at=r"systemctl disable", within_s=5.0)
    site.finish_and_cut("destroy --yes")
    assert site.leftovers("/etc/systemd") == ""
    site.finish_and_cut("setup --yes")
    site.assert_recovers(*FINAL_HOSTS)


def test_destroy_leaves_nothing_behind_despite_power_failures(site):
    """Hosts that boot together may elect their Swarm's leader only while the command runs."""
    site.cut_during("destroy --data --yes", at=r"docker container rm", within_s=1.0)
    for pair in combinations(FINAL_HOSTS, 2):
        site.lab.cut(*pair)
    site.wait_for_swarm(has_leader=False)

    def reconnect_and_confirm(_):
        site.lab.heal()
        site.wait_for_swarm(has_leader=True)
        return True

    with Cluster.load(str(site.cluster.env), environ={}) as cluster:
        outcome = cluster.destroy(data=True, confirm=reconnect_and_confirm)
    assert "Remove the hosts' Swarm labels" in [each.step.title for each in outcome.done]
    site.power.cut()
    assert site.leftovers("/etc/systemd", "/data") == ""
