"""The guide on leaked secrets, on separate hosts and with applications that verify certificates."""

import contextlib
import json
import shlex
import time
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from dotenv import dotenv_values

from lab.layout import SHARED
from pgha.waiting import wait_until
from tests.client.client import client_image
from tests.client.engine import copy_image
from tests.completion import completes
from tests.integration.image import IMAGE
from tests.integration.security.leaked_secrets import Loot, guide_commands, reload_env_file
from tests.lab.cluster import CLIENTS_HOST, NODES, engine_of
from tests.lab.production import NEAR, WEB

APPLICATION = Path(__file__).with_name("logging_in.py").read_text()
SWARM_KEYS = "/var/lib/docker/swarm/certificates"


class Applications:
    """One application for each way in: a gateway, the host's proxy, the poolers and Pgpool-II."""

    def __init__(self, cluster):
        self.cluster, apps = cluster, f"{cluster.name}-apps"
        # The alias of Pgpool-II has an address for each node, so its client needs a timeout to skip
        # one that restarts. That timeout also limits its wait in the queue of a switchover.
        printed = urlsplit(cluster.inv("dsn", "--for", "libpq", "--inside").stdout.strip())
        limit = {"connect_timeout": dict(parse_qsl(printed.query))["connect_timeout"]}
        self.ways = {
            "through-a-gateway": (WEB, apps, {}),
            "through-a-pooler": (
                WEB,
                apps,
                {"host": cluster.client.topology.pooler_alias, "port": 6432},
            ),
            "beside-a-node": (NEAR, apps, {}),
            "through-pgpool": (CLIENTS_HOST, f"{cluster.name}-frontend", limit),
        }

    def each(self):
        for name, (host, network, options) in self.ways.items():
            yield name, engine_of(self.cluster.lab, host), network, options

    def deploy(self, url, roots):
        write = "cat > /next.json && mv /next.json /deployed.json"
        for name, engine, _, options in self.each():
            settings = json.dumps({"conninfo": url, "roots": roots, **options})
            engine("exec", "-i", name, "sh", "-c", write, stdin=settings)
        self.wait_for_rows()

    def query(self, sql):
        return self.cluster.inv("psql", "shop", stdin=f"\\t\n\\a\n{sql}").stdout.splitlines()

    def wait_for_rows(self):
        since = self.query("SELECT now()")[-1]
        busy = f"SELECT name FROM logins WHERE at > '{since}' GROUP BY name HAVING count(*) > 3"
        wait_until(lambda: set(self.ways) <= set(self.query(busy)), timeout_s=60, what="all write")

    @contextlib.contextmanager
    def running(self, url, roots):
        """Run the applications, and yield a dictionary that has their reports afterwards."""
        image, reports = client_image(self.cluster.settings), {}
        table = "CREATE TABLE logins (name text, number int, at timestamptz DEFAULT now())"
        self.cluster.inv("psql", "shop", "--user", "shop", "-c", table)
        start = 'until [ -f /deployed.json ]; do sleep 0.1; done; exec python3 -c "$0" "$1"'
        try:
            for name, engine, network, _ in self.each():
                copy_image(image, engine)
                words = ("--entrypoint=sh", "-uroot", image, "-c", start, APPLICATION, name)
                engine("run", "-d", f"--name={name}", f"--network={network}", *words)
            self.deploy(url, roots)
            yield reports
        finally:
            for name, engine, *_ in self.each():
                engine("stop", name, check=False)
                reports[name] = json.loads(engine("logs", name, check=False) or "{}")
                print(name, {key: value for key, value in reports[name].items() if key != "rows"})
                engine("rm", "-f", name, check=False)


@contextlib.contextmanager
def service(engine, name, *words):
    engine("service", "create", "--detach", "--no-resolve-image", f"--name={name}", *words)
    try:
        yield
    finally:
        engine("service", "rm", name)


def test_root_on_the_witness_host_can_read_the_disk_of_the_primary_host(cluster):
    """This is why the manual advises fresh hosts after a break-in."""
    witness, labels = cluster.engine("node-2"), ("--constraint=node.hostname==node-0",)
    mount = "--mount=type=bind,source=/etc/hostname,target=/found,readonly"
    cat = ("--restart-condition=none", "--entrypoint=cat", IMAGE, "/found")
    with service(witness, "reader", *labels, mount, *cat):
        said = wait_until(
            lambda: witness("service", "logs", "--raw", "reader"), timeout_s=60, what="it has run"
        )
    assert said.strip() == "node-0"


@completes("rotate --ca --finish user.rotate --finish")
def test_applications_go_through_the_guide_without_a_failed_login(cluster):
    own, apply, new_urls, new_ca, drop_urls, drop_ca = guide_commands()
    manager, ca_file = cluster.engine("node-0"), cluster.env.with_suffix(".ca.crt")
    volumes = {host: [cluster.settings.volume_root, SWARM_KEYS] for host in NODES}
    for host in NODES:
        kinds = ("proxy", "gateway") if host != "node-2" else ("proxy",)
        volumes[host] += [f"{cluster.name}-{kind}" for kind in kinds]
    volumes[WEB] = [f"{cluster.name}-proxy"]
    loot, term = Loot(cluster, volumes).search(), cluster.wait_until_healthy().term
    assert {"swarm-node.key", "identity.pem", "ca.key", "pgbackrest.conf"} < loot.files_named()
    token = manager("swarm", "join-token", "--quiet", "worker").strip()
    cluster.inv("certificates")

    def type_in(words, *more):
        done = cluster.inv(*words, *more)
        print(time.strftime("%X"), shlex.join(words), done.stdout, done.stderr, sep="\n")
        apps.wait_for_rows()
        return done

    apps, blog = Applications(cluster), ("--entrypoint=sleep", "--replicas=0", IMAGE, "inf")
    with apps.running(cluster.url, ca_file.read_text()) as reports:
        with service(manager, "blog", *blog):
            assert "services: blog" in " ".join(cluster.inv(*own, check=3).stderr.split())
        listed = type_in(own, "--yes").stderr
        reload_env_file(cluster)
        cluster.change(BACKUP_REPO=f"{SHARED}/production-2", BACKUP_KEY="a-second-key-of-a-test")
        type_in(apply, "--yes")
        cluster.url = type_in(new_urls, "--inside", "--json").json["urls"]["shop"]
        type_in(new_ca)
        apps.deploy(cluster.url, ca_file.read_text())
        type_in(drop_urls)
        type_in(drop_ca, "--yes")
        apps.deploy(cluster.url, ca_file.read_text())

    assert not [each for report in reports.values() for each in report["failed_logins"]]
    stored = set(apps.query("SELECT name, number FROM logins"))
    assert {f"{name}|{n}" for name, each in reports.items() for n in each["rows"]} <= stored
    # A directory as the new repository needs new containers, and so one switchover.
    assert cluster.wait_until_healthy().term == term + 1

    assert not list(loot.accepted("postgres", "shop"))
    assert loot.still_there() == {"NOTIFY_URL"}
    assert "NOTIFY_URL has not changed" in listed
    join = ("swarm", "join", f"--token={token}", f"{cluster.addresses['node-0']}:2377")
    joined = cluster.lab.on(WEB, "docker", *join, check=False)
    assert joined.status, joined
    print(joined.stderr)


def test_afterwards_the_env_file_is_recovered_with_the_new_values(cluster):
    cluster.run("pgha recover-env recovered node-1 --cluster " + cluster.name)
    recovered = dotenv_values(cluster.directory / "env/recovered.env")
    for name in ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD", "BACKUP_KEY"):
        assert recovered[name] == dotenv_values(cluster.env)[name]
