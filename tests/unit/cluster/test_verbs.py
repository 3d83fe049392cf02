"""Tests for the sessions that run verbs on nodes, including stuck, dead and slow ones."""

from __future__ import annotations

import json
import threading
import time
from types import SimpleNamespace
from typing import cast

import pytest

from pgha.cluster import verbs as nodes
from pgha.cluster.verbs import VerbClient, VerbError, _Channel
from pgha.hosts.reach import Reach
from pgha.messages.errors import Unreachable
from pgha.protocol.verbs import Lease
from pgha.waiting import at_once, wait_until


class StuckSession:
    """A session that hangs, like a Paramiko channel whose lock a signal has left taken."""

    def ask(self, line: str, *, timeout_s: float) -> str:
        threading.Event().wait()
        raise AssertionError

    def close(self) -> None:
        raise AssertionError


def install_session(verbs: VerbClient, session: object) -> None:
    """Install a session as if it had been opened earlier."""
    verbs._channels_for("node-0").verbs._session = session  # type: ignore[assignment]


def test_stuck_session_does_not_keep_a_command_from_finishing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(nodes, "HOLD_S", 0.1)
    verbs = VerbClient(cast(Reach, None))
    began = time.monotonic()
    with verbs.held("a test"):
        install_session(verbs, StuckSession())
    # Without its timeout of 1.1 s, the release would hang forever.
    assert time.monotonic() - began < 30.0


class DeadSession:
    """A dead session, whose container has been restarted."""

    def ask(self, line: str, *, timeout_s: float) -> str:
        raise Unreachable("The connection is lost.")

    def close(self) -> None:
        pass


class RefusingSession(DeadSession):
    """A session that refuses every verb with the code `asked`."""

    def ask(self, line: str, *, timeout_s: float) -> str:
        return '{"ok": false, "code": "asked", "exit": 3}'


class PartitionedSession(DeadSession):
    """A session whose node cannot reach the primary."""

    def ask(self, line: str, *, timeout_s: float) -> str:
        return '{"ok": false, "code": "upstream", "exit": 1}'


class BusySession(DeadSession):
    """A session whose node reports `busy` twice."""

    codes = ("busy", "busy", "done")

    def ask(self, line: str, *, timeout_s: float) -> str:
        code, *self.codes = self.codes
        return f'{{"ok": false, "code": "{code}", "exit": 3}}'


def test_verb_is_retried_until_its_timeout_while_the_node_is_busy() -> None:
    verbs = VerbClient(cast(Reach, None))
    install_session(verbs, BusySession())
    with pytest.raises(VerbError) as answer:
        verbs.ask("node-0", "rewind", {"upstream": "node-1"}, timeout_s=30.0)
    assert answer.value.code == "done"
    install_session(verbs, BusySession())
    with pytest.raises(VerbError) as answer:
        verbs.ask("node-0", "rewind", {"upstream": "node-1"}, timeout_s=0.0)
    assert answer.value.code == "busy"


class WorkingReach:
    """A fake Reach that opens a working session on every request."""

    def container(self, node: str) -> WorkingReach:
        return self

    def session(self, words: tuple[str, ...]) -> RefusingSession:
        return RefusingSession()

    def agent(self) -> RefusingSession:
        return self.session(())


def test_probe_succeeds_on_a_new_session_if_the_old_one_is_dead() -> None:
    verbs = VerbClient(cast(Reach, WorkingReach()))
    install_session(verbs, DeadSession())
    with pytest.raises(VerbError) as answer:
        verbs.ask("node-0", "probe", {}, timeout_s=30.0)
    assert answer.value.code == "asked"


def test_verb_uses_a_new_session_after_a_container_restart() -> None:
    verbs = VerbClient(cast(Reach, WorkingReach()))
    install_session(verbs, DeadSession())
    verbs.forget("node-0")
    with pytest.raises(VerbError) as answer:
        verbs.ask("node-0", "promote", {}, timeout_s=30.0)
    assert answer.value.code == "asked"


class SlowStartingReach(DeadSession):
    """A Reach and session that take longer to start than a probe's timeout."""

    started = threading.Event()
    begun = 0

    def container(self, node: str) -> SlowStartingReach:
        return self

    def session(self, words: tuple[str, ...]) -> SlowStartingReach:
        self.begun += 1
        return self

    def agent(self) -> SlowStartingReach:
        return self.session(())

    def ask(self, line: str, *, timeout_s: float) -> str:
        if not self.started.wait(timeout_s):
            raise Unreachable("It is late.")
        return '{"ok": false, "code": "asked", "exit": 3}'


def test_session_that_starts_too_slowly_for_one_probe_is_reused_by_the_next() -> None:
    """On a busy machine, a session that was restarted for each probe would never respond."""
    reach = SlowStartingReach()
    verbs = VerbClient(cast(Reach, reach))

    def look(limit_s: float) -> object:
        job = {"node-0": lambda: verbs.ask("node-0", "probe", {}, timeout_s=limit_s)}
        return at_once(job, timeout_s=limit_s)["node-0"]

    assert isinstance(look(0.01), Unreachable)
    assert isinstance(look(0.01), Unreachable)
    reach.started.set()
    seen = look(30.0)
    assert isinstance(seen, VerbError)
    assert (seen.code, reach.begun) == ("asked", 1)


class BlockingReach(DeadSession):
    """A Reach whose probes block until `answers` is set.

    It records the requests per channel.
    """

    def __init__(self) -> None:
        self.asked: dict[str, list[str]] = {"agent": [], "verbs": []}
        self.looked_at, self.answers = threading.Event(), threading.Event()

    def container(self, node: str) -> BlockingReach:
        return self

    def agent(self) -> RecordingChannel:
        return RecordingChannel(self, "agent")

    def session(self, words: tuple[str, ...]) -> RecordingChannel:
        return RecordingChannel(self, "verbs")


class RecordingChannel(DeadSession):
    def __init__(self, of: BlockingReach, name: str) -> None:
        self.of, self.asked = of, of.asked[name]

    def ask(self, line: str, *, timeout_s: float) -> str:
        self.asked.append(json.loads(line)["verb"])
        if self.asked[-1] == "probe":
            self.of.looked_at.set()
            assert self.of.answers.wait(30.0)
        return '{"ok": false, "code": "asked", "exit": 3}'


@pytest.mark.parametrize("begins", [True, False], ids=["a command begins", "a command ends"])
def test_agent_that_responds_late_is_held_only_while_a_command_is_running(
    begins: bool,
) -> None:
    """An agent that stayed held after the command ended would take no part in elections."""
    reach = BlockingReach()
    verbs = VerbClient(cast(Reach, reach))

    def look() -> None:
        with pytest.raises(VerbError):
            verbs.ask("node-0", "probe", {}, timeout_s=30.0)

    looking = threading.Thread(target=look)
    command = verbs.held("a command")
    if not begins:
        command.__enter__()
    looking.start()
    assert reach.looked_at.wait(30.0)
    if begins:
        command.__enter__()
    else:
        command.__exit__(None, None, None)
    reach.answers.set()
    looking.join(30.0)
    assert reach.asked["agent"] == (["probe", "hold"] if begins else ["hold", "probe", "release"])


def test_verb_is_not_resent_after_a_lost_connection() -> None:
    verbs = VerbClient(cast(Reach, WorkingReach()))
    install_session(verbs, DeadSession())
    with pytest.raises(Unreachable):
        verbs.ask("node-0", "promote", {"term": "2"}, timeout_s=30.0)


def test_verb_that_cannot_reach_the_primary_counts_as_refused() -> None:
    verbs = VerbClient(cast(Reach, None))
    install_session(verbs, PartitionedSession())
    with pytest.raises(VerbError) as answer:
        verbs.ask("node-0", "follow", {"upstream": "node-1"}, timeout_s=30.0)
    assert answer.value.refused


@pytest.mark.parametrize(
    "said",
    [
        "There is no verb of_tomorrow.",
        "Unknown arguments: of_tomorrow.",
        "This node does not support the operation 'of_tomorrow'.",
        "Internal error: unknown arguments: of_tomorrow.",
        "Internal error: unknown backup type 'keep'.",
    ],
)
def test_unknown_verb_error_advises_updating_the_image(said) -> None:
    error = VerbError("node-0", {"ok": False, "code": "usage", "error": said}, None)
    assert (error.unsupported, error.next) == (True, "inv build")
    assert error.details[0].startswith("If node-0 uses an older image")


def test_any_other_usage_error_is_shown_as_it_is_and_blames_no_image() -> None:
    said = "Internal error: pgha-node's input is not valid JSON."
    error = VerbError("node-0", {"ok": False, "code": "usage", "error": said}, None)
    assert (error.unsupported, error.next, error.details) == (False, "", ())
    assert error.message == f"node-0: {said}"


class WithAgent(DeadSession):
    """A container with or without a responding agent.

    begun: how many sessions had to start a Python process.
    """

    def __init__(self, answers: bool) -> None:
        self.answers, self.begun = answers, 0

    def container(self, node: str) -> WithAgent:
        return self

    def agent(self) -> WithAgent:
        if not self.answers:
            raise Unreachable("No agent runs.")
        return self

    def session(self, words: tuple[str, ...]) -> RefusingSession:
        self.begun += 1
        return RefusingSession()

    def ask(self, line: str, *, timeout_s: float) -> str:
        return '{"ok": false, "code": "asked", "exit": 3}'


@pytest.mark.parametrize("answers", [True, False])
def test_probe_is_answered_by_the_agent_if_one_is_running(answers: bool) -> None:
    reach = WithAgent(answers)
    with pytest.raises(VerbError) as answer:
        VerbClient(cast(Reach, reach)).ask("node-0", "probe", {}, timeout_s=30.0)
    assert (answer.value.code, reach.begun) == ("asked", 0 if answers else 1)


def test_agent_is_held_before_the_probe_and_then_also_by_the_verb_session() -> None:
    reach = BlockingReach()
    reach.answers.set()
    verbs = VerbClient(cast(Reach, reach))
    with verbs.held("a command"):
        with pytest.raises(VerbError):
            verbs.ask("node-0", "probe", {}, timeout_s=30.0)
        assert reach.asked["agent"] == ["hold", "probe"]
        wait_until(lambda: reach.asked["verbs"] == ["hold"], timeout_s=30.0, what="a session holds")
    assert reach.asked == {"agent": ["hold", "probe", "release"], "verbs": ["hold", "release"]}


def test_a_session_that_opened_between_two_holds_gets_the_lease_of_the_second():
    sent, leases = [], [None]
    session = SimpleNamespace(ask=lambda line, timeout_s: sent.append(json.loads(line)["verb"]))
    channel = _Channel(lambda: session, lambda: leases[-1])
    channel.begin("failover")
    leases.append(Lease("second"))
    channel.ask({"verb": "promote"}, lambda: "failover", 1.0)
    assert sent == ["hold", "lease", "hold", "promote"]


def test_the_lease_is_renewed_through_the_other_channel_while_one_hangs(monkeypatch):
    monkeypatch.setattr(nodes, "HOLD_S", 0.1)
    monkeypatch.setattr(nodes, "RENEW_LEASE_S", 0.05)
    verbs, asked = VerbClient(cast(Reach, None)), []
    with verbs.held("a test", ["node-0"]):
        verbs._channels_for("node-0").agent._session = StuckSession()
        install_session(verbs, SimpleNamespace(ask=lambda line, **_: asked.append(line) or "{}"))
        wait_until(lambda: str(asked).count('"lease"') > 3, timeout_s=30, what="it is renewed")


def test_the_firm_lease_is_the_last_to_arrive_although_a_session_starts_late():
    """A node keeps the last lease. If that yields, a planned restart causes an election."""
    arrived, starting, started = [], threading.Event(), threading.Event()

    def answer(line, **_):
        if (request := json.loads(line))["verb"] == "lease":
            arrived.append(str(request["args"].get("firm")).lower() == "true")
        return '{"ok": true}'

    def answer_once_started(line, **_):
        starting.set()
        started.wait(0.3)
        return answer(line)

    sessions = {"agent": answer, "session": answer_once_started}
    node = SimpleNamespace(
        **{name: lambda *_, ask=ask: SimpleNamespace(ask=ask) for name, ask in sessions.items()}
    )
    verbs = VerbClient(cast(Reach, SimpleNamespace(container=lambda _: node)))
    with verbs.held("apply", ["node-1"]):
        with pytest.raises(VerbError):  # These answers have no report.
            verbs.ask("node-1", "probe", {}, timeout_s=30.0)
        assert starting.wait(30.0)
        verbs.hold_firmly(True, ["node-1"])
        started.set()
        wait_until(lambda: arrived.count(False) >= 2, timeout_s=30, what="the late lease arrives")
        assert arrived[-1] is True


def test_a_channel_that_another_thread_closes_during_a_hold_counts_as_broken() -> None:
    class ClosedAfterOneAnswer:
        is_closed = False

        def ask(self, line: str, *, timeout_s: float) -> str:
            if self.is_closed:
                raise Unreachable("The session is closed.")
            channel.close()
            return '{"ok": true}'

        def close(self) -> None:
            self.is_closed = True

    channel = _Channel(ClosedAfterOneAnswer, lambda: Lease("token"))
    assert channel.renew_lease(lambda: "a test", 1.0) is None
    assert not channel.is_open
