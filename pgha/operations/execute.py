"""Runs a Plan: checks each step's precondition, runs its action, and verifies its result.

This module decides nothing: the Plan says what to do, and the World reports what is true. The same
code runs against real nodes (`pgha.cluster.world`) and against the model in the unit tests.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

from pgha.limits import DATA_S, FRESH_S, PRECONDITION_S, UNKNOWN_ROLE_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.messages.shown import format_seconds
from pgha.operations.conditions import Condition
from pgha.operations.plan import Plan, Stage, Step, Verb
from pgha.settings.topology import Topology
from pgha.status.connectivity import may_still_respond
from pgha.status.state import ClusterState, ContainerStatus, NodeState


class World(Protocol):
    """The cluster as `execute` observes and changes it: real nodes, or a model in tests."""

    def observe(self, names: tuple[str, ...] | None = None) -> tuple[NodeState, ...]:
        """Return fresh states of the named nodes, or of all nodes if `names` is None."""

    def act(self, step: Step, state: ClusterState) -> NodeState | None:
        """Run the step's action, and return the node's new state if the action reports it.

        Raises PghaError if the action failed or was refused.
        """

    def at_once(
        self, jobs: Mapping[str, Callable[[], NodeState | None]], *, timeout_s: float
    ) -> dict[str, NodeState | PghaError | None]:
        """Run the jobs concurrently, and return each one's result or the PghaError it raised."""

    def now(self) -> float:
        """Return the time of a monotonic clock, in seconds."""

    def pause(self) -> None:
        """Wait briefly before an awaited condition is observed again."""


@dataclass(frozen=True)
class StepDone:
    """A step that was carried out.

    Its result was verified, unless another step of its stage failed first.

    step: the step.
    seconds: the time from the start of its stage until it was done.
    """

    step: Step
    seconds: float


@dataclass(frozen=True)
class Outcome:
    """The result of running a Plan.

    plan: the plan that was run.
    done: the steps that were carried out, in order.
    state: the cluster's state as last observed.
    seconds: how long the plan took.
    """

    plan: Plan
    done: tuple[StepDone, ...]
    state: ClusterState
    seconds: float

    def __str__(self) -> str:
        title = self.plan.title.removesuffix(".")
        return f"{title}: done in {format_seconds(self.seconds)}." if self.done else f"{title}."


def combine_outcomes(first: Outcome, then: Outcome) -> Outcome:
    """Combine the outcomes of two plans that one command ran in sequence."""
    changes = (*(first.plan.changes or ()), *(then.plan.changes or ()))
    plan = Plan(
        first.plan.title,
        (*first.plan.stages, *then.plan.stages),
        notes=(*first.plan.notes, *then.plan.notes),
        changes=changes,
        effects=tuple(dict.fromkeys((*first.plan.effects, *then.plan.effects))),
    )
    return Outcome(plan, (*first.done, *then.done), then.state, first.seconds + then.seconds)


def with_notes(outcome: Outcome, *notes: str) -> Outcome:
    """Return the outcome with its plan's notes replaced by `notes`."""
    return replace(outcome, plan=replace(outcome.plan, notes=notes))


def require_complete(outcome: Outcome, *, dry_run: bool) -> Outcome:
    """Return the outcome, unless its plan has left a part of the command's job undone.

    A dry run that has steps to show is returned, since its notes name that part.
    Raises Failed, or Refused if nothing was done.
    """
    plan = outcome.plan
    if not plan.shortfalls or (dry_run and plan.stages):
        return outcome
    first, *others = plan.shortfalls
    notes = (n for n in plan.notes if not any(each.message in n for each in plan.shortfalls))
    details = (*(f"{each.message} Next: {each.next}" for each in others), *notes)
    with after_steps(outcome.done):
        raise Refused(first.message, next=first.next, details=details, unchanged=True)


def unobserved_state(topology: Topology) -> ClusterState:
    """Return a state with all nodes unknown, for a plan that concerns only the hosts."""
    nodes = (NodeState(n.name, n.kind, n.host, ContainerStatus.UNKNOWN) for n in topology.nodes)
    return ClusterState(topology, tuple(nodes))


class Listener:
    """Receives progress events while a plan runs.

    Subclass it and override the methods that you need; the base class prints nothing. The console's
    listener draws the progress display.
    """

    def planned(self, plan: Plan) -> None:
        """Handle the start of a plan.

        plan: the plan that is about to run.
        """

    def announce(self, plan: Plan) -> None:
        """Handle a plan that has `effects`, before any of its steps has run.

        By default, pass each effect's message to `said`. An override may raise Refused to prevent
        the plan.

        plan: the plan with the effects.
        """
        for effect in plan.effects:
            self.said(effect.message)

    def started(self, step: Step) -> None:
        """Handle the start of a step.

        step: the step, whose precondition holds and whose action is about to begin.
        """

    def finished(self, done: StepDone) -> None:
        """Handle the completion of a step.

        done: the step and its duration.
        """

    def failed(self, step: Step) -> None:
        """Handle the failure of a step with `may_fail`; the plan continues without its node.

        step: the step that failed.
        """

    def said(self, line: str) -> None:
        """Handle a line of progress output, such as from an image build.

        line: the text of the line.
        """

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        """Handle the progress of a data transfer, such as an image, a backup or a dump.

        name: the label of the transfer, usually the name of the node.
        sent_bytes: how much has been transferred so far.
        total_bytes: the total size, or None if that is not known yet.
        """


def execute(plan: Plan, state: ClusterState, world: World, listener: Listener) -> Outcome:
    """Run all stages of `plan`, beginning from the freshly observed `state`.

    Raises Failed with the completed steps, the plan's notes if any action was begun, and a next
    command. Running the same command again plans the remaining steps. The error of a step with
    `may_fail` is raised at the end of the plan.
    """
    begun, progress = world.now(), _PlanProgress(listener)
    listener.planned(plan)
    try:
        for stage in plan.stages:
            due = progress.without_failed_nodes(stage)
            state = _refresh_state(state, world, due)
            state = _run_stage(due, state, world, listener, progress)
        progress.raise_first()
    except PghaError as error:
        progress.add_context(plan, error)
        error.next = error.next or inv("status")
        raise
    return Outcome(plan, tuple(progress.done), state, world.now() - begun)


class _PlanProgress:
    """The progress of a running plan, and the failures of its steps with `may_fail`.

    acted: whether any action was begun.
    done: the completed steps.
    """

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._failed_nodes: set[str] = set()
        self._failures: list[PghaError] = []
        self.acted = False
        self.done: list[StepDone] = []

    def without_failed_nodes(self, stage: Stage) -> Stage:
        """Return the stage without the `may_fail` steps of nodes that have already failed."""
        return tuple(s for s in stage if not (s.may_fail and s.node in self._failed_nodes))

    def finish(self, steps: Iterable[Step], seconds: float) -> None:
        """Record the steps as completed, and notify the listener."""
        for step in steps:
            self.done.append(StepDone(step, seconds))
            self._listener.finished(self.done[-1])

    def fail(self, step: Step, error: PghaError) -> None:
        """Record a step's error, or raise it if the step does not have `may_fail`."""
        if not step.may_fail:
            raise error
        self._failed_nodes.add(step.node)
        self._failures.append(error)
        self._listener.failed(step)

    def raise_first(self) -> None:
        for error in self._failures:
            raise error

    def add_context(self, plan: Plan, error: PghaError) -> None:
        """Add the plan's other failures, completed steps and notes to the error that ended it."""
        error.details += tuple(other.message for other in self._failures if other is not error)
        error.add_done(item.step.title for item in self.done)
        error.details += plan.notes if self.acted else ()


@contextmanager
def after_steps(done: Sequence[StepDone]) -> Iterator[None]:
    """Add the steps `done` by a command's earlier plans to any error raised in the block.

    Raises Failed instead of Refused, whose exit code promises that nothing was changed.
    """
    try:
        yield
    except PghaError as error:
        if not done:
            raise
        error.add_done((item.step.title for item in done), first=True)
        if isinstance(error, Refused):
            raise Failed(error.message, next=error.next, details=error.details) from error
        raise


def _refresh_state(state: ClusterState, world: World, stage: Stage) -> ClusterState:
    """Return the state with the nodes of the stage's preconditions observed again, if stale."""
    names = dict.fromkeys(name for step in stage for name in step.needs.nodes)
    stale = tuple(n for n in names if world.now() - state.node(n).seen_at > FRESH_S)
    return state.with_nodes(*world.observe(stale)) if stale else state


def _run_stage(
    stage: Stage, state: ClusterState, world: World, listener: Listener, progress: _PlanProgress
) -> ClusterState:
    for step in stage:
        state = _wait_for_precondition(step.needs, state, world)
        if not step.needs.holds(state):
            words = (
                f'Cannot run the step "{step.title}" unless '
                f"{step.needs.words}.{_timeout_explanation(step, state)}"
            )
            progress.fail(step, Failed(words, details=_describe_last_states(step.needs, state)))
    stage = progress.without_failed_nodes(stage)
    begun = world.now()
    due = tuple(s for s in stage if not (s.if_needed and s.ensures.holds(state)))
    for step in stage:
        listener.started(step)
    progress.acted = progress.acted or bool(due)
    answers = _run_actions(due, state, world)
    errors = {title: a for title, a in answers.items() if isinstance(a, PghaError)}
    state = state.with_nodes(*(a for a in answers.values() if isinstance(a, NodeState)))
    # A host command returns no node state, so observe its nodes again. The old state could satisfy
    # the postcondition by mistake: a restarted node was streaming before its restart too.
    silent = (step for step in due if answers.get(step.title) is None)
    to_observe = tuple(dict.fromkeys(name for step in silent for name in step.ensures.nodes))
    state = state.with_nodes(*world.observe(to_observe)) if to_observe else state
    carried = tuple(step for step in stage if step.title not in errors)
    fatal = [errors[s.title] for s in stage if s.title in errors and not s.may_fail]
    for step, error in ((s, errors[s.title]) for s in stage if s.title in errors):
        error.failed_on = step.node
        if error.message.startswith(f"{step.node}: "):  # A node's error does not name the step.
            error.message = f'Step "{step.title}" failed on {error.message}'
        if step.may_fail:
            progress.fail(step, error)
    if fatal:
        progress.finish(carried, world.now() - begun)
        fatal[0].details += tuple(other.message for other in fatal[1:])
        raise fatal[0]
    return _verify_steps(carried, state, world, progress, begun)


def _wait_for_precondition(needs: Condition, state: ClusterState, world: World) -> ClusterState:
    """Wait until a precondition holds or time runs out, and return the last observed state.

    A follower that has just lost its WAL stream reconnects within moments. The wait is longer for a
    node that has sent no report.
    """
    begun = world.now()
    while not needs.holds(state):
        unreported = any(may_still_respond(state, name) for name in needs.nodes)
        if world.now() - begun > (UNKNOWN_ROLE_S if unreported else PRECONDITION_S):
            break
        world.pause()
        state = _observe_again(needs.nodes or None, state, world)
    return state


def _observe_again(
    names: tuple[str, ...] | None, state: ClusterState, world: World
) -> ClusterState:
    """Observe the named nodes again, or all nodes if one timed out.

    Only the other nodes can tell whether a node that timed out is alive.
    """
    timed_out = any(state.node(name).late for name in names or ())
    return state.with_nodes(*world.observe(None if timed_out else names))


def _timeout_explanation(step: Step, state: ClusterState) -> str:
    late = [name for name in step.needs.nodes if may_still_respond(state, name)]
    return f" {' and '.join(late)} did not respond in time." if late else ""


def _verify_steps(
    steps: Stage, state: ClusterState, world: World, progress: _PlanProgress, begun: float
) -> ClusterState:
    """Wait for the postcondition of each step.

    `begun` is when their actions started.
    """
    for number, step in enumerate(steps, 1):
        try:
            state = _wait_for_postcondition(step, state, world)
        except PghaError as error:
            error.failed_on = step.node
            if not step.may_fail:
                progress.finish(steps[number:], world.now() - begun)
            progress.fail(step, error)
        else:
            progress.finish((step,), world.now() - begun)
    return state


def _run_actions(
    stage: Stage, state: ClusterState, world: World
) -> Mapping[str, NodeState | PghaError | None]:
    """Run the stage's actions, and return each one's result or error by the step's title."""
    if len(stage) > 1:
        jobs = {step.title: partial(world.act, step, state) for step in stage}
        return world.at_once(jobs, timeout_s=_stage_timeout_s(stage))
    try:
        return {step.title: world.act(step, state) for step in stage}
    except PghaError as error:
        return {stage[0].title: error}


def _stage_timeout_s(stage: Stage) -> float:
    """Return the stage's time limit.

    A node runs one verb at a time, so its steps add up.
    """
    limits: dict[str, float] = {}
    for step in stage:
        patient = isinstance(step.action, Verb) and step.action.patient
        limit_s = DATA_S if patient else step.action.timeout_s
        limits[step.node] = limits.get(step.node, 0.0) + limit_s
    return max(limits.values()) + 5.0


def _wait_for_postcondition(step: Step, state: ClusterState, world: World) -> ClusterState:
    """Observe until the step's postcondition holds, and return that state.

    The wait is longer for a node that has sent no report, and is extended as long as there is
    progress. Raises Failed with the last observed state (rule 6 in docs/reference/guarantees.md).
    """
    begun, furthest, since = world.now(), step.ensures.progress(state), ""
    while not step.ensures.holds(state):
        if (come_to := step.ensures.progress(state)) > furthest:
            begun, furthest, since = world.now(), come_to, " without progress"
        limit_s = step.timeout_s
        if any(may_still_respond(state, name) for name in step.ensures.nodes):
            limit_s = max(limit_s, UNKNOWN_ROLE_S)
        over, spent_s = step.ensures.hopeless(state), world.now() - begun
        if over or spent_s > limit_s:
            after_s = spent_s if over else limit_s
            raise Failed(
                f'"{step.title}" ran, but after {after_s:.0f} s{since} pgha could not confirm that '
                f"{step.ensures.words}.",
                next=inv("status"),
                details=_describe_last_states(step.ensures, state),
            )
        world.pause()
        state = _observe_again(step.ensures.nodes, state, world)
    return state


def _describe_last_states(condition: Condition, state: ClusterState) -> tuple[str, ...]:
    lines = []
    for name in condition.nodes:
        node = state.node(name)
        why = f": {node.error}" if node.error else "."
        lines.append(f"{name} was last seen as {node.role.value}{why}")
    return tuple(lines)


class CountingListener(Listener):
    """A listener that counts the started and completed steps, and forwards the events.

    guard: called before each step; it raises if no further step may begin.
    """

    def __init__(self, listener: Listener, guard: Callable[[], None] = lambda: None) -> None:
        self._listener = listener
        self._guard = guard
        self._begun = 0
        self._done = 0

    @property
    def untouched(self) -> bool:
        """True if no step was completed, and at most one was started.

        If several steps started together, one may have succeeded while another failed.
        """
        return self._done == 0 and self._begun <= 1

    def planned(self, plan: Plan) -> None:
        self._listener.planned(plan)

    def started(self, step: Step) -> None:
        self._guard()
        self._begun += 1
        self._listener.started(step)

    def finished(self, done: StepDone) -> None:
        self._done += 1
        self._listener.finished(done)

    def failed(self, step: Step) -> None:
        self._listener.failed(step)

    def said(self, line: str) -> None:
        self._listener.said(line)

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        self._listener.moved(name, sent_bytes, total_bytes)
