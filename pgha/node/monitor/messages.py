"""What people are told, and when. Pure: views and the ledger go in, new messages come out."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

from pgha.node.monitor.failovers import Failover
from pgha.node.monitor.ledger import Ledger, Message, believed
from pgha.node.monitor.view import View, typed
from pgha.problem import Problem
from pgha.status.margin import failures_tolerated, needs_a_person, one_more_loss
from pgha.status.verdict import Verdict

HEALTH = "health"
# A failover is told when the nodes have found their places, unless it is old news.
SETTLES_S, UNSETTLED_S, OLD_NEWS_S = 5.0, 20.0, 600.0
DEGRADED_S, DOWN_S, PROBLEM_S = 60.0, 20.0, 60.0
# "Well again" waits so long, and four times as long for each alarm of the hours before.
WELL_S, MOST_WELL_S, RECENT_S = 15.0, 1800.0, 3 * 3600.0
# Short troubles add up, until there was none for so long.
FORGETS_S = 600.0
GONE_S = 300.0
MOST_FAILOVERS = 3
# An operator's command may take a node out for so long before that counts.
HELD_S = 900.0
SHOWN = 3
# A problem that has grown into another one is not gone.
_MILDER = {"disk-low": "disk-filling", "wraparound-near": "wraparound"}
_NO_WRITES = (Verdict.DOWN, Verdict.SPLIT_BRAIN)


@dataclass(frozen=True)
class _Draft:
    kind: str
    text: str
    remedy: str
    topics: tuple[tuple[str, str], ...]


class Notifier:
    """Remembers for how long things have been as they are. Every node does, so that any can speak.

    salt: the same on all nodes of this cluster, and on no other: it makes the messages' ids.
    """

    def __init__(self, salt: bytes) -> None:
        self._salt = salt
        self._last: View | None = None
        self._unwell_s = self._down_s = self._well_s = self._held_s = 0.0
        self._lasting_s = dict[str, float]()
        self._absent_s = dict[str, float]()

    def look(self, view: View, ledger: Ledger, passed_s: float, env: str) -> Message | None:
        """Take a view, `passed_s` after the last one; return the message that is due."""
        self._count(view, believed(ledger), passed_s)
        report = view.own.report
        resting = report is None or report.initialising or report.assignment.stopped
        if resting or not view.speaks:
            return None
        draft = next(self._drafts(view, ledger, env), None)
        return None if draft is None else self._made(view, ledger, draft)

    def _count(self, view: View, told: dict[str, str], passed_s: float) -> None:
        """Time counts for a state only if both looks around it saw that state."""
        last, self._last = self._last or view, view
        verdicts = (last.status.verdict, view.status.verdict)
        well = all(each is Verdict.HEALTHY for each in verdicts)
        self._held_s = self._held_s + passed_s if _is_held(view) else 0.0
        counted_s = 0.0 if _is_held(view) and self._held_s < HELD_S else passed_s
        self._well_s = self._well_s + passed_s if well else 0.0
        self._down_s = self._down_s + counted_s if all(v in _NO_WRITES for v in verdicts) else 0.0
        if Verdict.HEALTHY not in verdicts:
            self._unwell_s += counted_s
        elif self._well_s > FORGETS_S or HEALTH in told:
            self._unwell_s = 0.0
        now = _waiting(view)
        before = self._lasting_s
        self._lasting_s = {t: before[t] + passed_s if t in before else 0.0 for t in now}
        # What a node does not tell is not thereby gone.
        whole_s = passed_s if len(view.answering) == len(view.status.state.nodes) else 0.0
        there = {_topic(c, p) for p in view.status.problems for c in (p.code, _MILDER.get(p.code))}
        gone = (topic for topic in told if topic != HEALTH and topic not in there)
        self._absent_s = {topic: self._absent_s.get(topic, 0.0) + whole_s for topic in gone}

    def _drafts(self, view: View, ledger: Ledger, env: str) -> Iterator[_Draft]:
        told, verdict = believed(ledger), view.status.verdict
        yield from _of_failovers(view, ledger, env)
        if self._down_s >= DOWN_S and told.get(HEALTH) != "down":
            yield _of_trouble(view, "down", env)
        elif verdict is Verdict.HEALTHY:
            if HEALTH in told and self._well_s >= _patience_s(view, ledger):
                yield _well_again(view)
        elif self._unwell_s >= DEGRADED_S and HEALTH not in told:
            yield _of_trouble(view, "down" if verdict in _NO_WRITES else "degraded", env)
        elif (told.get(HEALTH), verdict) == ("down", Verdict.DEGRADED) and view.at - _last_on(
            ledger, HEALTH
        ).at >= _patience_s(view, ledger):
            yield _of_trouble(view, "degraded", env, "Writes go on. ")
        waiting = _waiting(view)
        new = {
            t: p for t, p in waiting.items() if self._lasting_s[t] >= PROBLEM_S and t not in told
        }
        if new:
            first = next(iter(new.values()))
            topics = tuple((topic, problem.message) for topic, problem in new.items())
            yield _Draft("problem", _listed([*new.values()]), first.remedy, topics)
        if gone := [topic for topic, absent_s in self._absent_s.items() if absent_s >= GONE_S]:
            text = f"No longer a problem: {' '.join(told[topic] for topic in gone[:SHOWN])}"
            yield _Draft("resolved", text, "", tuple((topic, "") for topic in gone))

    def _made(self, view: View, ledger: Ledger, draft: _Draft) -> Message:
        """Two nodes that both believe to speak give the same message the same id."""
        number = 1 + max((each.number for each in ledger), default=0)
        topics = [topic for topic, _ in draft.topics]
        # A term has one failover, whatever else its tellers have seen.
        about = topics[0] if draft.kind == "failover" else f"{number} {draft.kind} {topics}"
        arrow = f" → {draft.remedy}" if draft.remedy else ""
        return Message(
            hashlib.sha256(self._salt + about.encode()).hexdigest()[:16],
            number,
            view.at,
            draft.kind,
            f"{view.status.state.topology.cluster}: {draft.text.strip()}{arrow}",
            view.status.verdict.value,
            draft.remedy,
            draft.topics,
        )


def is_safe(view: View) -> bool:
    """Return whether the heartbeat is due: the cluster is healthy, and so are its backups."""
    codes = (problem.code for problem in view.status.problems)
    of_backups = ("backup-", "no-backup", "no-repository", "rehearsal-")
    return view.status.verdict is Verdict.HEALTHY and not any(
        c.startswith(of_backups) for c in codes
    )


def _is_held(view: View) -> bool:
    reports = (node.report for node in view.status.state.answering)
    return any(report.agent.held for report in reports if report and report.agent)


def _waiting(view: View) -> dict[str, Problem]:
    """Return the problems beside the verdict that need a person, by their topics. That messages
    fail cannot be told by one."""
    news = (p for p in view.status.problems if p.is_news and p.code != "notify-failing")
    return {_topic(p.code, p): p for p in news if needs_a_person(p)}


def _topic(code: str | None, problem: Problem) -> str:
    return f"{code} {problem.node or ''}".strip()


def _last_on(ledger: Ledger, topic: str) -> Message:
    return next(each for each in reversed(ledger) if topic in dict(each.topics))


def _patience_s(view: View, ledger: Ledger) -> float:
    """Return how long good news waits: a node that flaps makes ever fewer messages."""
    recent = (each for each in ledger if view.at - each.at < RECENT_S)
    alarms = sum(each.kind in ("degraded", "down", "failover") for each in recent)
    return float(min(MOST_WELL_S, WELL_S * 4 ** min(max(0, alarms - 1), 8)))


def _of_failovers(view: View, ledger: Ledger, env: str) -> Iterator[_Draft]:
    topics = {topic for each in ledger for topic, _ in each.topics}
    recent = sum(m.kind == "failover" and view.at - m.at < RECENT_S for m in ledger)
    wait_s = UNSETTLED_S if failures_tolerated(view.status.state) is None else SETTLES_S
    for each in view.failovers:
        due = each.voted and each.old and wait_s <= view.at - each.at < OLD_NEWS_S
        if due and f"failover {each.term}" not in topics and recent < MOST_FAILOVERS:
            yield _of_failover(view, each, env, last=recent == MOST_FAILOVERS - 1)


def _of_failover(view: View, failover: Failover, env: str, *, last: bool) -> _Draft:
    out = "" if failover.out_s is None else f"; writes stopped for {failover.out_s:.1f} s"
    lost = datetime.fromtimestamp(failover.at - (failover.out_s or 0.0), UTC)
    text = f"{failover.old} was lost at {lost:%H:%M:%S} UTC. {failover.new} took over{out}."
    topics = ((f"failover {failover.term}", ""),)
    if last:
        text += " This keeps happening: further failovers of the next hours get no message."
    if view.status.verdict is Verdict.HEALTHY:
        text += " The cluster is healthy."
        return _Draft("failover", text, typed("inv history", env), topics)
    text += f" {one_more_loss(view.status.state)}"
    return _Draft("failover", text, _remedy(view, env), (*topics, (HEALTH, "degraded")))


def _of_trouble(view: View, state: str, env: str, first: str = "") -> _Draft:
    seen = view.status
    if view.has_majority or seen.verdict is Verdict.DEGRADED:
        text = f"{first}{_listed(_faults(view))} {one_more_loss(seen.state)}"
        return _Draft(state, text, _remedy(view, env), ((HEALTH, state),))
    away = ", ".join(node.name for node in seen.state.nodes if not node.answers)
    text = f"{view.me} cannot reach {away}. Unless they serve without it, writes have stopped."
    return _Draft(state, text, typed("inv status", env), ((HEALTH, state),))


def _well_again(view: View) -> _Draft:
    text = f"The cluster is well again, and {view.status.primary} is the primary."
    return _Draft("healthy", text, "", ((HEALTH, ""),))


def _faults(view: View) -> list[Problem]:
    return [problem for problem in view.status.problems if not problem.is_news]


def _remedy(view: View, env: str) -> str:
    """Return the first advice that does something."""
    remedies = (p.remedy for p in _faults(view) if p.remedy and "--watch" not in p.remedy)
    return next(remedies, typed("inv status", env))


def _listed(problems: list[Problem]) -> str:
    more = f" There are {len(problems) - SHOWN} more problems." if len(problems) > SHOWN else ""
    return " ".join(problem.message for problem in problems[:SHOWN]) + more
