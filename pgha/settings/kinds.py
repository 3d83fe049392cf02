"""The types of variables: each `Kind` parses text into a value, or says what it expects.

No I/O. Rules that involve several variables are in `consistency`.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from ipaddress import IPv4Address, IPv4Network

from pgha.commands.base import Secret


class InvalidValue(ValueError):
    """A text is not valid for its `Kind`.

    The message, if any, says what was expected.
    """


@dataclass(frozen=True)
class Kind[T]:
    """The type of a variable's value.

    expected: a noun phrase that describes valid values ("a port from 1 to 65535").
    read: parses a text; raises InvalidValue, optionally with a more specific noun phrase.
    hidden: the text may contain a secret, so it is never shown, not even in errors.
    """

    expected: str
    read: Callable[[str], T]
    hidden: bool = False


def _parse_integer(text: str) -> int:
    # int() would also accept "5_433", " 5433" and non-ASCII digits, which are typos here.
    if not re.fullmatch(r"[0-9]{1,9}", text):
        raise InvalidValue
    return int(text)


def integer(low: int, high: int, unit: str, *, or_zero: bool = False) -> Kind[int]:
    """Return a `Kind` for integers from `low` to `high`, and also 0 if `or_zero` is set."""

    def read(text: str) -> int:
        number = _parse_integer(text)
        if not low <= number <= high and not (or_zero and number == 0):
            raise InvalidValue
        return number

    zero = ", or 0" if or_zero else ""
    return Kind(f"{unit} from {low} to {high}{zero}", read)


def seconds(low: float, high: float) -> Kind[float]:
    """Return a `Kind` for a duration in seconds, which may be fractional."""

    def read(text: str) -> float:
        if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]{1,9})?|\.[0-9]{1,9}", text):
            raise InvalidValue
        number = float(text)
        if not low <= number <= high:
            raise InvalidValue
        return number

    return Kind(f"a number of seconds from {low:g} to {high:g}", read)


def choice[E: Enum](members: type[E]) -> Kind[E]:
    """Return a `Kind` that accepts an enum's values, case-insensitively."""
    words = [str(member.value) for member in members]

    def read(text: str) -> E:
        for word in words:
            if word.lower() == text.lower():
                return members(word)
        raise InvalidValue

    return Kind(" or ".join((", ".join(words[:-1]), words[-1])), read)


_YES = frozenset({"on", "true", "yes", "1"})
_NO = frozenset({"off", "false", "no", "0"})


def _parse_flag(text: str) -> bool:
    word = text.lower()
    if word not in _YES | _NO:
        raise InvalidValue
    return word in _YES


# These three accept the same values; only the spelling that they suggest differs.
ON_OFF = Kind("on or off", _parse_flag)
TRUE_FALSE = Kind("true or false", _parse_flag)
ONE_ZERO = Kind("1 or 0", _parse_flag)

PORT = integer(1, 65535, "a port")

# Ports that are already in use in every container.
_TAKEN_PORTS = {
    22: "the container's SSH server",
    5439: "the nodes' agents",
    9898: "Pgpool-II's pcp commands",
}


def _parse_service_port(text: str) -> int:
    port = PORT.read(text)
    if port in _TAKEN_PORTS:
        raise InvalidValue(f"a port that is not reserved for {_TAKEN_PORTS[port]}")
    return port


SERVICE_PORT = Kind(
    "{} (reserved: {}, {}, {}; also 5438 if monitoring is on)".format(PORT.expected, *_TAKEN_PORTS),
    _parse_service_port,
)


POOLER_PORT = Kind(
    f"0 or {SERVICE_PORT.expected}", lambda text: 0 if text == "0" else _parse_service_port(text)
)


def _parse_address(text: str) -> IPv4Address:
    address = IPv4Address(text)
    if address.is_loopback or address.is_multicast or address.is_unspecified:
        raise InvalidValue("a valid container address")
    return address


def _parse_subnet(text: str) -> IPv4Network:
    if not re.fullmatch(r"[0-9.]{7,15}/[0-9]{1,2}", text):
        raise InvalidValue
    subnet = IPv4Network(text, strict=False)
    if str(subnet) != text:
        raise InvalidValue(f"the subnet's first address ({subnet})")
    if not 8 <= subnet.prefixlen <= 29:
        raise InvalidValue("a subnet from /8 to /29")
    if subnet.is_loopback or subnet.is_multicast or subnet.is_link_local or subnet.is_unspecified:
        raise InvalidValue("a valid container subnet")
    return subnet


def _parse_interface(text: str) -> str:
    if not text:
        return text
    if "/" in text:
        return str(_parse_subnet(text))
    # The kernel's dev_valid_name() allows at most 15 bytes.
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,14}", text):
        raise InvalidValue
    return text


INTERFACE = Kind(
    "an interface such as eth1, a subnet such as 192.168.56.0/24, or an empty value",
    _parse_interface,
)
ADDRESS = Kind("an IPv4 address such as 10.0.0.11", _parse_address)


def _comma_separated(read: Callable[[str], str]) -> Callable[[str], tuple[str, ...]]:
    """Return a parser for a comma-separated list; "" and "off" mean an empty list."""
    return lambda text: (
        () if text in ("", "off") else tuple(read(each.strip()) for each in text.split(","))
    )


def _parse_host_address(text: str) -> str:
    if text.lower() in ("on", "true", "yes", "localhost"):
        raise InvalidValue
    if text[:1].isalpha() and "/" not in text:
        return _parse_interface(text)
    address = IPv4Address(text)
    if address.is_multicast:
        raise InvalidValue("a valid host address")
    return str(address)


def _parse_certificate_name(text: str) -> str:
    """Parse an IPv4 address, or a DNS name as certificates allow it (RFC 9525)."""
    if re.fullmatch(r"[0-9.]+", text):
        return str(IPv4Address(text))
    label = r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
    if len(text) > 253 or not re.fullmatch(rf"(\*\.)?{label}(\.{label})*", text):
        raise InvalidValue
    return text


def _parse_dns_name(text: str) -> str:
    if re.fullmatch(r"[0-9.]+|\*.*", text):
        raise InvalidValue
    return text and _parse_certificate_name(text.removesuffix(".").lower())


DNS_NAME = Kind("a DNS name such as db.example.com, or an empty value", _parse_dns_name)
HOST_ADDRESSES = Kind(
    "comma-separated host IPv4 addresses or interfaces such as 192.168.56.11 or eth1, or an empty"
    " value",
    _comma_separated(_parse_host_address),
)
CERTIFICATE_NAMES = Kind(
    "comma-separated names or IPv4 addresses such as db.example.com, or an empty value",
    _comma_separated(_parse_certificate_name),
)
NETWORKS = Kind(
    "comma-separated IPv4 addresses or networks such as 203.0.113.7, or an empty value",
    lambda text: tuple(map(IPv4Network, text.replace(",", " ").split())),
)
SUBNET = Kind("an IPv4 subnet such as 10.0.0.0/24", _parse_subnet)


def _parse_host_name(text: str) -> str:
    # The name becomes part of a container name, a host name, a network alias, and an argument of
    # ssh and docker, so it must be valid for all of them. A DNS label has at most 63 bytes.
    if len(text) > 63:
        raise InvalidValue("a name of at most 63 characters")
    if not re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?", text) or ".." in text:
        raise InvalidValue
    # Nodes use the name "pgha" for connections that must not count towards a quorum.
    if text.casefold() == "pgha":
        raise InvalidValue("a name other than pgha")
    if text.casefold() == "localhost":
        raise InvalidValue("a name other than localhost")
    if re.fullmatch(r"([0-9]+|.*\.[0-9]+)", text):
        raise InvalidValue("a host name such as db1 (not an IP address or a number)")
    return text


HOST_NAME = Kind("a host name (up to 63 letters, digits and inner '-', '_', '.')", _parse_host_name)
MAYBE_HOST_NAME = Kind(
    f"{HOST_NAME.expected}, or an empty value", lambda text: text and _parse_host_name(text)
)
NODE_NAMES = Kind(
    "comma-separated node names, or an empty value", _comma_separated(_parse_host_name)
)


def pattern(regex: str, expected: str) -> Kind[str]:
    """Return a `Kind` for text that fully matches a regular expression."""
    compiled = re.compile(regex, re.ASCII)

    def read(text: str) -> str:
        if not compiled.fullmatch(text):
            raise InvalidValue
        return text

    return Kind(expected, read)


# Container and network names begin with this prefix, so Docker's naming rules apply.
PREFIX = pattern(
    r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}",
    "a name (a letter or digit, then letters, digits, '-', '_', '.'; up to 63 characters)",
)
REGISTRY_HOST = pattern(
    r"[A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?", "a host name or IPv4 address"
)
IMAGE_TAG = pattern(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}", "an image tag such as latest")
_IMAGE_PATH = r"[a-z0-9]+(?:[._-]+[a-z0-9]+)*(?:/[a-z0-9]+(?:[._-]+[a-z0-9]+)*)*"
_IMAGE_NAME = rf"(?:[A-Za-z0-9][A-Za-z0-9.-]*(?::[0-9]{{1,5}})?/)?{_IMAGE_PATH}"
IMAGE_NAME = pattern(_IMAGE_NAME, "an image name without a tag, such as pgha/postgres-cluster")
MAYBE_IMAGE = pattern(
    rf"(?:{_IMAGE_NAME}(?::[A-Za-z0-9_][A-Za-z0-9_.-]{{0,127}})?(?:@sha256:[0-9a-f]{{64}})?)?",
    "an image such as debian:trixie-slim, or an empty value",
)
LOCALE = pattern(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,62}", "a locale name such as C.UTF-8")


def _is_printable(text: str) -> bool:
    return not re.search(r"[\x00-\x1f\x7f]", text)


def _parse_directory(text: str) -> str:
    if not text.startswith("/"):
        raise InvalidValue("an absolute path")
    if ".." in text.split("/"):
        raise InvalidValue("a path without '..'")
    # normpath keeps two leading slashes, which POSIX treats as implementation-defined.
    return "/" + posixpath.normpath(text).lstrip("/")


# System directories are not allowed as volumes, because pgha would chown and move their contents.
_SYSTEM_DIRECTORIES = frozenset(
    (
        *("/", "/bin", "/boot", "/dev", "/etc", "/etc/ssh", "/home", "/lib", "/lib64", "/media"),
        *("/mnt", "/opt", "/proc", "/root", "/root/.ssh", "/run", "/sbin", "/srv", "/sys", "/tmp"),
        *("/usr", "/usr/local", "/var", "/var/lib", "/var/lib/docker", "/var/run"),
    )
)


def _parse_host_directory(text: str) -> str:
    # `docker run -v` and `--mount` split at ':' and ',', with no way to quote them.
    if any(mark in text for mark in ":,") or not _is_printable(text):
        raise InvalidValue("a path without ':', ',' or control characters")
    path = _parse_directory(text)
    if path in _SYSTEM_DIRECTORIES:
        raise InvalidValue("a dedicated directory, not a system directory")
    return path


# Container paths that a volume must not overlap: system directories, and what `init` mounts besides
# PGDATA and CLUSTER_ARCHIVE (docs/internals/node.md).
RESERVED_DIRECTORIES = (
    "/etc/pgpool2",
    "/etc/ssh",
    "/root/.ssh",
    "/var/lib/postgresql/.ssh",
    "/var/lib/pgha",
    *("/bin", "/dev", "/lib", "/proc", "/run", "/sbin", "/sys", "/usr"),
)


def paths_overlap(one: str, other: str) -> bool:
    """Tell whether two normalized absolute paths are equal or one contains the other."""
    return one == other or one.startswith(f"{other}/") or other.startswith(f"{one}/")


def _parse_container_directory(text: str) -> str:
    # The path appears in postgresql.conf, where '%' and quotes are special in archive_command.
    if not re.fullmatch(r"[A-Za-z0-9_./+@-]+", text):
        raise InvalidValue("a path of letters, digits and '_', '.', '/', '+', '@', '-'")
    path = _parse_directory(text)
    if path == "/":
        raise InvalidValue("a dedicated directory")
    for reserved in RESERVED_DIRECTORIES:
        if paths_overlap(path, reserved):
            raise InvalidValue(f"a directory that does not overlap {reserved} (reserved)")
    return path


HOST_DIRECTORY = Kind("an absolute path on the host", _parse_host_directory)
CONTAINER_DIRECTORY = Kind("an absolute path in the container", _parse_container_directory)


MAYBE_FILE = pattern(r"[^\x00-\x1f\x7f]*", "a file path, or an empty value")
MAYBE_COMMAND = pattern(r"[^\x00]*", "a shell command, or an empty value")


def _parse_user(text: str) -> str:
    if not text:
        raise InvalidValue("a user name")
    # PostgreSQL silently truncates longer names (NAMEDATALEN).
    if len(text.encode()) > 63:
        raise InvalidValue("a user name of at most 63 bytes")
    if text.startswith(("-", "pg_")):
        raise InvalidValue("a user name that does not begin with '-' or 'pg_'")
    # Pgpool-II's pool_passwd and pcp.conf have `name:password` lines, and '#' starts a comment.
    if ":" in text or text.startswith("#") or not _is_printable(text) or text != text.strip():
        raise InvalidValue(
            "a user name without ':', a leading '#', outer spaces or control characters"
        )
    return text


def _parse_role(text: str) -> str:
    # PostgreSQL 17, "CREATE ROLE": both names are reserved.
    if text in ("public", "none"):
        raise InvalidValue("a user name that PostgreSQL does not reserve")
    # Role names appear in the configuration of PostgreSQL and Pgpool-II, which quote differently.
    if any(mark in text for mark in "'\"\\"):
        raise InvalidValue("a user name without quotes or backslashes")
    return _parse_user(text)


def _parse_password(text: str) -> Secret:
    if not text:
        raise InvalidValue("a password that is not empty")
    if any(mark in text for mark in "\n\r\0"):
        raise InvalidValue("a password on one line, without NUL")
    return Secret(text)


def _parse_optional_password(text: str) -> Secret:
    return _parse_password(text) if text else Secret("")


USER = Kind("a user name", _parse_user)
ROLE = Kind("a user name", _parse_role)
PASSWORD = Kind("a non-empty password on one line", _parse_password, hidden=True)
MAYBE_PASSWORD = Kind(
    "a password on one line, or an empty value", _parse_optional_password, hidden=True
)


def _parse_optional_apt_source(text: str) -> str:
    if text and (not _is_printable(text) or not re.match(r"deb\s", text)):
        raise InvalidValue
    return text


# Hidden, because the URL of a private repository may contain a password.
MAYBE_APT_SOURCE = Kind(
    "a line of apt's sources.list that begins with 'deb ', or an empty value",
    _parse_optional_apt_source,
    True,
)


def _parse_packages(text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(text.split()))
    for name in names:
        # A package name (Debian Policy, "Package") with an optional `=version`.
        if not re.fullmatch(r"[a-z0-9][a-z0-9+.-]+(=[A-Za-z0-9.+:~-]+)?", name, re.ASCII):
            raise InvalidValue(f"Debian package names ({name!r} is not valid)")
    return names


PACKAGES = Kind(
    "Debian packages such as postgresql-17-pgvector, or an empty value", _parse_packages
)


Unfit = InvalidValue  # Its name in earlier releases.
