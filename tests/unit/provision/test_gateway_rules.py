"""When ALLOW admits a host's own containers, which arrive from Docker's gateway."""

import hashlib
import subprocess

import pytest

from pgha.programs.sending import program
from pgha.protocol.gateway import TAG, admits_every_role, fill_in_gateway
from pgha.provision.allow import pooler_rules, postgres_rules
from tests.unit.builders import provision_of

GATEWAY = "172.18.0.1"


def rules(publish, allow):
    provision = provision_of(f"MODE=ha\nPUBLISH={publish}\nALLOW={allow}\n")
    node = provision.topology.nodes[0]
    both = (postgres_rules(provision, node, "host"), pooler_rules(provision, node))
    postgres, pooler = ([line for line in lines if line.endswith(TAG)] for lines in both)
    assert postgres == pooler
    return "".join(f"{line}\n" for line in postgres)


def test_allow_entry_that_covers_the_host_also_admits_its_docker_gateway():
    text = fill_in_gateway(
        rules("10.1.0.1,10.1.0.2,10.1.0.3", "10.1.0.0/24,shop@10.1.0.1,b@10.1.0.2"), GATEWAY
    )
    assert [line.split()[2:4] for line in text.splitlines()] == [
        ['"shop"', GATEWAY],
        ['"pgha_as_shop"', GATEWAY],
        ["all", GATEWAY],
    ]
    assert admits_every_role(text, GATEWAY)
    assert not admits_every_role(text, "172.18.0.2")


@pytest.mark.parametrize(
    ("publish", "allow"),
    [
        ("10.1.0.1,10.1.0.2,10.1.0.3", "10.2.0.0/24"),
        ("203.0.113.1,203.0.113.2,203.0.113.3", "203.0.113.0/24"),
        ("0.0.0.0", "10.1.0.0/24,0.0.0.0/1"),
    ],
)
def test_gateway_is_not_admitted_for_other_networks_or_a_public_host_address(publish, allow):
    assert rules(publish, allow) == ""


def test_gateway_address_filled_in_on_the_node_is_not_reported_as_drift(tmp_path):
    written, file = rules("10.1.0.1,10.1.0.2,10.1.0.3", "10.1.0.0/24"), tmp_path / "hba.conf"
    file.write_text(fill_in_gateway(written, GATEWAY))
    digest = subprocess.check_output((*program("digests.sh"), file), text=True).split()[0]
    assert digest == hashlib.sha256(written.encode()).hexdigest()
    read = subprocess.check_output((*program("node_files.py"), "read", file, ""), text=True)
    assert GATEWAY not in read
