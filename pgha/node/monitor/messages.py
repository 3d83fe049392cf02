"""Decides which alerts to send, and when: views and the ledger go in, new messages come out."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import takewhile

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.messages.problem_codes import DECLARED
from pgha.node.monitor.failovers import Failover
from pgha.node.monitor.ledger import Ledger, Message, open_topics
from pgha.node.monitor.view import View, as_user_command
from pgha.status.fault_tolerance import describe_fault_tolerance, failures_tolerated, needs_operator
from pgha.status.verdict import Verdict

HEALTH, OUTAGE, DRILL = "health", "outage", "drill"
# A failover is reported once the nodes have settled into their roles, unless it is older than
# OLD_NEWS_S.
SETTLES_S, UNSETTLED_S, OLD_NEWS_S = 5.0, 20.0, 600.0
DEGRADED_S, DOWN_S, PROBLEM_S = 60.0, 20.0, 60.0
# The "recovered" message waits this long, and four times as long for each further alert of the last
# RECENT_S.
RECOVERY_DELAY_S, MAX_RECOVERY_DELAY_S, RECENT_S = 15.0, 1800.0, 3 * 3600.0
# Short problems add up, until there has been none for this long.
FORGET_S = 600.0
RESOLVED_S = 300.0
# After this many recent failovers, one message in MERGED_S reports all further ones.
MOST_FAILOVERS, MERGED_S = 3, 300.0
# An operator's command may hold a node for this long before that counts as a problem.
HELD_S = 900.0
MAX_PROBLEMS_SHOWN = 3
# A problem that has grown into a more severe one is not resolved.
_MILDER = {each.code: each.grows_from for each in DECLARED if each.grows_from}
_NO_WRITES = (Verdict.DOWN, Verdict.SPLIT_BRAIN)
_UNSAFE = frozenset(each.code for each in DECLARED if each.stops_heartbeat)


@dataclass(frozen=True)
class _Draft:
    kind: str
    text: str
    remedy: str
    topics: tuple[tuple[str, str], ...]
    covers: tuple[str, ...] = ()


@dataclass
class _Condition:
    """The timers of one condition: a fault, a reduced tolerance for failures, or an outage.

    after: the number of the last message before the condition began or recurred.
    """

    after: int
    present_s: float = 0.0
    absent_s: float = 0.0


class Notifier:
    """Tracks how long each condition has lasted, and creates the alerts that are due.

    Every node tracks this, so that any of them can take over sending.

    salt: a value unique to this cluster and shared by its nodes, from which message IDs are
        derived.
    """

    def __init__(self, salt: bytes) -> None:
        self.salt = salt
        self._last: View | None = None
        self._unwell_s = self._down_s = self._well_s = self._held_s = 0.0
        self._conditions, self._number = dict[str, _Condition](), 0
        self._lasting_s = dict[str, float]()
        self._absent_s = dict[str, float]()

    def process_view(self, view: View, ledger: Ledger, passed_s: float, env: str) -> Message | None:
        """Process a view, `passed_s` after the last one; return the message that is due, if any."""
        self._advance_timers(view, open_topics(ledger), passed_s)
        self._number = max((each.number for each in ledger), default=0)
        report = view.own.report
        resting = report is None or report.initialising or report.assignment.stopped
        is_stranded = any(each.code == "upgrade-unfinished" for each in view.status.problems)
        if (resting and not is_stranded) or not view.sends_alerts:
            return None
        draft = next(self._drafts(view, ledger, env), None)
        if draft is None:
            return None
        self._number += 1
        return self._build_message(view, draft)

    def _advance_timers(self, view: View, reported: dict[str, str], passed_s: float) -> None:
        """Advance the timers.

        Time counts for a state only if both this view and the last show it.
        """
        last, self._last = self._last or view, view
        verdicts = (last.status.verdict, view.status.verdict)
        well = all(each is Verdict.HEALTHY for each in verdicts)
        self._held_s = self._held_s + passed_s if _is_held(view) else 0.0
        counted_s = 0.0 if _is_held(view) and self._held_s < HELD_S else passed_s
        counted_s = 0.0 if _is_explained_by_drill(view) else counted_s
        self._well_s = self._well_s + passed_s if well else 0.0
        self._down_s = self._down_s + counted_s if all(v in _NO_WRITES for v in verdicts) else 0.0
        if Verdict.HEALTHY not in verdicts:
            self._unwell_s += counted_s
        elif self._well_s > FORGET_S or HEALTH in reported:
            self._unwell_s = 0.0
        self._advance_condition_timers(
            _name_fault_conditions(last), _name_fault_conditions(view), passed_s, counted_s
        )
        now = _warnings_needing_operator(view)
        before = self._lasting_s
        self._lasting_s = {t: before[t] + passed_s if t in before else 0.0 for t in now}
        # A problem may be absent only because its node did not report, so count time only if all
        # nodes did.
        whole_s = passed_s if len(view.answering) == len(view.status.state.nodes) else 0.0
        there = {
            _alert_topic(c, p) for p in view.status.problems for c in (p.code, _MILDER.get(p.code))
        }
        gone = (topic for topic in reported if topic != HEALTH and topic not in there)
        self._absent_s = {topic: self._absent_s.get(topic, 0.0) + whole_s for topic in gone}

    def _advance_condition_timers(
        self, before: tuple[str, ...], now: tuple[str, ...], passed_s: float, counted_s: float
    ) -> None:
        for name in now:
            each = self._conditions.setdefault(name, _Condition(self._number))
            each.absent_s = 0.0
            if name in before:
                each.present_s += counted_s
            else:
                each.after = self._number
        for name in self._conditions.keys() - {*now}:
            each = self._conditions[name]
            each.absent_s += passed_s
            # Short episodes add up until an alert is due; the next episode then starts from zero.
            if each.absent_s > FORGET_S or each.present_s >= DEGRADED_S:
                del self._conditions[name]

    def _is_reported(self, name: str, ledger: Ledger) -> bool:
        """Tell whether an alert has already reported the condition `name`.

        A recurring fault counts as reported if the last alert names it; a second outage never does.
        Any alert since the condition began counts too: in a partition, two nodes may report
        different faults, and would otherwise alternate forever.
        """
        since_healthy = takewhile(lambda each: each.verdict != Verdict.HEALTHY, reversed(ledger))
        alerts = [each for each in since_healthy if HEALTH in dict(each.topics)]
        for each in alerts:
            recent = each.number > self._conditions[name].after
            if name in each.covers and (recent or (each is alerts[0] and name != OUTAGE)):
                return True
        return False

    def _health_drafts(self, view: View, ledger: Ledger, env: str) -> Iterator[_Draft]:
        reported, verdict = open_topics(ledger).get(HEALTH), view.status.verdict
        new = [name for name in _name_fault_conditions(view) if not self._is_reported(name, ledger)]
        worse = any(self._conditions[name].present_s >= DEGRADED_S for name in new)
        unwell = worse or (self._unwell_s >= DEGRADED_S and not reported)
        if verdict is Verdict.HEALTHY:
            if reported and self._well_s >= _recovery_delay_s(view, ledger):
                yield _draft_recovery_message(view)
        elif verdict in _NO_WRITES:
            if unwell or (OUTAGE in new and self._down_s >= DOWN_S):
                yield _draft_problem_alert(view, "down", env, new)
        elif reported == "down":
            if worse or abs(view.at - _last_message_on(ledger, HEALTH).at) >= _recovery_delay_s(
                view, ledger
            ):
                draft = _draft_problem_alert(view, "degraded", env, new)
                yield replace(draft, text=f"Writes have resumed. {draft.text}")
        elif unwell:
            yield _draft_problem_alert(view, "degraded", env, new)

    def _drafts(self, view: View, ledger: Ledger, env: str) -> Iterator[_Draft]:
        reported = open_topics(ledger)
        for drilled in _due_failovers(view, ledger, is_drill=True):
            yield _draft_drill_alert(drilled, env)
        if failovers := _unreported_failovers(view, ledger):
            known = [
                name for name in _name_fault_conditions(view) if self._is_reported(name, ledger)
            ]
            draft = _draft_failover_alert(view, failovers, known, env)
            texts, topics = _unreported_stalls(view, failovers, ledger)
            yield replace(draft, text=" ".join((draft.text, *texts)), topics=draft.topics + topics)
        told = {topic for each in ledger for topic, _ in each.topics}
        earlier = [each for each in view.failovers if f"failover {each.term}" in told]
        texts, topics = _unreported_stalls(view, earlier, ledger)
        if texts:
            yield _Draft("problem", " ".join(texts), as_user_command(inv("history"), env), topics)
        yield from self._health_drafts(view, ledger, env)
        verdict = view.status.verdict
        # A different verdict gets its own alert if it lasts.
        still = f" The cluster is still {verdict}." if reported.get(HEALTH) == verdict else ""
        waiting = _warnings_needing_operator(view)
        new = {
            t: p
            for t, p in waiting.items()
            if self._lasting_s[t] >= PROBLEM_S and t not in reported
        }
        if new:
            first = next(iter(new.values()))
            topics = tuple((t, p.message.removesuffix(f" {p.evidence}")) for t, p in new.items())
            yield _Draft("problem", _format_problems([*new.values()]) + still, first.remedy, topics)
        if gone := [topic for topic, absent_s in self._absent_s.items() if absent_s >= RESOLVED_S]:
            text = f"Resolved: {' '.join(reported[topic] for topic in gone[:MAX_PROBLEMS_SHOWN])}"
            yield _Draft("resolved", text + still, "", tuple((topic, "") for topic in gone))

    def _build_message(self, view: View, draft: _Draft) -> Message:
        """Turn a draft into a message.

        Two nodes that both believe they are the sender give the same message the same ID.
        """
        number, topics = self._number, [*(topic for topic, _ in draft.topics), *draft.covers]
        # A term has one failover, so its ID must not depend on what else the sender has observed.
        about = topics[0] if draft.kind == "failover" else f"{number} {draft.kind} {topics}"
        arrow = f" → {draft.remedy}" if draft.remedy else ""
        return Message(
            hashlib.sha256(self.salt + about.encode()).hexdigest()[:16],
            number,
            view.at,
            draft.kind,
            f"{view.status.state.topology.cluster}: {draft.text.strip()}{arrow}",
            view.status.verdict.value,
            draft.remedy,
            draft.topics,
            covers=draft.covers,
        )


def should_send_heartbeat(view: View) -> bool:
    """Tell whether to send the heartbeat: clients are served, and backups and checks work."""
    unsafe = any(problem.code in _UNSAFE for problem in view.status.problems)
    return view.status.verdict is Verdict.HEALTHY and not unsafe


def _name_fault_conditions(view: View) -> tuple[str, ...]:
    """Return a name for each thing that is wrong.

    A worse state has more names, so that each can be timed separately.
    """
    seen = view.status
    if seen.verdict is Verdict.HEALTHY:
        return ()
    levels = range(failures_tolerated(seen.state) or 0, len(seen.state.nodes) // 2)
    names = (
        *(_alert_topic(problem.code, problem) for problem in _problems_to_alert(view)),
        *(f"tolerates at most {level}" for level in levels),
        *((OUTAGE,) if seen.verdict in _NO_WRITES else ()),
    )
    return tuple(dict.fromkeys(names))


def _is_held(view: View) -> bool:
    reports = (node.report for node in view.status.state.answering)
    return any(report.agent.held for report in reports if report and report.agent)


def _is_explained_by_drill(view: View) -> bool:
    """Tell whether the node that a drill is breaking is all that is wrong.

    That node cannot judge the others while it is cut off.
    """
    if view.victim == view.me:
        return True
    is_alone = all(problem.node == view.victim for problem in _problems_to_alert(view))
    return view.status.verdict is Verdict.DEGRADED and is_alone


def _without_drills(ledger: Ledger) -> Iterator[Message]:
    """Yield the alerts that count for the limits on further alerts."""
    return (each for each in ledger if DRILL not in dict(each.topics))


def _warnings_needing_operator(view: View) -> dict[str, Problem]:
    """Return the warnings that need an operator but do not affect the verdict, by topic.

    "notify-failing" is omitted, because an alert could not deliver it.
    """
    news = (p for p in view.status.problems if p.is_news and p.code != "notify-failing")
    return {_alert_topic(p.code, p): p for p in news if needs_operator(p)}


def _alert_topic(code: str | None, problem: Problem) -> str:
    return " ".join(filter(None, (code, problem.node, problem.subject)))


def _last_message_on(ledger: Ledger, topic: str) -> Message:
    return next(each for each in reversed(ledger) if topic in dict(each.topics))


def _recovery_delay_s(view: View, ledger: Ledger) -> float:
    """Return how long a recovery message is delayed, so that a flapping node sends ever fewer."""
    recent = (each for each in _without_drills(ledger) if abs(view.at - each.at) < RECENT_S)
    alarms = sum(each.kind in ("degraded", "down", "failover") for each in recent)
    return float(min(MAX_RECOVERY_DELAY_S, RECOVERY_DELAY_S * 4 ** min(max(0, alarms - 1), 8)))


def _unreported_failovers(view: View, ledger: Ledger) -> list[Failover]:
    alerts = (each for each in _without_drills(ledger) if each.kind == "failover")
    recent = [each.at for each in alerts if abs(view.at - each.at) < RECENT_S]
    if len(recent) >= MOST_FAILOVERS and abs(view.at - recent[-1]) < MERGED_S:
        return []
    return _due_failovers(view, ledger, is_drill=False)


def _due_failovers(view: View, ledger: Ledger, *, is_drill: bool) -> list[Failover]:
    topics = {topic for each in ledger for topic, _ in each.topics}
    wait_s = UNSETTLED_S if failures_tolerated(view.status.state) is None else SETTLES_S
    due = (f for f in view.failovers if f.voted and f.old and wait_s <= view.at - f.at < OLD_NEWS_S)
    return [f for f in due if f.is_drill == is_drill and f"failover {f.term}" not in topics]


def _draft_drill_alert(failover: Failover, env: str) -> _Draft:
    """Draft a drill's alert, without suppressing later alerts."""
    topics = ((f"failover {failover.term}", ""), (DRILL, ""))
    text = f"Drill: {_describe_failover(failover)}"
    return _Draft("failover", text, as_user_command(inv("history"), env), topics)


def _describe_failover(last: Failover) -> str:
    out = "" if last.out_s is None else f"; writes stopped for {last.out_s:.1f} s"
    lost = datetime.fromtimestamp(last.at - (last.out_s or 0.0), UTC)
    return f"Primary {last.old} was lost at {lost:%H:%M:%S} UTC. {last.new} took over{out}."


def _unreported_stalls(
    view: View, failovers: list[Failover], ledger: Ledger
) -> tuple[tuple[str, ...], tuple[tuple[str, str], ...]]:
    """Return the sentences and topics for the failovers whose old primary had only stalled.

    That becomes known when it runs again, which may be after the failover's alert.
    """
    told, found = {topic for each in ledger for topic, _ in each.topics}, dict[str, str]()
    for node in view.status.state.answering:
        term, stalled_s = (node.report and node.report.agent and node.report.agent.replaced) or (
            0,
            0,
        )
        cause = next((each for each in view.failovers if each.term > term), None)
        if stalled_s and cause in failovers and f"stall {term}" not in told:
            found[f"stall {term}"] = f"The host of {node.name} had stalled for {stalled_s:.1f} s."
    return tuple(found.values()), tuple((topic, "") for topic in found)


def _draft_failover_alert(
    view: View, failovers: list[Failover], known: list[str], env: str
) -> _Draft:
    """Draft the alert for one or more failovers.

    known: the conditions that earlier alerts reported. Other faults may be transient, so they are
        not listed.
    """
    *earlier, last = failovers
    text = _describe_failover(last)
    if earlier:
        text += f" There were {len(failovers)} failovers since the last alert."
    topics = tuple((f"failover {each.term}", "") for each in reversed(failovers))
    if view.status.verdict is Verdict.HEALTHY:
        text += " The cluster is healthy."
        return _Draft(
            "failover", text, as_user_command(inv("history"), env), (*topics, (HEALTH, ""))
        )
    if view.status.verdict in _NO_WRITES:
        down = _draft_problem_alert(view, "down", env, [])
        return replace(
            down, kind="failover", text=f"{text} {down.text}", topics=topics + down.topics
        )
    text += "".join(f" [{p.code}]" for p in _problems_to_alert(view) if p.node == last.old)
    others = {_alert_topic(p.code, p): p for p in _problems_to_alert(view) if p.node != last.old}
    listed = _format_problems([problem for name, problem in others.items() if name in known])
    text = " ".join(filter(None, (text, listed, describe_fault_tolerance(view.status.state))))
    covers = tuple(
        name for name in _name_fault_conditions(view) if name in known or name not in others
    )
    return _Draft(
        "failover", text, _choose_remedy(view, env), (*topics, (HEALTH, "degraded")), covers
    )


def _draft_problem_alert(view: View, state: str, env: str, new: list[str]) -> _Draft:
    seen, topics = view.status, ((HEALTH, state),)
    if view.has_majority or seen.verdict is Verdict.DEGRADED:
        faults = sorted(_problems_to_alert(view), key=lambda p: _alert_topic(p.code, p) not in new)
        text = f"{_format_problems(faults)} {describe_fault_tolerance(seen.state)}"
        return _Draft(state, text, _choose_remedy(view, env), topics, _name_fault_conditions(view))
    away = ", ".join(node.name for node in seen.state.nodes if not node.answers)
    text = (
        f"{view.me} cannot reach {away}, so it cannot tell whether the cluster is still accepting "
        "writes."
    )
    own = [p for p in _problems_to_alert(view) if p.node and seen.state.node(p.node).answers]
    text = f"{text} {_format_problems(own)}"
    return _Draft(
        state, text, as_user_command(inv("status"), env), topics, _name_fault_conditions(view)
    )


def _draft_recovery_message(view: View) -> _Draft:
    text = f"The cluster has recovered, and {view.status.primary} is the primary."
    return _Draft("healthy", text, "", ((HEALTH, ""),))


def _problems_to_alert(view: View) -> list[Problem]:
    return [problem for problem in view.status.problems if not problem.is_news]


def _choose_remedy(view: View, env: str) -> str:
    """Return the first remedy that is more than watching, or else the status command."""
    remedies = (p.remedy for p in _problems_to_alert(view) if p.remedy and not _watches(p.remedy))
    return next(remedies, as_user_command(inv("status"), env))


def _watches(remedy: str) -> bool:
    return any("--watch" in command.flags for command in Remedy(remedy).commands)


def _format_problems(problems: list[Problem]) -> str:
    rest = ", ".join(
        _alert_topic(problem.code, problem) for problem in problems[MAX_PROBLEMS_SHOWN:]
    )
    more = f" Also: {rest}." if rest else ""
    return " ".join(f"{p.message} [{p.code}]" for p in problems[:MAX_PROBLEMS_SHOWN]) + more
