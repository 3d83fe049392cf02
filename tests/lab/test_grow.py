"""Tests growing from one small server to three despite interruptions, with an unchanged URL."""

import sys
import time
from functools import partial
from pathlib import Path

from pgha.settings.load import load
from tests.client.client import Client, docker
from tests.extent import soak
from tests.integration.image import SOURCE
from tests.integration.interruptions import grow_with_interruptions
from tests.lab.outside import SAVE_FILE
from tests.lab.reader import run_as_reader

NAME, WRITES_S = "db.example.test", 300


class Application(Client):
    """A client outside the lab's hosts, whose /etc/hosts simulates DNS."""

    url = ""

    def _network(self):
        return ("--network", "host")

    def conninfo(self, **_):
        return self.url

    def add_dns_records(self, *addresses):
        records = "".join(f"{address} {NAME}\n" for address in addresses)
        script = "echo multi on > /etc/host.conf; cat >> /etc/hosts"
        docker("exec", "-i", "-u", "root", self.name, "sh", "-c", script, stdin=records)


@soak
def test_one_server_grows_and_dies_without_losing_a_row(bare, tmp_path):
    run = partial(run_as_reader, bare, tmp_path, Path(sys.executable).parent, memory_mb="1024")
    first, *others = (host.address for host in bare.status())
    environ = {**SOURCE, "SSH_CONFIG": str(tmp_path / "ssh_config"), "MEMORY_MB": "1024"}
    docker("update", "--memory", "1g", "--memory-swap", "1g", f"{bare.name}-node-0")
    run(f"""pgha new prod node-0
        printf '%s\\n' PUBLISH={first} PUBLIC_NAME={NAME} BACKUP_REPO=/shared/b >> env/prod.env
        pgha setup -e prod
        pgha db.create shop --for libpq --fail-fast --write .env -e prod""")
    dsn, ca = "pgha dsn --for libpq -e prod 2> /dev/null", tmp_path / "env/prod.ca.crt"
    before = run(dsn)
    app = Application(load("prod", environ=environ, cwd=tmp_path), f"{bare.name}-application")
    app.url = run('. ./.env; echo "$DATABASE_URL"').strip() + f"&sslrootcert={ca}"
    app.start()
    try:
        docker("exec", "-i", app.name, "sh", "-c", SAVE_FILE, "sh", str(ca), stdin=ca.read_text())
        app.add_dns_records(first)
        with app.writing() as writing:
            started = app.psql("SELECT pg_postmaster_start_time()")
            # Interrupt only the host-related steps here; test_one_node.py covers the others.
            of_hosts = (
                "Install docker|Export|Load|Add node-1 to(?! the quorum)|Label|service on node-1"
            )
            hosts, env = ["node-1", "node-2"], tmp_path / "env/prod.env"
            assert grow_with_interruptions(env, environ, hosts, of_hosts) >= 6
            assert app.psql("SELECT pg_postmaster_start_time()") == started
            assert run(dsn) == before
            app.add_dns_records(*others)

            bare.kill("node-0")
            writing.acknowledged_after(time.time() + 1, timeout_s=WRITES_S)
        assert app.lost(writing.written) == []
    finally:
        app.remove()
