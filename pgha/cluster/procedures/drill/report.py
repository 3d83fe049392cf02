"""Gathers the facts for a drill's report, and files the result."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path

import pgha
from pgha.checks.collect import measure_round_trips
from pgha.cluster.context import Context
from pgha.cluster.procedures.drill.faults import run_plan
from pgha.history.drills import result_text
from pgha.hosts.engine import fetch_engine_info
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv, with_env_flag
from pgha.messages.errors import PghaError, Refused
from pgha.operations.drill import plan as planning
from pgha.operations.drill.report import label, markdown
from pgha.operations.drill.result import (
    RESTORE,
    SWITCHBACK,
    SWITCHOVER,
    Drill,
    DrillFailure,
)
from pgha.operations.local_proxies import Proxies
from pgha.protocol import verbs
from pgha.status.state import ClusterState


def with_facts(
    context: Context, found: Drill, state: ClusterState, proxies: Proxies | None
) -> Drill:
    """Add the versions, hosts and round trips, and a note on each host that is left out."""
    access, report = context.access, state.primary.report if state.primary else None
    programs = {each.name: each.version for each in (report and report.programs) or ()}
    names = ("PostgreSQL", "Pgpool-II", "HAProxy", "PgBouncer", "pgBackRest")
    versions = {"pgha": pgha.__version__, **{n: programs[n] for n in names if n in programs}}
    hosts = dict[str, str]()
    for name in (each.name for each in proxies.hosts) if proxies else state.topology.hosts:
        roles = [f"{n.name} ({n.role.value})" for n in state.nodes if n.host == name]
        engine = fetch_engine_info(access.host(name), timeout_s=DOCKER_S)
        hosts[name] = f"{', '.join(roles) or 'applications'}; Docker {engine.version}"
    trips = {n: s for n, s in measure_round_trips(access.reach, state).items() if not math.isnan(s)}
    skipped = (each.message for each in proxies.skipped()) if proxies else ()
    return replace(
        found, versions=versions, hosts=hosts, round_trips_s=trips, notes=(*found.notes, *skipped)
    )


def report_directory(context: Context) -> Path:
    """Create the directory for the reports. Raises Refused if no file can be written there."""
    beside = context.source.own.parent if context.source else Path.cwd()
    directory = (beside.parent if beside.name == "env" else beside) / "drills"
    try:
        directory.mkdir(exist_ok=True)
        tempfile.TemporaryFile(dir=directory).close()
    except OSError as error:
        message = f"Cannot write the report into {directory}: {error.strerror}."
        raise Refused(message, unchanged=True) from None
    return directory


def file_report(
    context: Context, found: Drill, events: Sequence[str], directory: Path, seconds: float
) -> Drill:
    """Record the result on the nodes, and write the report without replacing an earlier one."""
    ran = {each.event for each in found.events} | {each.event for each in found.failures}
    ran |= {RESTORE} if found.restore else set()
    if left := [label(each) for each in planning.EVENTS if each not in ran]:
        found = replace(found, notes=(*found.notes, f"Not tested: {', '.join(left)}."))
    failed = {each.event.replace(SWITCHBACK, SWITCHOVER) for each in found.failures}
    named = [each for each in events if each in (failed or ran)]
    verdict = result_text(found.passed, named, len(found.clients_not_judged))
    try:
        state = context.access.whole(patient=True)
        run_plan(context, planning.announcement(state, verbs.Drill(reason=verdict)), state)
    except PghaError as error:
        found = replace(found, notes=(*found.notes, f"The nodes lack the result. {error.in_full}"))
    found = replace(found, outcome=replace(found.outcome, seconds=seconds))
    source = context.source
    stem = f"{source.own.stem if source else context.access.topology.cluster}-{found.began:%F}"
    paths = (directory / f"{stem}{f'-{n}' * (n > 1)}.md" for n in count(1))
    path, text = next(each for each in paths if not each.exists()), markdown(found, context.by)
    try:
        env = source.flag if source else None
        path.write_text(with_env_flag(text, env, program="pgha"), encoding="utf-8")
    except OSError as error:
        failure = DrillFailure("no-report", "report", f"{path}: {error.strerror}.", inv("drill"))
        return replace(found, failures=(*found.failures, failure))
    return replace(found, report=path)
