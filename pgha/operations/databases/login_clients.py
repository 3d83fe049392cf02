"""Decides which sessions show that a login still has clients.

Pure. Tracing names a client's container, but sees only the sessions that are open at one moment. So
PostgreSQL also watches for a few seconds, which finds clients that connect for each request.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from pgha.commands.postgres import quote_literal
from pgha.operations.databases.psql import do_block
from pgha.operations.drill.clients import Client

WATCH_S, POLL_S = 3.0, 0.005


class Sighting(NamedTuple):
    """A session that PostgreSQL had at some time during the watch.

    was_used: it began, or was not idle, during the watch.
    """

    login: str
    database: str
    application: str
    address: str
    was_used: bool


def watch_sql(logins: Collection[str]) -> str:
    """Return the script that prints each Sighting of these logins, as a JSON array."""
    body = f"""DECLARE seen jsonb[] := '{{}}'; BEGIN
WHILE clock_timestamp() < now() + interval '{WATCH_S:g} s' LOOP
  seen := ARRAY(SELECT unnest(seen) UNION SELECT jsonb_build_array(usename, coalesce(datname, ''),
    application_name, host(client_addr), (state = 'idle' AND state_change < now()) IS NOT TRUE)
    FROM pg_stat_activity
    WHERE usename IN ({", ".join(map(quote_literal, logins))}) AND client_addr IS NOT NULL);
  PERFORM pg_sleep({POLL_S:g}), pg_stat_clear_snapshot();
END LOOP;
PERFORM set_config('pgha_rotation.seen', to_jsonb(seen)::text, true); END"""
    return f"{do_block(body)}\nSELECT current_setting('pgha_rotation.seen')"


def name_clients(
    logins: Collection[str],
    traced: Iterable[Client],
    seen: Iterable[Sighting],
    origins: Mapping[str, str],
    poolers: Collection[str],
) -> dict[str, list[str]]:
    """Return the descriptions of each login's clients.

    origins: what is known to be at each address.
    poolers: the addresses of the poolers, whose idle connections are not clients.
    """
    found = {each for each in traced if each.role in logins}
    named = {(each.role, each.database, each.application) for each in found}
    for login, database, application, address, was_used in seen:
        if (login, database, application) not in named and (was_used or address not in poolers):
            found.add(Client(origins.get(address, address), login, database, application))
    return {name: sorted({str(each) for each in found if each.role == name}) for name in logins}
