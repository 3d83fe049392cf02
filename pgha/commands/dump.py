"""Reads the SQL scripts of pg_dump and pg_dumpall, and the errors of a restore. Pure."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import accumulate

from pgha.commands.postgres import quote_identifier, quote_literal
from pgha.commands.providers import Provider
from pgha.messages.program_output import error_text
from pgha.programs.load.splitter import Splitter, parse_statement

# The most transaction IDs that a running cluster will consume to catch up with a source server.
MAX_CATCH_UP_XIDS = 5_000_000

_NAME = r'(?:"[^"]*")+|[^\s;"]+'
_COLUMN_OPTIONS = re.compile(
    r"(ALTER (?:FOREIGN TABLE|TABLE|MATERIALIZED VIEW) .* ALTER COLUMN .* SET) \(([^()]*)\);",
    re.DOTALL,
)
_CREATE_DATABASE = re.compile(rf"CREATE DATABASE (?:{_NAME}) (WITH .*)", re.DOTALL)
_OF_DATABASE = re.compile(
    r"(?:ALTER|COMMENT ON|(?:GRANT|REVOKE) [A-Z, ]+ ON) DATABASE "
    rf"|SECURITY LABEL FOR (?:{_NAME}) ON DATABASE |ALTER ROLE (?:{_NAME}) IN DATABASE "
)
_OF_SESSION = re.compile(r"\\restrict |SET |RESET |SELECT pg_catalog\.set_config\(")
_OF_ROLES = (
    re.compile(rf"(?:CREATE|ALTER|COMMENT ON) ROLE ({_NAME})"),
    re.compile(rf"SECURITY LABEL FOR (?:{_NAME}) ON ROLE ({_NAME})"),
    re.compile(rf"GRANT ({_NAME}) TO ({_NAME})"),
    re.compile(rf"GRANT [A-Z, ]+ ON PARAMETER (?:{_NAME}) TO (?!PUBLIC\b)({_NAME})"),
)
_ATTRIBUTES = re.compile(rf"ALTER ROLE (?:{_NAME}) WITH ")
_SUPERUSER = re.compile(rf"{_ATTRIBUTES.pattern}SUPERUSER ")
_GRANTOR = re.compile(rf"(GRANT .*) GRANTED BY ({_NAME});", re.DOTALL)
# Settings whose values are already lists of quoted names (src/bin/pg_dump/dumputils.c).
_LISTS = ("search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries")
_MAX_HEAD_LENGTH = 100
# Stands in for a role's name in statements that concern all roles.
ALL_ROLES = ""
MISSING_LIBRARY = "was left out, because the image lacks that library."


def split_statements(script: str) -> Iterator[str]:
    """Split a script into its SQL statements and psql meta-commands, dropping comments.

    `SELECT ';';` is one statement. A meta-command ends at the end of its line.
    """
    splitter = Splitter()
    for line in (*script.split("\n"), ";"):
        if splitter.is_between_statements and line.startswith("\\"):
            yield line
        else:
            yield from (f"{each.text};" for each in splitter.take(f"{line}\n"))


def _break_after_semicolons(statement: str) -> str:
    """Lay out a BEGIN ATOMIC body or a rule as it is in the fingerprints of pgha 0.4."""
    mask = parse_statement(statement).mask if ";" in statement[:-1] else ""
    for gap in reversed([*re.finditer(r"(?<=;)\s*", mask)]):
        statement = f"{statement[: gap.start()]}\n{statement[gap.end() :]}"
    return statement


def fingerprint(found: Iterable[str]) -> str:
    """Return a hash of statements that is the same for two dumps of the same objects."""
    text = "\n".join(_break_after_semicolons(e) for e in found if not e.startswith("\\"))
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()


def differences(theirs: Iterable[str], ours: Iterable[str]) -> dict[str, str]:
    """Return a description of each statement that only one of two schemas has, by a short digest.

    First words are compared too. So an object that the two versions have always formatted
    differently gives a new difference once one side has dropped it.
    """

    def entries(found: Iterable[str]) -> set[str]:
        kept = [each for each in found if not (each.startswith("\\") or is_session_setup(each))]
        return {*kept, *map(_statement_head, kept)}

    changed = sorted(entries(theirs) ^ entries(ours))
    return {fingerprint([each])[:10]: _statement_head(each) for each in changed}


def is_session_setup(statement: str) -> bool:
    """Tell whether a statement only sets up the session that runs the script."""
    return _OF_SESSION.match(statement) is not None


def without_column_versions(found: Iterable[str]) -> Iterator[str]:
    """Remove the option `pg_attver`, which PostgreSQL gives each column from 17.12 on.

    An older pg_dump, such as 18.6's, mistakes it for a user's option, and no server accepts it. A
    restore recreates all values, so it does not need the option.
    """
    for statement in found:
        match = _COLUMN_OPTIONS.fullmatch(statement) if "pg_attver=" in statement else None
        if match is None:
            yield statement
        elif kept := [o for o in match[2].split(", ") if not o.startswith("pg_attver=")]:
            yield f"{match[1]} ({', '.join(kept)});"


# --- database properties -------------------------------------------------------------------------


def create_database(found: Iterable[str], name: str) -> str:
    """Return the CREATE DATABASE statement of `pg_dump --create`, with another database name."""
    options = next(match[1] for each in found if (match := _CREATE_DATABASE.match(each)))
    return f"CREATE DATABASE {quote_identifier(name)} {options}"


def database_properties(found: Iterable[str]) -> list[str]:
    """Return the `pg_dump --create` statements for owner, privileges, limits and settings."""
    kept = (each for each in found if _OF_DATABASE.match(each) or is_session_setup(each))
    # The access methods and tablespaces of tables do not exist yet.
    return [each for each in kept if not each.startswith("SET default_table")]


def database_contents(found: Iterable[str]) -> list[str]:
    """Return the `pg_dump --create` statements that can run in a database of any name."""
    of_database = (_CREATE_DATABASE, _OF_DATABASE, re.compile(r"\\"))
    return [each for each in found if not any(pattern.match(each) for pattern in of_database)]


def preloaded_libraries(statement: str) -> list[str]:
    """Return the libraries that an ALTER ROLE or ALTER DATABASE statement loads at each login."""
    found = re.fullmatch(r'ALTER .* SET "?session_preload_libraries"? TO (.*);', statement)
    return re.findall(r"[^\s,'\"]+", found[1]) if found else []


# --- roles ---------------------------------------------------------------------------------------


def role_fingerprints(found: Iterable[str]) -> dict[str, str]:
    """Return a hash of each role's `pg_dumpall --roles-only` statements, with its memberships."""
    by_role: dict[str, list[str]] = {}
    for statement in found:
        if not is_session_setup(statement):
            # PostgreSQL's built-in roles exist on every server, so a membership counts towards the
            # other role.
            names = [name for name in _roles_in_statement(statement) if not name.startswith("pg_")]
            by_role.setdefault(names[-1] if names else ALL_ROLES, []).append(statement)
    return {name: fingerprint(sorted(each)) for name, each in by_role.items()}


def statements_for_roles(
    found: Iterable[str], *, new: Collection[str], here: Collection[str], own: Collection[str]
) -> list[str]:
    """Return the statements of `pg_dumpall --roles-only` that concern the roles in `new`.

    here: the roles that already exist, and need not be created.
    own: the roles that keep their current attributes and passwords.
    """

    def is_wanted(statement: str) -> bool:
        names = _roles_in_statement(statement)
        if statement.startswith("CREATE ROLE ") and names[0] in here:
            return False
        if _ATTRIBUTES.match(statement) and names[0] in own:
            return False
        return any(name in new for name in names)

    return [each for each in found if is_session_setup(each) or is_wanted(each)]


def for_roles(
    found: Sequence[str], needed: Collection[str] | None, provider: Provider
) -> Iterator[str]:
    """Yield the statements of `pg_dumpall --roles-only` that concern only the needed roles.

    Privileges may refer to a provider's own roles, which include all of its superusers. So these
    are created, but without attributes or settings.

    needed: the roles to copy; None for all.
    """
    attributes = (each for each in found if provider.name and _SUPERUSER.match(each))
    superusers = {_roles_in_statement(each)[0] for each in attributes}
    for statement in found:
        names = [n for n in _roles_in_statement(statement) if n and not n.startswith("pg_")]
        is_foreign = any(name in superusers or provider.owns_role(name) for name in names)
        is_needed = needed is None or all(name in needed for name in names)
        if is_needed and not (is_foreign and statement.startswith("ALTER ROLE")):
            yield statement


def _roles_in_statement(statement: str) -> tuple[str, ...]:
    """Return the roles that a statement is about.

    In a membership grant, the member is last.
    """
    match = next(filter(None, (pattern.match(statement) for pattern in _OF_ROLES)), None)
    if match is None or statement.startswith("ALTER ROLE ALL "):
        return (ALL_ROLES,)
    return tuple(map(_unquoted, match.groups()))


def without_grantor(statement: str, first_superuser: str) -> str:
    """Remove GRANTED BY if the grantor is the source server's bootstrap superuser.

    Only the role that initdb created may grant a role without being its administrator (PostgreSQL
    17, "GRANT on Roles"), and that role's name differs between servers.
    """
    match = _GRANTOR.fullmatch(statement)
    return f"{match[1]};" if match and _unquoted(match[2]) == first_superuser else statement


def setting_statement(entry: str, of: str = "ROLE ALL") -> str:
    """Return the statement for a setting that pg_dumpall omits.

    The pg_db_role_setting entry "work_mem=9MB" gives `ALTER ROLE ALL SET "work_mem" TO '9MB';`.
    """
    name, _, value = entry.partition("=")
    is_list = name in _LISTS and value not in ("", '""')
    written = value if is_list else quote_literal("" if name in _LISTS else value)
    return f"ALTER {of} SET {quote_identifier(name)} TO {written};"


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


# --- errors --------------------------------------------------------------------------------------

_OF_PSQL = re.compile(r"^psql:[^\n]*?:(\d+): ERROR: +(.*?)(?=^psql:|\Z)", re.MULTILINE | re.DOTALL)
_OF_RESTORE = re.compile(r"^pg_restore: error: ", re.MULTILINE)
_WARNING = re.compile(r"^pg_dump(?:all)?: warning: (.*)$", re.MULTILINE)


def _why(error: str) -> str:
    """Return an error with its detail, hint and context, but without prefixes or its statement."""
    text = error_text(f"error: {error.partition('Command was: ')[0]}")
    return re.sub(r"^error: |could not execute query: |ERROR: +", "", text)


def parse_psql_errors(sent: Sequence[str], stderr: str) -> list[str]:
    """Return a line for each failed statement, given psql's standard error.

    sent: the statements, which psql received joined by newlines.
    """
    last_lines = list(accumulate(each.count("\n") + 1 for each in sent))

    def at(line: int) -> str:
        return next((s for s, last in zip(sent, last_lines, strict=True) if line <= last), "")

    found = _OF_PSQL.findall(stderr)
    return [f"{_statement_head(at(int(line)))}: {_why(why)}" for line, why in found]


def parse_restore_errors(stderr: str) -> list[str]:
    """Return a line for each error after which pg_restore continued."""
    found = []
    for error in _OF_RESTORE.split(stderr)[1:]:
        why = _why(error)
        command = error.partition("\nCommand was: ")[2]
        found.append(
            f"{_statement_head(next(split_statements(command), ''))}: {why}" if command else why
        )
    return found


def is_harmless(error: str) -> bool:
    """Tell whether a skipped statement deserves only a note.

    An extension's functions change between versions. A user's missing function has its own error.
    """
    grant = r"(?:GRANT|REVOKE) .* ON FUNCTION .*: function .* does not exist( .*)?"
    return error.endswith(MISSING_LIBRARY) or re.fullmatch(grant, error) is not None


def parse_dump_warnings(stderr: str) -> list[str]:
    """Return pg_dump's warnings, which name the objects that it skipped."""
    return _WARNING.findall(stderr)


def _statement_head(statement: str) -> str:
    """Return a statement's first words, ending before any string, which could be a password."""
    return re.split(r"[\n(;]|E?'|\$\w*\$", statement, maxsplit=1)[0][:_MAX_HEAD_LENGTH].strip()


def dump_options(tables: Sequence[str], *, plain: bool) -> tuple[str, ...]:
    """Return the pg_dump options for `db.dump`.

    `--table-and-children` is used because `--table` would dump a partitioned table without rows.
    """
    # The search_path of pgha's sessions has no user schema, so table names must be qualified.
    qualified = (t if "." in "".join(t.split('"')[::2]) else f"public.{t}" for t in tables)
    chosen = (f"--table-and-children={pattern}" for pattern in qualified)
    return (f"--format={'plain' if plain else 'custom'}", "--strict-names", *chosen)
