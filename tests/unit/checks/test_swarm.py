"""Tests how the hosts are joined into one Swarm, and the obstacles to that."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import IPv4Address
from typing import Any

import pytest

from pgha.checks.networks import network_obstacles
from pgha.checks.ports import probe_request, probe_targets
from pgha.checks.site import HostFacts, PortFacts, Site
from pgha.checks.swarm import free_pool, managers_to_add, swarm_obstacles, swarm_plan, swarm_problem
from pgha.commands import swarm
from pgha.commands.base import Secret
from pgha.commands.docker_output import EngineInfo, NetworkInfo, parse_info, parse_networks
from pgha.commands.swarm_output import SwarmInfo, SwarmNode, parse_swarm_nodes
from pgha.operations.networks import (
    dynamic_address_range,
    network_notes,
    network_stages,
    nodes_with_stale_networks,
)
from pgha.operations.plan import Relay, Run
from pgha.provision.container import Provision
from pgha.settings.load import parse
from pgha.settings.topology import topology

ENGINE = EngineInfo("h", "26.1", "Debian", "x86_64", 2, 4 << 30, "overlay2", "/d")
NAMES = ("node-0", "node-1", "node-2")
ALL_PORTS = ("2377/tcp", "7946/tcp", "7946/udp", "4789/udp")


def provision(more: str = "") -> Provision:
    settings = parse(f"MODE=ha\nWITNESS_NODE=node-2\n{more}", source="t", environ={})
    return Provision(settings, topology(settings), "pgha:test")


def host(name: str, seen: SwarmInfo | None = None, **more: object) -> HostFacts:
    number = 10 + int(name[-1])
    facts = HostFacts(
        name,
        engine=replace(ENGINE, name=f"{name}.example", swarm=seen or SwarmInfo()),
        image=True,
        networks=(NetworkInfo("1", "bridge", "bridge", ("172.17.0.0/16",), {}, ()),),
        routes=("192.168.56.0/24 eth0", "172.17.0.0/16 docker0"),
        addresses=(f"eth0 192.168.56.{number}/24", "docker0 172.17.0.1/16"),
    )
    return replace(facts, **more)  # type: ignore[arg-type]


def member(name: str, *, manager: bool = True, of: tuple[str, ...] = NAMES) -> HostFacts:
    """Return a host that is already in a Swarm whose managers are `of`."""
    remotes = {f"id-{m}": f"192.168.56.{10 + int(m[-1])}:2377" for m in of}
    seen = SwarmInfo(
        "active",
        manager=manager,
        managers=len(of) if manager else 0,
        node=f"id-{name}",
        address=f"192.168.56.{10 + int(name[-1])}",
        remotes=remotes,
    )
    listed = tuple(SwarmNode(f"id-{m}", m, "Ready", "Active", "Reachable") for m in NAMES)
    return host(name, seen, swarm_nodes=listed if manager else ())


def site(*hosts: HostFacts) -> Site:
    """Return a three-host site with the given hosts, and fresh machines for the rest."""
    given = {h.name: h for h in hosts}
    return Site(tuple(given.get(name) or host(name) for name in NAMES))


def planned_commands(of: Site, by: Provision | None = None) -> list[str]:
    """Return each planned command, prefixed with the node on whose host it runs."""
    made = network_stages(of, by or provision())
    return [
        f"{node}$ {command.shown}"
        for stage in made
        for step in stage
        for node, command in step.placed()
    ]


def test_hosts_without_a_swarm_are_joined_into_a_new_one() -> None:
    assert planned_commands(site()) == [
        "node-0$ docker swarm init --advertise-addr 192.168.56.10"
        " --default-addr-pool 10.200.0.0/16",
        "node-0$ docker swarm join-token --quiet manager",
        "node-1$ xargs docker swarm join --advertise-addr 192.168.56.11 192.168.56.10:2377"
        " --token < ***",
        "node-0$ docker swarm join-token --quiet manager",
        "node-2$ xargs docker swarm join --advertise-addr 192.168.56.12 192.168.56.10:2377"
        " --token < ***",
        "node-0$ docker swarm join-token --rotate --quiet manager",
        "node-0$ docker info --format '{{.Swarm.NodeID}}'",
        "node-0$ xargs docker node update --label-add pgha.role=data"
        " --label-add pgha.cluster.postgres-cluster=data < ***",
        "node-1$ docker info --format '{{.Swarm.NodeID}}'",
        "node-0$ xargs docker node update --label-add pgha.role=data"
        " --label-add pgha.cluster.postgres-cluster=data < ***",
        "node-2$ docker info --format '{{.Swarm.NodeID}}'",
        "node-0$ xargs docker node update --label-add pgha.role=witness"
        " --label-add pgha.cluster.postgres-cluster=witness < ***",
        "node-0$ docker network create --driver overlay --attachable --subnet 10.0.0.0/24"
        " --ip-range 10.0.0.128/25 --label io.pgha.cluster=postgres-cluster"
        " postgres-cluster-backend",
        "node-0$ docker network create --driver overlay --attachable --subnet 10.0.1.0/24"
        " --label io.pgha.cluster=postgres-cluster postgres-cluster-frontend",
    ]
    assert network_obstacles(site(), provision()) == ()
    assert network_notes(site(), provision()) == ()


def test_hosts_join_the_swarm_sequentially_and_are_labelled_in_parallel() -> None:
    made = network_stages(site(), provision())
    assert [len(stage) for stage in made] == [1, 1, 1, 1, 3, 1]
    actions = [step.action for stage in made for step in stage]
    assert sum(isinstance(a, Relay) for a in actions) == 5
    assert sum(isinstance(a, Run) for a in actions) == 3


def test_existing_swarm_is_used_unchanged() -> None:
    of = site(*(member(name) for name in NAMES))
    assert network_obstacles(of, provision()) == ()
    assert not any("swarm" in line.lower().split("{{")[0] for line in planned_commands(of))
    assert network_notes(of, provision()) == ()


def test_remaining_hosts_join_the_swarm_that_one_host_is_already_in() -> None:
    of = site(member("node-1", of=("node-1",)))
    plan = swarm_plan(of, provision())
    assert (plan.head, plan.remote, plan.pool) == ("node-1", "192.168.56.11:2377", "")
    assert [(j.host, j.manager) for j in plan.joining] == [("node-0", True), ("node-2", True)]
    assert network_notes(of, provision()) == (
        "After node-0 and node-2 join the Swarm on node-1, pgha rotates the join tokens, because "
        "joining exposes them in the process list.",
    )


def test_swarm_with_a_single_manager_gets_a_note() -> None:
    first = member("node-0", of=("node-0",))
    others = [member(n, manager=False, of=("node-0",)) for n in ("node-1", "node-2")]
    assert network_notes(site(first, *others), provision()) == (
        "The Swarm of node-0 has 1 manager. If it goes down, no database container can start. "
        "Use `docker node promote` to get three managers, which tolerate one failure.",
    )


def test_hosts_join_a_manager_at_its_non_default_port() -> None:
    facts = member("node-0", of=("node-0",))
    assert facts.engine is not None
    remotes = {"id-node-0": "192.168.56.10:4000"}
    moved = replace(
        facts, engine=replace(facts.engine, swarm=replace(facts.engine.swarm, remotes=remotes))
    )
    assert swarm_plan(site(moved), provision()).remote == "192.168.56.10:4000"


def test_swarm_commands_run_on_the_master_node_host_if_it_is_a_manager() -> None:
    of = site(member("node-0", manager=False), member("node-1"), member("node-2"))
    assert swarm_plan(of, provision()).head == "node-1"
    of = site(*(member(name) for name in NAMES))
    assert swarm_plan(of, provision("MASTER_NODE=node-1\nSTANDBY_NODE=node-0\n")).head == "node-1"


@pytest.mark.parametrize(
    ("managers", "joining", "more"),
    [
        *((1, 0, 0), (1, 1, 0), (1, 2, 2), (1, 3, 2), (1, 4, 4), (1, 9, 4)),
        *((2, 1, 1), (2, 2, 1), (3, 1, 0), (3, 2, 2), (5, 3, 0), (7, 2, 0)),
    ],
)
def test_swarm_gets_an_odd_number_of_managers_and_at_most_five(
    managers: int, joining: int, more: int
) -> None:
    assert managers_to_add(managers, joining) == more


def test_address_pool_of_a_new_swarm_overlaps_no_used_subnet() -> None:
    busy = host("node-1", routes=("10.200.0.0/16 tun0", "10.201.64.0/24 tun0"))
    assert free_pool(site(busy), provision()) == "10.202.0.0/16"
    assert free_pool(site(host("node-1", routes=("10.0.0.0/8 tun0",))), provision()) == (
        "172.31.0.0/16"
    )
    taken = provision("POSTGRES_FRONTEND_SUBNET=10.200.3.0/24\n")
    assert free_pool(site(), taken) == "10.201.0.0/16"
    pools = replace(ENGINE, pools=("10.0.0.0/8",))
    assert free_pool(site(host("node-2", engine=pools)), provision()) == "172.31.0.0/16"
    nothing = ("10.0.0.0/8 a", "172.16.0.0/12 a", "192.168.0.0/16 a")
    (said,) = swarm_obstacles(site(host("node-0", routes=nothing)), provision())
    assert said.startswith("No subnet is free for a new Swarm's networks")


def test_dynamic_ip_range_excludes_the_fixed_node_addresses() -> None:
    def part(subnet: str, *fixed: str) -> str:
        return dynamic_address_range(subnet, map(IPv4Address, fixed))

    assert part("10.0.0.0/24", "10.0.0.11", "10.0.0.12") == "10.0.0.128/25"
    assert part("10.0.0.0/24", "10.0.0.200", "10.0.0.11") == "10.0.0.128/26"
    assert part("10.0.0.0/24", "10.0.0.200", "10.0.0.201") == "10.0.0.0/25"
    assert part("10.0.1.0/24", "10.0.0.200") == ""
    assert part("10.0.0.0/29", *(f"10.0.0.{n}" for n in range(8))) == ""


def test_existing_overlay_is_reused_if_compatible_and_reported_otherwise() -> None:
    def seen(**more: Any) -> Site:
        fits = NetworkInfo(
            *("9", "postgres-cluster-backend", "overlay", ("10.0.0.0/24",), {}, ()), attachable=True
        )
        network = replace(fits, **more)
        first = member("node-0")
        return site(
            replace(first, networks=(*first.networks, network)), member("node-1"), member("node-2")
        )

    assert network_obstacles(seen(), provision()) == ()
    assert not any("postgres-cluster-backend" in line for line in planned_commands(seen()))
    assert any("postgres-cluster-frontend" in line for line in planned_commands(seen()))
    for more, by, words in (
        ({"attachable": False}, "", "was created without --attachable"),
        ({"driver": "bridge"}, "", "on node-0 uses the bridge driver, not overlay"),
        ({"subnets": ("10.9.0.0/24",)}, "", "exists on node-0 with 10.9.0.0/24, not 10.0.0.0/24"),
        ({}, "BACKEND_ENCRYPTION=on\n", "exists without encryption"),
    ):
        (said,) = network_obstacles(seen(**more), provision(by))
        assert words in said


@pytest.mark.parametrize(
    ("asked", "loose"),
    [
        ("9", {}),  # The existing network.
        ("4", {"node-1"}),  # A network that was deleted.
        ("", {}),  # No ID: Docker looks the network up by name when it starts the container.
    ],
)
def test_container_is_detected_as_detached_if_its_network_was_recreated(
    asked: str, loose: set[str]
) -> None:
    backend = "postgres-cluster-backend"
    network = NetworkInfo("9", backend, "overlay", ("10.0.0.0/24",), {}, ())
    first = member("node-0")
    asking = replace(member("node-1"), asks=(("postgres-cluster-node-1", backend, asked),))
    of = site(replace(first, networks=(*first.networks, network)), asking, member("node-2"))
    assert nodes_with_stale_networks(of, provision()) == frozenset(loose)
    # If no network has that name, `start` creates it and re-creates every container.
    assert nodes_with_stale_networks(site(first, asking), provision()) == frozenset()


def test_backend_encryption_encrypts_only_the_backend_network() -> None:
    made = [
        line
        for line in planned_commands(site(), provision("BACKEND_ENCRYPTION=on\n"))
        if "overlay" in line
    ]
    assert ["--opt encrypted" in line for line in made] == [True, False]


def test_kernel_without_esp_is_reported_only_with_backend_encryption() -> None:
    of = site(host("node-1", esp=False), host("node-2", esp=True))
    assert network_obstacles(of, provision()) == ()
    assert network_obstacles(of, provision("BACKEND_ENCRYPTION=on\n")) == (
        "node-1's kernel is missing ESP (CONFIG_INET_ESP), required by BACKEND_ENCRYPTION=on.",
    )


def test_overlap_with_the_swarm_ingress_network_is_an_obstacle() -> None:
    ingress = NetworkInfo("3", "ingress", "overlay", ("10.0.0.0/24",), {}, ())
    hosts = [replace(m, networks=(*m.networks, ingress)) for m in map(member, NAMES)]
    found = network_obstacles(site(*hosts), provision())
    assert found[0] == (
        "On node-0, the network postgres-cluster-backend (10.0.0.0/24) overlaps with Swarm's "
        "network ingress (10.0.0.0/24)."
    )
    assert found[3:] == ("Set POSTGRES_BACKEND_SUBNET=10.48.0.0/24, which is free.",)


# ---- Obstacles


@pytest.mark.parametrize(
    ("seen", "said"),
    [
        (SwarmInfo(), ""),
        (SwarmInfo("active"), ""),
        (SwarmInfo("active", "worker's trouble passes"), ""),
        (SwarmInfo("active", manager=True), ""),
        (SwarmInfo("locked"), "node-1's Swarm is locked. Run docker swarm unlock on node-1."),
        (
            SwarmInfo("pending", "no route"),
            "node-1 is waiting for its Swarm managers (no route). Start them. If they are gone "
            "for good, run docker swarm leave on node-1, which disconnects its clusters.",
        ),
        (
            SwarmInfo("error"),
            "node-1's Swarm is in an error state. Restart Docker on node-1. If the error remains, "
            "run docker swarm leave there, which disconnects its clusters.",
        ),
        (
            SwarmInfo("active", "no  leader.\n", manager=True),
            "node-1's Swarm has lost the majority of its managers (no leader). Start them, or run "
            "docker swarm init --force-new-cluster on node-1.",
        ),
    ],
    ids=lambda value: value.state if isinstance(value, SwarmInfo) else "",
)
def test_unhealthy_swarm_state_is_reported_with_a_remedy(seen: SwarmInfo, said: str) -> None:
    assert swarm_problem("node-1", seen) == said
    if said:
        assert swarm_obstacles(site(host("node-1", seen)), provision()) == (said,)


def test_swarm_with_no_manager_among_the_hosts_is_refused_with_a_promote_hint() -> None:
    workers = [member(n, manager=False, of=("node-8", "node-9")) for n in NAMES]
    assert swarm_obstacles(site(*workers), provision()) == (
        "None of the cluster's hosts is a Swarm manager. On a manager (192.168.56.18:2377, "
        "192.168.56.19:2377), promote one of them, for example: docker node promote "
        "node-0.example",
    )


def test_swarm_workers_are_accepted_if_one_host_is_a_manager() -> None:
    of = site(member("node-0"), member("node-1", manager=False), member("node-2", manager=False))
    assert swarm_obstacles(of, provision()) == ()


def test_hosts_in_different_swarms_are_refused_and_named() -> None:
    stranger = member("node-1")
    assert stranger.engine is not None
    other = replace(stranger.engine.swarm, node="id-elsewhere")
    stranger = replace(stranger, engine=replace(stranger.engine, swarm=other))
    assert swarm_obstacles(site(member("node-0"), stranger, member("node-2")), provision()) == (
        "node-1 and node-0 are in different Swarms. Run docker swarm leave --force on one whose "
        "Swarm no other cluster or service needs, or use another host.",
    )


@pytest.mark.parametrize(
    ("line", "said"),
    [
        (("Down", "Active", "Unreachable"), "node-2 is down in its Swarm"),
        (("Ready", "Active", "Unreachable"), "node-2 is an unreachable manager in its Swarm"),
        (("Ready", "Drain", ""), "node-2 is drained in its Swarm"),
    ],
)
def test_down_unreachable_or_drained_swarm_member_is_reported(
    line: tuple[str, str, str], said: str
) -> None:
    first = member("node-0")
    listed = (*first.swarm_nodes[:2], SwarmNode("id-node-2", "x", *line))
    of = site(replace(first, swarm_nodes=listed), member("node-1"), member("node-2"))
    assert swarm_obstacles(of, provision()) == (f"{said}. Run docker node ls on node-0.",)


def test_host_with_several_addresses_requires_swarm_interface() -> None:
    both = ("eth0 10.0.2.15/24", "eth1 192.168.56.11/24", "docker0 172.17.0.1/16")
    of = site(host("node-1", addresses=both))
    assert swarm_obstacles(of, provision()) == (
        "node-1 has several addresses: 10.0.2.15 (eth0), 192.168.56.11 (eth1). Set SWARM_INTERFACE "
        "to the interface or subnet that the hosts use to reach each other.",
    )
    for word in ("eth1", "192.168.56.0/24"):
        named = provision(f"SWARM_INTERFACE={word}\n")
        others = [
            host(n, addresses=(f"eth1 192.168.56.1{n[-1]}/24",)) for n in ("node-0", "node-2")
        ]
        fits = site(host("node-1", addresses=both), *others)
        assert swarm_obstacles(fits, named) == ()
        assert swarm_plan(fits, named).joining[0].address == "192.168.56.11"
    (said, *_) = swarm_obstacles(of, provision("SWARM_INTERFACE=eth7\n"))
    assert said == (
        "SWARM_INTERFACE=eth7 must match exactly one address of node-0. It has 192.168.56.10 "
        "(eth0)."
    )
    (said,) = swarm_obstacles(site(host("node-1", addresses=())), provision())
    assert said == "node-1 has no address at which other hosts could reach it."


def test_docker_with_live_restore_cannot_join_a_swarm() -> None:
    of = site(host("node-2", engine=replace(ENGINE, live_restore=True)))
    (said,) = swarm_obstacles(of, provision())
    assert said.startswith(
        "Docker on node-2 has live-restore enabled, which Swarm does not support"
    )


@pytest.mark.parametrize("backend", ["nftables", "nftables+firewalld"])
def test_docker_with_the_nftables_backend_cannot_join_a_swarm(backend: str) -> None:
    of = site(host("node-2", engine=replace(ENGINE, firewall=backend)))
    (said,) = swarm_obstacles(of, provision())
    assert said.startswith("Docker on node-2 uses the nftables firewall backend, which Swarm does")


def test_docker_with_the_iptables_backend_can_join_a_swarm() -> None:
    of = site(host("node-2", engine=replace(ENGINE, firewall="iptables+firewalld")))
    assert swarm_obstacles(of, provision()) == ()


# ---- Ports


def probe_results(
    name: str, *, answered: tuple[str, ...] = NAMES, taken: tuple[str, ...] = ()
) -> PortFacts:
    """Return a host's port probe results, in which only the hosts in `answered` replied."""
    pairs = tuple((peer, port) for peer in answered if peer != name for port in ALL_PORTS)
    return PortFacts(taken=taken, answered=pairs)


def test_all_swarm_ports_are_probed_on_every_new_host() -> None:
    bells = probe_targets(site(), provision())
    assert [(b.host, b.address, b.ports, b.listens) for b in bells] == [
        (name, f"192.168.56.{10 + n}", ALL_PORTS, True) for n, name in enumerate(NAMES)
    ]
    here = [replace(host(n), ports=probe_results(n)) for n in NAMES]
    assert network_obstacles(site(*here), provision()) == ()


def test_only_tcp_ports_are_probed_on_hosts_already_in_a_swarm() -> None:
    of = site(member("node-0", of=("node-0",)), member("node-1", manager=False, of=("node-0",)))
    assert [(b.host, b.ports, b.listens) for b in probe_targets(of, provision())] == [
        ("node-0", ("2377/tcp", "7946/tcp"), False),
        ("node-1", ("7946/tcp",), False),
        ("node-2", ("7946/tcp", "7946/udp", "4789/udp"), True),
    ]


def test_ports_are_not_probed_if_there_is_another_obstacle() -> None:
    assert probe_targets(site(host("node-1", SwarmInfo("locked"))), provision()) == ()
    assert probe_targets(site(host("node-1", image=False)), provision()) == ()


def test_blocked_swarm_port_is_reported_with_both_hosts() -> None:
    deaf = probe_results("node-1", answered=("node-2",))
    of = site(
        replace(host("node-0"), ports=probe_results("node-0")),
        replace(host("node-1"), ports=deaf),
        replace(host("node-2"), ports=probe_results("node-2")),
    )
    assert network_obstacles(of, provision()) == (
        "node-1 cannot reach 2377/tcp and 7946/tcp and 7946/udp and 4789/udp on node-0 "
        "(192.168.56.10). Allow this traffic in the firewalls between them.",
    )


def test_port_counts_as_open_if_the_probe_arrived_without_a_reply() -> None:
    deaf = probe_results("node-1", answered=("node-2",))
    heard = tuple(("node-1", port) for port in ALL_PORTS)
    of = site(
        replace(host("node-0"), ports=replace(probe_results("node-0"), heard=heard)),
        replace(host("node-1"), ports=deaf),
        replace(host("node-2"), ports=probe_results("node-2")),
    )
    assert network_obstacles(of, provision()) == ()


@pytest.mark.parametrize(
    ("taken", "said"),
    [
        (
            ("2377/tcp", "7946/udp"),
            "node-2 is not in a Swarm, but is using 2377/tcp and 7946/udp. Docker can hold ports "
            "after leaving a Swarm. To release them, run systemctl restart docker on node-2.",
        ),
        (
            ("4789/udp",),
            "node-2 is not in a Swarm, but has 4789/udp in use, either by a program or by networks "
            "left over from an earlier Swarm. To remove such networks, reboot, or run on node-2 as "
            "root: systemctl stop docker; umount /run/docker/netns/1-*; systemctl start docker",
        ),
    ],
)
def test_swarm_port_already_in_use_is_reported_with_a_remedy(
    taken: tuple[str, ...], said: str
) -> None:
    busy = probe_results("node-2", taken=taken)
    of = site(
        replace(host("node-0"), ports=probe_results("node-0")),
        replace(host("node-1"), ports=probe_results("node-1")),
        replace(host("node-2"), ports=busy),
    )
    assert network_obstacles(of, provision()) == (said,)


ENCRYPTED = provision("BACKEND_ENCRYPTION=on\n")


def with_esp(name: str, *peers: str, **more: Any) -> HostFacts:
    """Return a probed host whose ESP probes were answered by these hosts."""
    found = probe_results(name, **more)
    replies = tuple((peer, "esp") for peer in peers)
    return host(name, ports=replace(found, answered=(*found.answered, *replies)))


def test_esp_is_probed_one_way_and_only_for_a_new_node_with_encryption() -> None:
    targets = probe_targets(site(), ENCRYPTED)
    request: Any = probe_request(targets[1], targets)
    assert request["listen"] == (*ALL_PORTS, "esp")
    assert [peer["ports"] for peer in request["peers"]] == [ALL_PORTS, (*ALL_PORTS, "esp")]
    made = (host(n.name, containers=((n.container, ""),)) for n in ENCRYPTED.topology.nodes)
    for of, by in ((site(), provision()), (site(*made), ENCRYPTED)):
        assert [each.esp for each in probe_targets(of, by)] == [False] * 3


def test_blocked_esp_is_reported_with_the_commands_that_open_it() -> None:
    of = site(with_esp("node-0", "node-1"), with_esp("node-1", "node-2"), with_esp("node-2"))
    assert network_obstacles(of, ENCRYPTED) == (
        "BACKEND_ENCRYPTION=on needs IP protocol 50 (ESP), which is blocked between node-0 and "
        "node-2. Allow it in both directions. With ufw, run as root on node-0: ufw allow proto esp "
        "from 192.168.56.12, and on node-2: ufw allow proto esp from 192.168.56.10",
    )


def test_esp_that_could_not_be_probed_is_named_only_together_with_blocked_ports() -> None:
    hosts = [with_esp(name, taken=("esp",)) for name in NAMES]
    assert network_obstacles(site(*hosts), ENCRYPTED) == ()
    hosts[1] = with_esp("node-1", taken=("esp",), answered=("node-2",))
    ports, *pairs = network_obstacles(site(*hosts), ENCRYPTED)
    assert ports.startswith("node-1 cannot reach 2377/tcp")
    assert ["protocol 50 (ESP), which may also be blocked" in each for each in pairs] == [True] * 3


# ---- Commands and their output


def test_join_token_appears_in_no_command_line() -> None:
    join = replace(swarm.join("192.168.56.11", "192.168.56.10:2377"), stdin=Secret("SWMTKN-1-x"))
    assert "SWMTKN" not in join.shown
    assert "SWMTKN" not in repr(join)
    assert not any("SWMTKN" in word for word in join.words)


def test_swarm_state_is_parsed_from_docker_info() -> None:
    document = {
        "Name": "vm",
        "ServerVersion": "26.1.5",
        "OperatingSystem": "Debian GNU/Linux 13",
        "Architecture": "x86_64",
        "NCPU": 2,
        "MemTotal": 25276514304,
        "Driver": "overlay2",
        "DockerRootDir": "/var/lib/docker",
        "DefaultAddressPools": [{"Base": "172.30.0.0/16", "Size": 24}],
        "Swarm": {
            "NodeID": "abc",
            "NodeAddr": "10.9.0.2",
            "LocalNodeState": "active",
            "ControlAvailable": True,
            "Error": "",
            "RemoteManagers": [{"NodeID": "abc", "Addr": "10.9.0.2:2377"}],
            "Managers": 1,
            "Nodes": 1,
            "Cluster": {"ID": "xyz", "DataPathPort": 4790},
        },
    }
    engine = parse_info(json.dumps(document))
    assert engine is not None
    assert engine.pools == ("172.30.0.0/16",)
    assert engine.swarm == SwarmInfo(
        "active", "", True, 1, "abc", "10.9.0.2", {"abc": "10.9.0.2:2377"}, 4790
    )
    document["Swarm"] = {
        "NodeID": "",
        "NodeAddr": "",
        "LocalNodeState": "inactive",
        "ControlAvailable": False,
        "Error": "",
        "RemoteManagers": None,
    }
    engine = parse_info(json.dumps(document))
    assert engine is not None
    assert engine.swarm == SwarmInfo()


def test_docker_node_ls_output_is_parsed() -> None:
    line = {
        "Availability": "Active",
        "EngineVersion": "26.1.5",
        "Hostname": "node-0",
        "ID": "abc",
        "ManagerStatus": "Leader",
        "Self": True,
        "Status": "Ready",
        "TLSStatus": "Ready",
    }
    assert parse_swarm_nodes(json.dumps(line)) == (
        SwarmNode("abc", "node-0", "Ready", "Active", "Leader"),
    )


def test_attachable_and_encrypted_flags_are_parsed_from_an_overlay_network() -> None:
    document: dict[str, object] = {
        "Id": "1",
        "Name": "x",
        "Driver": "overlay",
        "Labels": {},
        "IPAM": {"Config": [{"Subnet": "10.0.0.0/24"}]},
        "Attachable": True,
        "Options": {"com.docker.network.driver.overlay.vxlanid_list": "4097", "encrypted": ""},
        "Containers": None,
    }
    network = parse_networks(json.dumps(document))["x"]
    assert (network.attachable, network.encrypted) == (True, True)
    network = parse_networks(json.dumps(document | {"Options": None}))["x"]
    assert (network.attachable, network.encrypted) == (True, False)
