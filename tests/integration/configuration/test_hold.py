"""A planned restart of the primary, that is interrupted or whose hold fails.

The tests share a cluster.
"""

from __future__ import annotations

import itertools
import json
import threading
import time

import pytest

from pgha import Cluster
from pgha.cluster.verbs import VerbClient
from pgha.hosts.container import Container
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed, Unreachable
from pgha.operations.execute import Listener
from pgha.waiting import wait_until
from tests.extent import repetitions
from tests.integration.configuration.applying import writing_without_loss
from tests.integration.interruptions import Interrupter
from tests.integration.queries import sql
from tests.integration.real_cluster import RealCluster

# Lowering max_connections would first restart Pgpool-II, and so open the sessions early.
LIMIT, VALUES = "max_locks_per_transaction", itertools.count(120, -1)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    own = RealCluster("hold", tmp_path_factory.mktemp("hold"))
    own.set_postgres_settings(**{LIMIT: str(next(VALUES))})
    try:
        own.inv("init")
        own.client.start()
        yield own
    finally:
        own.tear_down()


@pytest.fixture
def cluster(made):
    """A healthy cluster whose file lowers a limit, so that `apply` restarts the primary."""
    made.wait_for_verdict("healthy")
    made.limit = str(next(VALUES))
    made.env.with_suffix(".postgresql.conf").write_text(f"{LIMIT} = {made.limit}\n")
    return made


def disturb(monkeypatch, before_sending):
    """Call `before_sending(container, channel, request)` for each request on the real sessions."""

    class Disturbed:
        def __init__(self, session, *where):
            self.session, self.where, self.close = session, where, session.close

        def ask(self, line, *, timeout_s):
            before_sending(*self.where, json.loads(line))
            return self.session.ask(line, timeout_s=timeout_s)

    session, agent = Container.session, Container.agent
    monkeypatch.setattr(
        Container,
        "session",
        lambda self, words, **more: (
            Disturbed(session(self, words, **more), self.name, "verbs")
            if words[0] == "pgha-node"
            else session(self, words, **more)
        ),
    )
    monkeypatch.setattr(Container, "agent", lambda self: Disturbed(agent(self), self.name, "agent"))


def load(cluster, listener=None):
    return Cluster.load(str(cluster.env), environ={}, listener=listener)


def leadership(cluster):
    status = cluster.wait_for_verdict("healthy")
    return status["primary"], [node["postgres"]["timeline"] for node in status["nodes"]]


def is_lease(request, *, firm):
    return (
        request["verb"] == "lease" and (str(request["args"].get("firm")).lower() == "true") == firm
    )


@pytest.mark.parametrize(
    "paused", repetitions([True, False], 1), ids=["failover paused", "failover on"]
)
def test_the_agent_undoes_an_interrupted_restart_of_the_primary(cluster, paused):
    """The next test finishes the change."""
    old = cluster.status()["primary"]
    with load(cluster, Interrupter(f"Stop PostgreSQL on {old}")) as own:
        if paused:
            own.pause()
        with pytest.raises(KeyboardInterrupt):
            own.apply()
    new = wait_until(
        lambda: cluster.status()["primary"], timeout_s=60, what="there is a primary", pause_s=0.5
    )
    assert not paused or new == old
    assert sql(cluster, new, f"SHOW {LIMIT}") != cluster.limit
    cluster.inv("resume")


def test_the_primary_keeps_its_term_although_a_session_starts_late_and_replay_is_paused(
    cluster, monkeypatch
):
    """On a busy host, a session's first message waits for seconds while Python starts.

    A standby that has paused its replay does not reconnect, so the witness confirms the restart.
    """
    before, stopping, sent = leadership(cluster), threading.Event(), []
    sql(cluster, "node-0" if before[0] == "node-1" else "node-1", "SELECT pg_wal_replay_pause()")

    def delay(container, channel, request):
        if (
            channel == "verbs"
            and is_lease(request, firm=False)
            and not container.endswith(before[0])
        ):
            stopping.wait(4)
        elif request["args"].get("services") == "all":
            stopping.set()
        elif is_lease(request, firm=True) and stopping.is_set() and "serve" not in sent:
            time.sleep(1.5)  # The next renewal is late too, but within the lease.
        if stopping.is_set():
            sent.append("yielding lease" if is_lease(request, firm=False) else request["verb"])

    disturb(monkeypatch, delay)
    with writing_without_loss(cluster), load(cluster) as own:
        own.apply(confirm=lambda _: True)
    assert leadership(cluster) == before
    assert "yielding lease" not in sent[: sent.index("confirm")]
    assert sql(cluster, before[0], f"SHOW {LIMIT}") == cluster.limit


def test_the_primary_keeps_running_if_the_others_do_not_confirm_the_hold(cluster, monkeypatch):
    before, verbs = leadership(cluster), []

    def drop(container, channel, request):
        verbs.append(request["args"].get("services"))
        if is_lease(request, firm=True) and not container.endswith(before[0]):
            raise Unreachable("The message was lost.")

    disturb(monkeypatch, drop)
    with load(cluster) as own, pytest.raises(Failed) as failure:
        own.apply(confirm=lambda _: True)
    assert "did not confirm" in failure.value.message
    assert "settings failed" not in failure.value.message
    assert (failure.value.next, "all" in verbs) == (AGAIN, False)
    assert leadership(cluster) == before


def test_apply_plans_again_if_another_node_is_elected_anyway(cluster, monkeypatch):
    old, _ = leadership(cluster)
    hold_firmly, lines = VerbClient.hold_firmly, []

    class RestoresTheHold(Listener):
        def said(self, line):
            if "Planning again" in line:
                lines.append(line)
                monkeypatch.setattr(VerbClient, "hold_firmly", hold_firmly)

    monkeypatch.setattr(VerbClient, "hold_firmly", lambda *_: {})
    with (
        writing_without_loss(cluster),
        load(cluster, RestoresTheHold()) as own,
    ):
        own.apply(confirm=lambda _: True)
    assert (len(lines), leadership(cluster)[0] == old) == (1, False)
    assert "matches its configuration" in cluster.inv("apply", "--json").json["title"]
