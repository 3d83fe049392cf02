"""The query for a cluster's databases and roles, and the types of its result.

Does no I/O.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Any

from pgha.commands.postgres import valid_name
from pgha.commands.probing import HEALTH_CHECK
from pgha.commands.second_login import MARK, MIRRORS_ROLE, second_login_name
from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Usage

TEMPLATES = ("template0", "template1")
SYSTEM = ("postgres", *TEMPLATES)
# An owner role has this comment, followed by a hash of its verifier, until its password has been
# shown to the user. The hash invalidates the comment as soon as another password is set.
PASSWORD_NOT_SHOWN_MARK = "pgha: nobody was told this password yet "
# The comment on a new database while `db.create` creates its extensions.
UNFINISHED_MARK = "pgha: db.create has not finished"
IS_GROUP = "rolname ~ '^pgha_(reads|writes|owns)_' AND NOT rolcanlogin"


class Right(StrEnum):
    """The access that the members of a group role have in its database."""

    READS = "reads"
    WRITES = "writes"

    @property
    def prefix(self) -> str:
        return f"pgha_{self}_"


@dataclass(frozen=True)
class Database:
    """A database, as `db.list` shows it.

    name: the database's name.
    owner: the role that owns it.
    size_bytes: its size on disk, or None if that was not measured.
    connections: the number of its client sessions on the primary.
    """

    name: str
    owner: str
    size_bytes: int | None
    connections: int

    def as_dict(self) -> dict[str, object]:
        """Return the fields as a JSON-compatible dict."""
        return asdict(self)


@dataclass(frozen=True)
class User:
    """A role, as `user.list` shows it.

    name: the role's name.
    login: whether it may log in.
    superuser: whether it is a superuser.
    owns: the names of the databases that it owns.
    reads: the names of the databases for which it has the right `reads`.
    writes: the names of the databases for which it has the right `writes`.
    logins: the user names under which it has a password; two during `user.rotate`.
    login_differs: its second login lacks a change to its attributes or settings.
    """

    name: str
    login: bool
    superuser: bool
    owns: tuple[str, ...]
    reads: tuple[str, ...]
    writes: tuple[str, ...]
    logins: tuple[str, ...] = ()
    login_differs: bool = False

    def as_dict(self) -> dict[str, object]:
        """Return the fields as a JSON-compatible dict."""
        return asdict(self)


@dataclass(frozen=True)
class DatabaseEntry:
    """A row of pg_database, with derived fields.

    unfinished: `db.create` has created the database, but not allowed connections yet.
    public: every role may connect.
    replicated: the database has a logical slot or a subscription.
    groups: its group roles, by the right that each has in it.
    locale: the CREATE DATABASE options that reproduce its encoding and locale.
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
    """A row of pg_authid, with derived fields.

    never_shown: the role's password has never been shown; see PASSWORD_NOT_SHOWN_MARK.
    group: it is one of pgha's group roles.
    unused: it owns nothing and has no privileges.
    member_of: the roles of which it is a member.
    expired: its VALID UNTIL has passed, so no password lets it log in.
    has_password: it has a password.
    no_connections: its CONNECTION LIMIT is 0.
    rotation: for a second login, the state in its comment; otherwise None.
    mirrors: for a second login, the roles whose attributes and settings it has.
    used_in: the databases in which it owns something or has privileges.
    """

    name: str
    login: bool = True
    superuser: bool = False
    never_shown: bool = False
    group: bool = False
    unused: bool = False
    member_of: tuple[str, ...] = ()
    expired: bool = False
    has_password: bool = True
    no_connections: bool = False
    rotation: str | None = None
    mirrors: tuple[str, ...] = ()
    used_in: tuple[str, ...] = ()


@dataclass(frozen=True)
class Catalog:
    """A cluster's databases and roles, each by name."""

    databases: Mapping[str, DatabaseEntry]
    roles: Mapping[str, RoleEntry]

    def database(self, name: str) -> DatabaseEntry:
        """Return the database `name`.

        Raises Refused if it is missing or unfinished.
        """
        found = self.databases.get(name)
        if found is None:
            raise Refused(f"There is no database {name}.", next=inv("db.list"), unchanged=True)
        if found.unfinished:
            raise Refused(
                f"An earlier db.create of {name} did not finish. Run it again.",
                next=inv("db.create", shlex.quote(name), owner=shlex.quote(found.owner)),
                unchanged=True,
            )
        return found

    def listed_databases(self) -> tuple[Database, ...]:
        """Return all databases except the templates."""
        return tuple(
            Database(name, each.owner, each.size_bytes, each.connections)
            for name, each in sorted(self.databases.items())
            if name not in TEMPLATES
        )

    def listed_users(self) -> tuple[User, ...]:
        """Return all roles except PostgreSQL's own, and pgha's group roles and second logins."""
        hidden = self.second_logins()
        roles = (r for name, r in sorted(self.roles.items()) if not r.group and name not in hidden)
        return tuple(self._user(role) for role in roles if not role.name.startswith("pg_"))

    def second_login(self, role: str) -> RoleEntry | None:
        """Return the second login that `user.rotate` has made for a role, if there is one."""
        found = self.roles.get(second_login_name(role))
        return found if found and found.rotation is not None and role in found.member_of else None

    def second_logins(self) -> dict[str, str]:
        """Return the role of each second login."""
        return {found.name: role for role in self.roles if (found := self.second_login(role))}

    def _user(self, role: RoleEntry) -> User:
        databases = [d for name, d in sorted(self.databases.items()) if name not in TEMPLATES]
        owns = tuple(d.name for d in databases if d.owner == role.name)
        reads, writes = (
            tuple(d.name for d in databases if d.groups.get(right) in role.member_of)
            for right in Right
        )
        second = self.second_login(role.name)
        logins = tuple(each.name for each in (role, second) if each and each.has_password)
        differs = second is not None and role.name not in second.mirrors
        return User(role.name, role.login, role.superuser, owns, reads, writes, logins, differs)


def query(*, sizes: bool = False) -> str:
    """Return the SQL query whose single value `parse` reads.

    A group role is matched to the database to which it may connect, so that both can be renamed.

    sizes: also measure the databases' sizes, which inspects every file.
    """
    return f"""SELECT json_build_object('databases', (SELECT json_agg(d) FROM (SELECT
  datname AS name, pg_get_userbyid(datdba) AS owner, oid::int8,
  {"pg_database_size(oid)" if sizes else "NULL"} AS size_bytes,
  (SELECT count(*) FROM pg_stat_activity WHERE datid = d.oid AND pid <> pg_backend_pid()
    AND backend_type = 'client backend'
    AND application_name NOT IN ('pgha', '{HEALTH_CHECK}')) AS connections,
  datconnlimit = 0 AND datacl IS NULL AND (NOT datallowconn
    OR '{UNFINISHED_MARK}' IS NOT DISTINCT FROM shobj_description(oid, 'pg_database')
  ) AS unfinished,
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
  (shobj_description(oid, 'pg_authid') = '{PASSWORD_NOT_SHOWN_MARK}'
    || encode(sha256(textsend(rolpassword)), 'hex')) IS TRUE AS never_shown,
  (rolvaliduntil < now()) IS TRUE AS expired,
  NOT EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid) AS unused,
  ARRAY(SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = r.oid) AS member_of,
  rolpassword IS NOT NULL AS has_password, rolconnlimit = 0 AND NOT rolsuper AS no_connections,
  rotation,
  ARRAY(SELECT o.rolname FROM pg_auth_members JOIN pg_authid o ON o.oid = roleid
    WHERE rotation IS NOT NULL AND member = r.oid AND {MIRRORS_ROLE}) AS mirrors,
  ARRAY(SELECT datname FROM pg_database WHERE oid IN (SELECT CASE dbid WHEN 0 THEN objid
    ELSE dbid END FROM pg_shdepend WHERE refobjid = r.oid) ORDER BY 1) AS used_in
  FROM pg_authid r,
    substring(shobj_description(r.oid, 'pg_authid') FROM '^{MARK}(.*)') rotation) r))"""


def parse(answer: str) -> Catalog:
    """Parse the result of `query`."""
    document = json.loads(answer)
    roles = map(_parse_role_row, document["roles"])
    databases = map(_parse_database_row, document["databases"])
    return Catalog({each.name: each for each in databases}, {each.name: each for each in roles})


def _parse_role_row(row: dict[str, Any]) -> RoleEntry:
    lists: dict[str, Any] = {k: tuple(v) for k, v in row.items() if isinstance(v, list)}
    return RoleEntry(**row | lists)


def _parse_database_row(row: dict[str, Any]) -> DatabaseEntry:
    groups = {r: name for name in row["groups"] for r in Right if name.startswith(r.prefix)}
    return replace(DatabaseEntry(**row), groups=groups)


def check_name(name: str, *, but: tuple[str, ...] = SYSTEM) -> None:
    """Raise Usage for an invalid database name, and Refused for a name in `but`."""
    if name.startswith("-"):
        raise Usage("A database name cannot begin with `-`, because it would be parsed as a flag.")
    if not name or any(c < " " or c == "\x7f" or "\ud800" <= c <= "\udfff" for c in name):
        raise Usage("A database name must be non-empty UTF-8 text without control characters.")
    try:
        valid_name(name)
    except ValueError as error:
        raise Usage(str(error)) from None
    if name in but:
        raise Refused(f"{name} is a system database.", next=inv("db.list"), unchanged=True)


def unused_name(stem: str, suffix: str, taken: Mapping[str, object]) -> str:
    """Return a name of at most 63 bytes that is not in `taken`: "a_old", else "a_old_2", etc."""
    ends = (suffix if n == 1 else f"{suffix}_{n}" for n in range(1, len(taken) + 2))
    names = (stem.encode()[: 63 - len(end)].decode(errors="ignore") + end for end in ends)
    return next(name for name in names if name not in taken)


def locale_options(locale: str) -> str:
    """Return the CREATE DATABASE options for a locale, as `DatabaseEntry.locale` has them."""
    return f"ENCODING 'UTF8' LC_COLLATE '{locale}' LC_CTYPE '{locale}' LOCALE_PROVIDER libc"
