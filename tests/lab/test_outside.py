"""An application on a host without a node, outside Docker: it knows an address, a port and the
authority's certificate."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import Lab
from tests.client.client import client_image
from tests.client.crowd import ROW, crowd
from tests.client.engine import ship
from tests.client.listening import Listening
from tests.integration.changes import newer_image
from tests.lab.cluster import CLIENTS_HOST, LabCluster, engine_of, running

# docs/guarantees.md has what a failover takes; a busy machine needs longer.
AGAIN_S = 120.0
MARK = "no host reads this"
CLIENTS = 200
# What PostgreSQL, Pgpool-II and PgBouncer say in every login that is not encrypted.
LOGIN = "SCRAM-SHA-256"


@pytest.fixture(scope="module")
def cluster(four: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    standing = {host.host: host.address for host in four.status()}
    addresses = f"{standing['node-0']},eth0,eth0"
    directory = tmp_path_factory.mktemp("outside")
    settings = {"PUBLISH": addresses, "TLS": "required", "POOLER_PORT": "6432"}
    made = LabCluster(four, "outside", directory, **settings)
    with running(made, units=False) as cluster:
        ship(client_image(cluster.settings), engine_of(four, CLIENTS_HOST))
        yield cluster


# The file is where `inv dsn` says, as if this host had the project's directory too.
KEEP = 'mkdir -p "$(dirname "$1")"; cat > "$1"'
CLIENT = f'{KEEP}; exec psql -XAtq "$2" -c "$3"'


def psql(cluster: LabCluster, uri: str, sql: str) -> str:
    """What it answers, or complains about, on the network of the host itself."""
    password = f"PGPASSWORD={cluster.settings.postgres_password.reveal()}"
    words = ("run", "--rm", "-i", "--network", "host", "-e", password, "--entrypoint", "sh")
    file = cluster.env.with_suffix(".ca.crt")
    image = client_image(cluster.settings)
    done = subprocess.run(
        engine_of(cluster.lab, CLIENTS_HOST).words(
            *words, image, "-c", CLIENT, "sh", str(file), uri, sql
        ),
        input=file.read_text(),
        capture_output=True,
        text=True,
        timeout=AGAIN_S,
        check=False,
    )
    return (done.stdout or done.stderr).strip()


WAYS = {"Pgpool-II": (), "pooler": ("--pooler",), "direct": ("--direct",)}


@pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)
def test_it_connects_as_dsn_says_and_goes_on_after_a_failover(cluster: LabCluster, way) -> None:
    uri = cluster.inv("dsn", *way).stdout.strip()
    assert "sslmode=verify-full" in uri
    asks = "SELECT ssl, NOT pg_is_in_recovery() FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    assert psql(cluster, uri, asks) == "t|t"
    psql(cluster, uri, "CREATE TABLE IF NOT EXISTS mark (text text)")
    with Listening(cluster.lab.name, MARK) as network:
        psql(cluster, uri, f"INSERT INTO mark VALUES ('{MARK}')")
        cluster.inv("failover")
        end = time.monotonic() + AGAIN_S
        while (answer := psql(cluster, uri, asks)) != "t|t":
            assert time.monotonic() < end, answer
        assert MARK in psql(cluster, uri, "SELECT text FROM mark")
    assert network.heard == {}
    plain = uri.replace("verify-full", "disable")
    assert "t|t" not in psql(cluster, plain, asks)


def test_doctor_finds_the_published_ports_open(cluster: LabCluster) -> None:
    found = cluster.inv("doctor", "--json", check=None).json
    told = [check for check in found["findings"] if check["check"] == "publish"]
    assert [check["level"] for check in told] == ["fine"] * 3


def test_a_port_that_is_taken_is_named_before_anything_is_made(
    four: Lab, cluster: LabCluster, tmp_path: Path
) -> None:
    address = cluster.settings.publish[0]
    same = ",".join(cluster.settings.publish)
    other = LabCluster(four, "second", tmp_path, PUBLISH=same)
    refused = other.inv("init", check=3).stderr
    assert f"cannot offer {address}:5432 on node-0: address already in use" in refused


def test_an_interface_that_a_host_lacks_is_named_before_a_node_restarts(
    cluster: LabCluster,
) -> None:
    assert "is what its files say" in str(cluster.inv("apply", "--dry-run"))
    for command in ("apply", "dsn", "doctor"):
        told = cluster.inv(command, "--json", check=3, environ={"PUBLISH": "wg7"})
        assert "node-1 has no wg7 with an IPv4 address" in told.stdout


def test_no_client_of_the_pooler_sees_a_change_and_the_network_shows_no_plain_text(
    cluster: LabCluster,
) -> None:
    client = cluster.at_home().client
    # docs/figures.md: two cores do not open so many sessions within the limit of `inv dsn`.
    uri = cluster.inv("dsn", "--pooler").stdout.strip() + "&connect_timeout=60"
    file = cluster.env.with_suffix(".ca.crt")
    client.docker(
        "exec", "-i", client.name, "sh", "-c", KEEP, "sh", str(file), stdin=file.read_text()
    )
    settings = cluster.settings
    passwords = (settings.postgres_password, settings.replication_password, settings.pcp_password)
    secrets = ("PRIVATE KEY", *(password.reveal() for password in passwords))
    with Listening(cluster.lab.name, MARK, ROW, "pg_sleep", LOGIN, *secrets) as network:
        with crowd(client, uri, CLIENTS, a_second=50) as seen:
            cluster.inv("failover")
            cluster.inv("failback")
            cluster.set_server(shared_buffers="200MB")
            cluster.inv("apply")
            newer_image(cluster)
            cluster.inv("apply")
        # Whoever does try plain text is refused, and heard: also inside the Swarm's networks.
        plain = f"{client.conninfo(door=False)} sslmode=disable application_name='{MARK}'"
        with pytest.raises(AssertionError, match="no encryption"):
            client.docker("exec", client.name, "psql", plain)
    assert network.heard.keys() == {MARK}, network.heard
    assert not seen.errors, "\n".join((*seen.errors, cluster.said()))
    assert seen.transactions > CLIENTS
    print(f"{network.packets} packets, {seen.transactions} transactions, {seen.longest_s:.2f} s")
    cluster.becomes("healthy")
