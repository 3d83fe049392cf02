"""Assigns tests to pytest-xdist workers, each of which runs its tests one after another.

Each worker creates the clusters and the lab that its tests share only once. So a file is never
split, and the few chaos tests and lab tests that run for every change get one worker each. A story
shares nothing, so any worker can take the next one.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest
from xdist.scheduler import LoadScopeScheduling

from tests.extent import ALL
from tests.suite import durations

SHARED_FIXTURES = ("shared", "lab", "four")
# The test files that share no cluster, so that each can run on any worker.
_STANDALONE_FILES = (
    *("test_one_node", "test_routine_commands", "test_upgrade_one_node"),
    *("test_bad_inputs", "test_documents", "test_image", "test_invoke_pitfalls", "test_machines"),
    *("test_packaging", "test_relay", "test_remote", "test_remote_containers"),
    *("test_fabfiles", "test_applications", "test_docker29", "test_ssh_servers"),
    *("test_commit_module", "test_compiled", "test_updates", "test_released"),
    *("test_local_proxy", "test_monitor", "test_pgbouncer"),
    *("test_undo", "test_undo_stories", "test_long_retention", "test_move_sources"),
)


class ByCluster(LoadScopeScheduling):  # type: ignore[misc]
    """A scheduler in which a worker that has finished one scope takes the next."""

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        if file.startswith("tests/stories/"):
            return nodeid
        return file if ALL else scope(file)


def scope(file: str) -> str:
    """Return the group of tests with which a file shares a worker in the default test run."""
    _, part, *rest = file.split("/")
    alone = part == "unit" or rest[-1].removesuffix(".py") in _STANDALONE_FILES
    return file if alone else part


def start_order(nodeid: str) -> int:
    """Return a sort key that puts the slowest tests first: the lab's, then those with clusters."""
    turns = {"lab": 0, "integration": 1, "chaos": 1, "stories": 1}
    return turns.get(scope(nodeid.partition("::")[0]), 2)


def long_run_order(items: Sequence[pytest.Item]) -> Callable[[pytest.Item], tuple[int, float, str]]:
    """Return a sort key: the files of one shared lab or cluster together, and the slowest first.

    Those come last, since what they share would otherwise stand idle beside the others' clusters.
    """
    turns, known = dict[str, int](), durations.recorded()
    for item in items:
        file = item.nodeid.partition("::")[0]
        uses = (at for at, name in enumerate(SHARED_FIXTURES, 1) if name in item.fixturenames)
        turns[file] = max((turns.get(file, 0), *uses))
    keys = {file: (turn, -durations.expected_s(file, known), file) for file, turn in turns.items()}
    return lambda item: keys[item.nodeid.partition("::")[0]]
