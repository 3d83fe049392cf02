"""`rotate --ca` and its `--finish`: replace the certificate authority (CA) in two steps."""

from __future__ import annotations

import secrets
from dataclasses import replace
from datetime import UTC, datetime

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source, display_path
from pgha.cluster.long_run import LongRun
from pgha.cluster.procedures.configuration.certificates import authority_file, save_ca_certificate
from pgha.cluster.procedures.rotate.proof import try_on_all_nodes
from pgha.cluster.procedures.rotate.remaining import read_values_in_effect
from pgha.commands.base import Secret
from pgha.messages.advice import Remedy
from pgha.messages.errors import Usage
from pgha.messages.problem import Problem
from pgha.operations import own_passwords, policies
from pgha.operations.execute import after_steps
from pgha.operations.plan import Plan
from pgha.operations.rotate import authority, keys, remaining
from pgha.operations.rotate import plan as planning
from pgha.operations.rotate.result import Rotation
from pgha.protocol.certificates.issuing import create_authority
from pgha.protocol.verbs import TryRoots
from pgha.provision.actual import read_actual


def rotate_authority(
    shown: Context, *, finish: bool, dry_run: bool, confirm: Confirm | None
) -> Rotation:
    """Run one of the two steps. See `Cluster.rotate_ca`."""
    if (source := shown.source) is None:
        raise Usage("Cannot save the CA certificate next to the env file: no env file is in use.")
    run = LongRun(shown, policies.ROTATE)
    with run.context.changing.locked_for_all(policies.ROTATE.name, dry_run=dry_run):
        run.state = run.context.changing.settled()
        policies.require_preconditions(policies.ROTATE, run.state, shown.settings.postgres_version)
        planning.require_all_nodes(run.state, must_stream=True)
        now = read_actual(run.access.reach, run.access.provision, authority.FILES_TO_READ)
        authority.require_own_authority(now)
        with after_steps(run.done):
            if finish:
                return _finish(run, source, now, dry_run=dry_run, confirm=confirm)
            return _begin(run, source, now, dry_run=dry_run)


def _begin(run: LongRun, source: Source, now: keys.Nodes, *, dry_run: bool) -> Rotation:
    topology, plan = run.access.topology, planning.plan_first_ca_step(run.state)
    if dry_run:
        return Rotation(run.outcome(plan))
    under_way, record = authority.change_under_way(now), own_passwords.latest_record(now.values())
    if under_way and remaining.is_from_before(record, under_way.new.certificate):
        under_way = None  # Its key may have leaked with the others.
    change = under_way or authority.new_change(
        now, create_authority(topology.cluster, datetime.now(UTC), succeeds=True)
    )
    run.confirm(plan, None)
    with run.step(planning.TRUST_BOTH):
        run.change(lambda _: authority.plan_publication(topology, change))
        file = display_path(save_ca_certificate(source, change.both))
    if not under_way:
        run.log("Added the root of a new CA")
    message = (
        f"{file} has the old root and the new one, but its copies do not, such as those in Compose "
        "files. The nodes still use the old CA."
    )
    item = Problem(remaining.CHECK, None, message, remaining.finish_ca(file), subject="ca.key")
    return Rotation(run.outcome(plan), remaining=(item,))


def _finish(
    run: LongRun, source: Source, now: keys.Nodes, *, dry_run: bool, confirm: Confirm | None
) -> Rotation:
    topology, file = run.access.topology, display_path(authority_file(source))
    if (change := authority.change_under_way(now)) is None:
        if not dry_run and any(node.files.get(authority.NEXT_KEY) for node in now.values()):
            run.change(lambda _: authority.plan_closing(topology))  # `apply` has replaced its root.
        note = Remedy("To begin one: ", authority.BEGIN)
        return Rotation(run.outcome(Plan("No change of the CA is under way", notes=(note,))))
    authority.require_published(now, change)
    record = own_passwords.latest_record(now.values())
    unchanged = remaining.unchanged_variables(read_values_in_effect(run.context, run.state), record)
    old_keys = [name for name in unchanged if name in remaining.BACKUP_KEYS]
    is_stale = remaining.is_from_before(record, change.new.certificate)
    plan = planning.plan_second_ca_step(run.state, file, old_keys, is_stale=is_stale)
    if dry_run:
        return Rotation(run.outcome(plan))
    run.confirm(plan, confirm)
    with run.step(planning.CERTIFICATES):
        run.change(lambda _: authority.plan_certificates(topology, now, change, datetime.now(UTC)))
    # Pgpool-II loads a certificate only when it starts, and its key is in the same backups.
    with run.step(planning.PGPOOL_KEY):
        run.change(lambda _: keys.plan_pgpool_key(topology, Secret(secrets.token_urlsafe(32))))
    with run.step(planning.TRY_ROOTS):
        tried = try_on_all_nodes(run.access, TryRoots(list(change.old), change.new.certificate))
    with run.step(planning.DROP_ROOT):
        run.change(lambda _: authority.plan_dropping(topology, change))
        save_ca_certificate(source, change.new.certificate)
        run.change(lambda _: authority.plan_closing(topology))
    run.log("Replaced the CA and the nodes' certificates")
    message = "A client that still has the old root accepts whoever has the old CA's key."
    remedy = f"give every client {file} again, which now has only the new root"
    item = Problem(remaining.CHECK, None, message, remedy, subject="ca.crt")
    return Rotation(run.outcome(replace(plan, loses="")), tuple(tried), (item,))
