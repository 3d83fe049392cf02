"""Describes a drill's result, for the terminal and as a Markdown report."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from pgha.messages.shown import format_seconds
from pgha.operations.drill.plan import CLIENTS_S, DATABASE
from pgha.operations.drill.reliability import MOST_RUNS, PASSES_IN_A_ROW, Tally
from pgha.operations.drill.result import KILL, UNREACHABLE, Drill, DrillEvent, DrillRestore
from pgha.operations.drill.traffic import WATCH_S

_LABELS = {KILL: "primary killed", UNREACHABLE: "primary unreachable"}
_SWITCHOVER_METHOD = "A switchover is that of `pgha failover`."
_EVENT_METHODS = {
    KILL: "To kill the primary, all its PostgreSQL processes got SIGKILL.",
    UNREACHABLE: "To make the primary unreachable, its container dropped all packets, while its "
    "host kept running.",
}
_FAULTS_METHOD = f"""\
A client on each host inserted about 20 rows a second into the database `{DATABASE}`, through \
`{{address}}` and without timeouts. *Writes stopped* is the longest time between two acknowledged \
rows on any host. After each event, all acknowledged rows were looked up on the primary.

{{events}}

The other clients' sessions were watched for {WATCH_S:g} s before each event. Listeners, \
replication clients, and clients that ran statements throughout that time had to come back within \
{CLIENTS_S:g} s after writes had resumed. A client is *back* if it opened a session after the \
fault or ran a statement after it; a listener or replication client must listen or stream again. \
The remaining clients are *not judged*: nothing shows that they work, or that they do not."""
_CHECK_METHOD = (
    "The operator's check ran continuously during each event. Its time counts from when writes "
    f"stopped until it began to pass at least {PASSES_IN_A_ROW} times in a row. If it had failed "
    f"before the first fault too, {MOST_RUNS} runs with no more failures than chance explains were "
    "sufficient. Failed runs include those while writes were stopped."
)
_RESTORE_METHOD = (
    "The newest backup was restored into a temporary directory, and all archived WAL was replayed. "
    "The restore's time ends there, and does not include providing new hosts. Then pg_amcheck, "
    "the operator's SQL checks and pg_checksums read the copy. On an idle database, the newest "
    "commit is old although nothing is at risk."
)


def event_table(drill: Drill) -> list[tuple[str, ...]]:
    """Return the headers and one row for each event."""
    rows = [("event", "writes stopped", "lost", "check passed after", "failed runs", "clients")]
    for each in drill.events:
        lost = "?" if each.lost_rows is None else str(each.lost_rows)
        check = "never" if each.check_s is None else f"{each.check_s:.1f} s"
        gap, failed = f"{each.gap_s:.1f} s", f"{each.check_failures} of {each.check_runs}"
        rows.append((label(each.event), gap, lost, check, failed, _clients_cell(each)))
    return [row if drill.has_check else (*row[:3], row[-1]) for row in rows]


def label(event: str) -> str:
    return _LABELS.get(event, event)


def _clients_cell(event: DrillEvent) -> str:
    counts = {
        "back": event.clients_back,
        "missing": event.clients_missing,
        "not judged": event.clients_not_seen,
    }
    return ", ".join(f"{len(each)} {words}" for words, each in counts.items() if each) or "-"


def summary_lines(drill: Drill) -> Iterator[str]:
    """Yield the sentences that follow the table, except for the failures."""
    if drill.restore:
        yield _describe_restore(drill.restore)
    if drill.baseline_runs:
        baseline = Tally(drill.baseline_runs, drill.baseline_failures)
        yield f"Before the first fault, the check failed in {baseline}."
    for event in (each for each in drill.events if each.patient):
        yield (
            f'The gap of "{label(event.event)}" is longer than usual: hosts were overloaded, so '
            "the nodes waited three times ELECTION_TIMEOUT for the primary."
        )
    reasons = {name: why for each in drill.events for name, why in each.not_judged.items()}
    for name in drill.clients_not_judged:
        yield f"Not judged: {name}: {reasons[name]}."
    if drill.clients_not_judged:
        yield "Such a client may be broken. Read its log, or let --check use it."
    if any(each.check_ignored_gap for each in drill.events):
        yield (
            "The check kept passing while writes were stopped, so it does not show that your "
            "application can write. Choose one that writes to the database."
        )
    elif not drill.has_check and any(each.clients_back for each in drill.events):
        yield (
            "A client that is back has a session again. Only --check shows whether its statements "
            "succeed."
        )
    yield from drill.notes


def _describe_restore(found: DrillRestore) -> str:
    checks = f"{found.checks - len(found.failed_checks)} of {found.checks} checks passed"
    return (
        f"Restoring the backup {found.backup} took {format_seconds(found.seconds)}. Its newest "
        f"commit was {format_seconds(found.newest_commit_age_s)} old, and "
        f"{checks if found.checks else 'there are no SQL checks'}."
    )


def markdown(drill: Drill, operator: str) -> str:
    """Return the report. It omits the check's command and output, which may contain secrets."""
    cluster = drill.outcome.state.topology.cluster
    verdict = drill.verdict.replace("failed", "FAILED")
    failures = (f"{label(f.event)}: {f.message} → {f.remedy}" for f in drill.failures)
    trips = (f"{name}: {1000 * each:.1f} ms" for name, each in drill.round_trips_s.items())
    ways = dict.fromkeys(_EVENT_METHODS.get(e.event, _SWITCHOVER_METHOD) for e in drill.events)
    method = (
        _FAULTS_METHOD.format(address=drill.address, events=" ".join(ways)) * bool(drill.events),
        _CHECK_METHOD * bool(drill.events and drill.has_check),
        _RESTORE_METHOD * bool(drill.restore),
    )
    sections = {
        "Failures": _list(failures),
        "RTO and RPO": _list(_objectives(drill)),
        "Events": _table(event_table(drill)) * bool(drill.events),
        "Details": _list((*map(_describe_event, drill.events), *summary_lines(drill))),
        "Announced effects": _list(each.message for each in drill.outcome.plan.effects),
        "Hosts": _table([("host", "runs"), *drill.hosts.items()]),
        "Round trips from the first primary": _list(trips),
        "Versions": _table([("program", "version"), *drill.versions.items()]),
        "Method": "\n\n".join(filter(None, method)),
    }
    head = (
        f"# Drill of {cluster} on {drill.began:%Y-%m-%d}: {verdict}\n\n{_escape(operator)} began "
        f"it at {drill.began:%H:%M:%S} UTC, and it took {format_seconds(drill.outcome.seconds)}.\n"
    )
    return head + "".join(f"\n## {title}\n\n{text}\n" for title, text in sections.items() if text)


def _objectives(drill: Drill) -> Iterator[str]:
    if drill.events:
        lost = [each.lost_rows for each in drill.events]
        count = "an unknown number" if None in lost else f"{sum(filter(None, lost)):,}"
        rows = sum(each.acknowledged_rows for each in drill.events)
        yield f"RTO of a failover: writes stopped for at most {drill.rto_s:.1f} s."
        yield f"RPO of a failover: {count} of {rows:,} acknowledged rows were lost."
    if found := drill.restore:
        yield f"RTO of a restore: {format_seconds(found.seconds)}."
        yield f"RPO of a restore, at that moment: {format_seconds(found.newest_commit_age_s)}."


def _describe_event(event: DrillEvent) -> str:
    gaps = ", ".join(f"{gap_s:.1f} s on {host}" for host, gap_s in event.gaps_s.items())
    groups = {"Back": event.clients_back, "Not judged": event.clients_not_seen}
    clients = "".join(f" {words}: {', '.join(names)}." for words, names in groups.items() if names)
    return (
        f"{label(event.event)}: the primary was {event.old_primary}, and afterwards "
        f"{event.new_primary or 'no node'}. Writes stopped for {gaps}.{clients}"
    )


def _list(items: Iterable[str]) -> str:
    return "\n".join(f"* {_escape(each)}" for each in items)


def _table(rows: Sequence[Sequence[str]]) -> str:
    whole = (rows[0], ["---"] * len(rows[0]), *rows[1:])
    return "\n".join(f"| {' | '.join(map(_escape, row))} |" for row in whole)


def _escape(text: str) -> str:
    """Keep a name that a client has chosen from being read as markup."""
    return re.sub(r"[\\`*|<\[~&]|\b_|_\b", r"\\\g<0>", " ".join(text.split()))
