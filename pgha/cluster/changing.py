"""Runs the commands that change a cluster: lock, observe, plan, confirm, execute, verify."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import TYPE_CHECKING

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.held_locks import HeldLock, find_held_lock, in_a_task, register_held_lock
from pgha.commands import docker
from pgha.limits import DOCKER_S, SETTLES_PAUSE_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Failed, PghaError, Refused, Unreachable, declined
from pgha.waiting import waiting_for

if TYPE_CHECKING:
    from pgha.cluster.verbs import VerbError
    from pgha.hosts.host import Host
    from pgha.operations.apply.changes import ChangeSet
    from pgha.operations.apply.rolling import Phase, Rollback
    from pgha.operations.execute import CountingListener, Listener, Outcome
    from pgha.operations.plan import Plan
    from pgha.operations.policies import Policy
    from pgha.status.state import ClusterState, NodeState

Confirm = Callable[["Plan"], bool]
Operation = Callable[["ClusterState"], "Plan"]
# Takes the cluster's state, and returns the title and the work of a rolling change.
Prepare = Callable[["ClusterState"], "tuple[str, ChangeSet]"]


def _matches_confirmed_plan(
    before: ClusterState, agreed: Plan, state: ClusterState, plan: Plan
) -> bool:
    """Tell whether a recomputed plan may run without asking for confirmation again.

    If either plan loses something, both must have the same title and loss. If the effects were only
    announced, the plan may choose a different standby, but the primary must be the same.
    """
    if agreed.loses or plan.loses:
        return (plan.title, plan.loses) == (agreed.title, agreed.loses)
    return state.term == before.term or plan.impact is None


class ChangeRunner:
    """Plans and executes changes to a cluster while holding its locks.

    access: the connections to the cluster.
    listener: is notified of each step.
    by: the operator's name, recorded in the locks and in the nodes' journals.
    moves_members: the command brings the nodes' member lists in line with the settings. Otherwise
        they must match already.
    """

    def __init__(
        self,
        access: ClusterAccess,
        listener: Listener | None,
        by: str,
        *,
        moves_members: bool = False,
    ) -> None:
        self._moves_members = moves_members
        self._access = access
        self._listener = listener
        self._by = by
        # The identity that may share a lock taken by `locked_for_all`, and the hosts of the lock
        # that is currently shared.
        self._owner: object = self
        self._hosts_of_lock: tuple[Host, ...] = ()
        # Called with the command's name when it has succeeded, before its lock is released.
        self.after_success: Callable[[str], None] = lambda _: None

    def among(self, access: ClusterAccess, *, moves_members: bool = True) -> ChangeRunner:
        """Return a runner for other connections, such as a set that includes departing nodes.

        The new runner shares this one's lock. By default it may change the cluster's membership.
        """
        other = ChangeRunner(access, self._listener, self._by, moves_members=moves_members)
        other.share_lock_of(self)
        return other

    def share_lock_of(self, other: ChangeRunner) -> None:
        self._owner, self.after_success = other._owner, other.after_success

    def change(
        self,
        command: Policy | str,
        operation: Operation,
        *,
        rest: bool = False,
        dry_run: bool,
        confirm: Confirm | None = None,
        hold: bool = True,
    ) -> Outcome:
        """Plan an operation and execute the plan, under the cluster's lock unless it is a dry run.

        command: the command's policy; a name stands for the usual one.
        rest: also read the nodes whose container is stopped, from their volumes.
        hold: keep the nodes' agents from changing the cluster meanwhile. They are released while a
            confirmation prompt waits for its answer, so that a failover can still happen then. That
            is why the cluster is observed again after the answer.
        """
        from pgha.cluster.plan_effects import announce_effects, with_effects
        from pgha.operations.execute import Outcome

        policy = self._policy(command)
        with self.locked(policy.name, dry_run=dry_run) as hosts:
            self._access.ensure_docker_access(hosts)
            with self._hold_agents(policy, hold and not dry_run):
                state, plan = self._observe_and_plan(policy, operation, rest)
                if not plan.stages:
                    return Outcome(plan, (), state, 0.0)
                if not (dry_run or plan.loses or plan.impact):
                    # Effects that concern only a copy need no confirmation.
                    announce_effects(self._listener, plan)
                    return self._execute_plan(policy, plan, state)
            plan = with_effects(self._access, state, plan)
            if dry_run:
                return Outcome(plan, (), state, 0.0)
            announce_effects(self._listener, plan)
            while not plan.loses or (confirm and confirm(plan)):
                with self._hold_agents(policy, hold):
                    before, (state, now) = state, self._observe_and_plan(policy, operation, rest)
                    now = replace(now, effects=plan.effects)
                    if _matches_confirmed_plan(before, plan, state, now):
                        return self._execute_plan(policy, now, state)
                if not now.loses:
                    raise Refused(
                        "The cluster changed while waiting for confirmation. Nothing was done.",
                        next=inv("status"),
                    )
                plan = now  # The new plan may lose something else, so ask for confirmation again.
            raise declined(plan.loses)

    def in_turn(
        self,
        command: Policy | str,
        prepare: Prepare,
        *,
        dry_run: bool,
        confirm: Confirm | None = None,
    ) -> Outcome:
        """Execute a series of plans under one lock, computing each from the state just before it.

        prepare: computes the work from the initial state.
        If a node does not come back up after its change, it is rolled back and the remaining nodes
        are left alone. If the nodes elect a primary despite a hold, the work is planned once more.
        """
        from pgha.operations.execute import Outcome, StepDone, after_steps
        from pgha.operations.holding import Overtaken

        policy = self._policy(command)
        with self.locked(policy.name, dry_run=dry_run) as hosts:
            self._access.ensure_docker_access(hosts)
            begun, done = time.monotonic(), list[StepDone]()
            for is_last in (False, True):
                with after_steps(done):
                    state, work, whole = self._plan_turns(policy, prepare, dry_run, confirm)
                try:
                    for turn in () if dry_run else work.turns:
                        with after_steps(done):
                            outcome = self._execute_turn(policy, turn)
                        done, state = [*done, *outcome.done], outcome.state
                    break
                except Overtaken as error:
                    if is_last:
                        raise
                    self.guarded().said(f"{error.message} Planning again.")
            if done and state.primary is not None:
                self.remember(policy.name, state.primary.name, whole, time.monotonic() - begun)
            return Outcome(whole, tuple(done), state, time.monotonic() - begun)

    def _policy(self, command: Policy | str) -> Policy:
        from pgha.operations.policies import Check, Policy

        policy = Policy(command) if isinstance(command, str) else command
        return policy.without(Check.SAME_MEMBERS) if self._moves_members else policy

    def _plan_turns(
        self, policy: Policy, prepare: Prepare, dry_run: bool, confirm: Confirm | None
    ) -> tuple[ClusterState, ChangeSet, Plan]:
        """Observe, plan, show and confirm a series of plans; return them also as a single plan."""
        from pgha.cluster.plan_effects import announce_effects, with_effects
        from pgha.operations.effects import restart_impact
        from pgha.operations.plan import Plan
        from pgha.operations.policies import require_preconditions

        state = self.settled()
        require_preconditions(policy, state, self._access.settings.postgres_version)
        title, work = prepare(state)
        plans = [turn.operation(state) for turn in work.turns if not turn.later]
        found = tuple(stage for plan in plans for stage in plan.stages)
        whole = Plan(title, found, work.loses, work.notes, work.changes, effects=work.effects)
        impact = next((plan.impact for plan in plans if plan.impact), work.impact)
        if state.topology.has_one_node and any(turn.primary for turn in work.turns):
            # The only node restarts without a switchover.
            impact = impact or restart_impact(state)
        whole = with_effects(self._access, state, replace(whole, impact=impact))
        whole = self._with_authors(whole)
        if self._listener is not None and work.changes and not dry_run:
            self._listener.planned(whole)
        if not dry_run:
            announce_effects(self._listener, whole)
        if work.loses and not dry_run and not (confirm and confirm(whole)):
            raise declined(work.loses)
        return state, work, whole

    def settled(self) -> ClusterState:
        """Wait until the running nodes follow a primary, and return the state of all nodes.

        An earlier run may have been interrupted a moment ago, or a failover may just have happened.
        """
        from pgha.cluster.settling import await_settled_state

        with waiting_for("the running nodes to follow a primary"):
            return await_settled_state(self._observations(rest=True), self.guarded().said)

    def _observations(self, *, rest: bool) -> Iterator[tuple[float, ClusterState]]:
        while True:
            state = self._access.whole(rest=rest, patient=True)
            yield time.monotonic(), state
            time.sleep(SETTLES_PAUSE_S)

    def _with_authors(self, plan: Plan) -> Plan:
        """Add to a plan who set the values that it changes."""
        from pgha.history.journal import parse_journal
        from pgha.history.records import read_records
        from pgha.operations.apply.authors import with_authors

        if not plan.changes:
            return plan
        try:
            records = read_records(self._access.reach, self._access.provision)
        except Refused as error:
            return replace(plan, notes=(*plan.notes, error.message))
        entries = (each for it in records for each in parse_journal(it.node, it.lines)[0])
        return with_authors(plan, entries, self._by)

    def remember(self, command: str, node: str, plan: Plan, seconds: float = 0.0) -> None:
        """Record an applied plan in a node's journal, for `pgha history`.

        seconds: how long it took. Containers that stopped meanwhile count as restarted by it.
        """
        from pgha.operations.apply.authors import journal_text

        self.log_event("applied", command, node, journal_text(plan), seconds)

    def log_event(
        self, event: str, command: str, node: str, text: str, seconds: float = 0.0
    ) -> None:
        """Append an event to a node's journal.

        A failure of the write is ignored, since the change has been made regardless.
        """
        from pgha.history.journal import append_event_command

        note = append_event_command(f"{self._by}: {command}", event, text, seconds)
        self._access.reach.container(node).run(note, timeout_s=DOCKER_S, check=False)

    def _execute_turn(self, policy: Policy, turn: Phase) -> Outcome:
        """Execute one plan of a rolling change.

        If it fails, roll the node back and re-raise.
        """
        from pgha.operations.apply.rolling import require_same_primary
        from pgha.operations.execute import Outcome

        with self._hold_agents(policy, turn.hold):
            state, plan = self._observe_and_plan(policy, turn.operation, False)
            require_same_primary(state, turn)
            if not plan.stages:
                return Outcome(plan, (), state, 0.0)
            try:
                return self._execute_plan(policy, plan, state)
            except PghaError as error:
                if turn.back is not None:
                    self._roll_back_node(policy, turn.back, error)
                if turn.undo is not None:
                    self._undo(policy, turn, state.term, error)
                raise

    def _undo(self, policy: Policy, turn: Phase, term: int, error: PghaError) -> None:
        """Undo a failed part of a rolling change, and add the result to `error`.

        term: the cluster's term when the part began.
        Raises Overtaken if the nodes have elected a primary since, although they were held.
        """
        from pgha.operations.holding import HoldFailed, Overtaken

        assert turn.undo is not None
        if isinstance(error, HoldFailed):
            return  # The step that would have changed something did not begin.
        now = None
        try:
            now, plan = self._observe_and_plan(policy, turn.undo, False)
            self._execute_plan(policy, plan, now)
        except PghaError as other:
            error.details += (f"Restoring the previous settings also failed: {other.message}",)
        else:
            error.message = f"The new settings failed and were rolled back: {error.message}"
        if turn.hold and now is not None and now.term > term:
            message = "The nodes elected another primary during the restart."
            raise Overtaken(message, next=AGAIN) from error

    def _roll_back_node(self, policy: Policy, back: Rollback, error: PghaError) -> None:
        """Restore a node's previous files and container, and add the result to `error`."""
        from pgha.operations.apply.rolling import plan_node_rollback
        from pgha.provision.actual import container_log_tail, read_node

        reach, provision = self._access.reach, self._access.provision
        name, host = back.node.name, reach.host(back.node.name)
        wanted = tuple(file.path for file in back.renewal.files)
        try:
            log_tail = container_log_tail(host, back.node)
            # Read the node with its previous image: the new one may be unable to run anything.
            able = replace(provision, image=back.was.image or provision.image)
            now = read_node(reach, able, back.node, wanted)
            state = self._access.whole(patient=True)
            plan = plan_node_rollback(provision, back, now).within(
                self._access.settings.compose_http_timeout
            )
            if plan.stages:
                self._execute_plan(policy, plan, state)
        except PghaError as other:
            error.details += (f"Could not roll back {name}: {other.message}",)
            return
        if plan.stages:
            error.details = (*log_tail, *error.details)
            is_image = back.was.image != back.was.newest and not back.renewal.files
            error.rolled_back_image = is_image and not isinstance(error, Unreachable)
            error.message = (
                f"{name} did not come back up with the new {'image' if is_image else 'settings'} "
                f"and was rolled back: {error.message}"
            )

    def locked(
        self, command: str, *, dry_run: bool = False
    ) -> AbstractContextManager[tuple[Host, ...]]:
        """Lock the cluster on every reachable host, and yield those hosts.

        A dry run takes no lock and yields no hosts.
        Raises Locked if another command holds the lock, and Refused if no host responds.
        """
        if dry_run:
            return contextlib.nullcontext(())
        if self._access.settings.inspect_only:
            raise Refused(
                "This env file has INSPECT_ONLY=on: it was rebuilt for a cluster that still runs. "
                "Use that cluster's own env file.",
                unchanged=True,
            )
        held = find_held_lock(self._access.topology)
        if held is not None and (held.by is self._owner or in_a_task()):
            self._hosts_of_lock = held.hosts
            return contextlib.nullcontext(self._access.reach.hosts())
        self._hosts_of_lock = ()
        return self._own_lock(command)

    @contextlib.contextmanager
    def _own_lock(self, command: str) -> Iterator[tuple[Host, ...]]:
        from pgha.cluster.locks import lock_all

        cluster = self._access.topology.cluster
        by, image = f"{self._by}: {command}", self._access.provision.image
        with lock_all(self._access.reach.hosts(), cluster, by, image) as hosts:
            yield hosts
            with register_held_lock(self._access.topology, HeldLock(self._owner, hosts)):
                self.after_success(command)

    @contextlib.contextmanager
    def locked_for_all(self, reason: str, *, dry_run: bool = False) -> Iterator[None]:
        """Hold the lock for a caller's `with` block; commands inside the block share it."""
        if dry_run:
            yield
            return
        with self.locked(reason):
            hosts = self._hosts_of_lock or self._access.reach.hosts()
            with register_held_lock(self._access.topology, HeldLock(self._owner, hosts)):
                yield

    def guarded(self) -> CountingListener:
        """Return the listener, wrapped so that no step begins after a lock was lost."""
        from pgha.operations.execute import CountingListener, Listener

        return CountingListener(self._listener or Listener(), self.require_locks)

    def require_locks(self) -> None:
        """Raise Failed if the lock was lost on any host, since another command may be running.

        That happens if this process was suspended (Ctrl-Z, a sleeping laptop), or a host was
        unreachable, for too long.
        """
        for host in self._hosts_of_lock or self._access.reach.hosts():
            if host.lock_lost:
                raise Failed(
                    f"Aborted: lost the lock on {host.name} that blocks concurrent pgha commands.",
                    next=inv("status"),
                )

    def _hold_agents(self, policy: Policy, hold: bool) -> AbstractContextManager[None]:
        """Return a context that keeps the agents from changing the cluster, if `hold` is set."""
        reason = f"{self._by}: {policy.name}"
        leased = self._access.topology.names if policy.is_leased else ()
        return self._access.world.nodes.held(reason, leased) if hold else contextlib.nullcontext()

    def _observe_and_plan(
        self, policy: Policy, operation: Operation, rest: bool
    ) -> tuple[ClusterState, Plan]:
        """Observe the cluster, check preconditions, and return the state and the plan.

        Raises Refused if a precondition does not hold.
        """
        from pgha.cluster.repository_mounts import require_responsive_directories
        from pgha.operations import membership
        from pgha.operations.failover.under_way import ending_stalled_promotions
        from pgha.operations.policies import Check, require_preconditions
        from pgha.status.state import ContainerStatus

        state, settings = self._await_promotion(rest), self._access.settings
        require_preconditions(policy, state, settings.postgres_version)
        guards_containers = Check.CONTAINERS_CAN_START in policy.checks
        # If no container exists, all nodes were read with the image that the settings name.
        if guards_containers and all(n.container is ContainerStatus.MISSING for n in state.nodes):
            membership.require_version(state, settings.postgres_version)
        plan = ending_stalled_promotions(operation(state), state)
        if not any(map(docker.is_container_create, (c for s in plan.steps for c in s.commands()))):
            membership.require_known_verbs(state, plan)
        elif guards_containers:
            membership.require_version(state, settings.postgres_version)
        if guards_containers and settings.backup_repo:
            require_responsive_directories(self._access, plan)
        return state, plan.within(settings.compose_http_timeout)

    def _await_promotion(self, rest: bool) -> ClusterState:
        """Observe the cluster once no promotion is making progress."""
        from pgha.cluster.settling import PromotionDisplay, await_promotion

        display = PromotionDisplay(self.guarded())

        def report(state: ClusterState, node: NodeState) -> None:
            display.show(state, node)
            # Probes do not renew the hold, and the agent must not begin a step after the wait.
            self._access.world.nodes.renew_hold()

        return await_promotion(self._observations(rest=rest), report)

    def _execute_plan(self, policy: Policy, plan: Plan, state: ClusterState) -> Outcome:
        from pgha.cluster.copy_progress import report_copy_progress
        from pgha.cluster.verbs import TRANSIENT_CODES, UPSTREAM_UNREACHABLE, VerbError
        from pgha.operations.execute import Outcome, execute
        from pgha.operations.holding import firmly_held_steps

        world, listener = self._access.world, self.guarded()
        self._access.volumes_read = (None, 0.0, ())
        world.by, world.firmly_held = f"{self._by}: {policy.name}", firmly_held_steps(plan, state)
        try:
            with self._adding_evidence(), report_copy_progress(plan, self._access.reach, listener):
                outcome = execute(plan, state, world, listener)
        except VerbError as error:
            if error.code == UPSTREAM_UNREACHABLE:
                # A primary that answers with a refusal will do so again.
                error.transient = "FATAL: " not in error.message or "is starting" in error.message
                self._explain_network_partition(error)
            elif error.code in TRANSIENT_CODES:
                error.failed_on = ""
            if error.refused and listener.untouched:
                refusal = Refused(error.message, next=error.next, unchanged=True)
                refusal.failed_on = error.failed_on
                raise refusal from error
            raise
        last = world.whole()
        if outcome.state.primary is not None and last.primary is None:
            # Callers read the primary from the outcome, and a busy primary may merely have timed
            # out.
            last = world.whole(patient=True)
        return Outcome(plan, outcome.done, last, outcome.seconds)

    @contextlib.contextmanager
    def _adding_evidence(self) -> Iterator[None]:
        """Add to a step's error what `status` would show of its node's work and errors."""
        from pgha.messages.problem_codes import Process
        from pgha.status import evidence

        try:
            yield
        except PghaError as error:
            if error.failed_on and not isinstance(error, Unreachable):
                state, known = self._access.whole(), " ".join((error.message, *error.details))
                # The verb's own error is this one.
                processes = (Process.REPLICATION, Process.POSTGRES, Process.PGPOOL)
                found = evidence.describe(state, state.node(error.failed_on), processes, known)
                error.details = (found, *error.details) if found else error.details
            raise

    def _explain_network_partition(self, error: VerbError) -> None:
        """Reword `error` and its remedy if the network keeps its node from the primary."""
        from pgha.status import connectivity

        state = self._access.whole()
        if connectivity.is_partitioned_from_primary(state, error.node):
            error.message = connectivity.partition_message(state, error.node)
            error.next = connectivity.partition_remedy(state, error.node)
            error.failed_on = ""  # The same command works once the network is back.


Changing = ChangeRunner  # Its name in earlier releases.
