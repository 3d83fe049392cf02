"""Detects what a terminal supports (color, redrawing, width), and prints tables for it."""

from __future__ import annotations

import os
import re
import shutil
import threading
from collections.abc import Iterable, Iterator, Sequence
from typing import IO, TYPE_CHECKING, Any, TextIO, cast

from pgha.messages.plain_text import visible, wrap_message

if TYPE_CHECKING:
    from rich.console import Console

BOLD, RED, GREEN = "1", "31;1", "32"
# The table width without a terminal: wide enough that a pipe gets whole lines.
UNLIMITED = 400
# Held while a prompt waits for its answer, so that no progress is printed into it.
PROMPT = threading.Lock()
_MARKER = re.compile(r" *(?:\d+\. |[-!] )?")


def supports_animation(stream: TextIO) -> bool:
    """Tell whether the stream is a terminal on which lines can be redrawn."""
    return stream.isatty() and os.environ.get("TERM", "") not in ("dumb", "")


def supports_color(stream: TextIO) -> bool:
    """Tell whether to use color: only on a terminal, and not if NO_COLOR is set (no-color.org)."""
    return supports_animation(stream) and not os.environ.get("NO_COLOR")


def columns_of(stream: TextIO) -> int:
    """Return the maximum width of a table on the stream."""
    if not supports_animation(stream):
        return UNLIMITED
    return shutil.get_terminal_size().columns


def fitted(line: str, stream: IO[str]) -> str:
    """Return a line that is safe to print; for a terminal, wrapped below its first word."""
    line = visible(line)
    if not stream.isatty() or not (marker := _MARKER.match(line)):
        return line
    columns = max(shutil.get_terminal_size().columns, 20)
    return "\n".join(wrap_message(line, columns, " " * marker.end()))


class _Unpadded:
    """A stream that drops the spaces with which Rich pads the lines of a table."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        *lines, rest = text.split("\n")
        return self._stream.write("\n".join((*(line.rstrip(" ") for line in lines), rest)))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def rich_console(stream: TextIO) -> Console:
    """Return a Rich console that uses only what the stream supports, ignoring FORCE_COLOR."""
    from rich import console, segment, table

    class Console(console.Console):
        """A console that makes control characters visible, so no text can control the terminal."""

        def print(self, *objects: Any, **how: Any) -> None:
            """Print objects; a table exceeds the terminal's width rather than split a word."""
            for column in (c for o in objects if isinstance(o, table.Table) for c in o.columns):
                if column.overflow == "fold":
                    words = " ".join(map(str, column.cells)).split()
                    column.min_width, how["crop"] = max(map(len, words), default=1), False
            super().print(*objects, **how)

        def render(
            self, renderable: console.RenderableType, options: console.ConsoleOptions | None = None
        ) -> Iterator[segment.Segment]:
            for text, style, control in super().render(renderable, options):
                yield segment.Segment(text if control else visible(text), style, control)

    terminal = supports_animation(stream)
    return Console(
        file=stream if terminal else cast("TextIO", _Unpadded(stream)),
        force_terminal=terminal,
        no_color=not supports_color(stream),
        highlight=False,
        emoji=False,
        markup=False,
        width=None if terminal else UNLIMITED,
    )


def print_table(headers: Sequence[str], rows: Iterable[Sequence[str]], console: Console) -> None:
    """Print a table with a header row; long cells are wrapped."""
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in headers:
        number = head in ("size", "connections")
        table.add_column(head, justify="right" if number else "left", overflow="fold")
    for row in rows:
        table.add_row(*(Text(visible(word)) for word in row))
    console.print(table, soft_wrap=not console.is_terminal)
