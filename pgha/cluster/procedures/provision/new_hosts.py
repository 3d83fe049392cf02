"""Shared by `replace` and `grow`: prepare new hosts as `setup` does, edit the env file, apply it.

The edit is the commit point. Before it, the cluster is untouched. After it, the file lists the new
nodes, so running the same command again finishes an interrupted run.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from pgha.checks.addresses import host_addresses, is_public, swarm_address
from pgha.checks.site import Site
from pgha.checks.swarm import dead_members
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.local_proxies import with_proxies
from pgha.cluster.plan_effects import announce_effects, with_effects
from pgha.cluster.procedures.provision.setup import (
    CommandPhase,
    host_preparation_phases,
    install_missing_units,
    plan_host_preparation,
    run_phases,
)
from pgha.cluster.procedures.provision.swarm import update_swarm
from pgha.cluster.repository_guard import check_repository_before_new_hosts
from pgha.messages.errors import Refused, Usage, declined
from pgha.messages.plain_text import decode_text
from pgha.operations.apply.electorate import MemberList
from pgha.operations.apply.members import require_ready
from pgha.operations.execute import Outcome, unobserved_state
from pgha.operations.membership import (
    REVERT_NODE_LIST,
    require_matching_members,
    require_no_upgrade,
    require_reachable_host,
    require_undrained,
)
from pgha.operations.plan import Plan, Run, stages, unchecked_step
from pgha.operations.swarm_managers import clusters_on_host
from pgha.settings.placing import rewrite
from pgha.settings.topology import ANYWHERE


class NewHosts:
    """Adds the nodes `names` on new hosts.

    The constructor checks the hosts but changes nothing.
    edits: the changes to the env file; empty if an earlier run has made them.
    context: as an attribute, the cluster as the edited env file describes it.
    Raises Usage or Refused.
    """

    def __init__(
        self, context: Context, command: str, names: Sequence[str], edits: Mapping[str, str]
    ) -> None:
        if context.source is None or context.source.path != context.source.own:
            raise Usage(f"{command} must edit the cluster's env file, but no env file is in use.")
        self.context, self.source, self._command = context, context.source, command
        self._names, self._edits, self._begun = names, dict[str, str](), time.monotonic()
        self._before = context.access
        self._stage_edits(edits)
        self._found = plan_host_preparation(self.context, thorough=bool(edits))
        for name in names if edits else ():
            if published := _publish_edit_for_new_host(self.context, self._found.site, name):
                self._stage_edits(published)

    def _stage_edits(self, edits: Mapping[str, str]) -> None:
        source = self.source
        if overridden := [name for name in edits if name in source.environ]:
            raise Refused(
                f"`{self._command}` must change {' and '.join(overridden)} in {source.shown}, but "
                "your shell or SECRETS_COMMAND overrides the file. Remove the override.",
                unchanged=True,
            )
        self._edits |= edits
        text = decode_text(source.with_values(self._edits))
        self.context = self.context.with_settings(source.parsed(text))

    def outline(self, plan: Plan, *last: str) -> Plan:
        """Return the plan with an outline of its steps.

        A phase can be planned only after the earlier ones are done, so most steps have only a
        title.
        last: the titles of the calling command's own final steps.
        """
        names, packages = " and ".join(self._names), self._found.plan
        shown = " ".join(f"{k}={v}" for k, v in self._edits.items() if k != "LEAVING_SSH")
        titles = (
            f"Copy the image to {names}",
            *[f"Set {shown} in {self.source.shown}"] * bool(self._edits),
            f"Create {names} from the primary, and apply the env file",
            f"Install the systemd unit on {names}",
            *last,
        )
        later = (unchecked_step(title, self._names[0], Run(())) for title in titles)
        loses = " ".join(filter(None, (plan.loses, packages.loses, *self._shared_evictions())))
        return replace(plan, stages=stages(*packages.stages, *later), loses=loses)

    def _shared_evictions(self) -> Iterator[str]:
        """Yield a warning for each dead host that leaves the Swarm but has other clusters too."""
        provision = self.context.access.provision
        for member in dead_members(self._found.site, provision):
            if others := sorted(clusters_on_host(member) - {provision.topology.cluster}):
                yield (
                    f"{member.hostname} is down and is removed from the Swarm. If it returns, the "
                    f"cluster {' and '.join(others)} cannot use it until it has joined again."
                )

    def add(
        self, plan: Plan, joining: Iterable[CommandPhase], *, dry_run: bool, confirm: Confirm | None
    ) -> Outcome:
        """Execute the plan that `outline` returned.

        joining: the phases that create the nodes.
        Raises Refused, or Failed if a step fails.
        """
        access = self.context.access
        if plan.impact:
            plan = with_effects(self._before, self._before.whole(patient=True), plan)
        if dry_run:
            return Outcome(plan, (), unobserved_state(access.topology), 0.0)
        with self.context.changing.locked_for_all(self._command):
            announce_effects(self.context.listener, plan)
            if plan.loses and not (confirm and confirm(plan)):
                raise declined(plan.loses)
            outcomes, state = run_phases(access, self._phases(joining))
        done = tuple(step for outcome in outcomes for step in outcome.done)
        notes = (*(note for outcome in outcomes for note in outcome.plan.notes), *plan.notes)
        steps = stages(*(each.step for each in done))
        effects = dict.fromkeys(each for outcome in outcomes for each in outcome.plan.effects)
        whole = Plan(plan.title, steps, notes=(*dict.fromkeys(notes),), effects=tuple(effects))
        return Outcome(whole, done, state, time.monotonic() - self._begun)

    def _phases(self, joining: Iterable[CommandPhase]) -> Iterator[CommandPhase]:
        """Yield the phases lazily, so that each is planned after the earlier ones are done."""
        yield from host_preparation_phases(self.context, self._found)
        if self._edits:
            yield self._write_env_file
        yield from joining
        # An interrupted run may have changed the members already.
        nothing = Outcome(Plan(""), (), unobserved_state(self.context.access.topology), 0.0)
        yield partial(with_proxies, self.context, nothing, dry_run=False)
        yield partial(update_swarm, self.context, dry_run=False)
        yield partial(install_missing_units, self.context, self._found.systems, dry_run=False)

    def _write_env_file(self) -> Outcome:
        access = self.context.access
        check_repository_before_new_hosts(access)
        rewrite(self.source.own, self.source.with_values(self._edits))
        self.context.listener.said(f"{self.source.shown} now lists {' and '.join(self._names)}.")
        return Outcome(Plan(""), (), unobserved_state(access.topology), 0.0)


def require_membership_changeable(context: Context, old: str = "") -> None:
    """Raise Refused now for anything that `apply` would refuse after the env file is edited.

    old: the node that will leave the cluster, if any.
    """
    topology, state = context.access.topology, context.access.whole(patient=True)
    require_reachable_host(state)
    require_matching_members(state)
    require_no_upgrade(state)
    if not old:
        require_undrained(state)
    now = MemberList(topology.nodes, topology.quorum_commit)
    try:
        require_ready(state, now, replace(now, nodes=tuple(n for n in now.nodes if n.name != old)))
    except Refused as refusal:
        # This command has not edited the env file yet.
        refusal.next = refusal.next.without_step(REVERT_NODE_LIST)
        raise


def _publish_edit_for_new_host(context: Context, site: Site, name: str) -> dict[str, str]:
    """Return an edit of PUBLISH if it still lists the old host's address for this node.

    The new host's address of the same kind, public or private, takes its place.
    """
    settings, topology = context.settings, context.access.topology
    index, host = topology.names.index(name), site.of(topology.node(name))
    was = settings.publish[index] if len(settings.publish) > 1 else ANYWHERE
    if not was.replace(".", "").isdecimal() or was == ANYWHERE or was.startswith("127."):
        return {}
    alike = [str(a.ip) for _, a in host_addresses(host) if is_public(a.ip) == is_public(was)]
    inner = swarm_address(site, host, settings.swarm_interface)
    best = [each for each in alike if each == was] or [e for e in alike if e == inner] or alike
    if len(best) != 1:
        kind = "public" if is_public(was) else "private"
        raise Refused(
            f"PUBLISH lists the old host's address, {was}. pgha cannot choose a replacement, "
            f"because the new host {name} has {' and '.join(best) or 'no ' + kind + ' address'}.",
            details=(
                f"In PUBLISH, replace {was} with the name of an interface on {name} (such as "
                "eth1), then retry.",
            ),
            unchanged=True,
        )
    return {"PUBLISH": ",".join((*settings.publish[:index], *best, *settings.publish[index + 1 :]))}
