"""Assigns tests to pytest-xdist workers, each of which runs its tests one after another.

A file's tests share a cluster, so a file is never split. The lab's files share the lab, so one
worker runs them all. A story shares nothing, so any worker can take the next one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import pytest
from xdist.scheduler import LoadScopeScheduling

from tests.suite import durations

# The fixtures that extend the shared lab, and then the files on its cluster.
# The first expects no earlier failover, and the last replaces a host.
_FILES = "monitoring sessions outside host_faults drill update reboot neighbours rotate local_proxy"
LAB_STAGES = ("lab", "four", "production", *(f"tests/lab/test_{n}.py" for n in _FILES.split()))


class ByCluster(LoadScopeScheduling):  # type: ignore[misc]
    """A scheduler in which a worker that has finished one scope takes the next."""

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        if file.startswith("tests/stories/"):
            return nodeid
        return "lab" if file.startswith("tests/lab/") else file


def start_order(items: Sequence[pytest.Item]) -> Callable[[pytest.Item], tuple[int, float, str]]:
    """Return a sort key: the lab's files first, since they take longest, then the slowest files.

    A file without a recorded duration counts as the slowest: it is new, and the likeliest to fail.
    Files with a lab of their own come before the shared one starts, so that only one is up.
    """
    turns, known = dict[str, int](), durations.recorded()
    for item in items:
        file = item.nodeid.partition("::")[0]
        needs = (*item.fixturenames, file)
        uses = (at for at, name in enumerate(LAB_STAGES, 1) if name in needs)
        own = 0 if file.startswith("tests/lab/") else len(LAB_STAGES) + 1
        turns[file] = max((turns.get(file, own), *uses))
    keys = {file: (turn, -known.get(file, math.inf), file) for file, turn in turns.items()}
    return lambda item: keys[item.nodeid.partition("::")[0]]
