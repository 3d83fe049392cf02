"""Which tests are one worker's, one after the other, where several workers run (pytest-xdist).

Each worker makes the clusters and the lab that its tests share, once: so a file is never divided,
and every change's few tests of faults, and of several hosts, have one worker each. A story shares
nothing, so any worker takes the next one.
"""

from __future__ import annotations

from xdist.scheduler import LoadScopeScheduling

from tests.extent import ALL

# They share no cluster.
_PROCESSES = (
    "test_one_node",
    *("test_bad_inputs", "test_documents", "test_image", "test_invoke_traps", "test_machines"),
    *("test_packaging", "test_relay", "test_remote", "test_remote_containers"),
    *("test_fabfiles", "test_applications", "test_docker29", "test_ssh_servers"),
    *("test_compiled", "test_updates", "test_released"),
    *("test_undo", "test_undo_stories"),
)


class ByCluster(LoadScopeScheduling):  # type: ignore[misc]
    """Who is done with a scope takes the next."""

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        if file.startswith("tests/stories/"):
            return nodeid
        return file if ALL else scope(file)


def scope(file: str) -> str:
    """What a test of the first line shares its worker with."""
    _, part, *rest = file.split("/")
    alone = part == "unit" or rest[-1].removesuffix(".py") in _PROCESSES
    return file if alone else part


def turn(nodeid: str) -> int:
    """What takes longest comes first: three hosts are to be made, then clusters."""
    turns = {"lab": 0, "integration": 1, "chaos": 1, "stories": 1}
    return turns.get(scope(nodeid.partition("::")[0]), 2)
