"""The databases and roles that a cluster has: the query, and its answer as values. Pure."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Any

from pgha.commands.postgres import quote_identifier
from pgha.commands.probing import HEALTH_CHECK
from pgha.errors import Refused, Usage

TEMPLATES = ("template0", "template1")
SYSTEM = ("postgres", *TEMPLATES)
# An owner has this comment, and a hash of its verifier, until somebody was told its password. The
# hash makes the comment void once anybody sets another password.
UNTOLD = "pgha: nobody was told this password yet "
IS_GROUP = "rolname ~ '^pgha_(reads|writes|owns)_' AND NOT rolcanlogin"


class Right(StrEnum):
    """What the members of a group may do in its database."""

    READS = "reads"
    WRITES = "writes"

    @property
    def prefix(self) -> str:
        return f"pgha_{self}_"


@dataclass(frozen=True)
class Database:
    """One line of `db.list`. connections: sessions on the primary."""

    name: str
    owner: str
    size_bytes: int | None
    connections: int

    def as_dict(self) -> dict[str, object]:
        return asdict(self)


@dataclass(frozen=True)
class User:
    """One line of `user.list`. owns, reads, writes: names of databases."""

    name: str
    login: bool
    superuser: bool
    owns: tuple[str, ...]
    reads: tuple[str, ...]
    writes: tuple[str, ...]

    def as_dict(self) -> dict[str, object]:
        return asdict(self)


@dataclass(frozen=True)
class DatabaseEntry:
    """A row of pg_database.

    unfinished: `db.create` has made it, and not opened it yet. public: every role may connect.
    replicated: it has a logical slot or a subscription. groups: by the right that they have in it.
    locale: the options with which CREATE DATABASE makes one like it.
    """

    name: str
    owner: str
    oid: int = 0
    size_bytes: int | None = None
    connections: int = 0
    unfinished: bool = False
    public: bool = False
    replicated: bool = False
    groups: Mapping[Right, str] = field(default_factory=dict)
    locale: str = ""


@dataclass(frozen=True)
class RoleEntry:
    """A row of pg_authid. untold: see UNTOLD. unused: it owns nothing, and has no rights."""

    name: str
    login: bool = True
    superuser: bool = False
    untold: bool = False
    group: bool = False
    unused: bool = False
    member_of: tuple[str, ...] = ()


@dataclass(frozen=True)
class Catalog:
    """Both by their names."""

    databases: Mapping[str, DatabaseEntry]
    roles: Mapping[str, RoleEntry]

    def database(self, name: str) -> DatabaseEntry:
        """Return a database that must be there. Raises Refused."""
        found = self.databases.get(name)
        if found is None:
            raise Refused(f"There is no database {name}.", next="inv db.list", unchanged=True)
        if found.unfinished:
            raise Refused(
                f"An earlier db.create of {name} did not finish. Run it again.",
                next=f"inv db.create {shlex.quote(name)} --owner {shlex.quote(found.owner)}",
                unchanged=True,
            )
        return found

    def listed_databases(self) -> tuple[Database, ...]:
        """Return all but the templates."""
        return tuple(
            Database(name, each.owner, each.size_bytes, each.connections)
            for name, each in sorted(self.databases.items())
            if name not in TEMPLATES
        )

    def listed_users(self) -> tuple[User, ...]:
        """Return all roles but PostgreSQL's predefined ones and our groups."""
        roles = (role for _, role in sorted(self.roles.items()) if not role.group)
        return tuple(self._user(role) for role in roles if not role.name.startswith("pg_"))

    def _user(self, role: RoleEntry) -> User:
        databases = [d for name, d in sorted(self.databases.items()) if name not in TEMPLATES]
        owns = tuple(d.name for d in databases if d.owner == role.name)
        reads, writes = (
            tuple(d.name for d in databases if d.groups.get(right) in role.member_of)
            for right in Right
        )
        return User(role.name, role.login, role.superuser, owns, reads, writes)


def query(*, sizes: bool = False) -> str:
    """Return the statement whose one value `parse` reads. sizes: those take a look at each file.

    A group belongs to the database to which it may connect, so that both can be renamed.
    """
    return f"""SELECT json_build_object('databases', (SELECT json_agg(d) FROM (SELECT
  datname AS name, pg_get_userbyid(datdba) AS owner, oid::int8,
  {"pg_database_size(oid)" if sizes else "NULL"} AS size_bytes,
  (SELECT count(*) FROM pg_stat_activity WHERE datid = d.oid AND pid <> pg_backend_pid()
    AND backend_type = 'client backend'
    AND application_name NOT IN ('pgha', '{HEALTH_CHECK}')) AS connections,
  NOT datallowconn AND datconnlimit = 0 AND datacl IS NULL AS unfinished,
  has_database_privilege('public', oid, 'CONNECT') AS public,
  EXISTS (SELECT FROM pg_replication_slots WHERE datoid = d.oid)
    OR EXISTS (SELECT FROM pg_subscription WHERE subdbid = d.oid) AS replicated,
  ARRAY(SELECT rolname FROM aclexplode(datacl) JOIN pg_roles r ON r.oid = grantee
    WHERE privilege_type = 'CONNECT' AND {IS_GROUP} ORDER BY 1) AS groups,
  format('ENCODING %L LC_COLLATE %L LC_CTYPE %L LOCALE_PROVIDER ', pg_encoding_to_char(encoding),
    datcollate, datctype) || CASE datlocprovider
    WHEN 'i' THEN format('icu ICU_LOCALE %L', datlocale)
      || coalesce(' ICU_RULES ' || quote_literal(daticurules), '')
    WHEN 'b' THEN format('builtin BUILTIN_LOCALE %L', datlocale) ELSE 'libc' END AS locale
  FROM pg_database d) d),
'roles', (SELECT json_agg(r) FROM (SELECT
  rolname AS name, rolcanlogin AS login, rolsuper AS superuser, {IS_GROUP} AS "group",
  (shobj_description(oid, 'pg_authid') = '{UNTOLD}'
    || encode(sha256(textsend(rolpassword)), 'hex')) IS TRUE AS untold,
  NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid) AS unused,
  ARRAY(SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = r.oid) AS member_of
  FROM pg_authid r) r))"""


def parse(answer: str) -> Catalog:
    """Read what `query` returns."""
    document = json.loads(answer)
    roles = (RoleEntry(**r | {"member_of": tuple(r["member_of"])}) for r in document["roles"])
    databases = map(_database, document["databases"])
    return Catalog({each.name: each for each in databases}, {each.name: each for each in roles})


def _database(row: dict[str, Any]) -> DatabaseEntry:
    groups = {r: name for name in row["groups"] for r in Right if name.startswith(r.prefix)}
    return replace(DatabaseEntry(**row), groups=groups)


def check_name(name: str, *, but: tuple[str, ...] = SYSTEM) -> None:
    """Raise Usage for what cannot be a database's name, and Refused for one of `but`."""
    if name.startswith("-"):
        raise Usage("A database name cannot begin with `-`, because it would be parsed as a flag.")
    if not name or any(c < " " or c == "\x7f" or "\ud800" <= c <= "\udfff" for c in name):
        raise Usage("A database name must be non-empty UTF-8 text without control characters.")
    try:
        quote_identifier(name)
    except ValueError as error:
        raise Usage(str(error)) from None
    if name in but:
        raise Refused(f"{name} is a system database.", next="inv db.list", unchanged=True)


def unused_name(stem: str, suffix: str, taken: Mapping[str, object]) -> str:
    """Return a name of at most 63 bytes that nothing has: "a_old", else "a_old_2", and so on."""
    ends = (suffix if n == 1 else f"{suffix}_{n}" for n in range(1, len(taken) + 2))
    names = (stem.encode()[: 63 - len(end)].decode(errors="ignore") + end for end in ends)
    return next(name for name in names if name not in taken)
