"""Another PostgreSQL server whose databases are copied, as a libpq URI. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlencode, urlsplit, urlunsplit

# pg_restore --list: what belongs to a database itself, not to something in it.
_OF_DATABASE = re.compile(
    r"^\d+; \d+ \d+ (?:DATABASE|DATABASE PROPERTIES|(?:ACL|COMMENT|SECURITY LABEL) - DATABASE) ",
    re.MULTILINE,
)
_ROLE = re.compile(r'^(?:CREATE|ALTER) ROLE ("(?:[^"]|"")+"|[^\s;]+)')


@dataclass(frozen=True)
class Source:
    """uri: without a password, which no process list is to show."""

    uri: str
    password: str

    @property
    def whole(self) -> str:
        """With the password."""
        parts = urlsplit(self.uri)
        user, _, host = parts.netloc.rpartition("@")
        if not self.password:
            return self.uri
        netloc = f"{user}:{quote(self.password, safe='')}@{host}"
        return urlunsplit(parts._replace(netloc=netloc))

    @property
    def address(self) -> str:
        """Host and port."""
        return urlsplit(self.uri).netloc.rpartition("@")[2]

    def with_options(self, **options: str) -> Source:
        """The same with more of libpq's parameters."""
        parts = urlsplit(self.uri)
        query = "&".join(filter(None, (parts.query, urlencode(options, quote_via=quote))))
        return Source(urlunsplit(parts._replace(query=query)), self.password)

    def database(self, name: str) -> str:
        """The URI of one of its databases."""
        parts = urlsplit(self.uri)
        return urlunsplit(parts._replace(path=f"/{quote(name, safe='')}"))


def source_of(text: str) -> Source:
    """A URI such as postgresql://user:password@host:5432/. Raises ValueError with what is wrong."""
    parts = urlsplit(text)
    if parts.scheme not in ("postgresql", "postgres"):
        raise ValueError("it does not begin with postgresql://")
    if not parts.hostname:
        raise ValueError("it names no host")
    if (
        parts.hostname == "localhost"
        or parts.hostname.startswith("127.")
        or parts.hostname == "::1"
    ):
        raise ValueError(
            f"{parts.hostname} would be the node's own container: name an address that other "
            "machines reach the server by"
        )
    user, _, password = parts.netloc.rpartition("@")[0].partition(":")
    host = parts.netloc.rpartition("@")[2]
    netloc = f"{user}@{host}" if user else host
    # Every server has this database; libpq would take the one of the user's name.
    path = parts.path if parts.path.strip("/") else "/postgres"
    options = []
    for option in parts.query.split("&"):
        name, _, value = option.partition("=")
        if unquote(name) == "password":
            password = value
        else:
            options.append(option)
    uri = urlunsplit(parts._replace(netloc=netloc, path=path, query="&".join(options)))
    return Source(uri, unquote(password))


def entries_of_database(listing: str) -> str:
    """Those lines of `pg_restore --list` that make the database, and give it its settings."""
    lines = (line for line in listing.splitlines() if _OF_DATABASE.match(line))
    return "".join(f"{line}\n" for line in lines)


def roles_without(script: str, known: frozenset[str]) -> str:
    """What `pg_dumpall --roles-only` says of others than these."""

    def is_known(line: str) -> bool:
        found = _ROLE.match(line)
        return found is not None and found[1].strip('"').replace('""', '"') in known

    return "".join(f"{line}\n" for line in script.splitlines() if not is_known(line))
