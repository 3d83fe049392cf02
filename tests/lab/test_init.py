"""Tests `init` on three lab hosts: its obstacles, and the life cycle of a cluster on a Swarm.

The tests of the life cycle share the cluster, and run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.extent import soak
from tests.integration.forked import Done
from tests.integration.image import IMAGE
from tests.integration.real_cluster import ONE_NODE
from tests.lab.hosts import SOON_S, Hosts
from tests.lab.reboots import recording_reboots

BOOT_S = 120.0
POOL = ("--default-addr-pool", "10.210.0.0/16")
TOKEN = ("swarm", "join-token", "--quiet", "manager")
SUDO = {"SUDO_PASSWORD": "pass word"}
STATE = ("info", "--format", "{{.Swarm.LocalNodeState}}")


@pytest.fixture
def empty(fresh: Hosts) -> Iterator[Hosts]:
    """Yield the lab's hosts, and wipe them after the test."""
    try:
        yield fresh
    finally:
        fresh.wipe()


def test_init_reports_a_blocked_swarm_port_with_both_hosts(empty: Hosts) -> None:
    rules = (
        "table inet blocked { chain input { type filter hook input priority 0;"
        " udp dport 4789 drop; tcp dport 7946 drop; }; }"
    )
    empty.lab.on("node-1", "nft", "-f", "-", stdin=rules)
    try:
        said = empty.cluster.inv("init", check=3).stderr
    finally:
        empty.lab.on("node-1", "nft", "delete", "table", "inet", "blocked")
    for host in ("node-0", "node-2"):
        assert f"{host} cannot reach 7946/tcp and 4789/udp on node-1" in said
    assert "on node-0" not in said
    empty.assert_nothing_was_created()
    assert [empty.docker(host, *STATE) for host in empty.names] == ["inactive"] * 3


def test_init_encrypts_the_backend_network_or_reports_missing_esp(empty: Hosts) -> None:
    done = empty.cluster.inv("init", check=None, environ={"BACKEND_ENCRYPTION": "on"})
    if done.code == 3:
        assert "kernel is missing ESP" in done.stderr
        empty.assert_nothing_was_created()
        return
    assert empty.cluster.status()["verdict"] == "healthy"
    words = ("network", "inspect", "--format", "{{json .Options}}")
    assert '"encrypted"' in empty.docker("node-0", *words, f"{empty.cluster.name}-backend")


@soak
def test_init_uses_an_existing_swarm_unchanged(empty: Hosts) -> None:
    empty.docker("node-2", "swarm", "init", *POOL)
    for host in ("node-0", "node-1"):
        empty.join(host, "node-2")
    token = empty.docker("node-2", "swarm", "join-token", "--quiet", "worker")
    empty.cluster.inv("init")
    assert empty.cluster.status()["problems"][0]["code"] == "swarm-managers"
    assert empty.docker("node-2", "swarm", "join-token", "--quiet", "worker") == token
    assert empty.docker("node-2", "info", "--format", "{{.Swarm.Managers}}") == "1"
    for host in empty.names:
        assert empty.sql(host, "SELECT 1") == "1"


# The life cycle of a cluster

# Simulates the leftovers of an unclean exit from a Swarm: network namespaces with VXLAN endpoints,
# numbered like Swarm's first networks.
_CREATE_LEFTOVER_NETWORKS = """
for number in 4096 4097 4098; do
    name=/run/docker/netns/1-outlives$number
    touch $name && unshare --net=$name true
    ip link add outlives type vxlan id $number dstport 4789 proxy l2miss l3miss
    ip link set outlives netns $name && nsenter --net=$name ip link set outlives up
done
"""


@pytest.fixture(scope="module")
def hosts(fresh: Hosts) -> Iterator[Hosts]:
    """Yield hosts of which node-1 has a Swarm of its own."""
    before = dict(fresh.cluster._values)
    try:
        fresh.docker("node-1", "swarm", "init", *POOL)
        yield fresh
    finally:
        fresh.lab.heal()
        fresh.cluster.change(**before, STANDBY_NODE="node-1")
        fresh.wipe()


@pytest.fixture(scope="module")
def leftovers_removed(hosts: Hosts) -> str:
    """Run what `init` suggests for leftover networks, and return its refusal."""
    hosts.lab.on("node-2", "sh", "-ec", _CREATE_LEFTOVER_NETWORKS)
    said = hosts.cluster.inv("init", check=3).stderr
    hosts.assert_nothing_was_created()
    hosts.lab.on("node-2", "sh", "-c", said.partition("on node-2 as root: ")[2].strip())
    return said


@pytest.fixture(scope="module")
def init(hosts: Hosts, leftovers_removed: str) -> tuple[Done, str]:
    """Run `init` with a sudo password, and return its output and the earlier join token."""
    token = hosts.docker("node-1", *TOKEN)
    with hosts.sudo_required("node-1", SUDO["SUDO_PASSWORD"]):
        return hosts.cluster.inv("init", environ=SUDO), token


@pytest.fixture(scope="module")
def made(hosts: Hosts, init: object) -> Hosts:
    hosts.sql("node-0", "CREATE TABLE seen (host text)")
    return hosts


def test_port_held_by_leftover_swarm_networks_is_freed_by_the_suggested_command(
    leftovers_removed: str, made: Hosts
) -> None:
    assert "node-2 is not in a Swarm, but has 4789/udp in use" in leftovers_removed
    assert made.sql("node-2", "SELECT 1") == "1"


def test_init_joins_the_other_hosts_to_the_swarm_of_one_host(
    made: Hosts, init: tuple[Done, str]
) -> None:
    done, token = init
    assert "the Swarm on node-1, pgha rotates the join tokens" in done.stderr
    assert "SWMTKN" not in done.stdout + done.stderr
    assert made.docker("node-1", *TOKEN) != token


def test_init_creates_a_healthy_cluster_on_labelled_managers(made: Hosts) -> None:
    assert made.cluster.status()["verdict"] == "healthy"
    listed = made.docker("node-0", "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
    assert sorted(line.split()[0] for line in listed.splitlines()) == list(made.names)
    assert sorted(listed.split()[1::2]) == ["Leader", "Reachable", "Reachable"]
    labels = "{{range $k, $v := .Spec.Labels}}{{$k}}={{$v}} {{end}}"
    seen = [made.docker("node-0", "node", "inspect", "-f", labels, h) for h in made.names]
    assert [each.split() for each in seen] == [
        [f"pgha.cluster.{made.cluster.name}={kind}", f"pgha.role={kind}"]
        for kind in ("data", "data", "witness")
    ]
    made.cluster.inv("init", check=3)


def test_role_label_places_a_swarm_service_on_the_data_hosts(made: Hosts) -> None:
    words = ("service", "create", "--quiet", "--detach", "--name", "app", "--mode", "global")
    where = ("--no-resolve-image", "--constraint", "node.labels.pgha.role==data")
    # A virtual IP would need IPVS, which the kernel that runs the lab may lack.
    network = ("--network", f"{made.cluster.name}-frontend", "--endpoint-mode", "dnsrr")
    made.docker("node-0", *words, *where, *network, "--entrypoint", "sleep", IMAGE, "600")
    try:
        running = ("--filter", "desired-state=running", "--format", "{{.Node}}")
        placed = made.docker("node-0", "service", "ps", *running, "app").split()
        assert sorted(placed) == ["node-0", "node-1"]
    finally:
        made.docker("node-0", "service", "rm", "app")


def test_applications_reach_the_cluster_by_name_from_every_host(made: Hosts) -> None:
    for host in made.names:
        made.sql(host, f"INSERT INTO seen VALUES ('{host}')")
    assert made.sql("node-2", "SELECT count(DISTINCT host) FROM seen") == "3"


def test_primary_unreachable_only_by_ssh_makes_the_cluster_degraded_not_down(
    made: Hosts,
) -> None:
    primary = made.primary()
    door = ("INPUT", "-p", "tcp", "--dport", "22", "-j", "DROP")
    made.lab.on(primary, "iptables", "-I", *door)
    try:
        seen = made.cluster.look()
        assert (seen["verdict"], seen["problems"][0]["code"]) == ("degraded", "primary-unseen")
        other = next(host for host in made.names if host != primary)
        made.sql(other, "INSERT INTO seen VALUES ('unseen')")
    finally:
        made.lab.on(primary, "iptables", "-D", *door)
    made.cluster.wait_for_verdict("healthy")


def test_failover_can_choose_a_standby_whose_docker_responds_slowly(made: Hosts) -> None:
    standby = next(host for host in made.names[:2] if host != made.primary())
    slow = '#!/bin/sh\nsleep 2\nexec /usr/bin/docker-at-once "$@"\n'
    made.lab.on(standby, "mv", "/usr/bin/docker", "/usr/bin/docker-at-once")
    try:
        made.lab.on(standby, "install", "-m", "755", "/dev/stdin", "/usr/bin/docker", stdin=slow)
        planned = made.cluster.inv("failover", "--dry-run").stdout
    finally:
        made.lab.on(standby, "mv", "/usr/bin/docker-at-once", "/usr/bin/docker")
    assert f"Promote {standby}" in planned


def test_status_and_failover_work_with_a_sudo_password(made: Hosts) -> None:
    with made.sudo_required("node-1", SUDO["SUDO_PASSWORD"]):
        # On that host each docker command needs several prompts, so a busy host may time out once.
        wait_until(
            lambda: made.cluster.inv("status", check=None, environ=SUDO).code == 0,
            timeout_s=SOON_S,
            what="status says that it is healthy",
        )
        made.cluster.inv("failover", environ=SUDO)
    assert made.primary() == "node-1"


def test_cluster_is_healthy_again_after_stop_and_start(made: Hosts) -> None:
    made.cluster.inv("stop")
    assert made.cluster.status()["verdict"] == "down"
    made.cluster.inv("start")
    made.cluster.wait_for_verdict("healthy")


def test_cluster_shrinks_to_one_host_which_reboots_without_the_others(made: Hosts) -> None:
    cluster = made.cluster
    cluster.inv("units")
    cluster.change(**ONE_NODE)
    cluster.inv("apply", "--yes")
    for removed in ("node-1", "node-2"):
        made.lab.kill(removed)
    with recording_reboots(made.lab) as booted:
        cluster.inv("reboot", "--yes")
    assert booted == ["node-0"]
    cluster.wait_for_verdict("healthy", within_s=BOOT_S)
    assert made.sql("node-0", "SELECT count(DISTINCT host) > 2 FROM seen") == "t"


def test_setup_after_destroy_brings_the_data_back(made: Hosts) -> None:
    made.cluster.inv("destroy", "--yes")
    assert made.cluster.name not in made.docker("node-0", "ps", "-a") + made.docker(
        "node-0", "network", "ls"
    )
    made.cluster.inv("setup")
    assert made.sql("node-0", "SELECT count(DISTINCT host) > 2 FROM seen") == "t"
