"""A cluster monitored by real programs on a host without a node.

The programs are Prometheus with the files from `inv monitoring`, ntfy, HAProxy as configured in
docs/guides/prometheus.md, and Chromium. Screenshots of the dashboard are kept in build/page/ for
inspection.
"""

from __future__ import annotations

import json
import re
import shlex
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from pgha.waiting import wait_until
from tests.client.client import Written, docker
from tests.integration.real_cluster import ROOT, VERDICT_WAIT_S
from tests.lab.cluster import CLIENTS_HOST, NODES
from tests.lab.outside import Outsider, install_ca_certificate
from tests.lab.production import TLS_NAME, Production
from tests.monitoring.alerts import cases_file
from tests.monitoring.browser import Browser, RenderedPage, chromium
from tests.monitoring.watchers import PROMETHEUS, Watchers

PORT = 9630
NAMES = ("<script>alert(1)</script>", "W" * 63)
SCREENS = ((1280, "light"), (1280, "dark"), (375, "light"), (375, "dark"))
REMEDY = "pgha status -e prod"
SCREENSHOTS = ROOT / "build" / "page"
# Prints the raw response to an HTTP request. Fails only if the port is closed.
HTTP_GET = r"""
exec 3<>"/dev/tcp/$1/$2" || exit
trap '' PIPE
printf 'GET %s HTTP/1.0\r\n\r\n' "$3" >&3
cat <&3 || true
"""


def get(cluster: Production, node: str, path: str, source: str = CLIENTS_HOST) -> str:
    """Request a path from a node's published monitor port, and return the raw response."""
    place = (cluster.addresses[node], str(PORT), path)
    return cluster.lab.on(source, "bash", "-c", HTTP_GET, "asks", *place).stdout


class BehindHaproxy(Outsider):
    """A client that connects only to HAProxy's address and verifies the certificate."""

    def __init__(self, cluster: Production, watchers: Watchers) -> None:
        super().__init__(cluster, "Pgpool-II")
        self.docker, self._watchers = docker, watchers
        self.uri = (
            f"host={TLS_NAME} hostaddr={watchers.address} user=postgres connect_timeout=5"
            f" sslmode=verify-full sslrootcert={cluster.env.with_suffix('.ca.crt')}"
        )

    def _network(self) -> tuple[str, ...]:
        return self._watchers.network


@dataclass(frozen=True)
class Outage:
    """What the monitoring programs showed when node-0's host died.

    messages: all notifications until the cluster had recovered.
    alerts: the Prometheus alerts that fired while the host was down.
    pages: the dashboard while the host was down.
    """

    messages: list[str]
    alerts: dict[str, dict[str, str]]
    pages: list[RenderedPage]
    written: Written


@pytest.fixture(scope="module")
def cluster(production: Production) -> Production:
    return production.reset_to_healthy()


@pytest.fixture(scope="module")
def files(cluster: Production) -> dict[str, str]:
    """Return the files that `inv monitoring` writes, keyed by name."""
    written = cluster.inv("monitoring", "--into", str(cluster.directory), "--json").json["files"]
    return {file.name: file.read_text() for file in map(Path, written)}


@pytest.fixture(scope="module")
def watchers(cluster: Production, files: dict[str, str]) -> Iterator[Watchers]:
    made = Watchers(cluster.lab)
    try:
        made.start(cluster.settings)
        made.start_prometheus(files)
        made.start_haproxy()
        soon(lambda: cluster.inv("backup", check=None).code == 0, "the first backup has ended")
        yield made
    finally:
        made.remove()


@pytest.fixture(scope="module")
def client(cluster: Production, watchers: Watchers) -> Iterator[Outsider]:
    made = BehindHaproxy(cluster, watchers)
    try:
        made.start()
        install_ca_certificate(made, cluster)
        soon(lambda: made.run_sql("SELECT 1") == "1", "HAProxy serves")
        yield made
    finally:
        made.remove()


@pytest.fixture(scope="module")
def browser(watchers: Watchers) -> Iterator[Browser]:
    with chromium(watchers.name, watchers.addresses["node-1"]) as made:
        yield made


def soon(condition, what):
    return wait_until(condition, timeout_s=VERDICT_WAIT_S, what=what, pause_s=1.0)


def page_url(cluster: Production) -> str:
    return f"http://{cluster.addresses['node-1']}:{PORT}/"


def capture_dashboard(
    cluster: Production, browser: Browser, name: str, width: int, scheme: str
) -> RenderedPage:
    shown = browser.show(page_url(cluster), width, scheme)
    SCREENSHOTS.mkdir(parents=True, exist_ok=True)
    (SCREENSHOTS / f"{name}-{width}-{scheme}.png").write_bytes(shown.png)
    return shown


@pytest.mark.parametrize(
    ("node", "role"), [("node-0", "primary"), ("node-1", "standby"), ("node-2", "witness")]
)
def test_promtool_accepts_the_metrics(
    cluster: Production, watchers: Watchers, node: str, role: str
) -> None:
    def of_the_role() -> str:
        text = get(cluster, node, "/metrics")
        return text[text.index("# HELP") :] if f'role="{role}"}} 1.0' in text else ""

    metrics = soon(of_the_role, f"{node} has the metrics of a {role}")
    watchers.run("promtool", "check", "metrics", stdin=metrics)


def test_promtool_accepts_the_configuration_and_the_rules(
    cluster: Production, watchers: Watchers, files: dict[str, str]
) -> None:
    run = watchers.run
    assert "1 rule files found" in run("promtool", "check", "config", PROMETHEUS)
    assert "7 rules found" in run(
        "promtool", "check", "rules", stdin=files[f"{cluster.name}.alerts.yml"]
    )


def test_each_delayed_alert_fires_only_for_its_own_condition(
    cluster: Production, watchers: Watchers
) -> None:
    cases = cases_file(cluster.name, f"/etc/prometheus/monitoring/{cluster.name}.alerts.yml")
    watchers.run("promtool", "test", "rules", "/dev/stdin", stdin=cases)


def test_monitor_port_sends_nothing_to_a_host_that_is_not_in_allow(
    cluster: Production,
) -> None:
    for path in ("/", "/metrics", "/ready"):
        assert get(cluster, "node-1", path).startswith("HTTP/1.1 ")
        assert get(cluster, "node-1", path, source="node-2") == ""


def test_each_query_of_the_dashboard_returns_data(
    cluster: Production, watchers: Watchers, files: dict[str, str], client: Outsider
) -> None:
    panels = json.loads(files[f"{cluster.name}.dashboard.json"])["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    assert queries
    with client.writing(table=client.table):
        for query in queries:
            soon(lambda query=query: watchers.query(query), f"{query} returns data")
    groups = watchers.prometheus("rules")["groups"]
    assert {rule["health"] for group in groups for rule in group["rules"]} == {"ok"}


@pytest.fixture(scope="module")
def outage(cluster: Production, watchers: Watchers, client: Outsider, browser: Browser) -> Outage:
    """Kill and restart the primary's host, and follow the advice from the alert on."""
    soon(lambda: len(watchers.query("up == 1")) == len(NODES), "Prometheus scrapes every node")
    before = len(watchers.messages())

    def told() -> list[str]:
        """Return the new messages, except warnings about the test machine's own disk."""
        return [m["message"] for m in watchers.messages()[before:] if "disk" not in m["message"]]

    with client.writing(table=client.table) as writing:
        died = time.monotonic()
        cluster.kill_host("node-0")
        message = soon(told, "ntfy has a message")[0]
        print(f"After {time.monotonic() - died:.0f} s: {message}")
        client.goes_on()
        alerts = soon(lambda: "PghaFailover" in (now := watchers.firing()) and now, "it fires")
        pages = [capture_dashboard(cluster, browser, "outage", w, s) for w, s in SCREENS[::3]]

        cluster.lab.heal()
        _, command, _, _, *flags = shlex.split(message.partition(" → ")[2])
        cluster.follow_advice(cluster.inv(command, *flags, check=None))
        soon(lambda: "has recovered" in told()[-1], "ntfy has the good news")
    print(f"Through HAProxy writes stopped for {writing.written.gap_s:.1f} s")
    return Outage(told(), alerts, pages, writing.written)


def test_outage_sends_one_alert_with_the_remedy_and_then_a_recovery_message(
    cluster: Production, outage: Outage
) -> None:
    lost, *later = outage.messages
    assert re.fullmatch(
        rf"{cluster.name}: Primary node-0 was lost at [\d:]+ UTC\. node-1 took over; "
        rf"writes stopped for [\d.]+ s\. \[node-silent\] "
        rf"Writes will stop if one more node is lost\. → {REMEDY}",
        lost,
    )
    assert later == [f"{cluster.name}: The cluster has recovered, and node-1 is the primary."]


def test_an_alert_fires_and_names_its_remedy(outage: Outage) -> None:
    assert outage.alerts["PghaFailover"]["remedy"] == "pgha history -e prod"


def test_client_behind_haproxy_loses_no_write_in_a_failover(
    client: Outsider, outage: Outage
) -> None:
    assert client.lost(outage.written) == []


def test_dashboard_shows_the_outage(outage: Outage) -> None:
    for words in ("is degraded", REMEDY, "node-1 was elected in place of node-0; writes stopped"):
        assert all(words in page.text for page in outage.pages), words


@pytest.mark.usefixtures("outage")
def test_logs_tell_the_outage_in_order(cluster: Production) -> None:
    logs = cluster.inv("logs").stdout
    story = (
        "node-0 agent +opened: node-0 accepts writes",
        "node-1 postgres .*received promote request",
        "node-1 agent +opened: node-1 accepts writes",
        "node-0 agent +agent started on node-0",
        "node-0 postgres .*started streaming WAL from primary",
    )
    at = 0
    for line in story:
        found = re.compile(line).search(logs, at)
        assert found, f"{line} is not in:\n{logs[at:]}"
        at = found.end()


@pytest.fixture(scope="module")
def odd_names(cluster: Production, client: Outsider) -> Iterator[None]:
    """Create databases that the page names, because they are read-only."""
    for name in NAMES:
        client.psql(f'CREATE DATABASE "{name}"')
        client.psql(f'ALTER DATABASE "{name}" SET default_transaction_read_only = on')
    soon(lambda: NAMES[-1] in get(cluster, "node-1", "/"), "the page names the databases")
    yield
    for name in NAMES:
        client.psql(f'DROP DATABASE "{name}" WITH (FORCE)')


@pytest.mark.usefixtures("odd_names")
@pytest.mark.parametrize(("width", "scheme"), SCREENS)
def test_the_page_fits_the_screen_and_names_stay_text(
    cluster: Production, browser: Browser, width: int, scheme: str
) -> None:
    """The dashboard fits each screen size, and escapes HTML in names."""
    shown = capture_dashboard(cluster, browser, "names", width, scheme)
    assert [name for name in NAMES if name not in shown.text] == []
    assert (shown.scripts, shown.complaints) == (0, ())
    assert shown.requests - {"data:,"} == {page_url(cluster)}
    assert (shown.width <= width, shown.is_dark) == (True, scheme == "dark")
