"""Reads the SQL scripts of pg_dump and pg_dumpall, and the errors of a restore. Pure."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import accumulate

from pgha.commands.postgres import quote_identifier, quote_literal

# How many transaction IDs a running cluster consumes to catch up with a source.
MOST_XIDS = 5_000_000

_NAME = r'(?:"[^"]*")+|[^\s;"]+'
# Between two statements: white space and comments.
_GAP = re.compile(r"(?:\s+|--[^\n]*)*")
# pg_dump doubles each quote within a text, so backslashes need no care.
_TOKEN = re.compile(r"""'[^']*'|"[^"]*"|(?<![\w$])(\$\w*\$).*?\1|;""", re.DOTALL)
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
_GRANTOR = re.compile(rf"(GRANT .*) GRANTED BY ({_NAME});", re.DOTALL)
# Their values are lists of quoted names already (src/bin/pg_dump/dumputils.c).
_LISTS = ("search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries")
_SHOWN = 100
# In place of a role's name, for statements that concern all of them.
ALL_ROLES = ""


def statements(script: str) -> Iterator[str]:
    """Split a script into its statements and psql's commands, without the comments between them.

    "-- x\\nSELECT ';';\\n\\\\connect a\\n" gives "SELECT ';';" and "\\\\connect a".
    """
    at = 0
    while (gap := _GAP.match(script, at)) and (at := gap.end()) < len(script):
        if script[at] == "\\":
            end = script.find("\n", at)
        else:
            end = next((t.end() for t in _TOKEN.finditer(script, at) if t[0] == ";"), -1)
        end = len(script) if end < 0 else end
        yield script[at:end]
        at = end


def fingerprint(found: Iterable[str]) -> str:
    """Return a hash of statements that is the same for two dumps of the same objects."""
    text = "\n".join(each for each in found if not each.startswith("\\"))
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()


def of_session(statement: str) -> bool:
    """Tell whether a statement only sets up the session that runs the script."""
    return _OF_SESSION.match(statement) is not None


def without_column_versions(found: Iterable[str]) -> Iterator[str]:
    """Leave out the option `pg_attver`, which PostgreSQL gives each column from 17.12 on.

    An older pg_dump, such as 18.6's, takes it for a user's option, and no server accepts it. A
    restore forms all values anew, so it needs none.
    """
    for statement in found:
        match = _COLUMN_OPTIONS.fullmatch(statement) if "pg_attver=" in statement else None
        if match is None:
            yield statement
        elif kept := [o for o in match[2].split(", ") if not o.startswith("pg_attver=")]:
            yield f"{match[1]} ({', '.join(kept)});"


# --- a database itself ---------------------------------------------------------------------------


def create_database(found: Iterable[str], name: str) -> str:
    """Return the CREATE DATABASE of `pg_dump --create`, for a database of another name."""
    options = next(match[1] for each in found if (match := _CREATE_DATABASE.match(each)))
    return f"CREATE DATABASE {quote_identifier(name)} {options}"


def database_properties(found: Iterable[str]) -> list[str]:
    """Return what `pg_dump --create` says of the database's owner, rights, limits and settings."""
    return [each for each in found if _OF_DATABASE.match(each) or of_session(each)]


# --- roles ---------------------------------------------------------------------------------------


def role_fingerprints(found: Iterable[str]) -> dict[str, str]:
    """Return a hash of what `pg_dumpall --roles-only` says of each role, memberships included."""
    said: dict[str, list[str]] = {}
    for statement in found:
        if not of_session(statement):
            # PostgreSQL's own roles are on every server: their memberships count for the other one.
            names = [name for name in _roles_of(statement) if not name.startswith("pg_")]
            said.setdefault(names[-1] if names else ALL_ROLES, []).append(statement)
    return {name: fingerprint(sorted(each)) for name, each in said.items()}


def for_roles(
    found: Iterable[str], *, new: Collection[str], here: Collection[str], own: Collection[str]
) -> list[str]:
    """Return those statements of `pg_dumpall --roles-only` that concern the roles `new`.

    here: roles that need not be made. own: roles that keep their attributes and passwords.
    """

    def is_wanted(statement: str) -> bool:
        names = _roles_of(statement)
        if statement.startswith("CREATE ROLE ") and names[0] in here:
            return False
        if _ATTRIBUTES.match(statement) and names[0] in own:
            return False
        return any(name in new for name in names)

    return [each for each in found if of_session(each) or is_wanted(each)]


def _roles_of(statement: str) -> tuple[str, ...]:
    """Return the roles that a statement is about; a member is last."""
    match = next(filter(None, (pattern.match(statement) for pattern in _OF_ROLES)), None)
    if match is None or statement.startswith("ALTER ROLE ALL "):
        return (ALL_ROLES,)
    return tuple(map(_unquoted, match.groups()))


def without_grantor(statement: str, first_superuser: str) -> str:
    """Let this server's first superuser grant what the other server's has granted.

    Only the role that initdb made may grant a role without being its administrator (PostgreSQL 17,
    "GRANT on Roles"), and its name differs from server to server.
    """
    match = _GRANTOR.fullmatch(statement)
    return f"{match[1]};" if match and _unquoted(match[2]) == first_superuser else statement


def setting_of_all_roles(entry: str) -> str:
    """Return the statement for an entry of pg_db_role_setting that pg_dumpall passes over.

    "work_mem=9MB" gives `ALTER ROLE ALL SET "work_mem" TO '9MB';`.
    """
    name, _, value = entry.partition("=")
    is_list = name in _LISTS and value not in ("", '""')
    written = value if is_list else quote_literal("" if name in _LISTS else value)
    return f"ALTER ROLE ALL SET {quote_identifier(name)} TO {written};"


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


# --- errors --------------------------------------------------------------------------------------

_OF_PSQL = re.compile(r"^psql:.*?:(\d+): ERROR: +(.*?)(?: at character \d+)?$", re.MULTILINE)
_OF_RESTORE = re.compile(r"^pg_restore: error: ", re.MULTILINE)
_WARNING = re.compile(r"^pg_dump(?:all)?: warning: (.*)$", re.MULTILINE)


def errors_of_psql(sent: Sequence[str], stderr: str) -> list[str]:
    """Return a line for each statement that failed; psql got them joined by line ends."""
    last_lines = list(accumulate(each.count("\n") + 1 for each in sent))

    def at(line: int) -> str:
        return next((s for s, last in zip(sent, last_lines, strict=True) if line <= last), "")

    return [f"{_head(at(int(line)))}: {why}" for line, why in _OF_PSQL.findall(stderr)]


def errors_of_restore(stderr: str) -> list[str]:
    """Return a line for each error that pg_restore went on after."""
    found = []
    for error in _OF_RESTORE.split(stderr)[1:]:
        why = re.sub(r"could not execute query: |ERROR: +", "", error.partition("\n")[0])
        command = error.partition("\nCommand was: ")[2]
        found.append(f"{_head(next(statements(command), ''))}: {why}" if command else why)
    return found


def warnings_of_dump(stderr: str) -> list[str]:
    """Return what pg_dump says it passes over."""
    return _WARNING.findall(stderr)


def _head(statement: str) -> str:
    """Return a statement's first words. Passwords stand in texts, and so behind a quote."""
    return re.split(r"[\n(;]|E?'|\$\w*\$", statement, maxsplit=1)[0][:_SHOWN].strip()


def dump_options(tables: Sequence[str], *, plain: bool) -> tuple[str, ...]:
    """Return the options of `db.dump`. With `--table`, a partitioned table would have no rows."""
    # Our sessions' search_path has no schema of the user's.
    qualified = (t if "." in "".join(t.split('"')[::2]) else f"public.{t}" for t in tables)
    chosen = (f"--table-and-children={pattern}" for pattern in qualified)
    return (f"--format={'plain' if plain else 'custom'}", "--strict-names", *chosen)
