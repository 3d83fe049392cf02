"""When the records behind a hole prove that no commit is lost with it."""

from dataclasses import replace

import pytest

from pgha.commands.postgres import WalRecord
from pgha.node.postgres.disk.wal_holes import hides_no_commit

AT, NEEDED = 0x3300A150, 0x340000A0
SHUTDOWN = WalRecord(0x34000028, 114, False, previous=AT, manager="XLOG")
COMMIT = WalRecord(NEEDED, 34, False, previous=SHUTDOWN.lsn, manager="Transaction")


def test_a_missing_segment_switch_before_a_shutdown_hides_no_commit():
    assert hides_no_commit(AT, [SHUTDOWN], NEEDED)


@pytest.mark.parametrize(
    ("at", "behind", "needed"),
    [
        pytest.param(AT, [], NEEDED, id="nothing is readable"),
        pytest.param(AT - 40, [SHUTDOWN], NEEDED, id="two records are missing"),
        pytest.param(AT, [replace(SHUTDOWN, lsn=0x34000030)], NEEDED, id="the record is longer"),
        pytest.param(AT, [SHUTDOWN, COMMIT], NEEDED + 40, id="a commit follows"),
        pytest.param(AT, [SHUTDOWN], NEEDED + 40, id="more is needed than is readable"),
        pytest.param(
            0x33FFFFD8, [replace(SHUTDOWN, previous=0x33FFFFD8)], NEEDED, id="a commit would fit"
        ),
    ],
)
def test_any_other_hole_may_hide_a_commit(at, behind, needed):
    assert not hides_no_commit(at, behind, needed)
