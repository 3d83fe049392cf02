"""Prints `doctor`'s results: one line per finding, then each problem with its remedy."""

from __future__ import annotations

from collections.abc import Callable

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pgha.checks.findings import Checkup
from pgha.messages.problem import Level

MARKS = {Level.FINE: ("✓", "green"), Level.WARNING: ("!", "yellow"), Level.WRONG: ("✗", "bold red")}
# Clearer labels for some check names in the table. The JSON output keeps the original names.
_LABELS = {"reach": "host", "letters": "locale"}


def print_checkup(
    checkup: Checkup, format_commands: Callable[[str], str], console: Console
) -> None:
    """Print all findings, the summary and the remedies.

    format_commands: rewrites the commands in a text into the form that this operator types.
    """
    table = Table(box=None, padding=(0, 2, 0, 0), pad_edge=False, show_header=False)
    for column in ("mark", "check", "where"):
        table.add_column(column, no_wrap=True)
    table.add_column("what", overflow="fold")
    for finding in checkup.findings:
        mark, style = MARKS[finding.level]
        label = _LABELS.get(finding.check, finding.check)
        table.add_row(
            Text(mark, style=style), label, finding.where, Text(format_commands(finding.message))
        )
    console.print(table, soft_wrap=not console.is_terminal)
    console.print()
    console.print(Text(checkup.summary, style="bold"), soft_wrap=True)
    for finding in checkup.findings:
        if finding.level is not Level.FINE:
            label = _LABELS.get(finding.check, finding.check)
            check = f"{label} check{finding.where and f' on {finding.where}'}"
            mark, style = MARKS[finding.level]
            line = Text.assemble(
                (f"  {mark} ", style), f"{check}: {format_commands(finding.message)}"
            )
            console.print(line, soft_wrap=True)
            # Do not wrap the line, because a command split over two lines cannot be copied.
            remedy = Text(f"    → {format_commands(finding.remedy)}", style="bold")
            console.print(remedy, soft_wrap=True)
