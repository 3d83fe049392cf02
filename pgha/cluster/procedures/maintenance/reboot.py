"""`reboot`: reboot the hosts one after another.

A host's lock is lost when it reboots, so each phase takes the locks again. Between the phases, the
drained node keeps other commands from taking a second node out of service.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from pgha.checks.survey import survey_networks
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.held_locks import find_held_lock
from pgha.cluster.neighbours import find_neighbours
from pgha.cluster.procedures.maintenance.drain import drain
from pgha.cluster.procedures.maintenance.lifecycle import start
from pgha.cluster.procedures.provision.swarm import survey_after_swarm_election
from pgha.commands.base import Command
from pgha.hosts.root import RootAccess, find_root_access
from pgha.limits import DOCKER_S, REBOOT_PAUSE_S, REBOOT_S
from pgha.messages.advice import AGAIN, Remedy, inv
from pgha.messages.errors import Failed, Refused, Unreachable
from pgha.operations import policies
from pgha.operations.execute import Outcome, after_steps, combine_outcomes
from pgha.operations.maintenance import reboot as planning
from pgha.operations.plan import Plan
from pgha.operations.units import inspect_units
from pgha.status.drains import has_stale_reboot_entry
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.waiting import Deadline, wait_until

# Prints an ID of the current boot. A host that is itself a container keeps the kernel's boot ID, so
# the start time of process 1 is added (proc(5)).
_READ_BOOT_ID = Command(
    ("sh", "-c", "cat /proc/sys/kernel/random/boot_id; cut -d ' ' -f 22 /proc/1/stat 2>&- || :")
)


def reboot(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Reboot every host, or those that an interrupted run did not reach.

    Raises Refused or Failed.
    """
    access, begun = context.access, time.monotonic()
    require_rolling_reboot_possible(access)
    access.ensure_docker_access()
    state = access.whole(patient=True)
    if has_stale_reboot_entry(state):
        return cancel_reboot(context, dry_run=dry_run)
    # After an interrupted run a host may be down right now, so prefer the recorded boot IDs.
    boots = planning.pending_reboots(state) or check_hosts_and_read_boot_ids(access)
    plan = partial(planning.plan_reboot_start, boots=boots, neighbours=find_neighbours(access))
    whole = context.changing.change(
        policies.REBOOT, plan, dry_run=dry_run, confirm=confirm, hold=False
    )
    if dry_run:
        return whole
    left = dict(boots)
    while left:
        name = next(
            each for each in planning.reboot_order(access.whole(patient=True)) if each in left
        )
        with after_steps(whole.done):
            whole = combine_outcomes(whole, reboot_host(context, name, left.pop(name)))
    return replace(whole, plan=replace(whole.plan, notes=()), seconds=time.monotonic() - begun)


def cancel_reboot(context: Context, *, dry_run: bool) -> Outcome:
    """Cancel the reboots that an interrupted run left pending."""
    return context.changing.change(policies.REBOOT, planning.cancel, dry_run=dry_run, hold=False)


def require_rolling_reboot_possible(access: ClusterAccess) -> None:
    if not access.topology.swarm:
        raise Refused(
            "A rolling reboot is impossible with all nodes on this machine.",
            next=Remedy(inv("stop"), ", reboot this machine").then(inv("start")),
            unchanged=True,
        )
    if find_held_lock(access.topology) is not None:
        raise Refused("Cannot reboot inside `with cluster.locked()`: the lock would be lost.")


def check_hosts_and_read_boot_ids(access: ClusterAccess) -> dict[str, str]:
    """Return the boot ID of each node's host.

    Raises Refused if a host cannot be rebooted.
    """
    for seen in inspect_units(access.reach, access.topology):
        if not seen.booted:
            raise Refused(
                f"{seen.host} is not running systemd, which pgha needs. No host was rebooted.",
                details=("Drain each node, and reboot its host yourself.",),
                next=inv("drain", seen.host),
            )
    for name in access.topology.names:
        require_root(access, name)
    return {name: _read_boot_id(access, name) for name in access.topology.names}


def require_root(access: ClusterAccess, name: str) -> RootAccess:
    """Return the means to run commands as root on the node's host.

    Raises Refused if none.
    """
    host = access.reach.host(name)
    root = find_root_access(host, access.credentials.sudo)
    if root is None and access.ask_for_sudo((host.name,)):
        root = find_root_access(host, access.credentials.sudo)
    if root is None:
        raise Refused(
            f"Rebooting {host.name} requires root privileges, which pgha does not have there.",
            details=("Set SUDO_PASSWORD, or use root as the host's SSH user.",),
            next=AGAIN,
        )
    return root


def _read_boot_id(access: ClusterAccess, name: str) -> str:
    return "-".join(access.reach.host(name).run(_READ_BOOT_ID, timeout_s=DOCKER_S).stdout.split())


def reboot_host(
    context: Context, name: str, boot: str, work: Callable[[RootAccess], bool] | None = None
) -> Outcome:
    """Reboot a host, unless its boot ID already differs from `boot`, and bring its node back.

    work: runs once the node is drained, and tells whether the host needs a reboot. It runs
        whatever the boot ID is, so it must be safe to repeat.
    """
    access, first = context.access, None
    now = _await_new_boot_id(access, name, but="")
    if work and now != boot:
        _await_node(access, name)
        boot = now
    if now == boot:
        root = require_root(access, name)
        # A cluster's only node is not drained: it stops with its host, so that it also starts with
        # it.
        if not access.topology.has_one_node:
            # The operator confirmed the switchover at the beginning.
            first = drain(
                context, name, planning.DRAIN_REASON, dry_run=False, confirm=lambda _: True
            )
        if work is None or work(root):
            context.listener.said(f"Rebooting {name}.")
            command = root.of(Command(("systemctl", "reboot")))
            with contextlib.suppress(Unreachable):  # The host may go down before it responds.
                access.reach.host(name).run(command, timeout_s=DOCKER_S)
        else:
            boot = ""
    with after_steps(first.done if first else ()):
        _await_new_boot_id(access, name, but=boot)
        _await_node(access, name)
        if access.topology.has_one_node:
            # The host's Swarm has just started too, and initially has no leader.
            survey_after_swarm_election(
                context, partial(survey_networks, access.reach, access.provision)
            )
            context.changing.settled()
            first = start(context, dry_run=False)
        last = _return_node(context, name)
    return combine_outcomes(first, last) if first else last


class _StillBooting(Unreachable):
    """A host that had responded after its boot has timed out again."""


def _return_node(context: Context, name: str) -> Outcome:
    """Return a node to service. While its host finishes booting, Docker responds only at times."""
    provision, limit = context.provision_with_addresses(), Deadline(REBOOT_S)

    def plan(state: ClusterState) -> Plan:
        if not _is_listed(node := state.node(name)) and not limit.passed:
            raise _StillBooting(node.silence)
        return planning.plan_return_after_reboot(state, provision, name)

    while True:
        try:
            return context.changing.change(policies.REBOOT, plan, rest=True, dry_run=False)
        except _StillBooting:
            _await_node(context.access, name)


def _is_listed(node: NodeState) -> bool:
    return node.answers or node.container is ContainerStatus.STOPPED


def _await_new_boot_id(access: ClusterAccess, name: str, *, but: str) -> str:
    """Wait until the node's host reports a boot ID other than `but`, and return it.

    Raises Failed.
    """

    def new_boot_id() -> str:
        access.reconnect()
        try:
            boot = _read_boot_id(access, name)
        except Failed as error:
            # While a host goes down or comes up, logins and commands fail in many ways.
            raise Unreachable(error.message) from error
        return "" if boot == but else boot

    try:
        what = f"{name} has rebooted"
        return wait_until(new_boot_id, timeout_s=REBOOT_S, what=what, pause_s=REBOOT_PAUSE_S)
    except Failed as error:
        error.next = Remedy(f"check the console of {name}").then(inv("reboot"))
        raise


def _await_node(access: ClusterAccess, name: str) -> None:
    """Wait until Docker responds on the host, and the node too if its unit has started it."""

    def is_container_listed() -> bool:
        node = access.whole(patient=True).node(name)
        if not _is_listed(node):
            raise Unreachable(node.silence)
        return True

    what = f"Docker on {name} lists the node's container"
    wait_until(is_container_listed, timeout_s=REBOOT_S, what=what, pause_s=REBOOT_PAUSE_S)
