"""How fast a primary's WAL gets into its archive: two makes of `archive_command`, side by side.

    python -m bench.archiving --place /dev/shm/archiving --segments 48 --syncs 0,0.2

A model of PostgreSQL's archiver runs the command for one waiting 16 MB segment after another, as
src/backend/postmaster/pgarch.c does. `before` is an earlier commit's command on its own; `after` is
this checkout's command, with the process that copies segments ahead. `--syncs` sets the minimum
duration of each sync in seconds, to simulate a slow disk. Rounds are interleaved, and the table
shows medians. Nothing is written outside --place, so on a tmpfs the rate is limited only by the
archiving code.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from pgha.node.postgres.disk.archiver import SEGMENT_BYTES, Archiver
from tests import system_calls

TEMPLATE = "templates/postgresql.conf.j2"
RELEASED = "721147317fbf"
VARIANTS = ("before", "after")


def archive_command_from(template: str, place: Path) -> str:
    """Extract `archive_command` from a template, with its paths moved below `place`."""
    found = re.search(r"^archive_command = '(.*)'$", template, re.M)
    if found is None:
        raise SystemExit("The template has no archive_command.")
    words = {
        "''": "'",
        "{{ archive }}": str(place / "archive"),
        "{{ archive_waiting }}": "256",
        "/etc/pgpool2/pgha/state.json": str(place / "state.json"),
        "/run/pgha/archived": str(place / "archived"),
    }
    text = found[1]
    for old, new in words.items():
        text = text.replace(old, new)
    return text


def create_data_directory(place: Path, segments: int) -> None:
    """Create a data directory with this many WAL segments waiting to be archived."""
    shutil.rmtree(place, ignore_errors=True)
    for directory in ("data/pg_wal/archive_status", "archive", "bin"):
        (place / directory).mkdir(parents=True)
    (place / "state.json").write_text('{"term": 1, "role": "primary"}\n')
    content = os.urandom(SEGMENT_BYTES)
    for number in range(segments):
        name = f"{1:08X}{0:08X}{number:08X}"
        (place / "data/pg_wal" / name).write_bytes(content)
        (place / f"data/pg_wal/archive_status/{name}.ready").touch()


def slow_sync_environment(place: Path, sync_s: float) -> dict[str, str]:
    """Return an environment in which `sync` takes at least `sync_s` seconds."""
    file = place / "bin/sync"
    file.write_text(f'#!/bin/sh\nsleep {sync_s}\nexec /usr/bin/sync "$@"\n')
    file.chmod(0o755)
    there = f"{place}/bin:" if sync_s else ""
    return {**os.environ, "PATH": f"{there}/usr/bin:/bin"}


def copy_ahead(place: Path, sync_s: float) -> None:
    """Run the process that copies WAL segments ahead on a primary, with a slowed fsync."""
    system_calls.add_missing()
    durably = os.fsync

    def slowly(fd: Any) -> None:
        time.sleep(sync_s)
        durably(fd)

    os.fsync = slowly
    archiver = Archiver(place / "data/pg_wal", place / "archive", place / "archived", 1 << 30)
    archiver.remove_leftovers()
    while True:
        if not archiver.run_round().copy:
            time.sleep(0.1)


def archive_all(place: Path, command: str, environment: dict[str, str]) -> None:
    """Archive all ready segments like PostgreSQL's archiver: 64 per scan, oldest first."""
    data, status = place / "data", place / "data/pg_wal/archive_status"
    while ready := sorted(status.glob("*.ready"))[:64]:
        for file in ready:
            words = command.replace("%p", f"pg_wal/{file.stem}").replace("%f", file.stem)
            subprocess.run(("/bin/sh", "-c", words), cwd=data, env=environment, check=True)
            file.rename(file.with_suffix(".done"))


def measure_rate(place: Path, variant: str, template: str, segments: int, sync_s: float) -> float:
    """Run the benchmark once and return the archiving rate in MB/s."""
    create_data_directory(place, segments)
    environment = slow_sync_environment(place, sync_s)
    # A fork server would add its start to the time that is measured.
    beside = multiprocessing.get_context("fork").Process(
        target=copy_ahead, args=(place, sync_s), daemon=True
    )
    began = time.monotonic()
    if variant == "after":
        beside.start()
    try:
        archive_all(place, archive_command_from(template, place), environment)
        took_s = time.monotonic() - began
    finally:
        if variant == "after":
            beside.terminate()
            beside.join()
    if len(list((place / "archive").glob("0*"))) != segments:
        raise SystemExit("The archive lacks segments.")
    return segments * SEGMENT_BYTES / 1e6 / took_s


def main() -> int:
    """Run the benchmark and print the table of results."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--place", type=Path, required=True, help="an empty directory, or none yet")
    parser.add_argument("--segments", type=int, default=48)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--syncs", default="0,0.2", help="seconds that a sync takes at least")
    parser.add_argument("--before", default=RELEASED, help="the commit to compare with")
    given = parser.parse_args()
    if given.place.exists() and any(given.place.iterdir()):
        parser.error(f"{given.place} is not empty")
    words = ("git", "show", f"{given.before}:{TEMPLATE}")
    old = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    templates = {"before": old, "after": Path(TEMPLATE).read_text()}
    print("| a sync takes, s | make | MB/s | each run |\n| ---: | --- | ---: | --- |")
    try:
        for sync_s in map(float, given.syncs.split(",")):
            found: dict[str, list[float]] = {make: [] for make in VARIANTS}
            for _ in range(given.runs):
                for make in VARIANTS:
                    result = measure_rate(
                        given.place, make, templates[make], given.segments, sync_s
                    )
                    found[make].append(result)
            for make, rates in found.items():
                each = " ".join(f"{r:.0f}" for r in rates)
                print(f"| {sync_s:g} | {make} | {statistics.median(rates):.0f} | {each} |")
    finally:
        shutil.rmtree(given.place, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
