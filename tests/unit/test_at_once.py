"""Running jobs in parallel, and polling for a condition with a time limit."""

from __future__ import annotations

import threading
import time

import pytest

from pgha.messages.errors import Failed, PghaError, Refused, Unreachable
from pgha.waiting import at_once, wait_until


def test_results_and_errors_are_returned_in_job_order() -> None:
    refusal = Refused("no")

    def refuse() -> int:
        raise refusal

    answers = at_once({"a": lambda: 1, "b": refuse, "c": lambda: 0}, timeout_s=30)
    assert list(answers.items()) == [("a", 1), ("b", refusal), ("c", 0)]


def test_hanging_job_times_out_without_affecting_the_other_results() -> None:
    never = threading.Event()
    begun = time.monotonic()
    answers: dict[str, bool | PghaError] = at_once(
        {"hangs": never.wait, "answers": lambda: True}, timeout_s=2
    )
    assert time.monotonic() - begun < 30
    assert answers["answers"] is True
    late = answers["hangs"]
    assert isinstance(late, Unreachable)
    assert late.message == "hangs timed out after 2 s."
    never.set()


def test_jobs_run_at_the_same_time() -> None:
    together = threading.Barrier(3)
    answers = at_once({n: lambda: together.wait(30) for n in range(3)}, timeout_s=30)
    assert sorted(answers.values()) == [0, 1, 2]  # type: ignore[type-var]


def test_unexpected_exception_in_a_job_propagates() -> None:
    with pytest.raises(ZeroDivisionError):
        at_once({"x": lambda: 1 // 0}, timeout_s=30)


def test_empty_set_of_jobs_returns_an_empty_result() -> None:
    assert at_once({}, timeout_s=30) == {}


def test_wait_until_returns_the_first_truthy_value() -> None:
    answers = iter([0, 0, 3])
    assert wait_until(lambda: next(answers), timeout_s=30, what="it counts", pause_s=0.001) == 3


def test_wait_until_times_out_with_the_last_value_in_the_details() -> None:
    with pytest.raises(
        Failed, match=r"Timed out after 0\.05 s waiting until it is there"
    ) as failure:
        wait_until(lambda: None, timeout_s=0.05, what="it is there", pause_s=0.01)
    assert failure.value.details == ("Last seen: None",)


def test_wait_until_retries_unreachable_and_propagates_other_errors() -> None:
    def silent() -> bool:
        raise Unreachable("node-1 is starting.")

    with pytest.raises(Failed) as failure:
        wait_until(silent, timeout_s=0.05, what="it answers", pause_s=0.01)
    assert failure.value.details == ("Last seen: node-1 is starting.",)

    def refused() -> bool:
        raise Refused("no")

    with pytest.raises(Refused):
        wait_until(refused, timeout_s=30, what="it answers")
