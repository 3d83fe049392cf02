"""The audit reads archived WAL back, and repairs it from a node that still has it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node.backup import audit, selected, store
from pgha.node.backup.shipping import Shipping
from pgha.node.backup.store import Store
from pgha.node.verbs import backups
from pgha.protocol import verbs
from tests.unit.node.backup.backup_storage import FULL, LEGS, STANZA, Storage, segment, wal


@pytest.fixture
def there(monkeypatch, tmp_path) -> Storage:
    return Storage(monkeypatch, tmp_path)


def test_damaged_and_missing_segments_are_repaired_from_local_wal(there) -> None:
    there.has(3)
    there.damage(1)
    there.node_has(1, 2, 3)
    audit.verify_segments(there.node, STANZA, map(segment, (1, 2, 3)))
    assert there.did == ["remove", "push", "push"]
    assert [Store().read(segment(number)) for number in (1, 2)] == [wal(1), wal(2)]
    assert not store.read_faults(STANZA)


def test_damaged_segment_stays_in_the_fault_list_until_a_node_repairs_it(there) -> None:
    there.damage(1)
    audit.verify_segments(there.node, STANZA, [segment(1)])
    assert (store.read_faults(STANZA), there.did) == ({segment(1)}, [])
    there.node_has(1)
    Shipping(there.node).run_once(ships=False)
    assert (store.read_faults(STANZA), Store().read(segment(1))) == (set(), wal(1))


def test_damaged_segment_of_an_ancestor_stanza_is_listed_but_not_repaired(there) -> None:
    there.catalogs["db"] = there.catalogs[STANZA]
    there.damage(1, "db")
    there.node_has(1)
    audit.verify_segments(there.node, STANZA, [segment(1, "db")])
    assert (store.read_faults(STANZA), store.read_faults("db"), there.did) == (
        {segment(1, "db")},
        set(),
        [],
    )


def test_corrupt_fault_list_is_rewritten(there) -> None:
    there.put(STANZA, store.FAULTS, '{"format": 3, "seg')
    audit.verify_segments(there.node, STANZA, [segment(1)])
    assert store.read_faults(STANZA) == {segment(1)}


@pytest.mark.parametrize("damaged", [1, 17, 40])
def test_audit_eventually_reads_every_segment_from_any_starting_point(there, damaged: int) -> None:
    there.has(*range(1, 41))
    there.damage(damaged)
    going = audit.Audit()
    for _ in range(40 // audit.OLD_SEGMENTS_PER_STEP + 1):
        going.turn(there.node, LEGS, SEGMENT_BYTES, 41 * SEGMENT_BYTES)
    assert store.read_faults(STANZA) == {segment(damaged)}


@pytest.mark.parametrize("directories", [2, 40])
def test_cost_of_an_audit_step_does_not_depend_on_the_amount_of_wal(
    there, directories: int
) -> None:
    there.has(*range(1, directories * 256))
    audit.Audit().turn(there.node, LEGS, SEGMENT_BYTES, directories * 256 * SEGMENT_BYTES)
    assert (
        audit.NEW_SEGMENTS_PER_STEP
        <= len(there.read)
        <= audit.NEW_SEGMENTS_PER_STEP + audit.OLD_SEGMENTS_PER_STEP
    )
    assert len(set(there.listed)) <= 3


def test_verify_also_reads_the_wal_of_a_single_point(there, monkeypatch, tmp_path) -> None:
    files = selected.files()._replace(changed=tmp_path / "changed")
    monkeypatch.setattr(selected, "files", lambda: files)
    monkeypatch.setattr(backups, "read_node", lambda: there.node)
    newer = replace(FULL, label="second", start=0x3000028, stop=0x3000100)
    point = replace(FULL, thinned=True)
    there.catalogs[STANZA] = replace(there.catalogs[STANZA], backups=(point, newer))
    monkeypatch.setattr(audit.Audit, "check_backup_files", lambda *_: None)
    there.damage(1)
    there.node_has(3)
    backups._upload_and_verify(verbs.Backups(verify=True))
    assert store.read_faults(STANZA) == {segment(1)}
