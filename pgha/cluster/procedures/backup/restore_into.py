"""`restore --into`: restore into a new cluster beside this one, and write its env file."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

from pgha.checks.survey import survey_networks
from pgha.cluster.plan_effects import read_effects
from pgha.cluster.procedures.backup.restore import (
    create_from_backup,
    find_own_backup,
    parse_recovery_target,
)
from pgha.messages.advice import NO_REMEDY, Advice, Part, Remedy, inv, with_env_flag
from pgha.messages.errors import Failed, PghaError, Refused, Usage
from pgha.messages.plain_text import decode_text
from pgha.operations.effects import Impact
from pgha.operations.restore.recovery_target import target_as_text
from pgha.operations.restore.restore_into import (
    ANOTHER_NAME,
    CopyExists,
    CopyRequest,
    require_copy_or_nothing,
    require_no_conflicts,
    restore_copy,
)
from pgha.provision.pre_upgrade import pre_upgrade_variables
from pgha.settings.kinds import PREFIX, InvalidValue
from pgha.settings.load import Settings, exists, file_text
from pgha.settings.placing import rewrite
from pgha.settings.resolution import process_environment
from pgha.settings.second_cluster import second_cluster_variables, single_node_variables
from pgha.settings.topology import topology

if TYPE_CHECKING:
    from pgha.checks.site import Site
    from pgha.cluster.changing import Confirm
    from pgha.cluster.connections import ClusterAccess
    from pgha.cluster.context import Context
    from pgha.cluster.env_source import Source
    from pgha.operations.execute import Outcome
    from pgha.operations.plan import Plan
    from pgha.provision.container import Provision
    from pgha.provision.keys import ClusterSecrets
    from pgha.status.state import ClusterState


def restore_into(
    context: Context,
    when: str | datetime,
    into: str,
    *,
    life: str | None,
    accept_loss: bool,
    replaces: bool,
    dry_run: bool,
    confirm: Confirm | None,
    one_node: bool = False,
) -> Outcome:
    """Create the copy `into`, or finish an interrupted one; with `replaces`, rebuild it.

    Raises Usage or Refused.
    """
    access, said, to = context.access, context.listener.said, target_as_text(when)
    target = parse_recovery_target(access.topology.cluster, to, life, accept_loss, said)
    own, file = _env_files(access, context.source, into)
    written = (
        _parse_copy_settings(access, file, file_text(file.path, file.shown))
        if exists(file.path)
        else None
    )
    if one_node and written and not topology(written).has_one_node:
        raise Refused(
            f"--one-node conflicts with {file.shown}, which lists several nodes.",
            details=(ANOTHER_NAME,),
            unchanged=True,
        )
    origin = replace(find_own_backup(access, target, said, dry_run=dry_run), before="")
    content = (
        file.path.read_bytes()
        if written
        else _new_env_file(access, own, into, origin.major, one_node=one_node)
    )
    settings = written or _parse_copy_settings(access, file, decode_text(content))
    major = origin.major or access.settings.postgres_version
    if settings.postgres_version != major:
        raise Refused(
            f"The recovery target needs PostgreSQL {major}, but the existing file {file.shown} "
            f"has POSTGRES_VERSION={settings.postgres_version}.",
            details=(ANOTHER_NAME,),
            unchanged=True,
        )
    request = CopyRequest(access.topology.cluster, f"{to} {life}" if life else to, replaces)
    # The original's current contents serve as an estimate of the backup's contents.
    effects = read_effects(access, access.whole(patient=True), Impact.RESTORE_INTO)

    def plan_creation(
        state: ClusterState, site: Site, provision: Provision, cluster_secrets: ClusterSecrets
    ) -> Plan:
        # Check first, so that no env file is written that would point commands at another cluster
        # of this name.
        require_copy_or_nothing(site, provision, request.original)
        if not dry_run:
            rewrite(file.path, content)
        plan = restore_copy(state, site, provision, cluster_secrets, request=request, origin=origin)
        return replace(plan, effects=effects)

    command = inv(
        "restore",
        to=shlex.quote(to),
        into=shlex.quote(into),
        life=shlex.quote(life) if life else None,
        replace=replaces,
        one_node=one_node,
    )
    copy = context.beside(settings, file)
    with _retarget_error_advice(file.flag, command), contextlib.closing(copy.access):
        made = create_from_backup(copy, plan_creation, dry_run, confirm, nodes_run=True)
    original_notes = (*made.plan.notes, f"The restored cluster's env file is {file.path}.")
    notes = tuple(retarget_commands(note, file.flag) for note in original_notes)
    return replace(made, plan=replace(made.plan, notes=notes))


def _env_files(access: ClusterAccess, source: Source | None, name: str) -> tuple[Source, Source]:
    """Return the original's env file and the copy's, which need not exist. Raises Usage."""
    if source is None:
        raise Usage("--into needs the source cluster's env file, but no env file is in use.")
    try:
        PREFIX.read(name)
    except InvalidValue as error:
        raise Usage(f"Invalid --into {shlex.quote(name)}: expected {PREFIX.expected}.") from error
    file = source.beside(name)
    if file.path == source.own or name == access.settings.compose_project_name:
        raise Usage(f"--into needs a different name: {name} is the source cluster.")
    return source, file


def _parse_copy_settings(access: ClusterAccess, file: Source, text: str) -> Settings:
    """Parse the copy's env file.

    Raises Usage if it is invalid, and Refused if it claims resources that the original uses.
    """
    settings = file.parsed(text)
    require_no_conflicts(access.topology, topology(settings), file.shown)
    return settings


def _new_env_file(
    access: ClusterAccess, source: Source, name: str, major: int, *, one_node: bool
) -> bytes:
    """Return the original's env file with the copy's name, networks and directories.

    major: the PostgreSQL version of a target before an upgrade, whose image the file then names; 0:
        the original's image.
    """
    values = second_cluster_variables(access.settings, name, _subnets_in_use(access, name))
    values |= pre_upgrade_variables(access.settings, major) if major else {}
    values |= single_node_variables(access.settings) if one_node else {}
    named = source.server_file(access.settings)
    if named is not None:
        values["POSTGRESQL_CONF"] = str(named)
    if clash := sorted(
        values.keys() & source.environ.keys() - process_environment(source.environ).keys()
    ):
        raise Refused(
            f"Cannot restore: SECRETS_COMMAND would override the new cluster's {', '.join(clash)}.",
            details=(f"Move {', '.join(clash)} from that command to {source.shown}.",),
        )
    if clash := sorted(values.keys() & source.environ.keys()):
        raise Refused(
            f"{', '.join(clash)} in the environment would override the new cluster's env file.",
            next=f"unset {' '.join(clash)}",
        )
    return source.with_values(values)


def _subnets_in_use(access: ClusterAccess, name: str) -> list[IPv4Network]:
    """Return the subnets in use on the hosts, except those of an earlier copy of this name.

    Such a copy's networks remain if only its env file was deleted.
    """
    site = survey_networks(access.reach, access.provision)
    own = (f"{name}-backend", f"{name}-frontend")
    networks = (n for host in site.hosts for n in host.networks if n.name not in own)
    texts = (text for network in networks for text in network.subnets)
    return [IPv4Network(text, strict=False) for text in texts if ":" not in text]


_FOR_THE_ORIGINAL = ("restore", "backups")


def retarget_commands(text: str, env: str) -> str:
    """Add the copy's `-e` to pgha commands in a text: `inv stop` becomes `inv stop -e before`.

    Without it they would use the caller's env file, and act on the original. Only `restore` and
    `backups` are meant for the original.
    """
    if isinstance(text, Remedy):
        return Remedy(*(_retarget_part(part, env) for part in text.parts))
    changed = with_env_flag(text, env, but=_FOR_THE_ORIGINAL)
    # Return the same object if nothing changed: the console recognizes an already formatted command
    # by its class, which `re.sub` loses.
    return text if changed == text else changed


def _retarget_part(part: Part, env: str) -> Part:
    if isinstance(part, Advice) and part.command not in _FOR_THE_ORIGINAL:
        return replace(part, env=env)
    return retarget_commands(part, env) if isinstance(part, str) else part


@contextlib.contextmanager
def _retarget_error_advice(env: str, command: Remedy) -> Iterator[None]:
    """Rewrite the advice in errors, so that it applies to the copy and not to the original.

    command: the command line of this restore.
    """
    try:
        yield
    except PghaError as error:
        if isinstance(error, CopyExists):
            error.next = command.with_commands(lambda each: each.with_flags(replace=True))
            error.again = ("--replace",)
        elif isinstance(error, Failed) and error.next.is_one_of(
            NO_REMEDY, inv("status"), inv("init")
        ):
            # `status` would advise `init`, which makes an empty cluster.
            error.next, error.again = command, ()
            error.details += ("The new cluster is incomplete. Fix the cause and restore again.",)
        else:
            error.next = retarget_commands(error.next, env)
        error.message = retarget_commands(error.message, env)
        error.details = tuple(retarget_commands(line, env) for line in error.details)
        raise
