"""`destroy`: confirm, archive the newest WAL, remove the units, stop, remove the rest, verify."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

from pgha.checks.inventory import take_inventory
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.local_proxies import ProxyUpdate
from pgha.cluster.procedures.configuration.certificates import authority_file
from pgha.cluster.procedures.provision.hosts import change_units
from pgha.cluster.procedures.provision.swarm import firewall_removal, run_on_hosts
from pgha.cluster.repository import archive_newest_wal
from pgha.hosts.container_keys import cache_directory
from pgha.limits import REMOVAL_DELAY_S, SETTLES_PAUSE_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Failed, PghaError, Refused, declined
from pgha.operations import policies
from pgha.operations.cleanup.destroy import Removal, archiving_primary, plan_stop_and_archive
from pgha.operations.execute import Outcome, StepDone, after_steps, execute, unobserved_state
from pgha.operations.packages import combine_refusals
from pgha.operations.plan import Plan, Stage
from pgha.operations.units import inspect_units
from pgha.settings.variables import Settings
from pgha.status.move import CANCEL, unfinished_move
from pgha.status.state import ClusterState, ContainerStatus
from pgha.waiting import Deadline


def destroy(context: Context, *, data: bool, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Remove the cluster from its hosts, and delete its data if `data` is set.

    Raises Refused before anything is changed, and Failed if something remains, for example on an
    unreachable host.
    """
    access, begun = context.access, time.monotonic()
    access.ensure_docker_access()
    with nullcontext() if dry_run else context.changing.locked_for_all("destroy"):
        removal = _list_resources(context, data)
        removal.require_ownership()
        cluster = access.topology.cluster
        made = any(host.of(cluster) for host in removal.hosts)
        state = (
            access.whole(rest=not data, patient=True) if made else unobserved_state(access.topology)
        )
        # A port that somebody else has taken must not block the removal.
        without = replace(context.settings, local_proxy=False, publish=())
        proxies = ProxyUpdate(context.with_settings(without), thorough=True)
        plan = _plan_destroy(context, removal, state, proxies.plan)
        if dry_run:
            return Outcome(plan, (), state, 0.0)
        if plan.loses and not (confirm and confirm(plan)):
            raise declined(plan.loses)
        proxies.confirm(lambda _: True, dry_run=False)
        done = list[StepDone]()
        for part in _destroy_phases(context, removal, state, proxies):
            with after_steps(done):
                done += part().done
        with after_steps(done):
            left = _list_resources(context, data) if done else removal
            if postponed := removal.postponed_stages(left):
                done += _remove_resources(context, postponed).done
                left = _list_resources(context, data)
            _require_all_removed(context, left)
        _delete_local_files(context, data)
    return Outcome(plan, tuple(done), unobserved_state(access.topology), time.monotonic() - begun)


def _list_resources(context: Context, data: bool) -> Removal:
    """List the cluster's resources on every host.

    Raises Refused if no host responds.
    """
    hosts = take_inventory(context.access.reach, context.access.provision)
    errors = [host.error for host in hosts if host.error]
    if len(errors) == len(hosts):
        raise combine_refusals([Refused(e.message, next=e.next, details=e.details) for e in errors])
    return Removal(hosts, context.access.provision, data)


def backups_note(settings: Settings) -> str:
    """Return a note saying that the backups remain, and whether they are encrypted."""
    if settings.backup_key.reveal():
        return "The backups remain in BACKUP_REPO. They can be read only with BACKUP_KEY."
    return "The backups remain in BACKUP_REPO, unencrypted: anyone with access can read them."


def _plan_destroy(context: Context, removal: Removal, state: ClusterState, proxies: Plan) -> Plan:
    settings, cluster = context.settings, context.access.topology.cluster
    stopping = plan_stop_and_archive(state).stages if _needs_orderly_stop(removal, state) else ()
    found = (
        *_remove_units(context, removal, dry_run=True).plan.stages,
        *stopping,
        *proxies.stages,
        *removal.stages(),
    )
    opening = _plan_firewall_removal(context, removal)
    found, notes = (*found, *opening.stages), (*removal.notes(), *opening.notes, *proxies.notes)
    if not found:
        gone = f"No resources were found for the cluster {cluster}: nothing to do."
        return Plan(gone, notes=(*notes, *removal.obstacles))
    if settings.backup_repo:
        places = f"backup/{cluster}.* and archive/{cluster}.*"
        notes += (backups_note(settings), f"They no longer expire. They are in {places} there.")
    if move := unfinished_move(state):
        command = f"{CANCEL} --from {shlex.quote(move.uri)} --password-file FILE"
        notes += (f"A move's slots will fill the source server's disk. To drop them: {command}",)
    if removal.data:
        swarm = ", the image and the Swarm" if context.access.topology.swarm else " and the image"
        notes += (f"The env file{swarm} are kept.",)
    loses, to_type = removal.question(state)
    title = f"Destroy the cluster {cluster}{' and delete its data' if removal.data else ''}"
    return Plan(title, found, loses, notes, to_type=to_type)


def _needs_orderly_stop(removal: Removal, state: ClusterState) -> bool:
    """Tell whether the nodes need an orderly stop.

    Data that will be deleted needs no checkpoint, unless its WAL is being archived.
    """
    runs = any(node.container is ContainerStatus.RUNNING for node in state.nodes)
    return runs and (bool(archiving_primary(state)) or not removal.data)


def _destroy_phases(
    context: Context, removal: Removal, state: ClusterState, proxies: ProxyUpdate
) -> Iterator[Callable[[], Outcome]]:
    if primary := archiving_primary(state):
        _archive_final_wal(context, state, primary)
    yield partial(_remove_units, context, removal, dry_run=False)
    if _needs_orderly_stop(removal, state):
        yield partial(context.changing.change, policies.STOP, plan_stop_and_archive, dry_run=False)
    yield partial(proxies.after, Outcome(Plan(""), (), state, 0.0), dry_run=False)
    yield partial(_remove_resources, context, removal.stages())
    yield partial(run_on_hosts, context, _plan_firewall_removal(context, removal))


def _plan_firewall_removal(context: Context, removal: Removal) -> Plan:
    hosts = [host.host for host in removal.hosts if not host.error]
    return firewall_removal(context.access, hosts, removal.swarm_advice())


def _archive_final_wal(context: Context, state: ClusterState, primary: str) -> None:
    """Archive the newest WAL while the cluster still runs.

    Raises Refused if the upload fails.
    """
    context.listener.said("Upload the latest WAL to the repository")
    try:
        archive_newest_wal(context.access, state, primary)
    except Failed as error:
        raise Refused(
            "Could not upload the latest WAL to the repository.",
            next=inv("status"),
            details=(error.message, "To skip the WAL upload, run inv stop, then destroy again."),
            unchanged=True,
        ) from error


def _remove_units(context: Context, removal: Removal, *, dry_run: bool) -> Outcome:
    access = context.access
    hosts = [host.host for host in removal.hosts if host.engine]
    if access.can_ask_for_sudo:
        seen = inspect_units(access.reach, access.topology, hosts)
        having = (h for h in seen if any(unit.text for _, unit in h.units))
        access.ask_for_sudo(h.host for h in having if h.as_root is None)
    return change_units(context, hosts, remove=True, dry_run=dry_run)


def _remove_resources(context: Context, stages: tuple[Stage, ...]) -> Outcome:
    plan = Plan("Remove the cluster from its hosts", stages)
    plan = plan.within(context.settings.compose_http_timeout)
    state = unobserved_state(context.access.topology)
    try:
        return execute(plan, state, context.access.world, context.changing.guarded())
    except PghaError as error:
        error.next = AGAIN
        raise


def _require_all_removed(context: Context, left: Removal) -> None:
    """Wait until the hosts have none of the cluster's resources, which are now those of `left`.

    Raises Failed if some remain.
    """
    limit = Deadline(REMOVAL_DELAY_S)
    while not left.obstacles and left.remaining_work and not limit.passed:
        time.sleep(SETTLES_PAUSE_S)
        left = _list_resources(context, left.data)
    if left.obstacles:
        raise Failed(
            "The cluster is not fully removed: its networks remain. Retry when all hosts respond.",
            next=AGAIN,
            details=left.obstacles,
        )
    if left.remaining_work:
        raise Failed(
            f"Cleanup is incomplete. These steps remain: {'; '.join(left.remaining_work)}.",
            next=AGAIN,
        )


def _delete_local_files(context: Context, data: bool) -> None:
    """Delete the cached keys and the CA file on this machine, if the data was deleted.

    Raises Failed if a file cannot be deleted.
    """
    if not data:
        return
    # This includes former nodes. A cluster with a longer name only has to read its keys again.
    files = cache_directory().glob(f"{context.access.topology.cluster}-*.keys")
    for file in (*files, *([authority_file(context.source)] if context.source else ())):
        try:
            file.unlink(missing_ok=True)
        except OSError as error:
            raise Failed(f"Removed the cluster, but not {file}: {error.strerror}.") from error
