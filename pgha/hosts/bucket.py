"""Talks to the S3 storage of a repository from this machine, with boto3."""

from __future__ import annotations

import contextlib
import hashlib
import tempfile
import warnings
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pgha.messages.errors import Failed
from pgha.settings.backups import RepositoryLocation, parse_repository, s3_region
from pgha.settings.variables import Settings

CONNECTIONS = 16
_UNSET_CODES = ("ObjectLockConfigurationNotFoundError", "NoSuchLifecycleConfiguration")


class Version(NamedTuple):
    """One version of a file, or a delete marker.

    key: the file's path below the repository.
    """

    key: str
    id: str
    at: float
    size_bytes: int = 0
    is_deletion: bool = False


@dataclass(frozen=True)
class Protection:
    """A bucket's settings. One that could not be read is None.

    lock_days: the default retention of its object lock; 0 for none.
    rules: its lifecycle rules.
    unread: why each such setting could not be read.
    """

    versioning: bool | None = None
    lock_days: int | None = None
    rules: Sequence[Mapping[str, Any]] | None = None
    unread: Mapping[str, str] = field(default_factory=dict)


class StorageError(Failed):
    """A request failed. `code` is S3's error code, or "" if there was no response."""

    def __init__(self, code: str, reason: str) -> None:
        super().__init__(f"A request to the storage failed: {reason}.")
        self.code, self.reason = code, reason


@contextlib.contextmanager
def _requests() -> Iterator[None]:
    from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]

    try:
        yield
    except ClientError as error:
        code = str(error.response.get("Error", {}).get("Code", "no error code"))
        raise StorageError(code, f"{error.operation_name} returned {code}") from error
    except (BotoCoreError, OSError) as error:
        raise StorageError("", str(error).rstrip(".")) from error


class Storage:
    """A connection to the endpoint of BACKUP_REPO. Methods raise StorageError."""

    def __init__(self, settings: Settings, *, timeout_s: float = 60.0, attempts: int = 5) -> None:
        import boto3  # type: ignore[import-untyped]
        from botocore.config import Config  # type: ignore[import-untyped]

        if not settings.backup_s3_verify:
            warnings.filterwarnings("ignore", "Unverified HTTPS request")
        config = Config(
            connect_timeout=timeout_s,
            read_timeout=timeout_s,
            retries={"total_max_attempts": attempts},
            max_pool_connections=CONNECTIONS,
            s3={"addressing_style": "path"},
            # Many providers reject the checksums that boto3 adds by default.
            request_checksum_calculation="when_required",
        )
        with _requests():
            self._s3 = boto3.Session().client(
                "s3",
                endpoint_url=f"https://{settings.backup_s3_endpoint}",
                region_name=s3_region(settings.backup_s3_region, settings.backup_s3_endpoint),
                aws_access_key_id=settings.backup_s3_key.reveal() or None,
                aws_secret_access_key=settings.backup_s3_secret.reveal() or None,
                verify=None if settings.backup_s3_verify else False,
                config=config,
            )

    def bucket_setting(self, bucket: str, name: str) -> Mapping[str, Any]:
        """Return the result of a call such as `get_bucket_versioning`; {} if nothing is set."""
        try:
            with _requests():
                return dict(getattr(self._s3, name)(Bucket=bucket))
        except StorageError as error:
            if error.code in _UNSET_CODES:
                return {}
            raise

    def _pages(self, call: str, place: RepositoryLocation) -> Iterator[tuple[Any, int]]:
        prefix = f"{place.path[1:]}/"
        with _requests():
            for page in self._s3.get_paginator(call).paginate(Bucket=place.host, Prefix=prefix):
                yield page, len(prefix)

    def versions(self, place: RepositoryLocation) -> Iterator[Version]:
        """Yield all versions and delete markers. A key's versions come newest first."""
        for page, start in self._pages("list_object_versions", place):
            for kind in ("Versions", "DeleteMarkers"):
                for each in page.get(kind, ()):
                    at, size = each["LastModified"].timestamp(), each.get("Size", 0)
                    key = each["Key"][start:]
                    yield Version(key, each["VersionId"], at, size, kind == "DeleteMarkers")

    def keys(self, place: RepositoryLocation) -> set[str]:
        """Return the paths of the current files."""
        pages = self._pages("list_objects_v2", place)
        return {each["Key"][start:] for page, start in pages for each in page.get("Contents", ())}

    def copy(self, source: RepositoryLocation, target: RepositoryLocation, file: Version) -> None:
        """Copy one version, through this machine if the storage refuses, as Hetzner's may.

        The limit of 5 GB for one request is above any file's size.
        """
        old = {"Bucket": source.host, "Key": f"{source.path[1:]}/{file.key}", "VersionId": file.id}
        new = {"Bucket": target.host, "Key": f"{target.path[1:]}/{file.key}"}
        try:
            with _requests():
                self._s3.copy_object(CopySource=old, **new)
        except StorageError as error:
            if not error.code:
                raise
            with _requests(), tempfile.TemporaryFile() as body:
                digest = hashlib.md5(usedforsecurity=False)  # An object lock demands it.
                for chunk in self._s3.get_object(**old)["Body"].iter_chunks(1 << 20):
                    body.write(chunk)
                    digest.update(chunk)
                body.seek(0)
                self._s3.put_object(
                    Body=body, ContentMD5=b64encode(digest.digest()).decode(), **new
                )


def read_protection(settings: Settings) -> Protection:
    """Read the settings of BACKUP_REPO's bucket, as far as this machine and the key allow."""
    if settings.backup_s3_iam_role:
        return Protection(unread={"settings": "only the hosts have the IAM role"})
    storage, unread = Storage(settings, timeout_s=5.0, attempts=1), dict[str, str]()
    bucket, found = parse_repository(settings.backup_repo).host, dict[str, Any]()
    for what, call, key, parse in _SETTINGS:
        try:
            found[key] = parse(storage.bucket_setting(bucket, call))
        except StorageError as error:
            if not error.code:
                return Protection(unread={"settings": "this machine cannot connect to it"})
            unread[what] = error.reason
    return Protection(**found, unread=unread)


def _lock_days(answer: Mapping[str, Any]) -> int:
    default = answer.get("ObjectLockConfiguration", {}).get("Rule", {}).get("DefaultRetention", {})
    return int(default.get("Days", 0) + 365 * default.get("Years", 0))


_SETTINGS: tuple[tuple[str, str, str, Any], ...] = (
    ("versioning", "get_bucket_versioning", "versioning", lambda a: a.get("Status") == "Enabled"),
    ("object lock", "get_object_lock_configuration", "lock_days", _lock_days),
    (
        "lifecycle rules",
        "get_bucket_lifecycle_configuration",
        "rules",
        lambda a: a.get("Rules", ()),
    ),
)
