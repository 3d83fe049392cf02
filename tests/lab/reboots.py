"""Records the reboots of the lab's hosts."""

from __future__ import annotations

from contextlib import contextmanager

from tests.client.client import docker
from tests.lab.cluster import NODES


@contextmanager
def recording_reboots(lab):
    """Yield a list that, after the block, names a host for each reboot, ordered by its last."""

    def inspect(host, field):
        return docker("inspect", "-f", f"{{{{{field}}}}}", f"{lab.name}-{host}").strip()

    booted, before = [], {host: int(inspect(host, ".RestartCount")) for host in NODES}
    yield booted
    for host in sorted(NODES, key=lambda host: inspect(host, ".State.StartedAt")):
        booted += [host] * (int(inspect(host, ".RestartCount")) - before[host])
