"""Reads PostgreSQL's state from the data directory, whether or not the server is running."""

from __future__ import annotations

import contextlib
import struct
import time
from pathlib import Path

from pgha.commands import lsn
from pgha.commands import postgres as commands
from pgha.node import process
from pgha.node.errors import Failed, Refused
from pgha.node.postgres.disk import commit_log
from pgha.node.state import read_node, sync_directory, write_durably
from pgha.protocol import paths
from pgha.time_scale import scaled

LIBRARY = Path("/usr/lib/postgresql")
SEGMENT_BYTES = lsn.SEGMENT_BYTES
# Timeouts, in seconds.
CONTROLDATA_S = scaled(5.0)
_WAL_LEVEL_MINIMAL = 0
# The offset of wal_level in pg_control, by PG_CONTROL_VERSION (src/include/catalog/pg_control.h).
_WAL_LEVEL_AT = {1700: 172, 1800: 172, 1905: 180}


def bindir() -> str:
    """Return the directory of PostgreSQL's programs for the data directory's major version.

    Without a data directory, use the newest installed version.
    """
    try:
        version = (paths.DATA / "PG_VERSION").read_text().strip()
    except OSError:
        version = ""
    return str(LIBRARY / (version if version.isdigit() else str(newest_major())) / "bin")


def newest_major() -> int:
    """Return the major version of this image's PostgreSQL."""
    return max((int(d.name) for d in LIBRARY.glob("[0-9]*") if d.name.isdigit()), default=17)


def has_data() -> bool:
    return (paths.DATA / "PG_VERSION").exists()


def postmaster_pid() -> int | None:
    """Return the PID of the running postmaster, or None."""
    number = process.read_pid(paths.POSTMASTER_PID)
    return number if process.is_running(number, "postgres") else None


def accepts_connections(data: Path | None = None) -> bool:
    """Tell whether postmaster.pid (line 8) says that PostgreSQL accepts connections.

    data: the data directory of another server; by default this node's.
    """
    try:
        lines = (data / "postmaster.pid" if data else paths.POSTMASTER_PID).read_text().splitlines()
    except OSError:
        return False
    return len(lines) > 7 and lines[7].strip() == "ready"


def started_after_write_of(file: Path) -> bool:
    """Tell whether the postmaster started after `file` was last written.

    If so, it has read the file's current contents. The start time (postmaster.pid, line 3) is in
    whole seconds, so it must be a later second.
    """
    try:
        started = int(paths.POSTMASTER_PID.read_text().splitlines()[2])
        return file.stat().st_mtime < started <= time.time()
    except (OSError, ValueError, IndexError):
        return False


def has_standby_signal() -> bool:
    return (paths.DATA / "standby.signal").exists()


def read_control(timeout_s: float = CONTROLDATA_S) -> commands.ControlData | None:
    """Read pg_control; return None if there is no valid data directory.

    Raises Failed("control") if pg_controldata times out or dies without a result (as when memory is
    short): the state is then unknown.
    """
    if postmaster_pid() is None and describe_damage():
        return None
    done = process.run(
        commands.controldata(bindir(), str(paths.DATA)), timeout_s=timeout_s, env={"LC_ALL": "C"}
    )
    if done.status not in (0, 1) and has_data():
        raise Failed("control", f"Could not read pg_control: {done.reason}.")
    try:
        return commands.parse_controldata(done.stdout) if done.status == 0 else None
    except ValueError:
        return None


def require_control() -> commands.ControlData:
    """Read pg_control.

    Raises Refused("no-data") if there is no valid data directory.
    """
    found = read_control()
    if found is None:
        why = describe_damage() or "PostgreSQL's data directory is missing or unreadable"
        raise Refused("no-data", f"{why}.")
    return found


def describe_damage() -> str:
    """Describe why the stopped server's data must not be used, or return ""."""
    for name in ("PG_VERSION", "global/pg_control", "global/pg_filenode.map"):
        file = paths.DATA / name
        if paths.DATA.is_dir() and not (file.exists() and file.read_bytes().strip(b"\0")):
            return f"{file} is missing or damaged"
    control = paths.DATA / "global/pg_control"
    # Such data seems to have the most WAL, so it would replace the intact copies.
    if paths.DATA.is_dir() and was_reset(control.read_bytes()) and _has_another_copy():
        return "pg_resetwal was run on this node's data, which may have lost commits"
    return ""


def was_reset(control: bytes) -> bool:
    """Tell whether pg_resetwal wrote this pg_control. It sets a wal_level that no node has.

    Return False for an unknown format, because a wrong guess would condemn intact data.
    """
    (version,) = struct.unpack_from("=8xI", control.ljust(12))
    at = _WAL_LEVEL_AT.get(version)
    return at is not None and control[at : at + 4] == struct.pack("=I", _WAL_LEVEL_MINIMAL)


def _has_another_copy() -> bool:
    return not paths.UPGRADE.exists() and any(each.kind != "witness" for each in read_node().others)


def require_commit_log() -> None:
    """Check the commit log before PostgreSQL starts.

    Raises Refused("no-data") if a segment of pg_xact is lost.
    """
    if file := commit_log.find_lost_file(paths.DATA):
        raise Refused("no-data", f"{file} is missing or damaged, so committed rows would vanish.")
    record_commit_log_segments()


def record_commit_log_segments() -> None:
    with contextlib.suppress(OSError):  # Retried later. The node's report shows an unwritable disk.
        commit_log.update_note(paths.DATA)


def require_no_interrupted_rewind() -> None:
    """Raise Refused("rewinding") if a rewind was interrupted."""
    if paths.REWINDING.exists():
        raise Refused(
            "rewinding",
            "pg_rewind was interrupted, so this node's data is unusable until it is rewound or "
            "copied again.",
        )


def write_standby_signal() -> None:
    """Create standby.signal durably, so that PostgreSQL starts as a standby from now on."""
    if not has_standby_signal():
        write_durably(paths.DATA / "standby.signal", b"")


def clear_configuration(data: Path) -> None:
    """Remove initdb's configuration files, so that this node cannot be started by hand.

    postgresql.auto.conf (ALTER SYSTEM) is kept but emptied, because it would override pgha's
    settings.
    """
    # postgresql.auto.conf is replaced because it may be read-only.
    for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf", "postgresql.auto.conf"):
        (data / name).unlink(missing_ok=True)
    (data / "postgresql.auto.conf").write_bytes(b"")
    sync_directory(data)
