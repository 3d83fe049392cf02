"""What a terminal can show: colours, lines that are drawn again, tables of its width."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TextIO

from pgha.plain_text import visible

if TYPE_CHECKING:
    from rich.console import Console

BOLD, RED, GREEN = "1", "31;1", "32"
# Without a terminal a table is as wide as it needs to be: who pipes it wants whole lines.
UNLIMITED = 400


def animated(stream: TextIO) -> bool:
    """Whether the stream is a terminal on which lines can be drawn again."""
    return stream.isatty() and os.environ.get("TERM", "") not in ("dumb", "")


def coloured(stream: TextIO) -> bool:
    """No colour where the output is no terminal, and none where NO_COLOR is set (no-color.org)."""
    return animated(stream) and not os.environ.get("NO_COLOR")


def columns_of(stream: TextIO) -> int:
    """Return how wide a table may be on the stream."""
    if not animated(stream):
        return UNLIMITED
    return shutil.get_terminal_size().columns


def rich_console(stream: TextIO) -> Console:
    """A Rich console that is as plain as the stream demands, whatever FORCE_COLOR says."""
    from rich import console, segment, table

    class Console(console.Console):
        """Nobody's text steers the terminal."""

        def print(self, *objects: Any, **how: Any) -> None:
            """A table grows wider than the terminal rather than split an address."""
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

    terminal = animated(stream)
    return Console(
        file=stream,
        force_terminal=terminal,
        no_color=not coloured(stream),
        highlight=False,
        emoji=False,
        markup=False,
        width=None if terminal else UNLIMITED,
    )


def print_table(heads: Sequence[str], rows: Iterable[Sequence[str]], console: Console) -> None:
    """Print the rows below their heads; long cells are folded."""
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in heads:
        number = head in ("size", "connections")
        table.add_column(head, justify="right" if number else "left", overflow="fold")
    for row in rows:
        table.add_row(*(Text(visible(word)) for word in row))
    console.print(table, soft_wrap=not console.is_terminal)
