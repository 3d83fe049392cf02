"""A move handles what the tests on containers are too small or too slow to produce."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgha.node.errors import VerbError
from pgha.node.postgres.move import remainder, take_over


def test_a_large_object_is_read_in_pieces_because_a_value_is_limited_to_1_gb():
    sizes = re.findall(r"lo_get\([^,)]+(?:, \w+, (\d+))?\)", remainder._LARGE_OBJECTS)
    assert sizes
    assert all(size and int(size) < 1024**3 for size in sizes)


@pytest.mark.parametrize(
    "counts", [(1, 2, 2), (1, 1, 2)], ids=["before the take-over", "during the take-over"]
)
def test_a_short_sessions_write_to_a_database_that_stays_open_is_refused(monkeypatch, counts):
    """The session has ended each time that the source's clients are listed."""
    for name in ("record", "LocalServer", "time", "_wait_for_last_changes", "replace"):
        monkeypatch.setattr(take_over, name, Mock(monotonic=lambda: 0.0))
    monkeypatch.setattr(take_over, "publisher", Mock(count_writes=Mock(side_effect=counts)))
    monkeypatch.setattr(take_over, "_roll_back", lambda *_: None)
    work = take_over.TakeOver.__new__(take_over.TakeOver)
    pair = Mock(database=SimpleNamespace(closable=False))
    pair.name = "postgres"
    vars(work).update(
        dict.fromkeys(("_node", "_source", "server", "provider")),
        **dict.fromkeys(("require_no_obstacles", "copy_ahead", "copy_last"), Mock()),
        pairs=[pair],
        move=SimpleNamespace(databases=(), uri="", rehearsal_s=0.0, notes=()),
        opening="",
        _notes=[],
        _final=True,
    )
    with pytest.raises(VerbError, match="Rows of postgres are still changing"):
        work.switch()
