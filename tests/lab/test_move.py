"""An application that uses pgvector moves from PostgreSQL 15 to bare hosts while it writes."""

import subprocess
import sys
import time
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from urllib.parse import quote

from pgha.images.inputs import base_name
from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import soak
from tests.integration.plain_server import PASSWORD, plain_server
from tests.lab.cluster import LabCluster
from tests.lab.hosts import Hosts

OLD_SERVER, CONTEXT = "pgha-test-postgresql-15", Path(__file__).parent / "old_server"
SOURCE = f"""CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}';
CREATE DATABASE shop OWNER app;
\\connect shop
CREATE EXTENSION vector;
"""
INDEX = "CREATE INDEX ON langchain_pg_embedding USING hnsw (embedding vector_cosine_ops)"
FINGERPRINT = """SELECT md5(string_agg(e::text, '' ORDER BY id::int)) FROM langchain_pg_embedding e
WHERE id::int <= {}"""


@contextmanager
def application(directory, *urls):
    """Run the application, and yield a function that returns its acknowledged (ID, time) pairs."""
    packages, file = directory / "packages", directory / "acknowledged"
    pip = (sys.executable, "-m", "pip", "install", "-q", "--target", packages)
    subprocess.run((*pip, "langchain-postgres", "psycopg[binary]"), check=True)
    with file.open("w") as output, (directory / "errors").open("w") as errors:
        words = (sys.executable, CONTEXT / "application.py", *urls)
        env = {"PYTHONPATH": str(packages)}
        with subprocess.Popen(words, env=env, stdout=output, stderr=errors) as process:
            try:
                yield lambda: [
                    (int(line.split()[0]), float(line.split()[1]))
                    for line in file.read_text().split("\n")[:-1]
                ]
            finally:
                process.kill()


@soak
def test_an_application_moves_in_with_seconds_of_downtime(bare, tmp_path):
    settings = {"IMAGE_DISTRIBUTION": "ssh", "PUBLISH": "eth0", "EXTENSIONS": "vector"}
    cluster = LabCluster(bare, "move", tmp_path, **settings)
    base = f"BASE={base_name(cluster.settings)}"
    docker("build", "-q", "-t", OLD_SERVER, "--build-arg", base, str(CONTEXT), timeout_s=1200.0)
    try:
        with plain_server(OLD_SERVER) as server:
            server.sql(SOURCE)
            move(Hosts(cluster), server, tmp_path)
    finally:
        cluster.release()


def move(hosts, server, directory):
    lab, cluster, login = hosts.lab, hosts.cluster, f"app:{quote(PASSWORD)}"
    old = server.uri(login) + "shop"
    new = [f"postgresql://{login}@{host.address}/shop?connect_timeout=2" for host in lab.status()]
    source = ("--from", server.uri("app") + "shop", "--password-file", "-")
    with application(directory, old, *new) as acknowledged:

        def writes_again():
            now = time.time()
            is_new = lambda: any(at > now for _, at in acknowledged()[-1:])  # noqa: E731
            wait_until(is_new, timeout_s=120, what="the application writes")

        writes_again()
        server.sql(f"{INDEX}; ALTER ROLE app NOREPLICATION", "shop")
        said = cluster.inv(
            "setup", *source, "--follow", "--dry-run", stdin=PASSWORD, check=3
        ).stderr
        assert lab.on("node-0", "sh", "-c", "command -v docker", check=False).status != 0
        server.sql(said.partition("On the source: ")[2].splitlines()[0])
        cluster.inv("setup", *source, "--follow", "--yes", stdin=PASSWORD)
        for node in hosts.nodes:
            lab.on(node.host, "systemctl", "is-enabled", f"pgha-{node.container}.service")

        cluster.kill(hosts.primary())
        server.restart()
        writes_again()
        cluster.wait_for_verdict("healthy")
        began = time.time()
        print(cluster.inv("init", *source[:2], "--take-over").stderr)
        writes_again()
        rows = acknowledged()

    gap = max(b - a for (_, a), (_, b) in pairwise(rows) if b > began)
    print(f"{len(rows)} rows; writes stopped for {gap:.1f} s")
    assert gap < 10

    def here(text):
        return cluster.inv("psql", "shop", "-c", f"COPY ({text}) TO STDOUT").stdout.strip()

    stored = {*map(int, here("SELECT id FROM langchain_pg_embedding").split())}
    assert {number for number, _ in rows} - stored == set()
    server.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true")
    last = int(server.sql("SELECT max(id::int) FROM langchain_pg_embedding", "shop"))
    assert last < max(stored)
    assert here(FINGERPRINT.format(last)) == server.sql(FINGERPRINT.format(last), "shop")
