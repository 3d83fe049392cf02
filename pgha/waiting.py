"""Deadlines, and the one way to wait for something to become true."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

from pgha.errors import Failed, Late, PghaError, Unreachable

T = TypeVar("T")


K = TypeVar("K")
# Jobs that are told to stop have this long to end what they have on other machines.
_STOP_S = 4.0


class Deadline:
    """A point in time that several steps share; made where the first of them begins."""

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._begun = time.monotonic()
        self._paused_at: float | None = None

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Do not count the time of a block, in which a person is asked."""
        self._paused_at = since = time.monotonic()
        try:
            yield
        finally:
            self._begun += time.monotonic() - since
            self._paused_at = None

    def __str__(self) -> str:
        """How long it was from the beginning, for people."""
        return f"{round(self.timeout_s, 2):g} s"

    @property
    def spent_s(self) -> float:
        """Seconds since it was made."""
        return (self._paused_at or time.monotonic()) - self._begun

    @property
    def left_s(self) -> float:
        """Seconds until it passes; 0.0 when it has."""
        return max(0.0, self.timeout_s - self.spent_s)

    @property
    def passed(self) -> bool:
        return self.left_s == 0.0

    @property
    def missed(self) -> str:
        """The end of a sentence about what was not done in time."""
        return f"timed out after {self.timeout_s:g} s"

    def share(self, part: float, *, most_s: float) -> Deadline:
        """A nearer deadline: a part of what is left, so that something remains for another way."""
        return Deadline(min(self.left_s * part, most_s))


class Patience(Deadline):
    """A deadline that each sign of life puts off, though not beyond `timeout_s`.

    For an image that is sent over a slow line, say. Nobody knows how long that takes, but an
    operator can say after how many seconds without a byte it counts as stalled (`silence_s`).

    over: once another thread has set it, the deadline has passed.
    """

    def __init__(self, silence_s: float, timeout_s: float, over: threading.Event) -> None:
        super().__init__(timeout_s)
        self.silence_s = silence_s
        self._over = over
        self._heard = time.monotonic()

    def hearing(self, on_line: Callable[[str], None] | None) -> Callable[[str], None]:
        """The same receiver of lines, each of which is a sign of life."""

        def heard(line: str) -> None:
            self._heard = time.monotonic()
            if on_line is not None:
                on_line(line)

        return heard

    @property
    def left_s(self) -> float:
        if self._over.is_set():
            return 0.0
        return min(super().left_s, max(0.0, self.silence_s - (time.monotonic() - self._heard)))

    @property
    def missed(self) -> str:
        if self._over.is_set():
            return "was interrupted"
        if self.spent_s >= self.timeout_s:
            return super().missed
        return f"timed out after {self.silence_s:g} s without output"


def wait_until(
    condition: Callable[[], T], *, timeout_s: float, what: str, pause_s: float = 0.1
) -> T:
    """Ask until the answer is true (as `bool` sees it), and return it.

    what: the end of the sentence "Timed out after N s waiting until …".
    Nobody answering (Unreachable) counts as "not yet": what starts is not there at first.

    Raises Failed with what was last seen; every other error of the condition comes out as it is.
    """
    deadline = Deadline(timeout_s)
    while True:
        try:
            answer = condition()
        except Unreachable as error:
            seen = error.message
        else:
            if answer:
                return answer
            seen = "" if answer == "" else f"{answer!r}"
        if deadline.passed:
            raise Failed(
                f"Timed out after {timeout_s:g} s waiting until {what}.",
                details=(f"Last seen: {seen}",) if seen else (),
            )
        time.sleep(min(pause_s, deadline.left_s))


def at_once(
    jobs: Mapping[K, Callable[[], T]], *, timeout_s: float, stop: Callable[[], None] | None = None
) -> dict[K, T | PghaError]:
    """Run each job in a thread of its own; what it returned, or the PghaError that it raised.

    Whoever is not back after `timeout_s` has Unreachable as its answer. Its thread is left behind:
    nothing can end a thread that hangs, but as a daemon it does not keep the process alive.

    stop: makes the jobs end soon; called where we are interrupted, and they are waited for a while.

    Raises any other exception of a job as it is (a defect of ours), at once.
    """
    deadline = Deadline(timeout_s)
    finished: queue.SimpleQueue[tuple[K, T | BaseException]] = queue.SimpleQueue()

    def work(key: K, job: Callable[[], T]) -> None:
        try:
            finished.put((key, job()))
        except BaseException as error:  # Handed over: the caller's thread raises it.
            finished.put((key, error))

    answers: dict[K, T | PghaError] = {}
    begun = 0
    try:
        for key, job in jobs.items():
            begun += 1
            threading.Thread(target=work, args=(key, job), daemon=True, name=f"job {key}").start()
        while len(answers) < len(jobs):
            try:
                key, answer = finished.get(timeout=deadline.left_s)
            except queue.Empty:
                break
            if isinstance(answer, BaseException) and not isinstance(answer, PghaError):
                raise answer
            answers[key] = answer
    except BaseException:
        if stop is not None:
            stop()
            _await(finished, begun - len(answers))
        raise
    late = f"timed out after {timeout_s:g} s."

    def unreachable(key: K) -> Late:
        # Of a key with several parts, the last one is the name.
        return Late(f"{key[-1] if isinstance(key, tuple) else key} {late}")

    return {key: answers[key] if key in answers else unreachable(key) for key in jobs}


def results_of(jobs: Mapping[K, Callable[[], T]], *, timeout_s: float) -> dict[K, T]:
    """Run jobs as `at_once` does. Raises the first error, in the order of the jobs."""
    results = dict[K, T]()
    for key, answer in at_once(jobs, timeout_s=timeout_s).items():
        if isinstance(answer, PghaError):
            raise answer
        results[key] = answer
    return results


def _await(finished: queue.SimpleQueue[tuple[K, T | BaseException]], running: int) -> None:
    """Give so many jobs _STOP_S to end."""
    deadline = Deadline(_STOP_S)
    with contextlib.suppress(queue.Empty):
        for _ in range(running):
            finished.get(timeout=deadline.left_s)
