"""Finds what a take-over would change for the clients of a database. Functions raise Failed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pgha.commands.dump import setting_statement
from pgha.commands.postgres import quote_identifier
from pgha.commands.providers import Provider
from pgha.commands.source_inspection import SETTINGS
from pgha.messages.shown import format_list
from pgha.node.postgres.move import publisher
from pgha.node.postgres.move.database_pair import DatabasePair
from pgha.protocol import paths

_OTHER_WRITERS = """ARRAY(SELECT 'prepared transaction ' || gid FROM pg_prepared_xacts
  WHERE database = current_database()
 UNION ALL SELECT 'subscription ' || subname
  FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
  WHERE subenabled AND datname = current_database())"""
_WITHOUT_PASSWORD = "ARRAY(SELECT rolname FROM pg_authid WHERE rolpassword ~ '^SCRAM' IS NOT TRUE)"


def client_obstacle(
    pair: DatabasePair, provider: Provider, login_errors: Mapping[str, str], *, stopped: bool
) -> str:
    """Return why something could go on writing to the source, or not log in here; else "".

    stopped: the clients of a database that pgha cannot close must have disconnected by now.
    """
    found = publisher.clients(pair.there, provider)
    roles = sorted({role for _, role, _ in found} - {"", *provider.services})
    if writers := pair.there.value(_OTHER_WRITERS):
        return f"{format_list(writers)} could still write to it. Finish or disable that first"
    if not pair.database.closable and roles and stopped:
        return f"pgha cannot close it, and {format_list(roles)} is connected. Stop those clients"
    if kept := sorted({r for _, r, may in found if r and not may and pair.database.closable}):
        return (
            f"this user may not terminate the sessions of {format_list(kept)}. Stop those clients, "
            "or grant it pg_signal_backend"
        )
    if bare := sorted({*roles} & {*pair.here.value(_WITHOUT_PASSWORD)}):
        return f"{format_list(bare)} uses it, but has no password here. Set it: inv user.passwords"
    for role in (each for each in roles if each in login_errors):
        return (
            f"{role} uses it, but cannot log in here ({login_errors[role]}). Give it the same "
            "password here, or stop those clients and give them the cluster's"
        )
    return ""


def carried_settings(pair: DatabasePair) -> tuple[str, list[str]]:
    """Return the statements that give a database the source server's settings, and notes."""
    chosen = pair.here.value(f"""ARRAY(SELECT lower(name) FROM pg_file_settings
 WHERE sourcefile LIKE '%/{paths.SETTINGS_CONF.name}')""")
    statements, notes = "", []
    for entry in pair.there.value(SETTINGS):
        if entry.partition("=")[0].lower() in chosen:
            continue
        statement = setting_statement(entry, f"DATABASE {quote_identifier(pair.name)}")
        trial = f"BEGIN; {statement}\n\\echo :ERROR\nROLLBACK;"
        if pair.here.run(f"\\set ON_ERROR_STOP 0\n{trial}\n\\set ON_ERROR_STOP 1") == ["false"]:
            statements += statement
        else:
            notes.append(f"The source's setting {entry} is not valid here, and is left out.")
    return statements, notes


def changed_extensions(pair: DatabasePair) -> Iterator[str]:
    query = "(SELECT json_object_agg(extname, extversion) FROM pg_extension)"
    theirs = pair.there.value(query) or {}
    for name, version in (pair.here.value(query) or {}).items():
        if theirs.get(name, version) != version:
            yield f"The extension {name} has version {version} here, and {theirs[name]} there."
