"""What the repository of backups has, as `inv backups` tells it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from rich.console import Console
from rich.table import Table

from pgha.node.backup.catalog import Backup
from pgha.node.backup.finding import Summary
from pgha.node.report import Backups, from_json
from pgha.shown import seconds_shown, size_shown
from pgha.status.backups import as_dict, in_a_line, iso, promised, shown


@dataclass(frozen=True)
class Listing:
    """backups: the oldest first. row: how the WAL is. timeline: the highest number in use there.
    usable: the labels of the backups from which the WAL leads to the present without a gap. lives:
    all that the repository has of the cluster, oldest first. faults: the segments of WAL that are
    known to be missing or damaged."""

    backups: tuple[Backup, ...]
    row: Backups
    timeline: int
    usable: tuple[str, ...]
    lives: tuple[Summary, ...] = ()
    faults: tuple[str, ...] = ()

    def as_dict(self) -> dict[str, Any]:
        """The document of `backups --json` (docs/scripts.md)."""
        return {
            "backups": [
                {
                    "label": b.label,
                    "kind": {"incr": "incremental"}.get(b.kind, b.kind),
                    "began": shown(b.began),
                    "ended": shown(b.ended),
                    "timeline": b.timeline,
                    "size_bytes": b.size_bytes,
                    "stored_bytes": b.stored_bytes,
                    "damaged": b.failed,
                }
                for b in self.backups
            ],
            "restorable": as_dict(self.row),
            "lives": [
                {
                    "life": life.life,
                    "present": life.present,
                    "began": iso(life.began),
                    "parent": life.parent or None,
                    "last_commit": iso(life.last_commit),
                    "from": iso(life.first),
                    "to": iso(life.last),
                }
                for life in self.lives
            ],
            "faults": list(self.faults),
        }


def listing_of(document: Mapping[str, Any]) -> Listing:
    """Read the answer of the verb `repository`, or of `backups` in an image that knows no lives.
    Raises ValueError, KeyError."""
    backups = tuple(from_json(each, Backup) for each in document["backups"])
    row, usable = from_json(document["row"], Backups), tuple(document["usable"])
    lives = tuple(from_json(each, Summary) for each in document.get("lives", ()))
    faults = tuple(document.get("faults", ()))
    row = row if "lives" in document else promised(row)
    return Listing(backups, row, int(document["timeline"]), usable, lives, faults)


def life_in_a_line(life: Summary) -> str:
    """`5c1e09aa: began 2026-12-21 10:30:00Z, restored from first; last commit …`"""
    origin = f"restored from {life.parent}" if life.parent else "by init"
    commit = f"last commit {shown(life.last_commit)}" if life.last_commit else "no commit was found"
    unusable = "; nothing of it can be restored" if life.first is None else ""
    return f"{life.life}: began {shown(life.began)}, {origin}; {commit}{unusable}"


def print_listing(listing: Listing, console: Console) -> None:
    """Print the lives if there are several, the backups, and last the range of time."""
    say = partial(console.print, highlight=False, soft_wrap=not console.is_terminal)
    if len(listing.lives) > 1:
        say(_lives(listing.lives))
        say()
    if listing.backups:
        say(_backups(listing.backups))
        say()
    if damaged := [b.label for b in listing.backups if b.failed]:
        say(f"Pages with a wrong checksum were met by {', '.join(damaged)}.")
    if listing.row.gaps:
        last = f", the last one {listing.faults[-1]}" if listing.faults else ""
        say(f"Segments of WAL that are missing or damaged: {listing.row.gaps}{last}.")
    if listing.row.error:
        say(f"The repository takes no WAL: {listing.row.error}", markup=False)
    say(in_a_line(listing.row) or "There is no backup yet.")
    if len(listing.lives) > 1 and not any(life.present for life in listing.lives):
        say("Several lives may be the cluster: --life shows one, and chooses it for a restore.")


def _lives(lives: tuple[Summary, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("life", "began", "from", "last commit", ""):
        table.add_column(head, overflow="fold")
    for life in lives:
        commit = shown(life.last_commit) if life.last_commit else ""
        present = "present" if life.present else ""
        table.add_row(life.life, shown(life.began), life.parent or "init", commit, present)
    return table


def _backups(backups: tuple[Backup, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("backup", "kind", "complete", "took", "database", "stored"):
        number = head in ("took", "database", "stored")
        # A label that is cut short names no backup.
        table.add_column(head, justify="right" if number else "left", overflow="fold")
    for b in backups:
        kind = "incremental" if b.kind == "incr" else b.kind
        took = seconds_shown(b.ended - b.began)
        sizes = (size_shown(b.size_bytes), size_shown(b.stored_bytes))
        table.add_row(b.label, kind, shown(b.ended), took, *sizes)
    return table
