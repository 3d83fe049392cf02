"""`start` and `stop`."""

from __future__ import annotations

from pgha.checks.survey import survey_networks
from pgha.cluster.context import Context
from pgha.cluster.procedures.recovery import site_of_unread
from pgha.operations import startstop
from pgha.operations.execute import Outcome
from pgha.operations.networks import cut_loose, lost_networks
from pgha.operations.plan import Plan
from pgha.operations.recovery.replace import lost_nodes
from pgha.status.state import NOT_RUNNING, ClusterState


def start(context: Context, *, dry_run: bool) -> Outcome:
    """Start what does not run. The hosts are surveyed only if a container is among that."""
    reach, provision = context.access.reach, context.located()

    def operation(state: ClusterState) -> Plan:
        if not any(node.container in NOT_RUNNING for node in state.nodes):
            return startstop.start(state, provision)
        site = survey_networks(reach, provision)
        gone, loose = lost_networks(site, provision), cut_loose(site, provision)
        lost = lost_nodes(state, site_of_unread(context.access, state))
        return startstop.start(state, provision, gone, lost=lost, loose=loose)

    return context.changing.change("start", operation, rest=True, dry_run=dry_run)


def stop(context: Context, *, dry_run: bool) -> Outcome:
    """Stop everything in the safe order."""
    return context.changing.change("stop", startstop.stop, dry_run=dry_run)
