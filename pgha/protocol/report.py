"""The report that a node returns when probed, as dataclasses that are sent as JSON.

Field names are part of the wire format.
"""

from __future__ import annotations

import json
import types
import typing
from dataclasses import dataclass, field, fields, is_dataclass, replace
from enum import Enum, StrEnum
from functools import cache
from pathlib import Path
from typing import Any, ClassVar, TypeVar, get_args, get_origin, get_type_hints

from pgha.commands.pgpool import Backend
from pgha.protocol.container_limits import ContainerLimits
from pgha.protocol.contents import Findings
from pgha.protocol.disk_space import FULL_BYTES, FULL_INODES, Inodes
from pgha.protocol.evidence import Edit, LastError
from pgha.protocol.updates import UpdateRecord
from pgha.protocol.versions import Program

T = TypeVar("T")


class Role(StrEnum):
    """A node's observed role, which may differ from its configured role.

    PRIMARY: PostgreSQL is running and is not in recovery.
    STANDBY: PostgreSQL is running in recovery.
    WITNESS: the node has no database, and its WAL receiver is running.
    FENCED: PostgreSQL was stopped, and can start only as a standby.
    DOWN: the container, PostgreSQL or the witness's WAL receiver is not running.
    UNKNOWN: the role could not be observed.
    """

    PRIMARY = "primary"
    STANDBY = "standby"
    WITNESS = "witness"
    FENCED = "fenced"
    DOWN = "down"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Assignment:
    """The role that a node was last assigned, stored durably in `state.json`.

    term: the node's current term, which never decreases.
    role: primary, standby, witness or fenced.
    upstream: the node that this node follows, if any.
    doors: Pgpool-II should be running.
    stopped: an operator stopped the services on purpose.
    reason: why the node has this assignment, for messages.
    since: when the assignment was written, as ISO 8601 in UTC.
    voters: on a primary, the nodes that count for its quorum; empty for every node.
    position: the LSN at which the node's WAL ended when it was fenced or voted; None if unknown.
    ended_on: the timeline of `position`.
    voted_for: the node that has this node's vote in `term`.
    led: the last term in which this node was made the primary.
    left_out_by: the primary whose forced promotion excluded this node; "" if it is not excluded. An
        excluded node may be missing commits that this primary acknowledged, so it neither votes nor
        becomes a candidate until it is a voter again.
    left_out_in: the term of that forced promotion.
    """

    term: int = 0
    role: Role = Role.FENCED
    upstream: str | None = None
    doors: bool = False
    stopped: bool = False
    reason: str = ""
    since: str = ""
    voters: tuple[str, ...] = ()
    position: int | None = None
    ended_on: int | None = None
    voted_for: str | None = None
    led: int = 0
    left_out_by: str = ""
    left_out_in: int = 0


@dataclass(frozen=True)
class Data:
    """The state of a node's data directory, according to pg_controldata.

    system_identifier: PostgreSQL's unique identifier of the database cluster.
    state: `in production`, `shut down`, `shut down in recovery`, …
    timeline: the timeline of the latest checkpoint, or of `position` if that is known.
    checkpoint_lsn: the LSN of the latest checkpoint.
    position: the LSN at which the WAL ends after a clean shutdown; otherwise None.
    log_end: the (timeline, LSN) at which the last complete WAL record ends, even after a crash;
        None while PostgreSQL is running.
    """

    system_identifier: str
    state: str
    timeline: int
    checkpoint_lsn: int
    position: int | None = None
    log_end: tuple[int, int] | None = None


@dataclass(frozen=True)
class Follower:
    """One row of the primary's pg_stat_replication.

    name: the follower's application_name, which for a node is its name.
    state: the WAL sender's state, such as `streaming` or `catchup`.
    sync_state: the follower's part in synchronous replication, such as `quorum` or `async`.
    flush_lsn: the LSN up to which the follower has flushed WAL.
    lag_bytes: the primary's LSN minus `flush_lsn`.
    lag_s: how long ago the primary wrote the follower's latest WAL; None if none is in transit.
    replay_lag_s: the same for the WAL that it has replayed; None for a witness or an older image.
    """

    name: str
    state: str
    sync_state: str
    flush_lsn: int
    lag_bytes: int
    lag_s: float | None = None
    replay_lag_s: float | None = None


@dataclass(frozen=True)
class Slot:
    """A physical replication slot.

    name: the slot's name.
    active: a client is connected to the slot.
    wal_status: as in pg_replication_slots: `reserved`, `extended`, `unreserved` or `lost`.
    held_bytes: the size of the WAL that the slot retains.
    """

    name: str
    active: bool
    wal_status: str
    held_bytes: int


@dataclass(frozen=True)
class Copy:
    """The progress of a running copy of a data directory.

    node: the node that receives the copy; None if the receiver is not a node of this cluster.
    done_bytes: the amount copied so far.
    total_bytes: the estimated total; None if there is no estimate.
    """

    node: str | None
    done_bytes: int
    total_bytes: int | None = None


@dataclass(frozen=True)
class LogicalSlot:
    """A logical replication slot on the primary.

    name: the slot's name.
    failover: the slot is meant to survive a failover.
    invalid: PostgreSQL's reason for invalidating the slot; "" if it is valid.
    at_risk: the slot retains nine tenths of the maximum amount of WAL, or more.
    """

    name: str
    failover: bool
    invalid: str = ""
    at_risk: bool = False


@dataclass(frozen=True)
class Waiting:
    """A session that has been blocked, or has had a transaction open, for some time.

    pid: the process ID of the session's backend.
    seconds: the duration of the wait or the transaction.
    behind: the process ID of the session that blocks this one, if any.
    """

    pid: int
    seconds: float
    behind: int | None = None


@dataclass(frozen=True)
class IdleSlot:
    """A replication slot that no client is reading.

    name: the slot's name.
    idle_s: the seconds since the slot was last in use.
    held_bytes: the size of the WAL that the slot retains.
    holds_rows: the slot keeps VACUUM from removing dead rows; None if not reported.
    holds_catalog_rows: the slot does so in the system catalogs; None if not reported.
    """

    name: str
    idle_s: float
    held_bytes: int
    holds_rows: bool | None = None
    holds_catalog_rows: bool | None = None


@dataclass(frozen=True)
class XidHolder:
    """What keeps VACUUM from freezing newer rows.

    kind: `session`, `prepared` or `slot`.
    name: the process ID, the prepared transaction's identifier, or the slot's name.
    database: the database of a prepared transaction.
    age: the age of the transaction ID that is held.
    """

    kind: str
    name: str
    database: str
    age: int


@dataclass(frozen=True)
class Activity:
    """Statistics on a PostgreSQL server's activity, without the text of any query.

    xid_age: the number of transactions since the oldest unfrozen transaction ID.
    oldest_database: the database that has that transaction ID.
    commits: the number of commits since the statistics were reset.
    rollbacks: the number of rollbacks since the statistics were reset.
    deadlocks: the number of deadlocks since the statistics were reset.
    sessions: the number of client sessions in each state.
    max_sessions: the number of connections that are available to clients.
    oldest: the session with the longest open transaction.
    blocked: the number of sessions that are waiting for a lock.
    longest_blocked: the session that has waited longest for a lock.
    idle_slots: the replication slots that no client is reading.
    read_only: the databases whose transactions are read-only by default; "" stands for all.
    checksum_failures: the number of page checksum failures; None if not reported.
    checksum_failed_at: the time of the last checksum failure, in seconds since 1970.
    read_only_in_file: postgresql.auto.conf makes every database read-only.
    free_slots: how many more replication slots can be created; None if not reported.
    free_senders: how many more replication connections are accepted; None if not reported.
    xid_holder: what holds the oldest transaction ID that is still in use.
    databases: each database's OID and name.
    oldest_multixact: the highest multixact ID age, and the database that has it.
    locks: max_locks_per_transaction, and the number of locks that the lock table is sized for.
    """

    xid_age: int
    oldest_database: str
    commits: int
    rollbacks: int
    deadlocks: int
    sessions: tuple[tuple[str, int], ...]
    max_sessions: int
    oldest: Waiting | None = None
    blocked: int = 0
    longest_blocked: Waiting | None = None
    idle_slots: tuple[IdleSlot, ...] = ()
    read_only: tuple[str, ...] = ()
    checksum_failures: int | None = None
    checksum_failed_at: float | None = None
    read_only_in_file: bool = False
    free_slots: int | None = None
    free_senders: int | None = None
    xid_holder: XidHolder | None = None
    databases: tuple[tuple[str, str], ...] = ()
    oldest_multixact: tuple[int, str] | None = None
    locks: tuple[int, int] | None = None

    @property
    def clients(self) -> int:
        return sum(count for _, count in self.sessions)


@dataclass(frozen=True)
class Postgres:
    """The state of a node's PostgreSQL server.

    running: the postmaster process exists.
    accepting: the server accepted the probe's connection and ran its queries.
    in_recovery: the server runs as a standby; None if unknown.
    timeline: the server's current timeline.
    lsn: the end of the WAL on disk. On a primary it is the flushed LSN; on a standby it is the
        greater of the received and flushed LSN and the replayed LSN.
    replay_lsn: the LSN up to which a standby has replayed.
    history: each earlier timeline with the LSN at which it was left, oldest first.
    quorum: the value of synchronous_standby_names.
    followers: the rows of pg_stat_replication.
    slots: the physical replication slots.
    upstream: the node from which the WAL receiver is streaming, if any.
    waiting_commits: the number of commits that are waiting for synchronous replication.
    opened: the gate is open, so clients are admitted.
    error: why the server is not running or could not be queried.
    faults: one sentence for each thing that the cluster needs on the primary and that is missing.
    locked_out: the name of the cluster's superuser if it can no longer log in, which makes every
        verb fail; otherwise "".
    strangers: the first few roles that have a password which Pgpool-II does not know.
    copies: the base backups that are being taken from this server.
    replay_bytes_s: a standby's replay rate; None if too little WAL is left to be worth measuring.
    recovers_at: while the server accepts no connections yet, the LSN at the start of the segment
        that it is replaying.
    logical: on a primary, the logical slots that are meant to survive a failover; on a standby,
        those that it has synchronised and could serve.
    receives: the WAL receiver is streaming, possibly from a server outside the cluster.
    subscribed: all of a primary's logical slots.
    password_hints: on a primary, each of the cluster's own roles with its `scram.hint`.
    activity: the server's statistics; None in a light report, and from an older image.
    replay_paused: WAL replay on this standby is paused.
    unreadable: pgha's own session fails on a damaged file; `error` has the details.
    impostors: a description of each replication client that counts for the quorum, but is not a
        node. `followers` omits these.
    commits_unprotected: the commit module is wanted, but not loaded; None from an older image.
    recovery_mb: while the server accepts no connections yet, the disk I/O of its recovery.
    replay_blocked: WAL replay on this standby waits for a query to end.
    expired_roles: the login roles whose passwords expired most recently.
    md5_roles: the first few login roles with an MD5 password, which no address accepts.
    nologin_roles: the first roles that have a password, but may not log in.
    """

    running: bool
    accepting: bool = False
    in_recovery: bool | None = None
    timeline: int | None = None
    lsn: int | None = None
    replay_lsn: int | None = None
    history: tuple[tuple[int, int], ...] = ()
    quorum: str = ""
    followers: tuple[Follower, ...] = ()
    slots: tuple[Slot, ...] = ()
    upstream: str | None = None
    waiting_commits: int = 0
    opened: bool = False
    error: str = ""
    faults: tuple[str, ...] = ()
    locked_out: str = ""
    strangers: tuple[str, ...] = ()
    copies: tuple[Copy, ...] = ()
    replay_bytes_s: float | None = None
    recovers_at: int | None = None
    logical: tuple[str, ...] = ()
    receives: bool = False
    subscribed: tuple[LogicalSlot, ...] = ()
    password_hints: tuple[tuple[str, str], ...] = ()
    activity: Activity | None = field(default=None, compare=False)
    replay_paused: bool = False
    unreadable: bool = False
    impostors: tuple[str, ...] = ()
    commits_unprotected: bool | None = None
    recovery_mb: int = 0
    replay_blocked: bool = False
    expired_roles: tuple[str, ...] = ()
    md5_roles: tuple[str, ...] = ()
    nologin_roles: tuple[str, ...] = ()


# The error that a part of the probe reports if it timed out.
TIMED_OUT_ERROR = "it did not answer in time"
# The error that the probe reports for a PostgreSQL that is starting or recovering.
NOT_ACCEPTING_ERROR = "it is not accepting connections yet"


class WalFault(StrEnum):
    """The reason why a witness cannot read its WAL.

    FILES: the WAL files are damaged.
    PROGRAM: pg_waldump does not run.
    VERSION: pg_waldump and the WAL have different major versions.
    """

    FILES = "files"
    PROGRAM = "program"
    VERSION = "version"


@dataclass(frozen=True)
class Wal:
    """The state of the witness's WAL.

    running: pg_receivewal is running.
    timeline: the timeline on which the WAL on disk ends.
    lsn: the LSN at which the WAL on disk ends.
    error: why the end of the WAL is unknown.
    unreadable: why some records cannot be read; "" if none was found, or there was no check.
    fault: the WalFault that goes with `unreadable`; "" from older images.
    """

    running: bool
    timeline: int | None = None
    lsn: int | None = None
    error: str = ""
    unreadable: str = ""
    fault: str = ""


# The error code of a verb whose replay has stopped at a hole.
WAL_HOLE = "wal-hole"


@dataclass(frozen=True)
class WalHole:
    """Missing or damaged WAL that keeps a candidate from replaying the rest.

    node: the node whose WAL has the hole.
    timeline: the timeline on which that node's WAL ends.
    at: the LSN up to which the WAL can be replayed.
    end: the LSN at which that node's WAL ends.
    """

    node: str
    timeline: int
    at: int
    end: int


@dataclass(frozen=True)
class Door:
    """The state of Pgpool-II on a node.

    running: Pgpool-II is running.
    backends: the backends, as Pgpool-II lists them.
    error: why Pgpool-II is not running, or did not list its backends.
    version: Pgpool-II's version; "" from images that do not report it.
    full: the connection limit is reached, so new clients have to wait.
    """

    running: bool
    backends: tuple[Backend, ...] = ()
    error: str = ""
    version: str = ""
    full: bool = False

    @property
    def primary(self) -> str | None:
        """The node to which Pgpool-II routes writes; None unless there is exactly one."""
        up = [b.name for b in self.backends if b.role == "primary" and b.status == "up"]
        return up[0] if len(up) == 1 else None

    @property
    def up(self) -> tuple[str, ...]:
        """The names of the backends that are attached."""
        return tuple(b.name for b in self.backends if b.status == "up")


@dataclass(frozen=True)
class PoolerProgram:
    """The PgBouncer build that a pooler runs.

    version: the version of its Debian source package.
    patched: the build includes pgha's patch.
    fixes: the advisories that the build fixes, whatever its version.
    follows_roles: its container routes it by the role feed. In an older image, the agent must.
    """

    version: str
    patched: bool
    fixes: tuple[str, ...] = ()
    follows_roles: bool = False


@dataclass(frozen=True)
class Disk:
    """The file system that holds one of a node's volumes.

    path: the volume's path in the container.
    total_bytes: the size of the file system.
    free_bytes: the space that is available to users other than root.
    used_bytes: the space in use; None from an older image.
    grows_bytes_s: the growth per second over the last few hours; None if the node's monitor has not
        been running that long.
    read_only: the file system is mounted read-only.
    usage: if the disk is filling up, the bytes of each `disk_space.Usage` or database OID.
    inodes: the file system's inodes.
    """

    path: str
    total_bytes: int
    free_bytes: int
    used_bytes: int | None = None
    grows_bytes_s: float | None = None
    read_only: bool = False
    usage: tuple[tuple[str, int], ...] = ()
    inodes: Inodes = field(default_factory=Inodes)

    @property
    def is_full(self) -> bool:
        return self.free_bytes < FULL_BYTES or self.inodes.fewer_than(FULL_INODES)


class Symptom(StrEnum):
    """How a running primary fails its clients."""

    COMMITS = "commits"
    LOGIN = "login"
    BACKEND = "backend"
    FRONTEND = "frontend"

    def describe(self, login_error: str) -> str:
        if self is Symptom.COMMITS:
            return "its commits wait, and the other nodes confirm no WAL"
        if self is Symptom.LOGIN:
            return f"new connections fail ({login_error})"
        return f"no other node can connect to its PostgreSQL on the {self} network"


@dataclass(frozen=True)
class Timings:
    """What commits on a node wait for: medians of the last half minute, in seconds.

    disk_s: a synchronous write to the node's disk.
    quorum_s: on a primary, the wait for the quorum; 0 unless commits wait most of the time.
    waits_for_disk: on a primary, sessions wait for WAL to be written most of the time.
    """

    disk_s: float = 0.0
    quorum_s: float = 0.0
    waits_for_disk: bool = False


@dataclass(frozen=True)
class Agent:
    """The state of a node's agent.

    running: the agent's process is running.
    term: the agent's current term.
    leader: the primary of `term` whose heartbeats the agent receives, if any.
    hears: all nodes whose heartbeats the agent receives.
    new: the agent started less than `ELECTION_TIMEOUT` ago, so `hears` may be incomplete.
    opened: the node serves as the primary and admits clients.
    held: a running operator command has put a hold on the agent.
    why: a sentence on what keeps the node from its intended role; "" if nothing does.
    needs_copy: only a new copy of the data can repair the node.
    disk_hangs: a test write to the data disk is hanging.
    members: the cluster's nodes, as in node.json when the agent started; empty from older images.
    opening: the node is the primary, and will admit clients once a majority has its first commit.
    disk_error: the error with which writes to the data disk are failing; "" if they are not.
    symptom: how this primary has been failing its clients (a `Symptom`); "" if it has not.
    login_error: PostgreSQL's error for a new connection to this primary, if the server is at fault.
    misses: the (node, network) pairs at which connections from here to PostgreSQL keep failing.
    loses: the nodes whose heartbeats keep getting lost, each with the percentage.
    replaced: the last term in which this node was replaced as the primary although it was running,
        and for how many seconds its host had stalled; 0 if it had not.
    refusal: the error with which this standby rejects a login that pgha's access rules admit.
    keys: the IDs of the keys that the agent accepts, beginning with the one with which it signs.
    pgpool_key: the ID of the key of Pgpool-II's passwords.
    """

    running: bool
    term: int = 0
    leader: str | None = None
    hears: tuple[str, ...] = ()
    new: bool = False
    opened: bool = False
    held: bool = False
    why: str = ""
    needs_copy: bool = False
    disk_hangs: bool = False
    members: tuple[str, ...] = ()
    opening: bool = False
    disk_error: str = ""
    symptom: str = ""
    login_error: str = ""
    misses: tuple[tuple[str, str], ...] = ()
    loses: tuple[tuple[str, int], ...] = ()
    replaced: tuple[int, float] | None = None
    refusal: str = ""
    keys: tuple[str, ...] = ()
    pgpool_key: str = ""


@dataclass(frozen=True)
class Keeper:
    """The state of the keeper, which archives a primary's WAL and limits its retention.

    left_out: the number of segments that were not archived in the last hour or more, because too
        many were queued.
    error: why archiving is failing; "" if it works.
    keeps_bytes: the most WAL that is retained for nodes that are down; None if not known yet.
    """

    left_out: int = 0
    error: str = ""
    keeps_bytes: int | None = None


@dataclass(frozen=True)
class Rehearsal:
    """The result of a test restore of a backup.

    at: the time of the test, in seconds since 1970.
    took_s: the duration of the test.
    label: the backup's label.
    error: why the restore failed; "" if it succeeded and every table was read.
    repository_id: changes with the repository's location; "" in older results.
    restored_s: how long it took until the restored server accepted connections.
    newest_commit: the time up to which it has all commits, in seconds since 1970.
    checks: how many of the user's SQL checks were run.
    failed_checks: the name and the reason of each one that failed.
    """

    at: float
    took_s: float
    label: str
    error: str
    repository_id: str = ""
    restored_s: float | None = None
    newest_commit: float | None = None
    checks: int = 0
    failed_checks: tuple[str, ...] = ()


@dataclass(frozen=True)
class BackupRun:
    """A node's current or most recent backup run; on the witness, a test restore.

    asked: the ID of the request that started the run; "" for a scheduled run.
    running: the run is in progress.
    label: the backup's label, once it is complete.
    error: why the run produced no backup.
    done_bytes: the amount processed so far.
    total_bytes: the total amount; None if not known yet.
    ended_at: when the run ended, in seconds since 1970; None if unknown.
    cancelled: the run was cancelled.
    """

    asked: str
    running: bool
    label: str = ""
    error: str = ""
    done_bytes: int = 0
    total_bytes: int | None = None
    ended_at: float | None = None
    cancelled: bool = False


@dataclass(frozen=True)
class LoweredRetention:
    """A configured retention that keeps less than the one in effect.

    confirmed: the retention in effect, as variables; "" if it is unknown, and so keeps all.
    configured: the lower retention.
    left_s: the time until that takes effect.
    """

    confirmed: str
    configured: str
    left_s: float


@dataclass(frozen=True)
class Backups:
    """The state of the backup repository, as this node's backup worker last observed it.

    Times are in seconds since 1970.

    checked_at: the time of the last check; None if there has been none.
    ships: this node uploads WAL to the repository.
    error: why uploads are failing, or why the repository cannot be used.
    gaps: the number of segments that are missing in the middle of the WAL.
    waiting: the number of completed segments that are not uploaded yet.
    keeps_from: the LSN at which the first of those segments begins.
    shipped_to: when the last uploaded segment was completed.
    restores_from: the start of the range in which any second can be restored.
    newest: when the last backup ended.
    run: the last backup run on this node.
    rehearsal: the last test restore on this node.
    life: the backup history (stanza) that this node's WAL goes to; "" if not known yet; None from
        an image that predates backup histories.
    bad_pages: the last backup found pages with a wrong checksum.
    lost_at: the end time of the newest backup that has missing files.
    repository: 1 for BACKUP_REPO, 2 for BACKUP_2_REPO.
    starts_at_restore: `restores_from` is the time of a restore, because a node reads only its own
        backup history and its ancestors. Earlier times may be restorable from another one.
    future_at: the end of a backup that is dated in the future, which `newest` ignores.
    duplicates: the other backup histories of this cluster whose nodes are running too.
    lowered: the configured retention, if it is not in effect yet.
    is_directory: the repository is a directory on the hosts.
    """

    checked_at: float | None = None
    ships: bool = False
    error: str = ""
    gaps: int = 0
    waiting: int = 0
    keeps_from: int | None = None
    shipped_to: float | None = None
    restores_from: float | None = None
    newest: float | None = None
    run: BackupRun | None = None
    rehearsal: Rehearsal | None = None
    life: str | None = None
    bad_pages: bool = False
    lost_at: float | None = None
    repository: int = 1
    starts_at_restore: bool = False
    future_at: float | None = None
    duplicates: tuple[str, ...] = ()
    lowered: LoweredRetention | None = None
    is_directory: bool = False


@dataclass(frozen=True)
class Certificate:
    """The TLS certificate that a node presents to clients.

    ends: the expiry time, in seconds since 1970.
    names: the host names and IP addresses for which the certificate is valid.
    former: the expiry time of the previous certificate, which Pgpool-II may still be using; None if
        there was none.
    error: why renewal is failing; "" if it works.
    issuer: the CA certificate that expires at `ends`; "" if the node's own expires first.
    supplied: the certificate comes from TLS_FILES.
    expired: the certificate has expired, according to the node's clock.
    """

    ends: float
    names: tuple[str, ...] = ()
    former: float | None = None
    error: str = ""
    issuer: str = ""
    supplied: bool = False
    expired: bool = False


@dataclass(frozen=True)
class Mirror:
    """The state of a node that is a standby of a source server outside the cluster.

    server: the source server's host and port.
    left: the node has stopped receiving the source server's WAL.
    copy: the progress of the initial copy, while it runs.
    """

    server: str
    left: bool = False
    copy: Copy | None = None


@dataclass(frozen=True)
class Monitor:
    """The state of a node's monitor process.

    error: why alerts are not being delivered; "" if they are.
    growth: each disk's path, with its growth in bytes per second.
    heartbeat_error: why requests to HEARTBEAT_URL are failing; "" if they are not.
    age_s: the seconds since the monitor's last check.
    balancers: the addresses that keep polling /primary; None if not known yet.
    gateway: the source address of clients that connect from the node's own host.
    """

    error: str = ""
    growth: tuple[tuple[str, float], ...] = ()
    heartbeat_error: str = ""
    age_s: float = field(default=0.0, compare=False)
    balancers: tuple[str, ...] | None = None
    gateway: str = ""


# A health check that has had no result for this long counts as failed.
STALE_CHECK_S = 90.0
# Correct clocks differ by less than this, so a time further ahead comes from a wrong one.
CLOCK_SKEW_S = 300.0


@dataclass(frozen=True)
class Endpoint:
    """The result of the last test query through a proxy (Pgpool-II or the pooler).

    name: the proxy, PGPOOL or POOLER.
    result: OK, FULL, TIMEOUT or ERROR; PRIMARY_SLOW if a direct connection timed out too; UNTESTED
        if PostgreSQL refuses the probe's login.
    error: the error message, if any; DATABASE_LOCKED if a lock is the cause of PRIMARY_SLOW.
    generation: identifies the primary and the proxy process that were tested.
    """

    PGPOOL: ClassVar = "pgpool"
    POOLER: ClassVar = "pooler"
    OK: ClassVar = "ok"
    FULL: ClassVar = "full"
    UNTESTED: ClassVar = "untested"
    TIMEOUT: ClassVar = "timeout"
    ERROR: ClassVar = "error"
    PRIMARY_SLOW: ClassVar = "primary-slow"
    DATABASE_LOCKED: ClassVar = "a lock blocks logins to the database postgres"

    name: str
    result: str
    error: str = ""
    generation: str = ""

    @property
    def is_failing(self) -> bool:
        return self.result in (self.TIMEOUT, self.ERROR, self.PRIMARY_SLOW)


@dataclass(frozen=True)
class Incident:
    """A crash, hang or manual promotion of a process in the last ten minutes.

    program: the affected program, such as `postgres` or `pgpool`.
    kind: CRASHED; RESTARTED or RESUMED after a hang; or PROMOTED outside pgha.
    """

    CRASHED: ClassVar = "crashed"
    RESTARTED: ClassVar = "restarted"
    RESUMED: ClassVar = "resumed"
    PROMOTED: ClassVar = "promoted"

    program: str
    kind: str


@dataclass(frozen=True)
class Health:
    """The latest results of a node's health checker.

    age_s: the age of the results, in seconds.
    endpoints: the result of the last probe through each proxy.
    incidents: the incidents of the last ten minutes.
    """

    age_s: float = field(compare=False)
    endpoints: tuple[Endpoint, ...] = ()
    incidents: tuple[Incident, ...] = ()

    def passes(self, name: str) -> bool:
        """Tell whether the results are recent and the proxy `name` is not failing."""
        failing = any(each.name == name and each.is_failing for each in self.endpoints)
        return self.age_s <= STALE_CHECK_S and not failing


@dataclass(frozen=True)
class Pause:
    """A pause of automatic failover.

    until: the end of the pause, in seconds since 1970 by the node's clock.
    by: the operator who started the pause.
    reason: the reason that the operator gave, if any.
    since: the start of the pause.
    """

    until: float
    by: str
    reason: str = ""
    since: float = 0.0


@dataclass(frozen=True)
class Drain:
    """The record of a node that was taken out of service on purpose.

    node: the drained node's name.
    by: the operator who drained the node.
    reason: the reason that the operator gave, if any.
    since: the start of the drain, in seconds since 1970 by the operator's clock.
    """

    node: str
    by: str
    reason: str
    since: float


@dataclass(frozen=True)
class Drains:
    """The cluster's list of drained nodes.

    serial: the list's version. If the nodes' lists differ, the highest serial wins.
    nodes: the drained nodes.
    reboots: the nodes that `reboot` still has to reboot, each with its host's boot ID at the start
        of the command.
    """

    serial: int = 0
    nodes: tuple[Drain, ...] = ()
    reboots: tuple[tuple[str, str], ...] = ()


class Phase(StrEnum):
    """The phase of a major upgrade on one node.

    An upgrade goes through the first four phases in order. A rollback can start from any of them.

    STOPPED: the node is stopped for the upgrade.
    SWITCHED: the node's old data is being moved aside, or has been.
    OPEN: the node takes part in the cluster with the new version.
    DONE: the upgrade is complete.
    BACK: the node is rolling back.
    RETURNED: the node has its old version back.
    """

    STOPPED = "stopped"
    SWITCHED = "switched"
    OPEN = "open"
    DONE = "done"
    BACK = "back"
    RETURNED = "returned"


@dataclass(frozen=True)
class Upgrade:
    """The mark that records a major upgrade on one node.

    stamp: identifies the upgrade, and names the old data in `aside/`.
    old: the major version before the upgrade.
    new: the major version after the upgrade.
    primary: the primary when the upgrade began.
    term: the term when the upgrade began.
    shared: the nodes whose old and new data share files; empty for an upgrade by dump.
    stanza: the backup history (life) that the upgrade ends.
    phase: this node's progress.
    opened: clients may have written to the new version.
    image: the name of the old image.
    back_stamp: names the new data in `aside/` after a rollback.
    left: the backup history that a rollback ends.
    served: the archive may contain WAL of the new version.
    spoiled: the new version has run on the old data's files.
    kept: this node could continue with its old data. Set only in a report.
    """

    stamp: str
    old: int
    new: int
    primary: str
    term: int
    shared: tuple[str, ...] = ()
    stanza: str = ""
    phase: Phase = Phase.STOPPED
    opened: bool = False
    image: str = ""
    back_stamp: str = ""
    left: str = ""
    served: bool = False
    spoiled: bool = False
    kept: bool = False

    @property
    def holds_back(self) -> bool:
        """True if the upgrade keeps the node out of elections and keeps its gate closed."""
        return self.phase not in (Phase.OPEN, Phase.DONE)


@dataclass(frozen=True)
class RejectedClient:
    """A client whose login was rejected.

    address: "" if its proxy has not told it.
    container: its container's name at that time; "" if unknown.
    proxy_host: the host of the proxy through which it came; "" if it used none.
    """

    address: str = ""
    container: str = ""
    proxy_host: str = ""


@dataclass(frozen=True)
class RejectedLogin:
    """Logins that a server rejects.

    role: "" if the server does not log it.
    reason: `password`, `tls`, `allow` or `database`; for any other, PostgreSQL's message.
    address: that of a recent client; "" if the server does not log it.
    clients: the recent clients, traced through the proxies; empty from an older image.
    """

    role: str
    reason: str
    address: str = ""
    clients: tuple[RejectedClient, ...] = ()


@dataclass(frozen=True)
class Report:
    """The result of one probe of a node.

    None means that a value was not observed; it never stands for zero. A light report omits the
    slower checks.

    node: the node's name.
    assignment: the role that the node was last assigned.
    main_running: the container's main process is running.
    data: the state of the data directory.
    postgres: the state of PostgreSQL; None on a witness.
    wal: the state of the witness's WAL; None on a data node.
    door: the state of Pgpool-II.
    agent: the state of the node's agent.
    disks: the file systems of the node's volumes.
    image: the name of the image in the node's configuration.
    busy: the verb that is running on the node, or why its files could not be read; otherwise "".
    members: all nodes of the cluster that `init` created, including this one.
    initialising: `init` has not finished, so the agent takes no part in the cluster yet.
    rewinding: a rewind was started and has not finished. The data is then a mix of two nodes' data,
        and the node cannot vote.
    tablespaces_outside: the paths of tablespaces that are on no volume, and so would be lost with
        the container.
    keeper: the state of the WAL keeper; None unless the node is the primary.
    wal_keep_max_bytes: the limit on retained WAL; 0 for as much as fits on the disk; None from an
        older image.
    archive_max_bytes: the limit on the WAL archive's size; None from an older image.
    settings: the fingerprint of the settings that the node was created with; "" if not reported.
    quorum_commit: commits wait for a majority while this node is the primary; None from an older
        image.
    joining: the new nodes for which this node retains WAL, although they are not voters yet.
    rewound: the progress of pg_rewind on this node, while it runs.
    backups: the state of the backup repository; None without a repository.
    restored_to: the time of the last transaction of the restore that the node's data came from; ""
        if the data was not restored.
    certificate: the node's TLS certificate; None without TLS.
    pooler: the node's PgBouncer responds; None if there is no pooler or the check timed out.
    mirror: the source server that the node follows; None except during `init --from --follow`.
    checkpoints: the image has the verb `checkpoint`, and can fence without a checkpoint.
    tls: the value of TLS in the env file; "" from an older image.
    cluster: the COMPOSE_PROJECT_NAME that the node was created with; "" from an older image.
    monitor: the state of the node's monitor; None if it has none.
    backup_schedule: the value of BACKUP_SCHEDULE.
    pause: the pause of automatic failover; None if none is in effect.
    drains: this node's copy of the list of drained nodes.
    knows_maintenance: the image supports `pause`, `drain`, PREFER and NEVER_PRIMARY.
    major: the PostgreSQL major version of the data, or else of the image; 0 if unknown or from an
        older image.
    upgrade: the node's mark of a major upgrade, if any.
    auto_failover: the value of AUTO_FAILOVER. Always true from an older image.
    pooler_program: the pooler's PgBouncer build; None without a pooler, or from an older image.
    packages_date: when the image's packages were downloaded, in seconds since 1970; None from an
        older image.
    health: the health checker's results; None in a light report, and from an older image.
    checksum_failed_at: when a corrupt page was last found in the current data, in seconds since
        1970.
    backups_2: the same as `backups`, for the second repository.
    checks_contents: the image has the verbs `replay` and `check_files`.
    drills: the image has the verbs and programs that `drill` needs.
    queues_clients: the image's verb `close` can keep Pgpool-II's port open.
    findings: the problems found inside the databases; None in a light report, and from an older
        image.
    limits: the container's resource limits; None in a light report, and from an older image.
    timings: how long writes take; None from an older image.
    server_errors: the errors of resources and background work that PostgreSQL keeps logging.
    programs: the versions of the image's programs; None in a light report, and from an older image.
    rejected_logins: the applications' logins that this node's servers keep rejecting.
    trusted_extensions: the extensions of EXTENSIONS that a database's owner may create.
    wal_holes: the holes that this node has found as a candidate, since it last followed or led.
    stalled_s: for how long the verb in `busy` has made no progress; None if no verb is running, and
        from an older image.
    release: the version of pgha in the image; "" before 0.7.0. Ask `protocol/old_images.py` what
        an image can do.
    busy_s: for how long the verb in `busy` has been running; None as for `stalled_s`.
    recovery_advances: PostgreSQL is working through WAL, and cannot serve or stream until it is
        done. Always false in a light report.
    errors: the last error of each process; empty in a light report.
    edits: the changes to the configuration files that pgha did not make; empty in a light report.
    update: this node's copy of the record of updates; None if it has none.
    proxy_version: the version of the proxy in the image; "" from an older image.
    rotations: those that are unfinished here: `rotation.SECRETS`, `rotation.AUTHORITY`.
    """

    node: str
    assignment: Assignment
    main_running: bool = False
    data: Data | None = None
    postgres: Postgres | None = None
    wal: Wal | None = None
    door: Door | None = None
    agent: Agent | None = None
    disks: tuple[Disk, ...] = ()
    image: str = ""
    busy: str = ""
    members: tuple[str, ...] = ()
    initialising: bool = False
    rewinding: bool = False
    tablespaces_outside: tuple[str, ...] = ()
    keeper: Keeper | None = None
    wal_keep_max_bytes: int | None = None
    archive_max_bytes: int | None = None
    settings: str = ""
    quorum_commit: bool | None = None
    joining: tuple[str, ...] = ()
    rewound: Copy | None = None
    backups: Backups | None = None
    restored_to: str = ""
    certificate: Certificate | None = None
    pooler: bool | None = None
    mirror: Mirror | None = None
    checkpoints: bool = False
    tls: str = ""
    cluster: str = ""
    monitor: Monitor | None = None
    backup_schedule: str = ""
    pause: Pause | None = None
    drains: Drains = Drains()
    knows_maintenance: bool = False
    major: int = 0
    upgrade: Upgrade | None = None
    auto_failover: bool = True
    pooler_program: PoolerProgram | None = None
    packages_date: float | None = None
    health: Health | None = None
    checksum_failed_at: float | None = None
    checks_contents: bool = False
    queues_clients: bool = False
    findings: Findings | None = None
    limits: ContainerLimits | None = None
    backups_2: Backups | None = None
    timings: Timings | None = None
    server_errors: tuple[str, ...] = ()
    programs: tuple[Program, ...] | None = None
    trusted_extensions: tuple[str, ...] = ()
    rejected_logins: tuple[RejectedLogin, ...] = ()
    drills: bool = False
    wal_holes: tuple[WalHole, ...] = ()
    stalled_s: float | None = field(default=None, compare=False)
    release: str = ""
    busy_s: float | None = field(default=None, compare=False)
    recovery_advances: bool = False
    errors: tuple[LastError, ...] = ()
    edits: tuple[Edit, ...] = ()
    update: UpdateRecord | None = None
    proxy_version: str = ""
    rotations: tuple[str, ...] = ()

    def for_repository(self, number: int) -> Report:
        """Return the report with that repository in `backups`, and the other in `backups_2`."""
        found = {each.repository: each for each in (self.backups, self.backups_2) if each}
        return replace(self, backups=found.get(number), backups_2=found.get(3 - number))


def to_json(value: Any) -> Any:
    """Convert a dataclass to plain values for `json.dumps`.

    LSNs stay integers.
    """
    if is_dataclass(value):
        return {f.name: to_json(getattr(value, f.name)) for f in fields(value)}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, tuple):
        return [to_json(v) for v in value]
    return value


def from_json(document: Any, kind: Any = Report) -> Any:
    """Convert the output of `to_json` back to the dataclass `kind`.

    Unknown fields are ignored, so that an older pgha can read a newer node's report. Raises
    ValueError for any other mismatch.
    """
    try:
        return _decode_value(document, kind)
    except (TypeError, KeyError, AttributeError) as error:
        raise ValueError(f"not a report: {error}") from error


def parse_json(text: str | bytes, kind: type[T]) -> T:
    """Parse JSON text into the dataclass `kind`.

    Raises ValueError if the text is invalid.
    """
    return typing.cast(T, from_json(json.loads(text), kind))


def read_json(file: Path, kind: type[T]) -> T | None:
    """Read a JSON file into the dataclass `kind`; None if it is missing, unreadable or invalid."""
    try:
        return parse_json(file.read_bytes(), kind)
    except (OSError, ValueError):
        return None


@cache
def _cached_type_hints(kind: Any) -> dict[str, Any]:
    return get_type_hints(kind)


def _decode_value(value: Any, kind: Any) -> Any:
    origin = get_origin(kind)
    if origin in (types.UnionType, typing.Union):
        if value is None:
            return None
        return _decode_value(value, next(a for a in get_args(kind) if a is not type(None)))
    if origin is tuple:
        inner = get_args(kind)
        if inner[-1] is Ellipsis:
            return tuple(_decode_value(v, inner[0]) for v in value)
        return tuple(_decode_value(v, k) for v, k in zip(value, inner, strict=True))
    if is_dataclass(kind):
        hints, make = _cached_type_hints(typing.cast(Any, kind)), typing.cast(Any, kind)
        names = (f.name for f in fields(kind) if f.name in value)
        return make(**{name: _decode_value(value[name], hints[name]) for name in names})
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind(value)
    if kind is float and type(value) is int:
        return float(value)
    if isinstance(value, kind) and not (kind is int and isinstance(value, bool)):
        return value
    raise TypeError(f"expected type {kind.__name__}, got {value!r}")
