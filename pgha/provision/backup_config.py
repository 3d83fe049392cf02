"""The repository of backups → pgBackRest's configuration file. Pure."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from pgha.commands.base import Secret
from pgha.protocol import paths


@dataclass(frozen=True)
class Repository:
    """Where backups and WAL go.

    kind: `path` (a directory that every container mounts), `s3` or `sftp`. path: within the
    storage; of a directory it is the mount. keep_days: for how long any second can be restored.
    key: encrypts the repository; empty: nothing does. more: what the kind needs besides.
    """

    kind: str
    path: str
    keep_days: int
    key: Secret
    more: Mapping[str, Secret | str] = field(default_factory=dict)


def s3(
    bucket: str, endpoint: str, region: str, key: Secret, secret: Secret, *, verify: bool
) -> dict[str, Secret | str]:
    """What S3-compatible storage needs. The bucket is a part of the path, not of the host's name:
    few others than Amazon have a name for each bucket. Without a key, the host's IAM role is used.
    """
    host, _, port = endpoint.partition(":")
    return {
        "s3-bucket": bucket,
        "s3-endpoint": host,
        "storage-port": port or "443",
        "s3-region": region,
        **({"s3-key": key, "s3-key-secret": secret} if key else {"s3-key-type": "auto"}),
        "s3-uri-style": "path",
        **({} if verify else {"storage-verify-tls": "n"}),
    }


def sftp(host: str, port: int, user: str, fingerprint: str) -> dict[str, Secret | str]:
    """What an SFTP server needs.

    fingerprint: as OpenSSH shows it, in base64; pgBackRest wants hexadecimal digits.
    """
    encoded = fingerprint.removeprefix("SHA256:")
    return {
        "sftp-host": host,
        "sftp-host-port": str(port),
        "sftp-host-user": user,
        "sftp-host-key-hash-type": "sha256",
        "sftp-host-key-check-type": "fingerprint",
        "sftp-host-fingerprint": b64decode(encoded + "=").hex(),
        "sftp-private-key-file": str(paths.BACKUP_LOGIN),
    }


def config(repository: Repository) -> Secret:
    """The text of pgbackrest.conf. Which server is backed up stands in each command."""
    lines = [f"{name}={value}" for name, value in _options(repository)]
    return Secret(
        "\n".join(["# Written by pgha: `inv apply` overwrites it.", "[global]", *lines, ""])
    )


def _options(repository: Repository) -> Iterator[tuple[str, str]]:
    if repository.kind != "path":
        yield "repo1-type", repository.kind
    yield "repo1-path", repository.path
    for name, value in repository.more.items():
        yield f"repo1-{name}", value.reveal() if isinstance(value, Secret) else value
    if repository.key:
        yield "repo1-cipher-type", "aes-256-cbc"
        yield "repo1-cipher-pass", repository.key.reveal()
    # A backup goes once a full one that is as old as this can stand in for it.
    yield "repo1-retention-full-type", "time"
    yield "repo1-retention-full", str(repository.keep_days)
    # Small files together, and of large files only the blocks that changed.
    yield "repo1-bundle", "y"
    yield "repo1-block", "y"
    yield "compress-type", "zst"
    yield "start-fast", "y"
    yield "process-max", "2"
    yield "lock-path", str(paths.BACKUP_LOCKS)
    # What it says goes to the container's log and to `status`.
    yield "log-level-file", "off"
    yield "log-level-console", "warn"
    yield "log-level-stderr", "off"
