"""Removes secrets and users' data from a report.

There are two layers: an allowlist keeps only text that is known to be free of users' data, and
secrets are masked in whatever is kept. `--include-data` turns off the allowlist.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from urllib.parse import quote, quote_plus, unquote, urlsplit

from pgha.logs import server_messages
from pgha.logs.messages import LogMessage
from pgha.logs.own_messages import MessageAllowlist
from pgha.logs.server_messages import HIDDEN
from pgha.messages.advice import Advice, Remedy

# The minimum length of a token. A shorter part of a URL's path, such as `api` or `v1`, also occurs
# in ordinary text.
_MIN_TOKEN_LENGTH = 6

_SECRET_KEY_NAME = r"(?:password|passwd|passphrase|secret|token|[._-]key|apikey)[\w.-]{0,40}"
# Patterns for text that looks like a secret. The first group is kept, and the rest of the match is
# masked.
_SECRETS = tuple(
    re.compile(pattern)
    for pattern in (
        r"(?s)()-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\Z)",
        r"()(?:SCRAM-SHA-256\$[\w$:+/=]+|\bmd5[0-9a-f]{32}\b)",
        r"(://[^:/\s]*:)\S*(?=@)",
        # Quotes may be nested, so the rest of the line is masked too.
        rf"(?i)({_SECRET_KEY_NAME} *= *)\S.*",
        r"(?is)(\bpassword\s+)(?:E|U&)?['$].*",
        r"(?i)(\bauthorization: *).*",
    )
)

_SERVERS = ("postgres", "pgpool", "sshd", "other")
# The JSON keys whose values pgha computes or chooses. All other values are treated as free text.
_COMPUTED_KEYS = re.compile(
    r"at|until|from|to|last|began|ended|rehearsed|last_commit|label|life|parent|(flush_)?lsn"
    r"|cluster|node|nodes|host|primary|leader|hears|voters|operator|image_id|version"
    r"|code|check|level|verdict|role|container|state|sync_state|status|event|kind|asked_by"
)
# When these checks of `doctor` pass, they state only a host's versions and sizes.
_HOST_CHECKS = ("docker", "disk", "image")
# Applications store their own values in settings with a dot in the name, so only these PostgreSQL
# modules are allowed.
_BUILT_IN = re.compile(r"((auto_explain|pg_stat_statements)\.)?\w+")
_QUANTITY = re.compile(r"-?[\d.]+ ?([kMGT]?B|[um]?s|min|h|d)?|on|off|true|false", re.I)
_CHOICES = re.compile(
    r"\w+_preload_libraries|\w+_compression|lc_\w+|(log_)?timezone|datestyle|huge_pages|wal_level"
    r"|log_(statement|min_messages|min_error_statement|error_verbosity)|synchronous_commit"
    r"|default_transaction_isolation|password_encryption|plan_cache_mode|io_method"
)
_FLAG = re.compile(r"--?[a-z]+(-[a-z]+)*")


class Redactor:
    """Hides known secrets in any encoding, and any text that looks like a secret.

    secrets: the known secrets.
    allowlist: the text that may be kept; None: keep all text that is not secret.
    """

    def __init__(self, secrets: Iterable[str], allowlist: MessageAllowlist | None) -> None:
        pieces = {piece for secret in secrets for piece in _secret_parts(secret) if piece.strip()}
        forms = sorted(
            {form for piece in pieces for form in _encodings_of(piece)}, key=len, reverse=True
        )
        self._known = re.compile("|".join(map(re.escape, forms)) or r"(?!)", re.I)
        self._allowlist = allowlist

    def mask_secrets(self, text: str) -> str:
        """Return the text with its secrets masked.

        The allowlist is not applied.
        """
        text = self._known.sub(HIDDEN, text)
        for pattern in _SECRETS:
            text = pattern.sub(rf"\1{HIDDEN}", text)
        return text

    def text(self, text: str) -> str:
        """Redact one of pgha's messages, which may quote another program."""
        if isinstance(text, Remedy):
            return self.mask_secrets(text.render(self._command, self.text))
        if self._allowlist:
            # Mask the secrets first, because the allowlist might keep part of one.
            text = self._allowlist.redact(self._known.sub(HIDDEN, text))
        return self.mask_secrets(text)

    def _command(self, advice: Advice) -> str:
        """Return a suggested command with its values redacted."""

        def redacted(words: tuple[str, ...]) -> tuple[str, ...]:
            return tuple(each if _FLAG.fullmatch(each) else self.text(each) for each in words)

        hidden = replace(advice, flags=redacted(advice.flags), arguments=redacted(advice.arguments))
        return hidden.shown()

    def document(self, value: object, key: str = "") -> object:
        """Redact a JSON document."""
        if isinstance(value, dict):
            if value.get("level") == "fine" and value.get("check") in _HOST_CHECKS:
                return {name: each and self.mask_secrets(each) for name, each in value.items()}
            return {name: self.document(each, name) for name, each in value.items()}
        if isinstance(value, list | tuple):
            return [self.document(each, key) for each in value]
        if not isinstance(value, str):
            return value
        return self.mask_secrets(value) if _COMPUTED_KEYS.fullmatch(key) else self.text(value)

    def setting(self, name: str, value: str) -> str:
        """Return a postgresql.conf line, hiding the value unless it is a quantity or a choice."""
        plain = _CHOICES.fullmatch(name) or (
            _BUILT_IN.fullmatch(name) and _QUANTITY.fullmatch(value)
        )
        return self.mask_secrets(f"{name} = {value if plain or not self._allowlist else HIDDEN}")

    def message(self, message: LogMessage) -> LogMessage:
        """Redact a log message."""
        text = message.text
        of_server = message.part in _SERVERS or text.startswith(("[", "\t"))
        if self._allowlist and of_server:
            text = server_messages.redact_server_message(
                self._known.sub(HIDDEN, text), self._allowlist.names
            )
            return replace(message, text=self.mask_secrets(text))
        return replace(message, text=self.text(text))


def possible_tokens_in(command: str) -> Iterator[str]:
    """Yield a shell command, and each of its words that could be an access token."""
    yield command
    yield from (word for word in re.findall(r"[\w.+~-]{12,}", command) if re.search(r"\d", word))


def _secret_parts(secret: str) -> Iterator[str]:
    """Yield a secret and, if it is a URL, each part that could be its token."""
    yield secret
    if re.match(r"https?://[!-~]+$", secret) and "[" not in secret:
        url = urlsplit(secret)
        login = url.netloc.rpartition("@")[0]
        words = re.split(r"[/?&=#:]", f"{url.path}?{url.query}#{url.fragment}:{login}")
        found = [login, url.password or "", *(w for w in words if len(w) >= _MIN_TOKEN_LENGTH)]
        found += [url.path] if len(url.path) > 1 else []
        yield from (*found, *map(unquote, found))


def _encodings_of(piece: str) -> Iterator[str]:
    """Yield the text as encoded in URLs, JSON, Python, SQL, shells, pgpass and HTTP Basic auth."""
    data = piece.encode(errors="surrogateescape")
    yield from (piece, quote(data, safe=""), quote(data), quote_plus(data), repr(piece)[1:-1])
    yield from (json.dumps(piece, ensure_ascii=only)[1:-1] for only in (True, False))
    yield from (piece.replace("'", quoted) for quoted in ("''", "'\"'\"'", "'\\''"))
    yield from (re.sub(signs, r"\\\g<0>", piece) for signs in (r"[\\:]", r"[\\']"))
    if len(piece) >= _MIN_TOKEN_LENGTH:
        yield base64.b64encode(data).decode().rstrip("=")
