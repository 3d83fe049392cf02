"""MASTER_SSH and similar variables set a host's SSH destination and change nothing else."""

from __future__ import annotations

import pytest

from pgha.cluster.procedures.configuration.members import require_ssh_to_departing_nodes
from pgha.hosts.ssh.machines import machine_for_host, ssh_prefix
from pgha.messages.errors import Refused, Usage
from pgha.provision.certificates import certificate_names
from pgha.provision.fingerprint import fingerprint
from pgha.settings import parse
from pgha.settings.destination import Destination, parse_destination
from pgha.settings.topology import topology
from tests.unit.builders import cluster, primary, standby, unknown, with_agents

SSH_LINES = "MASTER_SSH=ops@10.1.0.12\nWITNESS_SSH=db3:2222\n"


def settings(text="", **environ):
    return parse(f"MODE=ha\nWITNESS_NODE=node-2\n{text}", source="x.env", environ=environ)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("db1", Destination("db1")),
        ("ops@10.1.0.12", Destination("10.1.0.12", "ops")),
        ("a@corp.example@db3.example:2222", Destination("db3.example", "a@corp.example", 2222)),
        ("[fd00::1]:22", Destination("fd00::1", "", 22)),
    ],
)
def test_ssh_destination_is_parsed_and_formatted(text, meant):
    assert (parse_destination(text), str(meant)) == (meant, text)


@pytest.mark.parametrize(
    "text",
    ["", "-v", "-l@db", "@db", "db:", "db:0", "db:70000", "10.1.0", "a b", "$x", "dü", "a:b@c"],
)
def test_invalid_ssh_destination_is_rejected(text):
    with pytest.raises(ValueError):  # noqa: PT011
        parse_destination(text)


def test_suggested_ssh_command_includes_the_user_and_the_port():
    found = settings(SSH_LINES)
    assert [ssh_prefix(machine_for_host(found, f"node-{n}")) for n in range(3)] == [
        "ssh ops@10.1.0.12",
        "ssh node-1",
        "ssh -p 2222 db3",
    ]


def test_ssh_destination_changes_neither_topology_nor_fingerprint():
    before, after = settings(), settings(SSH_LINES + "LEAVING_SSH=old=db9:22\n")
    assert topology(before) == topology(after)
    assert fingerprint(before, "") == fingerprint(after, "")


def test_ssh_host_becomes_the_public_host_and_a_certificate_name():
    before, after = settings(PUBLISH="0.0.0.0"), settings(SSH_LINES, PUBLISH="0.0.0.0")
    nodes = topology(after)
    assert [node.public_host for node in nodes.nodes] == ["10.1.0.12", "node-1", "db3"]
    assert all(node.public_host in certificate_names(nodes, node) for node in nodes.nodes)
    assert fingerprint(before, "") != fingerprint(after, "")
    only_the_port = settings("STANDBY_SSH=ops@node-1:2222\n", PUBLISH="0.0.0.0")
    assert fingerprint(before, "") == fingerprint(only_the_port, "")


def test_two_nodes_on_one_host_are_rejected():
    with pytest.raises(Usage) as wrong:
        settings("STANDBY_SSH=ops@node-0\n")
    assert "the hosts must be different" in wrong.value.details[0]


def test_similar_names_in_the_environment_are_not_reported_as_typos():
    assert settings(MASTER_SSL="1", MASTER_HOST="x", SECRET_COMMAND="y") == settings()


def test_removing_a_running_node_without_an_ssh_destination_is_refused():
    state = cluster(primary("node-0"), standby("node-1"), unknown("node-2"))
    runs = with_agents(state, node_0="node-1 node-2", node_1="node-0")
    lost = with_agents(state, node_0="node-1", node_1="node-0")
    with pytest.raises(Refused, match="Cannot remove node-2: it is still running"):
        require_ssh_to_departing_nodes(settings(SSH_LINES), runs, ("node-2",))
    require_ssh_to_departing_nodes(settings(SSH_LINES), lost, ("node-2",))
    require_ssh_to_departing_nodes(settings(SSH_LINES, LEAVING_SSH="node-2=db3"), runs, ("node-2",))
    require_ssh_to_departing_nodes(settings(), runs, ("node-2",))
