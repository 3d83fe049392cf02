"""Brings the hosts' proxies in line with the settings, after a command's work on the database."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property, partial

from pgha.checks.system import inspect_system
from pgha.cluster import host_commands
from pgha.cluster.changing import Confirm
from pgha.cluster.context import Context
from pgha.cluster.neighbours import require_no_conflicts
from pgha.cluster.proxy_survey import survey_proxies
from pgha.images.on_host import copy_image
from pgha.limits import DOCKER_S, IMAGE_S, PROXIES_CONNECT_S, SETTLES_PAUSE_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Failed, PghaError, Refused, declined
from pgha.operations.execute import Outcome, StepDone, after_steps
from pgha.operations.local_proxies import Proxies, ProxyHost, ProxyStep, Use
from pgha.operations.packages import HostRequirements, plan_installation
from pgha.operations.plan import Plan, Run, stages
from pgha.protocol.proxy import VERSION_FILE
from pgha.waiting import Deadline, at_once


def with_proxies(
    context: Context, outcome: Outcome, *, dry_run: bool, required: bool = False
) -> Outcome:
    """Start and configure the proxies that need it. This ends no session.

    required: a proxy's failure is the command's, and not only a warning.
    """
    if not context.settings.local_proxy:
        return outcome
    return ProxyUpdate(context, thorough=False, required=required).after(outcome, dry_run=dry_run)


class ProxyUpdate:
    """One update of the proxies. The constructor reads the hosts.

    thorough: also install Docker, replace and remove containers, and raise a host's failure.
    required: raise a host's failure in any case.
    """

    def __init__(self, context: Context, *, thorough: bool, required: bool = False) -> None:
        self._required = thorough or required
        self._context, self._access, self._thorough = context, context.access, thorough
        self._done, self._failures = list[StepDone](), dict[str, PghaError]()
        self._away: list[ProxyHost] = []
        self._installing, self._confirmed = Plan(""), ""
        self._access.ensure_docker_access()
        self._found = self._survey()
        if thorough:
            require_no_conflicts(self._access, [host.name for host in self._away])

    def _survey(self) -> Proxies:
        found = survey_proxies(self._access, self._away)
        self._away = [h for h in found.found if h.error and not h.lacks_docker]
        self._source = next((h for h in found.hosts if h.use is Use.DATABASE), None)
        version = self._version if self._thorough and self._access.settings.local_proxy else ""
        return replace(found, version=version, may_interrupt=self._thorough)

    @cached_property
    def _version(self) -> str:
        """The version of the proxy in the image; "" if the image is missing or has none."""
        if self._source is None:
            return ""
        read = self._access.provision.run_helper(("cat", str(VERSION_FILE)))
        return (
            self._access.host(self._source.name).run(read, timeout_s=DOCKER_S, check=False).stdout
        )

    @property
    def plan(self) -> Plan:
        """The steps that are known so far: a new container is configured once it has its key."""
        due = (*self._found.container_steps(), *self._found.update_steps())
        repaired = {step.node for step in self._installing.steps}
        left_out = (p for p in self._found.unserved() if p.node not in repaired)
        return Plan(
            "Update the proxies",
            stages(*self._installing.stages, *(each.step for each in due)),
            loses=f"{self._found.warning()} {self._installing.loses}".strip(),
            notes=(
                *(
                    f"{each.message} → {each.remedy}"
                    for each in (*left_out, *self._found.skipped())
                ),
                *self._installing.notes,
            ),
        )

    def confirm(self, confirm: Confirm | None, *, dry_run: bool) -> None:
        """Ask before Docker is installed or a session is ended. Raises Refused."""
        access, topology = self._access, self._access.topology
        found = (h for h in self._found.found if h.use is Use.APPLICATION)
        bare = [host.name for host in found if host.lacks_docker]
        nodes = tuple(replace(topology.nodes[0], name=n, host=n, outside=None) for n in bare)
        try:
            systems = [inspect_system(access.host(n), n, access.credentials.sudo) for n in bare]
            places = replace(topology, nodes=nodes)
            self._installing = plan_installation(systems, places, HostRequirements())
        except PghaError as error:
            self._failures[bare[0]] = error
        plan = self.plan
        if plan.loses and not dry_run and not (confirm and confirm(plan)):
            raise declined(plan.loses)
        self._confirmed = self._found.warning()

    def after(self, outcome: Outcome, *, dry_run: bool) -> Outcome:
        """Run the update, and add it to a command's outcome. Raises Failed if it is thorough."""
        plan, begun = self.plan, time.monotonic()
        if not dry_run and (plan.stages or self._access.settings.local_proxy):
            with self._context.changing.locked("apply"):
                self._update(is_stale=self._thorough and bool(outcome.done))
            plan = replace(self.plan, stages=stages(*(each.step for each in self._done)), loses="")
        whole = replace(
            outcome.plan,
            title=plan.title if plan.stages and not outcome.plan.stages else outcome.plan.title,
            stages=(*outcome.plan.stages, *plan.stages),
            loses=f"{outcome.plan.loses} {plan.loses}".strip(),
            notes=(*outcome.plan.notes, *plan.notes * self._thorough),
        )
        done = (*outcome.done, *self._done)
        with after_steps(done):
            self._report_failures()
        return Outcome(whole, done, outcome.state, outcome.seconds + time.monotonic() - begun)

    def _update(self, *, is_stale: bool) -> None:
        if self._run([ProxyStep(step.node, step) for step in self._installing.steps]) or is_stale:
            self._found = self._survey()
        for steps in (Proxies.container_steps, Proxies.update_steps):
            if self._run([s for s in steps(self._found) if self._is_confirmed(s)]):
                self._found = self._survey()
        if self._done and not self._failures and self._access.settings.local_proxy:
            self._verify()
        for each in self._found.unserved() if self._thorough else ():
            self._failures.setdefault(each.where, Failed(each.message, next=each.remedy))

    def _is_confirmed(self, step: ProxyStep) -> bool:
        return not step.interrupts or step.step.title in self._confirmed

    def _verify(self) -> None:
        """Wait until every proxy is configured, and reaches the running nodes."""
        limit, state = Deadline(PROXIES_CONNECT_S), self._access.whole(patient=True)
        while (left := [p for p in self._found.problems(state) if p.node]) and not limit.passed:
            time.sleep(SETTLES_PAUSE_S)
            self._found = self._survey()
        self._failures |= {each.where: Failed(each.message, next=each.remedy) for each in left}

    def _report_failures(self) -> None:
        errors = list(self._failures.values())
        if errors and self._required:
            details = (*errors[0].details, *(each.in_full for each in errors[1:]))
            raise Failed(errors[0].message, next=errors[0].next or inv("apply"), details=details)
        for host, error in self._failures.items():
            self._context.listener.said(
                f"Warning: the proxy on {host} is not ready. {error.in_full}"
            )

    def _run(self, steps: Sequence[ProxyStep]) -> bool:
        """Run each host's steps in order, all hosts at once. Tell whether there were any."""
        hosts = dict.fromkeys(each.host for each in steps if each.host not in self._failures)
        if hosts and not self._done:
            plan = Plan("Update the proxies", stages(*(each.step for each in steps)))
            self._context.listener.planned(plan)
        jobs = {h: partial(self._run_on_host, [s for s in steps if s.host == h]) for h in hosts}
        for host, answer in at_once(jobs, timeout_s=IMAGE_S).items():
            if isinstance(answer, PghaError):
                self._failures[host] = answer
        return bool(hosts)

    def _run_on_host(self, steps: Sequence[ProxyStep]) -> None:
        listener = self._context.changing.guarded()
        for each in steps:
            begun = time.monotonic()
            listener.started(each.step)
            try:
                if each.needs_image:
                    self._deliver_image(each.host)
                assert isinstance(each.step.action, Run)
                host_commands.run(self._access.host(each.host), each.step.action)
            except PghaError:
                listener.failed(each.step)
                raise
            self._done.append(done := StepDone(each.step, time.monotonic() - begun))
            listener.finished(done)

    def _deliver_image(self, name: str) -> None:
        access = self._access
        if self._source is None:
            raise Failed("No database host can provide the image.", next=inv("status"))
        engines = (h.engine for h in self._found.hosts if h.name in (name, self._source.name))
        if len({each.architecture for each in engines if each}) > 1:
            raise Refused(
                f"{name} cannot run the image: its CPU architecture is not the database hosts'.",
                next=Remedy(
                    "remove it from APP_HOSTS, and run your own HAProxy: ",
                    inv("proxy", write="proxy"),
                ),
            )
        source, target = access.host(self._source.name), access.host(name)
        copy_image(source, target, access.provision, self._context.listener.moved)
