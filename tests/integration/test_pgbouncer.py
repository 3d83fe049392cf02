"""The pooler lets in whom PostgreSQL would, and nobody else."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from pgha.waiting import wait_until
from tests.client.client import docker
from tests.extent import first_line
from tests.integration.changes import from_own_image
from tests.integration.image import PREFIX
from tests.integration.real_cluster import RealCluster

PASSWORD = "its own"
SOON_S = 20.0
NODES = ("node-0", "node-1")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    own = {"DOCKER_HUB_IMAGE_NAME": f"{PREFIX}-bouncer/image", "POOLER_PORT": "6432"}
    with from_own_image(RealCluster("bouncer", tmp_path_factory.mktemp("bouncer"), **own)) as made:
        yield made


def host(cluster: RealCluster, node: str) -> str:
    return f"{cluster.container(node)}-pooler"


def logins(
    cluster: RealCluster, user: str, password: str = PASSWORD, database: str = "postgres"
) -> set[str]:
    """What the poolers answer: `in`, or why not."""
    words = ("exec", "-i", cluster.client.name, "python3", "/client/login.py")
    return {
        docker(*words, host(cluster, node), "6432", user, database, stdin=password).strip()
        for node in NODES
    }


def sql(cluster: RealCluster, text: str) -> str:
    return cluster.client.psql(text, door=False)


def new_role(cluster: RealCluster, name: str, options: str = "") -> None:
    sql(cluster, f"CREATE ROLE {name} LOGIN {options} PASSWORD '{PASSWORD}'")
    cluster.client.knows(name, PASSWORD)
    wait_until(lambda: logins(cluster, name) == {"in"}, timeout_s=SOON_S, what=f"{name} logs in")


def busy(cluster: RealCluster, user: str, database: str = "postgres") -> subprocess.Popen[bytes]:
    """A session at the pooler in the middle of a long statement."""
    where = f"host={host(cluster, 'node-1')} port=6432 user={user} dbname={database}"
    words = ("exec", cluster.client.name, "psql", "-X", where, "-c", "SELECT pg_sleep(90)")
    session = subprocess.Popen(docker.words(*words), stderr=subprocess.DEVNULL)
    sleeps = f"SELECT 1 FROM pg_stat_activity WHERE usename = '{user}' AND wait_event = 'PgSleep'"
    wait_until(lambda: bool(sql(cluster, sleeps)), timeout_s=SOON_S, what="its statement runs")
    return session


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        pytest.param("disabled", "ALTER ROLE disabled NOLOGIN", marks=first_line),
        ("dropped", "DROP ROLE dropped"),
        ("expired", "ALTER ROLE expired VALID UNTIL 'yesterday'"),
        ("emptied", "ALTER ROLE emptied PASSWORD NULL"),
    ],
)
def test_a_role_that_lost_its_login_is_refused_with_any_password_and_its_sessions_end(
    cluster: RealCluster, name: str, statement: str
) -> None:
    new_role(cluster, name)
    session = busy(cluster, name)
    sql(cluster, statement)
    assert session.wait(SOON_S) != 0
    wait_until(lambda: "in" not in logins(cluster, name), timeout_s=SOON_S, what="it is refused")
    assert logins(cluster, name, password="") == {"SASL authentication failed"}
