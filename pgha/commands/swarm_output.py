"""Parses the output of the Swarm commands, and the Swarm section of `docker info`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from pgha.commands.docker_json import (
    JsonMapping,
    get_bool,
    get_int,
    get_object,
    get_objects,
    get_required_text,
    get_text,
    get_text_map,
    parse_json_lines,
)


@dataclass(frozen=True)
class SwarmInfo:
    """The Swarm section of `docker info`.

    state: inactive, pending, active, error or locked.
    error: the engine's error; on an active manager, that no majority of managers is reachable.
    manager: this engine is a manager.
    managers: the number of managers, which only a manager reports.
    node: this engine's Swarm node ID.
    address: the address at which other hosts reach this engine.
    remotes: each manager's host:port, by node ID.
    data_port: the VXLAN port.
    """

    state: str = "inactive"
    error: str = ""
    manager: bool = False
    managers: int = 0
    node: str = ""
    address: str = ""
    remotes: Mapping[str, str] = field(default_factory=dict)
    data_port: int = 4789


NO_SWARM = SwarmInfo()


@dataclass(frozen=True)
class SwarmNode:
    """A host as `docker node ls` lists it.

    status: Ready, Down, …
    availability: Active, Pause or Drain.
    manager: Leader, Reachable or Unreachable; "" for a worker.
    address: the host's address. Set only by `with_details`.
    labels: the keys of the host's labels. Set only by `with_details`.
    """

    id: str
    hostname: str
    status: str
    availability: str
    manager: str
    address: str = ""
    labels: tuple[str, ...] = ()


def parse_swarm_info(document: JsonMapping) -> SwarmInfo:
    """Parse the Swarm section of the output of `docker info`."""
    return SwarmInfo(
        state=get_text(document, "LocalNodeState") or "inactive",
        error=get_text(document, "Error"),
        manager=get_bool(document, "ControlAvailable"),
        managers=get_int(document, "Managers"),
        node=get_text(document, "NodeID"),
        address=get_text(document, "NodeAddr"),
        remotes={
            get_text(row, "NodeID"): get_text(row, "Addr")
            for row in get_objects(document, "RemoteManagers")
        },
        data_port=get_int(get_object(document, "Cluster"), "DataPathPort") or 4789,
    )


def parse_own_state(text: str) -> str:
    """Parse the output of `swarm.own_state`: `ready`, `down`, …, or "" if there is none."""
    return next(
        (get_text(get_object(node, "Status"), "State") for node in parse_json_lines(text)), ""
    )


def parse_labels(text: str) -> dict[str, Mapping[str, str]]:
    """Parse the output of `swarm.inspect` into each host's labels, by node ID."""
    return {
        get_required_text(node, "ID"): get_text_map(get_object(node, "Spec"), "Labels")
        for node in parse_json_lines(text)
    }


def parse_swarm_nodes(text: str) -> tuple[SwarmNode, ...]:
    """Parse the output of `swarm.nodes`."""
    return tuple(
        SwarmNode(
            id=get_required_text(line, "ID"),
            hostname=get_text(line, "Hostname"),
            status=get_text(line, "Status"),
            availability=get_text(line, "Availability"),
            manager=get_text(line, "ManagerStatus"),
        )
        for line in parse_json_lines(text)
    )


def with_details(nodes: tuple[SwarmNode, ...], text: str) -> tuple[SwarmNode, ...]:
    """Add the addresses and labels from the output of `swarm.inspect` to the Swarm nodes.

    A manager's address is taken from its manager status, because a leader's own status may say
    0.0.0.0.
    """
    labels, addresses = parse_labels(text), dict[str, str]()
    for node in parse_json_lines(text):
        managing = get_text(get_object(node, "ManagerStatus"), "Addr").rpartition(":")[0]
        addresses[get_required_text(node, "ID")] = managing or get_text(
            get_object(node, "Status"), "Addr"
        )
    return tuple(
        replace(n, address=addresses.get(n.id, ""), labels=tuple(labels.get(n.id, ())))
        for n in nodes
    )


@dataclass(frozen=True)
class SwarmAuthority:
    """A Swarm's CA.

    root: its certificate, as PEM. During a rotation it is still the old one.
    autolocks: the managers need a key to start.
    """

    root: str
    is_rotating: bool = False
    is_external: bool = False
    autolocks: bool = False


def parse_authority(text: str) -> SwarmAuthority:
    """Parse the output of `swarm.authority`, which is `null` while the Swarm has no leader."""
    cluster = next(iter(parse_json_lines(text.replace("null", "{}", text.startswith("null")))), {})
    spec = get_object(cluster, "Spec")
    return SwarmAuthority(
        get_text(get_object(cluster, "TLSInfo"), "TrustRoot"),
        get_bool(cluster, "RootRotationInProgress"),
        bool(get_object(spec, "CAConfig").get("ExternalCAs")),
        get_bool(get_object(spec, "EncryptionConfig"), "AutoLockManagers"),
    )


def parse_trust_roots(text: str) -> dict[str, str]:
    """Parse the output of `swarm.inspect` into the root that each host trusts, by its name."""
    described = (get_object(node, "Description") for node in parse_json_lines(text))
    return {
        get_text(each, "Hostname"): get_text(get_object(each, "TLSInfo"), "TrustRoot")
        for each in described
    }
