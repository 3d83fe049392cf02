"""Reads the nodes' TLS certificates, and saves the CA certificate for clients."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.protocol import paths
from pgha.protocol.certificates.issuing import parse_certificate
from pgha.protocol.report import Certificate
from pgha.settings.placing import rewrite
from pgha.settings.variables import Tls
from pgha.status.certificates import Certificates, node_certificates
from pgha.waiting import Deadline


def certificates(context: Context) -> Certificates:
    """Read the nodes' certificates, and write the CA certificate beside the env file."""
    context.access.ensure_docker_access()
    found = read_certificates(context.access)
    if context.source is not None:
        save_ca_certificate(context.source, found.authority)
    return found


def ensure_local_ca_file(context: Context) -> Path:
    """Return the path of the local CA certificate file, fetching the file if it is missing."""
    if context.source is None:
        raise Refused("Cannot save the CA certificate next to the env file: no env file is in use.")
    file = authority_file(context.source)
    if not file.exists():
        certificates(context)
    return file


def read_certificates(access: ClusterAccess) -> Certificates:
    """Read the nodes' and the CA's certificates.

    Raises Refused if TLS=off or no node has the CA's.
    """
    if access.settings.tls is Tls.OFF:
        raise Refused("TLS=off: this cluster has no certificates.", next="TLS=on in the env file")
    state = access.whole(patient=True)
    said = {name: each.error for name, each in node_certificates(state)}
    texts = {
        n.name: _read_certificate_file(access, n.name, paths.CERTIFICATE) for n in state.answering
    }
    nodes = tuple(
        (name, _parse_certificate(text, said.get(name, ""))) for name, text in texts.items() if text
    )
    authority = _read_ca_from_any_node(access, [name for name, _ in nodes])
    if not authority:
        raise Refused("Could not read the TLS CA certificate from any node.", next=inv("apply"))
    return Certificates(nodes, authority)


def _parse_certificate(text: str, error: str) -> Certificate:
    found = parse_certificate(text)
    return Certificate(found.ends.timestamp(), tuple(sorted(found.names)), error=error)


def refresh_local_ca_file(access: ClusterAccess, source: Source) -> None:
    """Update the local CA certificate file, if one exists, after the cluster was created again.

    A new cluster has a new CA, and clients would otherwise still trust only the old one.
    """
    if access.settings.tls is Tls.OFF or not authority_file(source).exists():
        return
    if authority := _read_ca_from_any_node(access, access.topology.names):
        save_ca_certificate(source, authority)


def _read_ca_from_any_node(access: ClusterAccess, names: Iterable[str]) -> str:
    """Return the CA certificate from the first node that provides it, or "" if none does."""
    return next(
        filter(None, (_read_certificate_file(access, n, paths.AUTHORITY) for n in names)), ""
    )


# Prints only the certificates: a node's own PEM file also contains its private key.
_SED_CERTIFICATES_ONLY = "/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p"


def _read_certificate_file(access: ClusterAccess, name: str, file: Path) -> str:
    """Return the certificates in a PEM file on a node, or "" if the file cannot be read."""
    words = Command(("sed", "-n", _SED_CERTIFICATES_ONLY, str(file)), user="postgres")
    command = docker.exec_in(access.topology.node(name).container, words)
    answer = access.reach.host(name).answer(command, Deadline(DOCKER_S))
    return "" if answer.status else answer.stdout


def authority_file(source: Source) -> Path:
    """Return the path of the local CA certificate file, which is beside the env file."""
    return source.own.with_name(f"{source.own.stem}.ca.crt").absolute()


def save_ca_certificate(source: Source, authority: str) -> Path:
    """Write the CA certificate beside the env file, unless that file is already up to date.

    The file is world-readable: it is no secret, and applications need it.
    Raises Refused if the file cannot be written.
    """
    file = authority_file(source)
    if not file.exists() or file.read_text() != authority:
        rewrite(file, authority.encode())
        file.chmod(0o644)
    return file
