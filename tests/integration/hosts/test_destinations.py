"""MASTER_SSH and the other nodes' SSH destinations, against a real SSH server on loopback."""

from __future__ import annotations

import getpass
import subprocess
from contextlib import closing
from dataclasses import replace

import pytest

from pgha import Cluster
from pgha.cluster.connections import ClusterAccess
from pgha.commands.base import Command
from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh.attached import run_attached
from pgha.hosts.ssh.for_fabfiles import connection_to
from pgha.hosts.ssh.machines import machine_for_host, ssh_argv
from pgha.messages.errors import Unreachable
from pgha.settings import parse
from pgha.settings.destination import Destination
from tests.integration.hosts import accounts, loopback

ECHO = Command(("echo", "there"))


@pytest.fixture
def server(tmp_path):
    """An SSH server, and a client configuration with the right key but a wrong user and port."""
    server = loopback.start(tmp_path)
    (tmp_path / "config").write_text(
        f"Host alias\n HostName 127.0.0.1\nHost *\n User nobody\n IdentityFile {tmp_path}/our_key\n"
        f" Port {loopback.free_port()}\n HostName 127.0.0.1\n BatchMode yes\n"
    )
    yield server
    server.stop()


def ssh_destination(server, host="127.0.0.1"):
    return f"{getpass.getuser()}@{host}:{server.port}"


def environ(server):
    files = {
        "SSH_CONFIG": str(server.folder / "config"),
        "SSH_KNOWN_HOSTS": str(server.known_hosts),
    }
    return {**files, "SSH_CONNECT_TIMEOUT": "15"}


def access_by(server, text):
    return closing(
        ClusterAccess(parse(f"MODE=ha\n{text}", source="x.env", environ=environ(server)))
    )


def test_hosts_in_a_new_env_file_are_reachable_by_paramiko_fabric_and_ssh(server):
    Cluster.new(
        "prod", [ssh_destination(server), ssh_destination(server, "alias")], cwd=server.folder
    )
    settings = Cluster.load("prod", environ=environ(server), cwd=server.folder).settings
    with closing(ClusterAccess(settings)) as access:
        for name in ("node-0", "alias"):
            assert access.reach.host(name).run(ECHO, timeout_s=30).stdout == "there\n"
            advice = f"{access.reach.shell(name)} echo there"
            assert subprocess.check_output(advice, shell=True, input=b"") == b"there\n"
            machine = machine_for_host(settings, name)
            seven = Command(("sh", "-c", "exit 7"))
            assert run_attached(machine, seven, Credentials(), pytest.fail) == 7
            with connection_to(machine, Credentials()) as connection:
                assert connection.run("echo there", hide=True, in_stream=False).stdout == "there\n"


def test_an_attached_command_prints_nothing_of_the_shells_startup_file(accounts_server, capfd):
    way = Destination(loopback.ALIAS, user=accounts.NOISY)
    machine = replace(accounts_server.machine(), destination=way)
    plain = subprocess.check_output((*ssh_argv(machine), "true"), stdin=subprocess.DEVNULL)
    assert plain == b"Welcome back\n"
    assert run_attached(machine, ECHO, Credentials(), pytest.fail) == 0
    assert capfd.readouterr().out == "there\n"


def test_command_suggested_for_an_unknown_host_key_connects_to_that_host(server):
    known = server.known_hosts.read_text()
    server.known_hosts.write_text("")
    with (
        access_by(server, f"MASTER_SSH={ssh_destination(server)}") as access,
        pytest.raises(Unreachable) as no,
    ):
        access.reach.host("node-0").run(ECHO, timeout_s=30)
    server.known_hosts.write_text(known)
    subprocess.run(no.value.next, shell=True, check=True, stdin=subprocess.DEVNULL)


@pytest.mark.parametrize("line", ["STANDBY_2_SSH=", "LEAVING_SSH=old="])
def test_node_removed_from_the_env_file_is_still_reachable(server, line):
    with access_by(server, line + ssh_destination(server)) as access:
        old = replace(access.topology.nodes[1], name="old", host="old", address="10.0.0.14")
        with closing(access.with_nodes((old,))) as wide:
            assert wide.reach.host("old").run(ECHO, timeout_s=30).stdout == "there\n"
