"""Tests the obstacles to `init`, varying one fact about a host at a time."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.checks.preflight import init_obstacles, node_rebuild_obstacles
from pgha.checks.site import Site
from pgha.commands.base import Secret
from pgha.messages.errors import Refused
from pgha.operations.create.init import init
from pgha.provision.keys import generate_cluster_secrets
from pgha.settings.topology import topology
from pgha.settings.variables import Tls
from tests.unit.builders import two_and_a_witness
from tests.unit.operations.create.test_init_simulation import Hosts

DATA = "/data/docker/postgres-cluster/master/postgresql/data"


@pytest.mark.parametrize(
    ("used", "in_the_way"),
    [
        (DATA, True),
        (f"{DATA}/deep/inside", True),  # `init -f` would move files that the container uses.
        ("/data/docker", False),  # For example, a backup tool that reads all volumes.
        (f"{DATA}-of-another", False),
    ],
)
def test_unrelated_container_that_mounts_a_node_volume_blocks_init(
    used: str, in_the_way: bool
) -> None:
    hosts = Hosts(two_and_a_witness())
    (facts,) = hosts.site().hosts
    site = Site((replace(facts, in_use=(("wiki", used),)),))
    found = init_obstacles(hosts.whole(rest=True), site, hosts.provision, force=True)
    assert [each for each in found if "in use by running container wiki" in each] == list(found)
    assert bool(found) is in_the_way
    assert all("VOLUME_ROOT" in each for each in found)


def test_publish_requires_non_default_passwords_tls_and_free_ports() -> None:
    hosts = Hosts(two_and_a_witness())
    settings = replace(hosts.provision.settings, publish=("127.0.0.1",), tls=Tls.OFF)
    provision = replace(hosts.provision, settings=settings, topology=topology(settings))
    found = init_obstacles(hosts.whole(rest=True), hosts.site(), provision, force=False)
    assert "POSTGRES_PASSWORD" in found[0]
    assert "inv passwords" in found[0]
    assert "requires encrypted connections" in found[1]
    own = {f"{name}_password": Secret("its own") for name in ("postgres", "replication", "pcp")}
    settings = replace(settings, tls=Tls.ON, **own)
    (facts,) = hosts.site().hosts
    taken = replace(facts, not_offered=(("127.0.0.1:5532", "address already in use"),))
    provision = replace(provision, settings=settings, topology=topology(settings))
    (found,) = init_obstacles(hosts.whole(rest=True), Site((taken,)), provision, force=False)
    assert found.startswith("Cannot publish 127.0.0.1:5532 on ")


ETC = two_and_a_witness().node("node-0").volumes.etc_pgpool
OWN_CLUSTER = two_and_a_witness().cluster


def hosts_with_files_of(
    cluster: str, *mounting: str, initialising: bool = False
) -> tuple[Hosts, Site]:
    """Return hosts on which node-0's volumes hold the files of `cluster`.

    mounting: the clusters whose stopped containers mount these volumes.
    """
    hosts = Hosts(two_and_a_witness())
    (facts,) = hosts.site().hosts
    changes = {
        ETC: {"entries": ("pgha",), "cluster": cluster, "initialising": initialising},
        DATA: {"entries": ("pgdata",)},
    }
    facts = replace(
        facts,
        volumes=tuple(replace(v, **changes.get(v.path, {})) for v in facts.volumes),
        containers=tuple((f"{name}-node-0", name) for name in mounting),
        mounted=tuple((f"{name}-node-0", path) for name in mounting for path in changes),
    )
    return hosts, Site((facts,))


def init_refusal(hosts: Hosts, site: Site, *, force: bool) -> Refused:
    cluster_secrets = generate_cluster_secrets(hosts.provision.settings, hosts.topology)
    with pytest.raises(Refused) as caught:
        init(hosts.whole(rest=True), site, hosts.provision, cluster_secrets, force=force)
    return caught.value


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("initialising", [False, True])
@pytest.mark.parametrize(
    "left", [("prod",), ("prod", "prod"), ("", "prod"), ("prod", "prod", OWN_CLUSTER)], ids=str
)
def test_init_refuses_the_directories_of_another_cluster_even_if_it_is_stopped(
    left: tuple[str, ...], initialising: bool, force: bool
) -> None:
    hosts, site = hosts_with_files_of(*left, initialising=initialising)
    refused = init_refusal(hosts, site, force=force)
    (told,) = refused.details
    assert "the cluster prod" in told
    assert "VOLUME_ROOT" in told
    assert refused.next == ""
    node = hosts.topology.node("node-0")
    assert told in node_rebuild_obstacles(hosts.whole(rest=True), site, hosts.provision, node)


@pytest.mark.parametrize(
    "left",
    [(OWN_CLUSTER,), ("",), ("old-name", OWN_CLUSTER), (OWN_CLUSTER, OWN_CLUSTER, "earlier")],
    ids=("ours", "of no cluster", "renamed", "beside an earlier cluster's containers"),
)
def test_forced_init_accepts_the_clusters_own_directories(left: tuple[str, ...]) -> None:
    hosts, site = hosts_with_files_of(*left)
    assert init_obstacles(hosts.whole(rest=True), site, hosts.provision, force=True) == ()


def test_refused_init_suggests_start_for_own_data_and_force_for_other_files() -> None:
    assert init_refusal(*hosts_with_files_of(OWN_CLUSTER), force=False).next == "inv start"
    assert init_refusal(*hosts_with_files_of(""), force=False).next == "inv init -f"
