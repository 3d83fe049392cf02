"""The `probe` verb: reports this node's current state.

It changes nothing and never hangs: each part has its own timeout, and a part that fails is reported
as an error or as `None`, never as zero.
"""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, cast

from pgha.commands.lsn import parse_lsn
from pgha.commands.pgpool import STATUS_FILE
from pgha.commands.postgres import parse_copy_progress
from pgha.messages.causes import lost_shared_memory
from pgha.node import (
    drains,
    free_space,
    last_errors,
    lock,
    log,
    pause,
    process,
    rejected_logins,
    server_errors,
    upgrade_mark,
)
from pgha.node.activity import process_usage
from pgha.node.backup import retention
from pgha.node.contents.findings import findings
from pgha.node.errors import VerbError
from pgha.node.pgpool import process as pgpool_process
from pgha.node.pooler import pooler, program
from pgha.node.postgres import connection_probe, hand_edits, shared_session, sql
from pgha.node.postgres.disk import checksums, data, tablespaces, wal, wal_check, wal_holes
from pgha.node.postgres.disk.usage import usage
from pgha.node.postgres.migrate import follow_server
from pgha.node.postgres.roles import witness
from pgha.node.postgres.server import (
    activity,
    gate,
    prerequisites,
    recovery_progress,
    replay,
    server,
    standby_slots,
)
from pgha.node.postgres.sql import SqlFailed
from pgha.node.state import Node, file_stamp, read_assignment, read_node
from pgha.node.supervision import records, threads
from pgha.protocol import paths, rotation
from pgha.protocol.container_limits import ContainerLimits
from pgha.protocol.disk_space import FILLING_SHARE, GIB
from pgha.protocol.proxy import VERSION_FILE as PROXY_VERSION_FILE
from pgha.protocol.report import (
    NOT_ACCEPTING_ERROR,
    TIMED_OUT_ERROR,
    Agent,
    Assignment,
    Certificate,
    Copy,
    Data,
    Disk,
    Door,
    Follower,
    Keeper,
    LogicalSlot,
    Monitor,
    Postgres,
    Report,
    Role,
    Slot,
    Timings,
    Wal,
    from_json,
    parse_json,
    read_json,
)
from pgha.protocol.updates import UpdateRecord
from pgha.protocol.versions import VERSIONS_FILE, parse_programs
from pgha.time_scale import scaled

SQL_TIMEOUT_S = scaled(0.9)
# A replay backlog of one WAL segment or less takes under a second, so its rate is not measured.
SMALL_BACKLOG_BYTES = 16 * 1024 * 1024
PART_TIMEOUT_S = scaled(1.2)
# The timeout for a stopped node is longer: no user is waiting for a status table, and the report
# may decide which node becomes the primary.
OFFLINE_TIMEOUT_S = scaled(5.0)
# A periodic report runs at low priority, so it may have to wait on a busy machine. It starts a
# program only if that program's input has changed, or its last result is older than REUSE_S.
PERIODIC_TIMEOUT_S, REUSE_S = scaled(4.0), 3600.0
# What IDENTIFY_SYSTEM returns, for an ordinary session. A standby has a row only while it streams.
_IDENTITY = """SELECT 0, received_tli, flushed_lsn FROM pg_stat_wal_receiver
WHERE status = 'streaming'
UNION ALL SELECT 0, ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int, '0/0'
WHERE NOT pg_is_in_recovery();"""
_reusable = dict[str, tuple[object, Any]]()

_QUERY = f"""SELECT json_build_object(
 'in_recovery', pg_is_in_recovery(),
 'flush', CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_flush_lsn() - '0/0')::bigint END,
 'replay', (pg_last_wal_replay_lsn() - '0/0')::bigint,
 'paused', CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END,
 'blocked', CASE WHEN pg_is_in_recovery() THEN EXISTS (SELECT FROM pg_stat_get_activity(NULL)
   WHERE backend_type = 'startup' AND (wait_event_type IN ('Lock', 'BufferPin')
   OR wait_event LIKE 'RecoveryConflict%')) END,
 'quorum', current_setting('synchronous_standby_names'),
 'module', strpos(current_setting('shared_preload_libraries'), '{paths.COMMIT_MODULE}') > 0,
 'followers', (SELECT coalesce(json_agg(json_build_array(application_name, state, sync_state,
   (coalesce(flush_lsn, '0/0') - '0/0')::bigint, extract(epoch FROM flush_lag),
   CASE WHEN replay_lsn < flush_lsn THEN extract(epoch FROM replay_lag)
   WHEN replay_lsn IS NOT NULL THEN 0 END, usename, host(client_addr),
   (SELECT min(slot_name::text) FROM pg_replication_slots WHERE active_pid = pid))
   ORDER BY application_name), '[]')
   FROM pg_stat_replication WHERE state <> 'backup' AND application_name <> 'pgha'),
 'slots', (SELECT coalesce(json_agg(json_build_array(slot_name, active, coalesce(wal_status, ''),
   (restart_lsn - '0/0')::bigint) ORDER BY slot_name), '[]')
   FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary
   AND NOT {standby_slots.IS_RESERVED} AND slot_name <> 'pg_conflict_detection'),
 'logical', (SELECT coalesce(json_agg(slot_name ORDER BY slot_name), '[]')
   FROM pg_replication_slots WHERE failover AND NOT temporary AND invalidation_reason IS NULL
   AND (synced OR NOT pg_is_in_recovery())),
 'subscribed', (SELECT coalesce(json_agg(json_build_array(slot_name, failover,
   coalesce(invalidation_reason, ''), wal_status = 'unreserved' OR safe_wal_size * 10 <
   pg_size_bytes(current_setting('max_slot_wal_keep_size'))) ORDER BY slot_name), '[]')
   FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary
   AND NOT pg_is_in_recovery()),
 'receiver', (SELECT json_build_array(status, sender_host) FROM pg_stat_wal_receiver),
 'copies', (SELECT coalesce(json_agg(json_build_array(host(client_addr), backup_streamed,
   backup_total)), '[]') FROM pg_stat_progress_basebackup JOIN pg_stat_activity USING (pid)),
 'waiting', (SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'));
"""


def periodic_report() -> Report | None:
    """Return the report for the monitor, from the shared session; None if that cannot give it."""
    report = probe(limit_s=PERIODIC_TIMEOUT_S, periodic=True)
    return None if report.postgres and not report.postgres.accepting else without_hints(report)


def _unfinished_rotations(node: Node) -> tuple[str, ...]:
    def has_content(file: Path) -> bool:
        with contextlib.suppress(OSError):
            return bool(file.stat().st_size)
        return False

    found = [rotation.SECRETS] * has_content(paths.OLD_SECRETS)
    # With TLS=off or TLS_FILES, the CA that was about to be replaced is no longer in use.
    keys = (paths.NEXT_AUTHORITY_KEY, paths.AUTHORITY_KEY)
    return (*found, *[rotation.AUTHORITY] * (node.tls != "off" and all(map(has_content, keys))))


def without_hints(report: Report) -> Report:
    """Remove the password hints, which would help to guess a password."""
    return replace(report, postgres=report.postgres and replace(report.postgres, password_hints=()))


def _reuse(name: str, part: Callable[[], Any], inputs: Callable[[], object]) -> Any:
    seen, last = (inputs(), time.monotonic() // REUSE_S), _reusable.get(name)
    found = last[1] if last and last[0] == seen else part()
    _reusable[name] = None if getattr(found, "error", "") else seen, found
    return found


def probe(
    *,
    offline: bool = False,
    light: bool = False,
    limit_s: float = PART_TIMEOUT_S,
    periodic: bool = False,
) -> Report:
    """Return this node's report.

    offline: read the volumes of a stopped node, from a helper container.
    light: skip slow parts such as Pgpool-II, for a verb that clients are waiting for.
    limit_s: the timeout of each part.
    periodic: use the shared session, and results that are still valid.
    """
    # The caller's PGHA_TIMEOUT_SCALE may be smaller than this container's.
    limit_s = max(limit_s, PART_TIMEOUT_S)
    try:
        node = read_node()
        mark = upgrade_mark.mark_for_report(node)
    except VerbError as error:
        return Report(node="", assignment=_assignment_or_unknown(), busy=error.message)
    monitor = None if offline else _monitor_status()
    parts = _parts_to_run(node, monitor, limit_s, offline=offline, light=light, periodic=periodic)
    # If a part of a periodic report hangs, the monitor makes its own.
    found = _run_parts(parts, None if periodic else OFFLINE_TIMEOUT_S if offline else limit_s)
    _replace_late_parts(parts, found, offline=offline)
    report = replace(_report_from_files(node, found, offline=offline), upgrade=mark)
    if not offline:
        report = _with_running_processes(report, node, monitor)
    return report if light else _with_findings(report, node, offline=offline)


def _parts_to_run(
    node: Node,
    monitor: Monitor | None,
    limit_s: float,
    *,
    offline: bool,
    light: bool,
    periodic: bool,
) -> dict[str, Callable[[], Any]]:
    """Return the parts of the report that may hang, by name."""
    parts: dict[str, Callable[[], Any]] = {"disks": lambda: _disk_usage(node, monitor, light)}
    if node.kind == "witness":
        parts["wal"] = lambda: _witness_wal_status(node, offline, light)
    else:
        parts["data"] = _data_directory_status
        parts["log end"] = _wal_end
        parts["postgres"] = lambda: (
            Postgres(running=False, error=data.describe_damage())
            if offline
            else _postgres_status(node, limit_s - PART_TIMEOUT_S + SQL_TIMEOUT_S, light, periodic)
        )
        if not light:
            parts["tablespaces"] = tablespaces.outside_volumes
    if not light:
        parts["door"] = lambda: (
            Door(running=False) if offline else _pgpool_status(limit_s - PART_TIMEOUT_S)
        )
    for name in parts.keys() & _INPUTS if periodic else ():
        parts[name] = partial(_reuse, name, parts[name], partial(_INPUTS[name], node))
    return parts


def _replace_late_parts(parts: Collection[str], found: dict[str, Any], *, offline: bool) -> None:
    """For each part that hung or failed, add to `found` what the process list shows."""
    if "data" in parts and "data" not in found:
        found.setdefault("data error", "reading its data directory timed out")
    late = str(found.get("postgres error") or found.get("wal error") or TIMED_OUT_ERROR)
    if "postgres" in parts and "postgres" not in found:
        alive = data.postmaster_pid() is not None
        found["postgres"] = Postgres(
            alive, in_recovery=_in_recovery_by_file() if alive else None, error=late
        )
    if "wal" in parts and "wal" not in found:
        found["wal"] = Wal(not offline and witness.receiver_pid() is not None, error=late)


def _report_from_files(node: Node, found: Mapping[str, Any], *, offline: bool) -> Report:
    """Return the results of the parts, and what the node's files and its image say."""
    server = found.get("postgres")
    failed_at = server.activity.checksum_failed_at if server and server.activity else None
    return Report(
        node=node.node,
        assignment=_assignment_or_unknown(),
        data=_with_wal_end(found.get("data"), found.get("log end")),
        postgres=server,
        wal=found.get("wal"),
        door=found.get("door"),
        disks=found.get("disks") or (),
        tablespaces_outside=found.get("tablespaces") or (),
        busy=str(found.get("data error", "")),
        checksum_failed_at=checksums.last_failure_time(failed_at),
        wal_holes=wal_holes.recorded(),
        initialising=paths.INITIALISING.exists(),
        rewinding=paths.REWINDING.exists(),
        rewound=_rewind_progress(node),
        restored_to=_restored_to(),
        mirror=follow_server.read_mirror_state(node),
        pause=pause.current(),
        drains=drains.read(),
        update=read_json(paths.UPDATE, UpdateRecord),
        rotations=_unfinished_rotations(node),
        # For a stopped node, this is the helper container's image, whose version says nothing.
        major=upgrade_mark.major_of(paths.DATA) or (0 if offline else data.newest_major()),
        pooler_program=program.read_record() if node.pooler_port else None,
        cluster=node.cluster,
        image=node.image,
        settings=node.settings,
        members=tuple(member.name for member in node.nodes),
        joining=tuple(member.name for member in node.joining),
        quorum_commit=node.quorum_commit,
        auto_failover=node.auto_failover,
        wal_keep_max_bytes=node.wal_wanted_bytes,
        archive_max_bytes=node.archive_max_bytes,
        backup_schedule=node.backup_schedule,
        tls=node.tls,
        trusted_extensions=tuple(_image_file(paths.TRUSTED_EXTENSIONS).split()),
        release=_image_file(paths.RELEASE).strip(),
        # Versions of pgha before 0.7.0 read these instead of the release.
        checkpoints=True,
        checks_contents=True,
        queues_clients=True,
        drills=True,
        knows_maintenance=True,
    )


def _with_running_processes(report: Report, node: Node, monitor: Monitor | None) -> Report:
    """Add what only the node's own container can tell."""
    return replace(
        report,
        main_running=process.main_is_running(),
        agent=agent_status(),
        monitor=monitor,
        busy=report.busy or lock.describe_holder(),
        stalled_s=lock.seconds_without_progress(),
        busy_s=lock.seconds_held(),
        keeper=_keeper_status(),
        backups=retention.read_worker_status() if node.backups else None,
        backups_2=retention.read_worker_status(2) if node.backups_2 else None,
        certificate=None if node.tls == "off" else _certificate_status(),
        packages_date=_packages_date(),
    )


def _with_findings(report: Report, node: Node, *, offline: bool) -> Report:
    """Add what a light report leaves out."""
    server = report.postgres
    roles = (*server.strangers, *server.expired_roles, *server.nologin_roles) if server else ()
    return replace(
        report,
        findings=findings(),
        limits=read_json(paths.LIMITS, ContainerLimits),
        timings=read_json(paths.TIMINGS, Timings),
        server_errors=server_errors.recurring(),
        recovery_advances=bool(server and recovery_progress.is_advancing(server)),
        errors=last_errors.recorded(Path(node.archive) if node.kind == "witness" else None),
        edits=hand_edits.recorded(),
        rejected_logins=rejected_logins.recurring(node, roles),
        health=records.health(report.agent, node.pooler_port) if report.agent else None,
        pooler=pooler.is_running(node) if node.pooler_port and not offline else None,
        proxy_version=_image_file(PROXY_VERSION_FILE),
        programs=None if offline else parse_programs(_image_file(VERSIONS_FILE)),
    )


# What the parts that start a program depend on.
_INPUTS: dict[str, Callable[[Node], object]] = {
    "data": lambda _: (data.postmaster_pid(), file_stamp(paths.DATA / "global/pg_control")),
    "door": lambda _: (
        pgpool_process.main_pid(),
        pgpool_process.is_full(),
        file_stamp(Path(STATUS_FILE)),
    ),
    "wal": lambda node: (
        witness.receiver_pid(),
        [file_stamp(file) for file in (Path(node.archive), *Path(node.archive).glob("*.partial"))],
    ),
}


def _run_parts(parts: dict[str, Callable[[], Any]], limit_s: float | None) -> dict[str, Any]:
    """Run the parts in parallel, and leave out one that hangs; without a limit, in turn."""
    found: dict[str, Any] = {}

    def work(name: str, part: Callable[[], Any]) -> None:
        try:
            found[name] = part()
        except (VerbError, OSError, ValueError, LookupError) as error:
            found[name + " error"] = str(error)

    if limit_s is None:
        for each in parts.items():
            work(*each)
    else:
        for done in [threads.start(partial(work, *each)) for each in parts.items()]:
            done.wait(limit_s)
    return dict(found)


def _assignment_or_unknown() -> Assignment:
    try:
        return read_assignment()
    except VerbError as error:
        return Assignment(role=Role.UNKNOWN, reason=error.message)


def agent_status() -> Agent:
    """Read the agent's state from its file.

    If its process is gone, report it as not running.
    """
    try:
        document = json.loads(paths.AGENT.read_text())
        is_running = process.is_named(document["pid"], "pgha-agent")
        return cast(Agent, from_json(document, Agent)) if is_running else Agent(running=False)
    except (OSError, ValueError, KeyError, TypeError):
        return Agent(running=False)


def agent_pid() -> int | None:
    """Return the PID in the agent's file. That process may have exited."""
    try:
        return int(json.loads(paths.AGENT.read_bytes())["pid"])
    except (OSError, ValueError, KeyError, TypeError):
        return None


def _keeper_status() -> Keeper | None:
    """Read the keeper's status from its file; None unless this node is the primary."""
    if _assignment_or_unknown().role is not Role.PRIMARY:
        return None
    found = read_json(paths.KEEPER, Keeper)
    with contextlib.suppress(OSError):  # The health checker has not set the limit yet.
        if found and (limit := re.search(r"(\d+)MB", paths.WAL_RETENTION_CONF.read_text())):
            return replace(found, keeps_bytes=int(limit[1]) << 20)
    return found


def _certificate_status() -> Certificate | None:
    """Return the certificate status that the agent has recorded."""
    found = read_json(paths.CERTIFICATE_STATUS, Certificate)
    return found and replace(found, expired=0 < found.ends < time.time())


def _monitor_status() -> Monitor | None:
    """Return the status that the monitor has recorded, with its age."""
    try:
        found = parse_json(paths.MONITOR_STATUS.read_text(), Monitor)
        age_s = time.time() - paths.MONITOR_STATUS.stat().st_mtime
    except (OSError, ValueError):
        return None
    return replace(found, age_s=age_s)


def _rewind_progress(node: Node) -> Copy | None:
    """Return pg_rewind's progress, or None until it has begun to copy."""
    try:
        found = parse_copy_progress(paths.REWIND_LOG.read_text(errors="replace"))
    except OSError:
        return None
    return Copy(node.node, *found) if found else None


def _disk_usage(node: Node, monitor: Monitor | None, light: bool) -> tuple[Disk, ...]:
    growth = dict(monitor.growth if monitor else ())
    places = [str(paths.CONFIG), node.archive] + (
        [str(paths.VOLUME)] if node.kind != "witness" else []
    )
    found: list[Disk] = []
    for place in places:
        try:
            disk = free_space.measure(place)
        except OSError:
            continue
        found.append(replace(disk, grows_bytes_s=growth.get(place)))
        used, free = disk.used_bytes or 0, disk.free_bytes
        if not light and (used >= FILLING_SHARE * (used + free) or free < GIB):
            with contextlib.suppress(OSError):  # A failing disk has a problem of its own.
                found[-1] = replace(found[-1], usage=usage(place, node.archive))
    return tuple(found)


def _data_directory_status() -> Data | None:
    """Return the facts from pg_control, and the end of the WAL after a clean shutdown."""
    control = data.read_control(SQL_TIMEOUT_S)
    if control is None:
        return None
    status = Data(
        control.system_identifier, control.state, control.timeline, control.checkpoint_lsn
    )
    if control.clean and data.postmaster_pid() is None:
        try:
            end = wal.end_of_stopped_server(control)
        except (VerbError, OSError):
            return status
        return replace(status, position=end.lsn, timeline=max(end.timeline, 1))
    return status


def _wal_end() -> tuple[int, int] | None:
    """Return the (timeline, LSN) at which a stopped server's WAL ends, even after a crash.

    It shows whether the data is older than other nodes' copies of its WAL. This is a separate part
    of the probe because it has to read WAL files after a crash.
    """
    if data.postmaster_pid() is not None:
        return None
    control = data.read_control(SQL_TIMEOUT_S)
    if control is None:
        return None
    end = wal.end_of_stopped_server(control)
    return end.timeline, end.lsn


def _with_wal_end(data: Data | None, log_end: tuple[int, int] | None) -> Data | None:
    return replace(data, log_end=log_end) if data is not None else None


def _is_impostor(
    node: Node, name: str, role: str | None, address: str | None, slot: str | None
) -> bool:
    """Tell whether a WAL sender's client uses a node's name without being a node.

    synchronous_standby_names matches any client's application_name, regardless of case. A node
    keeps streaming after its role was dropped or renamed, and is then recognized by its address.
    """
    is_node = any(
        (name, slot) == (m.name, m.slot) and (role == node.replication_user or address == m.address)
        for m in node.nodes
    )
    return not is_node and name.lower() in (member.name.lower() for member in node.nodes)


def _parse_wal_senders(
    node: Node, rows: list[list[Any]], lsn: int
) -> tuple[tuple[Follower, ...], tuple[str, ...]]:
    """Split the rows of pg_stat_replication into `Postgres.followers` and `Postgres.impostors`."""
    followers, impostors = [], []
    for name, state, sync, flush, lag_s, replay_s, role, address, slot in rows:
        if not _is_impostor(node, name, role, address, slot):
            followers.append(
                Follower(
                    *(name, state, sync, flush, max(0, lsn - flush)),
                    lag_s=None if lag_s is None else float(lag_s),
                    replay_lag_s=None if replay_s is None else float(replay_s),
                )
            )
        elif sync != "async" and state == "streaming":
            who = f"role {role}" if role else "a dropped role"
            impostors.append(f"{name} ({who}, from {address or 'a local socket'})")
    return tuple(followers), tuple(impostors)


def _postgres_status(node: Node, limit_s: float, light: bool, periodic: bool) -> Postgres:
    if data.postmaster_pid() is None:
        return Postgres(running=False, error=data.describe_damage() or log.exit_reason(0.0))
    if not data.accepts_connections():
        return Postgres(
            running=True,
            in_recovery=_in_recovery_by_file(),
            error=NOT_ACCEPTING_ERROR,
            recovers_at=server.replaying_segment(),
            recovery_mb=sum(process_usage(p).disk_bytes for p in server.disk_workers()) // 1024**2,
        )
    # Check the cluster's own roles and database only on a primary, where they can be repaired.
    needed = "" if data.has_standby_signal() else prerequisites.check_sql(node)
    try:
        if periodic:
            text = needed + _IDENTITY + _QUERY + activity.QUERY
            lines = sql.as_lines(shared_session.ask(node, text, limit_s))
        else:
            queries = needed, "IDENTIFY_SYSTEM;", _QUERY, "" if light else activity.QUERY
            lines = sql.read(node, *filter(None, queries), timeout_s=limit_s, replication=True)
        doing = None if light else activity.parse_activity(lines.pop())
        seen = prerequisites.parse_check(node, lines)
        lines = lines[1:] if needed else lines
        system, found = lines[0].split("|"), json.loads("".join(lines[1:]))
    except SqlFailed as error:
        out = node.postgres_user if error.sqlstate == connection_probe.LOCKED_OUT else ""
        why = f"the cluster's superuser role {out} does not exist or cannot log in" if out else ""
        return Postgres(
            running=True,
            in_recovery=_in_recovery_by_file(),
            error=f"{why}. {error.message}" if why else error.message,
            locked_out=out,
            unreadable=error.sqlstate in sql.FILE_ERRORS and not lost_shared_memory(error.message),
        )
    timeline, identified = int(system[1]), parse_lsn(system[2])
    recovery = bool(found["in_recovery"])
    lsn = max(identified, found["replay"] or 0) if recovery else found["flush"]
    receiver = found["receiver"]
    streams = receiver is not None and receiver[0] == "streaming"
    followers, impostors = _parse_wal_senders(node, found["followers"], lsn)
    return Postgres(
        running=True,
        accepting=True,
        in_recovery=recovery,
        timeline=timeline,
        lsn=lsn,
        replay_lsn=found["replay"] if recovery else None,
        history=wal.read_history(paths.DATA / "pg_wal", timeline),
        quorum=found["quorum"],
        commits_unprotected=node.commit_module and not found["module"],
        followers=followers,
        impostors=impostors,
        slots=tuple(
            Slot(name, active, status, max(0, lsn - restart) if restart is not None else 0)
            for name, active, status, restart in found["slots"]
        ),
        upstream=node.name_of(receiver[1]) if streams else None,
        receives=streams,
        waiting_commits=found["waiting"],
        opened=gate.is_open(),
        faults=seen.faults,
        strangers=seen.strangers,
        expired_roles=seen.expired,
        md5_roles=seen.md5,
        nologin_roles=seen.nologin,
        password_hints=seen.hints,
        activity=doing,
        replay_paused=bool(found["paused"]),
        replay_blocked=bool(found["blocked"]),
        copies=tuple(
            Copy(node.name_of(address), done or 0, total)
            for address, done, total in found["copies"]
        ),
        logical=tuple(found["logical"]),
        subscribed=tuple(
            LogicalSlot(name, failover, invalid, bool(at_risk))
            for name, failover, invalid, at_risk in found["subscribed"]
        ),
        replay_bytes_s=_replay_rate(node, lsn - (found["replay"] or 0)) if recovery else None,
    )


def _replay_rate(node: Node, left_bytes: int) -> float | None:
    """Measure the replay rate briefly, if the backlog is large enough for it to matter."""
    if left_bytes <= SMALL_BACKLOG_BYTES:
        return None
    try:
        return replay.measure_rate(node)
    except SqlFailed:
        return None


def _in_recovery_by_file() -> bool | None:
    """Return True if the files show that the server is a standby; None, as they prove no more."""
    return True if data.has_standby_signal() else None


def _witness_wal_status(node: Node, offline: bool, light: bool) -> Wal:
    running = not offline and witness.receiver_pid() is not None
    return (
        wal_check.unchecked_witness_wal(node, running)
        if light
        else wal_check.check_witness_wal(node, running)
    )


def _pgpool_status(more_s: float) -> Door:
    from pgha.node.pgpool import pgpool

    return pgpool.backends(pgpool.PCP_RETRY_FOR_S + more_s)


def _image_file(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def _packages_date() -> float | None:
    """Return the date of the image's packages, or None if it is unknown.

    The image's creation time would mislead, since Docker's cache can give a new image old packages.
    """
    try:
        return float(paths.PACKAGES_DATE.read_text())
    except (OSError, ValueError):
        return None


def _restored_to() -> str:
    """Return the time of the last transaction that a restore recovered; empty if there is none."""
    try:
        return paths.RESTORED.read_text().strip()
    except OSError:
        return ""
