"""Rewrites an SQL dump for `db.load`, so that one role makes and owns all that is in it.

It runs in the primary's container, between the dump and psql. Its source is sent along with the
dump, so it works with every image and may import the standard library only. Each line keeps its
number, so that psql's errors name the dump's own lines.

The session is not a superuser's, since a dump's constraints and generated columns run its code. The
few statements that need a superuser are signed here, for a function that runs nothing else.
"""

from __future__ import annotations

import hmac
import os
import re
import secrets
import signal
import sys
from collections.abc import Iterable, Iterator

_NAME = rb"""(?:(?:"[^"]*")+|[^\s;"']+)"""
_WORD = rb"[\w$\x80-\xff]"
_TOKEN = re.compile(
    rb"""--|/\*|[;\\"'()]|(?<!%b)(?:[Ee]'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)""" % _WORD
)
_FLAGS = re.IGNORECASE | re.DOTALL
# What names the other server's roles, tablespaces, databases or peers. A function that was closed
# to PUBLIC stays closed.
_LEFT_OUT = re.compile(
    rb"ALTER\s(?!.*(?:,|\s(?:RENAME|COLUMN|ATTRIBUTE|CONSTRAINT))\s+OWNER\s)"
    rb".*\sOWNER\s+TO\s+%b\s*;$"
    rb"|GRANT\s|ALTER\s+DEFAULT\s+PRIVILEGES\s"
    rb"|REVOKE\s(?!ALL ON (?:FUNCTION|PROCEDURE) .* FROM PUBLIC;$)"
    rb"|(?:RE)?SET\s+(?:SESSION\s+AUTHORIZATION|ROLE|default_tablespace)\b"
    rb"|(?:CREATE|ALTER|DROP|COMMENT\s+ON)\s+(?:DATABASE|SUBSCRIPTION)\s"
    rb"|ALTER\s+ROLE\s+%b\s+IN\s+DATABASE\s" % (_NAME, _NAME),
    _FLAGS,
)
# What may need a superuser. A publication's row filter does not, and parsing it can run code.
_PRIVILEGED = re.compile(
    rb"(?:CREATE|ALTER|DROP|COMMENT\s+ON)\s+(?:EXTENSION|EVENT\s+TRIGGER|SERVER|CAST|FOREIGN"
    rb"|PUBLICATION(?!.*\sWHERE\s*\()|USER\s+MAPPING|OPERATOR\s+(?:CLASS|FAMILY))\s"
    rb"|SELECT pg_catalog\.setval\(",
    _FLAGS,
)
_COPY = re.compile(rb"COPY\s.*\sFROM\s+stdin\b", _FLAGS)
_PART = rb"""(?:(?:"[^"]*")+|%b+)""" % _WORD
_TABLE = re.compile(rb"COPY\s+(?P<table>(?:(?P<schema>%b)\.)?%b)[\s(]" % (_PART, _PART), _FLAGS)
_HARMLESS = re.compile(rb"\\(?:restrict|unrestrict|encoding)\s")
_CONNECT = re.compile(rb"\\(?:connect|c)\s")
_BEGINS, _ENDS = b"-- PostgreSQL database dump", b"-- PostgreSQL database dump complete"
_CLUSTER = b"-- PostgreSQL database cluster dump"
_CUT_OFF = "The dump is cut off: it ends"
_SEVERAL = "This is a dump of several databases. Make one of a single database, by pg_dump."
# psql would silently roll back a transaction that the script has left open. Only the first
# statement of a transaction begins when that does.
_LAST = (
    b"\nDO $$ BEGIN IF statement_timestamp() <> transaction_timestamp() THEN"
    b" RAISE 'The dump ends within a transaction.'; END IF; END $$; DISCARD ALL; ANALYZE;\n"
)


class BadDump(Exception):
    """The dump cannot be loaded; the argument says why."""


class Splitter:
    """Cuts lines of SQL into statements, as psql does (src/fe_utils/psqlscan.l)."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._quote = b""
        self._comments = self._brackets = 0

    @property
    def is_between(self) -> bool:
        """Tell whether no statement and no comment is open."""
        return not (self._pieces or self._comments)

    def take(self, line: bytes) -> Iterator[tuple[bytes, bool]]:
        """Yield what this line completes: statements (True), and what is between them (False)."""
        at = begin = 0
        while at < len(line):
            if self._quote or self._comments:
                at = self._skip(line, at)
                continue
            token = _TOKEN.search(line, at)
            plain = line[at : token.start() if token else None]
            is_comment = token is None or token[0] in (b"--", b"/*")
            if not self._pieces and (plain.strip() or not is_comment):
                first = at + len(plain) - len(plain.lstrip())
                yield line[begin:first], False
                begin, self._pieces = first, [b""]
            if token is None or token[0] == b"--":
                break
            at = token.end()
            if self._ends_with(token[0]):
                yield b"".join((*self._pieces, line[begin:at])), True
                begin, self._pieces = at, []
        if self._pieces:
            self._pieces.append(line[begin:])
        else:
            yield line[begin:], False

    def _ends_with(self, token: bytes) -> bool:
        if token == b"\\":
            raise BadDump("The dump has a command of psql, which is not run.")
        if token == b"/*":
            self._comments = 1
        elif token in (b"(", b")"):
            self._brackets += 1 if token == b"(" else -1
        elif token != b";":
            self._quote = token
        return token == b";" and self._brackets <= 0

    def _skip(self, line: bytes, at: int) -> int:
        """Return where the open quote or comment ends, or else the line."""
        if self._comments:
            mark = re.compile(rb"/\*|\*/").search(line, at)
            if mark:
                self._comments += 1 if mark[0] == b"/*" else -1
            return mark.end() if mark else len(line)
        if self._quote in (b"E'", b"e'"):
            marks = re.compile(rb"\\.|''|'", re.DOTALL).finditer(line, at)
            end = next((mark.end() for mark in marks if mark[0] == b"'"), 0)
        else:
            found = line.find(self._quote, at)
            end = found + len(self._quote) if found >= 0 else 0
        if end:
            self._quote = b""
        return end or len(line)


def rewritten(dump: Iterable[bytes], owner: bytes, key: bytes) -> Iterator[bytes]:
    """Yield the script for psql. owner: as SQL takes the name. key: signs. Raises BadDump."""
    lines, splitter = iter(dump), Splitter()
    as_owner = b"SET ROLE %b; " % owner
    open_dumps = statements = 0
    databases = set[bytes]()
    # The dump's code can change how psql reads quotes, and so uncover a shell command in a text.
    yield b"\\restrict %b \\\\ SELECT %b; SET search_path = public; %b" % (
        secrets.token_hex().encode(),
        _as_superuser(b"ALTER ROLE SESSION_USER NOLOGIN PASSWORD NULL", key),
        as_owner,
    )
    for line in lines:
        if splitter.is_between:
            open_dumps += {_BEGINS: 1, _ENDS: -1}.get(line.rstrip(), 0)
            if _CONNECT.match(line):
                databases.add(line)
            if line.rstrip() == _CLUSTER or len(databases) > 1:
                raise BadDump(_SEVERAL)
            if _CONNECT.match(line) or _HARMLESS.match(line):
                yield b"\n"
                continue
        after_rows = b""
        for text, is_statement in splitter.take(line):
            statements += is_statement
            if is_statement and _COPY.match(text):
                grant, revoke = _table_access(text, key)
                text, after_rows = grant + b"RESET ROLE; " + text, as_owner + revoke
            yield _statement(text, key) if is_statement and not after_rows else text
        if after_rows:
            yield from _rows(lines)
            yield after_rows
    if not splitter.is_between:
        raise BadDump(f"{_CUT_OFF} within a statement.")
    if open_dumps > 0 or not statements:
        raise BadDump(f"{_CUT_OFF} before its {'last line' if statements else 'first statement'}.")
    yield _LAST


def _statement(text: bytes, key: bytes) -> bytes:
    if _LEFT_OUT.match(text):
        return b"\n" * text.count(b"\n")
    if text == b"CREATE SCHEMA public;":
        return b""
    return _if_denied(text, text, key) if _PRIVILEGED.match(text) else text


def _table_access(copy: bytes, key: bytes) -> tuple[bytes, bytes]:
    """Return what runs before and after a COPY, whose table may belong to an extension."""
    found = _TABLE.match(copy)
    if found is None:
        return b"", b""
    table, schema = found["table"], found["schema"]
    usage = b"GRANT USAGE ON SCHEMA %b TO SESSION_USER; " % schema if schema else b""
    write = b"LOCK TABLE ONLY %b IN ROW EXCLUSIVE MODE" % table
    return (
        _if_denied(write, usage + b"GRANT INSERT ON TABLE %b TO SESSION_USER" % table, key),
        _if_denied(write, b"REVOKE INSERT ON TABLE %b FROM SESSION_USER" % table, key),
    )


def _if_denied(attempt: bytes, instead: bytes, key: bytes) -> bytes:
    """Return SQL that runs `attempt`, or `instead` as the superuser if that is not permitted."""
    return (
        b"DO $pgha$ BEGIN EXECUTE $pgha_sql$%b $pgha_sql$; EXCEPTION WHEN insufficient_privilege"
        b" THEN PERFORM %b; END $pgha$; " % (attempt, _as_superuser(instead, key))
    )


def _as_superuser(text: bytes, key: bytes) -> bytes:
    """Return a call of the function that `operations.databases.load` creates."""
    signature = hmac.digest(key, text, "sha256").hex()
    return f"pgha_load.as_superuser('{text.hex()}', '{signature}')".encode()


def _rows(lines: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the data of a COPY, with their end."""
    for line in lines:
        yield line
        if line in (b"\\.\n", b"\\.\r\n"):
            return
    raise BadDump(f"{_CUT_OFF} within a table's rows.")


def main() -> None:
    """Filter standard input. If psql ends first, it has said why."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    owner = sys.argv[1].encode(errors="surrogateescape")
    try:
        sys.stdout.buffer.writelines(rewritten(sys.stdin.buffer, owner, os.environb[b"LOAD_KEY"]))
    except BadDump as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
