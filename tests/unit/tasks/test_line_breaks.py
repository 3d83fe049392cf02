"""Addresses and commands stay on one line, however narrow the terminal is."""

import io

import pytest

from pgha.messages.plain_text import wrap_message
from pgha.operations.change import Change, Cost
from pgha.tasks.changes import print_changes
from pgha.tasks.terminal import rich_console

URL = "sftp://backup@u123456.your-storage-box.example.com:23/pgha/production"


@pytest.mark.parametrize(
    "part", [URL, "pgha recovery --node db-2 -e prod", "`ls -l /data`", "ALTER ROLE app LOGIN"]
)
def test_wrapping_never_splits_an_address_or_a_command(part):
    text = f"The node is not running, so you need {part}. Nothing was changed."
    for columns in range(20, 60):
        lines = wrap_message(text, columns)
        assert " ".join(lines) == text
        assert sum(part in line for line in lines) == 1
        assert all(len(line) <= columns for line in lines if part not in line)


def test_a_table_keeps_an_address_whole():
    console = rich_console(out := io.StringIO())
    console.width = 60
    print_changes((Change("BACKUP_REPO", "-", URL, Cost.RESTART, ()),), str, console)
    assert URL in out.getvalue()
    assert "switchover" in out.getvalue()
