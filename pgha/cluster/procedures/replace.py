"""`replace`: prepare a new host as `setup` does, edit the env file, `apply`, retire the old host.

The edit is the turning point. Before it, the cluster is untouched. After it, LEAVING_SSH names the
old host until that is retired, so the same command finishes an interrupted run.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from pgha.checks.addresses import is_public, own_addresses, swarm_address
from pgha.checks.site import Site
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.env_source import Source
from pgha.cluster.procedures.apply import apply
from pgha.cluster.procedures.recovery import recover
from pgha.cluster.procedures.retire import retire
from pgha.cluster.procedures.setup import (
    Part,
    Preparation,
    host_parts,
    preparation,
    run_parts,
    units_part,
)
from pgha.cluster.procedures.swarm import tend_swarm
from pgha.errors import Refused, Usage
from pgha.operations.apply.electorate import Electorate
from pgha.operations.apply.members import require_ready
from pgha.operations.execute import Outcome, unseen
from pgha.operations.membership import require_a_host, require_members, require_no_upgrade
from pgha.operations.plan import Plan, Run, stages, unchecked
from pgha.plain_text import decoded
from pgha.settings import replacing
from pgha.settings.new_file import read_host
from pgha.settings.placing import rewrite
from pgha.settings.topology import ANYWHERE
from pgha.status.state import ContainerStatus


def replace_host(
    context: Context, old: str, new: str, *, dry_run: bool, confirm: Confirm | None
) -> Outcome:
    """Raises Usage; Refused before anything is changed; Failed on the way."""
    begun, source, settings = time.monotonic(), _source(context), context.settings
    member, host = replacing.node_at(settings, read_host(old, 1)), read_host(new, 2)
    name, edits = replacing.node_at(settings, host), dict[str, str]()
    if not member and not name:
        names = ", ".join(context.access.topology.names)
        raise Usage(f"{old} is not a node of this cluster. Its nodes are {names}.")
    if member and member != name:
        name, edits = replacing.new_name(settings, host), replacing.edits(settings, member, host)
        _require_ready(context, member)
    ways = settings.leaving_ssh
    old = member or next((node for node, way in ways if old in (str(way), way.host)), old)
    if not member and old not in dict(ways):
        title = f"{name} is already in the cluster and {old} is not: nothing to do."
        return Outcome(Plan(title), (), unseen(context.access.topology), 0.0)
    after = _edited(context, source, edits)
    found = preparation(after, thorough=bool(edits))
    if edits and (published := _published(after, found.site, name)):
        edits |= published
        after = _edited(context, source, edits)
    plan = _outline(after, found, old, name, edits)
    if dry_run:
        return Outcome(plan, (), unseen(after.access.topology), 0.0)
    with after.changing.locked_for_all("replace"):
        if plan.loses and not (confirm and confirm(plan)):
            raise Refused(f"{plan.loses} You did not confirm, so nothing was changed.")
        outcomes, state = run_parts(after.access, _parts(after, found, old, name, edits, confirm))
    if old != name:
        others = {node: way for node, way in after.settings.leaving_ssh if node != old}
        rewrite(source.own, source.with_values(replacing.leaving(others)))
    done = tuple(step for outcome in outcomes for step in outcome.done)
    notes = (*(note for outcome in outcomes for note in outcome.plan.notes), *plan.notes)
    whole = Plan(plan.title, stages(*(each.step for each in done)), notes=(*dict.fromkeys(notes),))
    return Outcome(whole, done, state, time.monotonic() - begun)


def _source(context: Context) -> Source:
    """Raises Usage."""
    if not context.access.topology.swarm:
        raise Usage(
            "All nodes of this cluster are on this machine, so there is no host to replace.",
            next="to rebuild a node: inv recovery --force --node NODE",
        )
    if context.source is None or context.source.path != context.source.own:
        raise Usage("replace must edit the cluster's env file, but no env file is in use.")
    return context.source


def _require_ready(context: Context, old: str) -> None:
    """Raise Refused now for what `apply` would refuse once the file is edited."""
    topology, state = context.access.topology, context.access.whole(patient=True)
    require_a_host(state)
    require_members(state)
    require_no_upgrade(state)
    now = Electorate(topology.nodes, topology.quorum_commit)
    try:
        require_ready(state, now, replace(now, nodes=tuple(n for n in now.nodes if n.name != old)))
    except Refused as refusal:
        refusal.next = refusal.next.removeprefix("revert the node list in the env file, then ")
        raise


def _edited(context: Context, source: Source, edits: Mapping[str, str]) -> Context:
    """Return the cluster as the file will describe it. Raises Refused."""
    if overridden := [name for name in edits if name in source.environ]:
        raise Refused(
            f"replace must change {' and '.join(overridden)} in {source.shown}, but your shell or "
            "SECRETS_COMMAND overrides the file. Remove the override. Nothing was changed."
        )
    return context.with_settings(source.parsed(decoded(source.with_values(edits))))


def _published(context: Context, site: Site, name: str) -> dict[str, str]:
    """If PUBLISH lists the old host's address, put the new host's of the same kind in its place."""
    settings, topology = context.settings, context.access.topology
    index, host = topology.names.index(name), site.of(topology.node(name))
    was = settings.publish[index] if len(settings.publish) > 1 else ANYWHERE
    if not was.replace(".", "").isdecimal() or was == ANYWHERE or was.startswith("127."):
        return {}
    alike = [str(a.ip) for _, a in own_addresses(host) if is_public(a.ip) == is_public(was)]
    inner = swarm_address(site, host, settings.swarm_interface)
    best = [each for each in alike if each == was] or [e for e in alike if e == inner] or alike
    if len(best) != 1:
        raise Refused(
            f"Cannot choose an address to replace {was} in PUBLISH: {name} has "
            f"{' and '.join(best) or 'no address of that kind'}. Nothing was changed.",
            details=(f"In PUBLISH, replace {was} with {name}'s network interface, then retry.",),
        )
    return {"PUBLISH": ",".join((*settings.publish[:index], *best, *settings.publish[index + 1 :]))}


def _outline(
    context: Context, found: Preparation, old: str, name: str, edits: Mapping[str, str]
) -> Plan:
    """Each part is planned only when those before it are done, so most are only named."""
    shown = " ".join(f"{key}={value}" for key, value in edits.items() if key != "LEAVING_SSH")
    titles = (
        f"Copy the image to {name}",
        *[f"Set {shown} in {_source(context).shown}"] * bool(edits),
        f"Create the node {name} from the primary, and apply the env file",
        f"Install the systemd unit on {name}",
        *[f"Remove {old} from the cluster and the Swarm; keep its data"] * (old != name),
    )
    later = (unchecked(title, name, Run(())) for title in titles)
    node = context.located().topology.node(name)
    return Plan(
        f"Replace {old} with {name}" if old != name else f"Rebuild {name} on its reinstalled host",
        stages(*found.plan.stages, *later),
        loses=f"{f'{old} will leave the cluster. ' * bool(edits)}{found.plan.loses}".strip(),
        notes=tuple(replacing.left_to_do(context.settings, old, node)) if old != name else (),
    )


def _parts(
    context: Context,
    found: Preparation,
    old: str,
    name: str,
    edits: Mapping[str, str],
    confirm: Confirm | None,
) -> Iterator[Part]:
    """Yield each part once those before it are done."""
    yield from host_parts(context, found)
    if edits:
        source = _source(context)
        rewrite(source.own, source.with_values(edits))
        context.listener.said(f"{source.shown} now lists {name} instead of {old}.")
    if old != name:
        yield partial(apply, context, dry_run=False, confirm=confirm)
        yield partial(retire, context, old)
    elif _is_blank(context, name):
        yield partial(tend_swarm, context, dry_run=False)
        yield partial(recover, context, name, force=True, dry_run=False, confirm=confirm)
    yield partial(tend_swarm, context, dry_run=False)
    yield partial(units_part, context, found.systems, dry_run=False)


def _is_blank(context: Context, name: str) -> bool:
    state = context.access.whole(patient=True)
    return state.node(name).container is ContainerStatus.MISSING or state.half_replaced(name)
