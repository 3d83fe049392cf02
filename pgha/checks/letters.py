"""Databases in which full-text search and pg_trgm know letters of ASCII alone: `init` of
version 0.1 made them so. Nothing fails there; words in other letters are not found."""

from __future__ import annotations

from pgha.commands import session
from pgha.commands.base import Command
from pgha.settings.load import Settings

# Whether it is so is asked in the database itself: it depends on PostgreSQL's version as well.
_SCRIPT = r"""
ask() { PGDATABASE=$1 psql -XAtq -h /var/run/postgresql -p "$port" -U "$user" -c "$2" < /dev/null; }
port=$1 user=$2
ask template1 "SELECT datname FROM pg_database WHERE datallowconn AND datname <> 'template1'
    AND datctype IN ('C', 'POSIX') AND datlocprovider <> 'c'
    AND pg_encoding_to_char(encoding) = 'UTF8' ORDER BY oid LIMIT 20" |
    while IFS= read -r name; do
        ask "$name" "SELECT current_database()
            WHERE NOT to_tsvector('simple', 'Привет') @@ to_tsquery('simple', 'привет')"
    done
"""


def ask_letters(settings: Settings) -> Command:
    """Their names, a line each; in the primary's container."""
    words = ("sh", "-c", _SCRIPT, "doctor", str(settings.pgport), settings.postgres_user)
    return Command(session.privileged(*words), user="postgres")
