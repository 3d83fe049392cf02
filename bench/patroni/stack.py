"""Runs two Patroni nodes, etcd and HAProxy on the frontend network of a pgha cluster.

They use the cluster's PostgreSQL version, TLS setting and superuser. Patroni runs with
`synchronous_mode` and its default timeouts; HAProxy uses the check intervals of `pgha proxy`.
"""

from __future__ import annotations

import contextlib
import csv
import http.client
import json
import time
from collections.abc import Callable, Iterator
from typing import Any

from pgha.images.inputs import image_name
from pgha.messages.errors import Unreachable
from pgha.provision.proxy import PRIMARY_CHECKS
from pgha.settings.load import Settings
from pgha.settings.variables import Tls
from pgha.waiting import wait_until
from tests.client.client import Engine, docker

IMAGE = "pgha-bench-patroni"
DOCKERFILE = """FROM {}
RUN apt-get update \\
 && apt-get install -y --no-install-recommends patroni python3-etcd etcd-server haproxy openssl \\
 && install -d -o postgres /bench
USER postgres
RUN umask 077; openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 \\
 -subj /CN=patroni -keyout /bench/key.pem -out /bench/certificate.pem
HEALTHCHECK NONE
ENTRYPOINT ["/usr/bin/tini", "--"]
"""
CONFIG = "/bench/config"
POSTGRES_PORT, API_PORT, PROXY_PORT, STATS_PORT = 5432, 8008, 5000, 7000
HAPROXY = f"""global
    maxconn 100
defaults
    mode tcp
    retries 2
    option redispatch 1
    timeout client 30m
    timeout connect 3s
    timeout server 30m
    timeout check 2s
listen stats
    mode http
    bind *:{STATS_PORT}
    stats enable
    stats uri /
listen primary
    bind *:{PROXY_PORT}
    option httpchk
    http-check expect status 200
    default-server {PRIMARY_CHECKS} on-marked-down shutdown-sessions
"""
# Patroni's default `loop_wait`.
LOOP_S = 10.0
READY_S, REQUEST_TIMEOUT_S, POLL_INTERVAL_S = 180.0, 30.0, 0.25


class Patroni:
    """The four containers of the Patroni stack.

    `container`, `engine` and `settings` are the cluster interface that tests/chaos needs, so the
    same faults apply to both systems.
    """

    def __init__(self, settings: Settings, prefix: str, **parameters: str) -> None:
        """Name the containers after `prefix`; `parameters` are further PostgreSQL settings."""
        self.settings, self._parameters = settings, parameters
        self.nodes = (f"{prefix}-0", f"{prefix}-1")
        self.proxy, self.etcd = f"{prefix}-haproxy", f"{prefix}-etcd"
        # Use fixed addresses, because HAProxy resolves a name only once. Take the highest ones,
        # because Docker assigns the lowest first.
        names, subnet = (*self.nodes, self.proxy, self.etcd), settings.postgres_frontend_subnet
        self._addresses = {name: str(subnet[-2 - i]) for i, name in enumerate(names)}

    def container(self, node: str) -> str:
        return node

    def engine(self, node: str) -> Engine:
        return docker

    @contextlib.contextmanager
    def running(self, network: str) -> Iterator[None]:
        """Start all four containers, and remove them afterwards.

        Call `settle` to wait until they accept clients.
        """
        dockerfile = DOCKERFILE.format(image_name(self.settings))
        docker("build", "-q", "-t", IMAGE, "-", stdin=dockerfile, timeout_s=900.0)
        etcd = {
            "data-dir": "/bench/etcd",
            "listen-client-urls": "http://0.0.0.0:2379",
            "advertise-client-urls": f"http://{self.etcd}:2379",
        }
        servers = "".join(
            f"    server {n} {self._addresses[n]}:{POSTGRES_PORT} check port {API_PORT}\n"
            for n in self.nodes
        )
        try:
            self._start(self.etcd, network, "etcd --config-file", json.dumps(etcd))
            for node in self.nodes:
                self._start(node, network, "patroni", json.dumps(self._config(node)))
            self._start(self.proxy, network, "/usr/sbin/haproxy -f", HAPROXY + servers)
            yield
        finally:
            docker("rm", "--force", "--volumes", *self._addresses, check=False)

    def _start(self, name: str, network: str, program: str, config: str) -> None:
        """Start a container with the program as its command, so `docker start` restarts it."""
        script = f"until [ -e {CONFIG} ]; do sleep 0.1; done; exec {program} {CONFIG}"
        place = ("--network", network, "--ip", self._addresses[name], "--volume", "/bench")
        docker("run", "-d", "--name", name, *place, IMAGE, "sh", "-c", script)
        write = f"cat > {CONFIG}.new && mv {CONFIG}.new {CONFIG}"
        docker("exec", "-i", name, "sh", "-c", write, stdin=config)

    def switchover(self) -> None:
        """Switch the primary over, with the request that `patronictl switchover` sends."""
        roles = self._roles()
        who = {"leader": roles["leader"], "candidate": roles["sync_standby"]}
        self._request(roles["leader"], API_PORT, "/switchover", json.dumps(who))

    def wait_until_rejoined(self) -> None:
        """Wait until the standby streams; Patroni then only has to notice and record that."""
        self._wait_until(lambda: len(self._roles()) == len(self.nodes), "Patroni's standby streams")

    def settle(self) -> str:
        """Wait for a synchronous standby and for HAProxy to agree; return the primary."""
        self._wait_until(
            lambda: "sync_standby" in self._roles(), "Patroni has a synchronous standby"
        )
        leader = self._roles()["leader"]
        wanted = {node: "UP" if node == leader else "DOWN" for node in self.nodes}
        self._wait_until(
            lambda: self._haproxy_statuses() == wanted, f"HAProxy leads to {leader} alone"
        )
        return leader

    def wait_for_phase(self, leader: str, share: float) -> None:
        """Wait until the leader is a given fraction (0 to 1) through its HA loop interval.

        Patroni notices a failure only when its loop runs. Right after `settle` the loop has just
        run, which would always be Patroni's worst case.
        """
        # `dcs_last_seen` is truncated to whole seconds.
        turn = json.loads(self._request(leader, API_PORT, "/patroni"))["dcs_last_seen"] + 0.5
        time.sleep((turn + share * LOOP_S - time.time()) % LOOP_S)

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        wait_until(condition, timeout_s=READY_S, what=what, pause_s=POLL_INTERVAL_S)

    def _roles(self) -> dict[str, str]:
        """Return the primary and the streaming standby by role, if each confirms that role.

        Each member is queried itself, because etcd keeps a dead member's last state for 30 s.
        """
        members = json.loads(self._request(self.nodes[0], API_PORT, "/cluster"))["members"]
        found = dict[str, str]()
        for member in members:
            own = json.loads(self._request(member["name"], API_PORT, "/patroni"))
            leads = member["role"] == "leader" and own.get("role") in ("primary", "master")
            if leads or own.get("replication_state") == "streaming":
                found[member["role"]] = member["name"]
        return found

    def _haproxy_statuses(self) -> dict[str, str]:
        """Return HAProxy's status of each node: UP, DOWN, or a transition such as `UP 2/3`."""
        rows = csv.DictReader(self._request(self.proxy, STATS_PORT, "/;csv").splitlines())
        return {row["svname"]: row["status"] for row in rows if row["svname"] in self.nodes}

    def _request(self, name: str, port: int, path: str, body: str | None = None) -> str:
        """Send a GET request, or a POST if there is a body.

        Raises Unreachable.
        """
        connection = http.client.HTTPConnection(
            self._addresses[name], port, timeout=REQUEST_TIMEOUT_S
        )
        with contextlib.closing(connection):
            try:
                connection.request("GET" if body is None else "POST", path, body)
                answer = connection.getresponse()
                text = answer.read().decode()
            except (OSError, http.client.HTTPException) as error:
                raise Unreachable(f"{name} does not answer: {error}") from error
        if answer.status != http.client.OK:
            raise Unreachable(f"{name} answers {path} with {answer.status}: {text}")
        return text

    def _config(self, node: str) -> dict[str, Any]:
        settings, address = self.settings, self._addresses[node]
        password = settings.postgres_password.reveal()
        return {
            "scope": "bench",
            "name": node,
            "restapi": {
                "listen": f"0.0.0.0:{API_PORT}",
                "connect_address": f"{address}:{API_PORT}",
            },
            "etcd3": {"host": f"{self.etcd}:2379"},
            "bootstrap": {
                "dcs": {"synchronous_mode": True, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["data-checksums"],
            },
            "postgresql": {
                "listen": f"0.0.0.0:{POSTGRES_PORT}",
                "connect_address": f"{address}:{POSTGRES_PORT}",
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
                    **self._parameters,
                },
            },
        }
