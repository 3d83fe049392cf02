"""Formats `status` for the terminal: a table, the verdict, and each problem with its remedy.

It does not use Rich, whose import would take a sixth of the command's CPU time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from pgha.commands.lsn import format_lsn
from pgha.messages.plain_text import wrap_message
from pgha.protocol.report import Door, Role
from pgha.status import backups
from pgha.status.document import ProxyStatus, Status
from pgha.status.drains import drained_nodes
from pgha.status.fault_tolerance import describe_fault_tolerance
from pgha.status.lag import format_lag
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus, NodeState
from pgha.status.verdict import Verdict, is_cluster_unreachable

# A line of output, as (text, style) pairs. A style holds ECMA-48 SGR parameters; "" is plain.
Line = tuple[tuple[str, str], ...]
BOLD, RED, GREEN, YELLOW = "1", "31", "32", "33"
BOLD_RED, BOLD_GREEN, BOLD_YELLOW = "1;31", "1;32", "1;33"

ROLE_STYLES = {
    Role.PRIMARY: BOLD_GREEN,
    Role.STANDBY: GREEN,
    Role.WITNESS: GREEN,
    Role.FENCED: YELLOW,
    Role.DOWN: RED,
    Role.UNKNOWN: RED,
}
VERDICT_STYLES = {Verdict.HEALTHY: BOLD_GREEN, Verdict.DEGRADED: BOLD_YELLOW}

# Shown for a value that was not observed, so that it is never mistaken for zero.
UNKNOWN = "?"
COLUMN_GAP = 2


def status_lines(
    status: Status, respell: Callable[[str], str], *, columns: int, wraps: bool
) -> Iterator[Line]:
    """Yield all lines of the output of `status`.

    respell: rewrites the commands in a text to the form that this operator types.
    wraps: wrap messages to fit `columns`. Commands are never wrapped, so that they can be copied.
    """

    def indented(message: str) -> Iterator[Line]:
        for line in message.splitlines():
            parts = wrap_message(line, max(columns - 2, 1)) if wraps else [line]
            yield from (((f"  {part}", ""),) for part in parts)

    cluster, hosts = status.state.topology.cluster, {n.host for n in status.state.nodes}
    on_one = len(hosts) == 1
    where = f" on {status.state.topology.machine(hosts.pop())}" if on_one else ""
    style = VERDICT_STYLES.get(status.verdict, BOLD_RED)
    yield from _table_lines(status, columns, with_host=not on_one)
    yield ()
    verdict = "unreachable" if is_cluster_unreachable(status.state) else status.verdict.value
    yield (f"{cluster}{where}: ", ""), (verdict, style)
    if margin := describe_fault_tolerance(status.state):
        yield from indented(margin)
    for line in backups.summary_lines(status.state):
        yield from indented(line)
    for problem in status.problems:
        yield from indented(f"{respell(problem.message)} [{problem.code}]")
        if problem.remedy:
            yield ((f"    → {respell(problem.remedy)}", BOLD),)


def _table_lines(status: Status, columns: int, *, with_host: bool) -> Iterator[Line]:
    state, proxies = status.state, {each.host: _format_proxy_cell(each) for each in status.proxies}
    rows = [node_cells(state, node) | {"proxy": proxies.get(node.host, "")} for node in state.nodes]
    # If every node is named after its host, the host column is redundant.
    same = all(row["host"] == row["node"] for row in rows)
    servers = [
        dict.fromkeys(HEADERS, "") | {"node": host, "role": "app", "proxy": cell}
        for host, cell in proxies.items()
        if host not in state.topology.hosts
    ]
    rows += servers
    hidden = (*(() if with_host else ("host",)), *(() if proxies else ("proxy",)))
    names, short = _choose_columns(rows, columns, hidden=hidden, host_says_more=not same)
    headers = {name: SHORT_HEADERS.get(name, name) if short else name for name in names}
    widths = {name: max(len(cells[name]) for cells in (headers, *rows)) for name in names}
    yield _format_row(headers, widths, dict.fromkeys(names, BOLD))
    for node, cells in zip(state.nodes, rows, strict=False):
        styles = {
            name: _cell_style(name, node) for name in names if node.name not in drained_nodes(state)
        }
        yield _format_row(cells, widths, dict.fromkeys(names, "") | styles)
    yield from (_format_row(cells, widths, dict.fromkeys(names, "")) for cells in servers)


def _format_proxy_cell(proxy: ProxyStatus) -> str:
    if not proxy.running:
        return UNKNOWN if proxy.running is None else "down"
    return f"→ {proxy.primary}" if proxy.primary else "no primary"


def _format_row(
    cells: Mapping[str, str], widths: Mapping[str, int], styles: Mapping[str, str]
) -> Line:
    spans = list[tuple[str, str]]()
    for name, width in widths.items():
        padded = cells[name].rjust(width) if name in RIGHT_ALIGNED else cells[name].ljust(width)
        spans += (" " * COLUMN_GAP, ""), (padded, styles[name])
    return tuple(spans[1:])


def _choose_columns(
    rows: Sequence[Mapping[str, str]], columns: int, *, hidden: Sequence[str], host_says_more: bool
) -> tuple[tuple[str, ...], bool]:
    """Return the columns that fit the terminal, and whether they need the short headers."""
    names = tuple(name for name in HEADERS if name not in hidden)
    if _table_width(names, rows) > columns and not host_says_more:
        names = tuple(n for n in names if n != "host")
    short = _table_width(names, rows) > columns
    for name in DROPPABLE_COLUMNS:
        if short and _table_width(names, rows, short=True) > columns:
            names = tuple(n for n in names if n != name)
    return names, short


HEADERS = (
    "node",
    "host",
    "role",
    "container",
    "timeline",
    "LSN",
    "lag",
    "replication",
    "Pgpool-II",
    "proxy",
)
# The columns to drop, in this order, if the terminal is too narrow. `--json` always has them.
DROPPABLE_COLUMNS = ("LSN", "Pgpool-II", "container", "host", "timeline", "proxy")
RIGHT_ALIGNED = ("timeline", "lag")
SHORT_HEADERS = {"timeline": "TL", "replication": "repl.", "Pgpool-II": "pgpool"}


def node_cells(state: ClusterState, node: NodeState) -> dict[str, str]:
    """Return a node's table cells, by header.

    A cell is `?` if its value was not observed, and "" if the value does not apply to the node.
    """
    follower = state.follower(node.name)
    primary = node.role is Role.PRIMARY
    unseen = "" if node.container is ContainerStatus.MISSING else UNKNOWN
    lag = "" if primary or follower is None else format_lag(follower)
    if follower is None:
        replication = "" if primary or state.primary is None else "none"
    else:
        # Streaming is the normal state, so show the follower's part in the quorum instead.
        streams = follower.state == "streaming"
        replication = follower.sync_state if streams else follower.state
    return {
        "node": node.name,
        "host": state.topology.machine(node.host),
        "role": "drained" if node.name in drained_nodes(state) else node.role.value,
        "container": node.container.value,
        "timeline": unseen if node.timeline is None else str(node.timeline),
        "LSN": unseen if node.position is None else format_lsn(node.position),
        "lag": lag,
        "replication": replication,
        "Pgpool-II": _format_pgpool_cell(node),
    }


def _format_pgpool_cell(node: NodeState) -> str:
    if node.container in NOT_RUNNING:
        return ""
    pgpool: Door | None = node.report.door if node.report else None
    if pgpool is None:
        return UNKNOWN
    if not pgpool.running:
        return "stopped"
    if pgpool.primary is None:
        return "no primary"
    others = len(pgpool.up) - 1
    return f"→ {pgpool.primary}{f' +{others}' if others else ''}{' (full)' if pgpool.full else ''}"


def _cell_style(name: str, node: NodeState) -> str:
    if name == "role":
        return ROLE_STYLES[node.role]
    if name == "container" and node.container is not ContainerStatus.RUNNING:
        return RED
    return ""


def _table_width(
    names: tuple[str, ...], rows: Sequence[Mapping[str, str]], *, short: bool = False
) -> int:
    """Return the width of the table in characters.

    short: use the short headers.
    """
    widest = []
    for name in names:
        header = SHORT_HEADERS.get(name, name) if short else name
        widest.append(max(len(header), *(len(cells[name]) for cells in rows)))
    return sum(widest) + COLUMN_GAP * (len(names) - 1)
