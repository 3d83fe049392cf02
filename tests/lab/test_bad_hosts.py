"""For each kind of broken host, pgha prints the cause, exits correctly, and creates nothing."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

from tests.extent import in_soak
from tests.integration.cli.clear_errors import Case, assert_clear_error
from tests.lab.hosts import Hosts

# The broken host; the others are healthy.
BAD = "node-1"
TOO_OLD = "19.03.15"


@dataclass(frozen=True)
class Fault:
    """One way in which a host can be broken.

    what: the test's name for it.
    says: the expected error message.
    do, undo: scripts that run as root on the host.
    harm: breaks the host from outside instead.
    status: the exit code of `status` without a cluster; None if it cannot notice the fault.
    """

    what: str
    says: str
    do: str = ""
    undo: str = ""
    harm: Callable[[Hosts], contextlib.AbstractContextManager[None]] | None = None
    status: int | None = 5

    def __str__(self) -> str:
        return self.what


@contextlib.contextmanager
def silence(hosts: Hosts) -> Iterator[None]:
    hosts.lab.silence(BAD)
    try:
        yield
    finally:
        hosts.lab.heal(BAD)


# A wrapper that makes `docker info` report an old version.
_WRAPPER = f"""#!/bin/sh
case $1 in info) docker.real "$@" | sed 's/"ServerVersion":"[^"]*"/"ServerVersion":"{TOO_OLD}"/' ;;
*) exec docker.real "$@" ;; esac
"""

FAULTS = (
    Fault(
        "no engine",
        "Docker is not responding",
        "systemctl stop docker.socket docker",
        "systemctl start docker",
    ),
    Fault(
        "an old Docker",
        f"{BAD} has Docker {TOO_OLD}; 20.10 or later is required",
        f"mv /usr/bin/docker /usr/bin/docker.real; cat > /usr/bin/docker <<'E'\n{_WRAPPER}E\n"
        "chmod 755 /usr/bin/docker",
        "mv /usr/bin/docker.real /usr/bin/docker",
        status=None,
    ),
    Fault(
        "a user without rights",
        "user ops cannot use Docker",
        "gpasswd -d ops docker; mv /etc/sudoers.d/ops /root/",
        "gpasswd -a ops docker; mv /root/ops /etc/sudoers.d/",
    ),
    *in_soak(Fault("it is silent", "timed out after", harm=silence)),
)


@contextlib.contextmanager
def broken(fault: Fault, hosts: Hosts) -> Iterator[None]:
    if fault.harm is not None:
        with fault.harm(hosts):
            yield
        return
    hosts.lab.on(BAD, "bash", "-ec", fault.do)
    try:
        yield
    finally:
        hosts.lab.on(BAD, "bash", "-ec", fault.undo)


@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_broken_host_is_reported_with_the_cause_and_nothing_is_created(
    fault: Fault, fresh: Hosts
) -> None:
    with broken(fault, fresh):
        done = fresh.cluster.inv("init", check=None)
        assert_clear_error(Case(fault.what, ("init",), 3, fault.says), done)
        assert BAD in done.stderr
        if fault.status is not None:
            seen = fresh.cluster.inv("status", check=None)
            assert_clear_error(Case(fault.what, ("status",), fault.status, fault.says), seen)
    fresh.assert_nothing_was_created()
