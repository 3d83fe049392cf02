"""Which backups count as incomplete, because files of theirs are gone from the repository."""

from dataclasses import replace

import pytest

from pgha.node.backup import lost_files, repository
from pgha.node.backup.catalog import Catalog
from tests.unit.node.backup.backup_storage import FULL, STANZA, Storage

MANIFEST = b'[target:file]\npg_data/a={"bni":1,"size":8}\npg_data/b={"size":8}\n\n[other]\n'
FILES = ("backup.manifest", "backup.manifest.copy", "bundle/1", "pg_data/b.zst")
REFERENCES = (("old", ()), ("full", ()), ("incr", ("full",)))
CATALOG = Catalog(
    True, tuple(replace(FULL, label=label) for label, _ in REFERENCES), references=REFERENCES
)


@pytest.fixture
def files(monkeypatch, tmp_path):
    """Return the files of each backup by its label, for the test to change."""
    Storage(monkeypatch, tmp_path)
    stored = {label: set(FILES) for label, _ in REFERENCES}
    monkeypatch.setattr(repository, "list_backups", lambda _: list(stored))
    monkeypatch.setattr(repository, "list_backup_files", lambda _, label: stored[label])
    monkeypatch.setattr(repository, "read_backup_file", lambda *_: MANIFEST)
    return stored


def lost_labels():
    return [each.label for each in lost_files.without_detected_losses(STANZA, CATALOG).lost]


@pytest.mark.parametrize("gone", [FILES[2:3], FILES[3:], FILES[:2], FILES])
def test_a_backup_with_missing_files_is_lost_with_those_based_on_it(files, gone):
    files["full"] -= set(gone)
    assert lost_labels() == ["full", "incr"]


def test_one_copy_of_the_manifest_is_enough(files):
    files["full"].remove("backup.manifest")
    assert lost_labels() == []


def test_a_backup_whose_directory_is_gone_is_lost_even_if_the_search_ends_early(files, monkeypatch):
    monkeypatch.setattr(lost_files, "SEARCH_S", -1.0)
    del files["old"]
    assert lost_labels() == ["old"]
