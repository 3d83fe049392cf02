"""`start` and `stop`: start or stop all of the cluster's nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from pgha.checks.survey import survey_networks
from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.context import Context
from pgha.cluster.local_proxies import with_proxies
from pgha.cluster.procedures.maintenance.recovery import survey_if_volumes_unreadable
from pgha.cluster.procedures.provision.swarm import firewall_plan, survey_after_swarm_election
from pgha.hosts.engine import find_image
from pgha.messages.advice import inv
from pgha.operations import policies, startstop
from pgha.operations.execute import (
    Outcome,
    after_steps,
    combine_outcomes,
    require_complete,
    with_notes,
)
from pgha.operations.networks import nodes_with_stale_networks, recreate_network_stages
from pgha.operations.plan import Plan
from pgha.operations.recovery.replace import lost_nodes, require_same_directories
from pgha.operations.swarm_rejoin import plan_rejoin
from pgha.provision.applied import Applied, applied_settings, read_applied
from pgha.status.state import NOT_RUNNING, ClusterState

_UNAPPLIED = "The cluster is running with its previous settings. To apply your edits: inv apply"


def start(context: Context, *, dry_run: bool) -> Outcome:
    """Start the nodes that are not running, with the settings that were last applied."""
    with escalate_on_failure(context.access, inv("start"), dry_run=dry_run):
        outcome = _start_as_applied(context, dry_run)
    return require_complete(outcome, dry_run=dry_run)


def _start_as_applied(context: Context, dry_run: bool) -> Outcome:
    access, settings = context.access, context.settings
    access.ensure_docker_access()
    found, provision = read_applied(access.reach, access.provision), access.provision
    current = ("", provision.fingerprint)
    # If any node already has the env file's settings, an unfinished `apply` is under way, so use
    # them.
    if not found or any(each.node.get("settings", "") in current for each in found.values()):
        return _start(_with_applied_image(context, found), dry_run)
    earlier = context.with_settings(applied_settings(settings, found))
    outcome = _start(_with_applied_image(earlier, found), dry_run)
    return with_notes(outcome, *outcome.plan.notes, _UNAPPLIED)


def _with_applied_image(context: Context, found: Mapping[str, Applied]) -> Context:
    """Return a context with the last applied image, if the configured image is not built yet.

    That happens after an edit of EXTRA_PACKAGES, for example.
    """
    access = context.access
    for name, applied in found.items():
        image = applied.node.get("image") or access.provision.image
        if image != access.provision.image and not find_image(
            access.reach.host(name), access.provision.image
        ):
            other = context.with_settings(context.settings)
            other.access.provision = replace(other.access.provision, image=image)
            return other
    return context


def _start(context: Context, dry_run: bool) -> Outcome:
    """Plan and execute the start.

    The hosts are surveyed only if a container has to be started.
    """
    reach, provision = context.access.reach, context.provision_with_addresses()
    rejoins = False

    def operation(state: ClusterState) -> Plan:
        nonlocal rejoins
        if not any(node.container in NOT_RUNNING or node.detached for node in state.nodes):
            return startstop.start(state, provision)
        look = partial(survey_networks, reach, provision)
        detached = any(node.detached for node in state.nodes)
        site = survey_after_swarm_election(context, look) if detached else look()
        if (back := plan_rejoin(state, site, provision)).stages:
            rejoins = True
            return replace(back, stages=(*firewall_plan(context.access, site).stages, *back.stages))
        gone, loose = (
            recreate_network_stages(site, provision),
            nodes_with_stale_networks(site, provision),
        )
        volumes = survey_if_volumes_unreadable(context.access, state)
        require_same_directories(state, volumes)
        lost = lost_nodes(state, volumes)
        return startstop.start(state, provision, gone, lost=lost, loose=loose)

    change = partial(context.changing.change, policies.START, operation, rest=True, dry_run=dry_run)
    started = change()
    if rejoins and not dry_run:
        with after_steps(started.done):
            started = combine_outcomes(started, change())
    return with_proxies(context, started, dry_run=dry_run)


def stop(context: Context, *, dry_run: bool) -> Outcome:
    """Stop all nodes in the safe order."""
    outcome = context.changing.change(policies.STOP, startstop.stop, dry_run=dry_run)
    return require_complete(outcome, dry_run=dry_run)
