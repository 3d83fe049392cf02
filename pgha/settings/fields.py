"""How a variable is declared as a field of `Settings`: a row of the table."""

from __future__ import annotations

from dataclasses import field
from ipaddress import IPv4Address
from typing import TypeVar, cast

from pgha.settings import kinds
from pgha.settings.destination import MAYBE_DESTINATION, Destination
from pgha.settings.kinds import Kind

T = TypeVar("T")

# The numbers of the standbys beyond the first: their variables begin with `STANDBY_2_` and so on.
MORE_STANDBYS = (2, 3, 4, 5)
# What a node keeps in each of its directories.
_CONTENTS = {
    "etc/pgpool2": "Pgpool-II and node configuration",
    "etc/ssh": "SSH host keys",
    "root/ssh": "the container's /root/.ssh",
    "postgresql/ssh": "the SSH keys used between nodes",
    "postgresql/archive": "archived WAL (CLUSTER_ARCHIVE)",
    "postgresql/data": "PostgreSQL's data",
}


def variable(kind: Kind[T], default: str, text: str, *, opens: str = "", masked: bool = False) -> T:
    """A field of Settings.

    default: as it would stand in a file; `${VOLUME_ROOT}` in it is replaced.
    text: the explanation, for env/*.env and the manual; nothing: the one above says it all.
    opens: the title of the group that begins here.
    masked: no output shows it, although it is not a password and may be kept in git.
    """
    about = {"kind": kind, "default": default, "text": text, "opens": opens}
    return cast(T, field(repr=not masked, metadata={**about, "masked": masked or kind.hidden}))


def volume(node: str, path: str, contents: str = "") -> str:
    """A directory on a host, mounted into a node's container."""
    prefix = node.upper().replace("-", "_")
    text = f"{prefix}_NODE's host directory for {contents or _CONTENTS[path]}."
    return variable(kinds.HOST_DIRECTORY, f"${{VOLUME_ROOT}}/{node}/{path}", text)


def ssh(text: str) -> Destination:
    """Declare how a node's host is reached."""
    return variable(MAYBE_DESTINATION, "", text)


# --- standbys beyond the first -------------------------------------------------------------------


def more_node(text: str = "", *, opens: str = "") -> str:
    """STANDBY_n_NODE."""
    text = text or "Another standby; see STANDBY_2_NODE."
    return variable(kinds.MAYBE_HOST_NAME, "", text, opens=opens)


def more_ip(number: int, text: str = "") -> IPv4Address:
    """STANDBY_n_IP; the defaults go on behind WITNESS_IP's."""
    return variable(kinds.ADDRESS, f"10.0.0.{12 + number}", text)


def more_volume(number: int, path: str) -> str:
    """STANDBY_n_VOLUME_…"""
    return variable(kinds.HOST_DIRECTORY, f"${{VOLUME_ROOT}}/standby-{number}/{path}", "")
