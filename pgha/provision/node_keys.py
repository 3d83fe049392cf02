"""Derives the entries of node.json from the variables' declarations. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum

from pgha.settings.as_text import has_default
from pgha.settings.fields import Written
from pgha.settings.variables import VARIABLES, Settings, Variable

# `apply` and `doctor` compare the file's text, so the keys of releases up to 0.6.0 keep this order.
# Later keys follow them, and need no entry.
_RELEASED_ORDER = (
    *("cluster", "node", "kind", "nodes", "pgport", "pgpool_port", "postgres_user"),
    *("replication_user", "pcp_user", "quorum_commit", "election_timeout_s", "auto_failover"),
    *("auto_recovery", "read_balance", "archive_max_bytes", "wal_keep_max_bytes", "wal_fits_disk"),
    *("locale_provider", "locale", "pgdata", "archive", "image", "settings", "backups"),
    *("backups_2", "backup_schedule", "backup_rehearse_days", "restore_checks", "tls"),
    *("certificate_names", "inside", "peer_tls", "frontend_subnet", "pooler_port", "prefer"),
    *("never_primary", "synchronous_subscriptions", "commit_module", "temp_file_limit_percent"),
)


def node_document(settings: Settings, derived: Mapping[str, object]) -> dict[str, object]:
    """Return node.json: the `derived` entries, and those that are simply a variable's value."""
    entries = dict(derived)
    for variable in VARIABLES:
        if variable.key and _is_written(variable, settings):
            entries[variable.key.name] = _as_json(variable.value_in(settings))
    return {key: entries[key] for key in _RELEASED_ORDER if key in entries} | entries


def value_if_absent(variable: Variable) -> object:
    """Return the value that a node has if its node.json lacks the variable's key."""
    assert variable.key is not None
    if variable.key.written is Written.IF_SET:
        return _as_json(variable.kind.read(variable.default))
    return variable.key.absent


def _is_written(variable: Variable, settings: Settings) -> bool:
    assert variable.key is not None
    if variable.key.written is Written.IF_SET:
        return not has_default(settings, variable)
    return variable.key.written is Written.ALWAYS


def _as_json(value: object) -> object:
    if isinstance(value, tuple):
        return [str(each) for each in value]
    return value.value if isinstance(value, Enum) else value
