"""What a node tells of the repository of backups."""

from __future__ import annotations

import hashlib
from types import SimpleNamespace

import pytest

from pgha.node import paths
from pgha.node.backup import catalog, repository, row, shipping
from pgha.node.errors import Failed
from pgha.node.process import Done
from tests.unit.test_backup_catalog import FULL


@pytest.mark.parametrize(("backups", "newest"), [((), None), ((FULL,), float(FULL.ended))])
def test_a_node_without_finished_wal_knows_the_backups(
    monkeypatch: pytest.MonkeyPatch, backups: tuple[catalog.Backup, ...], newest: float | None
) -> None:
    """A new standby makes the first backup of a schedule."""
    found = catalog.Catalog(known=True, backups=backups)
    repository = SimpleNamespace(archived=lambda _: frozenset(), look=lambda _: found)
    monkeypatch.setattr(shipping, "repository", repository)
    monkeypatch.setattr(shipping, "finished", lambda _: {})
    monkeypatch.setattr(shipping, "_places", lambda _: ())
    node = shipping.Shipping(SimpleNamespace(cluster="db", kind="witness"))  # type: ignore[arg-type]
    node.turn(ships=False)
    assert node.told.checked_at is not None
    assert node.told.newest == newest


SEGMENT = "000000010000000000000003"
COLLIDED = Failed("repository", "unable to move missing source")


class Repository:
    """Another node's pgBackRest got through first, `collides` times."""

    def __init__(self, monkeypatch, tmp_path, checksum: str, collides: int) -> None:
        self.path, self.collides = f"17-1/0000000100000000/{SEGMENT}-{checksum}.zst", collides
        self.did: list[str] = []
        monkeypatch.setattr(paths, "RUN", tmp_path)
        monkeypatch.setattr(paths, "SHIPPING_LOCK", tmp_path / "lock")
        listing = f"{self.path}\n{self.path}.pgbackrest.tmp\n"
        monkeypatch.setattr(repository, "listing", lambda _: listing)
        monkeypatch.setattr(repository, "remove", lambda _, path: self.did.append(path))
        monkeypatch.setattr(repository, "push", self.push)
        self.file = tmp_path / SEGMENT
        self.file.write_bytes(b"wal")

    def push(self, node, file) -> None:
        self.did.append("push")
        if self.did.count("push") <= self.collides:
            raise COLLIDED

    def ship(self) -> None:
        shipping.Shipping(SimpleNamespace(cluster="db", nodes="abc"))._push([self.file])


@pytest.mark.parametrize("others", [1, 5])
def test_a_segment_that_others_wrote_at_once_is_replaced(monkeypatch, tmp_path, others) -> None:
    """Three nodes have six processes that ship."""
    there = Repository(monkeypatch, tmp_path, hashlib.sha1(b"wal").hexdigest(), collides=others)
    there.ship()
    assert there.did == ["push", *[there.path, "push"] * others]


def test_other_wal_of_the_same_name_is_never_removed(monkeypatch, tmp_path) -> None:
    there = Repository(monkeypatch, tmp_path, "0" * 40, collides=9)
    with pytest.raises(Failed, match="missing source"):
        there.ship()
    assert set(there.did) == {"push"}


def test_a_history_file_whose_shipping_was_cut_off_is_not_there() -> None:
    listing = "17-1/00000002.history\n17-1/00000003.history.pgbackrest.tmp\n"
    assert row.archived(listing) == {"00000002.history"}


def test_the_reason_of_a_failed_push_is_in_its_second_line() -> None:
    said = "P00  ERROR: [104]: archive-push command encountered error(s):\n   repo1: disk full\n"
    assert repository.reason(Done(104, said, "")).endswith("error(s): repo1: disk full")
