"""Lets a node that joins replicate, if pg_hba.conf names each node by its address. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.node import paths
from pgha.operations.conditions import container_runs
from pgha.operations.plan import Run, Step
from pgha.settings.topology import Node

# A copy of a node's line for each new address, and no other change: the env file may ask for more,
# such as TLS=required, which has its own turn later. That turn also removes the nodes that left.
ADMIT = r"""
import contextlib, os, re, signal, sys
rules, postmaster, *addresses = sys.argv[1:]
text = open(rules).read()
known = re.findall(r"^(host\w* +replication,.* )(\S+)( 255[.]255[.]255[.]255 .*\n)", text, re.M)
if known:
    begin, first, end = known[0]
    new = sorted(set(addresses) - {address for _, address, _ in known})
    lines = "".join(begin + address + end for address in (first, *new))
    with open(os.open(rules + ".new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.write(text.replace(begin + first + end, lines))
        file.flush()
        os.fsync(file.fileno())
    os.replace(rules + ".new", rules)
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # PostgreSQL does not run
        os.kill(int(open(postmaster).readline()), signal.SIGHUP)
"""


def admit_peers(node: Node, peers: Iterable[Node]) -> Step:
    """Let all of `peers` replicate from `node`, should it be or become the primary."""
    places = (str(paths.CONFIG / "pg_hba.conf"), str(paths.POSTMASTER_PID))
    words = ("python3", "-IS", "-c", ADMIT, *places, *sorted({peer.address for peer in peers}))
    return Step(
        f"Allow the other nodes to replicate from {node.name}",
        node.name,
        container_runs(node.name),
        Run((docker.exec_in(node.container, Command(words, user="postgres")),)),
        container_runs(node.name),
    )
