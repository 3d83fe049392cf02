"""A command that consists of many plans, and shows one step for each part of its work."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.plan_effects import announce_effects
from pgha.messages.errors import PghaError, declined
from pgha.operations.execute import Listener, Outcome, StepDone
from pgha.operations.plan import Plan, part_step
from pgha.operations.policies import Policy
from pgha.status.state import ClusterState


class _OutputOnly(Listener):
    """Passes on the output of the parts, but not their many steps and repeated effects."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener

    def announce(self, plan: Plan) -> None:
        """Do nothing, since the command announced the effects before it began."""

    def said(self, line: str) -> None:
        self._listener.said(line)

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        self._listener.moved(name, sent_bytes, total_bytes)


class LongRun:
    """One run of such a command. The constructor observes the cluster.

    context: for the parts, whose steps are not shown.
    state: the cluster as the run found it.
    """

    def __init__(self, shown: Context, policy: Policy) -> None:
        self.listener, self.access, self.policy = shown.listener, shown.access, policy
        self.context = shown.with_listener(_OutputOnly(shown.listener))
        self.done, self.notes, self._begun = list[StepDone](), list[str](), time.monotonic()
        self.access.ensure_docker_access()
        self.context.provision_with_addresses()
        self.access.select_repository(1)
        self.refresh()

    def refresh(self) -> None:
        """Observe the cluster again, as is necessary after taking its lock."""
        self.state = self.access.whole(rest=True, patient=True)

    @property
    def by(self) -> str:
        return f"{self.context.by}: {self.policy.name}"

    def confirm(self, plan: Plan, confirm: Confirm | None) -> None:
        """Announce the plan. Raises Refused if it needs a confirmation, and does not get it."""
        announce_effects(self.listener, plan)
        if plan.loses and not (confirm and confirm(plan)):
            raise declined(plan.loses)
        self.listener.planned(plan)

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        step, begun = part_step(title, self.state), time.monotonic()
        self.context.changing.require_locks()
        self.listener.started(step)
        try:
            yield
        except PghaError:
            self.listener.failed(step)
            raise
        self.done.append(StepDone(step, time.monotonic() - begun))
        self.listener.finished(self.done[-1])

    def change(self, plan: Callable[[ClusterState], Plan], *, hold: bool = False) -> None:
        """Run one plan at once, without waiting for failing nodes to settle."""
        changing = self.context.changing
        changing.change(self.policy, plan, dry_run=False, confirm=lambda _: True, hold=hold)

    def log(self, text: str) -> None:
        """Record a result for `history`, which explains the containers that have stopped."""
        if primary := self.access.whole(patient=True).primary:
            seconds = time.monotonic() - self._begun
            command = self.policy.name
            self.context.changing.log_event("applied", command, primary.name, text, seconds)

    def outcome(self, plan: Plan) -> Outcome:
        state = self.access.last_seen or self.state
        return Outcome(plan, tuple(self.done), state, time.monotonic() - self._begun)
