"""Plans the two steps that replace the cluster's certificate authority (CA)."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime

from pgha.commands.base import Secret
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.operations.apply.reload import write_and_reload_command
from pgha.operations.plan import Plan, Run, Step, stages, step_on_running_node
from pgha.operations.rotate.keys import Nodes, write_step
from pgha.protocol import paths
from pgha.protocol.certificates.issuing import (
    IssuedCertificate,
    issue,
    own_root,
    split_certificates,
)
from pgha.provision.files import File, pooler_ca_file
from pgha.settings.topology import Node, Topology

ROOTS, KEY, NEXT_KEY = map(str, (paths.AUTHORITY, paths.AUTHORITY_KEY, paths.NEXT_AUTHORITY_KEY))
FILES_TO_READ = (ROOTS, KEY, NEXT_KEY, str(paths.ROTATION))
BEGIN = inv("rotate", ca=True)


@dataclass(frozen=True)
class AuthorityChange:
    """A change of the CA.

    old: the roots that are to be dropped, as PEM.
    """

    old: tuple[str, ...]
    new: IssuedCertificate

    @property
    def both(self) -> str:
        """The content of ca.crt between the two steps."""
        return "".join((*self.old, self.new.certificate))


def require_own_authority(now: Nodes) -> None:
    """Raise Refused unless the nodes have a CA that pgha has made."""
    if any("certificate_names" not in json.loads(n.files[str(paths.NODE)]) for n in now.values()):
        raise Refused("The cluster does not use TLS, so it has no CA.", unchanged=True)
    if not all(node.files.get(KEY) for node in now.values()):
        raise Refused(
            "The cluster's certificates come from TLS_FILES, so pgha has no CA to replace.",
            next=Remedy("put new certificates and keys there").then(inv("apply")),
            unchanged=True,
        )


def _roots(now: Nodes) -> tuple[str, ...]:
    found = (root for node in now.values() for root in split_certificates(node.files[ROOTS]))
    return tuple(dict.fromkeys(found))


def change_under_way(now: Nodes) -> AuthorityChange | None:
    """Return the change that an earlier command has begun, if a node has its key."""
    roots = _roots(now)
    for key in (Secret(node.files.get(NEXT_KEY, "")) for node in now.values()):
        if new := own_root(IssuedCertificate("".join(roots), key)):
            return AuthorityChange(tuple(r for r in roots if r != new), IssuedCertificate(new, key))
    return None


def new_change(now: Nodes, new: IssuedCertificate) -> AuthorityChange:
    """Return the change to a new CA. A root whose key no node has is dropped at once."""
    roots = "".join(_roots(now))
    used = (own_root(IssuedCertificate(roots, Secret(n.files[KEY]))) for n in now.values())
    return AuthorityChange(tuple(dict.fromkeys(used)), new)


def require_published(now: Nodes, change: AuthorityChange) -> None:
    if any(change.new.certificate not in node.files[ROOTS] for node in now.values()):
        message = "The first step was interrupted: not every node trusts the new CA yet."
        raise Refused(message, next=BEGIN, unchanged=True)


def _root_files(node: Node, roots: str) -> Iterator[File]:
    # The pooler's copy comes first, since the other one shows that the step is done.
    yield from pooler_ca_file(node, roots)
    yield File(ROOTS, Secret(roots))


def _on_all_nodes(title: str, steps: Iterable[Step]) -> Plan:
    return Plan(title, stages(tuple(steps)))


def plan_publication(topology: Topology, change: AuthorityChange) -> Plan:
    title, key = "Trust both CAs", File(NEXT_KEY, change.new.key)
    return _on_all_nodes(
        title, (write_step(title, n, (*_root_files(n, change.both), key)) for n in topology.nodes)
    )


def plan_certificates(
    topology: Topology, now: Nodes, change: AuthorityChange, at: datetime
) -> Plan:
    """Plan to give each node a certificate from the new CA, for the names that it has now."""

    def step(node: Node) -> Step:
        names = json.loads(now[node.name].files[str(paths.NODE)])["certificate_names"]
        own = issue(change.new, node.name, names, at)
        pem = File(str(paths.CERTIFICATE), Secret(own.certificate + own.key.reveal()))
        files, postmaster = (File(KEY, change.new.key), pem), str(paths.POSTMASTER_PID)
        command = write_and_reload_command(node.container, files, "reload", "", "", postmaster)
        return step_on_running_node(
            f"Install a certificate on {node.name}", node.name, Run((command,))
        )

    return _on_all_nodes("Install the new certificates", map(step, topology.nodes))


def plan_dropping(topology: Topology, change: AuthorityChange) -> Plan:
    title, root = "Trust only the new CA", change.new.certificate
    return _on_all_nodes(
        title, (write_step(title, n, _root_files(n, root)) for n in topology.nodes)
    )


def plan_closing(topology: Topology) -> Plan:
    title, empty = "End the change of the CA", (File(NEXT_KEY, Secret("")),)
    return _on_all_nodes(title, (write_step(title, node, empty) for node in topology.nodes))
