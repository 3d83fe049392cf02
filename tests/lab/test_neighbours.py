"""Staging is set up, broken and destroyed on production's hosts, and production sees no error.

The tests share the hosts, and run in order.
"""

import contextlib
import json
import re

import pytest

from pgha.settings.load import load
from pgha.waiting import wait_until
from tests.extent import in_soak
from tests.integration.image import IMAGE
from tests.integration.real_cluster import LIMIT_S
from tests.lab.cluster import engine_of
from tests.lab.production import NEAR, TOOLS_NETWORK, WEB

WITNESS = "node-2"
# One session, which no error may end.
WRITER = """
while sleep 0.5; do echo 'INSERT INTO orders DEFAULT VALUES;'; done | psql -v ON_ERROR_STOP=1 "$0"
"""


class Hosts:
    def __init__(self, production):
        self.production, self.run = production, production.run
        self.lab, self.folder = production.lab, production.directory

    def refused(self, command):
        return self.run(f"code=0; pgha {command} || code=$?; [ $code = 3 ]")

    def append(self, env, lines):
        """Set variables in an env file, in place of its own."""
        file, names = self.folder / f"env/{env}.env", {each.split("=")[0] for each in lines}
        kept = [each for each in file.read_text().splitlines() if each.split("=")[0] not in names]
        file.write_text("\n".join((*kept, *lines, "")))

    def type_remedy(self, remedy):
        """While the Swarm elects a leader, `status` leaves it to `start` to find a second Swarm."""
        if remedy.startswith("pgha start "):
            said = self.run(f"{remedy} || [ $? = 3 ]")
            if "Nothing was changed." not in said:
                return
            remedy = re.search(r"→ (.*swarm leave.*)", said)[1]
        self.run(remedy.replace(", then ", "; "))

    def follow_advice(self, env):
        """Type the first remedy of `status` until the cluster is healthy, and return them all."""
        typed = []

        def is_healthy():
            self.run(f"pgha status --json -e {env} > status 2> /dev/null || true")
            status = json.loads((self.folder / "status").read_text())
            if status["verdict"] == "healthy":
                return True
            print(status["problems"])
            remedy = status["problems"][0]["remedy"]
            if "pgha status" not in remedy and "inv status" not in remedy:
                typed.append(remedy)
                self.type_remedy(re.sub(r"\binv ", "pgha ", remedy))
            return False

        wait_until(is_healthy, timeout_s=LIMIT_S, what=f"{env} is healthy", pause_s=5)
        return typed

    @contextlib.contextmanager
    def production_writes(self):
        docker, network = engine_of(self.lab, NEAR), f"--net={TOOLS_NETWORK}"
        shell = ("--entrypoint=sh", IMAGE, "-c", WRITER, self.production.url)
        docker("run", "-d", "--name=writer", network, *shell)

        def writes_more():
            before = docker("logs", "writer").count("INSERT")
            wait_until(
                lambda: docker("logs", "writer").count("INSERT") > before + 2,
                timeout_s=120,
                what="production's writer writes",
                pause_s=1,
            )

        try:
            writes_more()
            yield
            writes_more()
        finally:
            docker("rm", "-f", "writer")


@pytest.fixture(scope="module")
def hosts(production):
    production.put_right()
    return Hosts(production)


def test_staging_from_a_copy_of_productions_lines_is_told_what_to_set(hosts):
    settings = hosts.production.settings
    hosts.run("pgha new staging node-0 node-1 node-2")
    hosts.append(
        "staging",
        (
            f"APP_HOSTS={WEB}",
            f"APP_GATEWAY_PORT={settings.app_gateway_port}",
            f"LOCAL_PROXY_NETWORK={TOOLS_NETWORK}",
            f"LOCAL_PROXY_PORT={settings.local_proxy_port}",
            f"POSTGRES_BACKEND_SUBNET={settings.postgres_backend_subnet}",
        ),
    )
    with hosts.production_writes():
        lines = re.findall(r"Set (\S+), which is free", hosts.refused("setup -e staging"))
        assert {each.split("=")[0] for each in lines} == {
            *("APP_GATEWAY_PORT", "LOCAL_PROXY_PORT", "PGPOOL_ALIAS", "POSTGRES_BACKEND_SUBNET")
        }
        assert "staging" not in engine_of(hosts.lab, "node-0")("ps", "-a")
        hosts.append("staging", lines)
        hosts.run("pgha setup -e staging")


def test_staging_is_repaired_by_its_advice_and_destroyed_without_an_error_in_production(hosts):
    staging = load("staging", environ={}, cwd=hosts.folder).compose_project_name
    with hosts.production_writes():
        assert "also interrupt the cluster" in hosts.run("pgha reboot --dry-run -e staging")
        engine_of(hosts.lab, "node-1")("rm", "-f", f"{staging}-node-1", f"{staging}-gateway")
        engine_of(hosts.lab, WEB)("stop", f"{staging}-proxy")
        assert hosts.follow_advice("staging")
        said = hosts.run("pgha destroy --data -e staging")
        assert not re.search("swarm leave|ports are open|restart docker", said)
    assert hosts.follow_advice("prod") == []


@pytest.mark.parametrize("has_new_swarm", [True, *in_soak(False)])
def test_advice_leads_back_after_a_host_is_forced_out_of_the_swarm(hosts, has_new_swarm):
    docker = engine_of(hosts.lab, WITNESS)
    with hosts.production_writes():
        docker("swarm", "leave", "--force")
        if has_new_swarm:
            docker("swarm", "init", "--advertise-addr", "eth0")
        assert hosts.follow_advice("prod")
    assert docker("node", "ls", "--format={{.Status}}").split() == ["Ready"] * 4
