"""Exits the process with the right code even if hanging threads remain.

A thread that waits for an unresponsive host is abandoned as a daemon (see `pgha.waiting`). If it
is printing while the interpreter shuts down, Python aborts ("could not acquire lock", status 134).
So the process skips the shutdown if such threads exist. It also does so if its terminal is gone,
since a shutdown that cannot flush exits with 120 (Python, "sys.exit").
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
from typing import TextIO

_code: int | None = None
_registered = False


def set_exit_code(code: int | None) -> None:
    """Record the code with which the process is about to exit; None if other tasks may follow."""
    global _code, _registered
    _code = code
    if not _registered:
        atexit.register(_exit_with_recorded_code)
        _registered = True


def exit_if_shutdown_unsafe(code: int) -> None:
    """Exit immediately if daemon threads remain or output cannot be flushed; otherwise return."""
    main = threading.main_thread()
    hanging = any(t.daemon and t.is_alive() for t in threading.enumerate() if t is not main)
    written = [_try_flush(stream) for stream in (sys.stdout, sys.stderr) if stream is not None]
    if hanging or not all(written):
        os._exit(code)


def discard_broken_output() -> None:
    """Redirect broken output pipes (`| head`) to /dev/null, so Python's last flush cannot fail."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for stream in filter(None, (sys.stdout, sys.stderr)):
        try:
            stream.flush()
        except OSError:
            os.dup2(nowhere, stream.fileno())


def _try_flush(stream: TextIO) -> bool:
    """Flush a stream, and tell whether that worked.

    Its reader may be gone.
    """
    try:
        stream.flush()
    except OSError, ValueError:
        return False
    return True


def _exit_with_recorded_code() -> None:
    if _code is not None:
        exit_if_shutdown_unsafe(_code)
