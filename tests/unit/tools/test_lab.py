"""Tests the lab's names, networks, files and fault rules, without starting containers."""

from __future__ import annotations

import io
import json
import tarfile
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest
from paramiko import SSHConfig

from lab import engine, faults, files, packet_delay
from lab.archive import ArchiveFile, pack
from lab.cli import main
from lab.engine import ExistingLab, LabContainer
from lab.faults import DropRules
from lab.image import build_context
from lab.layout import (
    BACKEND,
    FRONTEND,
    MAX_HOSTS,
    Files,
    Layout,
    free_subnet,
    validate_name,
    validate_size,
)
from lab.up import find_obstacle
from pgha.hosts.ssh.docker_machine import MachineConfig
from pgha.hosts.ssh.docker_machine import parse_config as parse_machine
from pgha.messages.errors import Refused, Usage
from pgha.settings.load import Mode, parse
from pgha.settings.topology import topology

ROOT = Path("/home/me/pgha")
LAYOUT = Layout("lab", ROOT, IPv4Network("172.30.4.0/24"), 3)


# Names and addresses


@pytest.mark.parametrize("name", ["", "-lab", "Lab", "a_b", "a/b", "..", "x" * 41, "lab\n"])
def test_lab_name_that_is_invalid_for_containers_or_files_is_refused(name: str) -> None:
    with pytest.raises(Usage, match="no name for a lab"):
        validate_name(name)


@pytest.mark.parametrize("size", [-1, 0, 1, MAX_HOSTS + 1])
def test_lab_size_below_two_or_above_the_maximum_is_refused(size: int) -> None:
    with pytest.raises(Usage, match=f"not {size}"):
        validate_size(size)


def test_no_two_networks_of_a_lab_overlap() -> None:
    places = Layout("lab", ROOT, LAYOUT.subnet, MAX_HOSTS).places
    networks = [LAYOUT.subnet, BACKEND, FRONTEND]
    networks += [IPv4Network(place.bridge, strict=False) for place in places]
    networks += [place.pool for place in places]
    for n, one in enumerate(networks):
        assert not any(one.overlaps(other) for other in networks[n + 1 :]), one


def test_every_lab_host_and_the_registry_get_a_unique_address() -> None:
    places = Layout("lab", ROOT, LAYOUT.subnet, MAX_HOSTS).places
    addresses = [place.address for place in places] + [LAYOUT.registry_address]
    assert len(set(addresses)) == MAX_HOSTS + 1
    assert LAYOUT.subnet[1] not in addresses
    assert [place.container for place in places][:2] == ["lab-node-0", "lab-node-1"]


@pytest.mark.parametrize(
    ("taken", "free"),
    [
        ([], "172.30.0.0/24"),
        (["172.30.0.0/24", "172.30.1.128/25"], "172.30.2.0/24"),
        (["172.30.0.0/16"], "172.31.0.0/24"),
        (["172.16.0.0/12"], "192.168.128.0/24"),
    ],
)
def test_lab_chooses_an_unused_subnet(taken: list[str], free: str) -> None:
    assert free_subnet(map(IPv4Network, taken)) == IPv4Network(free)


def test_lab_is_refused_if_no_subnet_is_free() -> None:
    with pytest.raises(Refused, match="No network is free"):
        free_subnet([IPv4Network("0.0.0.0/0")])


# Files


@pytest.mark.parametrize(("size", "witness"), [(2, ""), (3, "node-2"), (MAX_HOSTS, "node-2")])
def test_the_env_file_is_valid_and_names_the_hosts(size: int, witness: str) -> None:
    layout = Layout("lab", Path("/home/me/it's mine"), LAYOUT.subnet, size)
    settings = parse(files.env_text(layout), source="lab.env", environ={})
    assert settings.mode is Mode.HA
    assert settings.witness_node == witness
    assert settings.machine_storage_path == "/home/me/it's mine/build/lab/lab/machine"
    assert (settings.docker_registry_host, settings.docker_registry_port) == ("172.30.4.5", 5000)
    nodes = topology(settings).nodes
    assert {node.host for node in nodes} == {place.name for place in layout.places}
    assert sum(node.carries_data for node in nodes) == size - bool(witness)


def test_lab_docker_machine_config_has_the_hosts_address_user_and_key() -> None:
    place = LAYOUT.places[1]
    text = files.machine_config(LAYOUT, place)
    stored = parse_machine(text, LAYOUT.files.config("node-1"))
    assert stored == MachineConfig("172.30.4.12", 22, "ops", LAYOUT.files.key)


def test_the_labs_ssh_configuration_applies_only_to_its_hosts() -> None:
    config = SSHConfig.from_text(files.ssh_config(LAYOUT))
    found = config.lookup("node-1")
    assert (found["hostname"], found["user"]) == ("172.30.4.12", "ops")
    assert found["identityfile"] == [str(LAYOUT.files.key)]
    assert config.lookup("db1") == {"hostname": "db1"}


def test_known_hosts_has_each_hosts_key_without_its_comment() -> None:
    keys = {f"node-{n}": f"ssh-ed25519 AAAA{n} somebody\n" for n in range(3)}
    lines = files.known_hosts(LAYOUT, keys).splitlines()
    assert lines[2] == "172.30.4.13 ssh-ed25519 AAAA2"
    assert len(lines) == 3


def test_docker_on_a_lab_host_trusts_the_lab_registry() -> None:
    place = LAYOUT.places[0]
    document = json.loads(files.daemon_json(LAYOUT, place, ()))
    assert document["insecure-registries"] == ["172.30.4.5:5000"]
    assert "dns" not in document
    assert json.loads(files.daemon_json(LAYOUT, place, ("192.0.2.1",)))["dns"] == ["192.0.2.1"]


def test_loopback_and_link_local_name_servers_are_omitted() -> None:
    text = "# x\nnameserver 127.0.0.53\nnameserver 192.0.2.53\nnameserver fe80::1%eth0\nsearch a\n"
    assert files.nameservers(text) == ("192.0.2.53",)


def test_tar_archive_keeps_modes_and_owners_and_is_reproducible() -> None:
    content = (ArchiveFile("a/b", b"text", 0o600, 1000), ArchiveFile("c", b""))
    assert pack(content) == pack(content)
    with tarfile.open(fileobj=io.BytesIO(pack(content))) as archive:
        first = archive.getmembers()[0]
    assert (first.name, first.mode, first.uid, first.gid) == ("a/b", 0o600, 1000, 1000)


def test_lab_dockerfile_starts_from_the_given_base_image() -> None:
    made = build_context("debian:13", {"Dockerfile": (b"RUN x\n", 0o644), "rootfs/a": (b"", 0o755)})
    assert made == (
        ArchiveFile("Dockerfile", b"FROM debian:13\nRUN x\n"),
        ArchiveFile("rootfs/a", b"", 0o755),
    )


# Existing labs


def lab_container(
    host: str, root: Path = ROOT, state: str = "running", *, linked: bool = True
) -> LabContainer:
    return LabContainer(host, f"lab-{host}", state, linked, str(root))


def test_lab_container_list_is_parsed_and_sorted_with_the_registry_last() -> None:
    line = '{"container":"lab-%s","state":"%s","networks":"%s","host":"%s","root":"/r"}'
    text = "\n".join(
        (
            line % ("registry", "running", "lab", "registry"),
            line % ("node-1", "paused", "", "node-1"),
            line % ("node-0", "running", "lab,other", "node-0"),
        )
    )
    found = engine.parse_containers(text, "lab")
    assert [each.host for each in found] == ["node-0", "node-1", "registry"]
    assert [each.linked for each in found] == [True, False, True]
    assert engine.parse_containers("", "lab") == ()


LAB_FILES = Files(ROOT, "lab")
THREE_HOSTS = ExistingLab(
    tuple(map(lab_container, ("node-0", "node-1", "node-2", "registry"))), LAYOUT.subnet
)


def test_existing_or_new_lab_has_no_obstacle() -> None:
    mark = files.MARK + " more"
    assert find_obstacle(THREE_HOSTS, LAB_FILES, 3, key=True, env=mark) is None
    assert find_obstacle(THREE_HOSTS, LAB_FILES, 4, key=True, env=None) is None
    assert find_obstacle(ExistingLab((), None), LAB_FILES, 3, key=False, env=None) is None


@pytest.mark.parametrize(
    ("size", "key", "env", "words"),
    [
        (3, True, "# Three hosts", "left alone"),
        (3, True, "", "left alone"),
        (2, True, None, "has 3 hosts, not 2"),
        (3, False, None, "is gone: nobody can sign on"),
    ],
)
def test_obstacle_to_a_lab_is_reported_with_a_remedy(
    size: int, key: bool, env: str | None, words: str
) -> None:
    refused = find_obstacle(THREE_HOSTS, LAB_FILES, size, key=key, env=env)
    assert refused is not None
    assert words in refused.message
    assert refused.next.startswith("bin/lab ")


@pytest.mark.parametrize(
    "broken",
    [lab_container("node-1", state="paused"), lab_container("node-1", linked=False)],
    ids=str,
)
def test_lab_with_an_active_fault_is_refused_until_healed(broken: LabContainer) -> None:
    refused = find_obstacle(ExistingLab((broken,), LAYOUT.subnet), LAB_FILES, 3, key=True, env=None)
    assert refused is not None
    assert refused.next == "bin/lab fault heal --name lab"


# Fault rules


def test_silence_fault_drops_both_ingress_and_egress_packets() -> None:
    script = faults.drop_all(IPv4Address("172.30.4.11")).stdin
    assert isinstance(script, str)
    assert "hook ingress" in script
    assert "hook egress" in script
    assert script.count("drop") == 2


def test_partition_fault_drops_packets_at_the_receiving_host() -> None:
    command = faults.drop_from(IPv4Address("172.30.4.11"), 1, IPv4Address("172.30.4.12"))
    assert command.words[-1] == "172.30.4.11"
    assert isinstance(command.stdin, str)
    assert "ip saddr 172.30.4.12 drop" in command.stdin
    assert "egress" not in command.stdin


def test_healing_removes_only_the_nftables_tables_of_the_lab() -> None:
    text = "table netdev lab_silent\ntable netdev theirs\ntable netdev lab_from_2\n"
    cuts = faults.parse_drop_rules(text)
    assert cuts == DropRules(True, (2,))
    assert (
        faults.describe_rules(cuts, ("node-0", "node-1", "node-2"))
        == "silent, hears nothing of node-2"
    )
    mend = faults.remove_rules(cuts)
    assert mend is not None
    assert mend.stdin == "delete table netdev lab_silent\ndelete table netdev lab_from_2\n"
    assert faults.remove_rules(faults.parse_drop_rules("table netdev theirs\n")) is None


def test_active_delay_and_its_pid_are_parsed_from_the_kernel_queue_table() -> None:
    kernels = "   40  12229     0 1     0     0     0     5354  1\n"
    assert packet_delay.parse_delay(kernels) == packet_delay.Delay(40, 12229)
    assert packet_delay.describe_delay(packet_delay.parse_delay(kernels)) == "40 ms away"
    assert packet_delay.parse_delay("") is None
    assert packet_delay.describe_delay(None) == ""


def test_ending_a_delay_deletes_the_same_rule_that_started_it() -> None:
    begun = packet_delay.add_queue_rule(LAYOUT.subnet, 40).words
    ended = packet_delay.remove_queue_rule(LAYOUT.subnet, 40).words
    assert [pair for pair in zip(begun, ended, strict=True) if len(set(pair)) > 1] == [("-A", "-D")]
    assert "--queue-bypass" in begun


@pytest.mark.parametrize("wrong", [-40, 0, packet_delay.MAX_DELAY_MS + 1])
def test_delay_outside_the_allowed_range_is_refused(wrong: int) -> None:
    with pytest.raises(Usage, match=f"not {wrong}"):
        packet_delay.validate_delay(wrong)


# Command-line arguments


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("explode",),
        ("fault", "kill"),
        ("fault", "cut", "node-0"),
        ("fault", "delay", "long"),
        ("up", "--hosts", "many"),
    ],
)
def test_invalid_lab_arguments_exit_with_2(
    words: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as left:
        main(words)
    assert left.value.code == 2
    assert "usage: bin/lab" in capsys.readouterr().err


@pytest.mark.parametrize("words", [("up", "--name", "No"), ("--name", "No", "fault", "kill", "a")])
def test_name_option_is_accepted_before_or_after_the_subcommand(
    words: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == 2
    assert "'No' is no name" in capsys.readouterr().err
