"""A node notices another running cluster of its name by that cluster's writes to the repository."""

import pytest

from pgha.node.backup import duplicates, store
from pgha.node.backup.shipping import CHECK_S, Shipping
from pgha.node.backup.store import UploadProgress
from tests.unit.node.backup.backup_storage import STANZA, Storage

OTHER = "db.0000d111"


@pytest.mark.parametrize(("writes_again", "found"), [(True, ("0000d111",)), (False, ())])
def test_another_backup_history_is_reported_only_if_it_keeps_writing(
    monkeypatch, tmp_path, writes_again, found
):
    there, clock = Storage(monkeypatch, tmp_path), [1000.0]
    monkeypatch.setattr(duplicates.time, "monotonic", lambda: clock[0])
    there.catalogs[OTHER] = there.catalogs[STANZA]
    there.node_has(1)
    store.write_upload_progress(OTHER, UploadProgress(at=10.0))
    shipping = Shipping(there.node)
    shipping.run_once(ships=True, serves=True)
    assert (shipping.status.error, shipping.status.duplicates) == ("", ())

    if writes_again:
        store.write_upload_progress(OTHER, UploadProgress(at=70.0))
    clock[0] += CHECK_S + 1
    shipping.run_once(ships=True, serves=True)
    assert shipping.status.duplicates == found
