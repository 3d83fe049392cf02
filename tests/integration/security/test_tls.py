"""A cluster with the defaults of early releases gets its own passwords, TLS, and its own CA.

The tests share the cluster and run in order.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pgha.settings.load import load
from tests.certificate_kinds import REFUSED, CertificateFactory, write_files
from tests.client.engine import docker
from tests.client.sniffer import Sniffer
from tests.integration.configuration.applying import writing_without_loss
from tests.integration.logins import client_endpoints, endpoints_admitting
from tests.integration.real_cluster import PASSWORDS, RealCluster, relevant_problems
from tests.integration.security.encryption import FOLLOWERS_USE_TLS, SESSION_USES_TLS, trust

MARK = "nobody reads this"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    defaults = {"TLS": "off", **dict.fromkeys(PASSWORDS, "secret")}
    made = RealCluster("tls", tmp_path_factory.mktemp("tls"), **defaults)
    try:
        assert "inv passwords" in made.inv("init").stderr
        made.client.start()
        yield made
    finally:
        made.tear_down()


def query_with_sslmode(cluster: RealCluster, sql: str, mode: str, *, door: bool) -> str:
    """Run SQL with this sslmode, using the CA certificate that the client trusts."""
    where = cluster.client.conninfo(door=door)
    words = ("psql", "-XAtq", f"{where} sslmode={mode} sslrootcert=/tmp/ca.crt", "-c", sql)
    return docker("exec", cluster.client.name, *words).strip()


def connection_error(cluster: RealCluster, mode: str, *, door: bool) -> str:
    with pytest.raises(AssertionError) as refused:
        query_with_sslmode(cluster, "SELECT 1", mode, door=door)
    return str(refused.value)


@contextmanager
def capture_traffic(cluster: RealCluster) -> Iterator[tuple[Sniffer, Sniffer]]:
    """Capture the traffic on the cluster's frontend and backend networks."""
    with (
        Sniffer(f"{cluster.name}-frontend", MARK) as frontend,
        Sniffer(f"{cluster.name}-backend", MARK) as backend,
    ):
        yield frontend, backend


def admitting_superuser(cluster: RealCluster) -> list[str]:
    return endpoints_admitting(cluster, "postgres", cluster.settings.postgres_password.reveal())


def test_status_and_doctor_report_the_default_passwords(cluster: RealCluster) -> None:
    (told,) = relevant_problems(cluster.inv("status", "--json").json)
    assert (told["code"], told["remedy"].split()[:2]) == ("default-passwords", ["inv", "passwords"])
    assert "publicly known" in cluster.inv("doctor", check=3).stdout
    assert endpoints_admitting(cluster, "postgres", "secret") == client_endpoints(cluster)


def test_passwords_replaces_the_defaults_also_on_a_node_that_is_down(cluster: RealCluster) -> None:
    """The next test changes every node and switches over, which needs the new passwords too."""
    docker("stop", cluster.container("node-1"))
    said = cluster.inv("passwords")
    assert "It will get the new passwords when it is back" in said.stderr
    docker("start", cluster.container("node-1"))
    before = cluster.env.read_bytes()
    new = load(str(cluster.env), environ={}, cwd=cluster.directory)
    assert new.postgres_password.reveal() not in said.stdout + said.stderr
    cluster.close()
    cluster.wait_for_verdict("healthy")
    password = new.postgres_password.reveal()
    assert endpoints_admitting(cluster, "postgres", "secret") == []
    assert endpoints_admitting(cluster, "postgres", password) == client_endpoints(cluster)
    cluster.inv("doctor")

    cluster.inv("passwords")
    assert cluster.env.read_bytes() == before
    cluster.change(**{name: getattr(new, name.lower()).reveal() for name in PASSWORDS})
    cluster.client.add_password("postgres", password)
    assert admitting_superuser(cluster) == client_endpoints(cluster)


def test_apply_encrypts_a_running_cluster_and_then_requires_it(cluster: RealCluster) -> None:
    with capture_traffic(cluster) as networks:
        cluster.client.psql(f"CREATE TABLE plain AS SELECT '{MARK}' AS text")
    assert all(network.heard for network in networks)
    cluster.change(TLS="required")
    with writing_without_loss(cluster):
        cluster.inv("apply")
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    assert cluster.wait_for_verdict("healthy")["primary"] == "node-0"
    assert admitting_superuser(cluster) == client_endpoints(cluster)
    authority = cluster.inv("certificates", "--authority").stdout
    assert cluster.env.with_suffix(".ca.crt").read_text() == authority
    trust(cluster, authority)
    with capture_traffic(cluster) as networks:
        for door in (True, False):
            marked = f"{SESSION_USES_TLS} AND '{MARK}' <> ''"
            assert query_with_sslmode(cluster, marked, "verify-full", door=door) == "t"
            assert re.search(
                "TLS is required|no encryption", connection_error(cluster, "disable", door=door)
            )
        cluster.client.psql(f"CREATE TABLE mark AS SELECT '{MARK}' AS text")
        cluster.inv("failover")
        assert cluster.client.psql("SELECT text FROM mark") == MARK
    assert [network.heard for network in networks] == [{}, {}]
    assert cluster.client.psql(FOLLOWERS_USE_TLS) == "2|t"


def test_a_weak_key_is_refused_before_a_node_is_removed(cluster, tmp_path: Path) -> None:
    """`apply` changes the members before it installs files."""
    make, cause = REFUSED["RSA-1024"]
    place = write_files(make(CertificateFactory(tmp_path)), tmp_path / "tls")
    cluster.wait_for_verdict("healthy")
    before = cluster.fingerprint()
    cluster.change(TLS_FILES=str(place), WITNESS_NODE="")
    refused = cluster.inv("apply", check=2)
    cluster.change(TLS_FILES="", WITNESS_NODE="node-2")
    assert cause in refused.stderr
    assert cluster.fingerprint() == before


def test_one_apply_replaces_the_ca_even_if_tls_is_required(cluster, tmp_path: Path) -> None:
    factory = CertificateFactory(tmp_path)
    own = factory.server(extensions="subjectAltName=DNS:db,DNS:node-0,DNS:node-1")
    cluster.change(TLS_FILES=str(write_files(factory.files(own), tmp_path / "tls")))
    with writing_without_loss(cluster):
        assert "! While the CA is being replaced" in cluster.inv("apply").stderr
    assert cluster.inv("apply", "--dry-run", "--json").json["changes"] == []
    trust(cluster, factory.root.crt)
    for door in (True, False):
        assert query_with_sslmode(cluster, SESSION_USES_TLS, "verify-full", door=door) == "t"
