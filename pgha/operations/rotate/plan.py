"""Decides whether a rotation can begin, and what it announces."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pgha.commands.swarm_output import SwarmAuthority, SwarmNode
from pgha.history.sentences import join_names
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.local_proxies import Proxies, Use
from pgha.operations.plan import Plan, part_step, stages
from pgha.operations.primary import require_primary
from pgha.protocol import old_images
from pgha.protocol.verbs import TryOldSecrets
from pgha.settings.variables import Settings
from pgha.status.state import ClusterState

RECORD = "Record the old secrets, in order to try them later"
SSH_KEYS = "Replace the containers' SSH keys"
AGENT_KEY = "Replace the agents' key"
PASSWORDS = "Replace the superuser, replication and PCP passwords"
SESSIONS = "End the sessions that used the old ones"
PGPOOL_KEY = "Restart Pgpool-II with a new key"
PROXY_KEYS = "Replace the proxies' keys"
SWARM = "Replace Swarm's CA and join tokens"
PROOF = "Try the old secrets"
TRUST_BOTH = "Make the nodes trust a new CA beside the old one"
CERTIFICATES = "Give the nodes certificates from the new CA"
TRY_ROOTS = "Verify every server with the old root and the new one"
DROP_ROOT = "Drop the old root"


@dataclass(frozen=True)
class Swarm:
    """The Swarm of a cluster's hosts, as one of its managers sees it.

    manager: that host.
    own: the Swarm IDs of the cluster's hosts.
    clusters: the other pgha clusters that have networks in it.
    """

    manager: str
    authority: SwarmAuthority
    nodes: tuple[SwarmNode, ...]
    own: frozenset[str]
    clusters: tuple[str, ...]
    services: tuple[str, ...]


def require_all_nodes(state: ClusterState, *, must_stream: bool) -> None:
    """Raise Refused unless every node can take part.

    must_stream: false after an interruption, which may be what keeps a follower from logging in.
    """
    primary = require_primary(state, "No secret was replaced.")
    for node in state.nodes:
        is_up = node.answers and node.report is not None and node.report.agent is not None
        if not is_up or (must_stream and node is not primary and not state.streams(node.name)):
            why = "is not replicating" if is_up else "is not running, or is unreachable"
            message = f"A rotation needs every node, and {node.name} {why}."
            raise Refused(message, next=inv("status"), unchanged=True)
    old_images.require_verbs((n.report, TryOldSecrets) for n in state.nodes if n.report)
    for node in (n for n in state.nodes if state.topology.node(n.name).pooler):
        if node.report and node.report.pooler is False:
            message = f"A rotation needs every pooler, and that of {node.name} is not running."
            raise Refused(message, next=inv("recovery"), unchanged=True)


def require_all_proxies(found: Proxies, state: ClusterState) -> None:
    """Raise Refused unless every proxy and gateway can replace its key."""
    for problem in (*found.unserved(), *found.skipped(), *found.problems(state)):
        if problem.code in ("proxy-down", "proxy-unchecked", "proxy-cut-off"):
            message = f"A rotation needs every proxy. {problem.message}"
            raise Refused(message, next=problem.remedy, unchanged=True)
    versions = {node.report.proxy_version for node in state.nodes if node.report}
    for host in found.found:
        if host.use is Use.FORMER:
            message = f"{host.name} has left APP_HOSTS, but the gateways still admit its key."
            raise Refused(message, next=inv("apply"), unchanged=True)
        if any(each.version not in versions for each in host.states.values()):
            message = f"The proxy on {host.name} uses another image than the nodes."
            raise Refused(message, next=inv("apply"), unchanged=True)


def require_whole_swarm(swarm: Swarm) -> None:
    """Raise Refused if a host is down, since Swarm keeps the old CA until all have the new one."""
    for node in (each for each in swarm.nodes if each.status != "Ready"):
        remove = (
            f"docker node demote {node.id}; " * bool(node.manager) + f"docker node rm {node.id}"
        )
        raise Refused(
            f"Swarm cannot replace its CA while its host {node.hostname} is down.",
            next=Remedy(f"start it or, if it is gone, run `{remove}` on {swarm.manager}").then(
                AGAIN
            ),
            unchanged=True,
        )


def _warnings(settings: Settings, swarm: Swarm | None, clients: Sequence[str]) -> Iterator[str]:
    if clients:
        yield (
            f"These clients use the password of {settings.postgres_user}, and are locked out until "
            f"they have the new one: {'; '.join(clients)}."
        )
    if swarm is not None:
        hosts = [each.hostname for each in swarm.nodes if each.id not in swarm.own]
        others = {"clusters": swarm.clusters, "services": swarm.services, "hosts": hosts}
        if named := [f"{kind}: {join_names(names)}" for kind, names in others.items() if names]:
            yield (
                f"Others share the Swarm ({'; '.join(named)}). They keep running, but all its "
                "hosts get new certificates, and join tokens that were saved stop working."
            )


def _plan(title: str, state: ClusterState, *parts: str | None, loses: str = "") -> Plan:
    return Plan(title, stages(*(part_step(each, state) for each in parts if each)), loses)


def plan_rotation(
    state: ClusterState, settings: Settings, swarm: Swarm | None, clients: Sequence[str]
) -> Plan:
    """Return the parts of a rotation.

    The agents' key comes before the passwords, because it encrypts them between the nodes.
    clients: those that are logged in as the superuser.
    """
    return _plan(
        "Replace the cluster's own secrets",
        state,
        *(RECORD, SSH_KEYS, AGENT_KEY, PASSWORDS, SESSIONS, PGPOOL_KEY),
        *(PROXY_KEYS * settings.local_proxy, SWARM if swarm else None, PROOF),
        loses=" ".join(_warnings(settings, swarm, clients)),
    )


def plan_first_ca_step(state: ClusterState) -> Plan:
    return _plan("Begin to replace the CA", state, TRUST_BOTH)


def plan_second_ca_step(
    state: ClusterState, file: str, open_repositories: Sequence[str], *, is_stale: bool
) -> Plan:
    """Return the parts of `rotate --ca --finish`.

    file: the operator's copy of the roots.
    open_repositories: the variables of the backup keys that are still the old ones.
    is_stale: the new CA was made before the last rotation.
    """
    loses = (
        f"A client that verifies certificates can connect only if it has loaded {file} since the "
        "first step. pgha cannot see which roots a client has."
    )
    if open_repositories:
        loses += (
            " The new CA's key goes into the backups, which the old "
            f"{join_names(open_repositories)} still opens."
        )
    if is_stale:
        loses += (
            " The new CA is older than the last rotation. If its key has leaked too, begin again "
            "with inv rotate --ca."
        )
    parts = (CERTIFICATES, PGPOOL_KEY, TRY_ROOTS, DROP_ROOT)
    return _plan("Finish replacing the CA", state, *parts, loses=loses)
