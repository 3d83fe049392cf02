"""History files for timelines that were never used: one sync for all of them."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from pgha.commands import postgres as commands
from pgha.node.state import sync_directory, write_durably


def lay(directory: Path, timeline: int, numbers: Iterable[int]) -> None:
    """Take `numbers` out of use for a standby on `timeline`, in their order; they are durable when
    this returns. What a number has already stays.

    A disk that is busy may take 0.2 s for a sync, and a promotion waits for this: all files are
    names of a single one, which is synced once, as their directory is.
    """
    missing = [n for n in numbers if not (directory / commands.history_name(n)).exists()]
    if not missing:
        return
    text = commands.placeholder_history(timeline).encode()
    first = directory / commands.history_name(missing[0])
    write_durably(first, text)
    for number in missing[1:]:
        name = directory / commands.history_name(number)
        try:
            os.link(first, name)
        except FileExistsError:
            continue
        except OSError:  # a file system without links, or with a limit to them
            write_durably(name, text)
    sync_directory(directory)
