"""The hba files generated from ALLOW, evaluated as the servers do: the first match wins."""

from __future__ import annotations

import shlex
from ipaddress import IPv4Address, IPv4Network

import pytest

from pgha.protocol.lobby_addresses import source_address_for
from pgha.provision.allow import entries_from_hba, omits_second_login
from pgha.provision.derived import derived_files
from pgha.settings.allow import read_allow
from tests.unit.builders import provision_of

PUBLISHED = "PUBLISH=127.0.0.1\nPOOLER_PORT=6432"
HBA_FILES = ("clients_hba.conf", "pool_hba.conf", "hba.conf")
NESTED = "64.0.0.0/2,shop@10.0.0.0/8,ann@10.9.0.0/16,10.9.1.0/24,postgres@10.9.1.7"


def files_of(text):
    made = provision_of(text)
    node = made.topology.nodes[0]
    found = derived_files(made, node, {node.host: 2**32})
    return {file.path.rpartition("/")[2]: file.content.reveal() for file in found}


def is_admitted(rules, role, address):
    """Tell whether the hba rules admit a role from an address over TLS."""
    for words in (shlex.split(line, comments=True) for line in rules.splitlines()):
        if words[:1] in (["host"], ["hostssl"]) and words[1] == "all" and words[2] in ("all", role):
            place = "/".join(words[3:-1]).replace("all", "0.0.0.0/0")
            if address in IPv4Network(place):
                return words[-1] != "reject"
    return False


@pytest.mark.parametrize(
    ("allow", "address", "roles"),
    [
        ("0.0.0.0/0", "192.0.2.1", "shop ann"),
        ("0.0.0.0/0", "10.0.0.1", "shop ann"),
        ("0.0.0.0/0", "10.0.1.1", "shop ann"),
        ("192.0.2.1", "10.0.1.2", "shop ann postgres"),
        ("192.0.2.1", "10.0.1.1", ""),
        (NESTED, "192.0.2.1", ""),
        (NESTED, "100.0.0.1", "shop ann"),
        (NESTED, "10.8.0.1", "shop"),
        (NESTED, "10.9.0.1", "shop ann"),
        (NESTED, "10.9.1.7", "shop ann postgres"),
    ],
)
def test_allow_applies_equally_to_postgresql_pgpool_pgbouncer_and_queued_clients(
    allow, address, roles
):
    files, client = files_of(f"{PUBLISHED}\nALLOW={allow}"), IPv4Address(address)
    pgpool = files["pool_hba.conf"]
    handed_on = source_address_for(pgpool, client)
    assert source_address_for(pgpool, handed_on) == handed_on
    for rules, source in (*((files[way], client) for way in HBA_FILES), (pgpool, handed_on)):
        tried = ("shop", "ann", "postgres", "replication")
        # Other files (pg_hba.conf, users.txt) reject replication here.
        inside = address == "10.0.1.2"
        assert [r for r in tried[: 4 - inside] if is_admitted(rules, r, source)] == roles.split()
        assert entries_from_hba(rules) == read_allow(allow)


def test_pgbouncer_treats_a_backend_network_address_as_external():
    rules = files_of(f"{PUBLISHED}\nALLOW=0.0.0.0/0")["hba.conf"]
    assert not is_admitted(rules, "postgres", IPv4Address("10.0.0.11"))


def test_allow_changes_no_hba_rule_without_published_ports():
    plain, allowing = (files_of(f"POOLER_PORT=6432\nALLOW={text}") for text in ("", "10.9.0.0/16"))
    assert [plain[way] for way in HBA_FILES] == [allowing[way] for way in HBA_FILES]


def test_queued_clients_are_forwarded_over_the_unix_socket_if_allow_is_empty():
    assert (
        source_address_for(files_of(PUBLISHED)["pool_hba.conf"], IPv4Address("127.0.0.1")) is None
    )


@pytest.mark.parametrize("address", ["192.0.2.1", "100.0.0.1", "10.8.0.1", "10.9.0.1", "10.9.1.7"])
def test_a_second_login_is_admitted_exactly_where_its_role_is(address):
    files, client = files_of(f"{PUBLISHED}\nALLOW={NESTED}"), IPv4Address(address)
    pgpool = files["pool_hba.conf"]
    handed_on = source_address_for(pgpool, client)
    for rules, source in (*((files[way], client) for way in HBA_FILES), (pgpool, handed_on)):
        for role in ("shop", "ann", "other"):
            assert is_admitted(rules, f"pgha_as_{role}", source) == is_admitted(rules, role, source)


def test_rules_of_an_earlier_release_are_recognized_by_the_missing_second_login():
    rules = files_of(f"{PUBLISHED}\nALLOW={NESTED}")["hba.conf"]
    earlier = "\n".join(line for line in rules.splitlines() if "pgha_as_" not in line)
    assert [omits_second_login(each, "shop") for each in (rules, earlier)] == [False, True]
    assert not omits_second_login(earlier, "other")
