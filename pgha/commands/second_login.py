"""The name of a role's second login, and the SQL that makes that login act like the role.

Pure. A role has one password, so `user.rotate` alternates between the role and a second login. That
login is a member of the role, and becomes it at the start of each session.
"""

from __future__ import annotations

import hashlib

from pgha.commands.pgpool import MAX_USER_BYTES
from pgha.commands.postgres import quote_literal

PREFIX = "pgha_as_"
# The comment on a second login begins with this. The rest is the state of the rotation.
MARK = "pgha: second login, "

# In these fragments, `o` is the role's row of pg_authid, and `r` is its second login's.
# PostgreSQL checks these attributes before it applies `role`. The others follow the current role.
_EXPIRY = "coalesce({0}.rolvaliduntil, 'infinity')"
_ATTRIBUTES = "{0}.rolcanlogin, {0}.rolsuper, {0}.rolreplication, {0}.rolconnlimit, " + _EXPIRY
# The role's settings, with `role` as it takes effect for the role: its own, or else the database's.
_WANTED_SETTINGS = """SELECT setdatabase, CASE WHEN c = 'role=none' THEN 'role=' || o.rolname
  ELSE c END COLLATE "C" AS c FROM (
 SELECT setdatabase, c FROM pg_db_role_setting, unnest(setconfig) c
  WHERE setrole = o.oid
 UNION ALL SELECT * FROM (SELECT 0::oid AS db, 'role=none' AS c
  UNION ALL SELECT setdatabase, c FROM pg_db_role_setting, unnest(setconfig) c
   WHERE setrole = 0 AND setdatabase <> 0 AND starts_with(c, 'role=') AND pg_has_role(o.oid,
    (SELECT oid FROM pg_authid WHERE rolname = substr(c, 6)), 'SET')) defaults
  WHERE NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) own
   WHERE setrole = o.oid AND setdatabase IN (0, db) AND starts_with(own, 'role='))) settings"""
_ACTUAL_SETTINGS = """SELECT setdatabase, c COLLATE "C"
 FROM pg_db_role_setting, unnest(setconfig) c WHERE setrole = r.oid"""
MIRRORS_ROLE = f"""({_ATTRIBUTES.format("o")}) = ({_ATTRIBUTES.format("r")}) AND NOT EXISTS (
 (({_WANTED_SETTINGS}) EXCEPT ({_ACTUAL_SETTINGS}))
 UNION ALL (({_ACTUAL_SETTINGS}) EXCEPT ({_WANTED_SETTINGS})))"""


def second_login_name(role: str) -> str:
    """Return the name of a role's second login. No two roles have the same one.

    It depends only on the role's name, so the access rules can admit it before it exists.

    >>> second_login_name("shop"), second_login_name("x" * 63)
    ('pgha_as_shop', 'pgha_as75220b47218278e656f2013b')
    """
    if len((PREFIX + role).encode()) <= MAX_USER_BYTES:
        return PREFIX + role
    return PREFIX.rstrip("_") + hashlib.sha256(role.encode()).hexdigest()[:24]


def mirror_block(role: str) -> str:
    """Return a PL/pgSQL block that copies a role's attributes and settings to its second login.

    The settings are copied as stored, because ALTER ROLE would quote lists such as search_path.
    """
    return f"""DECLARE o pg_authid; r pg_authid; BEGIN
SELECT * INTO STRICT o FROM pg_authid WHERE rolname = {quote_literal(role)};
SELECT * INTO STRICT r FROM pg_authid WHERE rolname = {quote_literal(second_login_name(role))};
EXECUTE format('ALTER ROLE %I %sLOGIN %sSUPERUSER %sREPLICATION CONNECTION LIMIT %s VALID UNTIL %L',
 r.rolname, CASE WHEN NOT o.rolcanlogin THEN 'NO' END, CASE WHEN NOT o.rolsuper THEN 'NO' END,
 CASE WHEN NOT o.rolreplication THEN 'NO' END, o.rolconnlimit, {_EXPIRY.format("o")});
DELETE FROM pg_db_role_setting WHERE setrole = r.oid;
INSERT INTO pg_db_role_setting SELECT setdatabase, r.oid, array_agg(c)
 FROM ({_WANTED_SETTINGS}) wanted GROUP BY setdatabase;
END"""
