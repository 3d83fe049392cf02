"""Builds command lines for PostgreSQL's programs, and parses their output.

Pure. LSNs are integer byte offsets (`pgha.commands.lsn`). Parsers raise ValueError for malformed
input.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from pgha.commands import standby_limits
from pgha.commands.lsn import format_lsn, parse_lsn

# The cluster_name of a temporary server, which distinguishes its processes from the node's. No
# cluster can have this name.
PRIVATE_CLUSTER_NAME = "(replay)"
PAGE_BYTES = 8192
# The sizes of a WAL page header; the long one is on a segment's first page (PostgreSQL 17, "WAL
# Internals"; src/include/access/xlog_internal.h).
SHORT_HEADER_BYTES, LONG_HEADER_BYTES = 24, 40

CLEAN_STATES = ("shut down", "shut down in recovery")
# How long either end of a connection between two nodes may stay silent.
NODE_SILENCE_S = 5


# --- quoting -------------------------------------------------------------------------------------


def valid_name(name: str) -> str:
    """Return a user's name for an object. Raises ValueError if PostgreSQL would not keep it."""
    if not name or "\0" in name:
        raise ValueError("A name must not be empty or contain a NUL byte.")
    if len(name.encode()) > 63:
        raise ValueError("A name must not be longer than 63 bytes.")
    return name


def quote_identifier(name: str, *, one_line: bool = False) -> str:
    r"""Quote a name for SQL: `"a b"`; on one line with a newline in it, `U&"a\+00000Ab"`."""
    if not name or "\0" in name:
        raise ValueError("A name must not be empty or contain a NUL byte.")
    doubled = name.replace('"', '""')
    if one_line and not name.isprintable():
        return 'U&"' + _escape_unprintable(doubled, "\\+{:06X}") + '"'
    return f'"{doubled}"'


def quote_literal(text: str, *, one_line: bool = False) -> str:
    """Quote a string for SQL, correctly for any value of standard_conforming_strings."""
    if "\0" in text:
        raise ValueError("Cannot quote a value for SQL: it contains a NUL byte.")
    doubled = text.replace("'", "''")
    if one_line and (not text.isprintable() or "\\" in text):
        return "E'" + _escape_unprintable(doubled, "\\U{:08X}") + "'"
    if "\\" not in doubled:
        return f"'{doubled}'"
    return "E'" + doubled.replace("\\", "\\\\") + "'"


def _escape_unprintable(text: str, form: str) -> str:
    return "".join(c if c.isprintable() and c != "\\" else form.format(ord(c)) for c in text)


def quote_setting(text: str) -> str:
    """Quote a value for a configuration file (PostgreSQL 17, "Setting Parameters")."""
    if "\n" in text or "\0" in text:
        raise ValueError("A PostgreSQL setting's value contains a line break or a NUL byte.")
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def conninfo(values: Mapping[str, str]) -> str:
    """Format a connection string of `key='value'` pairs (PostgreSQL 17, "Connection Strings")."""
    return " ".join(
        f"{key}='" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"
        for key, value in values.items()
    )


# --- configuration that depends on the role ------------------------------------------------------


def quorum_setting(voters: Sequence[str], primary: str) -> str:
    """Return `synchronous_standby_names` for a majority of the voters, counting the primary.

    Returns "" if the primary is the only voter.
    """
    others = [name for name in voters if name != primary]
    needed = (len(others) + 1) // 2
    if not needed:
        return ""
    return f"ANY {needed} ({', '.join(quote_identifier(name) for name in others)})"


_SSL_OPTIONS: Mapping[bool | None, Mapping[str, str]] = {
    None: {},
    False: {"sslmode": "disable"},
    True: {"sslmode": "require", "channel_binding": "require"},
}


def upstream_conninfo(
    *,
    address: str,
    port: int,
    user: str,
    passfile: str,
    me: str,
    patient_s: int = NODE_SILENCE_S,
    encrypted: bool | None = None,
    options: str = "",
    streams: bool = False,
) -> str:
    """Return the connection string to another node's PostgreSQL, for replication and pg_rewind.

    me: this node's name.
    patient_s: how long the other side may stay silent. A follower can give up early and reconnect,
        but a copy that takes hours would have to start over.
    encrypted: True requires TLS and a server that knows the password's verifier, which rules out a
        man in the middle (PostgreSQL 17, "SASL Authentication"). False disables TLS even if the
        server offers it. None keeps libpq's default.
    options: server options, which replace PGOPTIONS.
    streams: the connection is a follower's WAL stream.
    """
    probes = 3
    pause_s = max(1, patient_s // (probes + 2))
    if streams or patient_s > NODE_SILENCE_S:
        options = f"{options} -c wal_sender_timeout={patient_s}s".lstrip()
    return conninfo(
        {
            "host": address,
            "port": str(port),
            "user": user,
            "passfile": passfile,
            "application_name": me,
            "connect_timeout": "2",
            # These settings detect a vanished host long before the kernel's default of two hours.
            "keepalives_idle": str(patient_s - probes * pause_s),
            "keepalives_interval": str(pause_s),
            "keepalives_count": str(probes),
            "tcp_user_timeout": str(patient_s * 1000),
            **({"options": options} if options else {}),
            **_SSL_OPTIONS[encrypted],
        }
    )


def restore_command(directories: Sequence[str]) -> str:
    """Return a restore_command that copies a WAL file from the first directory that has it.

    It is plain sh, because it runs ten times a second while no WAL is streaming.
    """
    words = " ".join('"' + d.replace('"', "") + '/%f"' for d in directories)
    return f'for f in {words}; do test -f "$f" && exec cp "$f" "%p"; done; exit 1'


def role_conf(
    *, primary_conninfo: str, slot: str, names: str, restore: str, more: Sequence[str] = ()
) -> str:
    """Return the text of role.conf.

    It includes kept.conf, in which the WAL keeper adapts the retention limit to the disk.

    names: the node's synchronous_standby_names as a primary. It is set on a standby too, where it
        has no effect, so that it applies from the first moment of a promotion, without a race
        between the checkpointer's reload and the first commit.
    more: additional lines.
    """
    settings = {
        "primary_conninfo": primary_conninfo,
        "primary_slot_name": slot if primary_conninfo else "",
        "synchronous_standby_names": names,
        "restore_command": restore,
    }
    lines = [f"{key} = {quote_setting(value)}" for key, value in settings.items()]
    lines += ["include_if_exists 'kept.conf'", *more]
    return "\n".join(["# Written by pgha's verbs; what depends on the node's role.", *lines, ""])


# --- pg_controldata ------------------------------------------------------------------------------


@dataclass(frozen=True)
class ControlData:
    """The parsed output of pg_controldata.

    system_identifier: PostgreSQL's unique identifier of the database cluster.
    state: `in production`, `shut down`, `shut down in recovery`, `in archive recovery`, …
    timeline: the highest timeline in the output.
    checkpoint_lsn, checkpoint_timeline: the location of the latest checkpoint.
    minimum_lsn: the minimum recovery ending location.
    segment_bytes: the size of a WAL segment.
    checksums: data page checksums are enabled.
    consistent: false until the WAL that a copy or a rewind needs has been replayed.
    limits: the primary's settings that must be at least as high on a standby.
    """

    system_identifier: str
    state: str
    timeline: int
    checkpoint_lsn: int
    checkpoint_timeline: int
    minimum_lsn: int
    segment_bytes: int
    checksums: bool
    consistent: bool = True
    limits: Mapping[str, int] = field(default_factory=dict)

    @property
    def clean(self) -> bool:
        """True if PostgreSQL was shut down cleanly."""
        return self.state in CLEAN_STATES

    @property
    def was_primary(self) -> bool:
        """True if PostgreSQL last ran as a primary, and not as a standby in recovery."""
        return self.state in ("shut down", "in production", "shutting down", "in crash recovery")


def parse_controldata(text: str) -> ControlData:
    """Parse the output of pg_controldata with LC_ALL=C.

    Raises ValueError if a line is missing.
    """
    found = dict(re.findall(r"^([^:\n]+):\s*(.*)$", text, re.MULTILINE))
    try:
        return ControlData(
            system_identifier=found["Database system identifier"],
            state=found["Database cluster state"],
            # A promotion ends without a checkpoint: until the next one, only the minimum recovery
            # point names the new timeline (src/backend/access/transam/xlog.c, end of recovery).
            timeline=max(
                int(found["Latest checkpoint's TimeLineID"]),
                int(found["Min recovery ending loc's timeline"]),
            ),
            checkpoint_lsn=parse_lsn(found["Latest checkpoint location"]),
            checkpoint_timeline=int(found["Latest checkpoint's TimeLineID"]),
            minimum_lsn=parse_lsn(found["Minimum recovery ending location"]),
            segment_bytes=int(found["Bytes per WAL segment"]),
            checksums=found["Data page checksum version"] != "0",
            consistent=parse_lsn(found["Backup start location"]) == 0,
            limits=standby_limits.parse_primary_settings(text),
        )
    except KeyError as error:
        raise ValueError(f"pg_controldata did not report {error}") from error


# --- timelines -----------------------------------------------------------------------------------

History = tuple[tuple[int, int], ...]


def parse_history(text: str) -> History:
    """Parse a timeline history file into (timeline, LSN at which it was left), oldest first.

    See PostgreSQL 17, "Timelines". Comments and empty lines are skipped, as is any column before
    the timeline number, in which psql prints the file's name.
    """
    found = re.findall(
        r"^(?:[^|\n#]*\|)?\s*(\d+)\s+([0-9A-Fa-f]+/[0-9A-Fa-f]+)\b", text, re.MULTILINE
    )
    return tuple((int(timeline), parse_lsn(lsn)) for timeline, lsn in found)


def history_file_name(timeline: int) -> str:
    """Return the name of a timeline's history file."""
    return f"{timeline:08X}.history"


_NOT_USED = "number not used"


def placeholder_history(timeline: int) -> str:
    """Return a placeholder history file that makes a standby skip an unused timeline number.

    The file branches off the standby's `timeline` at an LSN before all of its WAL. The standby
    therefore finds that the branch lies in its past, and stays on its own timeline.
    """
    return f"{timeline}\t{format_lsn(1)}\t{_NOT_USED}\n"


def is_placeholder_history(text: str) -> bool:
    """Tell whether a history file is a placeholder for an unused timeline number."""
    return text.rstrip().endswith(_NOT_USED)


def create_slots_sql(names: Iterable[str]) -> str:
    """Return the SQL that creates these physical replication slots if they are missing.

    A slot that has lost its WAL is recreated, for a node that is being rebuilt. The slots reserve
    WAL immediately, so that from then on no WAL that a follower needs is removed.
    """
    listed = ", ".join(f"({quote_literal(name)})" for name in names)
    if not listed:
        return ""
    return (
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
        f" WHERE slot_type = 'physical' AND NOT active AND wal_status = 'lost'"
        f" AND slot_name IN (SELECT n FROM (VALUES {listed}) v(n));\n"
        f"SELECT pg_create_physical_replication_slot(n, true) FROM (VALUES {listed}) v(n)"
        " WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = n);\n"
    )


# --- WAL -----------------------------------------------------------------------------------------


@dataclass(frozen=True)
class WalRecord:
    """A WAL record, as pg_waldump prints it.

    lsn: the LSN at which the record starts.
    total_bytes: the record's size, without page headers and alignment.
    switch: the record switches to a new segment.
    previous: the LSN at which the record before it starts.
    manager: its resource manager, which is `Transaction` for every kind of commit.
    """

    lsn: int
    total_bytes: int
    switch: bool
    previous: int = 0
    manager: str = ""


_RECORD = re.compile(
    r"^rmgr: (\S+)\s+len \(rec/tot\):\s*\d+/\s*(\d+), tx:\s*\d+, lsn: ([0-9A-F]+/[0-9A-F]+), "
    r"prev ([0-9A-F]+/[0-9A-F]+), desc: (\S*)"
)


def parse_waldump_line(line: str) -> WalRecord | None:
    """Parse a line of pg_waldump's output; None if the line is not a record."""
    match = _RECORD.match(line)
    if match is None:
        return None
    manager, total, lsn, previous, what = match.groups()
    switch = manager == "XLOG" and what == "SWITCH"
    return WalRecord(parse_lsn(lsn), int(total), switch, parse_lsn(previous), manager)


def record_start(lsn: int, segment_bytes: int) -> int:
    """Return the LSN at which the record starts that follows one which ends at `lsn`.

    >>> [hex(record_start(lsn, 0x1000000)) for lsn in (0x3000000, 0x3002000, 0x3002100)]
    ['0x3000028', '0x3002018', '0x3002100']
    """
    if lsn % PAGE_BYTES:
        return lsn
    return lsn + (SHORT_HEADER_BYTES if lsn % segment_bytes else LONG_HEADER_BYTES)


def record_end(record: WalRecord, segment_bytes: int) -> int:
    """Return the LSN just after a record, which PostgreSQL reports once it has replayed it.

    A record continues after the header of each page that it crosses, and its end is aligned to 8
    bytes. A switch record extends to the end of its segment.
    """
    if record.switch:
        return (record.lsn // segment_bytes + 1) * segment_bytes
    position, left = record.lsn, record.total_bytes
    while True:
        space = PAGE_BYTES - position % PAGE_BYTES
        if left <= space:
            return position + (left + 7) // 8 * 8
        left -= space
        position += space
        first = position % segment_bytes == 0
        position += LONG_HEADER_BYTES if first else SHORT_HEADER_BYTES


def count_valid_pages(segment: bytes, start: int) -> int:
    """Count the leading pages of a WAL segment whose headers have the expected address.

    Zeroed pages, or the old pages of a recycled file, end the count.

    start: the LSN at which the segment begins.
    """
    count = 0
    for offset in range(0, len(segment) - SHORT_HEADER_BYTES + 1, PAGE_BYTES):
        magic = int.from_bytes(segment[offset : offset + 2], "little")
        address = int.from_bytes(segment[offset + 8 : offset + 16], "little")
        if magic == 0 or address != start + offset:
            break
        count += 1
    return count


_CLIENT = re.compile(r"postgres: \S+: (?!walsender )\S+ .*(\(\d+\)|\[local\])")


def is_client_process_title(title: str) -> bool:
    """Tell whether a title is a session's, such as `postgres: db: app shop 10.0.1.5(4711) idle`."""
    return _CLIENT.match(title) is not None


def is_waiting_for_quorum_title(title: str) -> bool:
    """Tell whether a title is a waiting commit's, such as `… COMMIT waiting for 0/3000060`."""
    return re.search(r" waiting for [0-9A-F]+/[0-9A-F]+\s*$", title) is not None


def is_blocked_remote_login_title(title: str) -> bool:
    """Tell whether a title is that of a login over TCP that waits for a lock."""
    return title.rstrip().endswith(") startup waiting")


def is_blocked_login_title(title: str, database: str) -> bool:
    """Tell whether a title is that of a local login that waits for a lock."""
    return title.rstrip().endswith(f" {database} [local] startup waiting")


def find_blocked_login(database: str) -> tuple[str, ...]:
    """Return the command that succeeds if a process matches `is_blocked_login_title`."""
    pattern = rf" {re.escape(database)} \[local] startup waiting"
    return ("sh", "-c", 'grep -qs "$0" /proc/[0-9]*/cmdline', pattern)


_STARTUP = re.compile(r"^postgres: (?:\S+: )?startup (?:recovering|waiting for) ([0-9A-F]{24})\b")


def segment_in_process_title(title: str) -> str | None:
    """Return the WAL segment that a startup process is reading or waiting for, from its title.

    Returns None for the title of any other process.
    """
    found = _STARTUP.match(title)
    return found[1] if found else None


_SEGMENT = re.compile(r"^[0-9A-F]{24}(\.partial)?$")


def is_segment(name: str) -> bool:
    """Tell whether a file name is that of a complete or partial WAL segment."""
    return _SEGMENT.match(name) is not None


# --- the programs --------------------------------------------------------------------------------


def initdb(bindir: str, data: str, *, user: str, provider: str, locale: str) -> tuple[str, ...]:
    """Return the initdb command line.

    The password is set afterwards, in single-user mode.
    """
    words: tuple[str, ...]
    if provider == "builtin":
        # The builtin provider keeps a new glibc from breaking an index (PostgreSQL 17, "Locale
        # Providers"). But full-text search and pg_trgm ask libc which characters are letters, and
        # the C locale knows only ASCII letters.
        letters = "--lc-ctype=C.UTF-8"
        words = ("--locale-provider=builtin", f"--builtin-locale={locale}", "--locale=C", letters)
    elif provider == "icu":
        words = ("--locale-provider=icu", f"--icu-locale={locale}", "--locale=C.UTF-8")
    else:
        words = ("--locale-provider=libc", f"--locale={locale}")
    return (
        f"{bindir}/initdb",
        f"--pgdata={data}",
        f"--username={user}",
        "--encoding=UTF8",
        "--data-checksums",
        "--auth-local=peer",
        "--auth-host=scram-sha-256",
        *words,
    )


def postmaster(
    bindir: str, data: str, config: str, more: Mapping[str, object] | None = None
) -> tuple[str, ...]:
    """Return the command line that runs the server in the foreground with pgha's configuration.

    more: settings that override the configuration file.
    """
    settings = {"config_file": config, **(more or {})}
    options = (word for name, value in settings.items() for word in ("-c", f"{name}={value}"))
    return (f"{bindir}/postgres", "-D", data, *options)


_INIT_SYNC = re.compile(r"^\s*recovery_init_sync_method\b", re.MULTILINE | re.IGNORECASE)


def may_syncfs(kernel: str, *configurations: str) -> bool:
    """Tell whether crash recovery may sync the whole file system instead of each file.

    Syncing each file takes minutes with tens of thousands of tables. But syncfs reports disk errors
    only since Linux 5.8 (PostgreSQL 17, "recovery_init_sync_method"); before that, a lost page
    would count as written.

    kernel: the kernel's release.
    configurations: the user's configuration files, whose own choice of method is respected.
    """
    found = re.match(r"(\d+)\.(\d+)", kernel)
    new = found is not None and (int(found[1]), int(found[2])) >= (5, 8)
    return new and not any(map(_INIT_SYNC.search, configurations))


def single_user(bindir: str, data: str, config: str) -> tuple[str, ...]:
    """Return the command line for single-user mode, for crash recovery or the first roles."""
    return (
        f"{bindir}/postgres",
        "--single",
        "-D",
        data,
        "-c",
        f"config_file={config}",
        "-c",
        "archive_mode=off",
        # No standby can connect to confirm a commit.
        "-c",
        "synchronous_standby_names=",
        "-c",
        "log_min_error_statement=panic",
        "postgres",
    )


def psql(bindir: str, connection: str) -> tuple[str, ...]:
    """Return a psql command line that reads SQL from standard input.

    It stops at the first error, and reports that error with its SQLSTATE.
    """
    return (
        f"{bindir}/psql",
        *("-X", "-q", "-A", "-t", "-w", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose"),
        *("-d", connection, "-f", "-"),
    )


_SQLSTATE = re.compile(r"(?:ERROR|FATAL|PANIC):\s+([0-9A-Z]{5})\b")


def sqlstate(stderr: str) -> str:
    """Return the SQLSTATE of psql's last error; "" if there is none, as after a failed connect."""
    found = _SQLSTATE.findall(stderr)
    return found[-1] if found else ""


def controldata(bindir: str, data: str) -> tuple[str, ...]:
    return (f"{bindir}/pg_controldata", "-D", data)


def waldump(
    bindir: str, directory: str, *, timeline: int, start: int, limit: int | None = None
) -> tuple[str, ...]:
    """Return the pg_waldump command line for the records that begin at or after `start`."""
    words = ("--path", directory, "--timeline", str(timeline), "--start", format_lsn(start))
    return (f"{bindir}/pg_waldump", *words, *(("--limit", str(limit)) if limit else ()))


def receivewal(bindir: str, directory: str, *, connection: str, slot: str) -> tuple[str, ...]:
    """Return the pg_receivewal command line for the witness.

    It exits if the connection is lost, because its supervisor restarts it sooner than its own
    five-second retry loop would.
    """
    return (
        f"{bindir}/pg_receivewal",
        *("--directory", directory, "--dbname", connection, "--slot", slot),
        *("--synchronous", "--no-loop", "--no-password", "--status-interval=1"),
    )


def basebackup(bindir: str, target: str, *, connection: str, slot: str | None) -> tuple[str, ...]:
    """Return the pg_basebackup command line that copies a primary with the necessary WAL.

    The caller must sync the copy to disk. --progress makes the primary estimate the total size,
    which `status` shows (PostgreSQL 17, "Progress Reporting").

    slot: the replication slot to use; None for a temporary one, "" for none.
    """
    return (
        f"{bindir}/pg_basebackup",
        *("--pgdata", target, "--dbname", connection, "--wal-method=stream", "--checkpoint=fast"),
        *("--no-password", "--no-manifest", "--no-sync", "--verbose", "--progress"),
        *(() if slot is None else ("--slot", slot) if slot else ("--no-slot",)),
    )


_BACKUP_END = re.compile(r"write-ahead log end point: ([0-9A-F]+/[0-9A-F]+)")


def parse_backup_end(output: str) -> int | None:
    """Return the LSN at which a base backup's WAL ends, from pg_basebackup's verbose output."""
    found = _BACKUP_END.search(output)
    return parse_lsn(found[1]) if found else None


_BACKUP_BEGIN = re.compile(r"^START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+) ", re.MULTILINE)


def parse_backup_start(label: str) -> int | None:
    """Return the LSN at which replay begins, from the `backup_label` of copied or rewound data."""
    found = _BACKUP_BEGIN.search(label)
    return parse_lsn(found[1]) if found else None


def rewind(
    bindir: str, data: str, *, config: str, connection: str, dry_run: bool
) -> tuple[str, ...]:
    """Return the pg_rewind command line against a running primary.

    It reads missing WAL with restore_command (`-c`), and prints its progress.
    """
    return (
        f"{bindir}/pg_rewind",
        "--target-pgdata",
        data,
        "--source-server",
        connection,
        "--config-file",
        config,
        "--restore-target-wal",
        # pgha has already run crash recovery on the target, without its standby.signal.
        "--no-ensure-shutdown",
        "--progress",
        *(("--dry-run",) if dry_run else ()),
    )


_COPIED = re.compile(r"(\d+)/(\d+) kB \(\d+%\)")


def parse_copy_progress(output: str) -> tuple[int, int] | None:
    """Return the bytes copied and the total, from pg_rewind's or pg_basebackup's last progress."""
    found = _COPIED.findall(output)
    return (int(found[-1][0]) * 1024, int(found[-1][1]) * 1024) if found else None


def pgpass_line(host: str, port: int | str, database: str, user: str, password: str) -> str:
    """Return a line for a password file, with its newline (PostgreSQL 17, "The Password File").

    `*` matches everything. Raises ValueError for a value that the file cannot hold.
    """
    fields = [host, str(port), database, user, password]
    if any(c in field for field in fields for c in "\n\r\0"):
        raise ValueError("A password file entry must not contain line breaks.")
    return ":".join(f.replace("\\", "\\\\").replace(":", "\\:") for f in fields) + "\n"
