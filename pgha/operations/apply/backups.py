"""Compares two versions of pgbackrest.conf in terms of env file variables.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator

from pgha.protocol.expiry import Retention, StoredLife, newly_deleted, plan_expiry
from pgha.status.backups import format_utc_time
from pgha.status.listing import Listing, describe_backups

_PLAIN_OPTIONS = {
    "retention-full": "BACKUP_KEEP",
    "s3-endpoint": "BACKUP_S3_ENDPOINT",
    "s3-key-type": "BACKUP_S3_IAM_ROLE",
    "s3-region": "BACKUP_S3_REGION",
}
_SECRET_OPTIONS = {
    "cipher-pass": "BACKUP_KEY",
    "s3-key": "BACKUP_S3_KEY",
    "s3-key-secret": "BACKUP_S3_SECRET",
    "sftp-host-fingerprint": "BACKUP_SFTP_FINGERPRINT",
}


def changed_variables(current_conf: str, new_conf: str) -> Iterator[tuple[str, str, str]]:
    """Yield (variable, old value, new value) for each changed variable, with secrets masked.

    An empty text means that there is no file. A changed repository directory shows only in the
    containers' mounts, because the file has the same path for every directory.
    """
    old, new = _parse_repo_options(current_conf), _parse_repo_options(new_conf)
    if _repository_location(old) != _repository_location(new):
        yield "BACKUP_REPO", _repository_location(old), _repository_location(new)
    if not (old and new):
        return
    before, after = (Retention.in_config(each) or Retention(0) for each in (current_conf, new_conf))
    for name, *values in (
        ("BACKUP_KEEP_MONTHLY", before.monthly, after.monthly),
        ("BACKUP_KEEP_YEARLY", before.yearly, after.yearly),
        ("BACKUP_EXPIRE_LIVES", *("on" if x.expire_lives else "off" for x in (before, after))),
    ):
        if values[0] != values[1]:
            yield name, str(values[0]), str(values[1])
    for option, name in (_PLAIN_OPTIONS | _SECRET_OPTIONS).items():
        was, then = old.get(option), new.get(option)
        if was != then and option in _SECRET_OPTIONS:
            yield name, "set" if was else "none", "changed" if then else "none"
        elif was != then:
            yield name, was or "none", then or "none"


def lowered_retention(current_conf: str, new_conf: str) -> tuple[Retention, Retention] | None:
    """Return the old and the new retention, if the new one keeps less."""
    before, after = map(Retention.in_config, (current_conf, new_conf))
    return (before, after) if before and after and after.longer_of(before) != after else None


def describe_lower_retention(
    found: Listing, cluster: str, before: Retention, after: Retention, now: float
) -> tuple[str, str]:
    """Return sentences on the backups and the times that `after` gives up; "" for none."""
    present, begin, times = found.present_stanza(cluster), found.row.restores_from, ""
    stored = found.stored or (StoredLife(present, 0.0, found.backups),)  # An image before 0.4.0.
    deleted = describe_backups(newly_deleted(stored, present, before, after, now))
    fulls = [b for life in stored if life.stanza == present for b in life.fulls]
    for plan in plan_expiry(stored, present, after, now) if after.days < before.days else ():
        if plan.stanza == present and plan.thin and begin:
            was, will_be = map(format_utc_time, (begin, fulls[-plan.continuous].ended + 1))
            times = f" Point-in-time recovery then begins at {will_be} instead of {was}."
    return deleted and f" It deletes these full backups: {deleted}.", times


def _parse_repo_options(text: str) -> dict[str, str]:
    pairs = (line.partition("=") for line in text.splitlines() if line.startswith("repo1-"))
    return {name.removeprefix("repo1-"): value for name, _, value in pairs}


def _repository_location(options: dict[str, str]) -> str:
    kind, path = options.get("type"), options.get("path")
    if kind == "s3":
        return f"s3://{options.get('s3-bucket')}{path}"
    if kind == "sftp":
        user, host, port = (options.get(f"sftp-host{part}") for part in ("-user", "", "-port"))
        return f"sftp://{user}@{host}:{port}{path}"
    return "a directory" if options else "none"
