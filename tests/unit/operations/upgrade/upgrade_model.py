"""A model of nodes with two major versions, and `upgrade` as `Cluster` would run it on them."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from functools import partial

from pgha.messages.errors import PghaError, Unreachable
from pgha.operations.execute import Listener, execute
from pgha.operations.plan import Relay, Run
from pgha.operations.upgrade import forward, rollback
from pgha.protocol.report import Phase, Role, Upgrade, from_json
from pgha.settings.topology import Kind
from pgha.status.state import ContainerStatus
from pgha.status.upgrade import upgrade_progress
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit import simulation
from tests.unit.model import InvariantViolated, Log, Model, SimulatedCrash, VerbFailed, timeline_of

OLD, NEW = 17, 18
VERBS_BLOCKED_DURING_UPGRADE = (
    "serve",
    "follow",
    "copy",
    "rewind",
    "stand_by",
    "fetch",
    "promote",
    "vote",
    "confirm",
)


@dataclass
class Versions:
    """A node's upgrade state, in addition to its ModelNode.

    image, data: the major versions of its image and of its data.
    mark: its upgrade mark.
    old: the WAL of the data that was moved aside, and whether that was a primary's.
    next: the upgraded data that is not in place yet.
    ruined: the new version has run on files that the old data shares.
    """

    image: int = OLD
    data: int = OLD
    mark: Upgrade | None = None
    old: tuple[Log, bool] | None = None
    next: Log | None = None
    ruined: bool = False

    @property
    def held_back(self):
        return self.mark is not None and self.mark.holds_back


class UpgradeModel(Model):
    def __init__(self, *args):
        super().__init__(*args)
        self.of = {name: Versions() for name in self.nodes}
        self.upgrades = 0

    # --- invariants ---

    def _launch(self, node):
        has = self.of[node.name]
        if node.has_data and not node.runs:
            if has.image != has.data:
                raise InvariantViolated(
                    f"{node.name} starts data of {has.data} with programs of {has.image}"
                )
            if has.data == OLD and has.ruined:
                raise InvariantViolated(
                    f"{node.name} starts old data on whose files the new version has run"
                )
            has.ruined |= has.data == NEW and has.old is not None and node.name in has.mark.shared
        super()._launch(node)

    def _start_missing_processes(self, node):
        if not self.of[node.name].held_back:
            super()._start_missing_processes(node)

    def _open_gate(self, node):
        return not self.of[node.name].held_back and super()._open_gate(node)

    def _acknowledge(self, node):
        if node.gate:
            super()._acknowledge(node)

    def _require_primary(self, node, name):
        if self.of[node.name].image != self.of[name].image:
            raise VerbFailed(f"{name} is another cluster's.")
        return super()._require_primary(node, name)

    def _run_verb(self, node, name, args):
        has = self.of[node.name]
        starts = (
            has.mark
            and has.mark.phase is Phase.SWITCHED
            and name in VERBS_BLOCKED_DURING_UPGRADE[:3]
        )
        if name in VERBS_BLOCKED_DURING_UPGRADE and has.held_back and not starts:
            raise VerbFailed(f"{node.name}: the upgrade is not finished.")
        super()._run_verb(node, name, args)

    def _verb_copy(self, node, args):
        has = self.of[node.name]
        for _ in super()._verb_copy(node, args):
            yield
        has.data, has.ruined = has.image, has.ruined and has.image == NEW

    def _report(self, node):
        has, mark = self.of[node.name], self._with_outcome(node)
        there = node.kind is Kind.DATA and (
            has.old is not None or (node.has_data and has.data == OLD)
        )
        mark = mark and replace(mark, kept=there and not mark.spoiled)
        major = has.data if node.has_data else has.image * node.up
        return replace(super()._report(node), upgrade=mark, major=major)

    # --- hosts ---

    def act(self, step, state):
        if not isinstance(step.action, Run | Relay):
            return super().act(step, state)
        self.tick()
        node = self.nodes[step.node]
        for name, command in step.placed(state):
            if not self.nodes[name].reachable:
                raise Unreachable(f"{name} does not answer.")
            self._on_host(self.nodes[name], command.words)
            if self._interruption_point(node):
                self.cut_at = None
                raise SimulatedCrash
        return None

    def _on_host(self, node, words):
        own = self.topology.node(node.name).container in words
        if "pgha-node" in words:
            if "exec" in words and not node.up:
                raise Unreachable(f"{node.name} does not run.")
            name, *pairs = words[words.index("pgha-node") + 1 :]
            self._run_verb(node, name, dict(pair.split("=", 1) for pair in pairs))
        elif own and words[2] in ("rm", "rename"):
            self.remove(node.name)
        elif own and words[2] == "create":
            self.of[node.name].image = OLD if "earlier" in words[-1] else NEW
            self._docker(words)
        elif own and words[2] in ("start", "stop"):
            self._docker(words)

    # --- verbs, as pgha/node/upgrade implements them ---

    def _require_phase(self, node, *phases):
        mark = self.of[node.name].mark
        if mark is None or mark.phase not in phases:
            raise VerbFailed(f"{node.name}'s upgrade is not {phases}.")
        return mark

    def _with_outcome(self, node):
        mark = self.of[node.name].mark
        if mark is None or mark.phase in (Phase.BACK, Phase.RETURNED):
            return mark
        served = mark.phase is not Phase.STOPPED and node.assignment.term > mark.term
        served = served and "nothing is spoiled" not in self.mutations
        return replace(mark, served=served, spoiled=served and node.name in mark.shared)

    def _verb_upgrade_stop(self, node, args):
        self.of[node.name].mark = from_json(json.loads(args["mark"]), Upgrade)
        yield
        yield from self._verb_halt(node, {"services": "all"})

    def _verb_upgrade_convert(self, node, args):
        mark = self._require_phase(node, Phase.STOPPED)
        self._append_entry(node)  # pg_upgrade starts the old server
        yield
        self.of[node.name].next = (*node.log, (mark.term + 1, self._next_entry_number()))

    def _verb_upgrade_pack(self, node, args):
        yield

    def _verb_upgrade_unpack(self, node, args):
        yield
        self.of[node.name].next = self.of[self._require_phase(node, Phase.STOPPED).primary].next

    def _verb_upgrade_swap(self, node, args):
        has = self.of[node.name]
        has.mark = replace(self._require_phase(node, Phase.STOPPED), phase=Phase.SWITCHED)
        yield
        has.old, node.has_data = (node.log, node.was_primary), False
        node.replace_wal(())
        yield
        if has.next is not None:
            node.replace_wal(has.next)
            has.data, node.has_data, node.was_primary = NEW, True, True
            node.standby_signal = node.name != has.mark.primary
        yield
        self._assign(node, Role.FENCED, None)

    def _assign(self, node, role, upstream):
        role = Role.WITNESS if node.kind is Kind.WITNESS else role
        node.gate, node.conf_upstream = False, upstream
        node.change(role=role, upstream=upstream, stopped=False, position=None)

    def _advance(self, node, phase):
        mark = self._require_phase(node, Phase.SWITCHED, Phase.OPEN, Phase.DONE)
        yield
        self.of[node.name].mark = replace(mark, phase=phase, opened=True)

    def _verb_upgrade_open(self, node, args):
        return self._advance(node, Phase.OPEN)

    def _verb_upgrade_done(self, node, args):
        return self._advance(node, Phase.DONE)

    def _verb_upgrade_analyze(self, node, args):
        yield

    _verb_upgrade_tidy = _verb_upgrade_analyze

    def _begin_rollback(self, node, args):
        asked, mark = from_json(json.loads(args["mark"]), Upgrade), self._with_outcome(node)
        if mark.phase not in (Phase.BACK, Phase.RETURNED):
            if mark.opened and not asked.opened and node.name == mark.primary:
                raise VerbFailed("It has let clients in meanwhile.")
            self.of[node.name].mark = replace(mark, phase=Phase.BACK, opened=asked.opened)
        return self.of[node.name].mark

    def _verb_upgrade_back(self, node, args):
        self._begin_rollback(node, args)
        yield
        yield from self._verb_halt(node, {"services": "all"})

    def _verb_upgrade_undo(self, node, args):
        has, mark = self.of[node.name], self._begin_rollback(node, args)
        if mark.phase is Phase.RETURNED:
            return
        yield
        if has.old is not None:
            node.has_data, has.data = False, OLD
            node.replace_wal(())
            yield
            if not mark.spoiled:
                node.replace_wal(has.old[0])
                node.has_data, node.was_primary = node.kind is Kind.DATA, has.old[1]
                node.standby_signal, node.clean = not node.was_primary, True
        has.old = has.next = None
        yield
        if node.assignment.term > mark.term:
            self._assign(node, Role.FENCED, None)
        elif node.name == mark.primary:
            self._assign(node, Role.PRIMARY, None)
        else:
            self._assign(node, Role.STANDBY, mark.primary)
        yield
        has.mark = replace(mark, phase=Phase.RETURNED)

    def _verb_upgrade_pledge(self, node, args):
        self._require_phase(node, Phase.RETURNED)
        yield
        self._assign(node, Role.FENCED, None)
        node.change(term=int(args["term"]), voted_for=args["heir"])

    def _verb_upgrade_lead(self, node, args):
        self._require_phase(node, Phase.RETURNED)
        term = int(args["term"])
        assert term > timeline_of(node.log)
        node.append(((term, self._next_entry_number()),))
        node.was_primary, node.standby_signal = True, False
        yield
        node.change(role=Role.PRIMARY, led=term)

    def _verb_upgrade_release(self, node, args):
        self._require_phase(node, Phase.RETURNED)
        node.change(doors=True)
        yield
        self.of[node.name].mark = None


# --- the command ---


def run_operation(model, operation, *, agrees=False):
    """Plan and execute an operation while the agents are held, and return its plan."""
    with model.held():
        state = model.whole()
        plan = operation(state)
        if plan.loses:
            if not agrees:
                raise InvariantViolated(f"it asks: {plan.loses}")
            model.acknowledged -= {
                each for each in model.acknowledged if each not in pre_upgrade_writes(model)
            }
        execute(plan, state, model, Listener())
    return plan


def pre_upgrade_writes(model):
    """Return the writes that the old data contains."""
    return {entry for has in model.of.values() if has.old for entry in has.old[0]}


def run_until_done(model, operation, **how):
    for _ in range(20):
        if not run_operation(model, operation, **how).stages:
            return
    raise InvariantViolated(f"the turns do not end:\n{simulation.describe(model)}")


def go_back(model, provision, **how):
    if progress := upgrade_progress(model.whole()):
        run_until_done(
            model,
            partial(rollback.plan_rollback, provision=provision, stamp=progress.mark.stamp),
            **how,
        )


def finish(model, provision):
    run_until_done(model, partial(forward.plan_continuation, provision=provision))
    run_operation(model, forward.clean_up)
    run_operation(model, forward.plan_completion)


def upgrade(model, provision, *, by_dump=False):
    """Run `upgrade` on the model.

    Raises PghaError, or Cut if it is interrupted.
    """
    progress = upgrade_progress(model.whole())
    if progress and not progress.must_roll_back:
        return finish(model, provision)
    go_back(model, provision)
    simulation.settle(model)
    model.upgrades += 1
    mark = forward.new_upgrade_mark(
        model.whole(), f"2026{model.upgrades:04}", OLD, NEW, by_dump=by_dump
    )
    try:
        run_operation(model, partial(forward.plan_switch, provision=provision, mark=mark))
    except PghaError:
        progress = upgrade_progress(model.whole())
        if progress is None or progress.must_roll_back:
            go_back(model, provision)
            raise
    return finish(model, provision)


def follow_the_advice(model, provision, **how):
    """Run the commands that `status` and errors suggest, until the cluster is healthy."""
    told = []
    for _ in range(12):
        simulation.settle(model)
        verdict, problems = assess_cluster(model.whole(rest=False))
        if verdict is Verdict.HEALTHY:
            return told
        progress = upgrade_progress(model.whole())
        advice = progress.remedy if progress and progress.blocks_nodes else problems[0].remedy
        told.append(advice)
        try:
            if advice == "inv upgrade":
                upgrade(model, provision)
            elif advice == "inv upgrade --back":
                go_back(model, provision, **how)
            else:
                result = simulation.run(model, simulation.parse(advice))
                told.append(result.message)
                if result.ending != simulation.DONE and (then := simulation.parse(result.next)):
                    told.append(simulation.run(model, then).message)
        except PghaError as error:
            told.append(error.message)
    raise InvariantViolated(f"the advice leads nowhere: {told}\n{simulation.describe(model)}")


def version(model):
    """Return the major version that all nodes run, asserting that it is the same."""
    assert all(node.container is ContainerStatus.RUNNING for node in model.nodes.values())
    (only,) = {has.image for has in model.of.values()}
    return only
