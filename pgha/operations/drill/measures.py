"""Computes an event's figures and failures from what the drill's clients have recorded."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pgha.messages.advice import Remedy, inv
from pgha.operations.drill.clients import Return
from pgha.operations.drill.result import DrillEvent, DrillFailure

# A pool may have broken connections left, although one request has succeeded.
PASSES_IN_A_ROW = 3


@dataclass(frozen=True)
class Reading:
    """The state of one host's writer, from programs/drill_writer.py.

    finished: the number of inserts that have ended. They are numbered from 0.
    failed: those that got an error.
    acknowledged: the number of the last one that did not.
    gap_s, gap_ago_s: the length of the longest gap, and how long ago it began.
    error: the last error, unless a write has succeeded since.
    """

    finished: int
    failed: Sequence[int]
    acknowledged: int
    gap_s: float
    gap_ago_s: float
    error: str = ""

    @property
    def rows(self) -> set[int]:
        """The numbers of the acknowledged rows."""
        return set(range(self.finished)) - set(self.failed)


def stalled_hosts(since: Mapping[str, Reading], now: Mapping[str, Reading]) -> dict[str, str]:
    """Return the hosts on which no insert has begun and succeeded, with their last errors."""
    return {
        host: each.error or "no reply"
        for host, each in now.items()
        if each.acknowledged <= since[host].finished
    }


@dataclass(frozen=True)
class CheckRun:
    """One run of the user's check; its times are those of the monotonic clock."""

    began: float
    ended: float
    passed: bool


def check_passed_at(runs: Sequence[CheckRun], resumed: float) -> float | None:
    """Return when the final series of passes began; None if it is too short yet.

    resumed: when writes resumed, which is the earliest result.
    """
    failures = [i for i, run in enumerate(runs) if not run.passed]
    passes = [run for run in runs[max(failures, default=-1) + 1 :] if run.ended >= resumed]
    return passes[0].ended if len(passes) >= PASSES_IN_A_ROW else None


def event_failures(
    event: DrillEvent,
    stalled: Mapping[str, str],
    clients: Return,
    *,
    has_check: bool,
    proxied: bool,
) -> Iterator[DrillFailure]:
    """Yield what went wrong in one event.

    stalled: as `stalled_hosts` returned when the drill stopped waiting.
    proxied: the hosts have proxies.
    """
    name = event.event
    if event.lost_rows:
        message = f"Lost {event.lost_rows} of the rows that were acknowledged."
        yield DrillFailure(
            "rows-lost", name, message, Remedy(inv("report"), ", and tell pgha's maintainers")
        )
    if stalled:
        causes = "; ".join(f"{host}: {error}" for host, error in stalled.items())
        remedy: str = inv("history")
        if len(stalled) < len(event.gaps_s):
            remedy = "check the network and the firewalls between that host and the new primary"
        if (
            not proxied
            and "no reply" in stalled.values()
            and event.new_primary != event.old_primary
        ):
            remedy = Remedy("set LOCAL_PROXY=on").then(
                inv("apply"), "; or give each client timeouts"
            )
        message = f"Writes did not resume in time ({causes})."
        yield DrillFailure("writes-stopped", name, message, remedy)
    for client, (fault, remedy) in clients.missing.items():
        yield DrillFailure("client-missing", name, f"{client} {fault}.", remedy)
    if has_check and event.check_s is None and not stalled:
        message = f"Writes resumed, but the check did not pass {PASSES_IN_A_ROW} times in a row."
        remedy = "restart the application, and see docs/guides/applications.md"
        yield DrillFailure("check-failed", name, message, remedy)
