"""What each port of each network allows with no credential, a wrong one and the right one.

test_published.py and test_allow.py do the same for published ports.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product

import pytest

from pgha.images.inputs import image_name
from tests.client.client import docker
from tests.extent import first_line
from tests.integration.real_cluster import RealCluster
from tests.integration.security.encryption import FOLLOWERS_USE_TLS

# These scripts run in an unrelated container on the network under test. Each prints a JSON
# document.
OPEN_PORTS = """
import json, socket, sys
def is_open(host, port):
    try:
        socket.create_connection((host, port), 10.0).close()
    except ConnectionRefusedError:
        return False
    return True
listening = json.load(sys.stdin)
print(json.dumps({h: [p for p in ports if is_open(h, p)] for h, ports in listening.items()}))
"""
LOGINS = """
import json, os, subprocess, sys
def gets_in(login):
    where, password, statement = login
    known = {"PGPASSWORD": password} if password else {}
    words = ["psql", "-XAtqw", where + " connect_timeout=10", "-c", statement]
    done = subprocess.run(words, env={**os.environ, **known}, capture_output=True, text=True)
    return done.returncode == 0 and done.stdout.strip() != ""
print(json.dumps([gets_in(login) for login in json.load(sys.stdin)]))
"""
# Queries an agent as a node of the cluster would: with the right key, and with wrong ones.
ASKS_FOR_WAL = """
import json, sys
sys.path.append("/usr/lib/pgha")
from pgha.node import state
from pgha.node.postgres.transfer import wal_client
right, said = wal_client.key(), []
for key in (right, b"another", b""):
    wal_client.key = lambda: key
    try:
        with wal_client.ask(state.read_node(), sys.argv[1], wants="roles") as coming:
            said.append(bool(coming.stream.readline()))
    except wal_client.Failed as error:  # with TLS, the agent hangs up before the handshake
        assert "rejected this node's key" in error.message
        said.append(False)
print(json.dumps(said))
"""
READS_CHALLENGE = """
import json, socket, sys
with socket.create_connection((sys.argv[1], 5439), 5.0) as session:
    session.settimeout(5.0)
    print(json.dumps(len(session.recv(1))))
"""


@contextmanager
def unrelated_container(cluster: RealCluster, network: str) -> Iterator[str]:
    """Run an unrelated container on one of the cluster's networks."""
    name = f"{network}-somebody"
    words = ("--name", name, "--network", network, "--entrypoint", "sleep")
    docker("run", "-d", "--rm", *words, image_name(cluster.settings), "3600")
    try:
        yield name
    finally:
        docker("rm", "-f", name)


@pytest.fixture(scope="module")
def elsewhere(shared: RealCluster) -> Iterator[dict[str, str]]:
    """A container on the applications' network, and one on the nodes'."""
    networks = {
        "applications": shared.client.topology.frontend_network,
        "nodes": shared.client.topology.backend_network,
    }
    with ExitStack() as stack:
        yield {
            kind: stack.enter_context(unrelated_container(shared, n))
            for kind, n in networks.items()
        }


def run_script(
    container: str, script: str, *args: str, stdin: str = "", user: str = "postgres"
) -> object:
    words = ("exec", "-i", "-u", user, container, "python3", "-c", script, *args)
    return json.loads(docker(*words, stdin=stdin))


def listening_ports(container: str) -> list[int]:
    """Return the TCP ports that listen in a container (proc(5): state 0A)."""
    lines = docker("exec", container, "cat", "/proc/net/tcp", "/proc/net/tcp6").splitlines()
    found = (line.split() for line in lines)
    return sorted({int(each[1].rpartition(":")[2], 16) for each in found if each[3] == "0A"})


def test_only_the_documented_ports_are_open(cluster, elsewhere):
    """The ports are listed in docs/reference/security.md."""
    names = cluster.client.topology.names
    ports = json.dumps({name: listening_ports(cluster.container(name)) for name in names})
    data, witness = [22, 5432, 5433, 5439], [22, 5432]
    here = {name: witness if name == names[-1] else data for name in names}
    assert run_script(elsewhere["applications"], OPEN_PORTS, stdin=ports) == here
    both = {name: sorted({*opened, 5439}) for name, opened in here.items()}
    assert run_script(elsewhere["nodes"], OPEN_PORTS, stdin=ports) == both


@first_line
def test_logins_need_the_right_password_and_replication_needs_the_node_network(cluster, elsewhere):
    settings, primary = cluster.settings, cluster.client.topology.names[0]
    users = {
        settings.postgres_user: settings.postgres_password.reveal(),
        settings.replication_user: settings.replication_password.reveal(),
    }
    ports = {"Pgpool-II": settings.pgpool_port, "PostgreSQL": settings.pgport}
    credentials = ("none", "wrong", "right")
    for network, container in elsewhere.items():
        logins = {}
        for at, user, credential in product(ports, users, credentials):
            password = {"none": "", "wrong": "another", "right": users[user]}[credential]
            where = f"host={primary} port={ports[at]} user={user} dbname=postgres"
            logins[at, user, credential] = (where, password, "SELECT 1")
            if user == settings.replication_user:
                copies = (f"{where} replication=true", password, "IDENTIFY_SYSTEM")
                logins[at, "a copy of all data", credential] = copies
        answers = run_script(container, LOGINS, stdin=json.dumps(list(logins.values())))
        opened = {login for login, got_in in zip(logins, answers, strict=True) if got_in}
        expected = {(at, settings.postgres_user, "right") for at in ports}
        if network == "nodes":
            # The nodes replicate from one another with this login.
            whole = ("a copy of all data", settings.replication_user)
            expected |= {("PostgreSQL", what, "right") for what in whole}
        assert opened == expected, network


def test_ssh_accepts_only_the_operator_key(cluster, elsewhere, tmp_path):
    """The operator's key logs in to a node; another node's keys do not."""
    first, second = (
        cluster.client.topology.node(name) for name in cluster.client.topology.names[:2]
    )
    keys = {
        "none": "",
        "operator's": cluster.text_of(first.name, f"{first.volumes.root_ssh}/id_ed25519"),
        "another node's": cluster.text_of(second.name, f"{second.volumes.postgres_ssh}/id_ed25519"),
        "another node's operator's": cluster.text_of(
            second.name, f"{second.volumes.root_ssh}/id_ed25519"
        ),
    }
    script = """
umask 077; cat > /tmp/key
for user in root postgres; do
  ssh -i /tmp/key -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no \
    -o UserKnownHostsFile=/dev/null "$user@$1" 'echo "came in as $(whoami)"' 2> /dev/null
done
rm /tmp/key
"""
    opened = {}
    for network, container in elsewhere.items():
        for whose, key in keys.items():
            assert key is not None, whose
            words = ("exec", "-i", container, "sh", "-c", script, "sh", first.name)
            opened[network, whose] = docker(*words, stdin=key, check=False).split("\n")[:-1]
    both = ["came in as root", "came in as postgres"]
    assert opened == {
        (network, whose): both if whose == "operator's" else []
        for network, whose in product(elsewhere, keys)
    }


def test_agent_serves_wal_and_roles_only_to_nodes_with_the_cluster_key(cluster, elsewhere):
    first, second = cluster.client.topology.names[:2]
    # The agent does not even send its challenge.
    assert run_script(elsewhere["nodes"], READS_CHALLENGE, first) == 0
    assert run_script(cluster.container(second), ASKS_FOR_WAL, first) == [True, False, False]


@first_line
def test_replication_is_encrypted_by_default(shared):
    assert shared.reset_to_healthy().client.psql(FOLLOWERS_USE_TLS) == "2|t"


@first_line
def test_certificates_command_lists_every_nodes_certificate(shared: RealCluster) -> None:
    found = shared.inv("certificates", "--json").json
    assert {node["name"] for node in found["nodes"]} == {"node-0", "node-1", "node-2"}
    assert all("db" in node["names"] for node in found["nodes"])
