"""What a program of this machine says is read to its end."""

from __future__ import annotations

import itertools
import subprocess
import time
from types import SimpleNamespace

import pytest

from pgha.hosts import processes
from pgha.hosts.processes import Overdue, run_here
from pgha.waiting import Deadline


class Slow(subprocess.Popen[bytes]):
    """We are not let run while it writes and ends."""

    def poll(self) -> int | None:
        return self.wait()


def test_a_machine_on_which_we_stand_still_takes_no_program_s_last_word(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """`docker container ls` would say that there is no container."""
    ticks = itertools.count(step=60.0)
    monkeypatch.setattr(processes, "time", SimpleNamespace(monotonic=lambda: next(ticks)))
    monkeypatch.setattr(processes, "LOOK_S", 0.01)
    monkeypatch.setattr(subprocess, "Popen", Slow)
    said = run_here(("sh", "-c", "sleep 0.3; echo there"), b"", Deadline(30.0), None)
    assert said == (0, "there\n", "")


def test_an_answer_that_was_not_read_in_time_is_no_empty_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The program has ended well, and we are let run again only after the deadline."""
    begin = subprocess.Popen

    def late(*words, **how):
        process = begin(*words, **how)
        process.wait()
        time.sleep(0.2)
        return process

    monkeypatch.setattr(subprocess, "Popen", late)
    with pytest.raises(Overdue):
        run_here(("sh", "-c", "echo there"), b"", Deadline(0.1), None)
