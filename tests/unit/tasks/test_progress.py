"""Work that takes long is never silent, on a terminal or in a log."""

from __future__ import annotations

import io
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from pgha.commands.base import Command
from pgha.hosts.local import LocalHost
from pgha.messages.errors import Unreachable
from pgha.operations.execute import StepDone
from pgha.operations.plan import Run, unchecked_step
from pgha.tasks.progress import Progress
from pgha.tasks.terminal import PROMPT, rich_console
from pgha.waiting import IdleDeadline, wait_until

STEP = unchecked_step("Load the image on node-1", "node-1", Run(()))


@pytest.fixture(autouse=True)
def _short_silence(monkeypatch):
    monkeypatch.setattr("pgha.tasks.progress.QUIET_S", 0.02)


def await_text(log, pattern):
    wait_until(lambda: re.search(pattern, log.getvalue()), timeout_s=10, what=pattern)


def test_a_log_gets_a_line_now_and_then_with_the_time_and_the_transfers():
    with closing(Progress(log := io.StringIO())) as progress:
        progress.started(STEP)
        progress.moved("node-1", 1 << 20, 4 << 20)
        await_text(
            log, r"(  … Load the image on node-1 +[\d.]+ s\n    node-1: 1.0 MB of 4.0 MB\n){2}"
        )


def test_a_wait_between_steps_is_reported_without_the_last_steps_transfer():
    with closing(Progress(log := io.StringIO(), busy=True)) as progress:
        progress.started(STEP)
        progress.moved("node-1", 1 << 20, None)
        progress.finished(StepDone(STEP, 1.0))
        await_text(log, r"✓.*\n(  … Still working +[\d.]+ s\n){2}")


def test_a_wait_between_steps_names_the_command_that_it_waits_for():
    def run():
        with pytest.raises(Unreachable):
            LocalHost().run(Command(("sleep", "600")), timeout_s=IdleDeadline(600, 600, over))

    over = threading.Event()
    with closing(Progress(log := io.StringIO(), busy=True)), ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            await_text(log, r"  … Waiting for localhost to run `sleep 600` +[\d.]+ s\n")
        finally:
            over.set()
    running.result()


def test_nothing_is_reported_into_a_prompt_or_by_a_command_that_waits_for_its_user():
    prompted, tunnel = io.StringIO(), io.StringIO()
    with closing(Progress(tunnel)), PROMPT, closing(Progress(prompted, busy=True)) as progress:
        wait_until(lambda: "working" in rendered(progress), timeout_s=10, what="a silence")
        progress._break_silence()
    assert (prompted.getvalue(), tunnel.getvalue()) == ("", "")


def rendered(progress):
    rich_console(shown := io.StringIO()).print(progress.view())
    return shown.getvalue()


def test_a_long_title_leaves_room_for_the_time_of_its_spinner(monkeypatch):
    monkeypatch.setenv("COLUMNS", "30")
    with closing(Progress(None)) as progress:
        progress.started(STEP)
        assert re.fullmatch(r"  . Load the ima… +[\d.]+ s\n", rendered(progress))
