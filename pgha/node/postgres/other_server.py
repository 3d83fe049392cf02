"""Asks the server that `init --from` names."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from typing import Any

from pgha.commands import postgres as commands
from pgha.commands.source import Source
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres.data import bindir

ASK_S = 60.0
APPLICATION = "pgha copy"

_FILES = f"""SELECT json_build_object(
 'standby', pg_is_in_recovery(),
 'built', version(),
 'page_bytes', current_setting('block_size')::int,
 'segment_bytes', pg_size_bytes(current_setting('wal_segment_size')),
 'superusers', ARRAY(SELECT rolname FROM pg_roles WHERE rolsuper AND rolcanlogin ORDER BY oid),
 'tablespaces', ARRAY(SELECT spcname FROM pg_tablespace WHERE spcname !~ '^pg_'),
 'prepared', (SELECT count(*) FROM pg_prepared_xacts),
 'clients', ARRAY(SELECT DISTINCT usename || ' in ' || datname FROM pg_stat_activity
   WHERE backend_type = 'client backend' AND application_name <> '{APPLICATION}'
   AND pid <> pg_backend_pid() AND datname IS NOT NULL AND usename IS NOT NULL));
"""
# A C library other than GNU's tells no version.
_SORTED = """SELECT json_build_array(current_database(), provider, locale, coalesce(version, ''))
FROM (SELECT datlocprovider, coalesce(datlocale, datcollate),
        pg_database_collation_actual_version(oid)
      FROM pg_database WHERE datname = current_database()
      UNION SELECT collprovider, coalesce(colllocale, collcollate), pg_collation_actual_version(oid)
      FROM pg_collation
      WHERE oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)
     ) s(provider, locale, version)
WHERE provider = 'i' OR provider = 'c' AND locale !~* '^(C|POSIX|C[.].*)$';
"""


def login(source: Source) -> dict[str, str]:
    """The environment of a program that connects to it."""
    limits = {"PGCONNECT_TIMEOUT": "10", "PGAPPNAME": APPLICATION}
    return {**limits, **({"PGPASSWORD": source.password} if source.password else {})}


def ask(source: Source, text: str, database: str = "", *, silent_s: float = ASK_S) -> list[str]:
    """The lines of an answer. Raises Failed with what the other server says."""
    uri = source.database(database) if database else source.uri
    words = (*commands.psql(bindir(), uri), "-v", "VERBOSITY=terse")
    done = process.run(words, timeout_s=silent_s, stdin=text, env=login(source))
    if done.status != 0:
        raise Failed("source", f"The other server does not answer as it should: {done.reason}.")
    return done.stdout.splitlines()


def files(source: Source, databases: Iterable[str]) -> dict[str, Any]:
    """What decides whether its files can be used here as they are. It has our major version.

    Raises Failed where it accepts no connection for replication.
    """
    (found,) = map(json.loads, ask(source, _FILES))
    (system,) = ask(source.with_options(replication="true"), "IDENTIFY_SYSTEM;\n")
    identifier, timeline, *_ = system.split("|")
    return {
        **found,
        "identifier": identifier,
        "timeline": int(timeline),
        "machine": os.uname().machine,
        "sorted": [json.loads(line) for name in databases for line in ask(source, _SORTED, name)],
    }
