"""A planned restart of the primary, while the hold's messages are late or lost."""

from __future__ import annotations

import itertools
import json
import threading
import time

import pytest

from pgha import Cluster
from pgha.advice import AGAIN
from pgha.cluster.verbs import VerbClient
from pgha.errors import Failed, Unreachable
from pgha.hosts.container import Container
from pgha.operations.execute import Listener
from pgha.waiting import wait_until
from tests.integration.configuration.applying import writing_without_loss
from tests.integration.real_cluster import RealCluster

LIMITS = itertools.count(90, -1)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    own = RealCluster("hold", tmp_path_factory.mktemp("hold"))
    own.set_postgres_settings(max_connections=str(next(LIMITS)))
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
    made.set_postgres_settings(max_connections=str(next(LIMITS)))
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


def test_a_session_that_starts_late_does_not_take_back_the_firm_hold(cluster, monkeypatch):
    """On a busy host, a session's first message waits for seconds while Python starts."""
    before, stopping, sent = leadership(cluster), threading.Event(), []

    def delay(container, channel, request):
        if (
            channel == "verbs"
            and is_lease(request, firm=False)
            and not container.endswith(before[0])
        ):
            stopping.wait(4)
        elif request["verb"] == "halt":
            stopping.set()
        elif is_lease(request, firm=True) and stopping.is_set() and "serve" not in sent:
            time.sleep(1.5)  # The next renewal is late too, but within the lease.
        sent.append("yielding lease" if is_lease(request, firm=False) else request["verb"])

    disturb(monkeypatch, delay)
    with writing_without_loss(cluster), load(cluster) as own:
        own.apply(confirm=lambda _: True)
    assert leadership(cluster) == before
    assert "yielding lease" not in sent[sent.index("halt") : sent.index("confirm")]


def test_the_primary_keeps_running_if_the_others_do_not_confirm_the_hold(cluster, monkeypatch):
    before, verbs = leadership(cluster), []

    def drop(container, channel, request):
        verbs.append(request["verb"])
        if is_lease(request, firm=True) and not container.endswith(before[0]):
            raise Unreachable("The message was lost.")

    disturb(monkeypatch, drop)
    with load(cluster) as own, pytest.raises(Failed) as failure:
        own.apply(confirm=lambda _: True)
    assert "did not confirm" in failure.value.message
    assert "settings failed" not in failure.value.message
    assert (failure.value.next, "halt" in verbs) == (AGAIN, False)
    assert leadership(cluster) == before


def test_apply_plans_again_if_another_node_is_elected_anyway(cluster, monkeypatch):
    old, _ = leadership(cluster)
    hold_firmly, lines = VerbClient.hold_firmly, []

    class AwaitsTheElection(Listener):
        said = staticmethod(lines.append)

        def finished(self, done):
            if (
                done.step.title == f"Stop PostgreSQL on {old}"
                and VerbClient.hold_firmly is not hold_firmly
            ):
                wait_until(
                    lambda: cluster.look()["primary"] not in (None, old),
                    timeout_s=60,
                    what="another node is elected",
                )
                monkeypatch.setattr(VerbClient, "hold_firmly", hold_firmly)

    monkeypatch.setattr(VerbClient, "hold_firmly", lambda *_: {})
    with (
        writing_without_loss(cluster),
        load(cluster, AwaitsTheElection()) as own,
    ):
        own.apply(confirm=lambda _: True)
    assert any("Planning again" in line for line in lines)
    cluster.wait_for_verdict("healthy")
    assert "matches its configuration" in cluster.inv("apply", "--json").json["title"]
