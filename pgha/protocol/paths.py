"""Where things are in a node's container (docs/internals/node.md has the table)."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

# When the image's packages were downloaded, in seconds since 1970.
PACKAGES_DATE = Path("/etc/pgha-packages-date")
CONFIG = Path("/etc/pgpool2/pgha")
NODE = CONFIG / "node.json"
STATE = CONFIG / "state.json"
# There from the first file of `init` to its last step; `survey.MARKER` is the same on the host.
INITIALISING = CONFIG / "initialising"
# From the first copy of `init --from --follow` to the last step of `--take-over`.
MIRROR = CONFIG / "mirror.json"
# There from `inv pause` to `inv resume`; it says when it ends by itself.
PAUSE = CONFIG / "pause.json"
# Which nodes are drained, and which hosts `inv reboot` has still to do.
DRAINS = CONFIG / "drains.json"
# How far a major upgrade is on this node. It stays afterwards, for `inv upgrade --back`.
UPGRADE = CONFIG / "upgrade.json"
# The passwords that Pgpool-II had when that upgrade began.
UPGRADE_PASSWORDS = CONFIG / "upgrade.passwords"
JOURNAL = CONFIG / "journal.jsonl"
POSTGRESQL_CONF = CONFIG / "postgresql.conf"
# What users set of PostgreSQL's own settings; postgresql.conf includes it.
SETTINGS_CONF = CONFIG / "settings.conf"
ROLE_CONF = CONFIG / "role.conf"
# How much WAL a primary keeps for who is away, as its disk has room; role.conf includes it.
KEPT_CONF = CONFIG / "kept.conf"
# For whom a primary's subscribers wait; role.conf includes it where wal_level is logical.
AWAITED_CONF = CONFIG / "awaited.conf"
# The number of the last change to the roles that Pgpool-II knows.
DOOR_ROLES = CONFIG / "door-roles"
PGPASS = CONFIG / "pgpass"
# A change of the cluster's own passwords has begun, and did not end.
PASSWORDS_BEGUN = CONFIG / "passwords-begun"
AGENT_KEY = CONFIG / "agent.key"
# The cluster's authority, and this node's certificate with its key. Only with TLS.
AUTHORITY, AUTHORITY_KEY = CONFIG / "ca.crt", CONFIG / "ca.key"
CERTIFICATE = CONFIG / "node.pem"
# What this node shares with its pooler, which is a container of its own.
POOLER = CONFIG / "pooler"
POOLER_USERS = POOLER / "users.txt"
# PgBouncer's console user, and the name server that the pooler's container runs for it.
POOLER_ADMIN, POOLER_RESOLVER = "pgbouncer", ("127.0.0.1", 5353)
# pg_hba.conf includes the gate: empty, and PostgreSQL lets no client in; open, it includes clients.
GATE = CONFIG / "gate_hba.conf"
CLIENTS_HBA = CONFIG / "clients_hba.conf"

# What the monitor is to do, with its secrets; the messages that it has made, and sent.
MONITOR, MESSAGES = CONFIG / "monitor.json", CONFIG / "messages.json"

# pgBackRest's configuration; only with BACKUP_REPO.
BACKUP_CONF = CONFIG / "pgbackrest.conf"
# The key with which pgBackRest logs in to an SFTP server.
BACKUP_LOGIN = CONFIG / "backup_login"
# When the last transaction was of data that came from a backup.
RESTORED = CONFIG / "restored"
# What the operator is told of that restore, a sentence a line.
RESTORE_NOTES = CONFIG / "restored.notes"
# PostgreSQL's log of a restore or a rehearsal that is under way, or has failed.
RESTORE_LOG, REHEARSAL_LOG = CONFIG / "restore.log", CONFIG / "rehearsal.log"
# A copy of the current timeline's history file.
HISTORY_COPY = CONFIG / "history-copy"
# What came of the last try to restore a backup.
REHEARSED = CONFIG / "rehearsed.json"
# When a page of the current data last failed its checksum, and when all pages last passed.
CHECKSUM_FAILED, CHECKSUM_VERIFIED = CONFIG / "checksum-failed", CONFIG / "checksum-verified"
# The files that were found missing from the current data.
MISSING_FILES = CONFIG / "missing-files.json"
# A second copy of the configuration and keys, in a volume that belongs to root.
CONFIG_COPY = Path("/etc/ssh/pgha/config-copy.json")

VOLUME = Path("/var/lib/pgha/volume")
DATA = VOLUME / "pgdata"
POSTMASTER_PID = DATA / "postmaster.pid"
INCOMING_DATA = VOLUME / "pgdata.incoming"
# Where a restore makes its data. Its helper container has this directory as its VOLUME.
RESTORING = VOLUME / "restoring"
# Where an upgrade works: the old version's programs, the new data, and what a rehearsal found.
UPGRADE_WORK = VOLUME / "upgrading"
UPGRADE_PROGRAMS, UPGRADE_NEXT = UPGRADE_WORK / "programs", UPGRADE_WORK / "next"
UPGRADE_REHEARSED = UPGRADE_WORK / "rehearsed.json"
# Laid before pg_rewind touches the data directory, taken away after it: what has it must not start.
REWINDING = VOLUME / "rewinding"
# The pg_wal that a node had before its rewind, as long as that lasts.
REWOUND_WAL = VOLUME / "pgdata.wal"
# What the agent writes to learn whether the disk takes writes.
DISK_CHECK = VOLUME / "disk-check"

# The directory that BACKUP_REPO names.
BACKUPS = Path("/var/lib/pgha/backups")

RUN = Path("/run/pgha")
LOCK = RUN / "verb.lock"
LOG = RUN / "log"
# The log's last FATAL and PANIC lines, and the postmaster that was started last. In memory: a full
# or stalled disk must neither lose them nor hold up the log.
FATAL_LINES, LAST_POSTMASTER = Path("/dev/shm/pgha-fatal"), Path("/dev/shm/pgha-postmaster")
PROBES, FINDINGS = Path("/dev/shm/pgha-probes"), Path("/dev/shm/pgha-findings")
# Recent restarts and crashes, by the process that records them.
INCIDENTS = {
    **{
        name: Path(f"/dev/shm/pgha-incidents-{name}") for name in ("main", "health", "log", "agent")
    },
    **{name: POOLER / f"incidents-{name}.json" for name in ("pooler", "stand-in")},
}
# What the engine has given this container.
LIMITS = RUN / "limits.json"
MAIN_PID = RUN / "main.pid"
STATE_LOCK = RUN / "state.lock"
HOLD = RUN / "hold.lock"
DOOR_LOCK = RUN / "door.lock"
SHIPPING_LOCK = RUN / "shipping.lock"
MISSING_FILES_LOCK = RUN / "missing-files.lock"
# temp_file_limit for the data disk's size; postgresql.conf includes it.
TEMP_FILES_CONF = RUN / "temp-files.conf"
# Settings of a primary that has subscriptions; postgresql.conf includes it.
SUBSCRIBER_CONF = RUN / "subscriber.conf"
AGENT = RUN / "agent.json"
# What `archive_command` need not copy any more, a file for each segment: postgresql.conf names it.
ARCHIVED = RUN / "archived"
# What the keeper of WAL says of itself.
KEEPER = RUN / "keeper.json"
# What the monitor says of itself, and of the disks' growth.
MONITORED = RUN / "monitor.json"
# What the agent has read in this node's certificate.
CERTIFIED = RUN / "certificate.json"
# What pg_rewind says, as long as it runs.
REWIND_LOG = RUN / "rewind.log"
# What the worker for backups says, what it is asked to do, and pgBackRest's own locks.
BACKUP = RUN / "backup.json"
BACKUP_WANTED = RUN / "backup.wanted"
BACKUP_CANCELLED = RUN / "backup.cancelled"
# Another process has changed the repository: the worker looks at it again.
BACKUP_CHANGED = RUN / "backup.changed"
BACKUP_LOCKS = RUN / "backup-locks"
# Where the agent answers `probe`.
DESK = RUN / "agent.sock"
RECEIVER_PID = RUN / "pg_receivewal.pid"
SOCKETS = Path("/var/run/postgresql")
# What INITIALISING contains during `init -f`.
FORCED = "forced\n"


def stamp() -> str:
    """The time as a directory's name."""
    return datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
