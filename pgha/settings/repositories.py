"""Presents the settings of either backup repository under the names of the first. No I/O."""

from __future__ import annotations

from dataclasses import fields, replace

from pgha.settings.variables import Settings

_SECOND = {
    each.name.replace("backup_2_", "backup_"): each.name
    for each in fields(Settings)
    if each.name.startswith("backup_2_")
}


def repository_of(variable: str) -> int:
    """Return the number of the repository that a `BACKUP_…` variable is about."""
    return 2 if variable.lower() in _SECOND.values() else 1


def repository_settings(settings: Settings, number: int) -> Settings:
    """Return the settings with the `BACKUP_…` variables of repository 1 or 2."""
    if number == 1:
        return settings
    return replace(settings, **{first: getattr(settings, name) for first, name in _SECOND.items()})


def repositories(settings: Settings) -> dict[int, Settings]:
    """Return `repository_settings` for each configured repository, by number."""
    found = {number: repository_settings(settings, number) for number in (1, 2)}
    return {n: each for n, each in found.items() if settings.backup_repo and each.backup_repo}
