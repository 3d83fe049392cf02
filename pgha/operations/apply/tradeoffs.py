"""Lists what a changed variable or PostgreSQL setting gives up, and the way back. Does no I/O."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping

from pgha.advice import for_repository
from pgha.operations.apply.differences import node_values, server_values, values_of
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.change import Change
from pgha.operations.effects import Effect
from pgha.protocol import paths
from pgha.protocol.server_guards import is_off
from pgha.settings.allow import read_allow, widening_entries
from pgha.settings.variables import BY_NAME
from pgha.status.backups import format_utc_time, repository_status, repository_views
from pgha.status.state import ClusterState

# A direction of change → its test, given the old value, the new value and all values afterwards.
_DIRECTIONS: dict[str, Callable[[str, str, Mapping[str, str]], object]] = {
    "off": lambda old, new, _: _entries(old) and not _entries(new),
    "moved": lambda old, new, _: old and new,
    "replaced": lambda old, *_: _entries(old),
    "not auto": lambda old, *_: old == "auto",
    "required": lambda _, new, __: new == "required",
    "optional": lambda old, new, _: (old, new) == ("required", "on"),
    "lower": lambda old, new, _: int(new) < int(old),
    "stricter": lambda old, new, _: 0 < int(new) < (int(old) or float("inf")),
    "more": lambda old, new, _: _entries(new) - _entries(old),
    "fewer": lambda old, new, _: _entries(old) - _entries(new) and new != "0.0.0.0",
    "narrower": lambda a, b, v: widening_entries(read_allow(b), read_allow(a), v["POSTGRES_USER"]),
    "no majority": lambda old, new, _: len(new.split()) == 2 < len(old.split()),
    "alone": lambda _, new, __: len(new.split()) == 1,
    "asynchronous": lambda _, __, v: v["was_quorum"] == "True" != v["quorum"],
    "pair": lambda a, _, v: v["quorum"] == "True" and v["nodes"].count(" ") == 1 != a.count(" "),
    "left": lambda old, _, v: old and old not in (v["BACKUP_REPO"], v["BACKUP_2_REPO"]),
}
_VOLUMES = " ".join(name for name in BY_NAME if "VOLUME_" in name)
# Direction → names → what is given up. BACKUP_… includes BACKUP_2_…; `nodes` is every …_NODE.
TRADEOFFS: dict[str, dict[str, str]] = {
    "off": {
        "BACKUP_REPO": "Backups will stop. Data written from now on cannot be restored.",
        "BACKUP_2_REPO": "Backups to BACKUP_2_REPO will stop.",
        "BACKUP_SCHEDULE": "No backup is taken automatically, so restores replay ever more WAL.",
        "BACKUP_REHEARSE": "A backup that cannot be restored is no longer found by a test.",
        "BACKUP_S3_VERIFY": "The storage's certificate is no longer verified.",
        "COMMIT_MODULE": "A failover can lose a commit whose wait was cancelled.",
        "SYNCHRONOUS_SUBSCRIPTIONS": "A failover can lose rows that new subscriptions received.",
        "AUTO_FAILOVER": "If the primary fails, writes stop until you run inv failover.",
        "AUTO_RECOVERY": "A former primary stays fenced until you run inv recovery.",
        "TLS": "Clients that require TLS can no longer connect.",
        "BACKEND_ENCRYPTION": "The backend network loses IPsec when it is next created.",
        "LOCAL_PROXY": "Applications can no longer connect through their host's proxy.",
        "NOTIFY": "The nodes send no alerts and no heartbeats.",
        "MONITOR_PUBLISH": "Other machines lose the dashboard, the metrics and the health checks.",
        "MONITOR_PORT": "The dashboard, the metrics and the health checks are no longer served.",
        "UPDATE_CHECK": "doctor no longer reports pending security updates.",
        "wal_level": "Logical replication from this cluster is no longer possible.",
        "track_commit_timestamp": "PostgreSQL deletes the recorded commit times for good.",
        "summarize_wal": "pg_basebackup --incremental can no longer build on earlier backups.",
        "max_prepared_transactions": "PREPARE TRANSACTION fails.",
        "max_logical_replication_workers": "This cluster's subscriptions stop.",
        "autovacuum track_counts": "Tables are no longer vacuumed and analyzed routinely.",
        "track_activities pg_stat_statements.track compute_query_id": "top misses new statements.",
        "hot_standby_feedback": "A vacuum can cancel long queries on the standbys.",
    },
    "more": {
        "NEVER_PRIMARY": "No automatic failover can promote {new}.",
        "BACKUP_EXPIRE_LIVES": "Times before the last init, restore or upgrade will expire too.",
        "TLS_FILES": "If pgha made the current CA, its key is deleted for good.",
        "READ_BALANCE": "A read through Pgpool-II may miss a recent commit.",
        "default_transaction_read_only": "Sessions cannot write unless they override this.",
    },
    "left": {"BACKUP_REPO BACKUP_S3_ENDPOINT": "Restores and undo no longer read {old}{since}."},
    "moved": {"BACKUP_REPO": "An empty new location restores nothing before its first backup."},
    "replaced": {
        "BACKUP_KEY": "The earlier backups can be read only with the previous key, so keep it.",
        "POSTGRES_PASSWORD REPLICATION_PASSWORD PCP_PASSWORD PCP_USER": "The old login fails.",
        "PGPORT PGPOOL_PORT POOLER_PORT MONITOR_PORT LOCAL_PROXY_PORT PUBLIC_NAME PGPOOL_ALIAS"
        " LOCAL_PROXY_NETWORK POSTGRES_FRONTEND_SUBNET": "Clients can no longer use {old}.",
        "TLS_FILES": "Clients that trust only the old CA reject certificates from another one.",
        "NOTIFY_URL HEARTBEAT_URL": "A receiver that is no longer listed gets no more messages.",
        _VOLUMES: "What is still in {old} stays behind, and the nodes no longer use it.",
    },
    "not auto": {"PGPOOL_SUITE": "A new image lacks pgha's fixes for Pgpool-II."},
    "required": {"TLS": "Clients without TLS can no longer connect."},
    "optional": {"TLS": "Clients are no longer made to use TLS."},
    "narrower": {"ALLOW": "Clients that the new value does not admit can no longer connect."},
    "lower": {
        "BACKUP_KEEP": "Restores, undo and changes will reach back {new} days instead of {old}.",
        "BACKUP_KEEP_MONTHLY BACKUP_KEEP_YEARLY": "Only {new} such backups will stay, not {old}.",
        "ARCHIVE_MAX_MB": "Older local WAL is removed; a rewind that needs it becomes a full copy.",
        "max_locks_per_transaction": "A dump or a migration can lock fewer tables.",
        "LOG_MAX_MB": "The logs reach less far back.",
    },
    "stricter": {
        "SHM_SIZE_MB": "Parallel queries and index builds that need more than {new} MB fail.",
        "WAL_KEEP_MAX_MB": "A node that falls over {new} MB behind needs a full copy.",
        "TEMP_FILE_LIMIT_PERCENT": "Queries whose temporary files exceed {new}% of the disk fail.",
        "PGPOOL_CLIENTS": "Each Pgpool-II serves at most {new} clients; the others wait.",
    },
    "fewer": {
        "PUBLISH TLS_NAMES APP_HOSTS SWARM_ALLOW": "Connections that depend on {gone} will fail.",
        "EXTENSIONS EXTRA_PACKAGES LOCALES": "Backups that need {gone} cannot be fully restored.",
        "nodes": "{gone} will leave the cluster, and no longer vote or receive its commits.",
        "shared_preload_libraries": "What needs {gone} stops working.",
    },
    "alone": {"nodes": "{new} will have the only current copy, and there will be no failover."},
    "no majority": {"nodes": "If the primary's host is lost, there is no automatic failover."},
    "asynchronous": {"nodes SYNCHRONOUS_MODE": "Commits can be lost with the primary."},
    "pair": {"nodes SYNCHRONOUS_MODE": "Writes stop while either node is down."},
}
# Names → the way back, unless it is to set the old value and run apply.
_WAYS_BACK = {
    "BACKUP_REPO": "set {line} with its other BACKUP_* values, run inv apply, then inv backup"
    " --full. The time in between may not be restorable from there",
    "BACKUP_KEEP BACKUP_KEEP_MONTHLY BACKUP_KEEP_YEARLY BACKUP_EXPIRE_LIVES": "set {line} and run"
    " inv apply before the lower retention takes effect. Deleted backups do not come back",
    "EXTENSIONS EXTRA_PACKAGES LOCALES PGPOOL_SUITE": "set {line}, run inv build, then inv apply",
    "PGPORT POSTGRES_FRONTEND_SUBNET SYNCHRONOUS_MODE": "run inv stop, set {line}, then inv apply"
    " and inv start",
    "nodes": "restore the lines for {gone} in the env file and run inv apply",
    _VOLUMES: "run inv stop, move the directories back, set {line}, then inv apply and inv start",
}
# A variable gives up nothing if the one that it needs is off, before or afterwards.
_NEEDS = {"ALLOW": "PUBLISH", "NOTIFY_URL HEARTBEAT_URL": "NOTIFY", "TLS_FILES": "TLS"}
_SERVER_DEFAULTS = values_of(
    "autovacuum=on\ntrack_counts=on\ntrack_activities=on\ndefault_transaction_read_only=off\n"
    "compute_query_id=auto\npg_stat_statements.track=top\nmax_logical_replication_workers=4\n"
    "max_locks_per_transaction=64"
)


def tradeoffs(
    state: ClusterState, pairs: Collection[NodeDiff], changes: Collection[Change]
) -> Iterator[tuple[Effect, bool]]:
    """Yield what each change gives up, and whether that needs --yes without a terminal."""
    olds = _old_values(pairs, changes)
    after = _values(next(iter(pairs)).wanted.files)
    after |= {"nodes": " ".join(p.now.name for p in pairs), "was_quorum": olds.get("quorum", "")}
    for name, old in olds.items():
        new, like = after.get(name, ""), name.replace("BACKUP_2_", "BACKUP_")
        number, repo = (1, "BACKUP_REPO") if name == like else (2, "BACKUP_2_REPO")
        needs = repo if name.startswith("BACKUP_") and name != repo else _row(_NEEDS, name)
        found = ((d, _row(rows, name) or _row(rows, like)) for d, rows in TRADEOFFS.items())
        lost = {d: text for d, text in found if text and _DIRECTIONS[d](old, new, after)}
        if not lost or (needs and not (_entries(after[needs]) and _entries(olds.get(needs, "on")))):
            continue
        old = old.replace("${VOLUME_ROOT}", olds.get("VOLUME_ROOT", after["VOLUME_ROOT"]))
        line = f"{name}={old and shlex.quote(old)}" if name in BY_NAME else f"{name} = '{old}'"
        line = f"the previous {name}" if name in BY_NAME and BY_NAME[name].masked else line
        back = _row(_WAYS_BACK, like) or "set {line} and run inv apply"
        status = repository_status(repository_views(state).get(number, state))
        begin = status.restores_from if status and status.repository == number else None
        since = f", which reaches back to {format_utc_time(begin)}" if begin else ""
        gone = " and ".join(sorted(_entries(old) - _entries(new)))
        text = for_repository(f"{name}: {' '.join(lost.values())} To go back, {back}.", number)
        text = text.format(old=old, new=new, gone=gone, since=since, line=line)
        erases = name == "track_commit_timestamp" or (name == "TLS_FILES" and not old)
        asks = "alone" in lost or (name == repo and not new)
        yield Effect("given-up", text, (name,), erases), asks


def _row(rows: Mapping[str, str], name: str) -> str:
    return next((text for names, text in rows.items() if name in names.split()), "")


def _entries(value: str) -> set[str]:
    """Return the words of a value; none if it turns its feature off."""
    return {w for w in value.replace(",", " ").split() if not is_off(w)} - {"none", "replica"}


def _values(files: Mapping[str, str]) -> dict[str, str]:
    """Return the variables and settings that a node's files record."""
    copy = json.loads(files.get(str(paths.VARIABLES), "{}"))
    found = {name: v.default for name, v in BY_NAME.items()} | copy["variables"] if copy else {}
    found["quorum"] = str(node_values(files).get("quorum_commit"))
    return {**found, **_SERVER_DEFAULTS, **server_values(files)}


def _old_values(pairs: Collection[NodeDiff], changes: Collection[Change]) -> dict[str, str]:
    """Return the old value of all that changes on any node."""
    # The nodes' copy of the variables has no secrets, and early releases wrote none.
    has_copy = any(str(paths.VARIABLES) in pair.now.files for pair in pairs)
    known = (c for c in changes if c.name in BY_NAME and c.name != "PUBLISH")
    found = {c.name: c.now for c in known if BY_NAME[c.name].masked or not has_copy}
    for pair in (each for each in pairs if node_values(each.now.files)):
        now, after = _values(pair.now.files), _values(pair.wanted.files)
        found |= {name: old for name, old in now.items() if old != after.get(name)}
    moves = {c.name for c in changes if c.nodes == (c.name,)}  # These nodes join or leave.
    found |= {"nodes": " ".join(moves ^ {pair.now.name for pair in pairs})} if moves else {}
    return {name: "" if old in ("-", "none") else old for name, old in found.items()}
