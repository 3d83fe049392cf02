"""Tests how `doctor` compares the DNS records of PUBLIC_NAME with the hosts' addresses."""

import pytest

from pgha.checks.public_name import check_public_name, check_records
from pgha.messages.problem import Level
from pgha.provision.container import Provision
from pgha.settings.load import parse
from pgha.settings.topology import topology

NODES = {"a": {"10.1.0.1"}, "b": {"10.1.0.2"}}


@pytest.mark.parametrize(
    ("records", "remedies"),
    [
        ("10.1.0.1 10.1.0.2", []),
        ("10.1.0.1", ["add an A record for db pointing to 10.1.0.2"]),
        ("10.1.0.1 10.1.0.2 fd00::1", ["remove the record that points db to fd00::1"]),
        (
            "10.1.0.1 10.1.0.9",
            [
                "add an A record for db pointing to 10.1.0.2",
                "remove the record that points db to 10.1.0.9",
            ],
        ),
    ],
)
def test_missing_and_stale_dns_records_are_reported(records, remedies):
    found = check_records("db", set(records.split()), NODES)
    assert [each.remedy for each in found if each.level is not Level.FINE] == remedies


@pytest.mark.parametrize(
    ("records", "nodes"),
    [({"3.0.0.1", "3.0.0.2"}, NODES), ({"10.1.0.1", "10.1.0.2"}, {**NODES, "b": set()})],
    ids=["behind NAT", "a host is down"],
)
def test_dns_records_that_cannot_be_verified_are_only_a_warning(records, nodes):
    assert [each.level for each in check_records("db", records, nodes)] == [Level.WARNING]


def test_public_name_is_resolved_on_the_local_machine():
    settings = parse("PUBLISH=127.0.0.1,127.0.0.2\nPUBLIC_NAME=localhost", source="t", environ={})
    found = check_public_name(Provision(settings, topology(settings), "image"))
    assert [each.message for each in found if each.node] == [
        "localhost has no DNS record for node-1."
    ]
