"""Runs programs in the container and inspects its processes.

Every wait has a time limit.
"""

from __future__ import annotations

import contextlib
import fcntl
import math
import os
import pwd
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, TypeVar

from pgha.commands.session import environment as environment
from pgha.messages.program_output import ERROR, error_text
from pgha.node.activity import SAMPLE_S, Pids, ProgressTimeout
from pgha.node.errors import Failed
from pgha.node.supervision import procfs
from pgha.protocol import paths

T = TypeVar("T")


# The exit status of a program that timed out, as in timeout(1).
TIMED_OUT = 124


@dataclass(frozen=True)
class ProcessResult:
    """The exit status and output of a program.

    Status TIMED_OUT: it was killed at its limit.
    """

    status: int
    stdout: str
    stderr: str

    @property
    def reason(self) -> str:
        """The program's first error with its detail, hint and context; else its last line.

        A program that a signal has killed had no chance to print the cause.
        """
        text = error_text(self.stderr.strip() or self.stdout)
        if self.status < 0 and not ERROR.search(text):
            hint = ", for example for lack of memory" if self.status == -signal.SIGKILL else ""
            return f"the process was killed by signal {-self.status}{hint}"
        return text or f"status {self.status}"

    def require(self, code: str, what: str) -> None:
        """Raise Failed(code) with `what` and the cause, unless the program succeeded."""
        if self.status != 0:
            raise Failed(code, f"{what}: {self.reason}")


class _HeldLocks(threading.local):
    """The lock handles of the verb that this thread is running.

    Child programs inherit them, so a killed verb cannot be run again while a program that it
    started is still running. They are per thread because the agent can run a PostgreSQL verb and a
    Pgpool-II verb at once, and neither's programs may keep the other's lock.
    """

    def __init__(self) -> None:
        self.handles: list[int] = []


held_locks = _HeldLocks()


def run(
    words: Sequence[str],
    *,
    timeout_s: float,
    stdin: str = "",
    env: Mapping[str, str] | None = None,
    dies_with_us: bool = False,
    moves_data: bool = False,
    workers: Pids = tuple,
    log: Path | None = None,
) -> ProcessResult:
    """Run a program to completion, or kill it at the time limit.

    A failing program never raises an exception.

    words: the command line.
    dies_with_us: the kernel kills the program if this process is killed; for programs that change
        the data directory.
    moves_data: `timeout_s` limits only the time in which it and its children do no work.
    workers: the same for other processes, which work on the program's behalf.
    log: a file for standard error, which other processes can read while the program runs.
    """
    if dies_with_us:
        tied = ("/usr/bin/setpriv", "--pdeathsig", "KILL", "--")
        words = (*normal_priority_prefix(), *tied, *words)
    try:
        with (
            log.open("wb") if log else contextlib.nullcontext(subprocess.PIPE) as said,
            _file_in_memory(stdin) as source,
            subprocess.Popen(
                list(words),
                stdin=source,
                stdout=subprocess.PIPE,
                stderr=said,
                env=environment(env),
                pass_fds=held_locks.handles,
            ) as child,
        ):
            try:
                stdout, stderr = _communicate(child, timeout_s, moves_data, workers)
            except BaseException:
                child.kill()
                raise
    except subprocess.TimeoutExpired:
        what = "read and wrote nothing for" if moves_data else "timed out after"
        return ProcessResult(TIMED_OUT, "", f"{Path(words[0]).name} {what} {timeout_s:g} s")
    except OSError as error:
        return ProcessResult(127, "", f"{words[0]}: {error.strerror}")
    stderr = log.read_bytes() if log else stderr
    return ProcessResult(
        child.returncode, stdout.decode(errors="replace"), stderr.decode(errors="replace")
    )


@contextlib.contextmanager
def _file_in_memory(text: str) -> Iterator[BinaryIO]:
    """Yield a child's input. With a pipe, `communicate` would stop sending after a timeout."""
    with open(os.memfd_create("stdin"), "w+b") as file:
        file.write(text.encode())
        file.seek(0)
        yield file


def _communicate(
    child: subprocess.Popen[bytes], timeout_s: float, moves_data: bool, workers: Pids
) -> tuple[bytes, bytes]:
    """Return a child's stdout and stderr once it exits.

    Raises subprocess.TimeoutExpired.
    """
    own = partial(procfs.process_tree, child.pid) if moves_data else list[int]
    limit = ProgressTimeout(timeout_s, lambda: (*own(), *workers()))
    step_s = timeout_s / math.ceil(max(1.0, timeout_s / SAMPLE_S))
    while True:
        try:
            return child.communicate(timeout=step_s)
        except subprocess.TimeoutExpired:
            if limit.has_expired(procfs.transferred_bytes(own()) or None):
                raise


def open_log() -> int:
    """Open the main process's pipe to the container's log; /dev/null if that is not running."""
    try:
        # Without a reader this fails immediately, whereas a blocking open would wait for one.
        handle = os.open(paths.LOG, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:
        return os.open(os.devnull, os.O_WRONLY)
    flags = fcntl.fcntl(handle, fcntl.F_GETFL)
    fcntl.fcntl(handle, fcntl.F_SETFL, flags & ~os.O_NONBLOCK)
    return handle


def spawn(command: Sequence[str], *, handles: Sequence[int] = ()) -> subprocess.Popen[bytes]:
    """Start a server as the user postgres that outlives this process and logs to Docker.

    handles: file descriptors that the server inherits under the same numbers.
    """
    log = open_log()
    as_postgres = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}
    groups = [pwd.getpwnam("postgres").pw_gid] if as_postgres else None
    try:
        return subprocess.Popen(
            [*normal_priority_prefix(), *command],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd="/",
            env=environment(),
            start_new_session=True,
            pass_fds=handles,
            umask=0o077,
            extra_groups=groups,
            user=as_postgres.get("user"),
            group=as_postgres.get("group"),
        )
    finally:
        os.close(log)


def spawn_attached(command: Sequence[str]) -> subprocess.Popen[bytes]:
    """Start a program that reads from a pipe and is killed when this process exits.

    Its output is discarded.
    """
    return subprocess.Popen(
        [*normal_priority_prefix(), "/usr/bin/setpriv", "--pdeathsig", "KILL", "--", *command],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env=environment(),
    )


def command_line_of(pid: int) -> tuple[str, ...]:
    """Return a process's command line; empty if the process is gone or a zombie."""
    return () if procfs.state(pid) in "ZX" else tuple(procfs.read(f"{pid}/cmdline").split("\0"))


def title(pid: int) -> str:
    """Return the first argument of a process's command line; "" if it has exited."""
    return procfs.read(f"{pid}/cmdline").partition("\0")[0]


def is_running(pid: int | None, program: str) -> bool:
    """Tell whether `pid` is alive and runs `program`; PIDs are reused after a container restart."""
    if not pid:
        return False
    words = command_line_of(pid)
    return bool(words) and os.path.basename(words[0]) == program


def is_named(pid: int, program: str) -> bool:
    """Tell whether `pid` is a live process of `program`, even if it has changed its title.

    The kernel keeps only the first 15 characters of the name.
    """
    name, _, rest = procfs.read(f"{pid}/stat").partition("(")[2].rpartition(")")
    return name == program[:15] and rest.split()[0] not in "ZX"


def pids_of(program: str) -> frozenset[int]:
    """Return the PIDs of all live processes of `program` in this container."""
    numbers = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return frozenset(pid for pid in numbers if is_named(pid, program))


def read_pid(file: Path) -> int | None:
    """Return the PID in the first line of a file; None if it is missing or invalid."""
    try:
        return abs(int(file.read_text().split("\n", 1)[0]))
    except (OSError, ValueError):
        return None


def send(pid: int, number: signal.Signals) -> None:
    """Send a signal to a process, unless it has already exited."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def kill(pids: Iterable[int], timeout_s: float) -> None:
    """Kill processes with SIGKILL and wait for them to exit.

    Exited ones are ignored.
    """
    end = time.monotonic() + timeout_s
    handles: list[int] = []
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            handles.append(os.pidfd_open(pid))
            os.kill(pid, signal.SIGKILL)
    for handle in handles:
        select.select([handle], [], [], max(0.0, end - time.monotonic()))
        os.close(handle)


def reset_priority() -> None:
    """Reset this thread to normal CPU priority, whatever it inherited."""
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), 0)


def normal_priority_prefix() -> tuple[str, ...]:
    """Return the nice(1) prefix that keeps a command from inheriting the agent's high priority."""
    urgency = -os.getpriority(os.PRIO_PROCESS, threading.get_native_id())
    return ("/usr/bin/nice", "-n", str(urgency)) if urgency > 0 else ()


def holds_within(
    condition: Callable[[], bool], timeout_s: float, pause_s: float = 0.005, workers: Pids = tuple
) -> bool:
    """Poll until `condition` is true; return False if it is not within `timeout_s`.

    workers: the processes whose work restarts the timeout.
    """
    limit = ProgressTimeout(timeout_s, workers)
    while not condition():
        if limit.has_expired():
            return False
        time.sleep(pause_s)
    return True


def wait_until(
    observe: Callable[[], tuple[T | None, str]],
    *,
    timeout_s: float,
    code: str,
    what: str,
    pause_s: float = 0.02,
    workers: Pids = tuple,
) -> T:
    """Poll until `observe` returns a value other than None, and return that value.

    observe: returns the value or None, and a description of the current state.
    what: the awaited condition, for the error message.
    workers: the processes whose work restarts the timeout.

    Raises Failed(code) with the last description on timeout.
    """
    limit = ProgressTimeout(timeout_s, workers)
    while True:
        found, seen = observe()
        if found is not None:
            return found
        if limit.has_expired():
            raise Failed(code, f"Timed out after {timeout_s:g} s waiting until {what}: {seen}")
        time.sleep(pause_s)


def main_is_running() -> bool:
    """Tell whether the container's main process is alive."""
    words = command_line_of(read_pid(paths.MAIN_PID) or 0)
    return any(word.endswith(("pgha-main", "pgha.node.agent.main")) for word in words)
