"""Renders the status page at /, as HTML without scripts or external resources."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from html import escape
from itertools import groupby

from pgha.messages.shown import format_size
from pgha.node.monitor.failovers import Failover
from pgha.node.monitor.time_series import Sample
from pgha.node.monitor.view import View
from pgha.status import backups
from pgha.status.fault_tolerance import describe_fault_tolerance
from pgha.status.lag import format_lag
from pgha.status.state import ClusterState, NodeState

REFRESH_S = 10
WIDTH, HEIGHT = 600, 100
# The maximum number of points in a graph; more would only blur it.
POINTS = 150
LEAST_SPAN_S = 300.0
SHOWN_FAILOVERS = 8
_FAILOVERS = "Failovers <small>(dashed lines in the graphs)</small>"

_STYLE = """
:root{color-scheme:light dark;--page:#f5f6f8;--card:#fff;--ink:#1c2128;--soft:#59636e;
--rule:#d8dde3;--line:#1f66c1;--good:#17753a;--warn:#946200;--bad:#c4232f}
@media(prefers-color-scheme:dark){:root{--page:#101317;--card:#1a1f26;--ink:#e6eaef;
--soft:#9aa5b1;--rule:#303844;--line:#6cb0ff;--good:#56d07a;--warn:#e8b339;--bad:#ff7b7b}}
*{box-sizing:border-box}
body{font:16px/1.45 system-ui,sans-serif;background:var(--page);color:var(--ink);
max-width:62rem;margin:0 auto;padding:1rem;overflow-wrap:anywhere}
h1{font-size:1.6rem;margin:.3rem 0 0}h2{font-size:1.05rem;margin:1.2rem 0 .4rem}
h2 small{font-weight:400}
p{margin:.2rem 0}small,.soft{color:var(--soft)}
.healthy,.primary{color:var(--good)}.degraded,.fenced{color:var(--warn)}
.down,.split-brain,.unknown{color:var(--bad)}
.cards{display:grid;gap:.6rem;grid-template-columns:repeat(auto-fit,minmax(min(100%,12rem),1fr))}
.curves{grid-template-columns:repeat(auto-fit,minmax(min(100%,24rem),1fr))}
.card{background:var(--card);border:1px solid var(--rule);border-radius:.5rem;
padding:.6rem .8rem;margin:0}
.list .card{margin-bottom:.5rem}
.problems .card{border-left:.3rem solid var(--warn)}
.ends{display:flex;justify-content:space-between;gap:1rem}.ends>:last-child{flex:none}
code{display:inline-block;font:.92em/1.45 ui-monospace,monospace;background:var(--page);
padding:.15rem .5rem;border-radius:.3rem;user-select:all}
svg{display:block;width:100%;height:4.5rem;overflow:visible;
border-top:1px dotted var(--rule);border-bottom:1px solid var(--rule)}
svg *{vector-effect:non-scaling-stroke;fill:none}
polyline{stroke:var(--line);stroke-width:2;stroke-linejoin:round;stroke-linecap:round}
polygon{fill:var(--line);opacity:.12}
line{stroke:var(--soft);stroke-width:2;stroke-dasharray:4 3}line.voted{stroke:var(--bad)}
"""


# A time and the value at that time; None if it was not observed.
_Point = tuple[float, float | None]


@dataclass(frozen=True)
class _Graph:
    """The definition of one graph.

    shown: formats a value.
    least: the minimum for the top of the y-axis, so that an idle cluster's noise stays flat.
    """

    title: str
    value: Callable[[Sample], float | None]
    shown: Callable[[float], str]
    least: float

    def axis_top(self, peak: float) -> float:
        """Return the top of the y-axis for `peak`: `least` times 1, 2, 5, 10, 20 and so on."""
        unit = self.least * 10.0 ** math.floor(math.log10(peak / self.least))
        return next((step * unit for step in (1, 2, 5) if step * unit >= peak), 10 * unit)


_GRAPHS = (
    _Graph("Transactions per second", lambda s: s.transactions_s, lambda v: f"{v:,.0f}", 10),
    _Graph("Replication lag", lambda s: s.lag_bytes, lambda v: format_size(int(v)), 1024 * 1024),
    _Graph("Sessions", lambda s: s.sessions, lambda v: f"{v:,.0f}", 10),
    _Graph("Fullest disk", lambda s: s.disk_share, lambda v: f"{v * 100:.0f} %", 1),
)


def render_page(view: View, samples: Sequence[Sample]) -> str:
    """Return the status page's HTML.

    All text is escaped, because users choose the names.
    """
    seen = view.status
    cluster, verdict = escape(seen.state.topology.cluster), seen.verdict.value
    parts = (
        '<!doctype html><html lang="en"><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width,initial-scale=1">',
        f'<meta http-equiv="refresh" content="{REFRESH_S}"><link rel="icon" href="data:,">',
        f"<title>{cluster}: {verdict}</title><style>{_STYLE}</style>",
        f'<h1>{cluster} is <span class="{verdict}">{verdict}</span></h1>',
        f"<p>{escape(describe_fault_tolerance(seen.state))}</p>",
        f"<p><small>As seen from {escape(view.me)} at "
        f"{backups.format_utc_time(view.at)}.</small></p>",
        *_render_section("Problems", "list problems", _problem_cards(view)),
        *_render_section(
            "Nodes", "cards", (_node_card(seen.state, node) for node in seen.state.nodes)
        ),
        *_render_section("Backups", "cards", _backup_cards(seen.state)),
        *_render_section(
            "Recent activity", "cards curves", (_graph_card(c, view, samples) for c in _GRAPHS)
        ),
        *_render_section(
            _FAILOVERS, "list", map(_failover_card, view.failovers[::-1][:SHOWN_FAILOVERS])
        ),
    )
    return "\n".join(parts) + "</html>\n"


def _render_section(title: str, layout: str, cards: Iterator[str]) -> tuple[str, ...]:
    found = [f'<div class="card">{card}</div>' for card in cards]
    return (f'<h2>{title}</h2><div class="{layout}">', *found, "</div>") if found else ()


def _problem_cards(view: View) -> Iterator[str]:
    for problem in view.status.problems:
        remedy = f"<p><code>{escape(problem.remedy)}</code></p>" if problem.remedy else ""
        code = f'<span class="soft">[{escape(problem.code)}]</span>'
        yield f"<p>{escape(problem.message)} {code}</p>{remedy}"


def _node_card(state: ClusterState, node: NodeState) -> str:
    follower, role = state.follower(node.name), node.role.value
    if not node.answers:
        detail = "unreachable"
    elif node is state.primary:
        detail = f"on timeline {node.timeline}"
    elif follower is not None and state.streams(node.name):
        detail = f"streaming, {format_lag(follower)} behind"
    else:
        detail = "not streaming"
    head = f'<b>{escape(node.name)}</b><b class="{role}">{role}</b>'
    return f'<p class="ends">{head}</p><p class="soft">{detail}</p>'


def _backup_cards(state: ClusterState) -> Iterator[str]:
    found = backups.repository_status(state)
    if found is None or found.newest is None:
        yield "There is no backup yet." if found else "There is no backup repository."
        return
    times = {"Last backup": found.newest}
    if found.restores_from is not None and found.shipped_to is not None:
        times |= {"Restorable from": found.restores_from, "Restorable to": found.shipped_to}
    if found.rehearsal is not None and not found.rehearsal.error:
        times["Last test restore"] = found.rehearsal.at
    if (second := backups.second_repository_status(state)) and second.newest:
        times["Last backup in the second repository"] = second.newest
    for title, at in times.items():
        yield f'<p class="soft">{title}</p><p>{backups.format_utc_time(at)}</p>'


def _failover_card(each: Failover) -> str:
    how = "was elected" if each.voted else "was promoted by an operator"
    old = f" in place of {each.old}" if each.old else ""
    out = "" if each.out_s is None else f"; writes stopped for {each.out_s:.1f} s"
    text = escape(f"{'Drill: ' * each.is_drill}{each.new} {how}{old}{out}.")
    return f'<p class="soft">{backups.format_utc_time(each.at)}</p><p>{text}</p>'


def _graph_card(curve: _Graph, view: View, samples: Sequence[Sample]) -> str:
    begin = min(samples[0].at if samples else view.at, view.at - LEAST_SPAN_S)
    values = _downsample([(sample.at, curve.value(sample)) for sample in samples], view.at - begin)
    top = curve.axis_top(max((curve.least, *(value or 0 for _, value in values))))

    def x(at: float) -> str:
        return f"{(at - begin) / (view.at - begin) * WIDTH:.1f}"

    shapes = [
        f'<line class="{"voted" * each.voted}" x1="{x(each.at)}" x2="{x(each.at)}" y2="{HEIGHT}"/>'
        for each in view.failovers
        if begin <= each.at <= view.at
    ]
    # Draw unobserved values as a gap, not as zero.
    for known, grouped in groupby(values, key=lambda point: point[1] is not None):
        if known:
            run = [(x(at), f"{(1 - (value or 0) / top) * HEIGHT:.1f}") for at, value in grouped]
            shapes += _draw_line(run)
    now = curve.value(samples[-1]) if samples else None
    return (
        f'<p class="ends"><span>{curve.title}</span>'
        f"<b>{'?' if now is None else curve.shown(now)}</b></p><small>{curve.shown(top)}</small>"
        f'<svg role="img" aria-label="{curve.title}" viewBox="0 0 {WIDTH} {HEIGHT}" '
        f'preserveAspectRatio="none">{"".join(shapes)}</svg>'
        f'<p class="ends"><small>{_format_time(begin)}</small>'
        f"<small>{_format_time(view.at)} UTC</small></p>"
    )


def _downsample(values: Sequence[_Point], span_s: float) -> list[_Point]:
    """Reduce the values to the highest of each of POINTS intervals, keeping peaks and gaps."""
    stretches = groupby(values, key=lambda point: (point[0] * POINTS // span_s, point[1] is None))
    return [max(points, key=lambda point: point[1] or 0) for _, points in stretches]


def _draw_line(run: Sequence[tuple[str, str]]) -> tuple[str, str]:
    """Return the SVG area and line; the first point is doubled, so a single one shows as a dot."""
    points = " ".join(f"{x},{y}" for x, y in (run[0], *run))
    return (
        f'<polygon points="{run[0][0]},{HEIGHT} {points} {run[-1][0]},{HEIGHT}"/>',
        f'<polyline points="{points}"/>',
    )


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%H:%M}"
