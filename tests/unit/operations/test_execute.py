"""`execute` runs exactly what a plan says, tested against a world that records the calls."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

import pytest

from pgha.limits import FRESH_S, PRECONDITION_S, UNKNOWN_ROLE_S
from pgha.messages.errors import Failed, PghaError, Refused, Unreachable, Usage
from pgha.operations.conditions import Condition, always_true, has_role
from pgha.operations.execute import Listener, StepDone, after_steps, execute
from pgha.operations.failover.switchover import failover
from pgha.operations.plan import Plan, Step, stages, verb
from pgha.protocol import verbs
from pgha.protocol.report import Role
from pgha.status.state import ClusterState, NodeState
from tests.unit.builders import (
    cluster,
    hung,
    primary,
    standby,
    two_and_a_witness,
    unknown,
    with_agents,
    witness,
)
from tests.unit.model import Model

HEALTHY = cluster(primary("node-0"), standby("node-1"), witness("node-2"))


class FakeWorld:
    """A World whose observations all come from `seen`, and which logs every call."""

    def __init__(self, seen: ClusterState, *, becomes_true_after: int = 0) -> None:
        self.seen = seen
        self.log: list[str] = []
        self.errors: dict[str, PghaError] = {}
        self.clock = 0.0
        self.pauses_left = becomes_true_after
        self.limit_s = 0.0

    def observe(self, names: tuple[str, ...] | None = None) -> tuple[NodeState, ...]:
        self.log.append(f"observe {','.join(names or ('all',))}")
        nodes = self.seen.nodes if names is None else [self.seen.node(n) for n in names]
        return tuple(replace(n, seen_at=self.clock) for n in nodes)

    def act(self, step: Step, state: ClusterState) -> NodeState | None:
        self.log.append(f"do {step.title}")
        if step.title in self.errors:
            raise self.errors[step.title]
        return None

    def at_once(
        self, jobs: Mapping[str, Callable[[], NodeState | None]], *, timeout_s: float
    ) -> dict[str, NodeState | PghaError | None]:
        self.limit_s = timeout_s
        answers: dict[str, NodeState | PghaError | None] = {}
        for title, job in jobs.items():
            try:
                answers[title] = job()
            except PghaError as error:
                answers[title] = error
        return answers

    def now(self) -> float:
        return self.clock

    def pause(self) -> None:
        self.clock += 1.0
        self.pauses_left -= 1


def step(
    title: str,
    *,
    needs: Condition | None = None,
    ensures: Condition | None = None,
    if_needed: bool = False,
    node: str = "node-0",
    may_fail: bool = False,
) -> Step:
    return Step(
        title,
        node,
        needs or always_true(),
        verb(verbs.Probe()),
        ensures or always_true(),
        timeout_s=5.0,
        if_needed=if_needed,
        may_fail=may_fail,
    )


class Recorder(Listener):
    """A listener that records the finished and the failed steps."""

    def __init__(self) -> None:
        self.finished_ones: list[str] = []
        self.failed_ones: list[str] = []

    def finished(self, done: StepDone) -> None:
        self.finished_ones.append(done.step.title)

    def failed(self, step: Step) -> None:
        self.failed_ones.append(step.title)


def optional_step(
    title: str,
    node: str = "node-1",
    *,
    needs: Condition | None = None,
    ensures: Condition | None = None,
) -> Step:
    return step(title, node=node, may_fail=True, needs=needs, ensures=ensures)


def always(holds: bool) -> Condition:
    return Condition("the moon is full", ("node-1",), lambda _: holds)


def run(world: FakeWorld, *items: Step | tuple[Step, ...]) -> tuple[StepDone, ...]:
    return execute(Plan("all", stages(*items)), HEALTHY, world, Listener()).done


def test_stages_run_one_after_the_other() -> None:
    world = FakeWorld(HEALTHY)
    done = run(world, step("a"), (step("b"), step("c")), step("d"))
    assert [d.step.title for d in done] == ["a", "b", "c", "d"]
    assert world.log == ["do a", "do b", "do c", "do d"]


def test_a_step_whose_precondition_fails_is_not_run() -> None:
    world = FakeWorld(HEALTHY)
    with pytest.raises(Failed, match='"b" unless the moon is full') as failure:
        run(world, step("a"), step("b", needs=always(False)))
    assert failure.value.details == ("node-1 was last seen as standby.", "Already done: a.")
    assert failure.value.next == "inv status"
    assert "do b" not in world.log


def test_the_error_of_a_later_plan_lists_the_steps_of_earlier_plans() -> None:
    world = FakeWorld(HEALTHY)
    world.errors["c"] = Unreachable("c is away.")
    done = run(world, step("a"))
    with pytest.raises(Unreachable) as at_once, after_steps(done):
        run(world, step("c"))
    assert at_once.value.details == ("Already done: a.",)
    world.errors["c"] = Unreachable("c is away.")
    with pytest.raises(Unreachable) as later, after_steps(done):
        run(world, step("b"), step("c"))
    assert later.value.details == ("Already done: a.", "Already done: b.")


def test_a_refusal_becomes_a_failure_after_a_completed_step() -> None:
    refusal = Refused("b is away.", next="inv recovery", unchanged=True)
    with pytest.raises(Refused) as first, after_steps(()):
        raise refusal
    assert (str(first.value), first.value.details) == ("b is away. Nothing was changed.", ())
    with pytest.raises(Failed) as later, after_steps(run(FakeWorld(HEALTHY), step("a"))):
        raise refusal
    told = str(later.value), later.value.details, later.value.next
    assert told == ("b is away.", ("Already done: a.",), "inv recovery")


def test_no_error_says_that_nothing_was_changed_after_a_completed_step() -> None:
    with pytest.raises(Usage) as error, after_steps(run(FakeWorld(HEALTHY), step("a"))):
        raise Usage("The dump is empty.", unchanged=True)
    assert (str(error.value), error.value.details) == ("The dump is empty.", ("Already done: a.",))


def test_a_failing_precondition_is_observed_again_before_giving_up() -> None:
    world = FakeWorld(HEALTHY)
    with pytest.raises(Failed):
        run(world, step("a", needs=always(False)))
    assert set(world.log) == {"observe node-1"}


def test_a_step_runs_once_its_precondition_becomes_true_again() -> None:
    """For example, a follower's WAL stream drops briefly on a busy machine."""
    answers = iter((False, False, True, True))
    world = FakeWorld(HEALTHY)
    run(world, step("a", needs=Condition("it streams", ("node-1",), lambda _: next(answers))))
    assert world.log == ["observe node-1", "observe node-1", "do a"]


def test_a_fresh_node_state_is_not_observed_again() -> None:
    world = FakeWorld(HEALTHY)
    run(world, step("a", needs=always(True)))
    assert world.log == ["do a"]


def test_a_stale_node_state_is_observed_again_before_the_step() -> None:
    world = FakeWorld(HEALTHY)
    world.clock = FRESH_S + 0.1
    run(world, step("a", needs=always(True)))
    assert world.log == ["observe node-1", "do a"]


def test_execute_waits_for_the_postcondition() -> None:
    world = FakeWorld(HEALTHY, becomes_true_after=3)
    result = Condition("it is done", ("node-0",), lambda _: world.pauses_left <= 0)
    run(world, step("a", ensures=result))
    assert world.log == ["do a", *["observe node-0"] * 4]


def test_a_postcondition_that_held_before_the_action_is_observed_again() -> None:
    """For example, a restarted node was also streaming before its restart."""
    world = FakeWorld(HEALTHY)
    run(world, step("a", ensures=always(True)))
    assert world.log == ["do a", "observe node-1"]


def test_a_postcondition_timeout_reports_the_last_observed_state() -> None:
    world = FakeWorld(HEALTHY)
    with pytest.raises(
        Failed, match="after 5 s pgha could not confirm that the moon is full"
    ) as failure:
        run(world, step("a", ensures=always(False)))
    assert failure.value.next == "inv status"
    assert failure.value.details == ("node-1 was last seen as standby.",)


def test_a_hopeless_postcondition_fails_immediately() -> None:
    """For example, the container has exited again."""
    over = Condition("it runs", ("node-1",), lambda _: False, lambda _: True)
    with pytest.raises(Failed, match="after 0 s pgha could not confirm that it runs"):
        run(FakeWorld(HEALTHY), step("a", ensures=over))


def test_an_if_needed_step_that_is_satisfied_is_skipped_and_counts_as_done() -> None:
    world = FakeWorld(HEALTHY)
    done = run(world, step("a", ensures=always(True), if_needed=True), step("b"))
    assert [d.step.title for d in done] == ["a", "b"]
    assert world.log == ["do b"]


@pytest.mark.parametrize("how", ["the action", "its needs", "its result"])
def test_after_a_may_fail_step_fails_the_plan_continues_without_its_node(how: str) -> None:
    world, recorder = FakeWorld(HEALTHY), Recorder()
    bad = optional_step("b")
    if how == "the action":
        world.errors = {"b": Unreachable("b is away.", next="inv doctor")}
    elif how == "its needs":
        bad = optional_step("b", needs=always(False))
    else:
        bad = optional_step("b", ensures=always(False))
    plan = Plan(
        "all",
        stages((step("a"), bad), (optional_step("c"), optional_step("d", "node-2")), step("e")),
    )
    with pytest.raises(PghaError) as failure:
        execute(plan, HEALTHY, world, recorder)
    assert recorder.finished_ones == ["a", "d", "e"]
    assert recorder.failed_ones == ["b"]
    assert "do c" not in world.log
    assert failure.value.next == ("inv doctor" if how == "the action" else "inv status")
    assert failure.value.details[-3:] == (
        "Already done: a.",
        "Already done: d.",
        "Already done: e.",
    )


def test_a_failed_required_step_ends_the_plan_and_reports_earlier_failures() -> None:
    world, recorder = FakeWorld(HEALTHY), Recorder()
    world.errors = {"b": Unreachable("b is away."), "c": Failed("c broke.")}
    plan = Plan("all", stages(optional_step("b"), step("c"), step("d")))
    with pytest.raises(Failed, match="c broke") as failure:
        execute(plan, HEALTHY, world, recorder)
    assert failure.value.details == ("b is away.",)
    assert "do d" not in world.log


def test_a_stages_timeout_adds_up_the_steps_of_one_node() -> None:
    """On a busy machine `initdb` takes minutes, and the node's next verb waits for it."""

    def taking(limit_s: float, node: str) -> Step:
        return replace(
            step(f"{node} {limit_s}", node=node), action=verb(verbs.Probe(), timeout_s=limit_s)
        )

    world = FakeWorld(HEALTHY)
    stage = (taking(120.0, "node-0"), taking(30.0, "node-0"), taking(100.0, "node-1"))
    execute(Plan("x", (stage,)), HEALTHY, world, Listener())
    assert world.limit_s >= 150.0


def test_all_failures_of_concurrent_steps_are_reported() -> None:
    world = FakeWorld(HEALTHY)
    world.errors = {"a": Unreachable("a is away."), "b": Unreachable("b is away.")}
    with pytest.raises(Unreachable, match="a is away") as failure:
        run(world, (step("a"), step("b"), step("c")))
    assert "b is away." in failure.value.details
    assert "do c" in world.log


def test_steps_completed_concurrently_with_a_failed_one_are_reported() -> None:
    world, recorder = FakeWorld(HEALTHY), Recorder()
    world.errors = {"b": Unreachable("b is away.")}
    plan = Plan("all", stages((step("a"), step("b"), step("c")), step("d")))
    with pytest.raises(Unreachable, match="b is away") as failure:
        execute(plan, HEALTHY, world, recorder)
    assert failure.value.details == ("Already done: a.", "Already done: c.")
    assert recorder.finished_ones == ["a", "c"]


def test_a_stages_other_steps_count_as_done_if_one_postcondition_fails() -> None:
    world, recorder = FakeWorld(HEALTHY), Recorder()
    plan = Plan("all", stages((step("a"), step("b", ensures=always(False)), step("c"))))
    with pytest.raises(Failed, match='"b" ran, but after 5 s') as failure:
        execute(plan, HEALTHY, world, recorder)
    assert failure.value.details[-2:] == ("Already done: a.", "Already done: c.")
    assert recorder.finished_ones == ["a", "c"]


def plan_with_note(*items: Step | tuple[Step, ...]) -> Plan:
    return Plan("all", stages(*items), notes=("What node-0 had is in aside/1.",))


@pytest.mark.parametrize("title", ["a", "b"])
def test_the_error_of_a_failed_plan_includes_its_notes(title: str) -> None:
    world = FakeWorld(HEALTHY)
    world.errors = {title: Failed("It broke.")}
    with pytest.raises(Failed) as failure:
        execute(plan_with_note(step("a"), step("b")), HEALTHY, world, Listener())
    assert failure.value.details[-1] == "What node-0 had is in aside/1."


def test_the_error_of_a_may_fail_step_includes_the_plans_notes() -> None:
    world = FakeWorld(HEALTHY)
    world.errors = {"a": Failed("It broke.")}
    with pytest.raises(Failed) as failure:
        execute(plan_with_note(optional_step("a"), step("b")), HEALTHY, world, Listener())
    assert failure.value.details == ("Already done: b.", "What node-0 had is in aside/1.")


def test_the_error_omits_the_plans_notes_if_no_action_was_begun() -> None:
    with pytest.raises(Failed) as failure:
        execute(
            plan_with_note(step("a", needs=always(False))), HEALTHY, FakeWorld(HEALTHY), Listener()
        )
    assert failure.value.details == ("node-1 was last seen as standby.",)


class LoggingModel(Model):
    """A model in which every step takes long, and which logs each observation."""

    log: list[str]
    side_by_side = False

    def observe(self, names: tuple[str, ...] | None = None) -> tuple[NodeState, ...]:
        self.log.append("observe")
        return super().observe(names)

    def act(self, step: Step, state: ClusterState) -> NodeState | None:
        self.log.append(step.title)
        if not self.side_by_side:
            self.clock += 10 * FRESH_S
        return super().act(step, state)

    def at_once(self, jobs, *, timeout_s):
        """Run the jobs, advancing the clock only once for the whole stage."""
        self.clock += 10 * FRESH_S
        self.side_by_side = True
        answers = super().at_once(jobs, timeout_s=timeout_s)
        self.side_by_side = False
        return answers


def test_a_switchover_observes_nothing_between_the_fence_and_routing_pgpool() -> None:
    """Each observation would add downtime; the verbs' replies have what the next step needs."""
    model = LoggingModel.healthy(two_and_a_witness())
    assert isinstance(model, LoggingModel)
    model.log = []
    state = model.whole()
    execute(failover(state), state, model, Listener())
    fence = model.log.index("Stop and demote node-0")
    last_door = max(i for i, entry in enumerate(model.log) if entry.startswith("Point Pgpool-II"))
    assert "observe" not in model.log[fence : last_door + 1]


class BusyWorld(FakeWorld):
    """A busy machine, on which node-0 reports its role only after a number of pauses."""

    def observe(self, names=None):
        found = super().observe(names)
        if self.pauses_left <= 0:
            return found
        late = cluster(hung("node-0"), standby("node-1"), witness("node-2")).node("node-0")
        return tuple(late if node.name == "node-0" else node for node in found)


def test_a_precondition_waits_for_a_node_too_busy_to_report_its_role():
    world = BusyWorld(HEALTHY, becomes_true_after=30)
    needed = step("a", needs=has_role("node-0", Role.PRIMARY))
    seen = HEALTHY.with_nodes(*world.observe())
    assert [d.step.title for d in execute(Plan("all", ((needed,),)), seen, world, Listener()).done]


def test_a_node_that_never_reports_its_role_is_named_in_the_error():
    world = BusyWorld(HEALTHY, becomes_true_after=10_000)
    needed = step("a", needs=has_role("node-0", Role.PRIMARY))
    seen = HEALTHY.with_nodes(*world.observe())
    with pytest.raises(Failed, match="node-0 did not respond in time") as failure:
        execute(Plan("all", ((needed,),)), seen, world, Listener())
    assert failure.value.exit_code == 1
    assert UNKNOWN_ROLE_S < world.clock < UNKNOWN_ROLE_S + 5


def test_a_postcondition_waits_longer_for_a_node_too_busy_to_report():
    world = BusyWorld(HEALTHY, becomes_true_after=10_000)
    begun = step("a", ensures=has_role("node-0", Role.PRIMARY))
    seen = HEALTHY.with_nodes(*world.observe())
    with pytest.raises(Failed, match=f"after {UNKNOWN_ROLE_S:.0f} s pgha could not confirm"):
        execute(Plan("all", ((begun,),)), seen, world, Listener())
    assert UNKNOWN_ROLE_S < world.clock < UNKNOWN_ROLE_S + 5


class SlowHost(FakeWorld):
    """A world in which the host of node-0 times out for 30 s.

    heard: the nodes whose heartbeats the other nodes receive.
    """

    def __init__(self, heard):
        super().__init__(HEALTHY, becomes_true_after=30)
        state = cluster(unknown("node-0"), standby("node-1"), witness("node-2"))
        state = with_agents(state, node_1=heard, node_2=heard)
        self.seen = state.with_nodes(replace(state.node("node-0"), late=True))

    def pause(self):
        super().pause()
        if self.pauses_left <= 0:
            self.seen = HEALTHY


@pytest.mark.parametrize("condition", ["needs", "ensures"])
def test_a_host_that_times_out_is_waited_for_only_while_it_sends_heartbeats(condition):
    plan = Plan("all", ((step("a", **{condition: has_role("node-0", Role.PRIMARY)}),),))
    busy, dead = SlowHost(heard="node-0"), SlowHost(heard="")
    last_seen = busy.seen
    assert execute(plan, last_seen, busy, Listener()).done
    with pytest.raises(Failed) as failure:
        execute(plan, last_seen, dead, Listener())
    assert dead.clock <= PRECONDITION_S + 1
    assert "node-0 was last seen as unknown" in failure.value.details[0]


# --- a node that makes progress ---


class Replaying(FakeWorld):
    """A standby that replays a byte a second up to `stops_at`, and streams from `ends_at` on."""

    def __init__(self, *, stops_at: int, ends_at: int) -> None:
        super().__init__(HEALTHY)
        self.stops_at, self.ends_at = stops_at, ends_at

    @property
    def replayed_bytes(self) -> int:
        return min(int(self.clock), self.stops_at)

    def condition(self) -> Condition:
        return Condition(
            "it streams",
            ("node-1",),
            lambda _: self.replayed_bytes >= self.ends_at,
            progress=lambda _: self.replayed_bytes,
        )


def test_a_replaying_node_is_waited_for_as_long_as_it_makes_progress() -> None:
    world = Replaying(stops_at=1000, ends_at=1000)
    plan = Plan("x", stages(step("bring it back", ensures=world.condition())))
    execute(plan, HEALTHY, world, Listener())
    assert world.clock == 1000.0


def test_the_wait_for_a_replaying_node_times_out_once_progress_stops() -> None:
    world = Replaying(stops_at=100, ends_at=1000)
    plan = Plan("x", stages(step("bring it back", ensures=world.condition())))
    with pytest.raises(
        Failed, match="after 5 s without progress pgha could not confirm that it streams"
    ):
        execute(plan, HEALTHY, world, Listener())
    assert 100.0 < world.clock < 110.0
