"""Computes an event's figures and failures from what the drill's clients have recorded."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError
from pgha.operations.drill.reliability import Tally
from pgha.operations.drill.result import DrillEvent, DrillFailure
from pgha.operations.drill.verdict import Verdict
from pgha.status.document import Status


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


def event_failures(
    event: DrillEvent,
    stalled: Mapping[str, str],
    clients: Verdict,
    *,
    baseline: Tally | None,
    proxied: bool,
) -> Iterator[DrillFailure]:
    """Yield what went wrong in one event.

    stalled: as `stalled_hosts` returned when the drill stopped waiting.
    baseline: the check's runs before the first fault; None if it was not judged.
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
    if baseline and event.check_s is None and not stalled:
        message = (
            "Writes resumed, but the check did not pass as reliably as before. It failed in "
            f"{Tally(event.check_runs, event.check_failures)}, and in {baseline} beforehand."
        )
        remedy = "restart the application, and see docs/guides/applications.md"
        yield DrillFailure("check-failed", name, message, remedy)


def interruption(event: str, victim: str, error: PghaError, seen: Status | None) -> DrillFailure:
    """Return the failure for an error in an event, named after a real problem if there is one.

    victim: the node whose problems the drill itself has caused.
    seen: the cluster's status just after the error; None if it could not be read.
    """
    problems = (each for each in (seen.problems if seen else ()) if not each.is_news)
    silent = {each.name for each in seen.state.nodes if not each.answers} if seen else set()
    if real := next((each for each in problems if each.node in silent - {victim}), None):
        message = f"A failure that the drill did not cause interrupted the event. {real.message}"
        return DrillFailure("aborted", event, message, real.remedy or inv("status"))
    message = f"The event was interrupted. {error.in_full}"
    return DrillFailure("aborted", event, message, error.next or inv("history"))
