"""Gives the poolers, the proxies and the nodes the image to which the cluster's name refers."""

from __future__ import annotations

from functools import partial

from pgha.cluster.local_proxies import ProxyUpdate, with_proxies
from pgha.cluster.procedures.update.run import UpdateRun
from pgha.operations.apply.logins import login_test_steps
from pgha.operations.apply.pooler_changes import PoolerDiff, phases_after_nodes
from pgha.operations.apply.rolling import Phase
from pgha.operations.apply.rounds import node_diffs
from pgha.operations.execute import Outcome
from pgha.operations.plan import Plan, stages
from pgha.operations.update import phases
from pgha.provision.container import Provision
from pgha.status.state import ClusterState


def replace_poolers(run: UpdateRun) -> None:
    def plan(_: ClusterState, provision: Provision, now: phases.Nodes) -> tuple[Phase, ...]:
        pairs = node_diffs(provision, now, {})
        poolers = {name: PoolerDiff(provision, p.now, p.wanted) for name, p in pairs.items()}
        return tuple(phases_after_nodes(poolers))

    if run.context.settings.pooler_port:
        run.in_turn("Replace the poolers", plan)


def replace_proxies(run: UpdateRun) -> None:
    if run.context.settings.local_proxy:
        proxies = ProxyUpdate(run.context, thorough=True)
        proxies.confirm(lambda _: True, dry_run=False)
        done = proxies.after(Outcome(Plan(""), (), run.state, 0.0), dry_run=False)
        run.notes += (each for each in done.plan.notes if each not in run.notes)


def test_logins(run: UpdateRun) -> None:
    provision, names = run.access.provision, run.access.topology.names
    run.change(lambda s: Plan("Test logins", stages(login_test_steps(provision, s, names, names))))


def restart_failed_nodes(run: UpdateRun, *, recreate: bool) -> None:
    """Start the nodes that an interrupted run has left stopped.

    recreate: also replace the container of each failing node that has another image.
    """
    now, provision = run.read_nodes(), run.access.provision
    for name in phases.out_of_service(run.access.whole(patient=True), now, recreate=recreate):
        run.change(
            partial(phases.plan_repair, provision=provision, now=now, name=name, recreate=recreate)
        )


def repair_after_interruption(run: UpdateRun) -> None:
    """Finish the restart, the switchover or the start of a proxy at which a run has stopped."""
    restart_failed_nodes(run, recreate=False)
    run.context.changing.settled()
    if not run.access.topology.has_one_node:
        run.change(phases.plan_rest_of_switchover, hold=True)
    nothing = Outcome(Plan(""), (), run.state, 0.0)
    with_proxies(run.context, nothing, dry_run=False, required=True)


def replace_all(run: UpdateRun, title: str) -> None:
    """Replace every container that still has another image, the primary's last."""
    restart_failed_nodes(run, recreate=True)
    run.in_turn(title, phases.remaining)
    replace_poolers(run)
    replace_proxies(run)
    test_logins(run)
