"""Two processes may write the same note to the repository at once."""

import pytest

from pgha.node.backup import repository
from pgha.node.errors import Failed


def failing_once(monkeypatch, message):
    pushed = []

    def push(stanza, file):
        pushed.append(file.read_text())
        if len(pushed) == 1:
            raise Failed("repository", message)

    monkeypatch.setattr(repository, "push", push)
    return pushed


def test_a_note_is_written_again_if_another_writer_took_the_temporary_file(monkeypatch):
    pushed = failing_once(monkeypatch, "repo1: [FileMoveError] unable to move")
    repository.put("db", "shipped.json", "{}")
    assert pushed == ["{}", "{}"]


def test_other_errors_are_raised(monkeypatch):
    failing_once(monkeypatch, "repo1: [FileWriteError] no space left")
    with pytest.raises(Failed, match="no space"):
        repository.put("db", "shipped.json", "{}")
