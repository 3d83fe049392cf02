"""SIGSTOP each kind of long-running process, on each role.

It must be repaired automatically, or reported by an alert whose remedy works. test_health.py has
the short form.
"""

import contextlib
import os
import signal
import time

import pytest

from pgha.waiting import Deadline, wait_until
from tests.extent import soak
from tests.integration.watched import NODES, PORT, process_state, watched_cluster

WITHIN_S = 120.0


def has_recovered(cluster, pids):
    if any(process_state(pid) == "T" for pid in pids) or cluster.failing_endpoints():
        return False
    ready = all(cluster.receiver.get(f"{node}:{PORT}", "/ready")[0] == 200 for node in NODES)
    return ready and cluster.look()["verdict"] == "healthy"


def stop_one_kind(cluster, node, kind):
    def find():
        return cluster.processes(node).get(kind)

    # Connect once, so that the poolers hold server connections.
    cluster.reset_to_healthy().failing_endpoints()
    pids, limit = wait_until(find, timeout_s=WITHIN_S, what=f"{kind} runs"), Deadline(WITHIN_S)
    before, began = len(cluster.receiver.calls(path="/alerts")), time.monotonic()
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
    cluster.failing_endpoints()  # Connect again, so that clients run into the stopped process.
    wait_until(
        lambda: limit.passed or has_recovered(cluster, pids), timeout_s=2 * WITHIN_S, what=kind
    )
    if limit.passed:
        texts = [each["text"] for each in cluster.receiver.calls(path="/alerts")[before:]]
        assert any(node in text and kind.split()[0] in text.lower() for text in texts), kind
        cluster.follow_advice()
        assert has_recovered(cluster, pids), kind
    how = "by advice" if limit.passed else "automatically"
    print(f"{node} {kind}: repaired {how} after {time.monotonic() - began:.0f} s", flush=True)


@soak
@pytest.mark.parametrize("node", NODES, ids=("primary", "standby", "witness"))
def test_every_stopped_process_is_repaired_or_alerted(tmp_path, node):
    with watched_cluster(f"stop{node[-1]}", tmp_path) as cluster:
        assert cluster.failing_endpoints() == []
        first = cluster.processes(node)
        cluster.settled()
        cluster.close()
        kinds = [kind for kind, pids in first.items() if any(process_state(p) != "X" for p in pids)]
        assert len(kinds) >= 12, kinds
        for kind in kinds:
            stop_one_kind(cluster, node, kind)
        assert any("hung" in each["text"] for each in cluster.receiver.calls(path="/alerts"))
