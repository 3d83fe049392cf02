"""The settings of every session that pgha opens for its own work.

Pure. A database's owner can create objects that shadow the catalog's, and set parameters for every
user who connects. PostgreSQL has no switch that ignores such settings, but a connection's options
override them from the start, and survive RESET (PostgreSQL 17, "Setting Parameters"). So this
module pins the parameters that decide what a statement means and whether it may run.
"""

from __future__ import annotations

from collections.abc import Mapping

from pgha.commands.postgres import quote_literal
from pgha.time_scale import scale_variables

_ALWAYS = {
    # pg_temp is searched first unless it is listed explicitly.
    "search_path": "pg_catalog, pg_temp",
    "role": "none",
    "local_preload_libraries": "",
    "standard_conforming_strings": "on",
    "array_nulls": "on",
    "transform_null_equals": "off",
    "quote_all_identifiers": "off",
    "restrict_nonsystem_relation_kind": "",
    "exit_on_error": "off",
    "default_transaction_read_only": "off",
    "default_transaction_deferrable": "off",
    # A standby does not accept `serializable`.
    "default_transaction_isolation": "read committed",
    "synchronous_commit": "on",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
}
_FOR_QUERIES = {
    # Raise an error instead of running a row security policy.
    "row_security": "off",
    # Avoid any conversion, because the names of roles and databases have no encoding of their own.
    "client_encoding": "SQL_ASCII",
    "client_min_messages": "warning",
    "DateStyle": "ISO, MDY",
    "IntervalStyle": "postgres",
    "TimeZone": "UTC",
    "extra_float_digits": "1",
    "bytea_output": "hex",
    "plpgsql.extra_errors": "none",
    "debug_parallel_query": "off",
    "jit": "off",
}
_FOR_SUPERUSERS = {
    # A login trigger that writes would also wait for a quorum, which a new primary does not have
    # yet.
    "event_triggers": "off",
    "session_preload_libraries": "",
    # pgha's statements are not the slow ones that users look for, and some contain a password
    # verifier.
    "log_min_duration_statement": "-1",
    "pg_stat_statements.track": "none",
}


def options(*, superuser: bool = True, dumps: bool = False, **changes: str | None) -> str:
    r"""Return the value of PGOPTIONS: `-csearch_path=pg_catalog,\ pg_temp -crole=none …`.

    superuser: if false, omit the settings that only a superuser may set.
    dumps: for dumps and restores, which choose their own formats, and need the database's encoding
        and time zone.
    changes: settings to override or add; None omits a setting.
    """
    settings = {
        **_ALWAYS,
        **({} if dumps else _FOR_QUERIES),
        **(_FOR_SUPERUSERS if superuser else {}),
        **changes,
    }
    words = (f"-c{name}={value}" for name, value in settings.items() if value is not None)
    return " ".join(word.replace("\\", "\\\\").replace(" ", "\\ ") for word in words)


def privileged(*words: str) -> tuple[str, ...]:
    """Wrap a command line so that its client programs connect with the superuser's options."""
    return ("env", f"PGOPTIONS={options()}", *words)


# The least that a session needs in order to read the catalogs safely, for a client other than psql.
SEARCH_PATH_SQL = f"SET search_path = {_ALWAYS['search_path']}"


def statements() -> str:
    """Return a psql script that pins the session's settings, on any version and through poolers.

    It replaces PGOPTIONS, which poolers reject. A user who is not a superuser keeps their default
    role, which may be the one that can read the data.
    """
    pairs = ", ".join(f"('{name}', {quote_literal(value)})" for name, value in _ALWAYS.items())
    return f"""SET search_path = {_ALWAYS["search_path"]}; SET statement_timeout = 0;
SELECT 'SET ROLE NONE' FROM pg_roles WHERE rolname = session_user AND rolsuper \\gexec
SELECT count(set_config(name, wanted, false)) AS pinned
FROM (VALUES {pairs}) v (name, wanted) JOIN pg_settings USING (name)
WHERE context = 'user' AND setting <> wanted \\gset
SELECT 'SET client_encoding = ' || quote_literal(getdatabaseencoding()) \\gexec
"""


# Keeps statements out of the logs. It sets no statement timeout, because a statement that is
# cancelled while it waits for the quorum would be reported as successful.
NO_LOGGING_SQL = """SET statement_timeout = 0;
SET log_statement = 'none';
SET log_min_error_statement = 'panic';
SET log_min_duration_statement = -1;
SET log_min_duration_sample = -1;
SET log_transaction_sample_rate = 0;
SET log_duration = off;
SET track_activities = off;
"""


def environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return a small, fixed environment, so that none of the caller's variables reach a server."""
    base = {
        "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": "/var/lib/postgresql",
        "LC_ALL": "C.UTF-8",
        "TZ": "UTC",
    }
    return {**base, **scale_variables(), **(extra or {})}
