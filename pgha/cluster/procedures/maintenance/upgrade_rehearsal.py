"""The rehearsal of `upgrade`: inspect the data and the new image, and upgrade a copy."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from functools import partial

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value
from pgha.commands.base import Command
from pgha.commands.owner_code import OWNER_CODE
from pgha.hosts.engine import find_image
from pgha.limits import DATABASE_S, DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused
from pgha.operations import policies
from pgha.operations.execute import Outcome, with_notes
from pgha.operations.upgrade import rehearsal as planning
from pgha.operations.upgrade.steps import remove_helper_command
from pgha.protocol import paths, verbs
from pgha.protocol.report import parse_json
from pgha.protocol.upgrade import UpgradeRehearsalResult
from pgha.provision.backup_support import check_backup_support
from pgha.provision.collations import collation_conflicts
from pgha.provision.server_check import check_server_settings
from pgha.status.state import ClusterState


def rehearse(context: Context, state: ClusterState, old: int, *, by_dump: bool) -> Outcome:
    """Rehearse the upgrade, and return the outcome with notes on what clients will notice.

    If an upgrade with hard links does not work, one by dump is rehearsed too, and offered in the
    refusal.
    Raises Refused or Failed.
    """
    reach, provision = context.access.reach, context.access.provision
    primary = planning.upgrade_roles(state).primary
    if without := [
        n.name for n in state.nodes if not find_image(reach.host(n.name), provision.image)
    ]:
        message = f"{', '.join(without)}: the image {provision.image} is missing."
        raise Refused(message, next=inv("build"), unchanged=True)
    facts = context.access.world.nodes.query(primary, verbs.UpgradeFacts(), DATABASE_S)
    against_dump = tuple(planning.dump_mode_obstacles(state, facts))
    _require_no_obstacles(
        *planning.obstacles(facts),
        *check_server_settings(reach, provision),
        *check_backup_support(reach, provision),
        *(against_dump if by_dump else planning.disk_space_obstacles(state, facts, by_dump=False)),
    )
    tried = partial(_run_rehearsal, context, primary, old)
    against: tuple[str, ...] = ()
    if not by_dump:
        against = (
            *planning.link_mode_obstacles(state, collation_conflicts(reach, provision, primary)),
        )
    if not against:
        outcome, result = tried(by_dump=by_dump)
        against = planning.rehearsal_errors(result, facts)
        if not against:
            notes = planning.downtime_notes(state, result, by_dump=by_dump)
            return with_notes(outcome, *notes)
    if by_dump:
        _require_no_obstacles(*against)
    if against_dump:
        raise planning.link_mode_refusal(against, against_dump)
    _, result = tried(by_dump=True)
    raise planning.link_mode_refusal(against, planning.rehearsal_errors(result, facts) or result)


def read_owner_code(context: Context, state: ClusterState) -> dict[str, list[str]]:
    """Run the `OWNER_CODE` query in each database, and return the results by database.

    This uses plain SQL and no verb, because the primary still has the old image.
    """
    psql = psql_on_primary(context, state)
    names = "SELECT json_agg(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2"
    return {
        name: json.loads(query_value(context, psql, f"SELECT to_json({OWNER_CODE})", name))
        for name in json.loads(query_value(context, psql, names))
    }


def _require_no_obstacles(*obstacles: str) -> None:
    if obstacles:
        raise Refused("The cluster cannot be upgraded yet.", details=obstacles, unchanged=True)


def _run_rehearsal(
    context: Context, primary: str, old: int, *, by_dump: bool
) -> tuple[Outcome, UpgradeRehearsalResult]:
    provision = context.access.provision
    plan = partial(planning.rehearsal, provision=provision, old=old, by_dump=by_dump)
    outcome = context.changing.change(policies.UPGRADE, plan, dry_run=False, hold=False)
    read = Command(("cat", str(paths.UPGRADE_REHEARSED)), user="postgres")
    said = context.access.reach.container(primary).run(read, timeout_s=DOCKER_S).stdout
    result = parse_json(said, UpgradeRehearsalResult)
    planning.require_extensions(result, provision.settings.postgres_version)
    return outcome, result


@contextlib.contextmanager
def clean_up_rehearsal(context: Context, name: str, *, always: bool) -> Iterator[None]:
    """Remove the rehearsal's files if the block raises PghaError.

    always: also remove them if the block succeeds.
    """
    access = context.access

    def tidy() -> None:
        ended = remove_helper_command(access.topology.node(name))
        access.reach.host(name).run(ended, timeout_s=DOCKER_S)
        access.world.nodes.call(name, verbs.UpgradeTidy(), DATABASE_S)

    try:
        yield
    except PghaError:
        # If the host is unreachable, the next rehearsal removes the files.
        with contextlib.suppress(PghaError):
            tidy()
        raise
    if always:
        tidy()
