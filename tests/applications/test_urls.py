"""The output of `db.create` and `proxy`, unedited, in real drivers, frameworks and tools.

The tests share a cluster and run in order. The first ones run before PUBLIC_NAME is set.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import uuid
from datetime import UTC, datetime

import pytest

from pgha import Cluster, Secret
from pgha.cluster.procedures.access.dsn import UrlOptions, build_connection_strings
from pgha.protocol.certificates.issuing import create_authority
from pgha.provision.proxy import proxy_files
from pgha.settings.proxy import ProxyAddress
from pgha.waiting import wait_until
from tests.applications.framework_image import run, write_env_file
from tests.applications.writers import BUILD_S, IMAGE, build
from tests.client.client import docker
from tests.client.proxy import start_proxy
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster
from tests.unit.builders import provision_of

NAME, ADDRESSES = "db.example.test", ("127.0.61.1", "127.0.61.2", "127.0.61.3")
# The npm packages to install; Debian packages only the first.
NPM = ("pg@8", "knex@3", "postgres@4", "@prisma/adapter-pg@7")
PYTHON, NODE = ("python3", "/by_url/by_url.py"), ("node", "/by_url/by_url.js")
# Each driver's test program, and its value for `--for`.
DRIVERS = {
    "psycopg": (PYTHON, "libpq"),
    "SQLAlchemy": (PYTHON, "libpq"),
    "dj-database-url": (PYTHON, "libpq"),
    "ActiveRecord": (("ruby", "/by_url/by_url.rb"), "libpq"),
    "asyncpg": (PYTHON, "asyncpg"),
    "node-postgres": (NODE, "node"),
    "knex": (NODE, "node"),
    "postgres.js": (NODE, "node"),
    "Prisma": (NODE, "prisma"),
    "pgx": (("/by_url/by_url",), "go"),
    "lib/pq": (("/by_url/by_url",), "go"),
    "pgjdbc": (("java", "ByUrl"), "jdbc"),
}
API, RAILS = ("python3", "/frameworks/api.py"), ("ruby", "/frameworks/four_databases.rb")
PLACES = ("inside Docker", "through the proxy", "by PUBLIC_NAME")


class Site(RealCluster):
    """A cluster and two containers with the drivers: one on its network, and one outside."""

    def __init__(self, directory):
        base = free_base_port()
        names = ("PGPOOL_PORT", "PGPORT", "POOLER_PORT", "MONITOR_PORT")
        ports = {name: str(base + i) for i, name in enumerate(names)}
        more = {"PUBLISH": ",".join(ADDRESSES), "MONITOR_PUBLISH": "on"}
        super().__init__("urls", directory, **ports, **more)
        self.inside, self.outside = f"{self.name}-inside", f"{self.name}-outside"
        self.proxy, self.web_port = f"127.0.0.1:{base + 10}", base + 20
        self.other_authority = directory / "other.crt"
        self.other_authority.write_text(create_authority("other", datetime.now(UTC)).certificate)
        self._lines = {}

    def start_drivers(self):
        here = self.directory
        subprocess.run(("npm", "install", "--prefix", here, *NPM), check=True, timeout=BUILD_S)
        both = ("-d", "--init", "-v", f"{here}:{here}", "-v", f"{here}/node_modules:/node_modules")
        self.inv("certificates")
        both += ("-v", f"{self.env.with_suffix('.ca.crt')}:/etc/ssl/pgha-db.crt:ro")
        records = (f"--add-host={NAME}:{address}" for address in ADDRESSES)
        for name, *how in (
            (self.inside, "--network", self.client.topology.frontend_network),
            (self.outside, "--network", "host", *records),
        ):
            docker("run", "--name", name, *both, *how, IMAGE, "sleep", "infinity")
        start_proxy(self, self.outside, address=self.proxy)
        self.password = re.search(r"app:(\w+)@", self.inv("db.create", "app").stdout)[1]

    def options(self, place):
        return ({"inside": True}, {"proxy": self.proxy}, {})[PLACES.index(place)]

    def line(self, form, **options):
        """Return the line that `db.create` prints for the database `app`, without running it."""
        key = (self.settings.public_name, *options.items())
        if key not in self._lines:
            with Cluster.load(str(self.env), environ={}) as opened:
                # The jdbc form needs the hosts' addresses whenever any other form does.
                words = ("app", "app", "jdbc", UrlOptions(**options))
                found = build_connection_strings(opened._context, *words)
            self._lines[key] = found.forms(Secret(self.password))
        return f"DATABASE_URL={self._lines[key][form]}"

    def machine(self, place):
        return self.inside if place == PLACES[0] else self.outside

    def writes(self, driver, place, form, **options):
        """Assert that a driver can write with the printed URL; a failure shows its error."""
        line, table = self.line(form, **self.options(place), **options), f"t{uuid.uuid4().hex}"
        sql = f"CREATE TABLE {table} AS SELECT user::text"
        docker("exec", "-e", line, self.machine(place), *DRIVERS[driver][0], driver, sql)
        assert self.client.psql(f"\\connect app\nTABLE {table}", door=False) == "app"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    made = Site(tmp_path_factory.mktemp("urls"))
    try:
        build(made.settings)
        made.inv("init")
        made.client.start()
        made.start_drivers()
        yield made
    finally:
        docker("rm", "-f", made.inside, made.outside, check=False)
        made.tear_down()


@pytest.mark.parametrize("place", ["", "inside", "direct", "pooler"])
def test_fastapi_connects_and_verifies_the_certificate(site, place):
    def connect(**more):
        line = site.line("sqlalchemy-asyncpg", **dict.fromkeys(place.split(), True), **more)
        return docker("exec", "-e", line, site.inside if place == "inside" else site.outside, *API)

    assert connect() == '"app"'
    with pytest.raises(AssertionError, match="CERTIFICATE_VERIFY_FAILED"):
        connect(ca_path=shutil.copy(site.other_authority, f"{site.directory}/another CA.crt"))


def test_rails_finds_all_four_databases(site):
    network = site.client.topology.frontend_network
    for flags in (*[("--for", "rails8", "--inside")] * 2, ("--new-password",)):
        file = write_env_file(site, "shop", *flags)
        found = run(site, file, *RAILS, network=network).split()
        assert found == ["shop", "shop_cache", "shop_queue", "shop_cable"]


def test_docker_compose_and_a_shell_read_the_same_url(site):
    file = write_env_file(site, "same")
    compose = site.directory / "compose.yaml"
    compose.write_text(f"services: {{app: {{image: app, env_file: {file}}}}}")
    by_docker = run(site, file, "printenv", "DATABASE_URL").strip()
    source = f'unset DATABASE_URL; source {file}; echo "$DATABASE_URL"'
    config = run(site, file, "docker-compose", "-f", str(compose), "config", "--format", "json")
    assert "&" in by_docker
    assert run(site, file, "bash", "-c", source).strip() == by_docker
    assert json.loads(config)["services"]["app"]["environment"] == {"DATABASE_URL": by_docker}
    assert run(site, file, "psql", by_docker, "-XAtc", "SELECT user").strip() == "same"


def test_db_create_keeps_an_existing_password_if_the_file_has_the_current_url(site):
    line = site.inv("db.create", "old").stdout
    file, flags = site.directory / "old.env", ("--for", "sqlalchemy-asyncpg")
    said = site.inv("db.create", "old", "--write", str(file), *flags, check=3).stderr
    assert "put the application's current URL" in " ".join(said.split())
    file.write_text(line)
    assert run(site, write_env_file(site, "old", *flags), *API) == '"old"'
    assert re.search("old:[0-9a-f]+@", line)[0] in file.read_text()


def test_doctor_reports_a_proxy_that_does_not_reach_one_node(site):
    def doctor_says(text):
        def said():
            return text in " ".join(site.inv("doctor", check=None).stdout.split())

        wait_until(said, timeout_s=VERDICT_WAIT_S, what=f"doctor says {text}", pause_s=3.0)

    def restart_proxy(edit):
        start = f"sed '{edit}' /haproxy.cfg > /edited.cfg; haproxy -D -f /edited.cfg > /dev/null"
        stop = "pkill -x haproxy; while pgrep -x haproxy; do sleep 0.1; done"
        docker("exec", site.outside, "sh", "-c", f"{stop}; {start}")

    doctor_says("reaches node-0 and node-1")
    restart_proxy(f"s/{ADDRESSES[1]}/127.0.61.9/")
    try:
        doctor_says("does not reach node-1")
    finally:
        restart_proxy("")


def test_haproxy_retries_a_host_name_that_did_not_resolve_at_startup(site):
    hosts = "MASTER_NODE=db1.example.test\nSTANDBY_NODE=db2.example.test\n"
    provision = provision_of(f"MODE=ha\nPUBLISH=0.0.0.0\nMONITOR_PORT=9630\n{hosts}")
    config = proxy_files(provision.settings, provision.topology, ProxyAddress())["haproxy.cfg"]
    proxy, server = f"{site.name}-proxy", f"{site.name}-late"
    on_network = ("run", "-d", "--init", "--network", site.client.topology.frontend_network)
    stats = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:7435/stats;csv').read())"

    def is_reachable():
        said = docker("exec", proxy, "python3", "-c", stats)
        return re.search(r"is_reachable,db1.example.test,([^,]*,){15}UP", said)

    try:
        docker(*on_network, "--name", proxy, IMAGE)
        start = "cat > /haproxy.cfg && haproxy -D -f /haproxy.cfg > /dev/null"
        docker("exec", "-i", proxy, "sh", "-c", start, stdin=config)
        assert not is_reachable()
        listen = ("socat", "tcp-listen:5433,fork", "/dev/null")
        alias = ("--network-alias", "db1.example.test")
        docker(*on_network, *alias, "--name", server, IMAGE, *listen)
        wait_until(is_reachable, timeout_s=60.0, what="HAProxy has the address", pause_s=1.0)
    finally:
        docker("rm", "-f", proxy, server, check=False)


def test_docker_compose_accepts_the_generated_proxy_file(site):
    file = str(site.directory / "proxy" / "compose.yaml")
    said = docker("exec", site.outside, "docker-compose", "-f", file, "config", "--format", "json")
    (volume,) = json.loads(said)["services"]["db"]["volumes"]
    assert volume["source"] == str(site.directory / "proxy" / "haproxy.cfg")


@pytest.fixture(scope="module")
def named(site):
    """The site, once `apply` has given it a PUBLIC_NAME."""
    site.change(PUBLIC_NAME=NAME)
    site.inv("apply", "--yes")
    return site


def default_form(driver):
    return "jdbc" if driver == "pgjdbc" else "uri"


@pytest.mark.parametrize(("place", "form"), list(zip(PLACES, ("node", "jdbc", "uri"), strict=True)))
def test_db_create_prints_the_line_that_the_drivers_are_tested_with(named, place, form):
    flags = (("--inside",), ("--proxy", named.proxy), ())[PLACES.index(place)]
    name = f"for_{form}"
    printed = named.inv("db.create", name, "--for", form, *flags).stdout.strip()
    printed = re.sub("[0-9a-f]{32}", named.password, printed.replace(name, "app"))
    assert printed == named.line(form, **named.options(place))


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("place", PLACES)
def test_driver_writes_with_the_default_url_and_with_its_specific_url(named, place, driver):
    for form in dict.fromkeys((default_form(driver), DRIVERS[driver][1])):
        named.writes(driver, place, form)


@pytest.mark.parametrize("driver", DRIVERS)
def test_a_driver_writes_through_the_proxys_port_for_poolers(named, driver):
    named.writes(driver, PLACES[1], default_form(driver), pooler=True)


@pytest.mark.parametrize("driver", DRIVERS)
def test_a_driver_refuses_a_server_of_another_certificate_authority(named, driver):
    for form in dict.fromkeys((default_form(driver), DRIVERS[driver][1])):
        with pytest.raises(
            AssertionError, match=r"(?i)verif.*certific|certific.*verif|x509|PKIX|self.signed"
        ):
            named.writes(driver, PLACES[2], form, ca_path=str(named.other_authority))


ADD_CATEGORY = """
import base64, json, sys, urllib.request
login = {"Authorization": "Basic " + base64.b64encode(b"admin:a-password").decode()}
def call(body=None):
    return json.load(urllib.request.urlopen(urllib.request.Request(sys.argv[1], body, login)))
call(json.dumps({"title": sys.argv[2]}).encode())
print(*(category["title"] for category in call()))
"""


def test_miniflux_and_every_driver_survive_the_loss_of_the_first_host(named):
    def adds(place):
        """Add a category through Miniflux, and return the titles of all categories."""
        api = f"http://127.0.0.1:{named.web_port + PLACES.index(place)}/v1/categories"
        words = ("exec", named.machine(place), "python3", "-c", ADD_CATEGORY, api)
        return wait_until(
            lambda: set(docker(*words, uuid.uuid4().hex, check=False).split()),
            timeout_s=VERDICT_WAIT_S,
            what=f"Miniflux writes {place}",
            pause_s=0.5,
        )

    before = {}
    for i, place in enumerate(PLACES):
        # Miniflux's instances share the database; the first one migrates it.
        line = named.line("uri", **named.options(place))
        variables = (
            *(line, f"LISTEN_ADDR=127.0.0.1:{named.web_port + i}"),
            *("RUN_MIGRATIONS=1", "CREATE_ADMIN=1"),
            *("ADMIN_USERNAME=admin", "ADMIN_PASSWORD=a-password"),
        )
        docker("exec", "-d", named.machine(place), "env", *variables, "miniflux")
        before[place] = adds(place)
    named.reset_to_healthy()
    docker("kill", named.container("node-0"), f"{named.container('node-0')}-pooler")
    for place in PLACES:
        assert before[place] < adds(place)
    for driver in DRIVERS:
        named.writes(driver, PLACES[2], default_form(driver))
