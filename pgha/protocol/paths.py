"""The paths of files and directories in a node's container (see docs/internals/node.md)."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

# When the image's packages were downloaded, in seconds since 1970.
PACKAGES_DATE = Path("/etc/pgha-packages-date")
# The extensions that the build has marked as trusted, if any.
TRUSTED_EXTENSIONS = Path("/etc/pgha-trusted-extensions")
CONFIG = Path("/etc/pgpool2/pgha")
NODE = CONFIG / "node.json"
STATE = CONFIG / "state.json"
# Exists from the first file of `init` to its last step. `survey.MARKER` is the same file, as seen
# from the host.
INITIALISING = CONFIG / "initialising"
# Exists from the first copy of `init --from --follow` to the last step of `--take-over`.
MIRROR = CONFIG / "mirror.json"
# Exists from `inv pause` to `inv resume`, and records when the pause expires.
PAUSE = CONFIG / "pause.json"
# The drained nodes, and the hosts that `inv reboot` still has to reboot.
DRAINS = CONFIG / "drains.json"
UPDATE = CONFIG / "update.json"
# This node's progress in a major upgrade. The file is kept afterwards for `inv upgrade --back`.
UPGRADE = CONFIG / "upgrade.json"
# The passwords that Pgpool-II had when the major upgrade began.
UPGRADE_PASSWORDS = CONFIG / "upgrade.passwords"
JOURNAL = CONFIG / "journal.jsonl"
# The time and the name of each restore point that `Cluster.restore_point` has created.
RESTORE_POINTS = CONFIG / "restore-points"
POSTGRESQL_CONF = CONFIG / "postgresql.conf"
# The PostgreSQL settings that the user has chosen; postgresql.conf includes this file.
SETTINGS_CONF = CONFIG / "settings.conf"
ROLE_CONF = CONFIG / "role.conf"
# The WAL retention limit for nodes that are down, based on free disk space; role.conf includes this
# file.
WAL_RETENTION_CONF = CONFIG / "kept.conf"
# The followers that logical subscribers wait for; role.conf includes this file if wal_level is
# logical.
AWAITED_CONF = CONFIG / "awaited.conf"
# The sequence number of the last change to the roles that Pgpool-II knows.
PGPOOL_ROLES_SERIAL = CONFIG / "door-roles"
PGPASS = CONFIG / "pgpass"
# Exists while a change of the cluster's own passwords has begun but not finished.
PASSWORDS_BEGUN = CONFIG / "passwords-begun"
# The key with which this node signs, and the others that it accepts while that key changes.
AGENT_KEY, ACCEPTED_KEYS = CONFIG / "agent.key", CONFIG / "agent.accepted"
# Makes the agent restart Pgpool-II with this key.
NEXT_PGPOOL_KEY = CONFIG / "pgpoolkey.next"
ROTATION = CONFIG / "rotation.json"
# Exists from the first step of `rotate` until the secrets in it have been rejected.
OLD_SECRETS = Path("/etc/ssh/pgha/old-secrets.json")
# The key of the new CA, between `rotate --ca` and its `--finish`; otherwise empty or missing.
NEXT_AUTHORITY_KEY = CONFIG / "ca.next.key"
# The cluster's CA, and this node's certificate with its key. They exist only with TLS.
AUTHORITY, AUTHORITY_KEY = CONFIG / "ca.crt", CONFIG / "ca.key"
CERTIFICATE = CONFIG / "node.pem"
# The directory that this node shares with its pooler, which runs in a separate container.
POOLER = CONFIG / "pooler"
POOLER_USERS = POOLER / "users.txt"
# PgBouncer's console user, and the address of the DNS server that the pooler's container runs for
# PgBouncer.
POOLER_ADMIN, POOLER_RESOLVER = "pgbouncer", ("127.0.0.1", 5353)
# pg_hba.conf includes the gate file. If that is empty, PostgreSQL admits no clients. If the gate is
# open, the file includes the rules for clients.
GATE = CONFIG / "gate_hba.conf"
CLIENTS_HBA = CONFIG / "clients_hba.conf"
HBA, IDENT = CONFIG / "pg_hba.conf", CONFIG / "pg_ident.conf"
PGPOOL_CONF, POOL_HBA = CONFIG.parent / "pgpool.conf", CONFIG.parent / "pool_hba.conf"
POOLER_CONFIG = (POOLER / "pgbouncer.ini", POOLER / "hba.conf")
PROXY_CONFIG = (PGPOOL_CONF, POOL_HBA, *POOLER_CONFIG)
# The files that people edit by hand, each with a copy of what pgha has last written to it.
APPLIED = CONFIG / "applied"
AS_APPLIED = {
    file: APPLIED / file.name
    for file in (
        *(POSTGRESQL_CONF, SETTINGS_CONF, HBA, CLIENTS_HBA, IDENT),
        *PROXY_CONFIG,
    )
}

# The monitor's configuration with its secrets, and the alerts that it has created and sent.
MONITOR, MESSAGES = CONFIG / "monitor.json", CONFIG / "messages.json"

# pgBackRest's configuration, which exists only if BACKUP_REPO is set.
BACKUP_CONF = CONFIG / "pgbackrest.conf"
# The variables of the env file, without secrets, from which `recover-env` rebuilds it.
VARIABLES = CONFIG / "variables.json"
# The key with which pgBackRest logs in to an SFTP server.
BACKUP_LOGIN = CONFIG / "backup_login"
# The time of the last transaction in data that was restored from a backup.
RESTORED = CONFIG / "restored"
# The arguments of the `setup --to` that created the cluster.
RESTORE_REQUEST = CONFIG / "restored.request"
# Messages for the operator about the last restore, one sentence per line.
RESTORE_NOTES = CONFIG / "restored.notes"
# PostgreSQL's log of a restore or rehearsal that is running or has failed.
RESTORE_LOG, REHEARSAL_LOG = CONFIG / "restore.log", CONFIG / "rehearsal.log"
# A copy of the current timeline's history file.
HISTORY_COPY = CONFIG / "history-copy"
# The result of the last test restore.
REHEARSAL_RESULT = CONFIG / "rehearsed.json"
# When a page of the current data last failed its checksum, and when all pages last passed.
CHECKSUM_FAILED, CHECKSUM_VERIFIED = CONFIG / "checksum-failed", CONFIG / "checksum-verified"
# The files that were found missing from the current data.
MISSING_FILES = CONFIG / "missing-files.json"
# A second copy of the configuration and keys, in a volume that belongs to root.
CONFIG_COPY = Path("/etc/ssh/pgha/config-copy.json")

VOLUME = Path("/var/lib/pgha/volume")
DATA = VOLUME / "pgdata"
POSTMASTER_PID = DATA / "postmaster.pid"
# The file of pg_subscription, until a VACUUM FULL gives it another number.
SUBSCRIPTION_CATALOG = DATA / "global/6100"
INCOMING_DATA = VOLUME / "pgdata.incoming"
# The directory in which a restore stages its data. The restore's helper container mounts it as
# VOLUME.
RESTORING = VOLUME / "restoring"
# An upgrade's working directory: the old version's programs, the new data, and the rehearsal's
# result.
UPGRADE_WORK = VOLUME / "upgrading"
UPGRADE_PROGRAMS, UPGRADE_NEXT = UPGRADE_WORK / "programs", UPGRADE_WORK / "next"
UPGRADE_REHEARSED = UPGRADE_WORK / "rehearsed.json"
# Exists while pg_rewind changes the data directory. PostgreSQL must not start while it exists.
REWINDING = VOLUME / "rewinding"
# The node's previous pg_wal, kept while a rewind is running.
REWOUND_WAL = VOLUME / "pgdata.wal"
# The file that the agent writes to test whether the disk accepts writes.
DISK_CHECK = VOLUME / "disk-check"

# The directory that BACKUP_REPO names.
BACKUPS = Path("/var/lib/pgha/backups")

RUN = Path("/run/pgha")
LOCK = RUN / "verb.lock"
# Not in RUN, whose watchers most kernels would wake for each line that is written to this FIFO.
LOG = Path("/run/pgha-log")
# The log's last FATAL and PANIC lines, and the most recently started postmaster. They are kept in
# memory, so that a full or stalled disk neither loses them nor blocks the log.
FATAL_LINES, LAST_POSTMASTER = Path("/dev/shm/pgha-fatal"), Path("/dev/shm/pgha-postmaster")
PROBES, FINDINGS = Path("/dev/shm/pgha-probes"), Path("/dev/shm/pgha-findings")
TIMINGS, SERVER_ERRORS = Path("/dev/shm/pgha-timings"), Path("/dev/shm/pgha-errors")
# The node's latest periodic report, which the monitor uses instead of querying PostgreSQL again.
REPORT = Path("/dev/shm/pgha-report")
# The files of recent restarts and crashes, by the process that records them.
INCIDENTS = {
    **{
        name: Path(f"/dev/shm/pgha-incidents-{name}") for name in ("main", "health", "log", "agent")
    },
    **{name: POOLER / f"incidents-{name}.json" for name in ("pooler", "stand-in")},
}
# The logins that keep being rejected, by the container that records them.
REJECTED_LOGINS = {"node": Path("/dev/shm/pgha-rejected"), "pooler": POOLER / "rejected.json"}
# The clients of those logins.
REJECTED_CLIENTS = Path("/dev/shm/pgha-rejected-clients")
# The last error of each process, by the process that records it.
LAST_ERRORS = {
    **{name: Path(f"/dev/shm/pgha-last-{name}") for name in ("log", "verbs")},
    "pooler": POOLER / "last-error.json",
}
# The last sample of the processes that recover PostgreSQL.
RECOVERY_SAMPLE = Path("/dev/shm/pgha-recovery")
# The edits by hand that the health checker has found.
EDITS = Path("/dev/shm/pgha-edits")
# The role and the database of the last login that pg_hba.conf has rejected.
REFUSED_LOGIN = Path("/dev/shm/pgha-refused")
# The resource limits that the Docker engine has given this container.
LIMITS = RUN / "limits.json"
MAIN_PID = RUN / "main.pid"
VARIABLES_AT_START = RUN / "variables.json"
STATE_LOCK = RUN / "state.lock"
HOLD = RUN / "hold.lock"
# In memory, because a slow disk must not delay a renewal.
LEASE = Path("/dev/shm/pgha-lease")
# The node that a drill is breaking, and until when.
DRILL = Path("/dev/shm/pgha-drill")
# Exists while a command has stopped services only in order to restart them.
RESTARTING = RUN / "restarting"
PGPOOL_LOCK = RUN / "door.lock"
SHIPPING_LOCK, REHEARSAL_LOCK = RUN / "shipping.lock", RUN / "rehearsal.lock"
# The state of a migration by logical replication, and the database that is being copied.
MOVE_STATUS, COPY_PROGRESS = Path("/dev/shm/pgha-move"), Path("/dev/shm/pgha-copy")
# The lock and the temporary files of `init --from`.
COPY_LOCK, COPY_SCRATCH = RUN / "take.lock", VOLUME / "pgha_copy"
MISSING_FILES_LOCK = RUN / "missing-files.lock"
# Sets temp_file_limit according to the data disk's size; postgresql.conf includes this file.
TEMP_FILES_CONF = RUN / "temp-files.conf"
# The settings for a primary that has subscriptions; postgresql.conf includes this file.
SUBSCRIBER_CONF = RUN / "subscriber.conf"
# The settings that depend on this container's image; role.conf includes this file.
STARTUP_CONF = Path("/dev/shm/pgha-startup.conf")
# The version of pgha that built the image.
RELEASE = Path("/etc/pgha-release")
COMMIT_MODULE = Path("/usr/lib/pgha_commit/pgha_commit.so")
AGENT = RUN / "agent.json"
# The holes that a candidate has found in the WAL that it must replay.
WAL_HOLES = RUN / "wal-holes.json"
# Has a file for each segment that `archive_command` no longer needs to copy. postgresql.conf refers
# to this directory.
ARCHIVED = RUN / "archived"
# The status that the WAL keeper reports.
KEEPER = RUN / "keeper.json"
# The status that the monitor reports, including the disks' growth.
MONITOR_STATUS = RUN / "monitor.json"
# Exists while the monitor finds this standby too far behind to serve reads.
LAGGING = RUN / "lagging"
# The hosts whose proxies are in contact with the agent, and those that have ever been.
PROXIES, WATCHED_PROXIES = RUN / "proxies", CONFIG / "watched-proxies"
# The expiry time and names that the agent has read from this node's certificate.
CERTIFICATE_STATUS = RUN / "certificate.json"
# The output of pg_rewind, while it runs.
REWIND_LOG = RUN / "rewind.log"
# The backup worker's status, the requests to the worker, and pgBackRest's own locks.
BACKUP = RUN / "backup.json"
BACKUP_WANTED = RUN / "backup.wanted"
BACKUP_CANCELLED = RUN / "backup.cancelled"
# Signals that another process has changed the repository, so that the worker checks it again.
BACKUP_CHANGED = RUN / "backup.changed"
BACKUP_LOCKS = RUN / "backup-locks"
# The Unix socket on which the agent serves `probe`.
PROBE_SOCKET = RUN / "agent.sock"
RECEIVER_PID = RUN / "pg_receivewal.pid"
SOCKETS = Path("/var/run/postgresql")
# The content of INITIALISING during `init -f`.
FORCED = "forced\n"


class RepositoryFiles(NamedTuple):
    """The paths that belong to one backup repository. Two repositories share none of them.

    number: 1 for BACKUP_REPO, 2 for BACKUP_2_REPO.
    """

    number: int
    conf: Path = BACKUP_CONF
    login: Path = BACKUP_LOGIN
    mount: Path = BACKUPS
    status: Path = BACKUP
    wanted: Path = BACKUP_WANTED
    cancelled: Path = BACKUP_CANCELLED
    changed: Path = BACKUP_CHANGED
    locks: Path = BACKUP_LOCKS
    shipping_lock: Path = SHIPPING_LOCK
    rehearsal_result: Path = REHEARSAL_RESULT
    rehearsal_log: Path = REHEARSAL_LOG
    known: Path = CONFIG / "repository.json"


FIRST = RepositoryFiles(1)
REPOSITORIES = {
    1: FIRST,
    2: RepositoryFiles(2, *(each.with_stem(f"{each.stem}-2") for each in FIRST[1:])),
}
REPOSITORY_MOUNTS = tuple(str(each.mount) for each in REPOSITORIES.values())


def timestamp_name() -> str:
    """Return the current UTC time in a form that is usable as a directory name."""
    return datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
