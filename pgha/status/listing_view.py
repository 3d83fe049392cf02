"""Prints the tables of `inv backups`."""

from __future__ import annotations

from functools import partial

from rich.console import Console
from rich.table import Table

from pgha.messages.shown import format_seconds, format_size
from pgha.protocol.recovery import Backup, Summary
from pgha.status.backups import format_backup_summary, format_utc_time
from pgha.status.listing import Listing


def print_listing(listing: Listing, console: Console) -> None:
    """Print the backup histories (if there are several), the backups and the recovery range."""
    say = partial(console.print, highlight=False, soft_wrap=not console.is_terminal)
    if len(listing.lives) > 1:
        say(_lives_table(listing.lives))
        say()
    if listing.points:
        say("Single points. Each restores only its own end, with --to backup:LABEL.")
        say(_backups_table(listing.points))
        say()
    if listing.backups:
        say(_backups_table(listing.backups))
        say()
    if damaged := [b.label for b in listing.backups if b.failed]:
        say(f"These backups contain pages with checksum failures: {', '.join(damaged)}.")
    if listing.incomplete:
        labels = ", ".join(listing.incomplete)
        say(f"These backups cannot be restored, because files that they need are gone: {labels}.")
    if listing.row.gaps:
        last = f", most recently {listing.faults[-1]}" if listing.faults else ""
        say(f"Missing or damaged WAL segments: {listing.row.gaps}{last}.")
    if listing.row.error:
        say(f"Cannot upload WAL to the repository: {listing.row.error}", markup=False)
    say(
        format_backup_summary(listing.row)
        or f"There is no {'usable backup' if listing.incomplete else 'backup yet'}."
    )
    if len(listing.lives) > 1 and not any(life.present for life in listing.lives):
        say(
            "The repository has several sets of backups (backup histories) for this cluster, "
            "because each init, restore or upgrade starts a new set. Choose one with --life ID."
        )


def _lives_table(lives: tuple[Summary, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("life", "began", "from", "last commit", ""):
        table.add_column(head, overflow="fold")
    for life in lives:
        commit = format_utc_time(life.last_commit) if life.last_commit else ""
        present = "current" if life.present else ""
        table.add_row(
            life.life, format_utc_time(life.began), life.parent or "init", commit, present
        )
    return table


def _backups_table(backups: tuple[Backup, ...]) -> Table:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for head in ("backup", "kind", "completed", "took", "database", "stored"):
        number = head in ("took", "database", "stored")
        # Wrap instead of truncating, because a truncated label identifies no backup.
        table.add_column(head, justify="right" if number else "left", overflow="fold")
    for b in backups:
        kind = "incremental" if b.kind == "incr" else b.kind + ", kept" * b.pinned
        took = format_seconds(b.ended - b.began)
        sizes = (format_size(b.size_bytes), format_size(b.stored_bytes))
        table.add_row(b.label, kind, format_utc_time(b.ended), took, *sizes)
    return table
