"""What a cluster needs besides its data: its variables, and the keys that clients depend on.

The nodes keep this description beside the WAL. Keys go only into an encrypted repository, and no
repository gets the credentials of a repository, or the cluster's own passwords.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pgha.node.backup import repository, selected, store, survey
from pgha.node.backup.store import Store
from pgha.node.errors import Failed, Refused
from pgha.node.passfile import last_password
from pgha.node.pgpool import passwords
from pgha.node.postgres.disk import data
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.monitoring import read_monitoring

NOTE = "cluster.json"
_PGPOOL = paths.CONFIG.parent
_KEYS = {
    "ca_certificate": paths.AUTHORITY,
    "ca_key": paths.AUTHORITY_KEY,
    "pool_key": _PGPOOL / "pgpoolkey",
    "pool_passwd": _PGPOOL / "pool_passwd",
}
FILES = (paths.VARIABLES, paths.SETTINGS_CONF, *_KEYS.values())
_REPOSITORY_SECRETS = {"cipher-pass": "KEY", "s3-key": "S3_KEY", "s3-key-secret": "S3_SECRET"}


def _text(file: Path) -> str:
    return file.read_text() if file.exists() else ""


def _without_secrets() -> dict[str, Any]:
    found: dict[str, Any] = json.loads(_text(paths.VARIABLES) or "{}")
    return {**found, "postgresql_conf": _text(paths.SETTINGS_CONF), "major": data.newest_major()}


def publish(node: Node, stanza: str, *, again: bool = False) -> None:
    """Write the description to the repository if it differs, or `again`. Raises Failed, OSError."""
    found = {"format": store.FORMAT, "repository": selected.files().number, **_without_secrets()}
    if "\nrepo1-cipher-pass=" in selected.files().conf.read_text():
        keys = {name: _text(file) for name, file in _KEYS.items()}
        own = tuple(f"{name}:" for name in (node.postgres_user, node.replication_user))
        lines = keys["pool_passwd"].splitlines(keepends=True)
        found["keys"] = {**keys, "pool_passwd": "".join(x for x in lines if not x.startswith(own))}
    if again or store.read_note(stanza, NOTE) != found:
        repository.write_note(stanza, NOTE, json.dumps(found))


def read_from_repository(cluster: str) -> dict[str, Any]:
    """Return the names of all clusters, and the description and activity of one cluster's lives.

    Raises Failed.
    """
    lives = {
        stanza: {"at": store.read_upload_progress(stanza).at, **store.read_note(stanza, NOTE)}
        for stanza in survey.stanzas_of(Store(), cluster)
    }
    clusters = sorted({name.partition(".")[0] for name in repository.list_stanzas()})
    return {"clusters": clusters, "descriptions": lives}


def with_secrets(node: Node) -> dict[str, Any]:
    """Return the description, with the secret variables that this node's files contain.

    Raises Refused, OSError.
    """
    if not paths.VARIABLES.exists():
        raise Refused("no-description", f"{node.node} has no copy of the env file.")
    return {**_without_secrets(), "values": {name: v for name, v in secret_values(node) if v}}


def secret_values(node: Node) -> Iterator[tuple[str, str]]:
    """Yield the names and values of the secret variables that this node's files contain."""
    with contextlib.suppress(Failed):  # The caller names the secrets that are missing.
        yield "POSTGRES_PASSWORD", passwords.decrypted_password(node.postgres_user)
    yield "REPLICATION_PASSWORD", last_password(_text(paths.PGPASS))
    yield "PCP_PASSWORD", last_password(_text(_PGPOOL / "pcppass"))
    yield "NOTIFY_URL", read_monitoring().notify_urls
    yield "HEARTBEAT_URL", read_monitoring().heartbeat_url
    for number, prefix in zip(node.repositories, ("BACKUP", "BACKUP_2"), strict=False):
        for line in _text(paths.REPOSITORIES[number].conf).splitlines():
            option, _, value = line.removeprefix("repo1-").partition("=")
            if option in _REPOSITORY_SECRETS:
                yield f"{prefix}_{_REPOSITORY_SECRETS[option]}", value
