"""An application's `.env`, in which `db.create --write` sets DATABASE_URL."""

from __future__ import annotations

import io
import os
import re
import stat
import tempfile
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from dotenv.parser import parse_stream

from pgha.commands.base import Secret
from pgha.messages.errors import Refused
from pgha.protocol.durability import sync_directory_if_supported

KEY = "DATABASE_URL"
_BOM = "\ufeff"
_LINE_ENDINGS = "\r\n"
_DUPLICATE_LINE_COMMENT = (
    "# Edit both: a shell reads the line above, Docker and other programs the line below."
)
_BEFORE_KEY = re.compile(r"\s*(?:export\s+)?")


def with_url(text: str, url: str, key: str = KEY) -> str:
    """Return the dotenv text with the variable `key` set to `url`, and every other byte unchanged.

    python-dotenv's own `set_key` drops `export` and blank lines, and changes line endings.
    """
    if text.startswith(_BOM):
        return _BOM + with_url(text.removeprefix(_BOM), url, key)
    end = "\r\n" if "\r\n" in text else "\n"
    parts, found = list[str](), False
    for binding in parse_stream(io.StringIO(_remove_duplicate_line(text, key), newline="")):
        part = binding.original.string
        if binding.key == key and (before := _BEFORE_KEY.match(part)):
            lines = _assignment_lines(key, url, exported="export" in before[0])
            part, found = (
                f"{before[0]}{end.join(lines)}{part[len(part.rstrip(_LINE_ENDINGS)) :]}",
                True,
            )
        parts.append(part)
    if found:
        return "".join(parts)
    lines = _assignment_lines(key, url, exported=False)
    return f"{text}{end if text and not text.endswith(end[-1]) else ''}{end.join(lines)}{end}"


def _assignment_lines(key: str, url: str, *, exported: bool) -> tuple[str, ...]:
    """Return the lines that assign the URL, in a form that both shells and Docker can read.

    `docker run --env-file` keeps quotes, but a shell needs them around `&`. So a URL with `&` is
    written twice: a shell runs the second, unquoted line in the background, where it sets nothing,
    and every other reader takes the last line. Docker cannot read `export` at all.
    """
    if exported:
        return (f"{key}='{url}'",)
    return (
        (f"{key}='{url}'", _DUPLICATE_LINE_COMMENT, f"{key}={url}")
        if "&" in url
        else (f"{key}={url}",)
    )


def _remove_duplicate_line(text: str, key: str) -> str:
    return re.sub(rf"\r?\n{re.escape(_DUPLICATE_LINE_COMMENT)}\r?\n{key}=[^\r\n]*", "", text)


def _parse_login(url: Secret) -> tuple[str, str, str]:
    """Return a URL's user name, password and database; each is "" if it is missing."""
    try:
        parts = urlsplit(url.reveal().removeprefix("jdbc:"))
    except ValueError:
        return "", "", ""
    login = {"user": unquote(parts.username or ""), "password": unquote(parts.password or "")}
    login |= parse_qsl(parts.query)
    return login["user"], login["password"], unquote(parts.path).removeprefix("/")


def password_in(url: Secret, user: str, database: str) -> Secret | None:
    """Return the URL's password if the URL is for this role and database, or else None."""
    name, password, named = _parse_login(url)
    return Secret(password) if (name, named) == (user, database) and password else None


def database_in(url: Secret, users: Collection[str]) -> str | None:
    """Return the URL's database if the URL has the password of one of `users`, or else None."""
    name, password, database = _parse_login(url)
    return database if name in users and password else None


def _replace_login(url: str, user: str, password: str) -> str:
    """Replace a URL's user name and password, before the `@` or in the query."""
    name = quote(user, safe="")
    if found := re.match(r"([^/]*//)([^/?]*)@", url):
        login = f"{name}:{password}" if ":" in found[2] else name
        url = f"{found[1]}{login}@{url[found.end() :]}"
    url = re.sub(r"(?<=[?&]user=)[^&]*", name, url)
    return re.sub(r"(?<=[?&]password=)[^&]*", password, url)


@dataclass(frozen=True)
class DotenvFile:
    """An application's dotenv file.

    It need not exist, and a symbolic link stays a link.
    """

    path: Path

    def check(self) -> bool:
        """Tell whether the file sets DATABASE_URL.

        Raises Refused if the file cannot be written.
        """
        with self._temporary_replacement():
            return bool(self.url().reveal())

    def url(self, key: str = KEY) -> Secret:
        """Return the value of the variable `key`, or an empty secret if it is not set."""
        bindings = parse_stream(io.StringIO(self._text().removeprefix(_BOM), newline=""))
        return Secret({each.key: each.value for each in bindings}.get(key) or "")

    def with_login(
        self, old: Collection[str], databases: Mapping[str, str], user: str, password: Secret
    ) -> dict[str, Secret]:
        """Return the file's URLs that log in as one of `old`, with only their login replaced.

        databases: maps each variable to examine to the database that its URL must name.
        password: it must need no escaping in a URL.
        """
        return {
            key: Secret(_replace_login(self.url(key).reveal(), user, password.reveal()))
            for key, database in databases.items()
            if database_in(self.url(key), old) == database
        }

    def set(self, url: Secret, others: Mapping[str, Secret] = MappingProxyType({})) -> None:
        """Set DATABASE_URL by replacing the file atomically.

        The file keeps its owner and mode; a new file gets mode 0600.
        others: further URLs to set, by variable name.
        """
        with self._temporary_replacement() as beside, beside.open("wb") as file:
            text = self._text()
            for key, value in {KEY: url, **others}.items():
                text = with_url(text, value.reveal(), key)
            file.write(text.encode(errors="surrogateescape"))
            file.flush()
            os.fsync(file.fileno())
            beside.replace(os.path.realpath(self.path))
            sync_directory_if_supported(beside.parent)

    def _text(self) -> str:
        return self.path.read_bytes().decode(errors="surrogateescape") if self.path.exists() else ""

    @contextmanager
    def _temporary_replacement(self) -> Iterator[Path]:
        """Yield an empty temporary file beside the dotenv file, with the same owner and mode.

        Raises Refused if the dotenv file cannot be written.
        """
        target, beside = Path(os.path.realpath(self.path)), None
        try:
            was = target.stat() if target.exists() else None
            if was and not (stat.S_ISREG(was.st_mode) and os.access(target, os.W_OK)):
                why = "it is read-only" if stat.S_ISREG(was.st_mode) else "it is not a regular file"
                raise Refused(f"{self.path} cannot be written: {why}.")
            handle, name = tempfile.mkstemp(prefix=".pgha-", dir=target.parent)
            os.close(handle)
            beside = Path(name)
            if was:
                os.chown(beside, was.st_uid, was.st_gid)
                beside.chmod(stat.S_IMODE(was.st_mode))
            yield beside
        except OSError as error:
            raise Refused(f"{self.path} cannot be written: {error.strerror}.") from None
        finally:
            if beside is not None:
                beside.unlink(missing_ok=True)
