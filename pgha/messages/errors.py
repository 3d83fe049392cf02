"""The errors that pgha raises, each with a message, a suggested command and an exit code.

The exit codes are documented in docs/reference/json.md: 0 success, 1 failed partway, 2 wrong usage
or configuration, 3 refused, 6 another command holds the lock. (4 and 5 are results of `status`.)
"""

from __future__ import annotations

from collections.abc import Iterable

from pgha.messages.advice import Remedy

NOTHING_CHANGED, ALREADY_DONE = "Nothing was changed.", "Already done"


class PghaError(Exception):
    """The base class of every error that pgha raises to its callers.

    message: one sentence that describes the current situation.
    next: the command to run next; "" if there is none.
    details: further lines with one fact each, such as a file's mistakes or the finished steps.
    unchanged: the command has changed nothing, which `summary` then states.
    exit_code: the exit code of the command line for this error; 1 unless a subclass overrides it.
    again: if the failed command itself should be repeated, the flags to add; otherwise None. The
        console then prints that command as the operator typed it.
    failed_on: the node on which a step failed; "" if none did.
    transient: the cause may pass by itself, so one more try is worthwhile.
    rolled_back_image: that node did not start with a new image, and has its old one again.
    """

    exit_code = 1
    again: tuple[str, ...] | None = None
    failed_on = ""
    transient = False
    rolled_back_image = False

    def __init__(
        self,
        message: str,
        *,
        next: str = "",
        details: tuple[str, ...] = (),
        unchanged: bool = False,
    ) -> None:
        super().__init__(message)
        self.message = message
        self._next = next
        self.details = details
        self.unchanged = unchanged

    @property
    def next(self) -> Remedy:
        """The command to run next, as a string that also carries its commands; "" if none.

        If the error quotes a program's error with a known remedy, that replaces general advice.
        """
        from pgha.messages.causes import remedy_for

        return remedy_for("\n".join((self.message, *self.details)), Remedy(self._next))

    @next.setter
    def next(self, advice: str) -> None:
        self._next = advice

    def __str__(self) -> str:
        return self.summary

    @property
    def summary(self) -> str:
        """The message as it is printed, followed by "Nothing was changed." if `unchanged`."""
        return f"{self.message} {NOTHING_CHANGED}" if self.unchanged else self.message

    def add_done(self, titles: Iterable[str], *, first: bool = False) -> None:
        """Add finished steps to `details`, and clear `unchanged` if there are any.

        titles: the titles of the finished steps.
        first: they were finished before the steps that `details` already lists.
        """
        lines = tuple(f"{ALREADY_DONE}: {title}." for title in titles)
        listed = (i for i, line in enumerate(self.details) if line.startswith(ALREADY_DONE))
        at = next(listed, 0) if first else len(self.details)
        self.details = (*self.details[:at], *lines, *self.details[at:])
        self.unchanged = self.unchanged and not lines

    @property
    def cause(self) -> str:
        """The program's error in `details` as a single line, or else their last line."""
        from pgha.messages.program_output import error_text

        return error_text("\n".join(self.details))

    @property
    def in_full(self) -> str:
        """The error as a single line, for output that has no room for `details`."""
        return self.message


class Failed(PghaError):
    """The operation failed partway.

    Exit code 1.
    message: what failed.
    next: the command to run next; "" if there is none.
    details: further lines, including the steps that were already done.
    unchanged: the operation failed before it changed anything.
    """


class Usage(PghaError):
    """An argument or the configuration is invalid; no host was contacted.

    Exit code 2.
    message: what is invalid.
    next: the command to run next; "" if there is none.
    details: further lines, such as each mistake in the env file.
    unchanged: add "Nothing was changed." to the summary.
    """

    exit_code = 2


class Refused(PghaError):
    """A precondition does not hold, so nothing was changed.

    Exit code 3.
    message: why the operation was refused.
    next: the command to run next; "" if there is none.
    details: further lines with one fact each.
    unchanged: add "Nothing was changed." to the summary.
    """

    exit_code = 3


def declined(prompt: str) -> Refused:
    """Return the error for a confirmation prompt that was not answered with yes."""
    return Refused(f'You did not confirm. The prompt was: "{prompt}"', unchanged=True)


class Locked(PghaError):
    """Another command holds this cluster's lock.

    Exit code 6.
    message: describes the lock and its holder.
    next: the command to run next; "" if there is none.
    details: further lines with one fact each.
    unchanged: add "Nothing was changed." to the summary.
    """

    exit_code = 6


class Unreachable(Failed):
    """A host or container did not respond in time, or refused the connection.

    Exit code 1.
    message: what could not be reached.
    next: the command to run next; "" if there is none.
    details: the reasons.
    unchanged: the operation failed before it changed anything.
    """

    @property
    def in_full(self) -> str:
        """The message followed by the reasons in `details`, as a single line."""
        return " ".join((self.message, *self.details))


class TimedOut(Unreachable):
    """A host or container timed out without refusing the connection, so it may still respond."""


class SqlError(Failed):
    """PostgreSQL rejected a statement of `Cluster.sql`.

    Exit code 1.
    message: PostgreSQL's error message.
    sqlstate: PostgreSQL's error code, such as 42P01.
    details: PostgreSQL's DETAIL, HINT and CONTEXT lines, if any.
    """

    def __init__(self, message: str, *, sqlstate: str, details: tuple[str, ...] = ()) -> None:
        super().__init__(message, details=details)
        self.sqlstate = sqlstate


class CommandFailed(Failed):
    """A program exited with an unexpected status.

    status: its exit status.
    stderr: its error output.
    """

    def __init__(
        self,
        message: str,
        *,
        status: int,
        stderr: str = "",
        next: str = "",
        details: tuple[str, ...] = (),
    ) -> None:
        super().__init__(message, next=next, details=details)
        self.status = status
        self.stderr = stderr
