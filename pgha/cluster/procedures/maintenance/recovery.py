"""`recovery` and `verify`: bring nodes back or rebuild them, and check data checksums."""

from __future__ import annotations

from dataclasses import replace

from pgha.checks.port_probe import probe_swarm_ports
from pgha.checks.site import Site
from pgha.checks.survey import survey
from pgha.cluster.attempts import escalate_on_failure
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.local_proxies import with_proxies
from pgha.cluster.procedures.provision.swarm import firewall_plan
from pgha.cluster.repository_guard import check_repository_before_rebuild
from pgha.cluster.rotation_guard import require_current_env_file
from pgha.cluster.verbs import VerbError
from pgha.messages.advice import inv
from pgha.operations import policies
from pgha.operations.execute import Outcome, execute
from pgha.operations.membership import require_undrained
from pgha.operations.plan import Plan
from pgha.operations.recovery.rejoin import primary_to_follow, recovery
from pgha.operations.recovery.replace import (
    lost_nodes,
    needs_rebuild,
    plan_replacement,
    unreadable_nodes,
)
from pgha.operations.recovery.verify import plan_verification
from pgha.operations.wal_retention import RetentionLimits
from pgha.provision.keys import with_new_keys
from pgha.provision.shared import read_shared_config
from pgha.status.health import corruption_repair_advice
from pgha.status.state import ClusterState


def recover(
    context: Context, node: str | None, *, force: bool, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Bring `node` back into the cluster, or every node that needs it if `node` is None."""
    access, settings = context.access, context.settings
    if node is not None:
        access.topology.node(node)
    if force:
        context.provision_with_addresses()

    def operation(state: ClusterState) -> Plan:
        if node is not None:
            require_undrained(state, node)
        site = survey_if_volumes_unreadable(access, state)
        if node is not None and force and needs_rebuild(state, site, node):
            return _plan_node_rebuild(access, state, site, node)
        kept = RetentionLimits(settings.wal_keep_max_mb, settings.archive_max_mb)
        return recovery(state, node, force=force, lost=lost_nodes(state, site), limits=kept)

    command = inv("recovery", node=node or None, force=force)
    with escalate_on_failure(access, command, dry_run=dry_run):
        done = context.changing.change(
            policies.RECOVERY, operation, rest=True, dry_run=dry_run, confirm=confirm
        )
    return with_proxies(context, done, dry_run=dry_run, required=node is None)


def verify(context: Context, node: str | None, *, dry_run: bool) -> Outcome:
    """Verify the data pages' checksums.

    No lock is taken: it may run for hours and is read-only.
    """
    command = inv("verify", node=node or None)
    with escalate_on_failure(context.access, command, dry_run=dry_run):
        return _verify_node_data(context, node, dry_run=dry_run)


def _verify_node_data(context: Context, node: str | None, *, dry_run: bool) -> Outcome:
    access = context.access
    state = access.whole(patient=True)
    plan = plan_verification(state, node)
    try:
        if dry_run:
            return Outcome(plan, (), state, 0.0)
        return execute(plan, state, access.world, context.listener)
    except VerbError as error:
        if error.code == "damaged":
            state = access.whole(patient=True)
            error.next = corruption_repair_advice(state, state.node(error.node))
            if error.next.is_one_of(inv("verify", node=error.node)):
                error.next = inv("restore", in_place=True, to="latest")
                error.details += (
                    "No running standby has an intact copy. Restore from a backup. Alternatively, "
                    "reindex or drop the damaged relations (see pg_filenode_relation) and verify "
                    "again.",
                )
        raise


def survey_if_volumes_unreadable(access: ClusterAccess, state: ClusterState) -> Site:
    """Survey the hosts if a stopped node's volumes were unreadable; else return an empty site."""
    return (
        survey(access.reach, access.provision, ports=False) if unreadable_nodes(state) else Site(())
    )


def _plan_node_rebuild(access: ClusterAccess, state: ClusterState, site: Site, name: str) -> Plan:
    reach, provision = access.reach, access.provision
    require_current_env_file(access, state)
    shared_config = read_shared_config(reach, access.topology, primary_to_follow(state).name)
    cluster_secrets = with_new_keys(
        shared_config.cluster_secrets, access.settings, access.topology, name
    )
    inherited = replace(shared_config, cluster_secrets=cluster_secrets)
    plan = plan_replacement(
        state, probe_swarm_ports(reach, provision, site), provision, inherited, name
    )
    stages = (*firewall_plan(access, site).stages, *plan.stages)
    return replace(
        plan, stages=stages, notes=(*plan.notes, *check_repository_before_rebuild(access, state))
    )
