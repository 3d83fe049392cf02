"""An attempt to connect to an SSH server, which outlasts a caller that cannot wait for it."""

from __future__ import annotations

import threading
from collections.abc import Callable

from pgha.messages.errors import TimedOut
from pgha.waiting import Deadline, waiting_for

# Long enough for a command to get from waiting for the logins to locking the hosts.
_RECENT_S = 2.0


class Attempt:
    """Runs `connect` in a thread of its own, at once.

    On a slow host, a login can take longer than the command that needs it may wait. If each command
    began again, none would ever get a connection.

    connect: opens the connection, within its own time limits.
    """

    def __init__(self, name: str, connect: Callable[[Attempt], None]) -> None:
        self._name = name
        self._ended = threading.Event()
        self.error: BaseException | None = None
        title = f"connect to {name}"
        threading.Thread(target=self._run, args=(connect,), daemon=True, name=title).start()

    def _run(self, connect: Callable[[Attempt], None]) -> None:
        try:
            connect(self)
        except BaseException as error:  # The callers that wait for this attempt raise it.
            self.error = error
        finally:
            self._recent = Deadline(_RECENT_S)
            self._ended.set()

    @property
    def is_running(self) -> bool:
        return not self._ended.is_set()

    @property
    def has_just_timed_out(self) -> bool:
        return not self.is_running and isinstance(self.error, TimedOut) and not self._recent.passed

    def wait(self, deadline: Deadline | None = None) -> bool:
        """Wait until the attempt has ended or the deadline has passed; tell whether it ended."""
        with waiting_for(f"the SSH connection to {self._name}"):
            return self._ended.wait(deadline.left_s if deadline else None)
