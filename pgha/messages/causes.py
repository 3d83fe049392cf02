"""The remedies for PostgreSQL's errors, for `status`, all commands and the failures guide.

Pure. PostgreSQL's programs and a server that fails to start print no SQLSTATE, so an error is also
recognized by its message, which is in English on every node.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from pgha.messages.advice import AGAIN, NO_REMEDY, Remedy, inv

STATUS = inv("status")
CORRECT_AND_REPEAT = Remedy("correct that").then(AGAIN)
_APPLY = Remedy("in the cluster's .postgresql.conf").then(inv("apply"))
_FROM_A_PROGRAM = re.compile(r"\b(?:[Ee]rror|ERROR|FATAL|PANIC): |SQLSTATE |response from daemon: ")
# A statement failed, on a server that works.
_FROM_A_STATEMENT = re.compile(r"\bERROR: +(?![ \[]|canceling)|SQLSTATE (?!08|57)")


@dataclass(frozen=True)
class Cause:
    """A known reason for errors.

    messages: parts of the messages, as PostgreSQL prints them.
    sqlstates: the error codes, separated by spaces, if no other cause has them.
    remedy: what removes the cause; AGAIN if it is transient.
    page: where the manual explains it, relative to docs/guides.
    """

    messages: tuple[str, ...]
    sqlstates: str
    remedy: str
    page: str


# The first match counts, so a specific message comes before a general one.
CAUSES = (
    Cause(
        ('increase "max_pred_locks_per_transaction"',),
        "",
        Remedy("double max_pred_locks_per_transaction ", _APPLY),
        "changes.md#change-a-postgresql-setting",
    ),
    Cause(
        ("out of shared memory",),
        "",
        Remedy("double max_locks_per_transaction ", _APPLY),
        "sizing.md#the-lock-table",
    ),
    Cause(
        ("could not resize shared memory segment",),
        "",
        Remedy("raise SHM_SIZE_MB").then(inv("apply")),
        "sizing.md#shared-memory",
    ),
    Cause(
        ("could not open shared memory segment",),
        "",
        STATUS,
        "sizing.md#shared-memory",
    ),
    Cause(
        ("could not map anonymous shared memory", "could not create shared memory segment"),
        "",
        Remedy("lower MEMORY_MB to what the host has, or shared_buffers and huge_pages ", _APPLY),
        "sizing.md#memory-and-connections",
    ),
    Cause(
        ("ERROR: out of memory", "FATAL: out of memory"),
        "53200",
        Remedy("lower work_mem and maintenance_work_mem ", _APPLY),
        "failures.md#postgresql-runs-out-of-memory",
    ),
    Cause(
        ("could not bind IPv4 address",),
        "",
        "end the other program that uses that port in the node's container, and restart the node",
        "failures.md#a-node-is-down",
    ),
    Cause(
        ("could not fork", "failed to fork"),
        "",
        "raise the container's limit on processes (docker update --pids-limit), or free memory",
        "failures.md#a-disk-or-a-host-is-faulty",
    ),
    Cause(
        ("temporary file size exceeds",),
        "",
        Remedy("raise TEMP_FILE_LIMIT_PERCENT").then(inv("apply")),
        "contents.md#temporary-files",
    ),
    Cause(
        ("all replication slots are in use", "out of background worker slots"),
        "53400",
        Remedy("raise max_replication_slots or max_worker_processes ", _APPLY),
        "changes.md#change-a-postgresql-setting",
    ),
    Cause(
        ("too many clients", "too many connections", "remaining connection slots are reserved"),
        "53300",
        inv("top"),
        "failures.md#connections-run-out",
    ),
    Cause(
        ('postgresql.auto.conf" contains errors',),
        "",
        Remedy("delete that line from postgresql.auto.conf in the node's data directory").then(
            inv("start")
        ),
        "failures.md#a-file-is-missing-or-damaged",
    ),
    Cause(
        ("FATAL: could not access file", "FATAL: could not load library"),
        "",
        Remedy(
            "remove that library from shared_preload_libraries or session_preload_libraries ",
            _APPLY,
        ),
        "changes.md#change-a-postgresql-setting",
    ),
    Cause(
        ("contains errors", "FATAL: invalid value for parameter", "FATAL: unrecognized config"),
        "",
        Remedy("correct that setting ", _APPLY),
        "failures.md#a-file-is-missing-or-damaged",
    ),
    Cause(
        ("could not access file", "could not load library", "could not open extension control"),
        "",
        Remedy("add its package to EXTRA_PACKAGES").then(inv("build")).then(inv("apply")),
        "../reference/images.md",
    ),
    Cause(
        ("database files are incompatible with server",),
        "",
        Remedy("set POSTGRES_VERSION to the version of the data")
        .then(inv("build"))
        .then(inv("apply")),
        "../reference/images.md",
    ),
    Cause(
        ("Read-only file system", "Input/output error"),
        "58030",
        "check that disk with dmesg on its host, and repair or remount it",
        "failures.md#a-disk-or-a-host-is-faulty",
    ),
    Cause(
        ('": Permission denied',),
        "",
        "give that file or directory on the node back to the user postgres, with mode u+rwX",
        "failures.md#a-file-is-missing-or-damaged",
    ),
    Cause(
        ("invalid page in block", "could not read block", 'could not open file "base/'),
        "XX001 XX002 58P01",
        inv("verify"),
        "failures.md#corrupt-data",
    ),
    Cause(
        ("No space left on device", "Disk quota exceeded"),
        "53100",
        STATUS,
        "failures.md#a-disk-is-filling",
    ),
    Cause(("to avoid wraparound data loss",), "", STATUS, "failures.md#wraparound-is-near"),
    Cause(
        ("is being used by logical replication subscription",),
        "",
        "run DROP SUBSCRIPTION in that database for each row of its pg_subscription",
        "../reference/postgresql.md#logical-replication",
    ),
    Cause(
        ("due to lock timeout", "could not obtain lock"),
        "55P03",
        inv("top"),
        "monitoring.md#slow-and-blocked-queries",
    ),
    Cause(
        ("deadlock detected", "due to administrator command", "server closed the connection"),
        "40001 40P01 57P01",
        AGAIN,
        "applications.md#what-the-application-must-do",
    ),
)


def find_cause(text: str) -> Cause | None:
    """Return the cause that an error's text shows; None if it is not a known one."""
    text = " ".join(text.split())
    states = set(re.findall(r"SQLSTATE (\w{5})", text))
    by_message = (each for each in CAUSES if any(part in text for part in each.messages))
    by_state = (each for each in CAUSES if states.intersection(each.sqlstates.split()))
    return next(by_message, None) or next(by_state, None)


def lost_shared_memory(text: str) -> bool:
    """Tell whether an error is about a file that was removed from /dev/shm.

    It has the SQLSTATE of a missing data file, but the data is intact, and a restart repairs it.
    """
    return "could not open shared memory segment" in text


def lasting_remedy(text: str) -> Remedy:
    """Return what a person must change for an error that `status` shows; "" if nothing is known.

    Where a single command helps, `status` knows better which one.
    """
    cause = find_cause(text)
    remedy = Remedy(cause.remedy) if cause else NO_REMEDY
    return NO_REMEDY if remedy.command or remedy.is_one_of(AGAIN) else remedy


def login_remedy(text: str) -> Remedy:
    """Like `lasting_remedy`, for the error of a login to a server that is running."""
    if "FATAL: could not access file" not in " ".join(text.split()):
        return lasting_remedy(text)
    return Remedy(
        "remove that library from session_preload_libraries. If a role or a database sets it, "
        "RESET it with PGOPTIONS=-csession_preload_libraries= psql, in ",
        inv("shell"),
    )


def remedy_for(text: str, advised: Remedy) -> Remedy:
    """Return what to do about a failed command, whose message and details are `text`.

    advised: the advice of the code that raised the error. It is replaced only if it is none,
        `status` or a repetition, and the text quotes a program's error that says more.
    """
    quoted = _FROM_A_PROGRAM.search(text)
    if quoted is None or not advised.is_one_of(NO_REMEDY, STATUS, AGAIN):
        return advised
    if cause := find_cause(text[quoted.start() :]):
        # `status` says whether a lost server is back.
        remedy = Remedy(cause.remedy)
        return advised or AGAIN if remedy.is_one_of(AGAIN) else remedy
    is_useless = advised.is_one_of(AGAIN) or (advised and _FROM_A_STATEMENT.search(text))
    return CORRECT_AND_REPEAT if is_useless else advised
