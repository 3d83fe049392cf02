"""Changes name the real clients that they lock out, and `status` reports rejected logins."""

from contextlib import ExitStack

import pytest

from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.outsiders import client_on, outsider, try_logins
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import INVOKE, ROOT, RealCluster, environment
from tests.integration.terminal import at_a_terminal, read_until

PASSWORD = "a password"
ROLES = ("proxied", "pooled", "pgpooled", "secure", "far", "farpooled", "farpgpooled")


def connect(container, role, way):
    line = f"sleep 3000 | psql 'dbname=postgres user={role} application_name=web {way}'"
    docker("exec", "-d", "-e", f"PGPASSWORD={PASSWORD}", container, "sh", "-c", line)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    base = free_base_port()
    ports = {"PGPOOL_PORT": str(base), "PGPORT": str(base + 1), "POOLER_PORT": str(base + 2)}
    made = RealCluster("lockout", tmp_path_factory.mktemp("lockout"), LOCAL_PROXY="on", **ports)
    made.office = office = str(made.settings.postgres_backend_subnet).rsplit(".", 2)[0] + ".8"
    with ExitStack() as stack:
        stack.callback(made.tear_down)
        far = stack.enter_context(outsider(f"{made.name}-far", office))
        made.change(PUBLISH=f"{office}.1", ALLOW="0.0.0.0/0")
        made.inv("init")
        app = stack.enter_context(client_on(f"{made.name}-app", f"{made.name}-apps"))
        near = stack.enter_context(client_on(f"{made.name}-near", f"{made.name}-frontend"))
        made.ways = {
            "proxied": (app, f"host=db port={base} sslmode=disable"),
            "secure": (app, f"host=db port={base} sslmode=require"),
            "pooled": (near, f"host=db-pooler port={base + 2} sslmode=disable"),
            "pgpooled": (near, f"host=db port={base} sslmode=disable"),
            "farpgpooled": (far, f"host={office}.1 port={base}"),
            "far": (far, f"host={office}.1 port={base + 1}"),
            "farpooled": (far, f"host={office}.1 port={base + 2}"),
        }
        for role in ROLES:
            made.inv("user.create", role, "--password-file", "-", stdin=PASSWORD)
        wait_until(lambda: {*log_in(made, PASSWORD)} == {"in"}, timeout_s=60, what="logins work")
        for role, (container, way) in made.ways.items():
            connect(container, role, way)
        yield made


def log_in(cluster, password, roles=ROLES):
    ways = ((role, *cluster.ways[role]) for role in roles)
    return [try_logins(at, [(f"{way} user={role}", password)])[0] for role, at, way in ways]


def locked_out(cluster, *words, **settings):
    """Return the roles and containers that each effect of a dry run names."""
    before = {name: cluster._values.get(name, "") for name in settings}
    try:
        cluster.change(**settings)
        effects = cluster.inv(*words, "--dry-run", "--json").json["effects"]
    finally:
        cluster.change(**before)
    print(*(each["message"] for each in effects), sep="\n")
    effects = [each for each in effects if each["code"] != "given-up"]
    assert {each["code"] for each in effects} <= {"locked-out"}, effects
    names = ([name.removeprefix("the ").split()[1] for name in e["objects"]] for e in effects)
    return [{name.removeprefix(f"{cluster.name}-") for name in each} for each in names]


def test_dry_runs_name_exactly_the_clients_concerned(cluster):
    cluster.change(TLS="on", PGPOOL_ALIAS="db")
    far = {"far", "farpooled", "farpgpooled"}
    assert locked_out(cluster, "apply") == []
    assert locked_out(cluster, "apply", TLS="required") == [{"proxied", "pooled"}, {"pgpooled"}]
    assert locked_out(cluster, "apply", ALLOW=f"far@{cluster.office}.0/24") == [far - {"far"}]
    assert locked_out(cluster, "apply", ALLOW=f"{cluster.office}.0/24") == []
    assert locked_out(cluster, "apply", PUBLISH="", ALLOW="") == [far]
    assert locked_out(cluster, "apply", LOCAL_PROXY="off") == [{"app", "proxied", "secure"}]
    renamed = locked_out(cluster, "apply", PGPOOL_ALIAS="pg")
    assert (renamed[0], renamed[-1]) == ({"app", "proxied", "secure"}, {"near"})
    assert locked_out(cluster, "drain", "node-0") == [far]
    shrunk = locked_out(cluster, "apply", WITNESS_NODE="", TLS="required")
    assert {"proxied", "pooled"} in shrunk


def test_apply_asks_at_a_terminal_and_otherwise_warns_and_status_reports_the_rejections(cluster):
    cluster.change(TLS="required", ALLOW="10.255.0.0/24")
    words = (*INVOKE, "apply", "-e", str(cluster.env))
    with at_a_terminal(words, ROOT, environment()) as (terminal, process):
        assert b"proxied" in read_until(terminal, b"[y/N]")
        with open(terminal, "wb", closefd=False) as keyboard:
            keyboard.write(b"n\n")
        read_until(terminal, b"")
        assert process.wait() == 3
    assert log_in(cluster, PASSWORD, ["proxied"]) == ["in"]
    assert 'role proxied in postgres as "web"' in cluster.inv("apply").stderr
    assert cluster.inv("apply", "--json").json["effects"] == []

    expected = {"secure": "password is wrong", "proxied": "not use TLS", "pooler": "not use TLS"}
    expected |= dict.fromkeys(("far", "farpooled", "farpgpooled"), "ALLOW does not")

    def reported():
        log_in(cluster, "wrong")
        try_logins(cluster.ways["far"][0], [(f"{cluster.ways['far'][1]} user=admin", "admin")])
        found = [p["message"] for p in cluster.status()["problems"] if "logins-rej" in p["code"]]
        print(found)
        return len(found) >= len(expected) and found

    found = wait_until(reported, timeout_s=180, what="status reports the roles", pause_s=5)
    assert len(found) == len(expected)
    for who, why in expected.items():
        assert any(f" {who} " in each and why in each for each in found), (who, found)
