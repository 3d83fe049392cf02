"""The settings that the image of an earlier release would ignore. Does no I/O."""

from __future__ import annotations

from pgha.commands.receivers import parse_receivers
from pgha.protocol.releases import V0_4, V0_5, V0_6, Release
from pgha.settings.as_text import has_default
from pgha.settings.variables import VARIABLES, Settings

# From this release on, a lower retention takes effect only after a week, or with --expire.
GUARDED_RETENTION = V0_5


def ignored_variables(
    settings: Settings, release: Release, *, has_checks: bool = False
) -> list[str]:
    """Return the variables that are set, but have no effect in an image of that release."""
    needed = {each.name: each.since for each in VARIABLES if not has_default(settings, each)}
    # These uses of a variable came later than the variable.
    if settings.backup_rehearse and not settings.witness_node:
        needed["BACKUP_REHEARSE"] = V0_4
    if any(each.recipient for each in parse_receivers(settings.notify_url.reveal())):
        needed["email in NOTIFY_URL"] = V0_6
    if has_checks:
        needed["the SQL checks of a test restore"] = V0_6
    return [name for name in sorted(needed, key=needed.__getitem__) if needed[name] > release]
