"""Presents changes in terms of the variables that users set.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from pgha.operations.change import Change

_HBA_VARIABLES = ("TLS", "PUBLISH", "POSTGRES_BACKEND_SUBNET", "POSTGRES_FRONTEND_SUBNET")
_SIZING_VARIABLES = ("PGPOOL_CLIENTS", "MEMORY_MB", "max_connections", "POOLER_PORT")
_READ_BALANCE_SETTINGS = (
    *("load_balance_mode", "sr_check_period", "delay_threshold", "disable_load_balance_on_write"),
    *("enable_shared_relcache", "check_temp_table", "check_unlogged_table"),
)
# A generated file or setting → the variables whose change may explain why it differs.
_DERIVED_FROM = {
    **dict.fromkeys(("pg_hba.conf", "clients_hba.conf", "pool_hba.conf"), _HBA_VARIABLES),
    "pooler's hba.conf": _HBA_VARIABLES,
    "monitor.json": ("ALLOW", *_HBA_VARIABLES),
    "pooler's pgbouncer.ini": ("POOLER_PORT", "TLS", "PGPORT", *_SIZING_VARIABLES),
    "pooler's PUBLISH": ("PUBLISH", "POOLER_PORT"),
    "pooler's LOG_MAX_MB": ("LOG_MAX_MB",),
    "pooler's name": ("PGPOOL_ALIAS",),
    "pooler's port": ("POOLER_PORT",),
    "pooler's image": ("image",),
    "Pgpool-II's port": ("PGPOOL_PORT",),
    **{f"Pgpool-II's {name}": ("READ_BALANCE",) for name in _READ_BALANCE_SETTINGS},
    "max_standby_streaming_delay": ("READ_BALANCE",),
    "backups": ("BACKUP_REPO",),
    "archive_command": ("BACKUP_REPO", "WAL_KEEP_MAX_MB"),
    **dict.fromkeys(("max_slot_wal_keep_size", "wal_keep_size"), ("WAL_KEEP_MAX_MB",)),
    "archive_timeout": ("BACKUP_REPO",),
}
_STRICTNESS = ("off", "on", "required")


def fold_derived_changes(changes: Iterable[Change]) -> tuple[Change, ...]:
    """Return the changes without those derived from another change, which gets their cost.

    For example, "TLS: on → required" stays, and the change of pg_hba.conf is dropped.
    """
    found = {change.name: replace(change, warning=_change_warning(change)) for change in changes}
    for name, causes in _DERIVED_FROM.items():
        cause = next((found[each] for each in causes if each in found), None)
        if name in found and cause is not None:
            effect = found.pop(name)
            found[cause.name] = replace(
                cause,
                price=_combined_price(cause, effect),
                warning=" ".join(filter(None, (cause.warning, effect.warning))),
            )
    return tuple(found.values())


def _combined_price(cause: Change, effect: Change) -> str:
    """Return the cause's cost text, extended if the derived change disturbs clients more."""
    words = cause.price or cause.cost.words
    more = effect.cost > cause.cost and effect.cost.words not in words
    return f"{words}; {effect.cost.words}" if more else cause.price


def _change_warning(change: Change) -> str:
    """Return the change's warning, which for weaker TLS says what is no longer encrypted."""
    if change.name == "TLS" and _STRICTNESS.index(change.will_be) < _STRICTNESS.index(change.now):
        if change.will_be == "off":
            return "Weaker security: no connection will be encrypted."
        return "Weaker security: unencrypted connections will be accepted."
    return change.warning
