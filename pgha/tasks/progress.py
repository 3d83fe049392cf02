"""Shows a plan's progress: one line per step, and on a terminal a spinner for running steps.

Work that has printed nothing for a while gets a line, so that a log shows what is taking so long.
"""

from __future__ import annotations

import contextlib
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, TextIO

from pgha.commands.base import Command
from pgha.messages.plain_text import visible
from pgha.messages.shown import format_seconds, format_size
from pgha.operations.execute import Listener, StepDone
from pgha.operations.plan import Plan, Step
from pgha.tasks.terminal import (
    BOLD,
    GREEN,
    PROMPT,
    RED,
    fitted,
    rich_console,
    supports_animation,
    supports_color,
)
from pgha.waiting import longest_wait

if TYPE_CHECKING:
    from rich.console import Group
    from rich.live import Live
    from rich.table import Table

    from pgha.hosts.host import Result

# A spinner that turns ten times a second is smooth, and costs a hundredth of a core.
FRAMES_PER_SECOND = 10
# The longest silence without a spinner. An hour's backup then adds 120 reports to a log.
QUIET_S = 30.0
# A shorter pause between two steps gets no spinner, which would only flicker.
BETWEEN_STEPS_S = 2.0
BETWEEN_STEPS = "Still working"


class Progress(Listener):
    """Shows the progress of a plan's steps, which may start and finish in any order and thread.

    stream: where to draw; None draws nothing, but still records the steps.
    confirm: prompts before effects that lose data, and raises Refused on a no. None: only warn.
    typed: rewrites the commands in a text into the form that this operator types.
    busy: the command also works before and between its steps, rather than wait for its user.
    debug: also show each command that is run.
    done, running: the titles of the finished and running steps, for reporting an interruption.
    """

    def __init__(
        self,
        stream: TextIO | None,
        confirm: Callable[[Plan], bool] | None = None,
        *,
        typed: Callable[[str], str] = str,
        busy: bool = False,
    ) -> None:
        self.debug = False
        self._typed, self._busy = typed, busy
        self._confirm, self._announced = confirm, set[str]()
        self._stream = stream
        self._lock = threading.RLock()
        self._done: list[str] = []
        self._running: dict[str, float] = {}
        self._last_output = ""
        self._transfers: dict[str, tuple[int, int | None]] = {}
        self._width = 0
        self._live: Live | None = None
        self._closed = False
        self._printed_at = self._idle_since = time.monotonic()
        self._timer: threading.Timer | None = None
        self._watch_silence()

    @property
    def done(self) -> tuple[str, ...]:
        return tuple(self._done)

    @property
    def running(self) -> tuple[str, ...]:
        return tuple(self._running)

    def planned(self, plan: Plan) -> None:
        titles = [len(step.title) for step in plan.steps]
        if titles and plan.changes:
            self._print_message(f"{plan.title}:")
            for change in plan.changes:
                self._print_line(f"  {change.name}: {change.now or '-'} → {change.will_be or '-'}")
                if change.warning:
                    self._print_message(f"  ! {change.warning}", BOLD)
        elif titles:
            self._width = min(max(titles), _title_columns())
            self._print_message(plan.title)

    def announce(self, plan: Plan) -> None:
        """Warn about each effect only once, even if the command runs several plans."""
        new = [effect for effect in plan.effects if effect.message not in self._announced]
        self._announced.update(effect.message for effect in new)
        losses = [effect.message for effect in new if effect.loses_data]
        # A plan with `loses` is confirmed by a separate prompt.
        asked = losses if self._confirm and not plan.loses else []
        for effect in new:
            if effect.message not in asked and not (self._confirm and effect.message in plan.loses):
                self._print_message(f"  ! {effect.message}", BOLD)
        if self._confirm and asked:
            self._confirm(replace(plan, loses=" ".join(asked)))

    def started(self, step: Step) -> None:
        with self._lock:
            self._running[step.title] = time.monotonic()
            self._watch_silence()
            self._animate()

    def finished(self, done: StepDone) -> None:
        with self._lock:
            title = done.step.title
            self._end_step(title)
            self._done.append(title)
            self._print_line(f"  ✓ {title:{self._width}}  {format_seconds(done.seconds):>8}", GREEN)

    def failed(self, step: Step) -> None:
        with self._lock:
            self._end_step(step.title)
            self._print_line(f"  ✗ {step.title}", RED)

    def _end_step(self, title: str) -> None:
        self._running.pop(title, None)
        self._last_output, self._idle_since = "", time.monotonic()
        if not self._running:
            self._transfers.clear()

    def said(self, line: str) -> None:
        """Show a step's output line: below the spinner, or as a line of its own without one.

        A warning always stays on the screen.
        """
        with self._lock:
            self._last_output = self._typed(line.strip())
            stays = self.debug or line.startswith("Warning: ")
            if self._stream is not None and (stays or not supports_animation(self._stream)):
                self._print_line(fitted(f"    {self._last_output}", self._stream))
                self._last_output = ""
            elif self._last_output:
                self._animate()

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        """Update a transfer: its progress bar on a terminal, or else its next report."""
        with self._lock:
            self._transfers[name] = (sent_bytes, total_bytes)
            self._animate()

    def ran(self, place: str, command: Command, result: Result | None) -> None:
        """With DEBUG=1, show a command before it runs, and its exit code if it fails.

        Secrets are shown as ***.
        """
        if not self.debug:
            return
        with self._lock:
            if result is None:
                self._print_line(f"    {place}$ {command.shown}")
            elif result.status:
                self._print_line(
                    f"    {place}: {command.words[0]} exited with code {result.status}"
                )

    def close(self, *, failed: bool = False) -> None:
        """Stop the animation.

        failed: mark the steps that were running as failed.
        """
        with self._lock:
            if self._closed:
                return
            self._closed = True
            self._stop_timer()
            if self._live is not None:
                # If the terminal has hung up (SIGHUP), the cursor cannot be restored.
                with contextlib.suppress(OSError):
                    self._live.stop()
                self._live = None
            if failed:
                for title in self._running:
                    self._print_line(f"  ✗ {title}", RED)

    def reopen(self) -> None:
        """Allow the animation again, after a prompt was answered."""
        with self._lock:
            self._closed = False
            self._printed_at = self._idle_since = time.monotonic()
            self._watch_silence()
            if self._running:
                self._animate()

    def _watch_silence(self, after_s: float | None = None) -> None:
        """Schedule the next report of the work under way, unless one is scheduled."""
        working = (self._busy or self._running) and not self._closed
        if working and self._stream is not None and self._timer is None:
            self._timer = threading.Timer(after_s or QUIET_S, self._break_silence)
            self._timer.daemon = True
            self._timer.start()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _break_silence(self) -> None:
        """Report the work under way, unless a spinner or a recent line shows it."""
        with self._lock:
            self._stop_timer()
            left_s = self._printed_at + QUIET_S - time.monotonic()
            if left_s <= 0 and not (self._closed or self._live or PROMPT.locked()):
                for title, seconds in self._work().items():
                    self._print_line(f"  … {title:{self._width}}  {format_seconds(seconds):>8}")
                for name, (sent, total) in self._unfinished_transfers().items():
                    self._print_line(f"    {name}: {_format_transfer(sent, total)}")
            self._watch_silence(max(left_s, 0))

    def _work(self) -> dict[str, float]:
        """Return the title of each piece of work under way, and the seconds that it has taken."""
        now, running = time.monotonic(), dict(self._running)
        if not running and self._busy and now - self._idle_since >= min(BETWEEN_STEPS_S, QUIET_S):
            title = f"Waiting for {what}" if (what := longest_wait()) else BETWEEN_STEPS
            running = {title: self._idle_since}
        return {title: now - since for title, since in running.items()}

    def _unfinished_transfers(self) -> dict[str, tuple[int, int | None]]:
        return {n: (s, t) for n, (s, t) in sorted(self._transfers.items()) if s != t}

    def _print_message(self, line: str, style: str = "") -> None:
        if self._stream is not None:
            self._print_line(fitted(self._typed(line), self._stream), style)

    def _print_line(self, line: str, style: str = "") -> None:
        """Print a permanent line above the spinners; `style` colors only its leading symbol."""
        if self._stream is None:
            return
        line, self._printed_at = visible(line), time.monotonic()
        if style and supports_color(self._stream):
            line = f"  \x1b[{style}m{line[2]}\x1b[0m{line[3:]}"
        if self._live is not None:
            from rich.text import Text

            self._live.console.print(Text.from_ansi(line), soft_wrap=True)
            return
        # If the terminal has hung up (SIGHUP), the line is dropped.
        with contextlib.suppress(OSError):
            print(line, file=self._stream, flush=True)

    def _animate(self) -> None:
        if (
            self._closed
            or self._live
            or self._stream is None
            or not supports_animation(self._stream)
        ):
            return
        from rich.live import Live

        self._live = Live(
            console=rich_console(self._stream),
            get_renderable=self.view,
            refresh_per_second=FRAMES_PER_SECOND,
            transient=True,
            redirect_stdout=False,
            redirect_stderr=False,
        )
        self._live.start()

    def view(self) -> Group:
        """Render the running steps, the latest output line, and a bar for each transfer."""
        from rich.console import Group
        from rich.text import Text

        lines, room = [], _title_columns()
        frame = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"[int(time.monotonic() * FRAMES_PER_SECOND) % 10]
        for title, seconds in self._work().items():
            # Shorten the title rather than the time, which shows that the step is alive.
            short = title if len(title) <= room else f"{title[: room - 1]}…"
            line = f"  {frame} {short:{self._width}}  {format_seconds(seconds):>8}"
            lines.append(Text(line, no_wrap=True, overflow="ellipsis"))
        if self._last_output:
            lines.append(
                Text(f"    {self._last_output}", style="dim", no_wrap=True, overflow="ellipsis")
            )
        return Group(*lines, *self._transfer_bars())

    def _transfer_bars(self) -> Iterator[Table]:
        """Yield a progress bar for each host whose transfer is not finished."""
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        moving = self._unfinished_transfers()
        width = max(map(len, moving), default=0)
        for name, (sent, total) in moving.items():
            row = Table.grid(padding=(0, 1, 0, 0))
            row.add_row(
                Text(f"    {name:{width}}"),
                ProgressBar(total, sent, width=30),
                Text(_format_transfer(sent, total)),
            )
            yield row


def _title_columns() -> int:
    """Return the room for a step's title between its symbol and a time such as `10 min 05 s`."""
    return max(shutil.get_terminal_size().columns - 17, 10)


def _format_transfer(sent_bytes: int, total_bytes: int | None) -> str:
    return format_size(sent_bytes) + (f" of {format_size(total_bytes)}" if total_bytes else "")
