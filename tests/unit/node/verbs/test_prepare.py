"""The end of `init` on a node."""

import os

from pgha.node.verbs import prepare
from pgha.protocol import paths


def test_the_markers_of_an_unfinished_init_cannot_return_after_a_power_cut(tmp_path, monkeypatch):
    """A test with a real power cut can pass by luck, if something else syncs the disk first."""
    for name in ("MIRROR", "INITIALISING"):
        monkeypatch.setattr(paths, name, tmp_path / name.lower())
        getattr(paths, name).touch()
    on_disk = set(os.listdir(tmp_path))

    def sync(handle):
        if os.path.samestat(os.fstat(handle), tmp_path.stat()):
            on_disk.intersection_update(os.listdir(tmp_path))

    monkeypatch.setattr(os, "fsync", sync)
    prepare.complete()
    assert on_disk == set()
