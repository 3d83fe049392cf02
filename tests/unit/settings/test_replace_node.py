from __future__ import annotations

import pytest

from pgha.messages.errors import Usage
from pgha.settings.destination import parse_destination
from pgha.settings.load import parse
from pgha.settings.replace_node import follow_up_steps, replace_edits
from pgha.settings.topology import topology

FILE = (
    "MODE=ha\nWITNESS_NODE=node-2\nSTANDBY_SSH=ops@10.1.0.2\nPOSTGRES_BACKEND_SUBNET=10.48.2.0/24\n"
)


def settings(more=""):
    return parse(FILE + more, source="-", environ={})


def test_default_node_addresses_are_derived_from_the_subnet():
    nodes = topology(settings("STANDBY_2_NODE=db4")).nodes
    assert [node.address for node in nodes] == [f"10.48.2.{n}" for n in (11, 12, 14, 13)]


def test_replacement_node_takes_over_the_old_variables_with_a_new_address():
    assert replace_edits(
        settings("PREFER=node-1,node-0"), "node-1", parse_destination("ops@10.1.0.9")
    ) == {
        "STANDBY_NODE": "node-3",
        "STANDBY_IP": "10.48.2.18",
        "STANDBY_SSH": "ops@10.1.0.9",
        "PREFER": "node-3,node-0",
        "LEAVING_SSH": "node-1=ops@10.1.0.2",
    }


def test_replacing_with_the_host_of_another_node_is_rejected():
    with pytest.raises(Usage, match="already runs node node-1"):
        replace_edits(settings(), "node-0", parse_destination("root@10.1.0.2:22"))


def test_follow_up_steps_mention_dns_and_proxies():
    published = settings(
        "PUBLISH=10.1.0.1,10.1.0.2,10.1.0.3\nPUBLIC_NAME=db.example.com\n"
        "MONITOR_PORT=9630\nMONITOR_PUBLISH=on"
    )
    said = " ".join(follow_up_steps(published, "old", topology(published).node("node-1")))
    assert "address with 10.1.0.2 for db.example.com" in said
    assert "inv proxy --write" in said
