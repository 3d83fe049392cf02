"""`doctor`: examine the hosts and the nodes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from pgha.checks.collect import collect_facts
from pgha.checks.doctor import run_checks, with_missing_fix_advice
from pgha.checks.findings import Checkup, fine, warning
from pgha.checks.host_updates import check_host_updates, host_updates_command, parse_host_updates
from pgha.checks.production import CHECK, check_space_for_copy
from pgha.cluster.advice import with_accepted_advice
from pgha.cluster.attempts import with_escalation
from pgha.cluster.context import Context
from pgha.cluster.env_source import password_exposure_problems
from pgha.cluster.procedures.diagnostics.history import read_history
from pgha.cluster.procedures.rotate.remaining import check_rotation
from pgha.cluster.proxy_survey import with_proxy_problems
from pgha.history.drills import PASSED, decisive_result
from pgha.images.inputs import debian_testing_warning
from pgha.limits import DOCKER_S, DOCTOR_S, MIRROR_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.operations.databases.psql import Psql
from pgha.status.document import Status
from pgha.status.state import ClusterState
from pgha.waiting import at_once


def doctor(context: Context) -> Checkup:
    """Gather facts about the hosts and nodes, and run all checks on them."""
    access = context.access
    access.ensure_docker_access()
    provision = context.provision_with_addresses()
    state, warnings = access.whole(patient=True), debian_testing_warning(context.settings)

    def escalate(status: Status) -> Status:
        accepted = with_accepted_advice(access, status)
        return with_escalation(access, with_proxy_problems(access, accepted))

    facts = collect_facts(
        access.reach, provision, state, access.credentials.sudo, warnings, escalate
    )
    exposures = tuple(password_exposure_problems(context.settings, context.source))
    production = (*facts.production, *_check_space(context, state), *_check_drill(context, state))
    production = (*production, *check_rotation(context, state))
    facts = replace(facts, exposures=exposures, production=production)
    facts = with_missing_fix_advice(facts, state, context.settings)
    return run_checks(replace(facts, updates=(*facts.updates, *_check_hosts(context))))


def _check_hosts(context: Context) -> Iterator[Problem]:
    """Check the hosts' own packages. The other checks report a host that does not respond."""
    access = context.access
    if not access.topology.swarm:
        return
    command = host_updates_command(download=context.settings.update_check)
    limit_s = MIRROR_S + DOCKER_S
    jobs = {
        h: partial(access.host(h).run, command, timeout_s=limit_s) for h in access.topology.hosts
    }
    answers = at_once(jobs, timeout_s=limit_s).items()
    yield from check_host_updates(
        {h: parse_host_updates(a.stdout) for h, a in answers if not isinstance(a, PghaError)}
    )


def _check_drill(context: Context, state: ClusterState) -> Iterator[Problem]:
    if state.primary is None:
        return
    if (last := decisive_result(read_history(context).events)) is None:
        yield warning("drill", None, "No drill has tested failover and restore yet.", inv("drill"))
        return
    message = f"On {last.at:%Y-%m-%d}, {last.text}."
    passed = last.cause == PASSED
    yield fine("drill", None, message) if passed else warning("drill", None, message, inv("drill"))


def _check_space(context: Context, state: ClusterState) -> Iterator[Problem]:
    if state.primary is None:
        return
    query = "SELECT sum(pg_database_size(oid)) FROM pg_database"
    psql = Psql(context.settings, state.topology.node(state.primary.name))
    try:
        size = context.access.reach.host(psql.node.name).run(psql.run(query), timeout_s=DOCTOR_S)
    except PghaError as error:
        message = f"The size of the databases is unknown: {error.message}"
        yield warning(CHECK, None, message, inv("status"))
    else:
        yield from check_space_for_copy(state, int(size.stdout))
