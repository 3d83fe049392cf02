"""Judges how well an S3 bucket protects the backups, and finds its state at an earlier time.

No I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pgha.checks.findings import fine, warning
from pgha.hosts.bucket import Protection, Version
from pgha.messages.problem import Problem
from pgha.settings.backups import parse_repository
from pgha.settings.variables import Settings

CHECK = "bucket"
# The oldest backup that the recovery window needs is up to a week older than BACKUP_KEEP.
_DAYS_BETWEEN_FULL_BACKUPS = 7
_COLD_CLASSES = ("GLACIER", "DEEP_ARCHIVE")
# Old versions must outlast the time that it takes to notice an attack.
MIN_VERSION_DAYS = 14


def check_bucket(settings: Settings, found: Protection) -> Iterator[Problem]:
    """Yield findings on versioning, object lock and lifecycle rules."""
    place = parse_repository(settings.backup_repo)
    name, needed = f"The bucket {place.host}", settings.backup_keep + _DAYS_BETWEEN_FULL_BACKUPS
    if found.versioning is False:
        message = f"{name} has no versioning, so any node can erase the backups for good."
        yield warning(CHECK, None, message, "Turn versioning on, if the provider has it.")
    elif found.versioning:
        yield fine(CHECK, None, f"{name} has versioning.")
    if found.lock_days == 0:
        yield fine(CHECK, None, f"{name} has no default object lock.")
    elif found.lock_days is not None and found.lock_days < needed:
        message = f"{name} locks files for {found.lock_days} days, but backups need them longer."
        yield warning(CHECK, None, message, f"Set the default retention to {needed} days or more.")
    elif found.lock_days:
        yield fine(CHECK, None, f"{name} locks files for {found.lock_days} days.")
    rules = [rule for rule in found.rules or () if _applies(rule, f"{place.path[1:]}/")]
    for rule in filter(_harms_old_versions, rules):
        message = (
            f"The lifecycle rule {rule.get('ID', '')!r} of {place.host} removes or archives old "
            f"versions within {MIN_VERSION_DAYS} days, but recover-repo needs them."
        )
        yield warning(CHECK, None, message, "Keep noncurrent versions readable for 30 days.")
    harmful = list(filter(_harms_backups, rules))
    for rule in harmful:
        message = f"The lifecycle rule {rule.get('ID', '')!r} of {place.host} removes backups."
        remedy = "Let it expire only noncurrent versions. pgha deletes old backups itself."
        yield warning(CHECK, None, message, remedy)
    if found.rules is not None and not harmful:
        yield fine(CHECK, None, f"No lifecycle rule of {place.host} removes current backups.")
    for what, why in found.unread.items():
        yield fine(CHECK, None, f"Cannot check the {what} of {place.host}: {why}.")


def _applies(rule: Mapping[str, Any], directory: str) -> bool:
    chosen = rule.get("Filter", rule)
    chosen = chosen.get("And", chosen)
    prefix = chosen.get("Prefix", "")
    overlaps = directory.startswith(prefix) or prefix.startswith(directory)
    applies = rule.get("Status") == "Enabled" and not (chosen.get("Tag") or chosen.get("Tags"))
    return bool(overlaps and applies)


def _harms_old_versions(rule: Mapping[str, Any]) -> bool:
    moves = rule.get("NoncurrentVersionTransitions", ())
    cold = (each for each in moves if each.get("StorageClass") in _COLD_CLASSES)
    actions = filter(None, (rule.get("NoncurrentVersionExpiration"), *cold))
    return any(each.get("NoncurrentDays", 0) < MIN_VERSION_DAYS for each in actions)


def _harms_backups(rule: Mapping[str, Any]) -> bool:
    """Tell whether a lifecycle rule deletes current files, or moves them to unreadable storage."""
    expires = any(rule.get("Expiration", {}).get(key) for key in ("Days", "Date"))
    freezes = any(each.get("StorageClass") in _COLD_CLASSES for each in rule.get("Transitions", ()))
    return expires or freezes


def files_at(versions: Iterable[Version], at: float) -> list[Version]:
    """Return the version of each file that existed at a time.

    versions: for each key, newest first. Times may be whole seconds, and S3 lists delete markers
        apart. In a tie the file counts, since a surplus file does no harm.
    """
    newest = dict[str, Version]()
    for each in (version for version in versions if version.at <= at):
        known = newest.get(each.key)
        if known is None or (each.at, not each.is_deletion) > (known.at, not known.is_deletion):
            newest[each.key] = each
    return [each for each in newest.values() if not each.is_deletion]


def deletions_by_minute(versions: Iterable[Version]) -> list[tuple[float, int]]:
    """Return the time of the first deletion in each minute that has any, with their number."""
    times = sorted(each.at for each in versions if each.is_deletion)
    counts, firsts = Counter(at // 60 for at in times), {at // 60: at for at in reversed(times)}
    return [(firsts[minute], count) for minute, count in counts.items()]
