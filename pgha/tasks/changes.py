"""What `apply` will change, as a table."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pgha.operations.change import Change
from pgha.plain_text import visible


def print_changes(changes: Sequence[Change], console: Console) -> None:
    """One line a change, with what it costs clients."""
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("change", "current", "new", "impact"):
        table.add_column(head, overflow="fold")
    for change in changes:
        words = (change.name, change.now, change.will_be, change.price or change.cost.words)
        table.add_row(*(Text(visible(word)) for word in words))
    console.print(table, soft_wrap=not console.is_terminal)
    for change in changes:
        if change.warning:
            line = Text(visible(f"! {change.name}: {change.warning}"), style="bold yellow")
            console.print(line, soft_wrap=True)
    console.print()
