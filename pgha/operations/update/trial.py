"""Decides whether the new image keeps working while the old primary is still the way back."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence

from pgha.messages.plain_text import visible
from pgha.messages.problem import Problem
from pgha.messages.problem_codes import DEGRADED, DOWN, severity_of
from pgha.operations.drill.clients import Client
from pgha.operations.drill.measures import Reading
from pgha.operations.drill.reliability import (
    PASSES_IN_A_ROW,
    CheckRun,
    Tally,
    is_hopeless,
    recovered_at,
)
from pgha.operations.drill.traffic import WATCH_S
from pgha.operations.drill.verdict import Kind, Sample

# The comparison is repeated during the trial, so it must seldom be reached by chance.
_STANDARD_DEVIATIONS = 3.0
# By how much the share of a database's transactions that are rolled back must rise.
_RISE = 0.2
# None is the severity of a code that has several.
_FAULTS = (DOWN, DEGRADED, None)


def is_less_reliable(baseline: Tally, now: Tally) -> bool:
    """Tell whether the check fails more often than chance explains (two-proportion z-test)."""
    if now.runs < PASSES_IN_A_ROW or now.share <= baseline.share:
        return False
    pooled = (baseline.failures + now.failures) / (baseline.runs + now.runs)
    deviation = math.sqrt(pooled * (1 - pooled) * (1 / max(baseline.runs, 1) + 1 / now.runs))
    return now.share - baseline.share > _STANDARD_DEVIATIONS * deviation


def check_fault(baseline: Tally, runs: Sequence[CheckRun], end: float) -> str:
    """Return a sentence if the check has failed a trial that lasts until `end`; else ""."""
    if not (is_less_reliable(baseline, Tally.of(runs)) or is_hopeless(baseline, runs, end)):
        return ""
    return f"The check failed in {Tally.of(runs)} with the new image, and in {baseline} before."


def has_check_passed(baseline: Tally, runs: Sequence[CheckRun]) -> bool:
    return recovered_at(baseline, runs, -math.inf) is not None


def writers_fault(since: Mapping[str, Reading], now: Mapping[str, Reading], limit_s: float) -> str:
    """Return a sentence if writes have failed or stopped again, as after a crash; else ""."""
    for host, each in now.items():
        if len(each.failed) > len(since[host].failed):
            why = f": {each.error.rstrip('.')}" * bool(each.error)
            return f"A write from {host} failed with the new image{why}."
        if each.gap_s > max(limit_s, since[host].gap_s):
            return f"Writes from {host} stopped for {each.gap_s:.0f} s with the new image."
    return ""


def transactions_since(first: Mapping[str, Tally], now: Mapping[str, Tally]) -> dict[str, Tally]:
    """Subtract two readings of each database's transactions, and of those that were rolled back."""
    both = ((name, each, first.get(name, Tally())) for name, each in now.items())
    return {name: Tally(a.runs - b.runs, a.failures - b.failures) for name, a, b in both}


def rollback_fault(before: Sequence[Mapping[str, Tally]], now: Mapping[str, Tally]) -> str:
    """Return a sentence if far more of a database's transactions fail than before; else "".

    Many applications roll back routinely, so only a large rise counts.

    before: the transactions of several periods, of which the one with most rollbacks counts.
    """
    for name, each in sorted(now.items()):
        known = (period[name] for period in before if period.get(name, Tally()).runs > 0)
        usual = max(known, key=lambda period: period.share, default=None)
        if usual and each.share - usual.share > _RISE and is_less_reliable(usual, each):
            return (
                f"In the database {visible(name)}, {each.share:.0%} of the transactions failed or "
                f"were rolled back with the new image, and {usual.share:.0%} before."
            )
    return ""


def crash_fault(kinds: Mapping[Client, Kind], exits: Collection[tuple[str, int]]) -> str:
    """Return a sentence if a client's container keeps crashing; else "".

    exits: the origin and the exit code for each time that a container has exited.
    """
    for origin in sorted({each.origin for each in kinds}):
        if len(codes := [code for each, code in exits if each == origin and code]) > 1:
            times = f"{len(codes)} times with the new image"
            return f"{origin} has exited {times}, last with code {codes[-1]}."
    return ""


def changed_clients(kinds: Mapping[Client, Kind], now: Sample) -> tuple[str, dict[str, str]]:
    """Return a sentence if a listener or replication client has gone, and those that fell silent.

    A busy client may have finished its work during the trial, so its silence proves nothing.
    """
    gone, silent = "", dict[str, str]()
    for client, kind in sorted(kinds.items()):
        has = [s for s in now.sessions if s.client.family[1:] == client.family[1:]]
        own = [at for s in has if s.client.origin == client.origin for at in (s.opened, *s.used)]
        stays = {
            Kind.LISTENER: any(each.listens is not False for each in has),
            Kind.REPLICATION: any(each.replicates for each in has),
        }
        if not stays.get(kind, True):
            gone = gone or f"{client} was a {kind.value}, and has stopped with the new image."
        elif kind in (Kind.POOL, Kind.WORKER) and now.at - max(own, default=-math.inf) > WATCH_S:
            silent[str(client)] = "was busy before, but has fallen silent; read its log"
    return gone, silent


def health_fault(problems: Sequence[Problem], old: Collection[str]) -> str:
    """Return a sentence if the cluster is unhealthy; else "".

    old: the nodes with the old image. If one fails, it is no way back, and updating it may help.
    """
    faults = (p for p in problems if not p.is_news and severity_of(p.code) in _FAULTS)
    return next((each.message for each in faults if each.node not in old), "")
