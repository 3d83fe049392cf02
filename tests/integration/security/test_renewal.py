"""Every node has a certificate that expires tomorrow, and renews it while clients write."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from pgha.commands.base import Secret
from pgha.protocol import paths
from pgha.protocol.certificates import issuing
from pgha.waiting import wait_until
from tests.client.crowd import crowd
from tests.client.engine import docker
from tests.extent import extent
from tests.integration.real_cluster import RealCluster
from tests.integration.security.encryption import trust
from tests.integration.shapes import POOLED

SOON_S = 120.0
CLIENTS = extent(20, 100, 200)
KEY_ASIDE = f"{paths.AUTHORITY_KEY}.aside"
# A node restores a key that is missing or empty, but accepts an edit that keeps the format.
UNUSABLE_KEY = "-----BEGIN PRIVATE KEY-----\n-----END PRIVATE KEY-----\n"


@pytest.fixture
def cluster(shapes) -> Iterator[RealCluster]:
    with shapes.fresh(POOLED) as made:
        trust(made, made.inv("certificates", "--authority").stdout)
        yield made


def exec_on(cluster: RealCluster, node: str, *words: str, stdin: str = "") -> str:
    return docker("exec", "-i", "-u", "postgres", cluster.container(node), *words, stdin=stdin)


def install_expiring_certificate(cluster: RealCluster, node: str) -> None:
    """Give a node a certificate that expires tomorrow, and spoil the CA key to delay renewal."""
    key = Secret(exec_on(cluster, node, "cat", str(paths.AUTHORITY_KEY)))
    authority = issuing.IssuedCertificate(exec_on(cluster, node, "cat", str(paths.AUTHORITY)), key)
    names = issuing.parse_certificate(exec_on(cluster, node, "cat", str(paths.CERTIFICATE))).names
    long_ago = datetime.now(UTC) - issuing.CERTIFICATE_LIFETIME + timedelta(days=1)
    old = issuing.issue(authority, node, names, long_ago)
    exec_on(cluster, node, "cp", "-p", str(paths.AUTHORITY_KEY), KEY_ASIDE)
    replace = ("sh", "-c", 'umask 077; cat > "$0.new" && mv "$0.new" "$0"')
    exec_on(cluster, node, *replace, str(paths.AUTHORITY_KEY), stdin=UNUSABLE_KEY)
    text = old.certificate + old.key.reveal()
    exec_on(cluster, node, *replace, str(paths.CERTIFICATE), stdin=text)


def ports(cluster: RealCluster) -> list[tuple[str, str]]:
    """Return each `host:port` of Pgpool-II, PostgreSQL and PgBouncer with its node's name."""
    topology, settings = cluster.client.topology, cluster.settings
    return [
        *((f"{node.name}:{settings.pgpool_port}", node.name) for node in topology.nodes),
        *((f"{node.name}:{settings.pgport}", node.name) for node in topology.data_nodes),
        *((f"{node.pooler}:{settings.pooler_port}", node.name) for node in topology.data_nodes),
    ]


def days_left(cluster: RealCluster, port: str, name: str) -> int | None:
    """Return the days until the certificate at this port expires, or None if it is untrusted."""
    verify = ("-CAfile", "/tmp/ca.crt", "-verify_hostname", name, "-verify_return_error")
    words = ("timeout", "10", "openssl", "s_client", "-starttls", "postgres", *verify)
    said = docker("exec", cluster.client.name, *words, "-connect", port, check=False)
    if "Verify return code: 0 (ok)" not in said or "BEGIN CERTIFICATE" not in said:
        return None
    return round((issuing.parse_certificate(said).ends - datetime.now(UTC)) / timedelta(days=1))


def wait_for_days_left(cluster: RealCluster, days: int) -> None:
    for port, name in ports(cluster):
        wait_until(
            lambda port=port, name=name: days_left(cluster, port, name) == days,
            timeout_s=SOON_S,
            what=f"{port} shows a certificate with {days} days left",
            pause_s=1.0,
        )


def nodes_with_expiry_warning(cluster: RealCluster) -> set[str]:
    told = cluster.status()["problems"]
    return {each["node"] for each in told if each["code"] == "certificate-ends"}


def test_certificates_that_expire_tomorrow_are_renewed_under_load(cluster: RealCluster) -> None:
    client, nodes = cluster.client, cluster.client.topology.names
    for node in nodes:
        install_expiring_certificate(cluster, node)
    cluster.inv("stop")
    cluster.inv("start")
    wait_for_days_left(cluster, days=1)
    wait_until(
        lambda: nodes_with_expiry_warning(cluster) == set(nodes),
        timeout_s=SOON_S,
        what="status warns",
        pause_s=0.5,
    )
    # Two cores cannot open this many sessions within the URL's timeout (docs/reference/figures.md).
    uri = cluster.inv("dsn", "--pooler").stdout.strip() + "&connect_timeout=60"
    with (
        crowd(client, uri, CLIENTS, a_second=100) as pooled,
        client.writing(door=False, table="directly") as direct,
        client.writing(table="through_pgpool") as through_pgpool,
    ):
        for node in nodes:
            exec_on(cluster, node, "mv", KEY_ASIDE, str(paths.AUTHORITY_KEY))
        wait_for_days_left(cluster, days=issuing.CERTIFICATE_LIFETIME.days)
    assert pooled.errors == ()
    assert direct.written.errors == {}
    # Pgpool-II must restart to load the certificate: its sessions end, but no write is lost.
    assert client.lost(direct.written) == client.lost(through_pgpool.written) == []
    assert nodes_with_expiry_warning(cluster) == set()
    assert cluster.wait_for_verdict("healthy")["primary"] == nodes[0]
