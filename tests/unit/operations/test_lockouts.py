"""Which clients a change names as locked out."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pgha.cluster.lockouts import find_clients, read_lockouts
from pgha.commands.base import Secret
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Unreachable
from pgha.operations import lockouts
from pgha.operations.apply.rounds import node_diffs
from pgha.operations.local_proxies import Proxies, ProxyHost, Use
from pgha.operations.lockouts import Barrier, Client
from pgha.protocol import paths
from pgha.protocol.proxy import ProxyConfig
from pgha.provision.files import File
from pgha.provision.local_proxy import PROXY, PROXY_LABEL, container_spec
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import HEALTHY, actual_nodes

OPEN = "PUBLISH=10.1.0.5\nPOOLER_PORT=6432\n"
APPS = provision_of("").topology.apps_network


def session(label, server="postgres", **more):
    values = {"node": "node-0", "role": "shop", "address": "10.0.1.9", "tls": True, **more}
    return Client(label, server=server, gateway="172.18.0.1", **values)


CLIENTS = (
    session("plain", tls=False),
    session("pgpool", "pgpool", tls=None),
    session("proxied", host="h"),
    session("far", address="10.1.0.7", is_outside=True),
    session("far-pooled", "pooler", address="10.2.0.7", is_outside=True),
    Client("app", "h", APPS),
    Client("kamal-app", "h", "kamal"),
    Client("stranger", "h", "bridge"),
)


def named(barriers):
    return [" ".join(each.objects) for each in lockouts.lockouts(barriers, CLIENTS)]


def settings_barriers(before, after, now=None, certificates=None):
    made = provision_of(after)
    pairs = node_diffs(made, now or actual_nodes(before), certificates or {})
    return [each for pair in pairs.values() for each in lockouts.node_barriers(made, pair)]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("", "TLS=required", ["plain", "pgpool"]),
        ("", "TLS=off", ["far far-pooled pgpool proxied"]),
        ("TLS_NAMES=a.example", "", ["far far-pooled pgpool proxied"]),
        ("", "TLS_NAMES=a.example", []),
        ("TLS=required", "", []),
        ("", "PGPOOL_PORT=5000", ["pgpool", "app proxied"]),
        (OPEN, f"{OPEN}PGPOOL_PORT=5000", ["pgpool", "app proxied"]),
        ("POOLER_PORT=6432", "", ["far-pooled", "app"]),
        (OPEN, f"{OPEN}ALLOW=10.1.0.0/24", ["far-pooled"]),
        (OPEN, f"{OPEN}ALLOW=blog@10.1.0.0/24,shop@10.2.0.7", ["far"]),
        (OPEN, f"{OPEN}ALLOW=10.0.0.0/8", []),
        (f"{OPEN}ALLOW=10.0.0.0/8", OPEN, []),
    ],
)
def test_new_settings_name_the_clients_that_they_stop(before, after, expected):
    assert named(settings_barriers(before, after)) == expected


@pytest.mark.parametrize("after", ["POOLER_PORT=6432", OPEN.replace("10.1.0.5", "10.1.0.6")])
def test_closing_or_moving_the_published_ports_names_the_clients_outside(after):
    assert named(settings_barriers(OPEN, after)) == ["far far-pooled"]


def test_a_change_that_concerns_no_client_raises_no_barrier():
    assert settings_barriers(OPEN, f"{OPEN}SHM_SIZE_MB=4096") == []


@pytest.mark.parametrize(("new", "count"), [("new", 1), ("old new", 0)])
def test_a_new_certificate_authority_is_a_barrier_unless_the_old_one_stays(new, count):
    now, file = actual_nodes(), str(paths.AUTHORITY)
    now["node-0"].files[file] = "old"
    assert len(settings_barriers("", "", now, {"node-0": (File(file, Secret(new)),)})) == count


PROXIED = "LOCAL_PROXY=on\nLOCAL_PROXY_PORT=7432\nLOCAL_PROXY_NETWORK=kamal\n"


@pytest.mark.parametrize(
    ("after", "use", "expected"),
    [
        (PROXIED, Use.APPLICATION, []),
        (PROXIED, Use.FORMER, ["app kamal-app proxied"]),
        ("", Use.DATABASE, ["app kamal-app proxied"]),
        (f"{PROXIED}PGPOOL_ALIAS=pg", Use.DATABASE, ["app kamal-app proxied"]),
        (PROXIED.replace("kamal", "coolify"), Use.DATABASE, ["kamal-app"]),
        (PROXIED.replace("7432", "8432"), Use.DATABASE, ["proxied"]),
    ],
)
def test_an_update_of_a_proxy_names_its_containers_and_sessions(after, use, expected):
    container = SimpleNamespace(labels=container_spec(provision_of(PROXIED), PROXY).labels)
    state = SimpleNamespace(config=ProxyConfig(network="kamal"))
    host = ProxyHost("h", use, None, {PROXY: container}, {PROXY: state})
    assert named(lockouts.proxy_barriers(Proxies(provision_of(after), [host]))) == expected


@pytest.mark.parametrize(
    ("more", "leaves", "expected"),
    [("", True, ["app proxied"]), ("APP_HOSTS=h", True, []), ("", False, [])],
)
def test_a_host_that_leaves_takes_its_proxy_unless_it_is_in_app_hosts(more, leaves, expected):
    made = provision_of(f"MODE=ha\nLOCAL_PROXY=on\n{more}")
    node = replace(made.topology.nodes[0], name="h", host="h")
    assert named(lockouts.lockouts_from_stopping_node(made, node, leaves=leaves)) == expected


def test_sessions_are_counted_and_their_names_cannot_control_the_terminal():
    barrier = Barrier("Cause.", "Remedy.", lambda _: True)
    (effect,) = lockouts.lockouts([barrier, barrier], [session("a\x1b[2J")] * 2)
    assert effect.message == "Cause. These clients cannot reconnect: a␛[2J (2 sessions). Remedy."
    assert effect.loses_data


def test_the_clusters_own_sessions_are_no_clients():
    made = provision_of("")
    topology, ours = made.topology, {"io.pgha.cluster": made.topology.cluster}

    def container(name, address, labels):
        addresses = {topology.frontend_network: address}
        return SimpleNamespace(name=name, running=True, labels=labels, addresses=addresses)

    pooler = container("c-pooler", "10.0.1.3", ours)
    proxy = container("c-proxy", "10.0.1.4", {**ours, PROXY_LABEL: "db"})
    origins = (topology.nodes[0].address, "10.0.1.3", "10.0.1.4")
    rows = [["postgres", "shop", "shop", "web", each, False] for each in origins]
    sessions = {"node-0": {"gateway": "", "sessions": rows}}
    (found,) = find_clients(made, sessions, {"h": {"a": pooler, "b": proxy}})
    assert (found.label, found.host) == ('role shop in shop as "web" from c-proxy on h', "h")


def test_a_failed_look_only_warns():
    def fail(*_, **__):
        raise Unreachable("No route to host.")

    made, host = provision_of(""), SimpleNamespace(run=fail, answer=fail)
    reach = SimpleNamespace(host=lambda _: host)
    access = SimpleNamespace(**vars(made), provision=made, host=reach.host, reach=reach)
    (effect,) = read_lockouts(access, HEALTHY, [Barrier("", "", lambda _: True)])
    assert (effect.code, effect.loses_data) == ("clients-unchecked", False)
    assert "node-0 (No route to host)" in effect.message


@pytest.mark.parametrize(
    ("databases", "flags"),
    [(["shop"], "shop --database shop"), (["shop", "blog"], "ROLE"), (["a; reboot"], "ROLE")],
)
def test_the_advised_url_is_that_of_the_stopped_role_and_never_the_superusers(databases, flags):
    clients = [session("app", database=each) for each in databases]
    (effect,) = lockouts.lockouts(
        [Barrier("Why.", Remedy("Run ", inv("dsn"), "."), lambda _: True)], clients
    )
    assert f"Run inv dsn --user {flags}" in effect.message
