"""The nodes follow a server that pgha did not create as physical standbys, and take over."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from urllib.parse import unquote, urlsplit

import pytest

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.hosts.loopback import free_port
from tests.integration.image import IMAGE, PREFIX
from tests.integration.networks import own_address
from tests.integration.real_cluster import RealCluster

NAME, PASSWORD = f"{PREFIX}-elsewhere", "of the other server"
SERVER = """set -e
bin=$(ls -d /usr/lib/postgresql/*/bin)
echo "$2" > /tmp/password
$bin/initdb -D /tmp/data -U boss --pwfile /tmp/password -A scram-sha-256 --locale C.UTF-8
printf 'host %s all all scram-sha-256\\n' all replication >> /tmp/data/pg_hba.conf
echo "max_connections = 600" >> /tmp/data/postgresql.conf
# It goes on on timeline 2, as after a failover.
echo "restore_command = 'false'" >> /tmp/data/postgresql.conf
touch /tmp/data/recovery.signal
exec $bin/postgres -D /tmp/data -p "$1" -c "listen_addresses=$0" -c unix_socket_directories=/tmp
"""
CONTENT = """CREATE ROLE app LOGIN PASSWORD 'an application''s';
CREATE DATABASE "the shop" OWNER app;
COMMENT ON DATABASE "the shop" IS 'where people buy';
ALTER DATABASE "the shop" SET work_mem = '9MB';
\\connect "the shop"
CREATE EXTENSION pg_trgm;
SET ROLE app;
CREATE SCHEMA shop;
CREATE TABLE shop.sold AS SELECT n, md5(n::text) AS what FROM generate_series(1, 20000) n;
CREATE INDEX ON shop.sold (n);
"""


def query_source(server: str, text: str) -> str:
    """Run SQL on the source server, and return its output."""
    port = str(urlsplit(server).port)
    words = ("psql", "-XAtq", "-h", "/tmp", "-p", port, "-U", "boss", "postgres")
    login = ("--env", f"PGPASSWORD={PASSWORD}")
    return docker("exec", "-i", *login, NAME, *words, stdin=text, check=False).strip()


@pytest.fixture
def server() -> Iterator[str]:
    """A running source server; yields its URI, without the password."""
    address = own_address()
    port = free_port()
    words = ("--network", "host", "--user", "postgres", "--entrypoint", "bash", IMAGE, "-c", SERVER)
    docker("run", "-d", "--name", NAME, *words, address, str(port), PASSWORD)
    uri = f"postgresql://boss@{address}:{port}/"
    try:
        asked = "SELECT pg_is_in_recovery()"
        wait_until(
            lambda: query_source(uri, asked) == "f", timeout_s=120, what="the server is a primary"
        )
        query_source(uri, CONTENT)
        yield uri
    finally:
        docker("rm", "-f", NAME)


def test_nodes_follow_a_source_server_and_take_over_without_losing_rows(server, tmp_path) -> None:
    cluster = RealCluster("mirror", tmp_path, BACKUP_REPO=str(tmp_path / "repository"))
    (tmp_path / "password").write_text(PASSWORD)
    words = ("init", "--from", server, "--password-file", str(tmp_path / "password"))
    slots = "SELECT count(*) FROM pg_replication_slots"

    def codes() -> list[str]:
        return [problem["code"] for problem in cluster.status()["problems"]]

    try:
        wrong = cluster.inv(*words[:-1], "-", stdin="wrong", check=3)
        assert "password authentication failed" in wrong.stderr
        assert "POSTGRES_USER=boss" in cluster.inv(*words, "--follow", check=3).stderr
        cluster.change(POSTGRES_USER="boss")
        assert "--follow" in cluster.inv(*words, "--take-over", check=3).stderr
        assert not (cluster.directory / "volumes").exists()

        query_source(server, 'CREATE TABLE late (n int, word text COLLATE "de-x-icu")')
        cluster.inv(*words, "--follow")
        assert (codes(), query_source(server, slots)) == (["following-server"], "2")
        assert PASSWORD not in unquote(docker("top", cluster.container("node-0")))
        for command in ("init", "failover", "apply"):
            assert "are still standbys" in cluster.inv(command, check=3).stderr

        cluster.kill("node-1")
        query_source(server, "INSERT INTO late VALUES (1)")
        assert codes() == ["not-following-server", "following-server"]
        cluster.inv("stop")
        cluster.inv(*words, "--follow")
        assert not list((cluster.directory / "volumes").rglob("aside")), "the copies were kept"

        query_source(server, "SET synchronous_commit = off; INSERT INTO late VALUES (2)")
        cluster.interrupt_with_signal(*words, "--take-over", at="take_over term", by=signal.SIGKILL)
        assert "will be missing" in cluster.inv(*words, "--take-over", check=3).stderr
        told = cluster.inv(*words, "--take-over", "--yes")
        assert "Copied all 20,002 rows of 2 databases." in told.stderr + told.stdout
        assert query_source(server, slots) == "0"
        cluster.wait_for_verdict("healthy")
        cluster.inv(*words, "--follow", check=3)

        cluster.inv("backup")
        cluster.inv("restore", "--rehearse")
        cluster.client.start()
        with cluster.client.writing() as writing:
            cluster.kill("node-0")
            cluster.wait_for_verdict("degraded")
            cluster.inv("recovery")
        cluster.wait_for_verdict("healthy")
        assert cluster.client.lost(writing.written) == []
        assert cluster.client.psql("SELECT sum(n) FROM late; SHOW data_checksums") == "3\non"
    finally:
        cluster.tear_down()
