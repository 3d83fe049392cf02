"""Every error the tool raises: a sentence about what is true now, the next command, an exit code.

Exit codes are the contract of docs/reference/json.md: 0 done, 1 failed on the way, 2 wrong usage or
configuration, 3 refused, 6 somebody else holds the lock. (4 and 5 are `status`' answers.)
"""

from __future__ import annotations

from collections.abc import Iterable

NOTHING_CHANGED, ALREADY_DONE = "Nothing was changed.", "Already done"


class PghaError(Exception):
    """The base of all typed errors: nothing else leaves the package.

    message: what is true now, one sentence.
    next: the command to type, or "" where there is none.
    details: further lines, one fact each (all the mistakes of a file, what was done so far).
    unchanged: the command has changed nothing, and `summary` says so.
    again: not None if `next` is the very command that failed, with these flags added. The console
    then prints it as the operator typed it.
    failed_on: the node on which a step failed; "" if none did.
    """

    exit_code = 1
    again: tuple[str, ...] | None = None
    failed_on = ""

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
        self.next = next
        self.details = details
        self.unchanged = unchanged

    def __str__(self) -> str:
        return self.summary

    @property
    def summary(self) -> str:
        """Return the message as it is printed."""
        return f"{self.message} {NOTHING_CHANGED}" if self.unchanged else self.message

    def add_done(self, titles: Iterable[str], *, first: bool = False) -> None:
        """List steps that were completed. first: before the other details."""
        lines = tuple(f"{ALREADY_DONE}: {title}." for title in titles)
        self.details = (*lines, *self.details) if first else (*self.details, *lines)
        self.unchanged = self.unchanged and not lines

    @property
    def in_full(self) -> str:
        """What is said of it where there is one line for it."""
        return self.message


class Failed(PghaError):
    """It failed on the way. The details say what was done."""


class Usage(PghaError):
    """Wrong usage or configuration; nothing was contacted."""

    exit_code = 2


class Refused(PghaError):
    """A precondition does not hold; nothing was changed."""

    exit_code = 3


def declined(prompt: str) -> Refused:
    """Return the error for a question that was not answered with yes."""
    return Refused(f'You did not confirm. The prompt was: "{prompt}"', unchanged=True)


class Locked(PghaError):
    """Somebody else's command is at work on this cluster."""

    exit_code = 6


class Unreachable(Failed):
    """A host or a container did not answer in time, or refused us. Its details say why."""

    @property
    def in_full(self) -> str:
        return " ".join((self.message, *self.details))


class Late(Unreachable):
    """It has not answered in time, and may yet: nobody refused anything."""


class SqlError(Failed):
    """PostgreSQL refused a statement of `Cluster.sql`. sqlstate: its code, such as 42P01."""

    def __init__(self, message: str, *, sqlstate: str, details: tuple[str, ...] = ()) -> None:
        super().__init__(message, details=details)
        self.sqlstate = sqlstate


class CommandFailed(Failed):
    """A command ended with a status that it should not have."""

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
