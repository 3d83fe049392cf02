"""Take secrets and customers' data out of text that is sent to others. Pure.

If in doubt, more goes: a report that lacks a word is better than one that has a password.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from urllib.parse import quote, quote_plus, unquote, urlsplit

from pgha.logs.messages import SEVERITY, LogMessage

HIDDEN = "***"
# A shorter piece of a URL's path, such as `api` or `v1`, is a word of other texts too.
_TOKEN_LETTERS = 6

_NAMED = r"(?:password|passwd|passphrase|secret|token|[._-]key|apikey)[\w.-]{0,40}"
# Each keeps its first group.
_SECRETS = tuple(
    re.compile(pattern)
    for pattern in (
        r"(?s)()-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\Z)",
        r"()(?:SCRAM-SHA-256\$[\w$:+/=]+|\bmd5[0-9a-f]{32}\b)",
        r"(://[^:/\s]*:)\S*(?=@)",
        # Quotes may lie within quotes, so the rest of the line goes too.
        rf"(?i)({_NAMED} *= *)\S.*",
        r"(?i)(\bpassword +)(?:E|U&)?['$].*",
        r"(?i)(\bauthorization: *).*",
    )
)

# PostgreSQL 17, "Lexical Structure". A literal or a comment without an end takes the rest.
_TOKENS = re.compile(
    r"""(?P<name>"[^"]*"|[^\W\d][\w$]*|\$\d+)
    | '[^'\\]*' | --[^\n]* | \d[\w.]*
    | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag) | /\*(?:(?!/\*).)*?\*/
    | (?:['"$]|/\*).*""",
    re.X | re.S,
)
_SQL_FOLLOWS = re.compile(r"(?is)\b(?:statement|query|plan|(?:execute|parse|bind) [^:\n]*):\s")
_OBJECT = (
    r"relation|table|column|constraint|database|user|role|function|schema|index|file|directory"
    r"|slot|standby|host|address|socket|parameter|type|sequence|extension|view|segment|at"
)
# What is quoted is a value, unless it is the name of an object.
_QUOTED = re.compile(rf"""(?P<name>\b(?:{_OBJECT}) "[^"\n]*")|(?:["«»]|(?<!\w)').*""", re.S)
_OF_LOCKS = re.compile(r"Process(es)? holding the lock: [\d, ]*\. Wait queue: [\d, ]*\.")


class Redactor:
    """Hides these values, however they are encoded, and whatever looks like a secret."""

    def __init__(self, secrets: Iterable[str]) -> None:
        pieces = {piece for secret in secrets for piece in _pieces(secret) if piece.strip()}
        forms = sorted({form for piece in pieces for form in _forms(piece)}, key=len, reverse=True)
        self._known = re.compile("|".join(map(re.escape, forms)) or r"(?!)", re.I)

    def text(self, text: str) -> str:
        """Return a text without secrets."""
        text = self._known.sub(HIDDEN, text)
        for pattern in _SECRETS:
            text = pattern.sub(rf"\1{HIDDEN}", text)
        return text

    def document(self, value: object) -> object:
        """Return a JSON document without secrets in its texts."""
        if isinstance(value, dict):
            return {key: self.document(each) for key, each in value.items()}
        if isinstance(value, list | tuple):
            return [self.document(each) for each in value]
        return self.text(value) if isinstance(value, str) else value

    def message(self, message: LogMessage) -> LogMessage:
        """Return a message without secrets, and without the values of statements and rows."""
        # These first: a cut at a quote within a password would leave its beginning.
        message = replace(message, text=self._known.sub(HIDDEN, message.text))
        return replace(message, text=self.text(_without_data(message)))


def _pieces(secret: str) -> Iterator[str]:
    """Yield a secret; of a URL also each part that could be its token."""
    yield secret
    if re.match(r"https?://[!-~]+$", secret) and "[" not in secret:
        url = urlsplit(secret)
        login = url.netloc.rpartition("@")[0]
        words = re.split(r"[/?&=#:]", f"{url.path}?{url.query}#{url.fragment}:{login}")
        found = [login, url.password or "", *(w for w in words if len(w) >= _TOKEN_LETTERS)]
        found += [url.path] if len(url.path) > 1 else []
        yield from (*found, *map(unquote, found))


def _forms(piece: str) -> Iterator[str]:
    """Yield it as URLs, JSON, Python, SQL, shells, pgpass and HTTP's Basic scheme write it."""
    data = piece.encode(errors="surrogateescape")
    yield from (piece, quote(data, safe=""), quote(data), quote_plus(data), repr(piece)[1:-1])
    yield from (json.dumps(piece, ensure_ascii=only)[1:-1] for only in (True, False))
    yield from (piece.replace("'", quoted) for quoted in ("''", "'\"'\"'", "'\\''"))
    yield from (re.sub(signs, r"\\\g<0>", piece) for signs in (r"[\\:]", r"[\\']"))
    if len(piece) >= _TOKEN_LETTERS:
        yield base64.b64encode(data).decode().rstrip("=")


def without_literals(sql: str) -> str:
    """Return `WHERE a = ? AND b = ?` for `WHERE a = 'x' AND b = 7`; comments go too."""
    return _TOKENS.sub(lambda found: found["name"] or "?", sql)


def _without_data(message: LogMessage) -> str:
    if message.part == "other" and re.match(r"\t|.*?\b[A-Z]{3,}:  ", message.text):
        return HIDDEN  # The rest of a statement, or a server's line with a prefix of the user's.
    if message.part == "pooler":
        return _unquoted(message.text)
    if message.part not in ("postgres", "pgpool"):
        return message.text
    raised = " at RAISE" in message.text  # A function wrote the message, with what it liked.
    fields = re.split(r"\n(?!\t)", message.text)
    return "\n".join(_field(field, message.part, raised) for field in fields)


def _field(field: str, part: str, raised: bool) -> str:
    """Return one field of a server's message, such as its DETAIL, without values."""
    found = SEVERITY.match(field)
    if found is None:
        return HIDDEN
    head, word, text = found[0], found["word"], field[found.end() :]
    if word in ("STATEMENT", "QUERY"):
        return head + without_literals(text)
    if word == "CONTEXT":
        return head + re.sub(r"(?s)(: | = |[\"']).*", rf"\1{HIDDEN}", text)
    if raised or (word == "DETAIL" and not _OF_LOCKS.fullmatch(text)):
        return head + HIDDEN
    if sql := _SQL_FOLLOWS.search(text):
        before, rest = text[: sql.end()], text[sql.end() :]
        if (plain := _unquoted(before)) != before:
            return head + plain
        # Pgpool-II puts a statement in quotes, in which a name and a value look alike.
        quoted = part == "pgpool" or rest.startswith('"')
        return head + before + (HIDDEN if quoted else without_literals(rest))
    of_server = part == "postgres" and word == "LOG" and not found["who"]
    return head + (text if of_server else _unquoted(text))


def _unquoted(text: str) -> str:
    return _QUOTED.sub(lambda found: found["name"] or HIDDEN, text)
