"""`apply`: read the nodes' current configuration, confirm any risks, and change it in rounds."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from pgha.checks.networks import new_subnet_obstacles
from pgha.checks.survey import survey
from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.image_guard import guarding_images, keep_replaced_image, require_applicable_image
from pgha.cluster.local_proxies import ProxyUpdate, with_proxies
from pgha.cluster.lockouts import read_lockouts
from pgha.cluster.plan_effects import announce_effects
from pgha.cluster.procedures.configuration.image_check import (
    check_image,
    require_supported_settings,
)
from pgha.cluster.procedures.configuration.members import MembershipChange, find_membership_change
from pgha.cluster.procedures.provision.decommission import detach_former_hosts
from pgha.cluster.procedures.provision.hosts import update_installed_units
from pgha.cluster.procedures.provision.swarm import update_swarm
from pgha.cluster.proxy_survey import survey_proxies
from pgha.cluster.repository_guard import retention_warnings, with_repository_checks
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations import lockouts, policies
from pgha.operations.apply import risks
from pgha.operations.apply.changes import ChangeSet
from pgha.operations.apply.differences import changes_subnets, node_values
from pgha.operations.apply.hand_edits import plan_revert, stranded_nodes
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.refusals import require_usable_subnets
from pgha.operations.apply.repair import plan_interrupted_restart
from pgha.operations.apply.rounds import MAX_ROUNDS, next_round, node_diffs
from pgha.operations.apply.tradeoffs import tradeoffs
from pgha.operations.apply.wanted import FILES_TO_READ
from pgha.operations.effects import Effect
from pgha.operations.execute import Outcome, after_steps, combine_outcomes, with_notes
from pgha.operations.recovery.rejoin import recovery
from pgha.protocol.topology import Node
from pgha.provision.actual import read_actual
from pgha.provision.backup_support import check_backup_support
from pgha.provision.certificate_updates import new_certificates
from pgha.provision.collations import require_same_collations
from pgha.provision.server_check import check_server_settings
from pgha.status.hand_edits import edits_of

if TYPE_CHECKING:
    from pgha.cluster.changing import ChangeRunner, Confirm
    from pgha.cluster.connections import ClusterAccess
    from pgha.cluster.context import Context
    from pgha.status.state import ClusterState

FIRST_ROUND_ONLY_NOTE = (
    "These changes are applied in several stages. This dry run shows only the first."
)


def apply(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    """Bring the cluster in line with its configuration files.

    Raises Refused or Failed.
    """
    context.provision_with_addresses().server.require_valid_checks()
    with escalate_on_failure(context.access, inv("apply"), dry_run=dry_run):
        reverted = _revert_edits(context, dry_run=dry_run)
        if reverted is None:
            return _apply_env_file(context, dry_run=dry_run, confirm=confirm)
        if dry_run:
            return with_notes(reverted, FIRST_ROUND_ONLY_NOTE, *reverted.plan.notes)
        with after_steps(reverted.done):
            try:
                reverted = _rejoin_nodes(context, reverted)
                rest = _apply_env_file(context, dry_run=False, confirm=confirm)
            except PghaError as error:
                error.details += reverted.plan.notes
                raise
    both = combine_outcomes(reverted, rest)
    return replace(both, plan=replace(both.plan, loses=rest.plan.loses))


def _revert_edits(context: Context, *, dry_run: bool) -> Outcome | None:
    """Revert the edits by hand, so that the files say what was applied; None if there are none."""
    context.access.ensure_docker_access()
    if not any(map(edits_of, context.access.whole().nodes)):
        return None
    done = context.changing.change(policies.REVERT_EDITS, plan_revert, dry_run=dry_run)
    if done.done:
        context.changing.remember("apply", done.done[0].step.node, done.plan)
    return done if done.plan.stages else None


def _rejoin_nodes(context: Context, reverted: Outcome) -> Outcome:
    """Make the running nodes follow the primary again, which an edit may have kept them from."""
    state = reverted.state if reverted.state.primary else context.changing.settled()
    for name in stranded_nodes(state):
        plan = partial(recovery, node=name)
        done = context.changing.change(policies.REVERT_EDITS, plan, dry_run=False)
        reverted = combine_outcomes(reverted, done)
    return reverted


def _apply_env_file(context: Context, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
    proxies = ProxyUpdate(context, thorough=True)
    effects = _proxy_lockouts(context.access) if proxies.plan.loses else ()
    if not dry_run:
        announce_effects(context.listener, replace(proxies.plan, effects=effects))
    proxies.confirm(confirm, dry_run=dry_run)
    before = context.access.last_seen
    with guarding_images(context, dry_run=dry_run):
        nodes = apply_to_nodes(context, dry_run=dry_run, confirm=confirm)
    if before and nodes.done:
        keep_replaced_image(context, before, nodes.state)
    effects = tuple(dict.fromkeys((*effects, *nodes.plan.effects)))
    nodes = replace(nodes, plan=replace(nodes.plan, effects=effects))
    if context.settings.local_proxy and not nodes.state.answering:
        return nodes  # The networks may be gone. `start` creates them, and the proxies.
    whole = proxies.after(nodes, dry_run=dry_run)
    if context.settings.local_proxy and context.access.topology.swarm and not dry_run:
        with after_steps(whole.done):
            return replace(whole, done=(*whole.done, *update_installed_units(context)))
    return whole


def _proxy_lockouts(access: ClusterAccess) -> tuple[Effect, ...]:
    found = survey_proxies(access)
    barriers, hosts = lockouts.proxy_barriers(found), (host.name for host in found.found)
    return read_lockouts(access, access.whole(patient=True), barriers, hosts)


def apply_to_nodes(
    context: Context, *, dry_run: bool, confirm: Confirm | None, announced: str = ""
) -> Outcome:
    """Like `apply`, but the proxies only learn of new nodes, and cannot make it fail.

    announced: a departing node whose clients the caller has warned of.
    """
    context.provision_with_addresses()
    file = context.source
    doubts = (
        risks.ValueOrigins(file.shown, file.overridden, file.unset)
        if file
        else risks.ValueOrigins()
    )
    applying = ApplyRun(
        context.access,
        context.changing,
        doubts,
        partial(with_proxies, context, dry_run=False),
        announced,
    )
    if not context.access.topology.swarm:
        return applying.run(dry_run=dry_run, confirm=confirm)
    context.access.ensure_docker_access()
    # Update Swarm and the firewalls first: existing hosts must admit a new host before it can join.
    hosts = update_swarm(context, dry_run=dry_run)
    with after_steps(hosts.done):
        nodes = applying.run(dry_run=dry_run, confirm=confirm)
    whole = combine_outcomes(hosts, nodes)
    if context.access.topology.has_one_node and not dry_run:
        with after_steps(whole.done):
            for part in detach_former_hosts(context, applying.departed):
                whole = replace(combine_outcomes(whole, part), state=nodes.state)
    if applying.moved_members:
        with after_steps(whole.done):
            last = update_swarm(context, dry_run=False)
        whole = replace(combine_outcomes(whole, last), state=nodes.state)
    title = hosts.plan.title if hosts.plan.stages and not nodes.plan.stages else nodes.plan.title
    return replace(whole, plan=replace(whole.plan, title=title, loses=nodes.plan.loses))


class ApplyRun:
    """One run of `apply`.

    doubts: where the settings' values came from, for the confirmation prompts.
    after_members: runs once the members have changed, before a new one can become the primary.
    announced: as in `apply_to_nodes`.
    """

    def __init__(
        self,
        access: ClusterAccess,
        changing: ChangeRunner,
        doubts: risks.ValueOrigins,
        after_members: Callable[[Outcome], Outcome],
        announced: str = "",
    ) -> None:
        self._announced, self._has_looked = announced, False
        self._after_members = after_members
        self._access, self._changing, self._doubts = access, changing, doubts
        self._needs_another_round = self._resumes_restart = self.moved_members = False
        self.departed: list[Node] = []

    def run(self, *, dry_run: bool, confirm: Confirm | None) -> Outcome:
        """Add and remove nodes, then apply the settings.

        Raises Refused or Failed.
        """
        access, changing = self._access, self._changing
        access.ensure_docker_access()
        others = find_membership_change(access)
        if others is None:
            return self._apply_settings(dry_run, confirm)
        with contextlib.closing(others.access):
            moving = changing.among(others.access)
            moved = moving.in_turn(
                policies.APPLY,
                with_repository_checks(access, partial(self._prepare_members, others)),
                dry_run=dry_run,
                confirm=confirm,
            )
        if dry_run:
            return moved
        self.moved_members, moved = True, self._after_members(moved)
        self.departed = [n for n in others.now.nodes if n.name not in access.topology.names]
        with after_steps(moved.done):
            return combine_outcomes(moved, self._apply_settings(False, confirm))

    def _prepare_members(
        self, others: MembershipChange, state: ClusterState
    ) -> tuple[str, ChangeSet]:
        """Plan the membership change, with the lockouts of the settings that follow it."""
        provision = self._access.provision
        now = read_actual(self._access.reach, provision, FILES_TO_READ)
        title, work = others.prepare(state, now)
        pairs = node_diffs(provision, now, new_certificates(provision, now))
        work, barriers = self._look_once(state, pairs.values(), work)
        for node in others.now.nodes:
            if node.name not in (*provision.topology.names, self._announced):
                barriers += lockouts.lockouts_from_stopping_node(provision, node, leaves=True)
        effects = read_lockouts(others.access, state, barriers)
        return title, replace(work, effects=(*work.effects, *effects))

    def _look_once(
        self, state: ClusterState, pairs: Collection[NodeDiff], work: ChangeSet
    ) -> tuple[ChangeSet, list[lockouts.Barrier]]:
        """Find the losses and barriers of all rounds only once, so that nobody is asked halfway."""
        if self._has_looked:
            return work, []
        self._has_looked, provision = True, self._access.provision
        found = (*tradeoffs(state, pairs, work.changes), *retention_warnings(self._access, pairs))
        loses = " ".join((work.loses, *(each.message for each, asks in found if asks))).strip()
        work = replace(work, loses=loses, effects=tuple(each for each, _ in found))
        barriers = [each for pair in pairs for each in lockouts.node_barriers(provision, pair)]
        return work, [*barriers, *lockouts.network_barriers(provision, work.changes)]

    def _apply_settings(self, dry_run: bool, confirm: Confirm | None) -> Outcome:
        prepare = with_repository_checks(self._access, self._prepare_round)
        first = self._changing.in_turn(policies.APPLY, prepare, dry_run=dry_run, confirm=confirm)
        if dry_run and (self._needs_another_round or self._resumes_restart):
            return with_notes(first, FIRST_ROUND_ONLY_NOTE, *first.plan.notes)
        if self._resumes_restart:
            # The risks that need confirmation can only be read from a running primary.
            with after_steps(first.done):
                rest = self._apply_settings(False, confirm)
            both = combine_outcomes(first, rest)
            return replace(both, plan=replace(both.plan, loses=rest.plan.loses))
        whole = first
        for _ in range(MAX_ROUNDS - 1):
            if self._needs_another_round:
                with after_steps(whole.done):
                    whole = combine_outcomes(whole, self._next_round())
        if self._needs_another_round:
            raise Failed("Some new settings still need a PostgreSQL restart.", next=inv("doctor"))
        return replace(whole, plan=replace(whole.plan, loses=first.plan.loses))

    def _next_round(self) -> Outcome:
        """Run a further round without confirmation: the first round listed and confirmed it all."""
        done = self._changing.in_turn(
            policies.APPLY, self._prepare_round, dry_run=False, confirm=lambda _: True
        )
        return replace(done, plan=replace(done.plan, changes=()))

    def _prepare_round(self, state: ClusterState) -> tuple[str, ChangeSet]:
        """Compare the nodes with the configuration, and return the next round's title and work."""
        resumed = plan_interrupted_restart(state)
        self._resumes_restart = resumed is not None
        if resumed:
            return "Finish the interrupted restart of the primary", resumed
        reach, provision = self._access.reach, self._access.provision
        now = read_actual(reach, provision, FILES_TO_READ)
        require_applicable_image(self._access, state, now)
        require_supported_settings(self._access, now)
        certificates = new_certificates(provision, now)
        pairs = node_diffs(provision, now, certificates)
        is_new = any(pair.new_server_settings for pair in pairs.values())
        if is_new and (mistakes := check_server_settings(reach, provision)):
            raise Refused(
                "PostgreSQL cannot use its new settings.", details=mistakes, unchanged=True
            )
        starts_backups = not all(node_values(each.files).get("backups") for each in now.values())
        if starts_backups and (mistakes := check_backup_support(reach, provision)):
            raise Refused("Backups would not work.", details=mistakes, unchanged=True)
        if any(changes_subnets(pair.now, pair.wanted) for pair in pairs.values()):
            site = survey(reach, provision, ports=False)
            require_usable_subnets(pairs, new_subnet_obstacles(site, provision))
        due = next_round(state, provision, pairs, certificates)
        work, self._needs_another_round = due.work, not due.last
        if state.primary and any(p.now.image != p.now.newest for p in pairs.values()):
            require_same_collations(reach, provision, state.primary.name)
        work = replace(work, notes=(*work.notes, *check_image(self._access, state, now)))
        risky = risks.risk_warnings(state, provision, pairs, work, self._doubts)
        work, barriers = self._look_once(state, pairs.values(), replace(work, loses=risky))
        work = replace(work, effects=(*work.effects, *read_lockouts(self._access, state, barriers)))
        title = "Apply the configuration"
        return (title if work.turns else "The cluster matches its configuration"), work
