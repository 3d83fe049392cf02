"""`changes`: the largest deletes and updates in a time span, and all DDL that removes or alters."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import ask, on_primary, read_catalog
from pgha.cluster.procedures.logs import start_of
from pgha.cluster.procedures.undo import helper
from pgha.errors import Refused, Usage
from pgha.operations.databases.catalog import check_name
from pgha.protocol import verbs
from pgha.protocol.recovery import LATEST
from pgha.protocol.undo import CATALOG, Changes


def changes(
    context: Context,
    database: str,
    since: str | datetime,
    until: str | datetime | None,
    table: str,
    limit: int,
    action: str = "",
) -> Changes:
    """Raises Usage, Refused, Failed."""
    check_name(database, but=("template0",))
    now = datetime.now(UTC)
    # The hosts' clocks may be ahead of this one.
    first, last = (start_of(each, now).timestamp() for each in (since, until or now + timedelta(1)))
    if first >= min(last, now.timestamp()):
        raise Usage("--since must be in the past, and earlier than --until.")
    if not 1 <= limit <= 1000:
        raise Usage("--limit must be a number from 1 to 1000.")
    if action not in ("", "deleted", "updated"):
        raise Usage("--action takes deleted or updated.")
    helper.require_repository(context)
    psql, catalog, missing = on_primary(context), {}, None
    try:
        read_catalog(context, psql).database(database)
    except Refused as refusal:  # It may have been dropped.
        missing = refusal
    else:
        catalog = json.loads(ask(context, psql, CATALOG, database))
    # The scan reports gaps itself. WAL that cannot be uploaded would be one that it cannot see.
    origin = helper.locate(context, LATEST, tolerates_gaps=True)
    backups = helper.backups_of(context, origin)
    call = verbs.ListChanges(backups, catalog, first, last, table, limit, action)
    found = helper.run(context, f"Find changes in {database}", origin, call)
    if missing and not (found.transactions or found.gaps):
        raise missing
    return replace(found, notes=(missing.message, *found.notes)) if missing else found
