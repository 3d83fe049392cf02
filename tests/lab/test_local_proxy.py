"""The printed URL survives the loss of any other host, with three drivers' default pools.

The tests run in order, and leave the shared cluster on other hosts.
"""

import contextlib
import json
import re
import time

import pytest

from pgha.waiting import wait_until
from tests.applications import writers
from tests.client.engine import docker
from tests.extent import repetitions
from tests.integration.image import IMAGE
from tests.lab.cluster import CLIENTS_HOST, engine_of
from tests.lab.hosts import leave_swarm
from tests.lab.outside import Outsider, install_ca_certificate
from tests.lab.production import NEAR, WEB

WITNESS, SPARE = "node-2", CLIENTS_HOST
DRIVERS = ("psycopg", "node", "jdbc")
# Without the URL of `--for node`, node-postgres would not use TLS.
POOLS = (
    "python3 pool.py & PGSSLMODE=no-verify node pool.js & java -XX:TieredStopAtLevel=1 Pool.java"
)
# Longer than the 25 s after which keepalives end a session with a silent peer.
SILENCE_S = 30.0


class Shop:
    def __init__(self, production):
        self.production, self.run = production, production.run
        self.lab, self.folder = production.lab, production.directory
        self.apps = {host: f"{self.lab.name}-app-{host}" for host in (NEAR, WEB)}

    def healthy(self):
        loop = "until pgha status --json -e prod > status 2> /dev/null; do sleep 1; done"
        self.run(loop)
        return json.loads((self.folder / "status").read_text())

    @contextlib.contextmanager
    def applications(self):
        """Run the pools in the network namespace of a container on each host.

        That saves copying the drivers' large image to the hosts.
        """
        url, network = f"DATABASE_URL={self.production.url}", f"{self.production.name}-apps"
        try:
            for host, name in self.apps.items():
                engine = engine_of(self.lab, host)
                engine("run", "-di", "--name=app", "--net", network, "--entrypoint=cat", IMAGE)
                pid = engine("inspect", "-f", "{{.State.Pid}}", "app").strip()
                script = f"echo nameserver 127.0.0.11 > /etc/resolv.conf; {POOLS}"
                docker(
                    *("run", "-d", "--name", name, "--net=none", "-e", url),
                    *("--cap-add=SYS_ADMIN", "--cap-add=SYS_PTRACE"),
                    *("--pid", f"container:{self.lab.name}-{host}", "-w", "/pools"),
                    *("-v", f"{writers.HERE}/default_pools:/pools:ro", writers.IMAGE),
                    *("nsenter", "-n", "-t", pid, "sh", "-c", script),
                )
            self.all_write()
            yield
        finally:
            for host, name in self.apps.items():
                docker("rm", "-f", name)
                engine_of(self.lab, host)("rm", "-f", "app", check=False)

    def logs(self, since):
        return [docker("logs", "--since", f"{since:.3f}", name) for name in self.apps.values()]

    def all_write(self):
        """Wait for more writes than a pool has sessions that may have been closed."""
        since = time.time() + 1

        def written():
            return all(log.count(f"{d} wrote") > 4 for log in self.logs(since) for d in DRIVERS)

        wait_until(written, timeout_s=120, what="every pool writes", pause_s=1)

    @contextlib.contextmanager
    def no_errors(self):
        self.all_write()
        since = time.time()
        yield
        self.all_write()
        assert re.findall(".* failed.*", "".join(self.logs(since))) == []

    @contextlib.contextmanager
    def silent(self, host):
        self.lab.silence(host)
        try:
            yield
        finally:
            self.lab.heal(host)


@pytest.fixture(scope="module")
def shop(production):
    """Yield the applications, on a server that has rebooted since it got its proxy."""
    writers.build(production.settings)
    production.client.remove()
    leave_swarm(production.lab, SPARE)
    production.engine(NEAR)("node", "rm", "--force", SPARE)
    production.lab.restart(WEB)
    made = Shop(production.reset_to_healthy())
    with made.applications():
        yield made


def test_clients_follow_a_failover_from_a_silent_host(shop):
    with shop.silent("node-0"):
        shop.all_write()


@pytest.mark.parametrize("host", repetitions(["node-0", WITNESS], 1))
def test_a_silent_follower_causes_no_error(shop, host):
    assert shop.healthy()["primary"] == NEAR
    with shop.no_errors(), shop.silent(host):
        time.sleep(SILENCE_S)
        shop.all_write()


def test_a_stranger_cannot_connect_and_the_application_host_has_no_secret(shop):
    address, listed = shop.production.addresses[NEAR], ("ps", "--format", "{{.Ports}}")
    ports = engine_of(shop.lab, NEAR)(*listed, "--filter=name=proxy", "--filter=name=gateway")
    assert re.findall(r"(?<![\d.])(?!127)[\d.]+:\d+", ports) == [f"{address}:7439"]
    ask = f"timeout 5 openssl s_client -quiet -connect {address}:7439 -servername roles 2>&1"
    own = "openssl req -x509 -nodes -subj /CN=x -keyout k -out c 2> /dev/null"
    script = f"{ask}; {own}; {ask} -cert c -key k; true"
    said = engine_of(shop.lab, SPARE)("run", "--rm", "--entrypoint=sh", IMAGE, "-c", script)
    assert re.findall("certificate required|unknown ca|term", said) == [
        "certificate required",
        "unknown ca",
    ]
    assert "inactive" in engine_of(shop.lab, WEB)("info", "-f", "{{.Swarm.LocalNodeState}}")
    keys = shop.lab.on(WEB, "sh", "-c", "cd /var/lib/docker/volumes/*/_data; ls; grep -l KEY- *")
    assert keys.stdout.split() == ["identity.pem", "proxy.json", "identity.pem"]


def test_the_primarys_host_is_replaced_and_an_application_host_without_ssh_follows(shop):
    shop.healthy()
    shop.run("pgha failover --to node-0 -e prod")
    writer = Outsider(shop.production, "Pgpool-II")
    writer.start()
    install_ca_certificate(writer, shop.production)
    shop.lab.on(WEB, "systemctl", "stop", "ssh")
    try:
        with writer.writing() as writing:
            shop.run(f"pgha replace node-0 {SPARE} --yes -e prod")
        assert writer.lost(writing.written) == []
        assert "proxy-unchecked" in [each["code"] for each in shop.healthy()["problems"]]
        shop.run(f"pgha failover --to {SPARE} -e prod")
        shop.all_write()
    finally:
        writer.remove()
        shop.lab.on(WEB, "systemctl", "start", "ssh")
    assert [p for p in shop.healthy()["problems"] if p["code"].startswith("proxy")] == []
    managers = ("node", "ls", "--filter=role=manager", "--format={{.Hostname}}")
    assert sorted(engine_of(shop.lab, NEAR)(*managers).split()) == [NEAR, WITNESS, SPARE]
    left = f"docker ps -q; find /etc -name '*{shop.production.name}*'"
    assert shop.lab.on("node-0", "sh", "-c", left).stdout == ""


def test_a_host_that_leaves_app_hosts_loses_its_proxy_and_the_gateways_go_too(shop):
    shop.run(f"sed -i /^APP_HOSTS/d {shop.production.env}; pgha apply --yes -e prod")
    assert engine_of(shop.lab, WEB)("ps", "-a", "--format={{.Names}}").split() == ["app"]
    assert "gateway" not in engine_of(shop.lab, NEAR)("ps", "-a")
