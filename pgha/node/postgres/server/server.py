"""Starts, stops and signals this node's PostgreSQL server.

It decides nothing about roles.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import time
from collections.abc import Mapping
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.commands.lsn import segment_start
from pgha.commands.standby_limits import settings_too_low
from pgha.node import log, process
from pgha.node.activity import Pids, if_caller_waits
from pgha.node.errors import Failed
from pgha.node.postgres.disk import archive, tablespaces, temp_limit
from pgha.node.postgres.disk.data import (
    SEGMENT_BYTES,
    accepts_connections,
    bindir,
    has_standby_signal,
    postmaster_pid,
    require_commit_log,
    require_control,
    require_no_interrupted_rewind,
)
from pgha.node.postgres.disk.wal import extend_short_segments, remove_unused_history_files
from pgha.node.postgres.server import freeze, slots, startup_settings
from pgha.node.postgres.sql import connection_to
from pgha.node.process import ProcessResult
from pgha.node.role_feed import new_connections_waiting
from pgha.node.state import Node, read_node, write_durably
from pgha.protocol import paths
from pgha.time_scale import scaled

FAST_STOP_S = scaled(20.0)
IMMEDIATE_STOP_S = 10.0
START_S = scaled(120.0)
READY_S = scaled(3.0)
# How long a killed postmaster's children get to exit by themselves, and to die once killed.
ORPHANS_S, DIES_S = 2.0, 10.0
# How long a logical consumer has to confirm the last WAL, and the interval at which its walsender
# is then sent SIGTERM.
CONSUMER_S, SIGTERM_INTERVAL_S = 0.6, 0.05
# How long a session may wait for the quorum in a fast shutdown. The commit module needs a second.
# Without it, no signal ends the commit in which an exiting session drops its temporary tables.
QUORUM_WAIT_S = 5.0
_DISK_WORKER = re.compile(r"postgres: (\S+: )?(startup|checkpointer)( |$)")


def exit_error(when: str = "during startup", code: str = "start") -> Failed:
    """Return the error for a server that has exited, with the log lines that say why."""
    if why := log.exit_reason():
        return Failed(code, f"PostgreSQL exited {when}: {why}")
    return Failed(code, f"PostgreSQL exited {when}. See the container's log (docker logs).")


# --- start and stop ------------------------------------------------------------------------------


def launch(settings: Mapping[str, str] | None = None) -> None:
    """Start the postmaster unless it is running, without waiting until it accepts connections.

    settings: override the configuration files.

    Raises Refused("rewinding") if a rewind was interrupted, which leaves the data neither old nor
    new; Refused("no-data") if a tablespace's directory is missing.
    """
    if postmaster_pid() is not None:
        return
    require_no_interrupted_rewind()
    tablespaces.require_directories()
    found = require_control()
    require_commit_log()
    _remove_recovery_signal()
    archive.drop_incoming(Path((node := read_node()).archive))
    with contextlib.suppress(OSError):
        # The subscriber settings would slow down a standby's failover. Empty the file instead of
        # removing it, because every process would log a missing file.
        paths.SUBSCRIBER_CONF.write_bytes(b"")
    with contextlib.suppress(OSError):  # The health checker tries again.
        temp_limit.update(node)
    with contextlib.suppress(OSError):  # `status` reports a server without the module.
        startup_settings.write()
    _empty_zeroed_settings_files()
    texts = _read_configuration_files()
    own: dict[str, object] = dict(settings or {})
    if commands.may_syncfs(os.uname().release, *texts):
        own["recovery_init_sync_method"] = "syncfs"
    if has_standby_signal():
        remove_unused_history_files(found.timeline)
        extend_short_segments(paths.DATA / "pg_wal")
        # Raise limits that are too low for the WAL: the primary may have received new settings
        # before this node.
        own |= settings_too_low(found.limits, *texts)
    # Remove stale lock files. PIDs are reused in a container, so an unrelated live process would
    # make PostgreSQL believe that it is already running. The socket's lock file is not in a volume,
    # but survives the restart of a killed container.
    for stale in (paths.POSTMASTER_PID, *paths.SOCKETS.glob(".s.PGSQL.*.lock")):
        stale.unlink(missing_ok=True)
    words = commands.postmaster(bindir(), str(paths.DATA), str(paths.POSTGRESQL_CONF), own)
    for _ in range(3):
        server = process.spawn(words)
        # The file is needed only for the text of an error message.
        with contextlib.suppress(OSError):
            paths.LAST_POSTMASTER.write_text(str(server.pid))
        process.holds_within(
            lambda s=server: s.poll() is not None or postmaster_pid() == s.pid,  # type: ignore[misc]
            10.0,
        )
        if postmaster_pid() == server.pid:
            return
        # Children of a killed postmaster hold its shared memory for a moment, which makes the new
        # postmaster exit at once.
        if server.poll() is None or not _pids_using_data():
            break
        kill_orphans()
    raise exit_error()


def _remove_recovery_signal() -> None:
    """Remove a file with which PostgreSQL would begin a timeline that no election has assigned."""
    if (file := paths.DATA / "recovery.signal").exists():
        file.unlink()


def kill_orphans() -> None:
    """Kill the remaining child processes of a killed postmaster.

    Raises Failed("replay").

    Most children notice its death and exit. One that is stalled, or waits for another's lock, does
    not; it keeps the shared memory, and no server can start on this data.
    """
    if postmaster_pid() is not None or process.holds_within(
        lambda: not _pids_using_data(), ORPHANS_S
    ):
        return
    process.kill(_pids_using_data(), DIES_S)
    if _pids_using_data():
        raise Failed("replay", "Cannot start PostgreSQL: its previous processes did not exit.")


def _pids_using_data() -> frozenset[int]:
    """Return the PIDs of PostgreSQL processes in this node's data directory, titled or not."""
    here, found = os.path.realpath(paths.DATA), set()
    for number in process.pids_of("postgres"):
        with contextlib.suppress(OSError):  # The process has just exited.
            if os.readlink(f"/proc/{number}/cwd") == here:
                found.add(number)
    return frozenset(found)


def _empty_zeroed_settings_files() -> None:
    """Empty the optional settings files that a power failure has filled with zeros.

    PostgreSQL would not start with them. A running primary rewrites its own files.
    """
    for file in (paths.WAL_RETENTION_CONF, paths.AWAITED_CONF, paths.DATA / "postgresql.auto.conf"):
        with contextlib.suppress(OSError):  # PostgreSQL reports a file that it cannot read.
            if set(file.read_bytes()) == {0}:
                os.truncate(file, 0)


def _read_configuration_files() -> list[str]:
    """Return the texts of the user-editable configuration files, in PostgreSQL's reading order."""
    files = (paths.POSTGRESQL_CONF, paths.SETTINGS_CONF, paths.DATA / "postgresql.auto.conf")
    return [file.read_text(errors="replace") for file in files if file.exists()]


def process_titles() -> dict[int, str]:
    """Return the process titles of the postmaster's children (`postgres: walreceiver …`), by PID.

    If no postmaster is running, these are the children that a dead one left.
    """
    found, private = dict[int, str](), f"postgres: {commands.PRIVATE_CLUSTER_NAME}: "
    for directory in Path("/proc").iterdir():
        if directory.name.isdigit():
            words = process.command_line_of(int(directory.name))
            if words and words[0].startswith("postgres: ") and not words[0].startswith(private):
                found[int(directory.name)] = words[0]
    return found


def disk_workers() -> list[int]:
    """Return the PIDs of the processes that perform recovery and checkpoints.

    Sessions are left out: their work would hide that one of these hangs.
    """
    return [pid for pid, title in process_titles().items() if _DISK_WORKER.match(title)]


def replaying_segment() -> int | None:
    """Return the start LSN of the segment that is being replayed, or None."""
    names = filter(None, map(commands.segment_in_process_title, process_titles().values()))
    return max((segment_start(name, SEGMENT_BYTES)[1] for name in names), default=None)


def start_standby() -> None:
    """Start PostgreSQL, and wait briefly for it to accept connections.

    A standby may never accept any: if the dead primary had a transaction with more than 64
    subtransactions, no snapshot is available until that transaction ends (PostgreSQL 17, "Hot
    Standby", "Administrator's Overview"). Raises Failed("start") if PostgreSQL exits.
    """
    launch()
    process.holds_within(lambda: accepts_connections() or postmaster_pid() is None, READY_S)
    if postmaster_pid() is None:
        raise exit_error()


def promote() -> None:
    """Ask a standby to promote, by a file and a signal, without needing a connection.

    pg_ctl does the same (PostgreSQL 17, src/bin/pg_ctl/pg_ctl.c, do_promote). The standby first
    replays all its local WAL.
    """
    number = postmaster_pid()
    if number is not None:
        (paths.DATA / "promote").touch(mode=0o600)
        process.send(number, signal.SIGUSR1)


def start(timeout_s: float = START_S) -> None:
    """Start PostgreSQL and wait until it accepts connections.

    Raises Failed("start").
    """
    launch()
    ended = process.holds_within(
        lambda: accepts_connections() or postmaster_pid() is None,
        timeout_s,
        workers=if_caller_waits(disk_workers),
    )
    if postmaster_pid() is None:
        raise exit_error()
    if not ended:
        raise Failed("start", f"PostgreSQL is not accepting connections after {timeout_s:g} s.")


def stop(
    fast_s: float = FAST_STOP_S,
    logical: frozenset[int] = frozenset(),
    consumer_s: float = CONSUMER_S,
    *,
    workers: Pids = tuple,
) -> str:
    """Stop PostgreSQL: a fast shutdown, then an immediate one after `fast_s`, then SIGKILL.

    Return how it stopped.

    In none of these does a session that waits for the quorum get a success: in a fast shutdown
    PostgreSQL warns, and closes the connection without a command tag
    (src/backend/replication/syncrep.c; tests/integration/verbs/test_verbs.py checks this).

    logical: the walsenders of logical consumers, which are waited for `consumer_s` at most.
    workers: the processes whose work restarts `fast_s`; `disk_workers` for a planned stop.
    """
    number = postmaster_pid()
    if number is None:
        return "was not running"
    # A suspended server skips the fast shutdown: it must not answer any query before it stops.
    if not freeze.is_suspended(number):
        with new_connections_waiting():
            _request_fast_shutdown(number)
            if _wait_for_fast_shutdown(fast_s, logical, consumer_s, workers):
                return "fast"
    send_sigquit(number)
    if process.holds_within(lambda: postmaster_pid() is None, IMMEDIATE_STOP_S):
        return "immediate"
    process.send(number, signal.SIGKILL)
    # The children notice the postmaster's death and exit, unless they are stalled.
    if process.holds_within(lambda: postmaster_pid() is None, IMMEDIATE_STOP_S):
        if not process.holds_within(lambda: not process_titles(), 1.0):
            for child in process_titles():
                process.send(child, signal.SIGKILL)
        if process.holds_within(lambda: not process_titles(), IMMEDIATE_STOP_S):
            return "killed"
    raise Failed("stop", "PostgreSQL did not stop.")


def _request_fast_shutdown(postmaster: int) -> None:
    """Begin a fast shutdown in which no session can see a commit that lacks its quorum.

    The postmaster signals one session after the other, and a commit becomes visible when its wait
    ends. So first refuse new sessions, as a smart shutdown does, and terminate the existing ones.
    With the commit module, a commit then waits for another second, by which time they have ended.
    """
    startup_settings.limit_wait_for_replication_clients()
    process.send(postmaster, signal.SIGHUP)
    if not has_standby_signal():
        process.send(postmaster, signal.SIGTERM)
        for pid, title in process_titles().items():
            if commands.is_client_process_title(title):
                process.send(pid, signal.SIGTERM)
    process.send(postmaster, signal.SIGINT)


def _wait_for_fast_shutdown(
    fast_s: float, logical: frozenset[int], consumer_s: float, workers: Pids
) -> bool:
    """Wait for a fast shutdown, and terminate the logical walsenders that delay it.

    Return whether PostgreSQL stopped within `fast_s`. Give up early if it needs a missing quorum.

    PostgreSQL waits until each consumer has confirmed all that it was sent (PostgreSQL 17,
    src/backend/replication/walsender.c, WalSndDone). The shutdown is still clean if a walsender
    ends by SIGTERM. A walsender whose socket is full hangs in its last message until the next
    SIGTERM (src/backend/tcop/postgres.c, ProcessClientWriteInterrupt).
    """
    due, quorum_due = time.monotonic() + consumer_s, time.monotonic() + QUORUM_WAIT_S

    def ended() -> bool:
        nonlocal due, quorum_due
        if logical and time.monotonic() >= due:
            slots.terminate_senders(logical, process_titles())
            due = time.monotonic() + SIGTERM_INTERVAL_S
        if time.monotonic() >= quorum_due:
            quorum_due += QUORUM_WAIT_S
            if any(map(commands.is_waiting_for_quorum_title, process_titles().values())):
                return True
        return postmaster_pid() is None

    return process.holds_within(ended, fast_s, workers=workers) and postmaster_pid() is None


def quit_primary() -> bool:
    """Request an immediate shutdown of a running primary; return whether one was running.

    This sends SIGQUIT (PostgreSQL 17, "Shutting Down the Server"), and does not wait.

    It is the fastest way to silence a node that was suspended, or whose agent was: another primary
    may have been elected since, and the next reader would see stale data.
    """
    number = postmaster_pid()
    if number is None or has_standby_signal():
        return False
    send_sigquit(number)
    return True


def send_sigquit(postmaster: int) -> None:
    """Send SIGQUIT (immediate shutdown) to the postmaster and to each of its children.

    If the postmaster hangs, its sessions would otherwise keep answering until it is killed.
    """
    process.send(postmaster, signal.SIGQUIT)
    for child in process_titles():
        process.send(child, signal.SIGQUIT)
    if freeze.is_suspended(postmaster):
        freeze.resume(postmaster)


def reload() -> None:
    number = postmaster_pid()
    if number is not None:
        process.send(number, signal.SIGHUP)


def single_user(text: str, timeout_s: float = START_S) -> ProcessResult:
    """Run statements, one per line, on the stopped server in single-user mode."""
    kill_orphans()
    require_commit_log()
    _remove_recovery_signal()
    words = commands.single_user(bindir(), str(paths.DATA), str(paths.POSTGRESQL_CONF))
    return process.run(words, timeout_s=timeout_s, stdin=text, dies_with_us=True, moves_data=True)


# --- role.conf ------------------------------------------------------------------------------------


def write_role_conf(node: Node, upstream: str | None, voters: tuple[str, ...]) -> bool:
    """Write role.conf for replicating from `upstream` (None: no upstream).

    Return whether the file has changed.
    """
    connection = connection_to(node, upstream, streams=True) if upstream else ""
    connection, more = slots.role_conf_settings(node, connection)
    text = commands.role_conf(
        primary_conninfo=connection,
        slot=node.me.slot,
        names=quorum(node, voters),
        restore=commands.restore_command((f"{node.archive}/incoming", node.archive)),
        more=(*more, *startup_settings.role_conf_lines(node)),
    )
    try:
        if paths.ROLE_CONF.read_text() == text:
            return False
    except OSError:
        pass
    write_durably(paths.ROLE_CONF, text.encode(), mode=0o600)
    return True


def quorum(node: Node, voters: tuple[str, ...]) -> str:
    """Return this node's synchronous_standby_names as a primary; empty `voters` means all nodes."""
    if not node.quorum_commit:
        return ""
    return commands.quorum_setting(voters or tuple(m.name for m in node.nodes), node.node)
