"""The types Step and Plan, which describe the commands to run.

Nothing is run here.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from pgha.commands.base import Command, Secret
from pgha.commands.lsn import format_lsn
from pgha.limits import COMPOSE_HTTP_TIMEOUT_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed
from pgha.operations.change import Change
from pgha.operations.conditions import Condition, always_true, container_runs
from pgha.operations.effects import Effect, Impact
from pgha.protocol.calls import Operation
from pgha.protocol.verbs import GROW_WITH_DATA, Promote, UpgradeStop
from pgha.status.state import ClusterState, NodeState


@dataclass(frozen=True)
class PositionOf:
    """A verb's LSN argument that is resolved only when the step runs.

    It is the highest end of WAL that any of `nodes` reports. A witness that has kept no WAL yet
    reports none.

    skipped: how many of the highest ends do not count.
    """

    nodes: tuple[str, ...]
    skipped: int = 0

    def resolve(self, state: ClusterState) -> str | None:
        positions = [_known_position(state.node(name)) for name in self.nodes]
        known = sorted(p for p in positions if p is not None)
        # An unknown position might be the highest, so it uses up one of the skipped places.
        skipped = max(0, self.skipped - positions.count(None))
        return format_lsn(known[-1 - skipped]) if known else None

    @property
    def words(self) -> str:
        """The placeholder that a dry run shows instead of the LSN."""
        return f"<the last LSN of {' and '.join(self.nodes)}>"


def _known_position(node: NodeState) -> int | None:
    """Return the node's position, or that of its vote if PostgreSQL accepts no connections."""
    if node.position is None and node.report is not None and node.postgres is not None:
        return node.report.assignment.position
    return node.position


Argument = str | int | PositionOf


@dataclass(frozen=True)
class Verb:
    """A verb call, as built by `verb`.

    It runs in the container of the step's node.
    name: the verb's name.
    args: the arguments on the command line.
    secrets: further arguments, which are sent on standard input.
    timeout_s: how long the call may take; the node aborts the verb before that.
    patient: the time limits count only the time without progress, here and on the node.
    """

    name: str
    args: tuple[tuple[str, Argument], ...] = ()
    secrets: Mapping[str, Secret] | None = None
    timeout_s: float = 60.0
    patient: bool = False

    def command(self, state: ClusterState | None = None) -> Command:
        """Return the command line, with the arguments resolved from `state`."""
        words = tuple(f"{key}={value}" for key, value in self.known_args(state))
        stdin = None
        if self.secrets:
            stdin = Secret(json.dumps({k: v.reveal() for k, v in self.secrets.items()}))
        return Command(("pgha-node", self.name, *words), stdin, "postgres")

    def known_args(self, state: ClusterState | None) -> tuple[tuple[str, str], ...]:
        """Return the arguments as the node gets them; without a state, an LSN is a placeholder.

        Raises Failed if the state is missing a value that the step needs: nothing is guessed.
        """
        return tuple((key, _resolve_argument(value, state)) for key, value in self.args)


def verb(call: Operation, timeout_s: float = 60.0) -> Verb:
    patient = isinstance(call, GROW_WITH_DATA)
    return Verb(call.verb, tuple(call.args.items()), call.secrets or None, timeout_s, patient)


def urgent(step: Step) -> Step:
    """Return the step with fixed time limits, because waiting costs more than giving up."""
    action = step.action
    return (
        replace(step, action=replace(action, patient=False)) if isinstance(action, Verb) else step
    )


def verb_at(call: Promote | UpgradeStop, lsn: PositionOf | None, timeout_s: float) -> Verb:
    """Return `verb(call)` with an `lsn` that is observed when the step runs."""
    action = verb(call, timeout_s)
    return replace(action, args=(*action.args, ("lsn", lsn))) if lsn else action


def _resolve_argument(value: Argument, state: ClusterState | None) -> str:
    if not isinstance(value, PositionOf):
        return str(value)
    if state is None:
        return value.words
    resolved = value.resolve(state)
    if resolved is None:
        raise Failed(f"Cannot read {value.words[1:-1]}, which this step needs.", next=inv("status"))
    return resolved


@dataclass(frozen=True)
class Run:
    """An action that runs commands in sequence on the Docker host of the step's node.

    commands: the commands.
    each_s: the time limit of each command. None means COMPOSE_HTTP_TIMEOUT, which `Plan.within`
        fills in.
    again_s: how long a failing command is retried; it must be safe to run twice.
    hidden: the output is secret, and is never shown.
    restarts: the commands start the node's container, so connections to the previous one are dead.
    answers: the last command is a verb in a helper container, whose reply explains a failure.
    fails: the error message for a failing command whose own output would not help the user.
    insists: retry for all of `again_s`, even if the host's Swarm looks healthy.
    """

    commands: tuple[Command, ...]
    each_s: float | None = None
    again_s: float = 0.0
    hidden: bool = False
    restarts: bool = False
    answers: bool = False
    fails: str = ""
    insists: bool = False

    @property
    def command_s(self) -> float:
        return COMPOSE_HTTP_TIMEOUT_S if self.each_s is None else self.each_s

    @property
    def timeout_s(self) -> float:
        """The time limit for all commands together."""
        return len(self.commands) * self.command_s + self.again_s


@dataclass(frozen=True)
class Relay:
    """An action that feeds one host's command output to a command on the step's host.

    source: the node on whose host `ask` runs.
    ask: the command whose output, kept secret, is the input of `command`.
    command: the command that runs on the Docker host of the step's node.
    each_s, again_s: as in Run.
    """

    source: str
    ask: Command
    command: Command
    each_s: float
    again_s: float = 0.0

    @property
    def command_s(self) -> float:
        return self.each_s

    @property
    def timeout_s(self) -> float:
        """The time limit for both commands together."""
        return 2 * self.each_s + self.again_s


Action = Verb | Run | Relay


@dataclass(frozen=True)
class Step:
    """One action on one node, with its precondition and postcondition.

    title: what the step does, as shown to the user.
    node: the node in whose container, or on whose host, the action runs.
    needs: the condition that must hold before the action.
    action: the verb call or the commands.
    ensures: the condition that must hold after the action.
    timeout_s: how long `ensures` may take to become true once the action is done.
    if_needed: skip the action if `ensures` already holds.
    may_fail: if the step fails, skip the node's other steps with `may_fail`, continue with all
        others, and report the failure at the end.
    """

    title: str
    node: str
    needs: Condition
    action: Action
    ensures: Condition
    timeout_s: float = 30.0
    if_needed: bool = False
    may_fail: bool = False

    def commands(self, state: ClusterState | None = None) -> tuple[Command, ...]:
        """Return the commands that the step runs.

        state: the cluster state from which LSN arguments are resolved. With None they are
            placeholders.

        Raises Failed if `state` is missing an LSN that the step needs.
        """
        return tuple(command for _, command in self.placed(state))

    def placed(self, state: ClusterState | None = None) -> tuple[tuple[str, Command], ...]:
        """Return (node name, command) pairs; a command runs in that node's container or host.

        state: the cluster state from which LSN arguments are resolved. With None they are
            placeholders.

        Raises Failed if `state` is missing an LSN that the step needs.
        """
        action = self.action
        if isinstance(action, Verb):
            return ((self.node, action.command(state)),)
        if isinstance(action, Relay):
            fed = replace(action.command, stdin=Secret(""))
            return (action.source, action.ask), (self.node, fed)
        return tuple((self.node, command) for command in action.commands)


def unchecked_step(title: str, node: str, action: Action) -> Step:
    """Return a step without conditions: only the action's result shows that it succeeded."""
    return Step(title, node, always_true(), action, always_true())


def part_step(title: str, state: ClusterState) -> Step:
    """Return a step that stands for a part of a long command, which is planned when it begins."""
    return unchecked_step(title, state.topology.home, Run(()))


def step_on_running_node(
    title: str, node: str, action: Action, ensures: Condition | None = None
) -> Step:
    """Return a step that needs the node's container running, and by default ensures the same."""
    return Step(title, node, container_runs(node), action, ensures or container_runs(node))


Stage = tuple[Step, ...]


@dataclass(frozen=True)
class Shortfall:
    """A part of a command's own job that its plan cannot do.

    message: what is left undone, and why.
    next: the command to run next.
    """

    message: str
    next: str


@dataclass(frozen=True)
class Plan:
    """The steps of an operation, grouped into stages.

    title: what the plan does or, if it has no steps, why there is nothing to do.
    stages: the stages, which run in order. The steps of one stage run concurrently.
    loses: what may be lost. If it is not empty, an operator is asked first.
    notes: sentences for the user to read before or afterwards.
    changes: for `apply`, the differences that it applies; None for all other commands.
    to_type: the text that the operator must type to confirm; with "", a yes is enough.
    impact: the kind of operation, or None if it preserves all of the databases' contents.
    effects: what that impact means for the current contents.
    shortfalls: what the steps leave undone of the command's own job. The command then fails.
    """

    title: str
    stages: tuple[Stage, ...] = ()
    loses: str = ""
    notes: tuple[str, ...] = ()
    changes: tuple[Change, ...] | None = None
    to_type: str = ""
    impact: Impact | None = None
    effects: tuple[Effect, ...] = ()
    shortfalls: tuple[Shortfall, ...] = ()

    @property
    def steps(self) -> Iterator[Step]:
        """The steps of all stages, in order."""
        return (step for stage in self.stages for step in stage)

    @property
    def titles(self) -> tuple[str, ...]:
        """The titles of all steps, in order."""
        return tuple(step.title for step in self.steps)

    def within(self, docker_s: float) -> Plan:
        """Return a copy of the plan with a time limit for each Docker command that has none.

        docker_s: the limit, in seconds.
        """

        def limited(step: Step) -> Step:
            if not isinstance(step.action, Run) or step.action.each_s is not None:
                return step
            return replace(step, action=replace(step.action, each_s=docker_s))

        return replace(self, stages=tuple(tuple(map(limited, stage)) for stage in self.stages))


def stages(*items: Step | Stage | None) -> tuple[Stage, ...]:
    """Return stages in order, a single step becoming its own; drop None and empty stages."""
    made = tuple((item,) if isinstance(item, Step) else item for item in items if item is not None)
    return tuple(stage for stage in made if stage)
