"""Deadlines, polling for a condition, and running jobs in parallel with a time limit."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator, Mapping

from pgha.messages.errors import Failed, PghaError, TimedOut, Unreachable
from pgha.time_scale import scaled

# How long cancelled jobs get to clean up on remote machines.
_STOP_S = scaled(4.0)


class Deadline:
    """A time limit that several steps share.

    It starts when the object is created.
    """

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._begun = time.monotonic()
        self._paused_at: float | None = None

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the clock during the block, for example while the user is prompted."""
        self._paused_at = since = time.monotonic()
        try:
            yield
        finally:
            self._begun += time.monotonic() - since
            self._paused_at = None

    def __str__(self) -> str:
        """Return the total time limit for a message, such as `2.3 s`."""
        return f"{round(self.timeout_s, 2):g} s"

    @property
    def spent_s(self) -> float:
        """The seconds since the deadline was created, excluding pauses."""
        return (self._paused_at or time.monotonic()) - self._begun

    @property
    def left_s(self) -> float:
        """The seconds until the deadline; 0.0 once it has passed."""
        return max(0.0, self.timeout_s - self.spent_s)

    @property
    def passed(self) -> bool:
        return self.left_s == 0.0

    @property
    def timeout_message(self) -> str:
        """The end of an error message about a missed deadline: "timed out after 5 s"."""
        return f"timed out after {self.timeout_s:g} s"

    def share(self, part: float, *, most_s: float) -> Deadline:
        """Return an earlier deadline, which leaves time for a fallback.

        part: the fraction of the remaining time to use.
        most_s: an upper limit on the new deadline.
        """
        return Deadline(min(self.left_s * part, most_s))


class IdleDeadline(Deadline):
    """A deadline that every line of output extends, though not beyond `timeout_s`.

    The duration of a task like sending an image over a slow link is unknown, but an operator can
    say after how long without output it has stalled.

    silence_s: the time without output after which the deadline passes.
    over: an event with which another thread makes the deadline pass at once.
    """

    def __init__(self, silence_s: float, timeout_s: float, over: threading.Event) -> None:
        super().__init__(timeout_s)
        self.silence_s = silence_s
        self._over = over
        self._last_output_at = time.monotonic()

    def extend_on_output(self, on_line: Callable[[str], None] | None) -> Callable[[str], None]:
        """Wrap an output callback, so that each line also extends this deadline."""

        def on_output(line: str) -> None:
            self._last_output_at = time.monotonic()
            if on_line is not None:
                on_line(line)

        return on_output

    @property
    def left_s(self) -> float:
        if self._over.is_set():
            return 0.0
        return min(
            super().left_s, max(0.0, self.silence_s - (time.monotonic() - self._last_output_at))
        )

    @property
    def timeout_message(self) -> str:
        if self._over.is_set():
            return "was interrupted"
        if self.spent_s >= self.timeout_s:
            return super().timeout_message
        return f"timed out after {self.silence_s:g} s without output"


_current_waits = dict[object, str]()


@contextlib.contextmanager
def waiting_for(what: str) -> Iterator[None]:
    """Make `longest_wait` name this wait during the block.

    what: the end of the sentence "Waiting for …", without any secret.
    """
    _current_waits[key := object()] = what
    try:
        yield
    finally:
        del _current_waits[key]


def longest_wait() -> str:
    """Return what any thread of this process has been waiting for the longest; "" if nothing."""
    return next(iter(_current_waits.copy().values()), "")


def wait_until[T](
    condition: Callable[[], T], *, timeout_s: float, what: str, pause_s: float = 0.1
) -> T:
    """Poll `condition` until it returns a truthy value, and return that value.

    Unreachable counts as "not yet", since a service that is starting is unreachable at first.

    what: the end of the sentence "Timed out after N s waiting until …".

    Raises Failed with the last result on timeout. Any other error of `condition` propagates.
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


def at_once[K, T](
    jobs: Mapping[K, Callable[[], T]], *, timeout_s: float, stop: Callable[[], None] | None = None
) -> dict[K, T | PghaError]:
    """Run each job in its own thread; return each one's result, or the PghaError that it raised.

    A job that is still running after `timeout_s` gets an Unreachable error as its result. Its
    thread is abandoned: a hanging thread cannot be ended, but as a daemon it does not keep the
    process alive.

    stop: cancels the jobs. It is called if the caller is interrupted, and the jobs then get a few
        seconds to end.

    Raises any other exception of a job immediately, since that is a bug in pgha.
    """
    deadline = Deadline(timeout_s)
    finished: queue.SimpleQueue[tuple[K, T | BaseException]] = queue.SimpleQueue()

    def work(key: K, job: Callable[[], T]) -> None:
        try:
            finished.put((key, job()))
        except BaseException as error:  # The caller's thread raises it.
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
            _wait_for_jobs(finished, begun - len(answers))
        raise
    late = f"timed out after {timeout_s:g} s."

    def unreachable(key: K) -> TimedOut:
        # If the key is a tuple, its last element is the job's name.
        return TimedOut(f"{key[-1] if isinstance(key, tuple) else key} {late}")

    return {key: answers[key] if key in answers else unreachable(key) for key in jobs}


def run_all_or_raise[K, T](jobs: Mapping[K, Callable[[], T]], *, timeout_s: float) -> dict[K, T]:
    """Run jobs in parallel, and return their results.

    Raises the first error, in job order.
    """
    results = dict[K, T]()
    for key, answer in at_once(jobs, timeout_s=timeout_s).items():
        if isinstance(answer, PghaError):
            raise answer
        results[key] = answer
    return results


def _wait_for_jobs[K, T](
    finished: queue.SimpleQueue[tuple[K, T | BaseException]], running: int
) -> None:
    """Wait up to _STOP_S for `running` jobs to finish."""
    deadline = Deadline(_STOP_S)
    with contextlib.suppress(queue.Empty):
        for _ in range(running):
            finished.get(timeout=deadline.left_s)
