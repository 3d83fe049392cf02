"""`update --hosts`: updates the hosts' own packages, one drained host at a time."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

from pgha.checks.host_updates import HostUpdates, host_updates_command, parse_host_updates
from pgha.checks.neighbours import fetch_tenants
from pgha.cluster.procedures.drill.check import await_check
from pgha.cluster.procedures.maintenance import reboot
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.commands.base import Command
from pgha.hosts.root import RootAccess
from pgha.limits import APT_LOCK_S, DOCKER_S, HOST_UPDATE_S, MIRROR_S
from pgha.messages.advice import AGAIN, Remedy
from pgha.messages.errors import CommandFailed, Failed
from pgha.operations import policies
from pgha.operations.maintenance.reboot import pending_reboots, plan_reboot_start, reboot_order
from pgha.operations.plan import Plan
from pgha.operations.update import hosts as planning
from pgha.programs.sending import program
from pgha.status.drains import has_stale_reboot_entry
from pgha.waiting import run_all_or_raise, waiting_for


@dataclass(frozen=True)
class HostsWork:
    """What is left to do on the hosts.

    boots: for each node that is due, its host's boot ID before the update.
    """

    plan: Plan
    boots: dict[str, str]


def find_work(run: UpdateRun) -> HostsWork:
    """Ask the hosts for their updates, or the nodes for an interrupted run. Raises Refused."""
    access, state = run.access, run.state
    reboot.require_rolling_reboot_possible(access)
    if boots := pending_reboots(state):
        found = dict.fromkeys(boots, HostUpdates())  # A host may be down right now.
    else:
        boots = reboot.check_hosts_and_read_boot_ids(access)
        jobs = {
            name: partial(_read, run, name, reboot.require_root(access, name), download=True)
            for name in boots
        }
        with waiting_for("the hosts to list their updates"):
            found = run_all_or_raise(jobs, timeout_s=MIRROR_S + DOCKER_S)
        found = {name: found[name] for name in planning.due_nodes(found)}
        boots = {name: boots[name] for name in found}
        if boots and not run.record.phase:
            plan_reboot_start(state, boots)  # It raises what would be refused later.
    tenants = fetch_tenants(access.reach.host, found)
    cluster = access.topology.cluster
    others = {n: planning.other_containers(each.containers, cluster) for n, each in tenants.items()}
    return HostsWork(planning.plan_hosts(state, found, others), boots)


def _read(run: UpdateRun, name: str, root: RootAccess, *, download: bool) -> HostUpdates:
    command = root.of(host_updates_command(download=download))
    done = run.access.reach.host(name).run(command, timeout_s=MIRROR_S + DOCKER_S)
    return parse_host_updates(done.stdout)


def update_hosts(run: UpdateRun, boots: dict[str, str], check: str | None) -> None:
    """Update these hosts. Raises Failed, and leaves the others, if a host or the check fails."""
    context, left = run.context, dict(boots)
    if has_stale_reboot_entry(run.access.whole(patient=True)):
        reboot.cancel_reboot(context, dry_run=False)
    if not left:
        return
    run.save(replace(run.record, updates_hosts=True))
    start = partial(plan_reboot_start, boots=boots)
    context.changing.change(
        policies.REBOOT, start, dry_run=False, confirm=lambda _: True, hold=False
    )
    while left:
        name = next(each for each in reboot_order(run.access.whole(patient=True)) if each in left)
        with run.step(planning.host_step(name).title):
            reboot.reboot_host(context, name, left.pop(name), partial(_upgrade, run, name))
            run.log(f"Update the packages of the host {name}")
            if not left:
                run.save(replace(run.record, updates_hosts=False))
            if check and not await_check(check):
                raise Failed(
                    f"The check fails since {name} was updated, which pgha cannot undo.",
                    next=Remedy("repair the application").then(AGAIN),
                    details=(f"Not updated yet: {', '.join(left)}.",) * bool(left),
                )


def _upgrade(run: UpdateRun, name: str, root: RootAccess) -> bool:
    """Install the updates, and tell whether the host needs a reboot."""
    run.listener.said(f"Installing the updates of {name}.")
    command = root.of(Command((*program("host_upgrade.sh"), f"{APT_LOCK_S:.0f}")))
    try:
        run.access.reach.host(name).run(command, timeout_s=HOST_UPDATE_S)
    except CommandFailed as error:
        raise Failed(
            f"apt failed on {name}. Its output is in /var/log/pgha-update.log there.",
            next=Remedy(f"repair apt on {name}").then(AGAIN),
            details=error.details,
        ) from error
    return bool(_read(run, name, root, download=False).reboot)
