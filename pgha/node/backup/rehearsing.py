"""Tries the newest backup on the witness: unpacks it, has PostgreSQL replay all WAL, reads every
table and index, and throws it all away.

The witness has no database of its own, so nothing that looks for PostgreSQL's processes there can
take these for others, and no client waits for its disk.
"""

from __future__ import annotations

import json
import os
import shutil
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.limits_of_standbys import of_the_primary
from pgha.node import paths, process
from pgha.node.backup import commands as pgbackrest
from pgha.node.backup import making, repository
from pgha.node.backup.catalog import Backup
from pgha.node.backup.restoring import SILENT_S
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.postgres import data
from pgha.node.report import Rehearsal, from_json, to_json
from pgha.node.state import Node, write_durably

# A replay of days, and reading terabytes.
LIMIT_S = 7 * 86_400.0
PORT = 5434
LOOK_S = 0.5


def ask_for(node: Node, request: str) -> str:
    """Have the witness's worker try the newest backup. Raises Refused."""
    if node.kind != "witness":
        raise Refused("not-witness", f"{node.node} is no witness.")
    making.leave(node, request, rehearse=True)
    return "a rehearsal begins"


def rehearse(node: Node, backup: Backup | None, timeline: int, trouble: str = "") -> Rehearsal:
    """Do it; what came of it, which is kept. timeline: the present one. trouble: why nobody knows
    the newest backup."""
    begun, place = time.time(), Path(node.archive) / "rehearsal"
    label = backup.label if backup else ""
    try:
        if backup is None:
            raise Failed("no-backup", trouble or "There is no backup yet")
        _require_room(node, backup)
        _try(node, place, backup, timeline)
        error = ""
    except VerbError as failure:
        error = failure.message
    except OSError as failure:
        error = f"{failure.filename}: {failure.strerror}"
    finally:
        shutil.rmtree(place, ignore_errors=True)
    found = Rehearsal(begun, round(time.time() - begun, 1), label, error)
    write_durably(paths.REHEARSED, json.dumps(to_json(found)).encode())
    return found


def last() -> Rehearsal | None:
    """The last one that was tried here."""
    try:
        found = from_json(json.loads(paths.REHEARSED.read_text()), Rehearsal)
    except (OSError, ValueError):
        return None
    assert isinstance(found, Rehearsal)
    return found


def _require_room(node: Node, backup: Backup) -> None:
    """Half of what is free stays for WAL."""
    disk = os.statvfs(node.archive)
    free = disk.f_bavail * disk.f_frsize
    if backup.size_bytes > free // 2:
        raise Failed(
            "no-room",
            f"A rehearsal takes {backup.size_bytes >> 20} MB of CLUSTER_ARCHIVE's disk, and "
            f"{free >> 20} MB are free, half of which stay for WAL",
        )


def _try(node: Node, place: Path, backup: Backup, timeline: int) -> None:
    """Raises Failed with what did not work."""
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir(mode=0o700)
    server = replace(repository.server(node), data=str(place))
    words = pgbackrest.restore(node.cluster, backup.label, server)
    _run("The backup cannot be unpacked", words, SILENT_S, moves=True)
    (place / "recovery.signal").touch()
    # Libraries that the database needs are named there.
    (place / "postgresql.conf").write_text(f"include_if_exists '{paths.SETTINGS_CONF}'\n")
    # In a directory that nobody else can enter.
    (place / "pg_hba.conf").write_text("local all all trust\n")
    (place / "postgresql.auto.conf").write_text("")
    binaries = data.LIBRARY / (place / "PG_VERSION").read_text().strip() / "bin"
    control = process.run(
        commands.controldata(str(binaries), str(place)), timeout_s=10.0, env={"LC_ALL": "C"}
    )
    options = _options(node, place, timeline, of_the_primary(control.stdout))
    control_words = (f"{binaries}/pg_ctl", "--pgdata", str(place), "--silent")
    start = (*control_words, "--wait", "--timeout", str(int(LIMIT_S)), "--log", f"{place}/log")
    try:
        _run("PostgreSQL does not start", (*start, "--options", options, "start"), LIMIT_S)
        _replayed(place)
        check = (f"{binaries}/pg_amcheck", "--all", "--install-missing", "--host", str(place))
        _run(
            "The data are damaged",
            (*check, "--port", str(PORT), "--username", node.postgres_user),
            LIMIT_S,
        )
    finally:
        process.run((*control_words, "--mode", "immediate", "stop"), timeout_s=60.0)


def _replayed(place: Path) -> None:
    """Wait until it takes connections, which is at the end of the WAL. Raises Failed."""
    file, limit = place / "postmaster.pid", time.monotonic() + LIMIT_S
    while time.monotonic() < limit:
        if not process.runs(process.read_pid(file), "postgres"):
            raise Failed("rehearsal", f"PostgreSQL cannot replay the WAL: {_last_words(place)}")
        # PostgreSQL 17, src/include/utils/pidfile.h: what it says of itself is in line 8.
        if file.read_text().split("\n")[7:8] == ["ready   "]:
            return
        time.sleep(LOOK_S)
    raise Failed("rehearsal", "PostgreSQL has replayed WAL for a week")


def _last_words(place: Path) -> str:
    """Its last error."""
    lines = (place / "log").read_text(errors="replace").splitlines()
    return next((line for line in reversed(lines) if "FATAL" in line or "PANIC" in line), "")


def _options(node: Node, place: Path, timeline: int, least: Mapping[str, int]) -> str:
    """As pg_ctl passes them to a shell."""
    settings = {
        **least,
        "restore_command": pgbackrest.get(node.cluster, str(place)),
        "recovery_target_timeline": str(timeline),
        # So it takes connections only once all WAL is replayed.
        "hot_standby": "off",
        "archive_mode": "off",
        "listen_addresses": "",
        "unix_socket_directories": str(place),
        "port": str(PORT),
        "shared_buffers": "64MB",
        "fsync": "off",
        "event_triggers": "off",
    }
    words = [f"-c {name}='{value}'" for name, value in settings.items()]
    return " ".join(words)


def _run(what: str, words: tuple[str, ...], timeout_s: float, *, moves: bool = False) -> None:
    done = process.run(
        (*("/usr/bin/nice", "-n", "10"), *words), timeout_s=timeout_s, moves_data=moves
    )
    if done.status != 0:
        raise Failed("rehearsal", f"{what}: {repository.reason(done)}")
