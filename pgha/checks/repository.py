"""Checks that BACKUP_KEY decrypts the backup repository and that the hosts share it.

No I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgha.checks.findings import fine, warning, wrong
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused
from pgha.messages.problem import Level, Problem
from pgha.messages.repositories import (
    BACKUP_KEY,
    BACKUP_REPO,
    BackupVariable,
)
from pgha.protocol import paths
from pgha.provision.backups import backup_config, backup_directory
from pgha.provision.container import Provision
from pgha.provision.files import ETC
from pgha.status.backups import LOST_METADATA_REMEDY

CHECK = "repository"
_KEY = "repo1-cipher-pass"
# The options in pgbackrest.conf that determine the repository's location.
_LOCATION_OPTIONS = (
    *("repo1-type", "repo1-path", "repo1-s3-bucket", "repo1-s3-endpoint", "repo1-storage-port"),
    *("repo1-sftp-host", "repo1-sftp-host-port", "repo1-sftp-host-user"),
)
_NEW_LOCATION_HINT = Remedy(" in the env file, or set ", BACKUP_REPO, " to a new, empty location.")


@dataclass(frozen=True)
class KeyTrial:
    """The result of trying to read the repository with BACKUP_KEY.

    stanzas: the state of each of the cluster's stanzas: `opens`, `incomplete` (readable, but an
        info file is missing), `encrypted` (with another key), `plain` (unencrypted although a key
        is set) or `empty`.
    error: why the repository could not be read.
    """

    stanzas: Mapping[str, str] = field(default_factory=dict)
    error: str = ""

    @property
    def unreadable_states(self) -> frozenset[str]:
        """The states of the stanzas that the key cannot read: `encrypted`, `plain` or both."""
        return frozenset(self.stanzas.values()) - {"opens", "incomplete", "empty"}


@dataclass(frozen=True)
class DirectoryView:
    """The repository's directory as one host sees it.

    marked: whether this host sees the marker file that another host wrote.
    stanzas: a digest of each stanza, by name.
    error: why this host cannot read the directory.
    """

    marked: bool = False
    stanzas: Mapping[str, str] = field(default_factory=dict)
    error: str = ""


@dataclass(frozen=True)
class SharingTest:
    """The result of testing whether all hosts share the repository's directory.

    writer: the host that tried to write a marker file.
    views: what each host sees, by host name.
    unwritable: why the marker file could not be written; "" if it was.
    """

    writer: str
    views: Mapping[str, DirectoryView]
    unwritable: str = ""


@dataclass(frozen=True)
class NodeConfig:
    """A node's current backup configuration.

    text: its pgbackrest.conf.
    directory: the repository directory that its container mounts; None if it has no container.
    """

    text: str = field(repr=False)
    directory: str | None = None


def check_sharing(directory: str, sharing: SharingTest) -> Problem:
    """Check that all hosts see the same repository directory.

    Normally a marker file decides. A read-only or full repository cannot take one, but restoring
    from it must still work, so the hosts must then see the same stanzas.
    """
    views, writer = sharing.views, sharing.writer
    seen = {name: view for name, view in views.items() if not view.error and name != writer}
    if views[writer].error:
        apart = []
    elif sharing.unwritable:
        apart = [name for name, view in seen.items() if view.stanzas != views[writer].stanzas]
    else:
        apart = [name for name, view in seen.items() if not view.marked]
    if apart:
        return wrong(
            CHECK,
            None,
            f"The hosts do not share BACKUP_REPO: {directory} on {' and '.join(apart)} is not the "
            f"same directory as on {writer}.",
            f"Mount the same storage at {directory} on every host, or use s3:// or sftp://.",
        )
    unknown = "Could not verify that the hosts share BACKUP_REPO"
    if blind := [name for name, view in views.items() if view.error]:
        why = views[blind[0]].error.rstrip(".")
        return warning(
            CHECK, None, f"{unknown}: {blind[0]} cannot read {directory} ({why}).", inv("doctor")
        )
    if sharing.unwritable:
        message = f"{unknown}: {writer} cannot write to {directory} ({sharing.unwritable})."
        return warning(CHECK, None, message, "Backups will fail until the directory is writable.")
    return fine(CHECK, None, f"{', '.join(views)} share the backup directory {directory}.")


def check_key(provision: Provision, trial: KeyTrial) -> Problem:
    """Check that BACKUP_KEY decrypts this cluster's backups in the repository."""
    settings, cluster = provision.repository_settings, provision.topology.cluster
    place = settings.backup_repo
    if trial.error:
        message = (
            f"Cannot verify BACKUP_KEY because {place} is unreadable: {trial.error.rstrip('.')}."
        )
        return warning(CHECK, None, message, _unreadable_remedy(provision))
    backups = f"{cluster}'s backups in {place}"
    earlier = Remedy("Restore the previous ", BACKUP_KEY, _NEW_LOCATION_HINT)
    if "plain" in trial.unreadable_states:
        message = f"BACKUP_KEY is set, but {backups} are not encrypted."
        return wrong(CHECK, None, message, Remedy("Clear ", BACKUP_KEY, _NEW_LOCATION_HINT))
    if trial.unreadable_states and not settings.backup_key:
        return wrong(CHECK, None, f"BACKUP_KEY is empty, but {backups} are encrypted.", earlier)
    if trial.unreadable_states:
        return wrong(CHECK, None, f"BACKUP_KEY cannot decrypt {backups}.", earlier)
    if damaged := [name for name, found in trial.stanzas.items() if found == "incomplete"]:
        message = f"{place} has lost archive.info or backup.info of {', '.join(damaged)}."
        return warning(CHECK, None, message, Remedy("To repair it, ", LOST_METADATA_REMEDY, "."))
    if "opens" not in trial.stanzas.values():
        return fine(CHECK, None, f"{place} has no backups of {cluster} yet.")
    return fine(CHECK, None, f"{backups} are readable.")


def _unreadable_remedy(provision: Provision) -> str:
    """Return the remedy for an unreadable repository."""
    if provision.repository_settings.backup_repo.startswith("sftp://"):
        return Remedy(
            "Check that the server is running and accepts the SSH key from ",
            inv("backups", key=True),
            ".",
        )
    return Remedy("Check the storage and the ", BackupVariable("*"), " variables in the env file.")


def require_shared(found: Problem) -> tuple[str, ...]:
    """Return the notes for a finding of `check_sharing`.

    Raises Refused if the check failed.
    """
    if found.level is Level.WRONG:
        raise Refused(found.message, next=found.remedy, unchanged=True)
    return finding_notes(found)


def require_key(
    provision: Provision, trial: KeyTrial, nodes: Mapping[str, NodeConfig], *, is_new: bool
) -> tuple[str, ...]:
    """Verify that giving BACKUP_KEY to the nodes is safe, and return any notes.

    Raises Refused if existing backups could become unreadable.

    nodes: each node's current configuration; not needed if the key decrypts the repository.
    is_new: whether `init` is about to start a new database in this repository.

    The repository decides rather than the nodes' configuration. That works however its location is
    spelled, and lets the right key replace a wrong one. The nodes' keys are compared only if the
    repository is unreadable.
    """
    found, wanted = (
        check_key(provision, trial),
        _parse_options(
            backup_config(
                provision.repository_settings, paths.REPOSITORIES[provision.repository]
            ).reveal()
        ),
    )
    had = {name: _parse_options(node.text) for name, node in nodes.items()}
    others = [name for name, options in had.items() if options.get(_KEY) != wanted.get(_KEY)]
    kept = tuple(_old_key_hint(provision, name) for name in others[:1] if _KEY in had[name])
    if trial.error and others:
        raise Refused(
            f"BACKUP_KEY differs from the key on {others[0]}, and existing backups may need the "
            "old key.",
            next=Remedy(
                "Restore the previous ",
                BACKUP_KEY,
                ". To keep the new key instead, make the repository readable and retry. ",
                found.remedy,
            ),
            details=(found.message, *kept),
            unchanged=True,
        )
    # If the nodes already have this key and location, nothing is lost, so allow other changes.
    directory = backup_directory(provision.repository_settings)
    same = all(
        nodes[name].directory in (None, directory)
        and all(options.get(each) == wanted.get(each) for each in (_KEY, *_LOCATION_OPTIONS))
        for name, options in had.items()
    )
    if trial.unreadable_states and (is_new or not nodes or not same):
        raise Refused(found.message, next=found.remedy, details=kept, unchanged=True)
    return finding_notes(found)


def finding_notes(found: Problem) -> tuple[str, ...]:
    """Format a finding as a command's notes; there are none if the check passed."""
    return () if found.level is Level.FINE else (Remedy(found.message, " → ", found.remedy),)


def _old_key_hint(provision: Provision, name: str) -> str:
    """Return a hint on where to find the old BACKUP_KEY that a node still uses."""
    node = provision.topology.node(name)
    conf = paths.REPOSITORIES[provision.repository].conf
    file = f"{node.volumes.etc_pgpool}/{conf.relative_to(ETC)}"
    return f"To find the BACKUP_KEY that {name} still uses, see {_KEY} in {file} on {node.host}."


def _parse_options(config: str) -> dict[str, str]:
    """Parse pgbackrest.conf, for example `repo1-path=/a` into {"repo1-path": "/a"}."""
    lines = (line.partition("=") for line in config.split("\n"))
    return {name: value for name, equals, value in lines if equals}
