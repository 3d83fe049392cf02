"""`logs`: merge the log messages of all nodes and their components in chronological order."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, datetime

from pgha.cluster.context import Context
from pgha.logs.messages import Logs
from pgha.logs.reading import NodeLog, follow, read_all
from pgha.messages.errors import Usage
from pgha.operations.restore.times import parse_time

_EPOCH = datetime(1970, 1, 2, tzinfo=UTC)


def read_logs(
    context: Context,
    since: str | datetime,
    node: str | None,
    grep: str | None,
    max_lines: int | None = None,
) -> Logs:
    """Read the nodes' existing log messages.

    max_lines: the most lines to read from each container; None: no limit.
    Raises Usage for an invalid time, node or pattern.
    """
    pattern = _compile_grep(grep)
    return read_all(_node_log_readers(context, since, node, max_lines), pattern)


def follow_logs(
    context: Context, since: str | datetime, node: str | None, grep: str | None
) -> Iterator[Logs]:
    """Return an endless iterator over existing and new log messages.

    Raises Usage.
    """
    pattern = _compile_grep(grep)
    return follow(_node_log_readers(context, since, node, None), pattern)


def parse_since(since: str | datetime, now: datetime) -> datetime:
    """Parse `10m`, `10 minutes ago` or a timestamp into a point in time.

    Raises Usage.
    """
    text = since if isinstance(since, str) else since.isoformat()
    short = re.fullmatch(r"(?i)(\d+(\.\d+)? ?(s|m|h|d|w|(sec|min|hour|day|week)[a-z]*) ?)+", text)
    found = parse_time(f"{text} ago" if short else text, now)
    if found is None:
        raise Usage(f"Invalid time {text!r}. Examples: 10m, 2h, 3d, '2026-12-21 10:30:00Z'.")
    return max(found, _EPOCH)  # Docker accepts no earlier time.


def _compile_grep(grep: str | None) -> re.Pattern[str] | None:
    try:
        return re.compile(grep, re.IGNORECASE) if grep else None
    except re.error as error:
        raise Usage(
            f"Invalid regular expression {grep!r}: {error.msg}. Escape a literal ( or [ with \\."
        ) from None


def _node_log_readers(
    context: Context, since: str | datetime, name: str | None, max_lines: int | None
) -> list[NodeLog]:
    access, start = context.access, parse_since(since, datetime.now(UTC))
    nodes = (access.topology.node(name),) if name else access.topology.nodes
    access.ensure_docker_access()
    return [
        NodeLog(access.reach.host(n.name), access.provision, n, start, max_lines) for n in nodes
    ]
