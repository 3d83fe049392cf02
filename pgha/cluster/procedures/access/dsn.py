"""`dsn`: build the connection strings with which applications reach the cluster."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.checks.publishing import unresolved_interface_obstacles
from pgha.cluster.context import Context
from pgha.cluster.procedures.configuration.certificates import authority_file, ensure_local_ca_file
from pgha.commands.base import Secret
from pgha.commands.second_login import second_login_name
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError, Refused, Usage
from pgha.settings.dsn import (
    CA_FILE_OPTIONAL,
    FORMS,
    VERIFYING,
    WITHOUT_FAIL_FAST,
    ClientEndpoint,
    connection_strings,
)
from pgha.settings.dsn_compose import (
    COMPOSE_HEADING,
    Verbatim,
    compose_lines,
    container_ca_path,
    default_env_file,
)
from pgha.settings.dsn_notes import missing_host_warnings, usage_notes
from pgha.settings.proxy import (
    HOST,
    PORT,
    ProxyAddress,
    is_local_proxy,
    local_ports,
    parse_address,
    require_settings,
)
from pgha.settings.topology import Topology
from pgha.settings.variables import Settings, Tls

NoteCallback = Callable[[str], None]


@dataclass(frozen=True)
class UrlOptions:
    """The flags that `dsn` and `db.create` share. `Cluster.dsn` explains them."""

    direct: bool = False
    pooler: bool = False
    inside: bool = False
    read: bool = False
    proxy: str | None = None
    ca_path: str | None = None
    fail_fast: bool = False

    def check(self, settings: Settings, form: str) -> None:
        """Raise Usage for flags that conflict, and Refused if the cluster lacks a setting."""
        select_form(dict.fromkeys(FORMS, ""), form)
        if self.pooler and self.read:
            raise Usage("--pooler conflicts with --read: PgBouncer connects only to the primary.")
        if self.pooler and (self.direct or not settings.pooler_port):
            why = "conflicts with --direct" if self.direct else "disabled by POOLER_PORT=0"
            raise Usage(f"--pooler: {why}.")
        if self.fail_fast and form in WITHOUT_FAIL_FAST:
            raise Usage(f"--fail-fast needs libpq or pgjdbc, so it conflicts with --for {form}.")
        if self.ca_path is not None and (not self.ca_path or self.ca_path.startswith("-")):
            raise Usage("--ca-path must be a file path, such as /etc/ssl/db.crt.")
        if self.ca_path and settings.tls is Tls.OFF:
            raise Usage("--ca-path needs TLS, but this cluster has TLS=off.")
        if self.proxy is not None and self.inside:
            raise Usage("--proxy and --inside cannot be combined.")
        if (at := self.proxy_address(settings)) and not is_local_proxy(settings, at):
            if settings.local_proxy and not settings.publish:
                raise Refused(
                    f"The hosts' proxies are not published at {at.host}:{at.port}.",
                    next=Remedy(f"set LOCAL_PROXY_PORT={at.port}").then(inv("apply")),
                    details=("A container on the proxy's network needs no --proxy.",),
                )
            require_settings(settings, at)

    def proxy_address(self, settings: Settings) -> ProxyAddress | None:
        if self.proxy == HOST:
            return ProxyAddress(HOST, settings.local_proxy_port or PORT)
        return None if self.proxy is None else parse_address(self.proxy)


@dataclass(frozen=True)
class ConnectionStrings:
    """Everything needed to build connection strings.

    door: the addresses, user, database and connection options.
    ca_file: the path of the local CA file; "" if TLS is off.
    certificate: that file's content, if the form for which this was built verifies the server.
    ca_error: why that content is missing although the form needs it; "" if it is not.
    """

    door: ClientEndpoint
    ca_file: str
    certificate: str = ""
    ca_error: str = ""

    def verifies(self, form: str) -> bool:
        """Tell whether the connection string in this form verifies the server's certificate."""
        return bool(self.door.authority or (self.ca_file and form in VERIFYING))

    def forms(self, password: Secret | None = None) -> Mapping[str, str]:
        in_container = self.ca_file and self.door.is_for_containers
        path = container_ca_path(self.door.topology) if in_container else self.ca_file
        return connection_strings(replace(self.door, password=password), path)

    def compose(self, env_file: str = "") -> Verbatim | None:
        """Return the lines for a Compose file; None if the address is not for containers."""
        # A relative --ca-path depends on the image's working directory, which is unknown.
        is_absolute = (self.door.authority or "/").startswith("/")
        return compose_lines(self.door, env_file, self.certificate if is_absolute else "")

    def notes(self, form: str) -> tuple[str, ...]:
        ca_file = self.ca_file if self.verifies(form) and not self.ca_error else ""
        missing = (
            "Warning: the application needs the CA certificate, which could not be fetched. "
            f"{self.ca_error} Repeat this command when the cluster is running."
        )
        return (*usage_notes(self.door, form, ca_file), *[missing] * bool(self.ca_error))


def published_topology(context: Context) -> Topology:
    """Return the topology with the nodes' published addresses.

    Raises Refused if one is unknown.
    """
    topology = context.provision_with_addresses().topology
    if lacking := unresolved_interface_obstacles(topology.nodes):
        raise Refused(" ".join(lacking), next=inv("doctor"))
    return topology


def build_connection_strings(
    context: Context,
    user: str | None,
    database: str,
    form: str,
    options: UrlOptions,
    ca_directory: Path | None = None,
    *,
    for_compose: bool = True,
) -> ConnectionStrings:
    """Fetch the addresses and the CA certificate from the hosts, if this form needs them.

    ca_directory: the directory in which the caller will put a copy of the CA file.
    for_compose: fetch the certificate even if only the Compose lines need it.
    Raises Usage for conflicting options, and Refused if an address or the certificate is
    unavailable.
    """
    options.check(context.settings, form)
    own = authority_file(context.source) if context.source else Path("ca.crt")
    ca_file = str(ca_directory.absolute() / own.name if ca_directory else own)
    door = _build_endpoint(
        context, user or context.settings.postgres_user, database, options, ca_file
    )
    if door.is_outside and door.lists_nodes(form):
        door = replace(door, topology=context.provision_with_addresses().topology)
        if not door.addresses(form):
            raise Refused(" ".join(unresolved_interface_obstacles(door.nodes)), next=inv("doctor"))
    found = ConnectionStrings(door, "" if context.settings.tls is Tls.OFF else ca_file)
    is_needed = found.verifies(form) if for_compose else bool(door.authority)
    if not is_needed or (options.ca_path and not context.source):
        return found
    try:
        return replace(found, certificate=ensure_local_ca_file(context).read_text())
    except PghaError as error:
        if door.authority or form not in CA_FILE_OPTIONAL:
            raise
        return replace(found, ca_error=error.in_full)


def _build_endpoint(
    context: Context, user: str, database: str, options: UrlOptions, ca_file: str
) -> ClientEndpoint:
    inside, proxy = options.inside or not context.settings.publish, None
    topology = context.access.topology
    if at := options.proxy_address(context.settings):
        port = at.read_port if options.read else at.pooler_port if options.pooler else at.port
        proxy = at.host, port
    elif inside and topology.local_proxy and not options.direct:
        name = "reads" if options.read else "poolers" if options.pooler else "primary"
        alias = topology.pooler_alias if options.pooler else topology.alias
        proxy = alias, local_ports(context.settings)[name]
    return ClientEndpoint(
        topology,
        context.settings,
        user,
        database,
        direct=(options.direct or options.read) and proxy is None,
        authority=options.ca_path or ("" if inside else ca_file),
        pooled=options.pooler,
        read=options.read,
        inside=inside,
        proxy=proxy,
        fail_fast=options.fail_fast,
    )


def dsn(
    context: Context,
    user: str | None,
    database: str,
    form: str,
    options: UrlOptions,
    on_note: NoteCallback | None,
) -> str:
    """Return one connection string.

    Raises Usage or Refused.
    """
    found = build_connection_strings(context, user, database, form, options)
    found = _with_current_login(context, found, on_note)
    _warn_about_omitted_hosts(found.door, form, on_note)
    if on_note is not None:
        for note in found.notes(form):
            on_note(note)
        if lines := found.compose(default_env_file(form)):
            on_note(COMPOSE_HEADING)
            on_note(lines)
    return found.forms()[form]


def all_forms(
    context: Context,
    user: str | None,
    database: str,
    options: UrlOptions,
    on_note: NoteCallback | None,
) -> Mapping[str, str]:
    """Return the connection string for each driver.

    Raises Usage or Refused.
    """
    # The jdbc form needs the hosts' addresses whenever any other form does.
    found = build_connection_strings(context, user, database, "jdbc", options, for_compose=False)
    found = _with_current_login(context, found, on_note)
    _warn_about_omitted_hosts(found.door, "jdbc", on_note)
    if on_note is not None:
        for note in usage_notes(found.door, "", ""):
            on_note(note)
    return found.forms()


def login_for(context: Context, role: str, on_note: NoteCallback | None) -> str:
    """Return the user name that a role's applications need, which `user.rotate` changes.

    If the primary cannot be asked, that is the role's own name, and a note says so.
    """
    if role in (context.settings.postgres_user, context.settings.replication_user):
        return role
    from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
    from pgha.operations.databases.logins import current_login

    try:
        login = current_login(read_catalog(context, psql_on_primary(context)), role)
        note = f"Since user.rotate, applications of {role} log in as {login}." * (login != role)
    except PghaError:
        login = role
        note = (
            "The primary could not be asked for the user name. After user.rotate, it may be "
            f"{second_login_name(role)}."
        )
    if note and on_note is not None:
        on_note(note)
    return login


def _with_current_login(
    context: Context, found: ConnectionStrings, on_note: NoteCallback | None
) -> ConnectionStrings:
    login = login_for(context, found.door.user, on_note)
    return replace(found, door=replace(found.door, user=login))


def _warn_about_omitted_hosts(
    door: ClientEndpoint, form: str, on_note: NoteCallback | None
) -> None:
    for warning in missing_host_warnings(door, form):
        (on_note or warnings.warn)(warning)


def select_form(by_form: Mapping[str, str], form: str) -> str:
    """Return one connection string from the result of `all_forms`.

    Raises Usage for an unknown form.
    """
    if form not in by_form:
        raise Usage(f"Invalid --for value {form!r}. Use one of: {', '.join(by_form)}.")
    return by_form[form]
