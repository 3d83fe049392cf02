"""Which WAL a node uploads to the backup repository, and the status that it reports."""

from __future__ import annotations

import os
from dataclasses import replace

import pytest

from pgha.node.backup import repository, store, upload
from pgha.node.backup.catalog import Catalog
from pgha.node.backup.shipping import Shipping
from pgha.node.backup.store import Store, UploadProgress
from pgha.node.errors import Failed
from pgha.node.process import ProcessResult
from pgha.protocol.report import Assignment
from tests.unit.node.backup.backup_storage import (
    FULL,
    STANZA,
    SYSTEM,
    Storage,
    path_of,
    segment,
    wal,
)


@pytest.fixture
def there(monkeypatch, tmp_path) -> Storage:
    return Storage(monkeypatch, tmp_path)


def upload_all(there: Storage) -> Shipping:
    shipping = Shipping(there.node)
    shipping.ship_all()
    return shipping


@pytest.mark.parametrize(("backups", "newest"), [((), None), ((FULL,), float(FULL.ended))])
def test_node_without_a_finished_segment_still_reports_the_newest_backup(
    there, backups, newest
) -> None:
    """A new standby needs that, because it takes the first scheduled backup."""
    there.catalogs[STANZA] = replace(there.catalogs[STANZA], backups=backups)
    (there.archive / f"{segment(1).name}.partial").write_bytes(wal(1))
    node = Shipping(there.node)
    node.run_once(ships=False)
    assert node.status.checked_at is not None
    assert node.status.newest == newest


def test_restorable_range_ends_when_the_last_uploaded_segment_was_finished(there) -> None:
    there.node_has(1, 2)
    os.utime(there.archive / segment(2).name, (3000.5, 3000.5))
    told = upload_all(there).status
    assert (told.life, told.restores_from, told.shipped_to) == (STANZA, 2001, 3000)
    assert (store.read_upload_progress(STANZA).segment, told.waiting) == (segment(2).name, 0)


def test_node_that_is_not_the_uploader_only_fills_gaps(there) -> None:
    there.has(1, 3)
    there.node_has(1, 2, 3, 4)
    Shipping(there.node).run_once(ships=False)
    assert [Store().has(segment(number)) for number in (2, 4)] == [True, False]


def test_unfilled_wal_gap_after_the_only_backup_leaves_no_restorable_range(there) -> None:
    there.node_has(1, 3)
    told = upload_all(there).status
    assert (told.gaps, told.restores_from) == (1, None)


def upload_after_an_outage(there: Storage) -> Shipping:
    """Upload from a node that has discarded segment 2 while the repository was unreachable."""
    there.has(1)
    store.write_upload_progress(STANZA, UploadProgress(segment(1).name, 3000.0, 3000.0))
    there.node_has(3)
    return upload_all(there)


def test_a_gap_is_still_reported_after_later_uploads_and_by_a_new_worker(there) -> None:
    shipping = upload_after_an_outage(there)
    there.node_has(4)
    shipping.run_once(ships=True)
    for told in (shipping.status, upload_all(there).status):
        assert (told.gaps, told.restores_from) == (1, None)


def test_a_gap_is_no_longer_reported_once_another_node_has_filled_it(there) -> None:
    upload_after_an_outage(there)
    there.node_has(2)
    Shipping(there.node).run_once(ships=False)
    told = upload_all(there).status
    assert (told.gaps, told.restores_from, store.read_faults(STANZA)) == (0, 2001, frozenset())


def test_a_segment_that_is_discarded_during_its_upload_stays_a_gap(there, monkeypatch) -> None:
    def push(stanza, file) -> None:
        if file.name == segment(2).name:
            file.unlink()
            raise Failed("repository", "unable to open missing file")
        there.push(stanza, file)

    monkeypatch.setattr(repository, "push", push)
    there.node_has(2)
    upload_after_an_outage(there)
    told = upload_all(there).status
    assert (told.gaps, told.restores_from) == (1, None)


def test_a_long_recorded_gap_is_filled_in_batches_from_its_oldest_segment(there) -> None:
    gap = range(2, 2 * upload.BATCH_SIZE + 10)
    there.has(1, gap.stop)
    store.update_faults(STANZA, map(segment, gap), ())
    there.node_has(*gap, gap.stop)
    shipping = Shipping(there.node)
    shipping.run_once(ships=True)
    assert store.read_faults(STANZA) == set(map(segment, gap[upload.BATCH_SIZE :]))
    shipping.ship_all()
    assert (shipping.status.gaps, store.read_faults(STANZA)) == (0, frozenset())
    assert there.did == ["push"] * len(gap)


@pytest.mark.parametrize(("system", "stanza"), [(SYSTEM, "db"), (SYSTEM + 1, None)])
def test_a_stanza_of_format_version_2_gets_only_the_wal_of_its_own_data(
    there, monkeypatch, system, stanza
) -> None:
    monkeypatch.setattr("pgha.node.backup.shipping.read_assignment", Assignment)
    there.catalogs = {"db": Catalog(True, (), str(system), archive="17-1")}
    there.node_has(1)
    upload_all(there)
    assert {where for where, _ in there.files} == ({stanza} if stanza else set())


@pytest.mark.parametrize("directories", [2, 40])
def test_upload_lists_only_the_directories_of_segments_that_the_node_has(
    there, directories: int
) -> None:
    end = directories * 256
    there.has(*range(1, end))
    store.write_upload_progress(STANZA, UploadProgress(segment(end - 1).name, 3000.0, 3000.0))
    there.node_has(end - 1, end)
    shipping = upload_all(there)
    there.node_has(end + 1)
    shipping.run_once(ships=True, serves=True)
    assert there.did == ["push", "push"]
    assert there.listed == [f"17-1/{segment(number).name[:16]}" for number in (end - 1, end)]


@pytest.mark.parametrize("others", [1, 5])
def test_segment_is_uploaded_again_after_colliding_with_another_upload(there, others: int) -> None:
    """Three nodes have up to six uploading processes."""
    there.collides = others
    there.node_has(1)
    upload_all(there)
    assert there.did == ["push", *["remove", "push"] * others]
    assert Store().read(segment(1)) == wal(1)


def test_segment_that_is_pruned_after_a_collision_does_not_stop_the_repair_of_others(
    there, monkeypatch
) -> None:
    there.collides = 3
    there.node_has(1, 2, 3)
    files, remove = [there.archive / segment(n).name for n in (1, 2, 3)], there.remove

    def remove_and_prune(*args):
        remove(*args)
        files[1].unlink(missing_ok=True)

    monkeypatch.setattr(upload, "PARALLEL_UPLOADS", 1)
    monkeypatch.setattr(repository, "remove_archive_file", remove_and_prune)
    upload.push(there.node, Store(), STANZA, files)
    assert [Store().read(segment(n)) for n in (1, 3)] == [wal(1), wal(3)]


def test_archived_segment_with_a_different_checksum_is_never_removed(there) -> None:
    there.files[STANZA, path_of(segment(1).name, b"other")] = b"other"
    there.node_has(1)
    with pytest.raises(Failed, match="different checksum"):
        upload.push(there.node, Store(), STANZA, [there.archive / segment(1).name])
    assert set(there.did) == {"push"}


def test_history_file_from_an_interrupted_upload_is_not_listed(there) -> None:
    for name in ("00000002.history", "00000003.history.pgbackrest.tmp"):
        there.put(STANZA, f"17-1/{name}", "")
    assert Store().histories(STANZA) == [2]


def test_upload_error_includes_the_cause_from_the_second_output_line() -> None:
    said = "P00  ERROR: [104]: archive-push command encountered error(s):\n   repo1: disk full\n"
    assert repository.error_message(ProcessResult(104, said, "")).endswith(
        "error(s): repo1: disk full"
    )
