"""What the parts of one update share: its record, and the display of its steps."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.image_history import save_record
from pgha.cluster.plan_effects import announce_effects
from pgha.messages.errors import PghaError, declined
from pgha.operations import policies
from pgha.operations.apply.changes import ChangeSet
from pgha.operations.apply.rolling import Phase
from pgha.operations.apply.wanted import FILES_TO_READ
from pgha.operations.execute import Listener, Outcome, StepDone
from pgha.operations.plan import Plan
from pgha.operations.update import plan as planning
from pgha.operations.update.phases import Nodes
from pgha.protocol.updates import UpdateRecord
from pgha.provision.actual import read_actual
from pgha.provision.container import Provision
from pgha.status.state import ClusterState
from pgha.status.updates import latest_record


class _OutputOnly(Listener):
    """Passes on the output of the parts, but not their many steps and repeated effects."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener

    def announce(self, plan: Plan) -> None:
        """Do nothing, since the update announced the effects before it began."""

    def said(self, line: str) -> None:
        self._listener.said(line)

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        self._listener.moved(name, sent_bytes, total_bytes)


class UpdateRun:
    """One run of `update`. The constructor observes the cluster.

    context: for the parts, whose steps are not shown.
    state: the cluster as the run found it.
    """

    def __init__(self, shown: Context) -> None:
        self.listener, self.access = shown.listener, shown.access
        self.context = shown.with_listener(_OutputOnly(shown.listener))
        self.done, self.notes, self._begun = list[StepDone](), list[str](), time.monotonic()
        self.access.ensure_docker_access()
        self.context.provision_with_addresses()
        self.access.select_repository(1)
        self.refresh()

    def refresh(self) -> None:
        """Observe the cluster again, as is necessary after taking its lock."""
        self.state = self.access.whole(rest=True, patient=True)
        self.record = latest_record(self.state)

    @property
    def by(self) -> str:
        return f"{self.context.by}: update"

    def save(self, record: UpdateRecord) -> None:
        self.record = record  # It stays valid for this run even if no node can store it.
        self.record = save_record(self.access, self.by, record)

    def confirm(self, plan: Plan, confirm: Confirm | None) -> None:
        """Announce the plan. Raises Refused if it needs a confirmation, and does not get it."""
        announce_effects(self.listener, plan)
        if plan.loses and not (confirm and confirm(plan)):
            raise declined(plan.loses)
        self.listener.planned(plan)

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        step, begun = planning.step(title, self.state), time.monotonic()
        self.context.changing.require_locks()
        self.listener.started(step)
        try:
            yield
        except PghaError:
            self.listener.failed(step)
            raise
        self.done.append(StepDone(step, time.monotonic() - begun))
        self.listener.finished(self.done[-1])

    def read_nodes(self) -> Nodes:
        return read_actual(self.access.reach, self.access.provision, FILES_TO_READ)

    def in_turn(
        self, title: str, phases: Callable[[ClusterState, Provision, Nodes], tuple[Phase, ...]]
    ) -> None:
        """Plan phases from the cluster's present state, and run them."""

        def prepare(state: ClusterState) -> tuple[str, ChangeSet]:
            return title, ChangeSet((), phases(state, self.access.provision, self.read_nodes()))

        self.context.changing.in_turn(policies.UPDATE, prepare, dry_run=False)

    def change(self, plan: Callable[[ClusterState], Plan], *, hold: bool = False) -> None:
        """Run one plan at once, without waiting for failing nodes to settle."""
        changing = self.context.changing
        changing.change(policies.UPDATE, plan, dry_run=False, confirm=lambda _: True, hold=hold)

    def log(self, text: str) -> None:
        """Record a result for `history`, which explains the containers that have stopped."""
        if primary := self.access.whole(patient=True).primary:
            seconds = time.monotonic() - self._begun
            self.context.changing.log_event("applied", "update", primary.name, text, seconds)

    def outcome(self, plan: Plan) -> Outcome:
        state = self.access.last_seen or self.state
        return Outcome(plan, tuple(self.done), state, time.monotonic() - self._begun)
