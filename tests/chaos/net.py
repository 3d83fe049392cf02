"""Network faults that silently drop packets in a container's own network namespace.

`nft` runs on the host, in the namespace of the container's processes (`nsenter`), so the image
needs neither that program nor a capability. The loopback device, and with it Docker's DNS, is not
affected. If a container dies, its namespace and the fault disappear with it.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
from collections.abc import Sequence
from enum import StrEnum
from typing import Any

from tests.chaos.chaos_cluster import ChaosCluster
from tests.chaos.faults import Fault
from tests.client.client import docker

NUMBERS = itertools.count(1)


class Direction(StrEnum):
    """The direction of the dropped packets, as seen from the node."""

    BOTH = "both"
    IN = "in"
    OUT = "out"


def isolate(cluster: ChaosCluster, node: str, *, way: Direction = Direction.BOTH) -> Fault:
    """Partition a node from all other nodes and from clients."""
    return _cut(f"isolate ({way})", cluster, node, _subnets(cluster), way)


def cut_backend(cluster: ChaosCluster, node: str, *, way: Direction = Direction.BOTH) -> Fault:
    """Partition a node on the backend network; clients on the frontend network still reach it."""
    return _cut(f"cut off backend ({way})", cluster, node, _subnets(cluster)[:1], way)


def cut_from_nodes(cluster: ChaosCluster, node: str, *, way: Direction = Direction.BOTH) -> Fault:
    """Partition a node from the other nodes on both networks; clients still reach it."""
    others = [n for n in cluster.names if n != node]
    addresses = [a for other in others for a in _addresses(cluster, other)]
    return _cut(f"cut off from nodes ({way})", cluster, node, addresses, way)


def cut_pair(
    cluster: ChaosCluster, node: str, peer: str, *, way: Direction = Direction.BOTH
) -> Fault:
    """Cut the link between two nodes.

    The direction of a one-way cut is as seen from `node`.
    """
    fault = _cut(f"cut a pair ({way})", cluster, node, _addresses(cluster, peer), way)
    fault.nodes = (node, peer)
    return fault


def cut_streams(cluster: ChaosCluster, node: str) -> Fault:
    """Drop all TCP, including WAL, between a node and the others; the agents' UDP still arrives."""
    others = [a for n in cluster.names if n != node for a in _addresses(cluster, n)]
    return _cut("cut off TCP", cluster, node, others, Direction.BOTH, only="meta l4proto tcp")


def lose_packets(cluster: ChaosCluster, node: str, *, percent: int) -> Fault:
    """Drop a share of the packets that the other nodes send to a node."""
    some = f"numgen random mod 100 < {percent}"
    return _cut("lose packets", cluster, node, _subnets(cluster)[:1], Direction.IN, only=some)


def cut_dns(cluster: ChaosCluster, node: str) -> Fault:
    """Drop a node's queries to Docker's DNS server, before Docker's rules translate them."""
    container = cluster.container(node)
    chain = "chain output { type filter hook output priority raw; ip daddr 127.0.0.11 drop; }"
    return Fault(
        "cut off DNS",
        (node,),
        lambda: _nft(_pid(container), f"table inet dns {{\n{chain}\n}}\n"),
        lambda: _nft(_pid(container), "delete table inet dns"),
    )


def disconnect(cluster: ChaosCluster, node: str, network: str = "backend") -> Fault:
    """Run `docker network disconnect`, which removes the interface and its addresses."""
    container, name = cluster.container(node), f"{cluster.name}-{network}"
    words: list[str] = []

    def do() -> None:
        place = _networks(container).get(name)
        assert place, f"{container} is not connected to {name}"
        address = (place["IPAMConfig"] or {}).get("IPv4Address")
        words.extend(("--ip", address) if address else ())
        for alias in place["Aliases"]:
            words.extend(("--alias", alias))
        docker("network", "disconnect", name, container)

    def undo() -> None:
        docker("network", "connect", *words, name, container)
        words.clear()

    return Fault(f"disconnect {network}", (node,), do, undo)


_RECEIVE_SCRIPT = """
import socket, sys
heard = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
heard.bind((sys.argv[1], 0))
print(heard.getsockname()[1], flush=True)
sys.stdin.read()  # until it was sent, however long that takes
heard.settimeout(1.0)
try:
    print(heard.recv(9).decode())
except TimeoutError:
    pass
"""
_SEND_SCRIPT = """
import socket, sys
socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b"heard", (sys.argv[1], int(sys.argv[2])))
"""


def datagram_arrives(cluster: ChaosCluster, sender: str, receiver: str) -> bool:
    """Tell whether a UDP datagram gets from one node to another on the backend network.

    Unlike TCP, this tests only one direction.
    """
    address = str(cluster.topology.node(receiver).address)
    there = _run_in_namespace(cluster, receiver, _RECEIVE_SCRIPT, address)
    assert there.stdout is not None
    port = there.stdout.readline().strip()
    assert _run_in_namespace(cluster, sender, _SEND_SCRIPT, address, port).wait(timeout=10.0) in (
        0,
        1,
    )
    return "heard" in there.communicate(timeout=10.0)[0]


def _run_in_namespace(
    cluster: ChaosCluster, node: str, script: str, *words: str
) -> subprocess.Popen[str]:
    """Run a Python script in a node's network namespace."""
    place = ("nsenter", "-t", str(_pid(cluster.container(node))), "-n")
    python = (sys.executable, "-c", script)
    # If the filter drops an outgoing packet, the sender gets an error, so discard stderr.
    pipe, quiet = subprocess.PIPE, subprocess.DEVNULL
    return subprocess.Popen(
        (*place, *python, *words), stdin=pipe, stdout=pipe, stderr=quiet, text=True
    )


def _cut(
    kind: str,
    cluster: ChaosCluster,
    node: str,
    addresses: Sequence[str],
    way: Direction,
    *,
    only: str = "",
) -> Fault:
    container, table = cluster.container(node), f"chaos{next(NUMBERS)}"
    others = "{ " + ", ".join(addresses) + " }"
    chains = {
        Direction.IN: ("input", f'iif != "lo" ip saddr {others} {only} drop'),
        Direction.OUT: ("output", f'oif != "lo" ip daddr {others} {only} drop'),
    }
    wanted = chains.values() if way is Direction.BOTH else (chains[way],)
    inside = "".join(
        f"chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}\n" for hook, rule in wanted
    )
    namespace: list[int] = []

    def do() -> None:
        namespace.append(_pid(container))
        _nft(namespace[0], f"table inet {table} {{\n{inside}}}\n")

    def undo() -> None:
        pid = namespace.pop()
        if _pid(container) == pid:
            _nft(pid, f"delete table inet {table}")

    return Fault(kind, (node,), do, undo)


def _nft(pid: int, rules: str) -> None:
    words = ("nsenter", "-t", str(pid), "-n", "nft", "-f", "-")
    done = subprocess.run(words, input=rules, capture_output=True, text=True, timeout=30.0)
    assert done.returncode == 0, f"{rules}: {done.stderr}"


def _pid(container: str) -> int:
    """Return the host PID of the container's first process; 0 if it is not running."""
    return int(docker("inspect", "-f", "{{.State.Pid}}", container))


def _subnets(cluster: ChaosCluster) -> list[str]:
    settings = cluster.settings
    return [str(settings.postgres_backend_subnet), str(settings.postgres_frontend_subnet)]


def _networks(container: str) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = json.loads(
        docker("inspect", "-f", "{{json .NetworkSettings.Networks}}", container)
    )
    return found


def _addresses(cluster: ChaosCluster, node: str) -> list[str]:
    """Return a node's addresses on both networks.

    Raises AssertionError if it has none.
    """
    places = _networks(cluster.container(node)).values()
    found = [str(place["IPAddress"]) for place in places if place["IPAddress"]]
    assert found, f"{node} has no address"
    return found
