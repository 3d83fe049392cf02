"""`changes` says when its list is cut, because the accident may be among the rest."""

from unittest.mock import Mock

import pytest

from pgha.protocol.undo import Changes
from pgha.tasks.commands.changes import _print_changes


@pytest.mark.parametrize(("grouped", "said"), [(False, "26 more"), (True, "5 more")])
def test_the_omitted_transactions_are_counted(grouped, said):
    found = Changes((), omitted_deletes=1, omitted_updates=25, omitted_ungrouped=(1, 4))
    session, lines = Mock(), []
    session.printer.say = lines.append
    _print_changes(session, found, Mock(), grouped=grouped)
    assert f"{said} not listed: 1 that deleted rows" in " ".join(lines)
