"""`drill` on three nodes with a proxy, poolers, required TLS, backups and alerts."""

import contextlib
import json
import re
import signal
import sys
import time
from itertools import pairwise
from pathlib import Path
from statistics import median

import pytest

from pgha import Cluster
from pgha.waiting import wait_until
from tests.client.client import client_image, docker
from tests.completion import completes
from tests.extent import first_line, repetitions
from tests.integration.real_cluster import PASSWORDS, ROOT, RealCluster
from tests.integration.receiver import URL, Receiver

CHECKS = """\\connect shop
-- There are orders.
SELECT count(*) FROM orders;
SELECT NOT rolsuper FROM pg_roles WHERE rolname = current_user;
"""
CLIENTS = (ROOT / "tests/client/drill_clients.py").read_text()


class Shop(RealCluster):
    def write_checks(self, text):
        self.env.with_suffix(".checks.sql").write_text(text)

    def drill(self, *words, check=0):
        return self.inv("drill", "--yes", "--json", *words, check=check).json

    @contextlib.contextmanager
    def applications(self, **habits):
        """Run a container for each name, with clients as `HABIT` or `HABIT@HOST:PORT`."""
        image, names = client_image(self.settings), []
        try:
            for name, words in habits.items():
                network = "frontend" if "@node" in words else "apps"
                pairs = (word.partition("@")[::2] for word in words.split())
                urls = (f"{h}={self.url.replace('db:5432', at or 'db:5432')}" for h, at in pairs)
                names.append(f"{self.name}-{name}")
                options = ("--name", names[-1], "--network", f"{self.name}-{network}")
                docker("run", "-d", *options, image, "python3", "-c", CLIENTS, *urls)
            yield
        finally:
            docker("rm", "-f", *names)

    def dropped_databases(self):
        with Cluster.load(str(self.env), environ={}) as cluster:
            listed = cluster.changes("shop", since="1h").transactions
        return [c.name for each in listed for c in each.changes if c.kind == "database"]

    def short(self, clients):
        return sorted(each.removeprefix(f"{self.name}-").split()[0] for each in clients)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    directory = tmp_path_factory.mktemp("drill")
    settings = {"LOCAL_PROXY": "on", "POOLER_PORT": "6432", "TLS": "required"}
    settings |= {"ELECTION_TIMEOUT": "4", "NOTIFY_URL": URL, "BACKUP_REPO": f"{directory}/backups"}
    shop = Shop("drill", directory, **settings)
    shop.write_checks(CHECKS)
    shop.set_postgres_settings(wal_level="logical")
    with contextlib.ExitStack() as stack:
        stack.callback(shop.tear_down)
        shop.inv("init")
        shop.receiver = Receiver(shop)
        stack.callback(shop.receiver.remove)
        shop.url = re.search(r"DATABASE_URL='?([^\s']+)", shop.inv("db.create", "shop").stdout)[1]
        table = "CREATE TABLE orders AS SELECT 1 AS id"
        shop.inv("psql", "shop", "--user", "shop", "-c", table)
        shop.inv("backup")
        shop.client.start()
        docker("network", "disconnect", f"{shop.name}-frontend", shop.client.name)
        docker("network", "connect", f"{shop.name}-apps", shop.client.name)
        yield shop


@pytest.fixture
def shop(made):
    return made.reset_to_healthy()


@first_line
@completes("drill")
def test_a_drill_passes_agrees_with_another_client_and_is_marked_as_a_drill(shop):
    assert "No drill has tested" in shop.inv("doctor", check=None).stdout
    assert "Clients will lose their sessions" in shop.inv("drill", check=3).stderr
    check = f"docker exec {shop.client.name} psql '{shop.url}' -c 'TABLE orders'"
    uri = "host=db user=postgres dbname=postgres"
    habits = {"web": "pool listener", "pooled": "pool@db:6432", "cron": "idle"}
    with shop.applications(**habits), shop.client.writing(uri=uri) as other:
        found = shop.drill("--check", check)

    events = found["events"]
    assert [e["event"] for e in events] == ["switchover", "kill", "unreachable", "switchback"]
    assert all(e["old_primary"] != e["new_primary"] and e["lost_rows"] == 0 for e in events)
    gaps = [b - a for a, b in pairwise(other.written.acknowledged_at)]
    longest = sorted(sorted(range(len(gaps)), key=gaps.__getitem__)[-len(events) :])
    # On a busy machine one login may be slow. bench/drill.py compares each gap.
    assert median(abs(e["gap_s"] - gaps[i]) for e, i in zip(events, longest, strict=True)) < 0.3
    assert all(e["check_s"] >= e["gap_s"] for e in events)
    assert all(shop.short(e["clients_back"]) == ["client", "pooled", "web"] for e in events)
    assert shop.short(events[0]["clients_not_seen"]) == ["cron"]
    assert shop.short(found["clients_not_judged"]) == ["cron"]
    assert all(e["check_runs"] >= e["check_failures"] + 50 for e in events)
    assert (found["baseline_runs"] >= 50, found["baseline_failures"]) == (True, 0)
    assert (found["restore"]["checks"], found["restore"]["failed_checks"]) == (2, [])

    status = shop.status()
    assert (status["verdict"], status["primary"]) == ("healthy", "node-0")
    assert "pgha_drill" not in shop.inv("db.list").stdout + shop.inv("user.list").stdout
    report = Path(found["report"]).read_text()
    assert f"at most {found['rto_s']:.1f} s" in report
    assert "| PostgreSQL | " in report
    assert "passed, but could not judge 1 client\n" in report
    assert not shop.dropped_databases()
    assert re.search("shop:(.*)@", shop.url)[1] not in report
    assert "the drill passed" in shop.inv("doctor", check=None).stdout
    history = shop.inv("history", "--json").json["events"]
    assert [e["event"] for e in history if not e["drill"]] == ["init"], history
    assert sum(e["event"] == "failover" for e in history) == 4

    def alerts():
        """A node that was cut off while it sent an alert repeats it, with the same ID."""
        told = {each["id"]: each["text"] for each in shop.receiver.calls()}
        # On a slow machine, the nodes miss a backup before the fixture has taken its first.
        return {key: text for key, text in told.items() if "no backup yet" not in text}

    wait_until(lambda: len(alerts()) > 1, timeout_s=60, what="two alerts", pause_s=1)
    assert [": Drill: Primary" in each for each in alerts().values()] == [True] * 2


def test_a_real_failover_after_a_drill_is_not_marked_and_not_slower(shop):
    shop.drill("--only", "unreachable")
    known = len(shop.receiver.calls(kind="failover"))
    docker("pause", shop.container("node-0"))
    try:
        wait_until(
            lambda: any(
                "Drill" not in c["text"] for c in shop.receiver.calls(kind="failover")[known:]
            ),
            timeout_s=90,
            what="the real failover is reported",
            pause_s=1,
        )
    finally:
        docker("unpause", shop.container("node-0"))
    shop.wait_for_verdict("healthy")
    last = [e for e in shop.inv("history", "--json").json["events"] if e["event"] == "failover"][-1]
    assert not last["drill"]
    assert "patient" not in last["text"]


def test_each_client_that_does_not_come_back_is_named_with_its_cause(shop):
    habits = {
        "web": "pool listener",
        "worker": "pool deaf",
        "mailer": "forgetful",
        "batch": "stuck",
        "crashing": "fragile",
        "leaving": "leaving",
        "reports": "slow",
        "poller": "timer",
        "pinned": f"pool@node-0:{shop.settings.pgport}",
        "reader": f"pool@node-1:{shop.settings.pgport}",
        "old": "pool@node-2:5432 listener@node-2:5432",
    }
    with shop.applications(**habits):
        found = shop.drill("--only", "switchover", check=1)
    causes = {shop.short([f["message"]])[0]: f["message"] for f in found["failures"]}
    assert sorted(causes) == sorted({*habits} - {"web", "reader", "old"})
    for name in ("batch", "reports", "poller"):
        assert "was a worker, and did not reconnect within 75 s" in causes[name]
    assert "was a listener, and has exited with code 0" in causes["leaving"]
    assert "has exited with code 3" in causes["crashing"]
    assert "no longer listens" in causes["mailer"]
    assert "no longer listens" in causes["worker"]
    assert "is pinned to node-0, which is a standby now" in causes["pinned"]
    assert [shop.short(e["clients_back"]) for e in found["events"]] == [
        ["old", "reader", "web"]
    ] * 2
    assert shop.status()["primary"] == "node-0"
    assert "the drill failed" in shop.inv("doctor", check=None).stdout


def test_a_replication_client_that_does_not_retry_is_named(shop):
    name, uri = (
        f"{shop.name}-feed",
        f"host=db user=postgres password={PASSWORDS['POSTGRES_PASSWORD']}",
    )
    command = ("pg_recvlogical", "-d", f"{uri} dbname=shop", "-S", "feed", "--start", "-f", "-")
    slot = "SELECT pg_create_logical_replication_slot('feed', 'test_decoding', failover => true)"
    shop.inv("psql", "shop", "-c", slot)
    try:
        options = ("--name", name, "--network", f"{shop.name}-apps")
        docker("run", "-d", *options, client_image(shop.settings), *command, "-n", "-s", "1")

        def is_synchronized():
            shop.inv("psql", "-c", "SELECT pg_current_xact_id(), pg_log_standby_snapshot()")
            return shop.inv("failover", "--dry-run", check=None).code == 0

        wait_until(is_synchronized, timeout_s=120, what="the standby has the slot", pause_s=1)
        found = shop.drill("--only", "switchover", check=1)
    finally:
        docker("rm", "-f", name)
        shop.inv("psql", "shop", "-c", "SELECT pg_drop_replication_slot('feed')", check=None)
    # Without its consumer, the slot may not reach the new standby, which stops the drill too.
    (failure,) = (each for each in found["failures"] if each["code"] == "client-missing")
    assert re.match(rf"{name} .* was a replication client", failure["message"])


def test_yes_does_not_accept_the_loss_of_unlogged_rows(shop):
    shop.inv("psql", "shop", "-c", "CREATE UNLOGGED TABLE cache AS SELECT 1 AS id")
    try:
        assert "needs --accept-loss" in shop.inv("drill", "--dry-run").stderr
        said = shop.inv("drill", "--yes", check=3).stderr
        assert "public.cache in shop" in said
        assert "--accept-loss" in said
        assert shop.drill("--only", "switchover", "--accept-loss")["ok"]
    finally:
        shop.inv("psql", "shop", "-c", "DROP TABLE cache")


def test_an_event_that_a_real_failure_interrupts_keeps_its_figures(shop):
    def stop_the_witness(_):
        shop.wait_for_verdict("healthy")
        docker("stop", shop.container("node-2"))

    words = ("drill", "--yes", "--only", "switchover")
    with shop.applications(batch="stuck"):
        shop.interrupted(*words, at="pgha-node follow", by=stop_the_witness)
    report = max(shop.env.parent.glob("drills/*.md"), key=lambda each: each.stat().st_mtime)
    assert re.search(r"did not cause interrupted the event\. .*node-2", report.read_text())
    assert re.search(r"\| switchover \| [\d.]+ s \| 0 \| 1 not judged", report.read_text())


def test_a_long_isolation_does_not_break_the_drills_own_connections(shop):
    with shop.applications(batch="stuck"):
        found = shop.drill("--only", "unreachable", check=1)
    assert [each["code"] for each in found["failures"]] == ["client-missing"]
    assert shop.status()["primary"] == "node-0"


def test_a_test_restore_waits_for_one_that_is_running(shop):
    shop.write_checks("\\c shop\nSELECT pg_sleep(35) IS NOT NULL;")
    try:
        shop.inv("apply")
        shop.interrupted("restore", "--rehearse", at="kind=rehearsal", by=_kill_soon)
    finally:
        shop.write_checks(CHECKS)
        shop.inv("apply")
    assert "already running" in shop.inv("restore", "--rehearse").stderr


def _kill_soon(process):
    time.sleep(15)  # The node has read the checks by then.
    process.kill()


def test_a_lost_row_is_reported_and_stops_the_drill(shop):
    delete = "DELETE FROM written WHERE n = 0"
    psql = f"psql 'host=db user=postgres dbname=pgha_drill' -c '{delete}'"
    found = shop.drill("--check", f"docker exec {shop.client.name} {psql} || true", check=1)
    assert [(e["event"], e["lost_rows"]) for e in found["events"]] == [
        ("switchover", 1),
        ("switchback", 0),
    ]
    assert [each["code"] for each in found["failures"]] == ["rows-lost"]
    assert "RPO of a failover: 1 of " in Path(found["report"]).read_text()


def test_a_backup_without_an_expected_table_fails_the_drill_and_alerts(shop):
    shop.write_checks(f"{CHECKS}TABLE invoices;\nDO $$ BEGIN CREATE TABLE t (); END $$;")
    try:
        assert "inv apply" in shop.inv("drill", "--only", "restore", check=3).stderr
        assert "restore checks" in shop.inv("apply").stderr
        with Cluster.load(str(shop.env), environ={}) as cluster:
            found = cluster.drill(["restore"])
        assert [each.code for each in found.failures] == ["sql-check-failed"] * 2
        missing, writing = found.restore.failed_checks
        assert missing == '"TABLE invoices" in shop: relation "invoices" does not exist'
        assert "read-only" in writing
        alerts = lambda: "invoices" in json.dumps(shop.receiver.calls(kind="problem"))  # noqa: E731
        wait_until(alerts, timeout_s=120, what="the failed check alerts", pause_s=2)
    finally:
        shop.write_checks(CHECKS)
        shop.inv("apply")
    shop.drill("--only", "restore")


def test_a_drill_is_refused_before_any_fault(shop):
    before = shop.status()["nodes"][0]["agent"]["term"]
    shop.write_checks("SELECT 'a typo")
    for command in ("drill", "apply"):
        assert "drill.checks.sql:1: " in shop.inv(command, check=2).stderr
    shop.inv("failover", "--dry-run")
    shop.write_checks(CHECKS)
    said = shop.inv("drill", "--yes", "--check", f"{sys.executable} -c 'exit(\"no\")'", check=3)
    assert "The check fails even before the first fault" in said.stderr
    shop.inv("pause")
    assert "inv resume" in shop.inv("drill", "--yes", check=3).stderr
    shop.inv("resume")
    docker("stop", shop.container("node-2"))
    assert "The cluster is degraded" in shop.inv("drill", "--yes", check=3).stderr
    assert shop.status()["nodes"][0]["agent"]["term"] == before


STEPS = [
    ("unreachable", "nft --file"),
    ("kill", "pgha-node crash"),
    ("switchover", "pgha-node promote"),
    ("switchover", "door_user_set"),
    ("switchover", "pgha-node vote"),
    ("switchover", "pgha-node fence"),
    ("switchover", "pgha-node follow"),
    ("switchover", "DROP DATABASE"),
    ("kill", "pgha-node drill"),
    ("restore", "kind=rehearsal"),
]


@pytest.mark.parametrize("step", repetitions(STEPS, 3), ids=" at ".join)
def test_a_killed_drill_leaves_a_cluster_that_becomes_healthy_without_a_command(shop, step):
    event, at = step

    def kill(process):
        if event == "unreachable":
            shop.wait_for_verdict("degraded", "down")
        process.kill()

    # The drill waits for this client, so the fault is still in effect when it is killed.
    with shop.applications(batch="stuck"):
        shop.interrupted("drill", "--yes", "--only", event, at=at, by=kill)
    shop.wait_for_verdict("healthy", within_s=180)
    helpers = ("ps", "-q", "--filter", f"label=io.pgha.helper={shop.name}")
    wait_until(lambda: not docker(*helpers), timeout_s=90, what="the drill's client has ended")


def test_the_next_change_removes_what_a_killed_drill_has_left(shop):
    shop.interrupt_with_signal("drill", "--yes", at="pgha-node vote", by=signal.SIGKILL)
    shop.wait_for_verdict("healthy", within_s=180)
    assert "pgha_drill" in shop.inv("db.list").stdout
    assert "which a drill had left" in shop.inv("db.create", "blog").stderr
    assert "pgha_drill" not in shop.inv("db.list").stdout + shop.inv("user.list").stdout
    assert not shop.dropped_databases()
    shop.inv("db.delete", "blog", "--yes")
    assert len(shop.dropped_databases()) == 1


def test_an_interrupted_drill_reports_the_events_that_it_has_finished(shop):
    words = ("drill", "--yes", "--only", "kill,restore")
    said = shop.interrupt_with_signal(*words, at="kind=rehearsal", by=signal.SIGINT).stderr
    report = Path(re.search(r"Wrote\s+(\S+\.md)", said)[1]).read_text()
    assert "FAILED" in report
    assert "| primary killed |" in report
