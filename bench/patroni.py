"""A planned move beside Patroni's, in one run: `python -m bench.patroni -e NAME [--runs 6]`.

NAME is a running cluster on this machine; its primary is moved. Two Patroni nodes and one etcd are
started on its network, with the same PostgreSQL and the same TLS, and removed afterwards. One
client writes without pause; the gap is the longest time between two acknowledged writes. The rows
take turns, so that what else the machine does hits all alike.

Patroni has the easier job: its client needs no proxy, and its new primary acknowledges writes
before a standby has them (`synchronous_mode`, not strict).
"""

from __future__ import annotations

import argparse
import contextlib
import json
import statistics
from collections.abc import Callable, Iterator
from typing import Any

from pgha import Cluster
from pgha.images.inputs import image_name
from pgha.settings.load import Settings
from pgha.settings.variables import Tls
from pgha.waiting import wait_until
from tests.client.client import Client, docker

IMAGE = "pgha-bench-patroni"
DOCKERFILE = """FROM {}
RUN apt-get update \\
 && apt-get install -y --no-install-recommends patroni python3-etcd etcd-server openssl \\
 && install -d -o postgres /bench
USER postgres
RUN umask 077; openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 \\
 -subj /CN=patroni -keyout /bench/key.pem -out /bench/certificate.pem
ENTRYPOINT ["/usr/bin/tini", "--"]
"""
CONFIG = "/bench/patroni.yml"
READY_S = 120.0


class Patroni:
    """Two nodes and an etcd."""

    def __init__(self, settings: Settings, prefix: str) -> None:
        self._settings = settings
        self.etcd, self.nodes = f"{prefix}-etcd", (f"{prefix}-0", f"{prefix}-1")

    @contextlib.contextmanager
    def running(self, network: str) -> Iterator[None]:
        dockerfile = DOCKERFILE.format(image_name(self._settings))
        docker("build", "-q", "-t", IMAGE, "-", stdin=dockerfile, timeout_s=900.0)
        run = ("run", "-d", "--network", network, "--volume", "/bench", "--name")
        try:
            docker(
                *(*run, self.etcd, IMAGE, "etcd", "--data-dir=/bench/etcd"),
                "--listen-client-urls=http://0.0.0.0:2379",
                f"--advertise-client-urls=http://{self.etcd}:2379",
            )
            for node in self.nodes:
                docker(*run, node, IMAGE, "sleep", "infinity")
                config = json.dumps(self._config(node))
                docker("exec", "-i", node, "sh", "-c", f"cat > {CONFIG}", stdin=config)
                docker("exec", "-d", node, "patroni", CONFIG)
            self._settle()
            yield
        finally:
            docker("rm", "--force", "--volumes", self.etcd, *self.nodes, check=False)

    def switch(self) -> None:
        roles = self._roles()
        who = ("--leader", roles["Leader"], "--candidate", roles["Sync Standby"])
        said = self._control("switchover", "--force", *who)
        assert "Successfully switched over" in said, said
        self._settle()

    def _settle(self) -> None:
        what = "Patroni has a synchronous standby"
        wait_until(lambda: "Sync Standby" in self._roles(), timeout_s=READY_S, what=what)

    def _roles(self) -> dict[str, str]:
        members = json.loads(self._control("list", "--format", "json"))
        return {m["Role"]: m["Member"] for m in members if m["State"] in ("running", "streaming")}

    def _control(self, *words: str) -> str:
        control = ("exec", self.nodes[0], "patronictl", "-c", CONFIG)
        return str(docker(*control, *words, timeout_s=READY_S))

    def _config(self, node: str) -> dict[str, Any]:
        settings = self._settings
        password = settings.postgres_password.reveal()
        return {
            "scope": "bench",
            "name": node,
            "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{node}:8008"},
            "etcd3": {"host": f"{self.etcd}:2379"},
            "bootstrap": {"dcs": {"synchronous_mode": True}, "initdb": ["data-checksums"]},
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{node}:5432",
                "data_dir": "/bench/data",
                "pgpass": "/bench/pgpass",
                "bin_dir": f"/usr/lib/postgresql/{settings.postgres_version}/bin",
                "pg_hba": [f"host {what} all all scram-sha-256" for what in ("all", "replication")],
                "authentication": {
                    "superuser": {"username": settings.postgres_user, "password": password},
                    "replication": {"username": "replicator", "password": password},
                },
                "parameters": {
                    "ssl": "off" if settings.tls is Tls.OFF else "on",
                    "ssl_cert_file": "/bench/certificate.pem",
                    "ssl_key_file": "/bench/key.pem",
                },
            },
        }


def rows(cluster: Cluster, patroni: Patroni) -> dict[str, tuple[str, Callable[[], object]]]:
    """By its name: where the client connects, and what moves the primary."""
    settings, topology = cluster.settings, cluster.topology
    nodes, writable = (n.name for n in topology.data_nodes), "target_session_attrs=read-write"
    ways = {"Pgpool-II": "", "direct": f"host={','.join(nodes)} port={settings.pgport} {writable}"}
    if settings.pooler_port:
        ways["pooler"] = f"host={topology.alias}-pooler port={settings.pooler_port}"
    return {
        "Patroni": (f"host={','.join(patroni.nodes)} port=5432 {writable}", patroni.switch),
        **{f"pgha, {way}": (where, cluster.failover) for way, where in ways.items()},
    }


def gap(client: Client, move: Callable[[], object]) -> float:
    with client.writing() as writing:
        move()
    assert writing.written is not None
    assert not client.lost(writing.written), "acknowledged rows were lost"
    return float(writing.written.gap_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("-e", "--env", help="the cluster's environment")
    parser.add_argument("--runs", type=int, default=6)
    words, gaps = parser.parse_args(), dict[str, list[float]]()
    with Cluster.load(words.env) as cluster, contextlib.ExitStack() as stack:
        prefix = f"{cluster.topology.cluster}-bench"
        patroni = Patroni(cluster.settings, f"{prefix}-patroni")
        stack.enter_context(patroni.running(cluster.topology.frontend_network))
        client = Client(cluster.settings, f"{prefix}-client")
        stack.callback(client.remove)
        client.start()
        for _ in range(words.runs):
            for name, (where, move) in rows(cluster, patroni).items():
                client.where = where
                gaps.setdefault(name, []).append(gap(client, move))
    print("| | gap: median, s | min | max | of Patroni's |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, seen in gaps.items():
        median = statistics.median(seen)
        figures = (median, min(seen), max(seen), median / statistics.median(gaps["Patroni"]))
        print(f"| {name} | " + " | ".join(f"{figure:.2f}" for figure in figures) + " |")


if __name__ == "__main__":
    main()
