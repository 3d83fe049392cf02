"""`user.rotate` on three nodes with TLS, poolers, ALLOW and the host's proxy.

The tests share a cluster and run in order.
"""

from __future__ import annotations

import json
import signal
import subprocess
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from urllib.parse import unquote, urlsplit

import pytest

from pgha import Cluster
from pgha.cluster.procedures.databases.catalog import psql_on_primary, read_catalog
from pgha.cluster.procedures.migration.move import _roles_without_password
from pgha.commands.second_login import second_login_name
from pgha.operations.databases.logins import application_logins
from pgha.protocol import paths
from pgha.settings.allow import quote_role
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.outsiders import client_on, outsider
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import RealCluster

SECOND = "pgha_as_shop"
ODD = '+ä "b": %$@\\'.ljust(62, "x")
# Reads [[connection string, user, password, statements], …], and prints each output or error.
CLIENTS = """
import json, os, sys
from subprocess import PIPE, Popen
def begin(way, user, password, statements):
    words = ["psql", "-XAtqw", "dbname=shop connect_timeout=30 " + way]
    words += [f"--command={each}" for each in statements]
    env = {**os.environ, "PGUSER": user, "PGPASSWORD": password}
    return Popen(words, env=env, stdout=PIPE, stderr=PIPE, text=True)
said = [each.communicate() for each in [begin(*login) for login in json.load(sys.stdin)]]
print(json.dumps(["FAILED " + err if err else out.strip() for out, err in said]))
"""
IDENTITY = """SELECT current_user, current_schemas(false), current_setting('work_mem'),
 current_setting('statement_timeout'), (SELECT string_agg(who, ',') FROM secrets)"""
AS_SHOP = 'shop|{shop,"a, b",public}|9MB|77s|shop'


def login_in(url):
    parts = urlsplit(url)
    return unquote(parts.username), parts.password


@dataclass
class Site:
    """A cluster, and for each address the client container and connection string that use it."""

    cluster: RealCluster
    ways: dict[str, tuple[str, str]]
    stranger: str
    logins: list[tuple[str, str]] = field(default_factory=list)

    def run(self, login, *statements, at=None, container=None):
        """Return the output of the statements at each address."""
        ways, found = {name: self.ways[name] for name in at or self.ways}, {}
        for own in {each for each, _ in ways.values()}:
            names = [name for name in ways if ways[name][0] == own]
            asked = json.dumps([(ways[name][1], *login, statements) for name in names])
            said = docker("exec", "-i", container or own, "python3", "-c", CLIENTS, stdin=asked)
            found |= dict(zip(names, json.loads(said), strict=True))
        return found

    def assert_is_shop(self, *logins):
        for login in logins:
            assert self.run(login, IDENTITY) == dict.fromkeys(self.ways, AS_SHOP)

    def assert_rejected(self, login, **where):
        said = self.run(login, "SELECT 1", **where)
        assert all(text.startswith("FAILED psql: error: connection") for text in said.values()), (
            said
        )

    def sql(self, text, *flags):
        return self.cluster.inv("psql", "shop", *flags, stdin=f"\\pset tuples_only\n\\a\n{text};")

    def value(self, text):
        return self.sql(text).stdout.strip().splitlines()[-1]

    def rotate(self, *words, check=0):
        return self.cluster.inv("user.rotate", *words, "--json", check=check).json

    def role_logins(self):
        with Cluster.load(str(self.cluster.env), environ={}) as opened:
            catalog = read_catalog(opened._context, psql_on_primary(opened._context))
            return {each.name: each for each in application_logins(catalog, opened.settings)}

    @contextmanager
    def session(self, login, at):
        """Open an idle session named `at`, and yield a function that tells if it is still open."""
        container, way = self.ways[at]
        words = ("exec", "-i", "-e", f"PGPASSWORD={login[1]}", container, "psql", "-XAt")
        line = docker.words(*words, f"{way} dbname=shop user={login[0]} application_name='{at}'")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(line, **pipes) as psql:

            def is_open():
                print("SELECT 1;", file=psql.stdin, flush=True)
                return psql.stdout.readline() == "1\n"

            assert is_open()
            yield is_open


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    base = free_base_port()
    ports = {"PGPOOL_PORT": str(base), "PGPORT": str(base + 1), "POOLER_PORT": str(base + 2)}
    made = RealCluster("login", tmp_path_factory.mktemp("login"), LOCAL_PROXY="on", **ports)
    own = str(made.settings.postgres_backend_subnet).rsplit(".", 2)[0]
    with ExitStack() as stack:
        stack.callback(made.tear_down)
        office = stack.enter_context(outsider(f"{made.name}-office", f"{own}.8"))
        home = stack.enter_context(outsider(f"{made.name}-home", f"{own}.9"))
        allow = f"shop@{own}.8.2,{quote_role(ODD)}@{own}.8.2"
        made.change(PUBLISH=f"{own}.8.1", ALLOW=allow)
        made.inv("init")
        app = stack.enter_context(client_on(f"{made.name}-app", f"{made.name}-apps"))
        ways = {
            "proxy": (app, f"host=db port={base} sslmode=disable"),
            "proxy pooler": (app, f"host=db-pooler port={base + 2}"),
        }
        near = stack.enter_context(client_on(f"{made.name}-near", f"{made.name}-frontend"))
        # Without TLS, Pgpool-II needs its own copy of the password.
        ways["plain pgpool"] = near, f"host=node-2 port={base} sslmode=disable"
        for node in made.client.topology.nodes:
            for shift, program in enumerate(("pgpool", "postgres", "pooler")):
                if node.carries_data or program == "pgpool":
                    port = base + shift + node.outside.shift
                    way = f"host={own}.8.1 port={port} sslmode=require"
                    ways[f"{node.name} {program}"] = office, way
        found = Site(made, ways, home)
        found.logins.append(login_in(made.inv("db.create", "shop", "--json").json["url"]))
        made.inv("user.create", "reports", "a password", "--reads", "shop")
        found.sql(
            """ALTER ROLE shop SET search_path = "$user", "a, b", public;
            ALTER ROLE shop IN DATABASE shop SET work_mem = '9MB';
            ALTER ROLE shop SET statement_timeout = '77s'; ALTER ROLE shop CONNECTION LIMIT 50;
            COMMENT ON ROLE shop IS 'ours';
            SET ROLE shop; CREATE SCHEMA shop; CREATE SCHEMA "a, b";
            CREATE TABLE secrets AS SELECT unnest('{shop,other}'::text[]) AS who;
            ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            CREATE POLICY own ON secrets USING (who = current_user)"""
        )
        yield found


def test_both_urls_are_the_same_role_at_every_address(site):
    before = site.value("SELECT count(*) FROM pg_roles")
    assert site.rotate("shop", "--dry-run")["steps"]
    assert site.value("SELECT count(*) FROM pg_roles") == before

    rotated = site.rotate("shop")
    assert "replace only its user name and password" in rotated["hints"][-1]
    site.logins.append(new := login_in(url := rotated["urls"]["shop"]))
    assert (new[0], urlsplit(url).path) == (SECOND, "/shop")
    site.assert_is_shop(new, site.logins[0])
    for reset in ("DISCARD ALL", "RESET ROLE", "RESET ALL"):
        assert site.run(new, reset, IDENTITY) == dict.fromkeys(site.ways, AS_SHOP)
    published = [name for name in site.ways if name.startswith("node-")]
    site.assert_rejected(new, at=published, container=site.stranger)
    assert site.value(f"SELECT rolconnlimit FROM pg_roles WHERE rolname = '{SECOND}'") == "50"


def test_repeating_the_first_step_keeps_the_url_and_other_commands_know_it(site):
    again = site.rotate("shop")
    assert (again["urls"], again["logins"]) == ({}, {"shop": SECOND})
    with site.session(site.logins[1], "proxy"):
        assert "-app on localhost" in site.rotate("shop", "--new-password", check=3)["details"][0]
    site.assert_is_shop(site.logins[1])
    inv = site.cluster.inv
    users = {each["name"]: each["logins"] for each in inv("user.list", "--json").json["users"]}
    assert (users["shop"], SECOND in users) == (["shop", SECOND], False)
    assert f"//{SECOND}@" in inv("dsn", "shop", "--user", "shop").stdout
    assert f"//{SECOND}:PASSWORD@" in inv("db.create", "shop").stderr
    assert "second login" in inv("user.delete", SECOND, check=3).stderr
    assert site.role_logins()["shop"].is_under_way


def test_a_file_that_cannot_get_the_url_that_was_issued_is_refused(site, tmp_path):
    file = tmp_path / ".env"
    for (user, password), status in zip(site.logins, (3, 0), strict=True):
        file.write_text(text := f"DATABASE_URL=postgresql://{user}:{password}@db/shop\n")
        said = site.cluster.inv("user.rotate", "shop", "--write", str(file), check=status).stderr
        assert (f"--write {file}" in said, file.read_text()) == (bool(status), text)
        assert "--new-password" in said


def test_ownership_and_privileges_are_the_roles_also_after_a_dump_and_load(site):
    site.run(site.logins[1], "CREATE TABLE made AS SELECT 7 AS n", at=["proxy"])
    dump = str(site.cluster.directory / "shop.dump")
    for is_loaded in (False, True):
        if is_loaded:
            site.cluster.inv("db.dump", "shop", dump)
            site.cluster.inv("db.load", "shop", dump, "--yes")
        assert site.value("SELECT tableowner FROM pg_tables WHERE tablename = 'made'") == "shop"
        reader = ("reports", "a password")
        assert site.run(reader, "TABLE shop.made", at=["proxy"]) == {"proxy": "7"}
    site.assert_is_shop(*site.logins)


def test_finish_names_the_clients_of_the_old_url_and_no_others(site):
    old, new = site.logins
    places = ("proxy", "proxy pooler", "node-1 postgres", "node-1 pooler", "node-2 pgpool")
    with ExitStack() as stack:
        sessions = [stack.enter_context(site.session(old, at)) for at in places]
        stack.enter_context(site.session(new, "node-0 postgres"))
        *named, _ = site.rotate("shop", "--finish", check=3)["details"]
        assert all(is_open() for is_open in sessions)
    assert sorted(line.split('"')[1] for line in named) == sorted(places)
    assert sum(f"{site.cluster.name}-app on localhost" in line for line in named) == 2


def test_finish_notices_a_client_that_connects_for_each_request(site):
    (container, way), (user, password) = site.ways["proxy"], site.logins[0]
    request = f"psql '{way} dbname=shop user={user} application_name=cgi' -c 'SELECT pg_sleep(.02)'"
    loop = f"until [ -e /tmp/stop ]; do {request} >/dev/null; sleep 0.3; done"
    words = docker.words("exec", "-e", f"PGPASSWORD={password}", container, "sh", "-c", loop)
    with subprocess.Popen(words):
        try:
            assert '"cgi"' in site.rotate("shop", "--finish", check=3)["details"][0]
        finally:
            docker("exec", container, "touch", "/tmp/stop")


def test_an_interrupted_finish_is_completed_after_a_switchover(site):
    old, new = site.logins
    site.assert_is_shop(old)  # The poolers keep idle connections, which are not clients.
    words = ("user.rotate", "shop", "--finish")
    site.cluster.interrupt_with_signal(*words, at="door_user_drop", by=signal.SIGINT)
    assert "--finish" in site.rotate("shop", check=3)["next"]
    site.cluster.inv("failover", "--yes")
    site.cluster.wait_for_verdict("healthy")
    with site.session(new, "proxy pooler") as is_open:
        site.rotate("shop", "--finish")
        assert is_open()
    site.assert_rejected(old)
    site.assert_is_shop(new)
    assert site.rotate("shop", "--finish")["steps"] == []
    logins = site.role_logins()["shop"]
    assert (logins.is_under_way, logins.differs) == (False, False)
    assert site.sql("SELECT session_user", "--user", "shop").stdout.split()[-1] == "shop"
    assert site.value("SELECT shobj_description('shop'::regrole, 'pg_authid')") == "ours"


def test_a_later_change_of_the_role_is_reported_and_copied(site):
    site.sql("ALTER ROLE shop SET lock_timeout = '3s'")
    assert "user.rotate" in site.cluster.inv("user.list").stderr
    assert site.role_logins()["shop"].differs
    site.rotate("shop", "--finish")
    assert site.run(site.logins[1], "SHOW lock_timeout", at=["proxy"]) == {"proxy": "3s"}
    assert not site.role_logins()["shop"].differs


def test_the_next_rotation_returns_to_the_role_and_force_ends_old_sessions(site):
    old, file = site.logins[1], site.cluster.directory / "app.env"
    file.write_text(f"A=1\nDATABASE_URL=postgresql://{old[0]}:{old[1]}@somewhere:1/shop?a=b\n")
    site.run(old, "SET ROLE NONE", "CREATE TABLE public.stray ()", at=["proxy"])
    assert site.rotate("shop", "--write", str(file))["urls"] == {}
    site.logins.append(new := login_in(file.read_text().split("URL=")[1]))
    assert (
        file.read_text() == f"A=1\nDATABASE_URL=postgresql://shop:{new[1]}@somewhere:1/shop?a=b\n"
    )
    site.assert_is_shop(new, old)
    with ExitStack() as stack:
        places = ("proxy", "proxy pooler", "node-0 postgres", "node-1 postgres", "node-2 pgpool")
        sessions = [stack.enter_context(site.session(old, at)) for at in places]
        notes = site.rotate("shop", "--finish", "--force")["notes"]
        assert not any(is_open() for is_open in sessions)
    assert sum(note.startswith("Disconnected") for note in notes) == len(places)
    for login in site.logins[:2]:
        site.assert_rejected(login)
    site.assert_is_shop(new)
    assert site.value("SELECT tableowner FROM pg_tables WHERE tablename = 'stray'") == "shop"
    assert site.value(f"SELECT to_regrole('{SECOND}') IS NULL") == "t"


def test_all_takes_odd_names_and_resumes_and_other_commands_remove_the_second_login(site):
    inv = site.cluster.inv
    inv("user.create", ODD, "its password", "--reads", "shop")
    site.cluster.interrupt_with_signal("user.rotate", "--all", at="door_user_set", by=signal.SIGINT)
    assert "interrupted" in site.rotate("--all", "--finish", check=3)["error"]
    logins = {role: login_in(url) for role, url in site.rotate("--all")["urls"].items()}
    assert {role: user for role, (user, _) in logins.items()} == {
        role: second_login_name(role) for role in (ODD, "reports", "shop")
    }
    assert site.run(logins[ODD], "SELECT current_user") == dict.fromkeys(site.ways, ODD)
    site.rotate("--all", "--finish")
    site.assert_rejected((ODD, "its password"))

    inv("user.delete", ODD)
    inv("user.password", "reports", "another password")
    assert site.run(("reports", "another password"), "SELECT 1", at=["proxy"]) == {"proxy": "1"}
    site.logins.append(login_in(inv("db.create", "shop", "--new-password", "--json").json["url"]))
    site.assert_is_shop(site.logins[-1])
    for login in logins.values():
        site.assert_rejected(login)
    assert site.value("SELECT count(*) FROM pg_roles WHERE rolname ~ '^pgha_as'") == "0"


def test_rules_of_an_earlier_release_are_refused_until_apply(site):
    node = site.cluster.container("node-1")
    docker("exec", "-u", "postgres", node, "sed", "-i", "/pgha_as/d", str(paths.CLIENTS_HBA))
    assert " apply" in site.rotate("shop", check=3)["next"]
    site.cluster.inv("apply", "--yes")
    assert site.rotate("shop", "--dry-run")["steps"]


def test_attributes_and_a_default_role_carry_over(site):
    site.sql(
        """CREATE ROLE etl LOGIN PASSWORD 'x' CREATEDB BYPASSRLS REPLICATION IN ROLE shop;
        CREATE ROLE boss LOGIN PASSWORD 'x' SUPERUSER VALID UNTIL '2999-01-01';
        CREATE ROLE deploy LOGIN PASSWORD 'x' IN ROLE shop; ALTER ROLE deploy SET role = shop;
        CREATE ROLE base; GRANT base TO etl; CREATE DATABASE other;
        ALTER DATABASE other SET role = base"""
    )
    said = site.cluster.inv("user.rotate", "etl", "boss", "deploy")
    print(said.stderr)
    lines = said.stdout.split()
    etl, boss, deploy = (login_in(url.partition("=")[2]) for url in lines[2::3])
    assert lines[1::3] == ["etl", "boss", "deploy"]

    def run(login, *statements):
        return site.run(login, *statements, at=["proxy"])["proxy"]

    assert run(etl, "CREATE DATABASE scratch", "SELECT count(*) FROM shop.secrets") == "2"
    assert run(etl, "\\connect other", "SELECT current_user") == "base"
    assert run(etl, "\\connect -reuse-previous=on replication=database", "SELECT user") == "etl"
    assert run(boss, "SELECT user, count(*) > 0 FROM pg_authid") == "boss|t"
    assert run(deploy, "SELECT current_user") == "shop"
    expiry = "SELECT extract(year FROM rolvaliduntil) FROM pg_roles WHERE rolname = 'pgha_as_boss'"
    assert site.value(expiry) == "2999"
    print(site.cluster.inv("user.rotate", "--all", "--finish").stderr)
    assert not any(each.differs or each.is_under_way for each in site.role_logins().values())
    with Cluster.load(str(site.cluster.env), environ={}) as opened:
        move = SimpleNamespace(databases=[SimpleNamespace(name="shop")])
        assert _roles_without_password(opened._context, move) == []


def test_with_a_node_down_a_rotation_starts_but_stays_unfinished(site):
    cluster, old = site.cluster, site.logins[-1]
    standby = next(n for n in ("node-0", "node-1") if n != cluster.status()["primary"])
    cluster.kill(standby)
    cluster.wait_for_verdict("degraded")
    new = login_in(site.rotate("shop")["urls"]["shop"])
    assert standby in site.rotate("shop", "--finish", check=3)["error"]
    assert "not finished" in site.rotate("shop", "--finish", "--force")["notes"][-1]
    site.assert_rejected(old, at=["proxy", "node-2 pgpool"])
    cluster.reset_to_healthy()
    assert site.role_logins()["shop"].is_under_way
    site.rotate("shop", "--finish")
    site.assert_rejected(old)
    works = dict.fromkeys(site.ways, AS_SHOP)
    wait_until(lambda: site.run(new, IDENTITY) == works, timeout_s=60, what="the new URL works")
    assert cluster.status()["problems"] == []
