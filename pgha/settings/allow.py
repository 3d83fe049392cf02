"""ALLOW: from which networks which roles may come to a published port. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv4Network

from pgha.settings.kinds import Kind


@dataclass(frozen=True)
class Allowed:
    """role: None: every role but the cluster's own."""

    role: str | None
    network: IPv4Network


def _read(text: str) -> tuple[Allowed, ...]:
    entries = (word.rpartition("@") for word in re.split(r"[,\s]+", text) if word)
    return tuple(Allowed(role or None, IPv4Network(network)) for role, _, network in entries)


ALLOW = Kind(
    "networks such as 10.1.0.0/24 or shop@10.1.0.7 with ',' between them, or an empty value", _read
)
