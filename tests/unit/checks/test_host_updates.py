"""The pending updates of hosts, from apt's own output."""

import pytest

from pgha.checks.host_updates import HostUpdates, check_host_updates, parse_host_updates
from pgha.messages.errors import Refused
from pgha.operations.update.hosts import due_nodes

UBUNTU = """apt
downloaded
Inst libssl3t64 [3.0.13-0ubuntu3.4] (3.0.13-0ubuntu3.5 Ubuntu:24.04/noble-security [amd64]) []
Inst linux-image-6.8.0-52-generic (6.8.0-52.53 Ubuntu:24.04/noble-updates [amd64])
Inst docker-ce [5:27.4.1-1] (5:27.5.0-1 Docker CE:noble [amd64])
reboot its packages ask for one
automatic reboot
"""


def test_security_updates_reboots_and_automatic_upgrades_are_reported():
    found = parse_host_updates(UBUNTU)
    assert (len(found.packages), found.security, found.includes_docker) == (
        3,
        ("libssl3t64",),
        True,
    )
    assert [each.node for each in check_host_updates({"db1": found})] == ["db1", "db1"]
    *_, last = check_host_updates({"db1": found, "db2": found})
    assert "Docker on db1, db2 at the same time" in last.message


def test_old_package_lists_are_named_and_refused_for_an_update():
    found = parse_host_updates("apt\n")
    assert "last downloaded" in next(check_host_updates({"db1": found})).message
    with pytest.raises(Refused, match="cannot download"):
        due_nodes({"db1": found})


def test_only_hosts_with_updates_or_a_pending_reboot_are_due():
    current = HostUpdates(True, True)
    assert due_nodes({"db1": current, "db2": parse_host_updates(UBUNTU)}) == ["db2"]
