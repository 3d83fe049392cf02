"""Damages one file of a running cluster at a time, and follows pgha's advice to recover."""

from __future__ import annotations

import os
import random
import re
import time
from dataclasses import dataclass
from pathlib import Path

from pgha.waiting import Deadline
from tests.chaos.chaos_cluster import WRITES_RESUME_S, ChaosCluster
from tests.chaos.watch import until
from tests.client.engine import docker
from tests.extent import SOAK
from tests.integration.follower import AdviceFollower, NeedsAPerson

DAMAGES = {
    "deleted": Path.unlink,
    "emptied": lambda file: os.truncate(file, 0),
    "zeros": lambda file: file.write_bytes(bytes(file.stat().st_size)),
}
MAX_COMMANDS = 3
# How long the agents may try to recover before the operator steps in.
UNATTENDED_S = 10.0
REPOSITORY = "repository"
ROWS = "SELECT (SELECT count(*) || ' ' || sum(n) FROM settled), (SELECT count(*) FROM recent)"
# The PostgreSQL relations to damage, keyed by kind: a table, its index and a catalog.
RELATIONS = {"table": "settled", "index": "settled_pkey", "catalog": "pg_class"}


@dataclass(frozen=True)
class Case:
    """One file to damage.

    place: primary, standby, witness or repository.
    kind: the file's path with its numbers replaced by placeholders.
    damage: a key of DAMAGES.
    """

    place: str
    kind: str
    damage: str

    def __str__(self):
        return f"{self.place} {self.kind} {self.damage}"


@dataclass(frozen=True)
class Result:
    """The outcome of one damage case.

    typed: the commands that the recovery needed.
    manual_step: advice that only a person can follow; "" if the cluster is healthy.
    """

    typed: tuple[str, ...]
    manual_step: str = ""


def kind_of(path: str) -> str:
    """Replace the numbers in a path: `pg_wal/00000001000000000000000A` becomes `pg_wal/N`."""
    path = re.sub(r"[0-9]{8}-[0-9]{6}F_[0-9]{8}-[0-9]{6}I", "INCREMENTAL", path)
    path = re.sub(r"[0-9]{8}-[0-9]{6}F", "FULL", path)
    path = re.sub(r"^(archive|backup)/[^/]+/", r"\1/", path)
    path = re.sub(r"node_[0-9]+", "node_N", path)
    return re.sub(r"(?<![A-Za-z0-9])[0-9A-F]+(-[0-9a-f]{40})?(?![A-Za-z0-9])", "N", path)


class DamagedCluster(ChaosCluster):
    """A cluster with TLS, poolers, monitors and a repository, so it has every kind of file."""

    def __init__(self, name, directory, **settings):
        self.repository = directory / REPOSITORY
        self.repository.mkdir()
        own = {"BACKUP_REPO": str(self.repository), "POOLER_PORT": "6432", "MONITOR_PORT": "9187"}
        super().__init__(name, directory, **own, **settings)

    def set_up(self):
        """Initialize the cluster, fill its tables, and take a backup."""
        self.set_postgres_settings(lock_timeout="77s")
        self.inv("init")
        self.client.start()
        self.client.psql(
            "CREATE TABLE settled (n int PRIMARY KEY); CREATE TABLE recent ();"
            "INSERT INTO settled SELECT generate_series(1, 5000); VACUUM settled"
        )
        self.inv("backup", "--full")
        if SOAK:  # Only the soak damages the files of an incremental backup.
            self.inv("backup")
        self.wait_for_verdict("healthy")

    def places(self):
        nodes = self.wait_for_verdict("healthy")["nodes"]
        return {node["role"]: node["name"] for node in nodes} | {REPOSITORY: ""}

    def files(self, node):
        """Return the newest file of each kind on a node, or in the repository for ""."""
        root = self._root(node)
        found = (file for file in root.rglob("*") if "aside" not in file.parts)
        dated = []
        for file in found:
            try:
                if file.is_file() and not file.is_symlink() and _is_in_use(file):
                    dated.append((file.stat().st_mtime_ns, file))
            except FileNotFoundError:
                continue  # PostgreSQL has just removed the file.
        kinds = {kind_of(str(file.relative_to(root))): file for _, file in sorted(dated)}
        data = next((file.parent.parent for file in kinds.values() if file.name == "pg_control"), 0)
        if node and data:
            for kind, name in RELATIONS.items():
                kinds[kind] = data / self.client.psql(f"SELECT pg_relation_filepath('{name}')")
        return kinds

    def _root(self, node):
        return (
            Path(self.topology.node(node).volumes.etc_pgpool).parents[1]
            if node
            else self.repository
        )

    def cases(self, seed):
        """Return one case per kind of file, with a random location and damage."""
        draw, where = random.Random(seed), {}
        for place, node in sorted(self.places().items()):
            for kind in self.files(node):
                where.setdefault(kind, []).append(place)
        found = [
            Case(draw.choice(places), kind, draw.choice(list(DAMAGES)))
            for kind, places in sorted(where.items())
        ]
        draw.shuffle(found)
        return found

    def run_case(self, case, *, waits=False, repairs=True):
        """Kill the node, damage the file, start the node, and follow pgha's advice.

        waits: give the agents as long as they need to recover automatically.
        repairs: remove any remaining damage afterwards, for the next case.

        Raises AssertionError if the recovery takes too many commands or loses a row.
        """
        node = self.places()[case.place]
        self.client.psql("CHECKPOINT; INSERT INTO recent SELECT FROM generate_series(1, 100)")
        rows, file = self.client.psql(ROWS), self.files(node).get(case.kind)
        if file is None:
            return None  # An earlier case's failover removed this kind of file.
        containers = self._containers_of(node)
        if containers:
            docker("kill", *containers)
        original, before = file.read_bytes(), file.stat()
        DAMAGES[case.damage](file)
        damaged = _content(file)
        if containers:
            docker("start", *containers)
        follower = AdviceFollower(self.typed, self.status, f"inv status -e {self.env}")
        try:
            self._recover(follower, waits) if node else self._back_up_again(follower)
            if "pgdata" in file.parts:
                self._make_primary(node, follower)
            if self.topology.has_one_node and case.kind.endswith("base/N/N"):
                # WAL replay recreates such a file, and only another node could prove the loss.
                self.inv("restore", "--to", "latest", "--in-place", "--yes")
            assert self._rows() == rows, "acknowledged rows are lost"
            result = Result(tuple(follower.typed))
        except NeedsAPerson as error:
            result = Result(tuple(follower.typed), str(error))
        assert len(result.typed) <= MAX_COMMANDS, result
        if repairs and (_content(file) == damaged != original or result.manual_step):
            self._repair_damage(node, file, original, before)
        return result

    def _containers_of(self, node):
        found = self.topology.node(node) if node else None
        return [name for name in (found.container, found.pooler) if name] if found else []

    def _recover(self, follower, waits):
        patience = Deadline(WRITES_RESUME_S if waits else UNATTENDED_S)
        while self.look()["verdict"] != "healthy" and not patience.passed:
            time.sleep(0.5)
        follower.follow()

    def _make_primary(self, node, follower):
        """Make pgha detect damage that has gone unnoticed.

        A switchover to the node must find it. On the primary, `verify` does immediately what the
        periodic check would.
        """
        is_primary = self.places()["primary"] == node
        words = ("verify", "--node", node) if is_primary else ("failover", "--to", node)
        follower.follow(self.inv(*words, check=None))

    def _back_up_again(self, follower):
        """Take and restore a backup, since the verdict does not depend on backups."""
        for words in (("backup",), ("restore", "--rehearse")):
            if (done := self.inv(*words, check=None)).code:
                follower.follow(done)
                self.inv(*words)

    def _rows(self):
        """Return the row counts, retrying while Pgpool-II switches between primaries."""
        seen = []

        def readable():
            try:
                seen.append(self.client.psql(ROWS))
            except AssertionError as error:
                seen.append(str(error))
                return "connection" not in seen[-1]
            return True

        until(readable, timeout_s=WRITES_RESUME_S, what="a client connects")
        return seen[-1]

    def _repair_damage(self, node, file, original, before):
        """Repair any remaining damage before the next case.

        An old copy of a file must not be put back into a running data directory.
        """
        if "pgdata" not in file.parts:
            if file.parent.is_dir():
                file.write_bytes(original)
                os.chown(file, before.st_uid, before.st_gid)
                file.chmod(before.st_mode)
        elif self.topology.has_one_node:
            self.inv("restore", "--to", "latest", "--in-place", "--yes")
        else:
            if self.places()["primary"] == node:
                self.inv("failover")
            self.inv("recovery", "--node", node, "--force", "--yes")
        self.follow_advice()


def _content(file):
    return file.read_bytes() if file.exists() else None


def _is_in_use(file):
    """Tell whether a file is in use, that is, not a recycled WAL segment.

    PostgreSQL renames old segments for later use; their first page still has the old address.
    """
    if file.parent.name != "pg_wal" or not re.fullmatch("[0-9A-F]{24}", file.name):
        return True
    with file.open("rb") as segment:
        address = int.from_bytes(segment.read(16)[8:], "little")
    return address == (int(file.name[8:16], 16) << 32) + (int(file.name[16:], 16) << 24)
