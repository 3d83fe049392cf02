"""What applications rely on at every published endpoint: TLS, slow sessions, cancels, migrations.

The tests share a cluster and run in order; those that move the primary come last.
"""

from __future__ import annotations

import json
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import chain

import pytest
from dotenv import dotenv_values

from pgha.settings.recommended import RECOMMENDED
from pgha.waiting import wait_until
from tests.client.client import client_image, docker
from tests.client.engine import pause_container
from tests.client.proxy import start_proxy
from tests.extent import extent, repetitions, soak
from tests.integration.access.client_scripts import (
    RELAY,
    assert_cancels_work,
    assert_switchovers_refuse_nobody,
    run_python,
)
from tests.integration.outsiders import try_logins
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import PASSWORDS, VERDICT_WAIT_S, RealCluster

SLOTS = 6


class Site(RealCluster):
    """A cluster with published ports, and an application's machine with HAProxy."""

    def __init__(self, directory):
        base = free_base_port()
        names = ("PGPOOL_PORT", "PGPORT", "POOLER_PORT", "MONITOR_PORT")
        ports = {name: str(base + i) for i, name in enumerate(names)}
        more = {"PUBLISH": "127.0.0.1", "MONITOR_PUBLISH": "on", "PGPOOL_CLIENTS": str(SLOTS)}
        # With the default of 10 s, the poolers would soon recover from a schema change anyway.
        more["POOLER_SERVER_LIFETIME"] = "3600"
        super().__init__("endpoints", directory, **ports, **more)
        self.set_postgres_settings(**RECOMMENDED)
        self.app, self.proxy = f"{self.name}-app", f"127.0.0.1:{base + 10}"

    def start_app(self):
        password = f"PGPASSWORD={PASSWORDS['POSTGRES_PASSWORD']}"
        how = ("--network", "host", "-e", password, "-v", f"{self.directory}:{self.directory}")
        docker("run", "-d", "--name", self.app, *how, client_image(self.settings))
        self.urls = start_proxy(self, self.app, address=self.proxy)["urls"]

    def run(self, script, *words):
        return run_python(self.app, self.urls["primary"], script, *words)

    def assert_cancels_work(self, *ports):
        assert_cancels_work(self.app, self.urls["primary"], *(f"127.0.0.1:{p}" for p in ports))

    def says(self, url, sql):
        script = 'psql -XAtq "$1" -c "$2" 2>&1'
        return docker("exec", self.app, "sh", "-c", script, "sh", url, sql, check=False).strip()

    def leads(self, way, answer):
        wait_until(
            lambda: self.says(self.urls[way], "SELECT pg_is_in_recovery()") == answer,
            timeout_s=VERDICT_WAIT_S,
            what=f"the proxy's port «{way}» answers {answer}",
            pause_s=0.5,
        )


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    made = Site(tmp_path_factory.mktemp("endpoints"))
    try:
        made.inv("init")
        made.client.start()
        made.start_app()
        made.leads("primary", "f")
        yield made
    finally:
        docker("rm", "-f", made.app, check=False)
        made.tear_down()


def test_copy_statement_blocked_on_a_lock_survives_unless_the_url_is_fail_fast(site):
    script = """
from concurrent.futures import ThreadPoolExecutor
def load(session, rows=2000):
    try:
        with session.cursor().copy("COPY items FROM STDIN") as copy:
            for _ in range(rows):
                copy.write_row(("x" * 10000,))
        return "done"
    except psycopg.OperationalError:
        return "lost"
other, sessions = connect(), [connect(url) for url in sys.argv[1:]]
other.execute("CREATE TABLE items (x text CHECK (pg_advisory_xact_lock_shared(1) IS NOT NULL))")
other.execute("SELECT pg_advisory_lock(1)")
patient = ThreadPoolExecutor(9).map(load, sessions[:-1])
# More than the buffers hold: Linux allows 36 MB on each connection of the path.
impatient = load(sessions[-1], rows=15000)
time.sleep(8)
other.close()
print(*patient, impatient)
"""
    flags = ((), ("--for", "libpq"), ("--pooler",), ("--fail-fast",))
    urls = [site.inv("dsn", *each).stdout.strip() for each in flags]
    assert site.run(script, *urls) == ["done done done done lost"]


@pytest.mark.parametrize(("variable", "nodes"), [("pgpool_port", 3), ("pooler_port", 2)])
def test_a_cancel_request_works_at_every_address(site, variable, nodes):
    site.assert_cancels_work(*(getattr(site.settings, variable) + 100 * i for i in range(nodes)))


def test_a_cancel_request_works_through_the_proxy(site):
    port = int(site.proxy.partition(":")[2])
    site.assert_cancels_work(port)
    site.assert_cancels_work(port + 2)


def test_cancel_request_delayed_by_a_full_pgpool_spares_the_next_statement(site):
    script = """
session, *others = [at(sys.argv[2]) for _ in range(int(sys.argv[3]))]
sleep_in(session)
threading.Thread(target=session.cancel_safe, daemon=True).start()
outcome(session)
sleep_in(session)
others[0].close()
outcome(session)
"""
    address = f"127.0.0.1:{site.settings.pgpool_port}"
    assert site.run(RELAY + script, address, SLOTS) == ["done", "done"]


MIGRATIONS = (
    ("orders", "ALTER TABLE orders ADD note text"),
    ("orders", "ALTER TABLE orders ALTER i TYPE bigint"),
    ("latest", "CREATE OR REPLACE VIEW latest AS SELECT 1 a, 2 b"),
    ("f()", "DROP FUNCTION f; CREATE FUNCTION f() RETURNS text RETURN 'a'"),
)


def test_poolers_recover_from_a_schema_change_without_dropping_clients(site):
    script = """
import json
owner, ports = connect(), sys.argv[3:]
owner.execute('''CREATE TABLE orders (i int); CREATE VIEW latest AS SELECT 1 a;
    CREATE FUNCTION f() RETURNS int RETURN 1''')
def works(port, source):
    with connect(port=port) as session:
        try:
            return session.execute(f"SELECT * FROM {source}", prepare=True)
        except psycopg.errors.FeatureNotSupported:
            return None
idle, busy = ([connect(port=port) for port in ports] for _ in range(2))
for session in busy:
    session.execute("BEGIN; SET LOCAL application_name = 'kept'")
for source, migration in json.loads(sys.argv[2]):
    assert all(works(port, source) for port in ports)
    owner.execute(migration)
    until(lambda: all([works(port, source) for port in ports]))
print(*(s.execute("SELECT 'idle'").fetchone()[0] for s in idle))
print(*(s.execute("SHOW application_name").fetchone()[0] for s in busy))
"""
    port = site.settings.pooler_port
    assert site.run(script, json.dumps(MIGRATIONS), port, port + 100) == ["idle idle", "kept kept"]


@pytest.mark.parametrize(
    ("flags", "words"),
    [((), "TLS is required"), (("--pooler",), "TLS is required"), (("--direct",), "no encryption")],
)
def test_a_client_without_tls_is_told_why_it_is_refused(site, flags, words):
    url = site.inv("dsn", *flags).stdout.strip().replace("verify-full", "disable")
    said = site.says(url, "SELECT 1")
    assert words in said
    assert "authentication" not in said


def test_loopback_client_needs_tls_and_cannot_log_in_as_the_replication_user(site):
    """Such a client arrives through Docker's proxy, with an address on the cluster's network."""
    settings = site.settings

    def log_in(variable, *ways):
        logins = [(f"host=127.0.0.1 {way}", PASSWORDS[variable]) for way in ways]
        return try_logins(site.app, logins)

    ports = (settings.pgpool_port, settings.pooler_port, settings.pgport)
    ways = [f"port={port} user=postgres" for port in ports]
    # The superuser may replicate, for another cluster's `init --from --follow`.
    ways.append(f"{ways[-1]} replication=true")
    assert log_in("POSTGRES_PASSWORD", *(f"{way} sslmode=require" for way in ways)) == ["in"] * 4
    pgpool, pooler, direct, copy = log_in(
        "POSTGRES_PASSWORD", *(f"{way} sslmode=disable" for way in ways)
    )
    assert "TLS is required" in pgpool
    assert "TLS is required" in pooler
    assert "pg_hba.conf rejects connection" in direct
    assert "pg_hba.conf" in copy

    copier = f"port={settings.pgport} user={settings.replication_user} sslmode=require"
    refused = log_in("REPLICATION_PASSWORD", f"{copier} replication=true", copier)
    assert ["pg_hba.conf rejects" in line for line in refused] == [True, True]


def test_a_client_inside_docker_needs_no_tls(site):
    pooler = f"host=db-pooler port={site.settings.pooler_port} user=postgres"
    for where in (site.client.conninfo(), site.client.conninfo(door=False), pooler):
        words = ("psql", "-XAtc", "SELECT 1", f"{where} sslmode=disable")
        assert docker("exec", site.client.name, *words) == "1\n"


def test_dry_runs_of_a_drain_and_of_a_shrink_name_the_clients_concerned(site):
    way = f"port={site.settings.pgport} user=postgres application_name="
    for container, where in (
        (site.app, f"host=127.0.0.1 {way}far"),
        (site.client.name, f"host=node-0 sslmode=disable {way}plain"),
    ):
        docker("exec", "-d", container, "sh", "-c", f"sleep 60 | psql '{where}'")
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name IN ('far', 'plain')"
    wait_until(lambda: site.client.psql(count) == "2", timeout_s=30, what="both are connected")

    def locked_out(*words):
        effects = site.inv(*words, "--dry-run", "--json").json["effects"]
        named = (each["objects"] for each in effects if each["code"] == "locked-out")
        return set(re.findall(r'as "(far|plain)"', " ".join(chain(*named))))

    assert locked_out("drain", "node-0") == {"far"}
    site.change(WITNESS_NODE="", TLS="required")
    try:
        assert locked_out("apply") == {"plain"}
    finally:
        site.change(WITNESS_NODE="node-2", TLS="on")


def test_db_create_writes_the_ca_file_and_keeps_the_password_when_repeated(site):
    (file := site.directory / "my shop" / ".env").parent.mkdir()
    said = site.inv("db.create", "shop", "--write", str(file)).stderr
    assert "node-postgres" in said
    assert site.says(dotenv_values(file)["DATABASE_URL"], "SELECT user") == "shop"
    (ca_file,) = file.parent.glob("*.crt")
    assert ca_file.stat().st_mode & 0o777 == 0o644
    first = dotenv_values(file)["DATABASE_URL"]

    docker("cp", str(ca_file), f"{site.app}:/etc/db.crt")
    flags = ("--proxy", site.proxy, "--ca-path", "/etc/db.crt", "--for", "libpq")
    site.inv("db.create", "shop", "--write", str(file), *flags)
    second = dotenv_values(file)["DATABASE_URL"]
    assert f"@{site.proxy}/" in second
    assert "%2Fetc%2Fdb.crt" in second
    assert [site.says(url, "SELECT user") for url in (first, second)] == ["shop"] * 2


@contextmanager
def hung_monitors(site):
    def send(name):
        for node in ("node-0", "node-1"):
            docker("exec", site.container(node), "pkill", name, "-x", "pgha-monitor")

    try:
        yield lambda: send("-STOP")
    finally:
        send("-CONT")


def test_a_second_proxy_cannot_share_the_ports(site):
    with pytest.raises(AssertionError, match="Address already in use"):
        start_proxy(site, site.app, address=site.proxy)


def test_failed_health_checks_alone_close_no_session(site):
    script = """
import urllib.request
sessions = [connect(url) for url in sys.argv[3:]]
def up():
    rows = urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[2]}/stats;csv").read().decode()
    return [r for r in rows.splitlines() if r.startswith(("is_prim", "is_repl")) and ",UP" in r]
connect().execute("CREATE TABLE connected ()")
until(lambda: not up())
for session in (*sessions, connect()):
    print(session.execute("SELECT pg_is_in_recovery(), pg_sleep(1)").fetchone()[0])
"""
    site.leads("read", "t")
    control = int(site.proxy.partition(":")[2]) + 3
    with hung_monitors(site) as hang, ThreadPoolExecutor() as pool:
        running = pool.submit(site.run, script, control, *site.urls.values())
        wait_until(
            lambda: site.says(site.urls["primary"], "TABLE connected") == "",
            timeout_s=VERDICT_WAIT_S,
            what="the sessions are open",
        )
        hang()
        assert running.result() == ["False", "True", "False", "False"]


def test_a_pooler_survives_cancel_requests_for_a_peer_that_is_down(site):
    port, peer = site.settings.pooler_port, f"{site.container('node-1')}-pooler"
    config = docker("exec", peer, "sh", "-c", "grep -rh ^peer_id /etc/pgpool2 --include=*.ini")
    script = """
session = connect(port=sys.argv[2])
for peer in (int(sys.argv[3]),) * 3 + (0, 1):
    with socket.create_connection(("127.0.0.1", sys.argv[2])) as request:
        request.sendall(struct.pack("!IIx", 16, 80877102) + struct.pack("<H4xB", peer, 3))
        request.recv(100)
print(session.execute("SELECT 1").fetchone()[0])
"""
    docker("kill", peer)
    try:
        assert site.run(script, port, config.split()[-1]) == ["1"]
    finally:
        site.inv("start")
    site.assert_cancels_work(port, port + 100)


def test_no_connection_is_refused_in_a_switchover(site):
    assert_switchovers_refuse_nobody(site, extent(1, 1, 10))


@pytest.mark.parametrize("verb", repetitions(("promote", "pause_clients", "confirm"), first=1))
def test_pgpool_serves_again_if_the_command_is_killed_while_connections_wait(site, verb):
    site.wait_for_verdict("healthy")
    site.interrupt_with_signal("failover", at=f"pgha-node {verb}", by=signal.SIGKILL)
    site.wait_for_verdict("healthy")
    for node in site.client.topology.names:
        url = (
            f"postgresql://postgres@{node}:{site.settings.pgpool_port}/postgres?connect_timeout=10"
        )
        query = ("psql", "-XAtc", "SELECT pg_is_in_recovery()", url)
        assert docker("exec", site.client.name, *query).strip() == "f"


def test_the_proxy_closes_sessions_to_a_frozen_primary_and_follows_the_failover(site):
    primary = site.container(site.wait_for_verdict("healthy")["primary"])
    site.leads("primary", "f")
    asleep = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'"
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.says, site.urls["primary"], "SELECT pg_sleep(3600)")
        wait_until(
            lambda: site.says(site.urls["primary"], asleep) == "1",
            timeout_s=VERDICT_WAIT_S,
            what="the statement runs",
        )
        pause_container(primary)
        try:
            assert "connection to server was lost" in waiting.result()
            for way in site.urls:
                site.leads(way, "f")
        finally:
            docker("unpause", primary)
    site.wait_for_verdict("healthy")
    site.leads("read", "t")


@soak
def test_node_added_to_a_published_cluster_replicates_and_can_become_the_primary(site):
    site.change(STANDBY_2_NODE="node-3")
    site.inv("apply", "--yes")
    site.inv("failover", "--to", "node-3")
    assert site.wait_for_verdict("healthy")["primary"] == "node-3"
    assert site.inv("apply", "--dry-run", "--json").json["changes"] == []
