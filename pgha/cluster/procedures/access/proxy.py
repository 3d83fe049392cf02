"""`proxy`: write the files for an HAProxy on an application's machine."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from pgha.checks.publishing import unresolved_interface_obstacles
from pgha.cluster.context import Context
from pgha.cluster.procedures.access.dsn import login_for
from pgha.cluster.procedures.configuration.certificates import authority_file, ensure_local_ca_file
from pgha.cluster.procedures.diagnostics.status import status
from pgha.messages.errors import Refused
from pgha.provision.proxy import is_local, proxy_files
from pgha.settings.dsn import ClientEndpoint
from pgha.settings.placing import write_public_file
from pgha.settings.proxy import parse_address, require_settings


@dataclass(frozen=True)
class ProxyFiles:
    """The result of `Cluster.proxy`.

    files: the files that were written, or would be in a dry run.
    urls: connection URLs without a password, under the keys `primary`, `read` and, if PgBouncer is
        enabled, `pooler`.
    notes: advice and warnings for the user.
    """

    files: tuple[Path, ...]
    urls: Mapping[str, str]
    notes: tuple[str, ...]

    def __str__(self) -> str:
        return f"The proxy's files: {', '.join(map(str, self.files)) or 'none'}."


def write_proxy(
    context: Context,
    directory: Path,
    proxy_address: str,
    *,
    user: str | None,
    database: str,
    ca_path: str | None,
    dry_run: bool,
) -> ProxyFiles:
    """Write the HAProxy files into a directory.

    `Cluster.proxy` documents the arguments.
    """
    settings, address = context.settings, parse_address(proxy_address)
    require_settings(settings, address)
    topology = context.provision_with_addresses().topology
    if unknown := unresolved_interface_obstacles(topology.data_nodes):
        raise Refused(
            "Cannot configure the proxy: the address of a data node is unknown.",
            details=unknown,
            next="start that host, or list the hosts' addresses in PUBLISH",
        )
    texts = {directory / name: t for name, t in proxy_files(settings, topology, address).items()}
    for file in texts:
        _require_written_by_pgha(file)
    source = context.source
    authority = authority_file(source) if dry_run and source else ensure_local_ca_file(context)
    ca_file, notes = directory / authority.name, list(_proxy_advice(context, address.host, user))
    for file, text in () if dry_run else (*texts.items(), (ca_file, authority.read_text())):
        if aside := write_public_file(file, text):
            notes.append(f"The previous {file.name} was kept as {aside}.")
    ports = {"primary": address.port, "read": address.read_port}
    ports |= {"pooler": address.pooler_port} if settings.pooler_port else {}
    role, trusted = user or settings.postgres_user, ca_path or str(ca_file.absolute())
    role = login_for(context, role, notes.append)
    urls = {
        name: ClientEndpoint(
            topology, settings, role, database, authority=trusted, proxy=(address.host, port)
        ).uri()
        for name, port in ports.items()
    }
    return ProxyFiles((*texts, ca_file), urls, tuple(notes))


def _require_written_by_pgha(file: Path) -> None:
    """Raise Refused if the file exists and was not written by `pgha proxy`.

    With `--write .`, the application's own compose.yaml would otherwise be replaced.
    """
    try:
        is_foreign = file.exists() and b"`pgha proxy`" not in file.read_bytes()
    except OSError as error:
        raise Refused(f"Could not read {file}: {error.strerror}.") from None
    if is_foreign:
        raise Refused(
            f"{file} exists and was not written by pgha.",
            next="choose an empty directory for --write",
            unchanged=True,
        )


def _proxy_advice(context: Context, host: str, user: str | None) -> Iterator[str]:
    if any(problem.code == "unapplied" for problem in status(context, patient=False).problems):
        yield "Warning: the env file has changes that are not applied yet. Run inv apply first."
    networks = [entry.network for entry in context.settings.allow if entry.role is None]
    if networks and all(network.prefixlen for network in networks):
        yield f"Check that ALLOW ({', '.join(map(str, networks))}) includes HAProxy's address."
    nodes = context.access.topology.data_nodes
    if not is_local(host) and any(is_local(node.public_host) for node in nodes):
        yield (
            "The cluster is published at a loopback address, so the proxy uses the host's network. "
            f"No container finds it as {host}; let a container join the cluster's network instead."
        )
    roles = {entry.role for entry in context.settings.allow}
    if user is None and roles and context.settings.postgres_user not in roles:
        yield (
            "These URLs name the superuser, whom ALLOW rejects. For an application's URL, run "
            f"inv db.create NAME --proxy {host}"
        )
    if context.settings.tls_files:
        yield (
            f"Clients will connect to {host}, so the certificates in TLS_FILES must be valid for "
            "it. Use --address to choose a different address."
        )
