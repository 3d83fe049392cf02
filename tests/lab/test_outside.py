"""Tests an application outside Docker, on a host without a node.

It knows only an address, a port and the CA certificate. `bench.outside` measures its downtime.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab import Lab
from pgha.waiting import wait_until
from tests.client.crowd import ROW, crowd
from tests.client.sniffer import Sniffer
from tests.extent import soak
from tests.integration.configuration.changes import newer_image
from tests.lab import host_faults
from tests.lab.cluster import LabCluster
from tests.lab.outside import (
    WRITES_RESUME_S,
    Outsider,
    outsiders,
    write_during_fault,
)
from tests.lab.production import Production

MARK = "no host reads this"
CLIENTS = 200
# A string that appears in every unencrypted login to PostgreSQL, Pgpool-II or PgBouncer.
LOGIN = "SCRAM-SHA-256"
ENCRYPTED_ON_PRIMARY = (
    "SELECT ssl, NOT pg_is_in_recovery() FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
)


@pytest.fixture(scope="module")
def outside(production: Production) -> Iterator[dict[str, Outsider]]:
    with outsiders(production) as made:
        yield made


def test_doctor_finds_the_published_ports_open(cluster: Production) -> None:
    found = cluster.inv("doctor", "--json", check=None).json
    told = [check for check in found["findings"] if check["check"] == "publish"]
    assert [check["level"] for check in told] == ["fine"] * 3


def test_init_is_refused_if_a_published_port_is_already_in_use(
    four: Lab, cluster: Production, tmp_path: Path
) -> None:
    address = cluster.addresses["node-1"]
    same = ",".join(cluster.settings.publish)
    other = LabCluster(four, "second", tmp_path, PUBLISH=same)
    refused = other.inv("init", check=3).stderr
    other.release()
    assert f"Cannot publish {address}:5432 on node-1: address already in use" in refused


def test_missing_publish_interface_is_reported_before_any_node_restarts(
    cluster: Production,
) -> None:
    assert "matches its configuration" in str(cluster.inv("apply", "--dry-run"))
    for command in ("apply", "dsn", "doctor"):
        told = cluster.inv(command, "--json", check=3, environ={"PUBLISH": "wg7"})
        assert "node-1 has no IPv4 interface wg7" in told.stdout


def secrets_sniffer(cluster: Production) -> Sniffer:
    settings = cluster.settings
    passwords = (settings.postgres_password, settings.replication_password, settings.pcp_password)
    secrets = ("PRIVATE KEY", *(password.reveal() for password in passwords))
    return Sniffer(cluster.lab.name, MARK, ROW, "pg_sleep", LOGIN, *secrets)


@contextmanager
def pooler_clients_without_errors(cluster: Production, client: Outsider) -> Iterator[None]:
    # Two cores cannot open this many sessions within the timeout that `inv dsn` sets
    # (docs/reference/figures.md).
    uri = cluster.inv("dsn", "--pooler").stdout.strip() + "&connect_timeout=60"
    with crowd(client, uri, CLIENTS, a_second=50) as seen:
        yield
        # A switchover can end before the clients have run this many transactions.
        wait_until(
            lambda: int(client.psql("SELECT count(*) FROM crowd")) > CLIENTS,
            timeout_s=WRITES_RESUME_S,
            what=f"more than {CLIENTS} transactions have committed",
        )
    assert not seen.errors, "\n".join((*seen.errors, cluster.said()))


def test_an_unencrypted_login_is_refused_and_the_sniffer_sees_it_in_the_swarms_network(
    cluster: Production, outside: dict[str, Outsider]
) -> None:
    for client in outside.values():
        assert "sslmode=verify-full" in client.uri
        assert client.run_sql(ENCRYPTED_ON_PRIMARY) == "t|t"
        plain = client.uri.replace("verify-full", "disable")
        assert "t|t" not in client.run_sql(ENCRYPTED_ON_PRIMARY, plain)
    inside = cluster.client
    plain = f"{inside.conninfo(door=False)} sslmode=disable application_name='{MARK}'"
    with secrets_sniffer(cluster) as network, pytest.raises(AssertionError, match="no encryption"):
        inside.docker("exec", inside.name, "psql", plain)
    assert network.heard.keys() == {MARK}, network.heard


def test_clients_keep_writing_encrypted_and_lose_nothing_if_the_primarys_host_is_silent(
    cluster: Production, outside: dict[str, Outsider]
) -> None:
    """Clients try the lost node's address first, and a silent host closes no sessions.

    So only `--fail-fast` or the proxy gets them to the new primary.
    """

    @contextmanager
    def silence_in_which_urls_are_printed() -> Iterator[None]:
        with host_faults.silence(cluster.lab, "node-0"):
            yield
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")
            for words, role in ((("dsn",), "postgres"), (("db.create", "meanwhile"), "meanwhile")):
                done = cluster.inv(*words)
                assert "node-0 is missing from the URL's host list" in done.stderr
                url = done.stdout.strip().removeprefix("DATABASE_URL=")
                assert outside["direct"].run_sql("SELECT user", url) == role

    with cluster.scenario() as s:
        s.expect_failover()
        with Sniffer(cluster.lab.name, "INSERT INTO", LOGIN) as network:
            seen = write_during_fault(outside, silence_in_which_urls_are_printed())
    assert network.heard == {}
    for way, written in seen.items():
        assert outside[way].lost(written) == [], way


def test_in_a_switchover_pooler_clients_see_no_error_others_reconnect_and_all_is_encrypted(
    production: Production, outside: dict[str, Outsider]
) -> None:
    standby = production.put_right().standby
    outside["direct"].psql("CREATE TABLE mark (text text)")
    with secrets_sniffer(production) as network:
        for way, client in outside.items():
            client.psql(f"INSERT INTO mark VALUES ('{MARK} by {way}')")
        with pooler_clients_without_errors(production, outside["pooler"]):
            production.inv("failover", "--to", standby)
        for way, client in outside.items():
            wait_until(
                lambda client=client: client.run_sql(ENCRYPTED_ON_PRIMARY) == "t|t",
                timeout_s=WRITES_RESUME_S,
                what=f"psql connects by {way}",
            )
            assert f"{MARK} by {way}" in client.run_sql("SELECT text FROM mark")
    assert network.heard == {}


@soak
def test_pooler_clients_see_no_errors_in_a_rolling_restart_and_all_traffic_is_encrypted(
    cluster: Production, outside: dict[str, Outsider]
) -> None:
    with secrets_sniffer(cluster) as network:
        with pooler_clients_without_errors(cluster, outside["pooler"]):
            cluster.set_postgres_settings(shared_buffers="200MB")
            cluster.inv("apply")
        # A new image also replaces the poolers, which ends their sessions.
        newer_image(cluster)
        cluster.inv("apply", "--yes")
    assert network.heard == {}
