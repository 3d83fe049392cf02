"""Replaces the Swarm's CA and join tokens."""

from __future__ import annotations

from collections.abc import Iterator

from pgha.cluster.connections import ClusterAccess
from pgha.commands import swarm as commands
from pgha.commands.base import Command
from pgha.commands.swarm_output import (
    SwarmAuthority,
    parse_authority,
    parse_swarm_nodes,
    parse_trust_roots,
)
from pgha.hosts.engine import fetch_engine_info
from pgha.hosts.host import Host, raise_for_status
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed
from pgha.operations.rotate.plan import Swarm
from pgha.operations.rotate.result import REPLACED, OldSecret
from pgha.provision.container import CLUSTER_LABEL
from pgha.time_scale import scaled
from pgha.waiting import Deadline, wait_until

# Every host of the Swarm has to fetch a certificate, and to report that it has the new root.
CONVERGES_S = scaled(300.0)


def _ask(host: Host, command: Command) -> str:
    """Return a command's output, which no observer sees."""
    host.observer(host.name, command, None)
    answer = host.answer(command, Deadline(DOCKER_S))
    raise_for_status(host.name, command, answer)
    return answer.stdout


def read_swarm(access: ClusterAccess) -> Swarm | None:
    """Read the cluster's Swarm; None if it has none, or if none of its hosts is a manager."""
    topology = access.topology
    hosts = topology.hosts if topology.swarm else ()
    engines = {h: fetch_engine_info(access.host(h), timeout_s=DOCKER_S).swarm for h in hosts}
    if (name := next((host for host, each in engines.items() if each.manager), None)) is None:
        return None
    host = access.host(name)
    clusters = set(_ask(host, commands.network_labels(CLUSTER_LABEL)).split())
    return Swarm(
        name,
        parse_authority(_ask(host, commands.authority())),
        parse_swarm_nodes(_ask(host, commands.nodes())),
        frozenset(each.node for each in engines.values()),
        tuple(sorted(clusters - {topology.cluster})),
        tuple(_ask(host, commands.service_names()).split()),
    )


def rotate_swarm(access: ClusterAccess, swarm: Swarm) -> Iterator[OldSecret]:
    """Replace the CA and then the tokens, and yield both.

    The old values are compared, not tried: only a host outside the Swarm could try to join it.
    """
    host, roles = access.host(swarm.manager), (commands.MANAGER, commands.WORKER)
    old = [_ask(host, commands.join_token(role)) for role in roles]
    if not swarm.authority.is_external:
        # The root that an interrupted run has begun to introduce is replaced too.
        before = _await_authority(host, swarm, unlike="")
        _ask(host, commands.rotate_authority())
        _await_authority(host, swarm, unlike=before.root)
        yield OldSecret("Swarm's CA", REPLACED, tuple(each.hostname for each in swarm.nodes))
    for role in roles:
        _ask(host, commands.rotate_token(role))
    if any(_ask(host, commands.join_token(role)) in old for role in roles):
        raise Failed(f"Swarm on {host.name} still has an old join token.", next=AGAIN)
    yield OldSecret("Swarm's join tokens", REPLACED, (host.name,))


def _await_authority(host: Host, swarm: Swarm, *, unlike: str) -> SwarmAuthority:
    """Wait until every host trusts only the Swarm's current root, and that is not `unlike`."""

    def settled() -> SwarmAuthority | None:
        now = parse_authority(_ask(host, commands.authority()))
        if now.is_rotating or now.root in ("", unlike):
            return None
        roots = parse_trust_roots(_ask(host, commands.inspect(*(n.id for n in swarm.nodes))))
        return now if all(root == now.root for root in roots.values()) else None

    what = f"all hosts trust Swarm's new CA (`docker node ls` on {host.name} lists them)"
    found = wait_until(settled, timeout_s=CONVERGES_S, what=what, pause_s=1.0)
    assert found is not None
    return found
