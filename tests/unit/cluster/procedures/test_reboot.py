"""What `reboot` refuses before it looks at any host, and what it waits for."""

from types import SimpleNamespace

import pytest

from pgha import Cluster
from pgha.cluster.procedures.maintenance import reboot
from pgha.messages.errors import Refused
from pgha.settings.load import parse
from tests.unit.builders import cluster, primary, provision, standby, unknown, witness


def test_a_rolling_reboot_is_refused_if_all_nodes_share_one_machine():
    with pytest.raises(Refused, match="all nodes on this machine"):
        Cluster(parse("", source="t", environ={})).reboot(dry_run=True)


def test_a_host_whose_docker_times_out_again_after_its_boot_is_waited_for():
    slow = cluster(primary("node-0"), unknown("node-1", "timed out"), witness("node-2"))
    back = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    seen = [slow, back, back]
    context = SimpleNamespace(
        access=SimpleNamespace(whole=lambda **_: seen.pop(0)),
        changing=SimpleNamespace(change=lambda _, plan, **__: plan(seen.pop(0))),
        provision_with_addresses=provision,
    )
    assert reboot._return_node(context, "node-1").title == "Return node-1 to service"
    assert seen == []
