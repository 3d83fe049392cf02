"""Alert delivery by the real outbox, to local fake receivers."""

from types import SimpleNamespace

import pytest

from pgha.commands.receivers import SERVICES, parse_receivers
from pgha.node.monitor import outbox
from pgha.node.monitor.ledger import Message
from pgha.protocol import paths
from pgha.protocol.monitoring import Monitoring
from pgha.waiting import wait_until
from tests.unit.node.monitor.services import Services
from tests.unit.node.monitor.views import HEALTHY, NOON, view_of


@pytest.fixture
def services(monkeypatch, tmp_path):
    monkeypatch.setattr(paths, "MESSAGES", tmp_path / "messages.json")
    monkeypatch.setattr(outbox, "RETRY_S", 0.0)
    monkeypatch.setattr(outbox, "FAILING_S", 0.0)
    with Services() as server:
        query = f"chat_id=-17&routing_key={'k' * 32}"
        server.all = " ".join(f"{name}+{server.url}/{name}/s3cret?{query}" for name in SERVICES)
        yield server
        server.shutdown()


def alert(number, kind, text, topic="health"):
    state = "" if kind in ("healthy", "resolved") else kind
    return Message(f"id{number}", number, NOON, kind, text, "degraded", "fix", ((topic, state),))


def deliver_until(box, services, until=None):
    def done():
        box.deliver_pending(view_of(HEALTHY), Monitoring(receivers=services.all))
        return until() if until else all(each.sent for each in box.ledger)

    wait_until(done, timeout_s=60, what="the alerts are delivered")
    # A late write of the ledger would go to the next test's file, and mark its alert as sent.
    box._lane("disk").thread.submit(lambda: None).result(timeout=60)


def test_every_service_shows_the_alert_and_keeps_the_remedy_when_truncating(services):
    box, text = outbox.Outbox(), "shop: <!channel> & ü → pgha status"
    box.merge([alert(1, "degraded", text), alert(2, "down", "é" * 5000 + " → pgha start")])
    deliver_until(box, services)
    plain = services.shown.pop("webhook")[0]
    assert [*plain] == ["text", "id", "cluster", "kind", "at", "verdict", "remedy"]
    assert {*services.shown} == {*SERVICES} - {"webhook"}
    for first, second in services.shown.values():
        assert (first, second[-12:]) == (text, "→ pgha start")


def test_recovery_resolves_its_own_pagerduty_incidents_and_no_others(services):
    box = outbox.Outbox()
    box.merge([alert(1, "degraded", "a"), alert(2, "problem", "b", "disk"), alert(3, "down", "c")])
    box.merge([alert(4, "healthy", "d")])
    deliver_until(box, services)
    assert (services.shown["pagerduty"], services.incidents) == (["a", "b", "c"], {"id2"})


def test_a_broken_receiver_is_reported_and_neither_delays_nor_repeats_the_others(services):
    box, services.broken = outbox.Outbox(), {"slack"}
    box.merge([alert(1, "down", "a")])
    deliver_until(box, services, lambda: services.shown["discord"] and "503" in box.error)
    assert ("URL 2 (slack): it responded with 503" in box.error, "s3cret" in box.error) == (
        True,
        False,
    )
    services.broken = set()
    deliver_until(box, services)
    assert (services.shown["slack"], services.shown["discord"], box.error) == (["a"], ["a"], "")


@pytest.mark.parametrize(("check", "ok"), [("known", True), ("mistyped", False)])
def test_notification_test_also_calls_the_heartbeat_url(services, check, ok):
    settings = Monitoring(receivers=services.all, heartbeat_url=f"{services.url}/{check}")
    *alerts, beat = outbox.Outbox().test(SimpleNamespace(cluster="shop", node="db1"), settings)
    assert [each["ok"] for each in alerts] == [True] * len(SERVICES)
    assert (beat["ok"], "200 OK" in beat["answer"]) == (ok, True)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (
            "https://hooks.slack.com/services/a https://discord.com/api/webhooks/1/a",
            "slack discord",
        ),
        ("https://ntfy.sh/a,https://api.telegram.org/bot1:a/sendMessage", "ntfy telegram"),
        ("https://a.environment.api.powerplatform.com:443/x, ntfy+https://b/c", "teams ntfy"),
        ("https://events.eu.pagerduty.com/v2/enqueue?routing_key=a", "pagerduty"),
        ("https://ntfy.sh/a?tpl=1&m={{.text}}", "webhook"),
        ("https://discord.com/api/webhooks/1/a/slack", "webhook"),
        ("https://relay.example/?to=https://a,https://b", "webhook"),
    ],
)
def test_a_service_is_recognized_by_its_url(text, found):
    assert [each.service for each in parse_receivers(text)] == found.split()
