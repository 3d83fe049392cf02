import pytest

from pgha.node.backup import scratch
from pgha.node.errors import Refused
from pgha.protocol import paths


def test_only_directories_that_no_process_uses_are_swept(tmp_path, monkeypatch):
    monkeypatch.setattr(paths, "VOLUME", tmp_path / "volume")
    (tmp_path / "rehearsal/pgdata").mkdir(parents=True)
    paths.VOLUME.symlink_to(tmp_path / "rehearsal")
    with scratch.volume(tmp_path) as place:
        scratch.sweep(tmp_path)
        assert set(tmp_path.iterdir()) == {place, paths.VOLUME}
        assert list(paths.VOLUME.iterdir()) == []
    assert list(tmp_path.iterdir()) == []


def test_a_backup_that_does_not_fit_is_refused(tmp_path):
    with pytest.raises(Refused, match="twice its size"):
        scratch.require_room(tmp_path, 1 << 60)
