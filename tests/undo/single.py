"""Stories on one PostgreSQL, in a node's image: `python3 -m tests.undo.single FIRST LAST`.

A copy of the data directory stands in for the backup, and pg_wal for the repository.
"""

import json
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import contextmanager
from pathlib import Path

from pgha.commands.lsn import SEGMENT_BYTES, parse_lsn, segment_name, show_lsn
from pgha.node.backup.waldump import records
from pgha.node.errors import Refused
from pgha.node.postgres.disk.data import bindir
from pgha.node.postgres.private_server import PORT, PrivateServer, configuration
from pgha.node.undo.changes import Scan
from pgha.node.undo.rows import read_accident
from pgha.node.undo.script import script
from pgha.node.undo.wal import Wal
from pgha.protocol.lineage import floor
from pgha.protocol.undo import CATALOG
from tests.undo.drawing import Story
from tests.undo.oracle import OWNER, play

SETTINGS = {"fsync": "off", "shared_buffers": "8MB", "max_prepared_transactions": "2"}
SETTINGS |= {"wal_keep_size": "10GB", "wal_init_zero": "off", "max_connections": "20"}


def copy(source, target):
    subprocess.run(("cp", "-a", source, target), check=True)


@contextmanager
def server(source, recovers=False, **settings):
    with tempfile.TemporaryDirectory() as name:
        place = Path(name)
        copy(source, place / "data")
        if recovers:
            (place / "data/recovery.signal").touch()
        configuration(place, "", SETTINGS | settings)
        made = PrivateServer("postgres", place, place / "log")
        assert made.start(bindir(), place / "data"), made.said
        try:
            yield made
        finally:
            made.stop(at_once=True)


@contextmanager
def single(encoding="UTF8", **settings):
    empty = Path(f"/tmp/empty-{encoding}")
    if not empty.exists():
        subprocess.run(("initdb", "-Nk", "--no-locale", "-E", encoding, empty), capture_output=True)
    with server(empty, **settings) as live:
        live.sql(
            f"CREATE ROLE {OWNER} LOGIN; ALTER DATABASE postgres OWNER TO {OWNER};", "postgres"
        )
        yield Single(live)


class Single:
    def __init__(self, live):
        self.live, self.place, self.begin = live, live.place, 0

    def sql(self, text):
        return "".join(self.live.sql(f"SET search_path = public; {text};", "postgres"))

    def psql(self):
        return ("psql", "-h", str(self.place), "-p", PORT)

    def backup(self):
        self.begin = floor(
            parse_lsn(self.sql("CHECKPOINT; SELECT redo_lsn FROM pg_control_checkpoint()"))
        )
        self.began = time.time()
        copy(self.place / "data", self.place / "backup")

    def meanwhile(self):
        """There is no node to fail over to."""

    def segment(self, start):
        file = self.place / "data/pg_wal" / segment_name(1, start, SEGMENT_BYTES)
        return file if file.exists() else None

    def wal(self):
        end = floor(parse_lsn(self.sql("SELECT pg_switch_wal()")) - 1) + SEGMENT_BYTES
        return Wal(self.segment, self.begin, end, self.place)

    def scan(self, limit=100):
        scan = Scan(json.loads(self.sql(CATALOG)), (self.began, time.time()), limit)
        scan.read(self.wal(), self.begin, lambda *_: None)
        return scan

    def changes(self, xid):
        (found,) = (each for each in self.scan().transactions() if each.xid == xid)
        return {f"{change.action} {change.name}": change.rows for change in found.changes}

    def undo(self, xid, triggers):
        wal = self.wal()
        starts = range(wal.begin, wal.end, SEGMENT_BYTES)
        files = [*map(self.segment, starts)]
        ends = [r for n, at in enumerate(starts) for r in records(files[n : n + 2], at)]

        def restore(lsn):
            """As `Replay` does, it stops at the last commit up to `lsn`."""
            stop = max(each.lsn for each in ends if each.lsn <= lsn and each.kind == "commit")
            return server(
                self.place / "backup",
                recovers=True,
                recovery_target_lsn=show_lsn(stop),
                recovery_target_action="promote",
                restore_command=f"cp {self.place}/data/pg_wal/%f %p",
            )

        commit = max(each.lsn for each in ends if each.name == str(xid))
        try:
            return b"".join(script(read_accident(wal, restore, 5, xid, commit), triggers)), ""
        except Refused as refusal:
            return b"", f": {refusal.message}"

    def apply(self, file):
        done = subprocess.run(self.psql(), input=file, capture_output=True)
        assert not Path("/tmp/injected").exists()
        self.said = (done.stdout + done.stderr).decode(errors="replace")
        return self.said if done.returncode else ""


def main(first, last):
    failed = False
    for story in map(Story, range(first, last + 1)):
        level = story.random.choice(["replica", "logical"])
        with single(wal_level=level, wal_compression=story.random.choice(["off", "lz4"])) as world:
            try:
                outcome = play(story, world)
            except Exception:
                failed, outcome = True, traceback.format_exc(-2)[:1500]
        print(story.seed, story.name, outcome, flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
