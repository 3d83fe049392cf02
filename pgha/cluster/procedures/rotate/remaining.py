"""Reads what a rotation leaves to a person, for `rotate` and `doctor`."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator
from pathlib import Path

from pgha.checks.findings import fine, warning
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.hosts.ssh.machines import ssh_prefix
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.operations import own_passwords
from pgha.operations.databases.logins import application_logins
from pgha.operations.primary import require_primary
from pgha.operations.rotate import authority, remaining
from pgha.operations.rotate.remaining import CHECK, Findings
from pgha.protocol import paths
from pgha.protocol.verbs import Describe
from pgha.provision.actual import read_node
from pgha.provision.files import ETC, POSTGRES_HOME_SSH, SSH
from pgha.settings.envfile import parse_assignments
from pgha.settings.load import file_text
from pgha.settings.proxy import application_hosts
from pgha.settings.variables import Tls
from pgha.status.state import ClusterState

_KEY_VOLUMES = (ETC, SSH, POSTGRES_HOME_SSH, "/root/.ssh")


def read_values_in_effect(context: Context, state: ClusterState) -> dict[str, str]:
    described = context.access.world.nodes.query(require_primary(state).name, Describe(), DOCKER_S)
    return remaining.values_in_effect(context.settings, described["values"])


def read_still_open(context: Context, state: ClusterState) -> list[Problem] | None:
    """Return what is left since the last rotation; None if there was none, or no primary."""
    access = context.access
    if state.primary is None:
        return None
    primary = state.topology.node(state.primary.name)
    node = read_node(access.reach, access.provision, primary, authority.FILES_TO_READ)
    if not (record := own_passwords.latest_record((node,))).serial:
        return None
    found = Findings(
        read_values_in_effect(context, state),
        node.files.get(authority.ROOTS, "") * (context.settings.tls is not Tls.OFF),
        tuple(each.name for each in state.answering if _has_old_copies(access, each.name)),
        application_logins(
            read_catalog(context, psql_on_primary(context, state)), context.settings
        ),
        node.verifiers,
    )
    return list(remaining.still_open(context.settings, record, found))


def check_rotation(context: Context, state: ClusterState) -> Iterator[Problem]:
    """Yield the findings of `doctor`."""
    try:
        found = read_still_open(context, state)
    except PghaError as error:
        message = f"Could not check what is left of a rotation: {error.message}"
        yield warning(CHECK, None, message, inv("status"))
        return
    if found is not None:
        done = "Of the secrets that pgha can follow, none is older than the last rotation."
        yield from found or (fine(CHECK, None, done),)


def _has_old_copies(access: ClusterAccess, name: str) -> bool:
    places = (f"{each}/aside" for each in _KEY_VOLUMES)
    older = ("-type", "f", "!", "-newer", str(paths.ROTATION), "-print", "-quit")
    find = Command(("find", *places, *older), user="root")
    command = docker.exec_in(access.topology.node(name).container, find)
    # `find` fails for each directory that does not exist, and continues.
    return bool(access.reach.host(name).run(command, timeout_s=DOCKER_S, check=False).stdout)


def read_ssh_access(access: ClusterAccess) -> Iterator[Problem]:
    topology, settings = access.topology, access.settings
    shells = {n.host: access.reach.shell(n.name) for n in topology.nodes}
    for host in application_hosts(settings) if settings.local_proxy else ():
        shells.setdefault(host, ssh_prefix(access.machine(host)))
    shells = {host: shell for host, shell in shells.items() if shell}
    listing, keys = Command(("ssh-keygen", "-l", "-f", ".ssh/authorized_keys")), set[str]()
    for host in shells:
        # A line has the bits, the fingerprint, the comment and the type.
        for line in (
            access.host(host).run(listing, timeout_s=DOCKER_S, check=False).stdout.splitlines()
        ):
            _, fingerprint, *comment, _ = line.split()
            keys.add(fingerprint if comment == ["no", "comment"] else " ".join(comment))
    return remaining.ssh_access(shells, keys)


def env_files_with(source: Source, passwords: Collection[str]) -> Iterator[str]:
    """Yield the other env files that have one of these passwords, as a restored copy's does."""
    for file in sorted(Path(source.own).parent.glob("*.env")):
        with contextlib.suppress(
            OSError, PghaError
        ):  # A file that pgha cannot read names no cluster.
            assigned = parse_assignments(file_text(file, file.name))[0]
            if file != source.own and any(
                each.name in own_passwords.VARIABLES and each.value in passwords
                for each in assigned
            ):
                yield source.beside(file.stem).flag
