"""A cluster whose repository can be given any age, on an SFTP server that logs each request."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.backup.repositories import KEY
from tests.integration.external_storage import Storage, storage
from tests.integration.hosts.loopback import free_port
from tests.integration.image import IMAGE, PREFIX, VERSION
from tests.integration.real_cluster import LIMIT_S, VERDICT_WAIT_S, RealCluster

WITNESS = "node-2"
REPOSITORY, LOG = "/home/store/backups", "/home/store/requests.log"
# The segment numbers below this leave room for 728 days of WAL. Its directory of 256 segments is
# half full, as on average.
FIRST_SEGMENT = "000000010000100000000080"
# Longer than the backup worker's pause plus an SFTP login.
QUIET_S = 2.0
LOGGED = f'command="/usr/lib/openssh/sftp-server -e -l DEBUG3 2>> {LOG}"'

# The node's image, with an initdb wrapper that makes the WAL begin at FIRST_SEGMENT. The checks
# before `init` run initdb with other options, and the wrapper leaves those runs alone.
DOCKERFILE = f"""\
FROM {IMAGE}
RUN cd /usr/lib/postgresql/{VERSION}/bin && mv initdb initdb.real && printf '%s\\n' '#!/bin/sh' \\
    'case $1 in --pgdata=*) ;; *) exec "$0.real" "$@" ;; esac' \\
    '"$0.real" "$@" && "${{0%/*}}/pg_resetwal" -l {FIRST_SEGMENT} "${{1#--pgdata=}}"' > initdb \\
    && chmod 755 initdb
"""
FINISH = """
    SELECT FROM pg_logical_emit_message(true, 'test', 'something to ship');
    SELECT pg_walfile_name(pg_switch_wal() - 1), extract(epoch FROM clock_timestamp())
"""
# RANGE prints the archived range that the backup worker knows when its audit begins. AUDIT runs one
# round of the audit with it.
RANGE = """
import pickle
from pgha.node import state
from pgha.node.backup.shipping import Shipping
shipping = Shipping(state.read_node())
shipping.ship_all()
print(pickle.dumps(shipping.shipped_range()).hex())
"""
AUDIT = """
import pickle, sys
from pgha.node import state
from pgha.node.backup.audit import Audit
Audit().turn(state.read_node(), *pickle.loads(bytes.fromhex(sys.stdin.read())))
"""


@dataclass(frozen=True)
class Requests:
    """An excerpt of the SFTP server's request log."""

    text: str

    @property
    def count(self) -> int:
        """The number of requests that the server answered, excluding reads.

        libssh2 sends a hundred reads at once, however small the file is.
        """
        answered = re.findall(r"request \d+: sent ", self.text)
        return len(answered) - len(re.findall(r"request \d+: read ", self.text))

    @property
    def listed(self) -> set[str]:
        """The WAL directories that were listed."""
        return set(re.findall(r'opendir "[^"]*/([0-9A-F]{16})"', self.text))

    @property
    def entered(self) -> set[str]:
        """The WAL directories in which a segment was inspected, read or written."""
        return set(re.findall(r"/([0-9A-F]{16})/[0-9A-F]{24}", self.text))


@dataclass(frozen=True)
class AgedCluster:
    """A cluster with one real backup, whose witness archives the WAL."""

    cluster: RealCluster
    server: Storage

    def age(self, days: int) -> None:
        """Fill the repository with this many days of earlier history (storage/age.py)."""
        words = ("python3", "/age.py", REPOSITORY, str(days))
        docker("exec", "-i", "-u", "store", self.server.name, *words, stdin=KEY, timeout_s=LIMIT_S)

    def requests(self) -> Requests:
        """Return the requests that the SFTP server has logged since the last call."""
        return Requests(self.server.run(f"cat {LOG} && truncate --size 0 {LOG}"))

    def settle(self) -> None:
        """Wait until the SFTP server is idle, and clear its log.

        After `check`, the backup worker also runs a check of its own.
        """
        self.requests()
        wait_until(
            lambda: not self.server.run(f"sleep {QUIET_S}; cat {LOG}; truncate --size 0 {LOG}"),
            timeout_s=VERDICT_WAIT_S,
            what="the SFTP server is left alone",
        )

    def ship_segment(self) -> float:
        """Have the primary complete a segment, and return the seconds until it was archived."""
        name, finished = self.cluster.client.psql(FINISH).split("|")
        # The file's ctime is the time of its final rename.
        look = f"stat -c %.3Z {REPOSITORY}/archive/*/*/{name[:16]}/{name}-*.zst || true"
        arrived = wait_until(
            lambda: self.server.run(look),
            timeout_s=VERDICT_WAIT_S,
            what=f"{name} is there",
            pause_s=0.5,
        )
        return float(arrived) - float(finished)

    def check(self) -> str:
        """Run the check on the witness that its worker runs at startup and every five minutes."""
        return self._on_witness("pgha-node", "backups")

    def shipped_range(self) -> str:
        """Return the archived WAL range, serialized as `audit` expects it."""
        return self._on_witness("python3", "-c", RANGE)

    def audit(self, shipped_range: str) -> None:
        """Run one round of the audit on the witness."""
        self._on_witness("python3", "-c", AUDIT, stdin=shipped_range)

    def _on_witness(self, *words: str, stdin: str = "") -> str:
        way = ("exec", "-i", "-u", "postgres", "-e", "PYTHONPATH=/usr/lib/pgha")
        return docker(*way, self.cluster.container(WITNESS), *words, stdin=stdin, timeout_s=LIMIT_S)


@contextmanager
def aged(
    directory: Path, round_trip_ms: float = 0.0, *, backs_up: bool = True
) -> Iterator[AgedCluster]:
    """Yield a running cluster, with one backup if `backs_up`.

    The repository is new until `age` is called.
    """
    with ExitStack() as stack:
        server = stack.enter_context(storage())
        if round_trip_ms:
            server = _with_latency(server, round_trip_ms)
        name = f"{PREFIX}-aged"
        image = f"{name}:{IMAGE.rpartition(':')[2]}"
        docker("build", "-q", "-t", image, "-", stdin=DOCKERFILE)
        stack.callback(docker, "rmi", image, check=False)
        values = {"DOCKER_HUB_IMAGE_NAME": name, "BACKUP_KEY": KEY, **server.sftp()}
        cluster = RealCluster("aged", directory, **values)
        stack.callback(cluster.tear_down)
        server.let_in(f"{LOGGED} {cluster.inv('backups', '--key').stdout}")
        cluster.inv("init")
        cluster.client.start()
        if backs_up:
            cluster.inv("backup")
        yield AgedCluster(cluster, server)


def _with_latency(server: Storage, round_trip_ms: float) -> Storage:
    """Return the same storage, with network latency added by storage/delay.py."""
    port = free_port()
    words = (server.address, str(port), str(server.sftp_port), str(round_trip_ms))
    docker("exec", "-d", server.name, "python3", "/delay.py", *words)
    delayed = replace(server, sftp_port=port)
    delayed.wait_until_listening()
    return delayed
