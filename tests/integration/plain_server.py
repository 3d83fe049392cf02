"""A PostgreSQL server that pgha did not create, in a container on the host's network."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.hosts.loopback import free_port
from tests.integration.image import IMAGE, PREFIX
from tests.integration.networks import own_address

# The workers of a run share its prefix.
NAME, PASSWORD = f"{PREFIX}-plain-{os.getpid()}", "of the plain server"
# Other PostgreSQL versions to copy from, separated by spaces: directories that have bin/postgres,
# such as conda-forge's, or pgha images. With PGHA_TEST_POSTGRES_VERSION=18, name the image of 17.
OTHER_VERSIONS = os.environ.get("PGHA_TEST_OTHER_SERVERS", "").split()
# A transaction ID in the second half of the fourth epoch, where a careless jump would make old rows
# invisible.
HIGH_XID = 3 * 2**32 + 3 * 2**30
_SERVE = """set -e
bin=${3:-$(ls -d /usr/lib/postgresql/*)}/bin
echo "$2" > /tmp/password
if [ ! -d /tmp/data ]; then
$bin/initdb -N -D /tmp/data -U boss --pwfile /tmp/password --locale en_US.UTF-8 -A trust
[ "$4" = 0 ] || PYTHONPATH=/usr/lib/pgha python3 -c "import pathlib
from pgha.node.postgres.disk.transaction_ids import advance
advance('$bin', pathlib.Path('/tmp/data'), $4)"
fi
printf 'local all all trust\\nhost all all all md5\\n' > /tmp/data/pg_hba.conf
exec $bin/postgres -D /tmp/data -p "$1" -h "$0" -k /tmp -c fsync=off -c wal_level=logical \\
    -c max_replication_slots=2 -c max_prepared_transactions=2 $5
"""


@dataclass(frozen=True)
class PlainServer:
    """The address of a running plain server, whose bootstrap superuser is `boss`."""

    address: str
    port: int

    def uri(self, user: str = "boss") -> str:
        return f"postgresql://{user}@{self.address}:{self.port}/"

    def sql(self, text: str, database: str = "postgres", *, check: bool = True) -> str:
        where = ("-h", "/tmp", "-p", str(self.port), "-U", "boss", database)
        words = ("exec", "-i", NAME, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", *where)
        return docker(*words, stdin=text, check=check).strip()

    def wait_until_ready(self) -> None:
        wait_until(lambda: self.sql("SELECT 1", check=False), timeout_s=120, what="it answers")

    def restart(self) -> None:
        """Kill the server, and start it again."""
        docker("restart", "--time", "0", NAME)
        self.wait_until_ready()


@contextmanager
def plain_server(
    version: str = IMAGE, past_xid: int = 0, options: str = ""
) -> Iterator[PlainServer]:
    """Run a plain server; `version` is an image or a directory, as in OTHER_VERSIONS.

    options: further options for `postgres`.
    """
    server = PlainServer(own_address(), free_port())
    directory = version if version.startswith("/") else ""
    source = ("--volume", f"{directory}:{directory}:ro", IMAGE) if directory else (version,)
    words = ("--network", "host", "--user", "postgres", "--entrypoint", "bash", *source, "-c")
    values = (server.address, str(server.port), PASSWORD, directory, str(past_xid), options)
    docker("run", "-d", "--name", NAME, *words, _SERVE, *values)
    try:
        server.wait_until_ready()
        yield server
    finally:
        docker("rm", "-f", "-v", NAME)
