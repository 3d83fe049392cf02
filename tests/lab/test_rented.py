"""A cluster's lifecycle on simulated rented servers.

The tests share state and run in order.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import shlex
import subprocess
import sys
import sysconfig
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from lab import Lab
from lab.engine import QUERY_TIMEOUT_S
from pgha.images.inputs import BUILD_LABEL
from pgha.settings.load import load
from pgha.waiting import wait_until
from tests.client.client import Client, docker
from tests.extent import SOAK, soak
from tests.integration.image import IMAGE, PREFIX, SOURCE
from tests.integration.real_cluster import ROOT, environment
from tests.lab.hosts import leave_swarm
from tests.lab.image_store import preload, preload_from_host
from tests.lab.outside import install_ca_certificate
from tests.lab.reader import ssh_config

FIRST = ("node-0", "node-1", "node-2")
# The cluster's hosts once node-0 has been replaced.
LATER = ("node-1", "node-2", "node-3")
DEFAULT_IMAGE = "pgha/postgres-cluster:built-17"
SUDO = "it's $ä %s"
# `setup` installs Docker and builds the image. Hosts that boot together elect a Swarm leader first.
COMMAND_S, RECOVERY_S = 2400.0, 300.0
# After a failed start, the node's unit tries to start the proxy and the gateway, and a stop waits
# for that (ExecStopPost in templates/node.service.j2). Each takes up to 5 s to find, and two tries
# of 20 s if the Swarm does not answer. The rest is the usual limit for a command on a host.
UNIT_STOP_S = 2 * (5 + 2 * 20) + QUERY_TIMEOUT_S
# Prints the TCP ports that accept a connection.
SCAN = """
import socket, sys
for port in range(1, 65536):
    with socket.socket() as probe:
        probe.settimeout(1)
        if probe.connect_ex((sys.argv[1], port)) == 0:
            print(port)
"""
SEND = "import socket, sys; socket.socket(2, 2).sendto(bytes(80), (sys.argv[1], int(sys.argv[2])))"
# Runs after pgha's firewall chain, and counts the UDP packets from the outside host that pass.
COUNT = """table inet seen { chain input {
    type filter hook input priority 10;
    ip saddr & 0.0.0.255 == 0.0.0.66 udp dport { 4789, 7946 } counter; }; }"""
LATE_ADDRESS = """[Unit]
Before=docker.service
[Service]
# Without eth1, its packets would leave the lab by the default route.
ExecStartPre=ip route replace unreachable 10.198.0.0/16
ExecStartPre=ip link set eth1 down
ExecStartPre=ip address del {0} dev eth1
ExecStart=sh -c 'sleep 30; ip address add {0} dev eth1; ip link set eth1 up'
[Install]
WantedBy=multi-user.target
"""


def proxy_recipe():
    """Return the manual's settings, commands and Compose file for one's own HAProxy."""
    guide = (ROOT / "docs/reference/addresses.md").read_text().partition("## Your own")[2]
    return re.findall(r"```\w+\n(.*?)```", guide, re.DOTALL)[:3]


class Application(Client):
    """A client on this machine, which is on the lab's private network."""

    def _network(self):
        return ("--network", "host")

    def conninfo(self, **_):
        return self.where


class Operator:
    """Simulates a user who runs shell commands in their own project directory."""

    def __init__(self, lab, folder):
        self.lab, self.folder, self.env = lab, folder, folder / "env" / "prod.env"
        (folder / "ssh_config").write_text(ssh_config(lab))

    def types(self, line, *, code=0, stdin=""):
        """Run a shell command line, check its exit code, and return its output."""
        machine = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "SSH_CONFIG": str(self.folder / "ssh_config"),
            "MEMORY_MB": "512",
            # Otherwise each `doctor` downloads the package lists.
            "UPDATE_CHECK": "on" if SOAK else "off",
            "XDG_CACHE_HOME": str(self.folder / "cache"),
        }
        done = subprocess.run(
            ("bash", "-c", f"{line} 2>&1"),
            **{"cwd": self.folder, "env": environment(machine), "input": stdin},
            **{"stdout": subprocess.PIPE, "text": True, "timeout": COMMAND_S},
        )
        print(f"$ {line}\n{done.stdout}", flush=True)
        assert code in (None, done.returncode)
        return done.stdout

    @property
    def settings(self):
        return load(str(self.env), environ=SOURCE, cwd=self.folder)

    @property
    def name(self):
        return self.settings.compose_project_name

    def on(self, host, line):
        return self.lab.on(host, "sh", "-c", line).stdout.strip()

    def wait_for_status(self, pattern):
        def match():
            return re.search(pattern, self.types("pgha status -e prod", code=None))

        return wait_until(match, timeout_s=RECOVERY_S, what=f"status says {pattern}", pause_s=1)

    def use_the_proxy_recipes_settings(self, allow):
        self.types("sed -i -E '/^(ALLOW|PUBLISH|MONITOR_PUBLISH)=/d' env/prod.env")
        with self.env.open("a") as file:
            file.write(proxy_recipe()[0].replace("10.1.0.0/24", allow))

    def problems(self):
        status = json.loads(self.types("pgha status --json -e prod"))
        return [problem["code"] for problem in status["problems"]]

    def managers(self):
        listed = self.on("node-1", "docker node ls --format '{{.Hostname}} {{.ManagerStatus}}'")
        return sorted(listed.replace("Leader", "Reachable").splitlines())

    def application(self, *flags):
        client = Application(self.settings, f"{self.lab.name}-application")
        said = self.types(f"pgha dsn --fail-fast {' '.join(flags)} -e prod")
        client.where = re.search(r"postgresql://\S+", said)[0]
        client.start()
        install_ca_certificate(client, self)
        return client

    def exposed_ports(self, host):
        """Return the host's ports that the lab's outside container ("stranger") can reach."""
        address = next(each.address for each in self.lab.status() if each.host == host)
        stranger = ("exec", f"{self.lab.name}-stranger", "python3", "-c")
        self.lab.on(host, "nft", "-f", "-", stdin=COUNT)
        for port in ("4789", "7946"):
            docker(*stranger, SEND, address, port)
        ports = docker(*stranger, SCAN, address).split()
        counted = self.on(host, "nft list table inet seen; nft delete table inet seen")
        return ports + ["udp"] * ("packets 0 " not in counted)


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    lab = Lab(f"{PREFIX}-rented")
    try:
        lab.up(4, rented=True)
        if not SOAK:
            # `setup` still builds the base and the image, but reuses the compiled programs.
            earlier = docker("build", "-q", "-", stdin=f"FROM {IMAGE}\nLABEL {BUILD_LABEL}=earlier")
            preload(lab, FIRST[:1], {DEFAULT_IMAGE: earlier.strip()})
        yield Operator(lab, tmp_path_factory.mktemp("shop"))
    finally:
        docker("rm", "-f", f"{lab.name}-application", check=False)
        lab.down()


def test_setup_reports_every_problem_before_it_installs_anything(operator):
    operator.types(f"pgha new bad {' '.join(FIRST)}")
    operator.types(
        "printf 'PUBLISH=eth7\\nPOSTGRES_BACKEND_SUBNET=10.198.0.0/16\\n' >> env/bad.env"
    )
    closed = (
        "table provider { chain c { type filter hook input priority 0; udp dport 4789 drop; }; }"
    )
    operator.lab.on("node-2", "nft", closed)
    said = operator.types("pgha setup -e bad --yes", code=3)
    operator.on("node-2", "nft delete table provider")
    operator.types("rm env/bad.env")
    for obstacle in (
        "has no IPv4 interface eth7",
        "route to 10.198.",
        "cannot reach 4789/udp on node-2",
    ):
        assert obstacle in said
    operator.on("node-0", "! command -v docker")


@contextmanager
def password_for_sudo(lab, host):
    lab.on(host, "chpasswd", stdin=f"ops:{SUDO}\n")
    lab.on(host, "sed", "-i", "s/NOPASSWD: //", "/etc/sudoers.d/ops")
    yield
    lab.on(host, "sed", "-i", "s/) ALL/) NOPASSWD: ALL/", "/etc/sudoers.d/ops")


def test_the_readmes_commands_pass_on_the_first_try(operator):
    lines = re.findall(r"^\$ (pgha [^#\n]*)", (ROOT / "README.md").read_text(), re.MULTILINE)
    new, setup, create, psql = lines[:4]
    operator.types(" ".join((*new.split()[:3], *FIRST)))
    assert "docker.io" in operator.types(f"{setup} --show-commands")
    assert "--yes" in operator.types(setup, code=3)
    with password_for_sudo(operator.lab, "node-1"):
        assert "SUDO_PASSWORD" in operator.types(f"{setup} --yes", code=3)
        operator.on("node-0", "! command -v docker")
        said = operator.types(f"DEBUG=1 SUDO_PASSWORD={shlex.quote(SUDO)} {setup} --yes")
    assert SUDO not in said
    assert "still running after" in said
    assert "pgha db.create" in [line for line in said.splitlines() if "$ " not in line][-1]
    for host in FIRST:
        operator.on(host, f"systemctl is-enabled pgha-{operator.name}-{host}.service")
    assert json.loads(operator.types(f"({setup} --json 2> /dev/null)"))["steps"] == []
    assert "DATABASE_URL=" in operator.types(create)
    encrypted = "SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl"
    assert "2" in operator.types(psql, stdin=encrypted).split()


def test_swarm_uses_the_private_network_and_only_ssh_is_reachable_from_outside(operator):
    for host in FIRST:
        assert operator.on(host, "docker info -f '{{.Swarm.NodeAddr}}'").startswith("10.198.")
        mtus = f"docker exec {operator.name}-{host} sh -c 'cat /sys/class/net/eth*/mtu'"
        assert sorted(operator.on(host, mtus).split()) == ["1400", "1400", "1500"]
    # Later tests scan node-2 and node-3.
    for host in FIRST if SOAK else FIRST[:1]:
        assert operator.exposed_ports(host) == ["22"]


def test_swarm_firewall_toggles_the_firewall_and_doctor_recommends_it(operator):
    operator.types("SWARM_FIREWALL=off pgha apply -e prod")
    assert operator.exposed_ports("node-2") == ["22", "2377", "7946", "udp"]
    assert "SWARM_FIREWALL=on" in operator.types("SWARM_FIREWALL=off pgha doctor -e prod")
    operator.types("pgha apply -e prod")
    # Restarting nftables flushes every table, including Docker's.
    operator.on("node-2", "systemctl restart nftables && systemctl restart --no-block docker")
    assert operator.exposed_ports("node-2") == ["22"]
    operator.wait_for_status(": healthy")


def test_hosts_with_different_image_stores_are_seen_to_have_the_same_image(operator):
    ids = {operator.on(h, f"docker inspect -f '{{{{.Image}}}}' {operator.name}-{h}") for h in FIRST}
    assert len(ids) == 2
    assert "is up to date" in operator.types("pgha build -e prod")
    assert operator.problems() == ["no-repository"]


def test_needrestart_does_not_restart_the_nodes_container(operator):
    started = f"docker inspect -f '{{{{.State.StartedAt}}}}' {operator.name}-node-2"
    before = operator.on("node-2", started)
    operator.on(
        "node-2", "cp /usr/bin/dash /usr/bin/dash.new && mv /usr/bin/dash.new /usr/bin/dash"
    )
    said = operator.on("node-2", "needrestart -l -r a 2>&1")
    assert f"pgha-{operator.name}-node-2.service" in said.partition("deferred")[2], said
    assert operator.on("node-2", started) == before


def test_status_and_doctor_report_a_missing_swarm_manager(operator):
    operator.on("node-0", "docker node demote node-2")
    advice = operator.wait_for_status(r"degraded(?s:.*)2 of 2 Swarm managers(?s:.*?)→ (.*)")[1]
    assert "No Docker Swarm problems" not in operator.types("pgha doctor -e prod", code=3)
    operator.types(advice)
    operator.wait_for_status(": healthy")


def test_apply_warns_about_publishing_only_on_a_public_address(operator):
    assert "! PUBLISH" in (said := operator.types("PUBLISH=eth0 pgha apply --dry-run -e prod"))
    assert "OPEN TO THE INTERNET" in said
    operator.use_the_proxy_recipes_settings("postgres@10.198.0.0/16")
    assert "INTERNET" not in operator.types("pgha apply -e prod")
    operator.types("pgha failback -e prod")


def test_destroyed_primary_host_is_replaced_by_the_command_that_status_suggests(operator):
    if not SOAK:
        # In test_power.py, `grow` sends the image to a new host by the same steps.
        preload_from_host(operator.lab, "node-0", "node-3", DEFAULT_IMAGE)
    client = operator.application()
    with client.writing() as writing:
        operator.lab.kill("node-0")
        advice = operator.wait_for_status(r"→ (pgha replace .*)")[1].replace("NEW_HOST", "node-3")
        asked = operator.types(advice, code=3)
        said = operator.types(re.search(r"pgha replace .*--yes", asked)[0])
        writing.acknowledged_after(time.time(), timeout_s=RECOVERY_S)
    assert client.lost(writing.written) == []
    assert "Update every URL that lists node-0" in said
    assert "backend_flag" not in asked + said
    assert operator.managers() == [f"node-{n} Reachable" for n in (1, 2, 3)]
    assert operator.problems() == ["no-repository"]
    assert "nothing to do" in operator.types(advice)


def test_after_a_power_cut_any_two_hosts_bring_the_service_back(operator):
    lab, pairs = operator.lab, list(itertools.combinations(LATER, 2))
    address = operator.on("node-3", "ip -br -4 address show eth1").split()[2]
    lab.on("node-3", "tee", "/etc/systemd/system/late.service", stdin=LATE_ADDRESS.format(address))
    client = operator.application("--pooler")
    with client.writing() as writing:
        for pair in pairs if SOAK else pairs[-1:]:
            if "node-1" not in pair:  # Delay the address of the only host with a pooler.
                operator.on("node-3", "systemctl enable late")
            docker("kill", *(f"{lab.name}-{host}" for host in LATER), check=False)
            docker("start", *(f"{lab.name}-{host}" for host in pair))
            writing.acknowledged_after(time.time(), timeout_s=RECOVERY_S)
    assert client.lost(writing.written) == []
    lab.heal("node-1")
    operator.wait_for_status(": healthy")
    assert operator.exposed_ports("node-3") == ["22"]


def test_the_replaced_host_comes_back_and_runs_nothing(operator):
    operator.lab.heal("node-0", wait=False)
    operator.wait_for_status(": healthy")
    assert operator.managers() == [f"{host} Reachable" for host in LATER]

    def has_tried():
        unit = f"pgha-{operator.name}-node-0.service"
        said = operator.on("node-0", f"systemctl show -p NRestarts -p SubState {unit}").split()
        return "NRestarts=0" not in said or "SubState=running" in said

    wait_until(has_tried, timeout_s=RECOVERY_S, what="systemd has tried to start the old node")
    assert operator.on("node-0", "docker ps -q") == ""
    operator.types("pgha doctor -e prod")


# Builds stand-ins for the recipe's two images; the node image has HAProxy and psql.
STAND_INS = f"""
printf '%s\\n' 'FROM {DEFAULT_IMAGE}' 'ENTRYPOINT []' 'CMD ["sleep", "infinity"]' |
    docker build -q -t haproxy:3.2 -t your/application -
"""
# Prints the first byte of PostgreSQL's reply to a login: R asks for a password, E is an error.
LOG_IN = """
import socket, ssl, struct, sys
with socket.create_connection((sys.argv[1], 5433), timeout=5) as plain:
    plain.sendall(struct.pack("!II", 8, 80877103)); plain.recv(1)
    session = ssl._create_unverified_context().wrap_socket(plain)
    body = b"\\0\\3\\0\\0user\\0web\\0\\0"
    session.sendall(struct.pack("!I", len(body) + 4) + body)
    print(session.recv(1).decode())
"""


def build_stand_ins(operator, host):
    docker("exec", f"{operator.lab.name}-{host}", "sh", "-c", STAND_INS, timeout_s=600)


def test_the_compose_recipe_works_on_every_host_whichever_node_is_the_primary(operator):
    outside, (_, commands, compose) = "node-0", proxy_recipe()
    # Make the replaced host an ordinary machine.
    disable = "cd /etc/systemd/system; systemctl disable --now pgha-*.service"
    docker("exec", f"{operator.lab.name}-{outside}", "sh", "-c", disable, timeout_s=UNIT_STOP_S)
    operator.on(outside, f"rm /etc/pgha-*.nft; nft delete table inet pgha-{operator.name}")
    leave_swarm(operator.lab, outside)
    operator.use_the_proxy_recipes_settings("10.198.0.0/16")
    operator.types("pgha apply --yes -e prod; rm -f .env")
    for line in commands.replace("shop", "web").splitlines():
        operator.types(line)
    (operator.folder / "compose.yaml").write_text(compose)
    hosts = (*LATER, outside)
    for host in hosts:
        build_stand_ins(operator, host)
        name = f"{operator.lab.name}-{host}"
        docker("cp", f"{operator.folder}/.", f"{name}:/data/app")
        docker(
            "exec", "-w", "/data/app", name, "docker", "compose", "up", "-d", timeout_s=RECOVERY_S
        )

    def writes(host):
        psql = 'psql "$DATABASE_URL" -c "CREATE TABLE IF NOT EXISTS visits ()"'
        words = ("docker", "compose", "--project-directory", "/data/app", "exec", "-T", "app")
        return operator.lab.on(host, *words, "sh", "-c", psql, check=False).status == 0

    for primary in ("node-1", "node-3"):
        operator.types(f"pgha failover --to {primary} -e prod")
        for host in hosts:
            wait_until(partial(writes, host), timeout_s=60.0, what=f"{host} writes on {primary}")
    assert "The cluster matches" in operator.types("pgha apply --dry-run -e prod")

    def doctor_finds_all():
        said = " ".join(operator.types("pgha doctor -e prod", code=None).split())
        return said.count(" reaches node-") == len(hosts) and "do not match" not in said

    wait_until(doctor_finds_all, timeout_s=RECOVERY_S, what="doctor knows every proxy")

    # The outside container routes packets for the private address via the host's public one.
    public = next(each.address for each in operator.lab.status() if each.host == "node-3")
    private = operator.on("node-3", "ip -br -4 address show eth1").split()[2].partition("/")[0]
    stranger = f"{operator.lab.name}-stranger"
    in_its_network = (
        "nsenter",
        "-n",
        "-t",
        docker("inspect", "-f", "{{.State.Pid}}", stranger).strip(),
    )
    subprocess.run((*in_its_network, "ip", "route", "add", private, "via", str(public)), check=True)
    assert operator.lab.on(outside, "python3", "-c", LOG_IN, private).stdout.strip() == "R"
    assert docker("exec", stranger, "python3", "-c", LOG_IN, private, check=False).strip() != "R"
    assert operator.exposed_ports("node-3") == ["22"]
    for host in hosts:
        operator.on(host, "cd /data/app && docker compose down --timeout 1")

    # Each node notices at its own time that a proxy has stopped, and until then they disagree.
    def doctor_finds_none():
        return "The proxy on " not in operator.types("pgha doctor -e prod", code=None)

    wait_until(doctor_finds_none, timeout_s=RECOVERY_S, what="doctor forgets the stopped proxies")


def test_the_readmes_compose_file_reaches_the_proxy_despite_a_leftover_db_service(operator):
    compose = re.search(r"```yaml\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    (operator.folder / "compose.yaml").write_text(compose.replace("shop-prod-110c", operator.name))
    (operator.folder / "old.yaml").write_text(
        "services: {app: {image: your/application}, db: {image: your/application}}"
    )
    build_stand_ins(operator, "node-2")
    # Unlike the README's cluster, this one publishes its ports by now.
    operator.types("rm -f .env; pgha db.create blog --inside --write .env -e prod")
    docker("cp", f"{operator.folder}/.", f"{operator.lab.name}-node-2:/data/blog")
    command = "cd /data/blog && docker compose -f compose.yaml -f old.yaml"
    operator.on("node-2", f"{command} up -d")
    try:
        addresses = operator.on("node-2", f"{command} exec -T app getent hosts db")
        assert len(addresses.splitlines()) == 1
        psql = 'psql "$DATABASE_URL" -c "CREATE TABLE posts ()"'
        assert operator.on("node-2", f"{command} exec -T app sh -c '{psql}'") == "CREATE TABLE"
    finally:
        operator.on("node-2", f"{command} down --timeout 1")


def test_the_hosts_have_the_limits_of_docker_29_and_one_has_the_rust_coreutils(operator):
    assert operator.types("pgha doctor -e prod").count("enough files and processes") == 3
    shell = "docker run --rm --entrypoint sh pgha/postgres-cluster:built-17 -c 'ulimit -n'"
    assert operator.on("node-1", shell) == "1024"
    assert "cargo" in operator.on("node-2", "readlink $(command -v install)")
    operator.on("node-2", f"echo >> /etc/systemd/system/pgha-{operator.name}-node-2.service")
    assert "Install" in operator.types("pgha units -e prod")


def test_destroy_leaves_no_firewall_file_label_or_cached_key(operator):
    operator.types("pgha destroy --data --yes -e prod")
    for host in LATER:
        assert "pgha" not in operator.on(host, "nft list tables; find /etc -name 'pgha*'")
        # The applications' folders are copies of the operator's, with its cache.
        operator.on(host, "rm -rf /data/app /data/blog")
        left = operator.on(host, "docker ps -a; docker network ls; find /data /etc/systemd")
        assert [line for line in left.splitlines() if operator.name in line] == []
        assert operator.on(host, "docker node inspect -f '{{.Spec.Labels}}' self") == "map[]"
    assert not list(operator.folder.glob("cache/pgha/*.keys"))
    again = operator.types("(pgha destroy --data --json -e prod 2> /dev/null)")
    assert json.loads(again)["steps"] == []


@soak
def test_swarm_on_public_addresses_admits_only_members_and_can_replace_a_dead_host(operator):
    for host in LATER:
        leave_swarm(operator.lab, host)
    operator.types("rm env/prod.env; pgha new prod node-1 node-3 node-2")
    operator.types("echo SWARM_INTERFACE=eth0 >> env/prod.env; pgha init -e prod")
    operator.lab.kill("node-3")
    # The new node gets the address that the dead node still holds in the Swarm.
    operator.types("sed -i s/node-3/node-0/ env/prod.env; pgha setup -e prod")
    assert operator.managers() == [f"node-{n} Reachable" for n in (0, 1, 2)]
    assert operator.exposed_ports("node-0") == ["22"]
    assert ".14 " not in operator.on("node-1", f"nft list table inet pgha-{operator.name}")
    operator.types("pgha destroy --data --yes -e prod")


# Sets up rootless Docker for a user without sudo, and copies the image to avoid a rebuild.
ROOTLESS = """
set -eu
apt-get install -yqq --no-install-recommends rootlesskit slirp4netns uidmap mmdebstrap
[ -e /dev/net/tun ] || { mkdir -p /dev/net; mknod -m 666 /dev/net/tun c 10 200; }
useradd --create-home --home-dir /data/me me
install -d -m 700 -o me /run/me
systemd-run --uid me -E XDG_RUNTIME_DIR=/run/me /usr/share/docker.io/contrib/dockerd-rootless.sh
until docker -H unix:///run/me/docker.sock info > /dev/null; do sleep 1; done
docker save pgha/postgres-cluster:built-17 | docker -H unix:///run/me/docker.sock load
"""
TRIAL = """
set -eu; cd; export DOCKER_HOST=unix:///run/me/docker.sock PYTHONPATH=/opt:/opt/libraries
pgha() { /opt/python/bin/python3 -m pgha.tasks.program "$@"; }
pgha new dev; pgha setup -e dev; pgha db.create shop -e dev; pgha failover -e dev
echo "SELECT 6 * 7" | pgha psql shop -e dev
pgha destroy --data --yes -e dev; find .local/share/pgha -type f | wc -l
"""


def test_a_local_trial_works_with_rootless_docker(operator):
    host = f"{operator.lab.name}-node-0"
    for part in ("pgha", "templates"):
        docker("cp", str(ROOT / part), f"{host}:/opt")
    # Debian's Python is too old for pgha, so the host gets this one.
    docker("cp", "--follow-link", sys.base_prefix, f"{host}:/opt/python")
    docker("cp", sysconfig.get_path("purelib"), f"{host}:/opt/libraries")
    docker("exec", host, "sh", "-c", ROOTLESS, timeout_s=RECOVERY_S)
    said = docker("exec", "-u", "me", host, "sh", "-c", TRIAL, timeout_s=RECOVERY_S).split()
    assert ("42" in said, said[-1]) == (True, "0")
