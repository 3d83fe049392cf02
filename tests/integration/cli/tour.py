"""A project folder with the cluster `prod`, for tests that must not know where its hosts are.

They use only pgha's commands, so they run unchanged on one machine and on the lab's hosts.
"""

from __future__ import annotations

import contextlib
import http.server
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

from pgha.settings.load import load
from tests.completion import record_command
from tests.integration.cli.operator_shell import run_in_shell
from tests.integration.networks import own_address
from tests.integration.real_cluster import RealCluster, environment

BACKUP_KEY = "a-key-of-the-tour"
SHOP = """CREATE TABLE orders (id int PRIMARY KEY);
CREATE TABLE order_items (id serial PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE);
CREATE INDEX ON order_items (order_id); INSERT INTO orders SELECT generate_series(1, 1203);
INSERT INTO order_items (order_id) SELECT n % 1203 + 1 FROM generate_series(1, 3110) n"""


class Project:
    """The folder in which `-e prod` is the cluster.

    alerts: the bodies of the webhook calls that have arrived.
    """

    def __init__(self, cluster: RealCluster, alerts: list[bytes]) -> None:
        self.cluster, self.alerts, self.folder = cluster, alerts, cluster.directory
        (self.folder / "env").mkdir()
        cluster.env = cluster.env.rename(self.folder / "env/prod.env")
        cluster.change()

    def with_shop(self) -> Project:
        """Create the cluster, with a database `shop` that has rows and a backup."""
        script = 'pgha init; pgha db.create shop; pgha psql shop --user shop -c "$SQL"; pgha backup'
        self.sh(script, SQL=SHOP)
        return self

    def sh(self, script: str, **variables: str) -> str:
        return run_in_shell(self.folder, script, {"PGHA_ENV": "prod", **variables})

    def value(self, query: str, database: str = "shop", env: str = "prod") -> str:
        script = 'pgha psql "$DATABASE" -c "COPY ($QUERY) TO STDOUT" 2> /dev/null'
        return self.sh(script, DATABASE=database, QUERY=query, PGHA_ENV=env).strip()

    def settings(self, env: str):
        return load(env, environ={}, cwd=self.folder)

    @contextlib.contextmanager
    def until_ctrl_c(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        """Run a command during the block, and read its standard output."""
        line = (Path(sys.executable).with_name("pgha"), *words, "-e", "prod")
        options = {"cwd": self.folder, "env": environment(), "stdout": subprocess.PIPE}
        with subprocess.Popen(line, text=True, **options) as process:
            try:
                yield process
            finally:
                process.send_signal(signal.SIGINT)
                process.communicate(timeout=60)
        record_command(words, process.returncode)


@contextlib.contextmanager
def webhook() -> Iterator[tuple[str, list[bytes]]]:
    """Yield a URL that every test host can reach, and the bodies of the calls to it."""
    bodies = list[bytes]()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.end_headers()

    with http.server.ThreadingHTTPServer((own_address(), 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{own_address()}:{server.server_port}", bodies
        finally:
            server.shutdown()
