"""Fingerprints the settings of a node, so that `status` can detect unapplied changes.

No I/O.
"""

from __future__ import annotations

import hashlib

from pgha.commands.base import Secret
from pgha.settings.as_text import has_default
from pgha.settings.fields import Counted
from pgha.settings.topology import published_addresses
from pgha.settings.variables import BY_NAME, VARIABLES, Settings, Variable


def fingerprint(settings: Settings, server: str) -> str:
    """Return a digest of the settings that affect the nodes, excluding passwords.

    server: the text of the user's PostgreSQL settings, as installed on the nodes.
    """
    counted = (
        f"{each.name.lower()}={each.value_in(settings)}"
        for each in VARIABLES
        if _is_counted(each, settings)
    )
    # An SSH destination affects a node only through the host name in its certificate.
    known_as = (
        f"host {i}={each.name}" for i, each in enumerate(published_addresses(settings)) if each.name
    )
    return hashlib.sha256("\n".join((*counted, *known_as, server)).encode()).hexdigest()[:16]


def _is_counted(variable: Variable, settings: Settings) -> bool:
    if variable.counted is Counted.NEVER or isinstance(variable.value_in(settings), Secret):
        return False
    if variable.needs and BY_NAME[variable.needs].value_in(settings) in ("", ()):
        return False
    return variable.counted is Counted.ALWAYS or not has_default(settings, variable)
