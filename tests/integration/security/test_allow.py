"""ALLOW is enforced at every endpoint, for clients from two networks and via Docker's proxy.

The tests share a cluster and run in order.
"""

from __future__ import annotations

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from tests.client.client import docker
from tests.extent import soak
from tests.integration.outsiders import client_on, outsider, try_logins
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import PASSWORDS, RealCluster

ODD = '+ä "b", #$%@10.0.0.0/8'
ROLES = {
    "shop": "a password",
    ODD: "another one",
    "postgres": PASSWORDS["POSTGRES_PASSWORD"],
    "replication": PASSWORDS["REPLICATION_PASSWORD"],
}
ORDINARY = {"shop", ODD}
FIRST_NODES = ("node-0", "node-1", "node-2")
# The messages with which PostgreSQL, Pgpool-II and PgBouncer reject a client because of an access
# rule.
REJECTED_BY_RULE = re.compile(
    "pg_hba.conf|client authentication failed|login rejected|no authentication method"
    "|TLS is required"
)
# A script that acts like the agent in an election, but waits until the given number of clients is
# queued in the lobby.
ELECTION = """
import json, os, signal, sys, time
sys.path.append("/usr/lib/pgha")
from pgha.node import process, state
from pgha.protocol import paths
from pgha.node.pgpool import lobby, pgpool
port, primary, count = state.read_node().pgpool_port, sys.argv[1], int(sys.argv[2])
lobby.OPEN_S = lobby.WAIT_S = 60.0
room = lobby.Lobby(port, f"{paths.SOCKETS}/.s.PGSQL.{port}")
hooks = pgpool.AgentHooks(open_lobby=room.open, leave_lobby=room.leave)
agent = json.loads(paths.AGENT.read_text())["pid"]
os.kill(agent, signal.SIGSTOP)
try:
    pgpool.close(hooks)
    print("open", flush=True)
    assert process.holds_within(lambda: room.waiting == count, 30.0), room.waiting
    pgpool.steer(primary, [primary], hooks)
    room.admit()
    sys.stdin.read()
finally:
    process.send(agent, signal.SIGCONT)
"""


@dataclass
class Site:
    """A cluster with clients on several networks.

    office, home: the first three octets of two networks.
    clients: the client containers, by location.
    """

    cluster: RealCluster
    office: str
    home: str
    clients: dict[str, str]

    def allow(self, text, **more):
        self.cluster.change(ALLOW=text, **more)
        return self.cluster.inv("apply", "--yes", "--json").json

    def endpoints(self, place, nodes=FIRST_NODES):
        """Return the connection string of each endpoint, by node and program."""
        settings, found = self.cluster.settings, {}
        topology = self.cluster.client.topology
        for node in map(topology.node, nodes):
            ports = {"Pgpool-II": (node.name, settings.pgpool_port)}
            if node.carries_data:
                ports["PostgreSQL"] = node.name, settings.pgport
                ports["PgBouncer"] = node.pooler, settings.pooler_port
            for program, (host, port) in ports.items():
                if place != "inside":
                    host, port = node.outside.address, port + node.outside.shift
                found[node.name, program] = f"host={host} port={port} sslmode=require"
        return found

    def admitted_roles(self, place, way):
        """Return the roles that can log in; an access rule must reject all others."""
        logins = [(f"{way} user='{role}'", password) for role, password in ROLES.items()]
        said = dict(zip(ROLES, try_logins(self.clients[place], logins), strict=True))
        said_of_clients = (text for role, text in said.items() if role != "replication")
        assert all(text == "in" or REJECTED_BY_RULE.search(text) for text in said_of_clients), said
        return {role for role, text in said.items() if text == "in"}

    def holds(self, nodes=FIRST_NODES, **expected):
        """Assert that from each location exactly these roles can log in at every endpoint."""
        for place, roles in expected.items():
            found = {
                at: self.admitted_roles(place, way)
                for at, way in self.endpoints(place, nodes).items()
            }
            assert found == dict.fromkeys(found, roles), place

    def assert_admitted_via_lobby(self, node="node-2", **expected):
        primary = self.cluster.status()["primary"]
        words = ("exec", "-i", "-u", "postgres", self.cluster.container(node), "python3", "-c")
        line = docker.words(*words, ELECTION, primary, str(len(expected) * len(ROLES)))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(line, **pipes) as election, ThreadPoolExecutor() as pool:
            assert election.stdout.readline() == "open\n"
            ways = (self.endpoints(place, [node])[node, "Pgpool-II"] for place in expected)
            found = dict(zip(expected, pool.map(self.admitted_roles, expected, ways), strict=True))
        assert (found, election.returncode) == (expected, 0)
        self.cluster.wait_for_verdict("healthy")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    base = free_base_port()
    ports = {"PGPOOL_PORT": str(base), "PGPORT": str(base + 1), "POOLER_PORT": str(base + 2)}
    made = RealCluster("allow", tmp_path_factory.mktemp("allow"), PREFER="node-1", **ports)
    own = str(made.settings.postgres_backend_subnet).rsplit(".", 2)[0]
    office, home = f"{own}.8", f"{own}.9"
    with ExitStack() as stack:
        stack.callback(made.tear_down)
        clients = {
            "office": stack.enter_context(outsider(f"{made.name}-office", office)),
            "home": stack.enter_context(outsider(f"{made.name}-home", home)),
            "loopback": stack.enter_context(client_on(f"{made.name}-loopback", "host")),
        }
        made.change(PUBLISH=f"{office}.1", ALLOW="0.0.0.0/0")
        made.inv("init")
        frontend = made.client.topology.frontend_network
        clients["inside"] = stack.enter_context(client_on(f"{made.name}-inside", frontend))
        for role in ORDINARY:
            made.inv("user.create", role, "--password-file", "-", stdin=ROLES[role])
        yield Site(made, office, home, clients)


def test_default_allow_rule_rejects_the_superuser_from_outside(site):
    expected = {"office": ORDINARY, "inside": {*ORDINARY, "postgres"}}
    site.holds(**expected)
    site.assert_admitted_via_lobby(**expected)
    for way in site.endpoints("office", ["node-0"]).values():
        assert site.admitted_roles("office", f"{way} sslmode=disable") == set()
    for way in site.endpoints("inside", ["node-0"]).values():
        assert site.admitted_roles("inside", f"{way} sslmode=disable") == expected["inside"]


def test_named_role_is_admitted_only_from_its_network_and_changes_keep_sessions(site):
    way = site.endpoints("inside")["node-0", "Pgpool-II"]
    words = ("exec", "-i", "-e", f"PGPASSWORD={ROLES['shop']}", site.clients["inside"], "psql")
    line = docker.words(*words, "-XAt", f"{way} user=shop dbname=postgres")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    odd = ODD.replace('"', '""')
    with subprocess.Popen(line, **pipes) as session:
        print("SELECT pg_backend_pid();", file=session.stdin, flush=True)
        backend = session.stdout.readline()
        done = site.allow(f'shop@{site.office}.0/24, "{odd}"@{site.home}.2, {site.home}.3')
        assert session.communicate("SELECT pg_backend_pid();")[0] == backend != ""
    assert [(c["name"], c["costs"], c["warning"]) for c in done["changes"]] == [
        ("ALLOW", "reload", None)
    ]
    site.holds(office={"shop"}, home={ODD})
    site.assert_admitted_via_lobby(office={"shop"}, home={ODD})
    assert site.cluster.inv("apply", "--dry-run", "--json").json["changes"] == []


def test_superuser_can_connect_and_replicate_only_from_its_listed_address(site):
    done = site.allow(f"{site.office}.0/24,postgres@{site.office}.2,replication@{site.office}.2")
    assert f"from {site.office}.2/32 as postgres" in done["changes"][0]["warning"]
    site.holds(["node-0"], office={*ORDINARY, "postgres"}, home=set())
    site.assert_admitted_via_lobby(office={*ORDINARY, "postgres"}, home=set())
    ways = site.endpoints("office")
    for kind in ("true", "database"):
        copies = f"{ways['node-0', 'PostgreSQL']} replication={kind}"
        for place, expected in (("office", [True, False]), ("home", [False, False])):
            logins = [(f"{copies} user={r}", ROLES[r]) for r in ("postgres", "replication")]
            assert [text == "in" for text in try_logins(site.clients[place], logins)] == expected
        for program in ("Pgpool-II", "PgBouncer"):
            assert (
                site.admitted_roles("home", f"{ways['node-0', program]} replication={kind}")
                == set()
            )
    console = f"{ways['node-0', 'PgBouncer']} dbname=pgbouncer"
    logins = [(f"{console} user={r}", ROLES.get(r, "")) for r in ("postgres", "shop", "pgbouncer")]
    for place in ("office", "home"):
        said = try_logins(site.clients[place], logins)
        assert all("connection to server" in text for text in said), said


def test_allow_is_enforced_during_and_after_a_failover_with_tls_required(site):
    cluster = site.cluster
    # The later tests need a node whose ports are published through Docker's proxy.
    places = ",".join((f"{site.office}.1", f"{site.office}.1", "127.0.0.1", f"{site.office}.1"))
    site.allow(f"shop@{site.office}.2", TLS="required", STANDBY_2_NODE="node-3", PUBLISH=places)
    cluster.reset_to_healthy()
    way = site.endpoints("office")["node-1", "Pgpool-II"]
    logins = [(f"{way} user={role}", ROLES[role]) for role in ("shop", "postgres")]
    with ThreadPoolExecutor() as pool:
        cluster.kill("node-0")
        elected = pool.submit(cluster.wait_for_verdict, "degraded")
        while not elected.done():
            assert try_logins(site.clients["office"], logins)[1] != "in"
        elected.result()
    cluster.follow_advice()
    assert cluster.status()["primary"] == "node-1"
    site.holds(office={"shop"}, home=set())
    site.assert_admitted_via_lobby(office={"shop"}, home=set(), inside={*ORDINARY, "postgres"})


@soak
def test_rebuilt_node_enforces_the_allow_rules(site):
    site.cluster.inv("recovery", "--node", "node-0", "--force", "--yes")
    site.cluster.wait_for_verdict("healthy")
    site.holds(["node-0"], office={"shop"}, home=set())


def test_added_node_counts_a_client_via_dockers_proxy_as_outside_with_the_gateway_address(site):
    site.holds(["node-3"], loopback=set())
    site.assert_admitted_via_lobby("node-3", loopback=set())
    settings = site.cluster.settings
    backend, frontend = settings.postgres_backend_subnet, settings.postgres_frontend_subnet
    site.allow(f"shop@{backend[1]},shop@{frontend[1]}")
    site.holds(["node-3"], loopback={"shop"})
    site.assert_admitted_via_lobby("node-3", loopback={"shop"})
    site.allow("")
    site.holds(["node-3"], loopback={*ORDINARY, "postgres"})
