"""A database that moves from a source server into a test cluster."""

from __future__ import annotations

import contextlib
import itertools
import threading

import pg8000.native

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.plain_server import PASSWORD, plain_server
from tests.integration.queries import query_cluster

ORDERS = "CREATE TABLE orders (id serial PRIMARY KEY, n int);"
NUMBERS = itertools.count()
LEFT_ON_SOURCE = (
    "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication"
)


class Move:
    """A database of the role `app` on the source, and the commands that move it."""

    def __init__(self, cluster, server, name):
        self.cluster, self.server, self.name = cluster, server, name
        self.words = ("init", "--from", server.uri("app") + name)

    def there(self, text):
        return self.server.sql(f"SET ROLE app; {text}", self.name)

    def here(self, text):
        return query_cluster(self.cluster, text, self.name)

    def run(self, *flags, check=0):
        words = (*self.words, "--password-file", "-", *flags)
        done = self.cluster.inv(*words, stdin=PASSWORD, check=check)
        return done.stdout + done.stderr

    def connect(self, user="app"):
        where = {"host": self.server.address, "port": self.server.port, "database": self.name}
        return pg8000.native.Connection(user, password=PASSWORD, timeout=60, **where)

    def is_open_there(self):
        text = f"SELECT datallowconn FROM pg_database WHERE datname = '{self.name}'"
        return self.server.sql(text) == "t"

    @contextlib.contextmanager
    def writing(self):
        """Insert orders on the source, and yield the list of those that it acknowledges."""
        acknowledged, over = [], threading.Event()

        def write():
            while not over.wait(0.05):
                with contextlib.suppress(pg8000.Error, OSError), self.connect() as session:
                    while not over.wait(0.01):
                        text = "INSERT INTO orders (n) VALUES (1) RETURNING id"
                        acknowledged.append(session.run(text)[0][0])

        writer = threading.Thread(target=write)
        writer.start()
        try:
            wait_until(lambda: acknowledged, timeout_s=30, what="the source accepts a write")
            yield acknowledged
        finally:
            over.set()
            writer.join()

    @contextlib.contextmanager
    def stalled_take_over(self):
        """Run a take-over that stalls after closing the source; yield a list for its output."""
        # The last copy of the large objects waits for this lock.
        hold = """DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_db_role_setting
 WHERE setconfig::text ~ 'closing') LOOP PERFORM pg_sleep(0.002); END LOOP;
LOCK pg_largeobject_metadata; PERFORM pg_sleep(120); END $$"""
        primary = self.cluster.container(self.cluster.status()["primary"])
        port = f"-p{self.cluster.settings.pgport}"
        docker("exec", "-d", "-u", "postgres", primary, "psql", port, self.name, "-c", hold)
        said = []
        command = threading.Thread(target=lambda: said.append(self.run("--take-over", check=None)))
        command.start()
        try:
            closed = "the source is closed"
            wait_until(lambda: not self.is_open_there(), timeout_s=120, what=closed, pause_s=0.5)
            yield said
        finally:
            command.join()
        sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        self.here(f"SELECT pg_terminate_backend(pid) {sleeping}")

    def assert_has(self, acknowledged):
        assert {*acknowledged} - {*map(int, self.here("SELECT id FROM orders").split())} == set()


@contextlib.contextmanager
def source_server():
    """Run a plain server with the role `app`, which may replicate but is no superuser."""
    with plain_server() as server:
        server.sql(f"CREATE ROLE app LOGIN REPLICATION PASSWORD '{PASSWORD}'")
        yield server


def new_database(cluster, server, name=""):
    made = Move(cluster, server, name or f"shop{next(NUMBERS)}")
    server.sql(f"CREATE DATABASE {made.name} OWNER app")
    made.there(f"{ORDERS} INSERT INTO orders (n) SELECT generate_series(1, 1000)")
    return made
