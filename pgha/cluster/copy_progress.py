"""Reports the progress of data copies and rewinds.

A copy's progress comes from its source node. A rewind's comes from the rewinding node itself, whose
agent responds even while it is busy.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator

from pgha.cluster.verbs import VerbClient
from pgha.hosts.reach import Reach
from pgha.messages.errors import PghaError
from pgha.operations.execute import Listener
from pgha.operations.plan import Plan, Verb
from pgha.protocol import verbs
from pgha.time_scale import scaled

POLL_INTERVAL_S, PROBE_TIMEOUT_S = 2.0, scaled(5.0)
_DUMPS = (verbs.TakeDatabase.verb, verbs.Subscribe.verb)


def progress_sources(plan: Plan) -> frozenset[str]:
    """Return the nodes that can report the progress of a plan's copies and rewinds."""
    moving = ((s.node, s.action) for s in plan.steps if isinstance(s.action, Verb))
    return frozenset(
        str(dict(verb.args)["upstream"]) if verb.name == "copy" else node
        for node, verb in moving
        if verb.name in ("copy", "rewind", "mirror")
    )


@contextlib.contextmanager
def report_copy_progress(plan: Plan, reach: Reach, listener: Listener) -> Iterator[None]:
    """Report the progress of the plan's copies to the listener while the `with` block runs."""
    wanted = progress_sources(plan)
    dumping = {s.node for s in plan.steps if isinstance(s.action, Verb) and s.action.name in _DUMPS}
    if not wanted and not dumping:
        yield
        return
    over = threading.Event()

    def poll() -> None:
        # Separate sessions, because the plan's sessions may be blocked waiting for a verb.
        nodes = VerbClient(reach)
        while not over.wait(POLL_INTERVAL_S):
            for node in wanted:
                with contextlib.suppress(PghaError):
                    _report_node_progress(nodes, node, listener)
            for node in dumping:
                with contextlib.suppress(PghaError):
                    found = nodes.query(node, verbs.CopyProgress(), PROBE_TIMEOUT_S)
                    if found["label"]:
                        # The size on the source is an estimate, which the copy may exceed.
                        total = found["total"] and max(found["total"], found["done"])
                        listener.moved(found["label"], found["done"], total)
        nodes.close()

    thread = threading.Thread(target=poll, name="copying", daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join(PROBE_TIMEOUT_S)


def _report_node_progress(nodes: VerbClient, node: str, listener: Listener) -> None:
    report = nodes.call(node, verbs.Probe(), PROBE_TIMEOUT_S).report
    copies = report.postgres.copies if report.postgres else ()
    for copy in (*copies, report.rewound, report.mirror.copy if report.mirror else None):
        if copy is not None and copy.node is not None:
            # The total is an estimate, and is meaningless once the copy has exceeded it.
            total = copy.total_bytes if (copy.total_bytes or 0) > copy.done_bytes else None
            listener.moved(copy.node, copy.done_bytes, total)
