"""What a change of one of PostgreSQL's own settings gives up."""

from __future__ import annotations

from dataclasses import dataclass

from pgha.settings.consequences import Tradeoff, When, when_off


@dataclass(frozen=True)
class ServerSetting:
    """A setting of postgresql.conf.

    default: PostgreSQL's default, if that matters for the tradeoff and pgha's files do not set it.
    """

    tradeoff: Tradeoff
    default: str = ""


_NO_VACUUM = when_off("Tables are no longer vacuumed and analyzed routinely.")
_NO_STATEMENTS = when_off("top misses new statements.")

SERVER_SETTINGS = {
    "autovacuum": ServerSetting(_NO_VACUUM, "on"),
    "compute_query_id": ServerSetting(_NO_STATEMENTS, "auto"),
    "default_transaction_read_only": ServerSetting(
        Tradeoff({When.EXTENDED: "Sessions cannot write unless they override this."}), "off"
    ),
    "hot_standby_feedback": ServerSetting(
        when_off("A vacuum can cancel long queries on the standbys.")
    ),
    "max_locks_per_transaction": ServerSetting(
        Tradeoff({When.LOWERED: "A dump or a migration can lock fewer tables."}), "64"
    ),
    "max_logical_replication_workers": ServerSetting(
        when_off("This cluster's subscriptions stop."), "4"
    ),
    "max_prepared_transactions": ServerSetting(when_off("PREPARE TRANSACTION fails.")),
    "pg_stat_statements.track": ServerSetting(_NO_STATEMENTS, "top"),
    "shared_preload_libraries": ServerSetting(
        Tradeoff({When.REDUCED: "What needs {gone} stops working."})
    ),
    "summarize_wal": ServerSetting(
        when_off("pg_basebackup --incremental can no longer build on earlier backups.")
    ),
    "track_activities": ServerSetting(_NO_STATEMENTS, "on"),
    "track_commit_timestamp": ServerSetting(
        Tradeoff(
            {When.TURNED_OFF: "PostgreSQL deletes the recorded commit times for good."},
            loses_data=When.TURNED_OFF,
        )
    ),
    "track_counts": ServerSetting(_NO_VACUUM, "on"),
    "wal_level": ServerSetting(
        when_off("Logical replication from this cluster is no longer possible.")
    ),
}
