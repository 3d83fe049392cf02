"""A time limit on work that grows with the data counts only the time without progress."""

from types import SimpleNamespace

import pytest

from pgha.node import activity, process
from pgha.node.activity import ProgressTimeout, Usage, has_worked


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        pytest.param(Usage(1, 0), Usage(1.5, 0), True, id="computes"),
        pytest.param(Usage(1, 0), Usage(1, 10**6), True, id="writes"),
        pytest.param(Usage(1, 0, (7, "1")), Usage(1, 0, (7, "9")), True, id="syncs"),
        pytest.param(Usage(1, 0, (7, "1")), Usage(1, 0, (7, "1")), False, id="the disk hangs"),
        pytest.param(Usage(1, 0), Usage(1.02, 8192, (7, "1")), False, id="polls"),
    ],
)
def test_work_is_distinguished_from_polling_and_hanging(before, after, expected):
    assert has_worked({5: before}, {5: after, 6: Usage(9, 10**9)}, 1.0) is expected


def test_a_minutes_limit_lasts_through_hours_of_work_and_expires_a_minute_later(monkeypatch):
    now, reports = 0, []
    monkeypatch.setattr(activity, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(activity, "process_usage", lambda pid: Usage(0, min(now, 10_000) * 10**8))
    limit = ProgressTimeout(60, lambda: [1])
    with activity.reporting_to(lambda: reports.append(now)):
        while not limit.has_expired():
            now += 1
    assert (reports, now) == (list(range(2, 10_001)), 10_060)


def test_a_program_whose_child_does_the_io_is_not_killed():
    child = "for _ in 1 2 3 4 5 6; do echo on; sleep 0.4; done > /dev/null"
    assert process.run(("sh", "-c", f"({child}); :"), timeout_s=1.0, moves_data=True).status == 0


def test_a_program_that_reads_late_gets_all_of_its_input():
    done = process.run(("sh", "-c", "sleep 1.2; wc -c"), timeout_s=60.0, stdin="x" * 500_000)
    assert done.stdout == "500000\n"


def test_restoring_the_same_segments_again_and_again_is_no_progress(monkeypatch):
    now = 0

    def restoring(pid):
        segment = min(now, 100) + now % 2  # At a hole, the startup process asks for two in turn.
        return Usage(now, now * 10**8, segment=f"{segment:016X}", child_faults=now)

    monkeypatch.setattr(activity, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(activity, "process_usage", restoring)
    limit = ProgressTimeout(60, lambda: [1])
    while not limit.has_expired(restoring(1).segment):
        now += 1
    assert now == 161
