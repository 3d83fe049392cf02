"""Host lookup and login against a real SSH server on loopback: docker-machine, `ssh -G`, agents."""

from __future__ import annotations

import getpass
import json
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pgha import Cluster
from pgha.commands.base import Command, Secret
from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh import machines
from pgha.hosts.ssh.authentication import files_needing_passphrase
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import Machine
from pgha.hosts.ssh.openssh import Hop
from pgha.messages.errors import Unreachable
from pgha.settings.load import parse
from pgha.waiting import Deadline, wait_until
from tests.extent import first_line
from tests.integration.hosts import loopback
from tests.integration.hosts.fake_agent import (
    FakeKey,
    SignBehavior,
    fake_agent,
    hardware_key,
    key_from_file,
)
from tests.integration.hosts.loopback import Loopback


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Loopback]:
    server = loopback.start(tmp_path)
    yield server
    server.stop()


def can_connect(machine: Machine, credentials: Credentials | None = None) -> bool:
    host = host_of(machine, credentials=credentials)
    try:
        return host.run(Command(("echo", "there")), timeout_s=30).stdout == "there\n"
    finally:
        host.close()


def connection_error(machine: Machine, credentials: Credentials | None = None) -> Unreachable:
    with pytest.raises(Unreachable) as failure:
        can_connect(machine, credentials)
    return failure.value


def machine_with_config(server: Loopback, text: str) -> Machine:
    """Return a machine `db` with its own SSH configuration, which begins with `text`."""
    common = (
        f"Host *\n HostName 127.0.0.1\n Port {server.port}\n User {getpass.getuser()}\n"
        f" IdentityFile {server.folder}/our_key\n"
    )
    (server.folder / "own config").write_text(text + common)
    return replace(server.machine("db"), ssh_config=server.folder / "own config")


# docker-machine's store


def machine_from_store(server: Loopback, **driver: object) -> Machine:
    """Return the server as a docker-machine entry that the SSH configuration contradicts."""
    folder = server.folder / "store" / "machines" / "node-0"
    folder.mkdir(parents=True)
    facts = {
        "IPAddress": "127.0.0.1",
        "SSHPort": server.port,
        "SSHUser": getpass.getuser(),
        "SSHKeyPath": str(server.folder / "our_key"),
        "MachineName": "node-0",
        "StorePath": str(server.folder / "store"),
    }
    whole = {"ConfigVersion": 3, "DriverName": "generic", "Driver": {**facts, **driver}}
    (folder / "config.json").write_text(json.dumps(whole))
    (server.folder / "config").write_text("Host node-0\n Port 1\n User nobody\n")
    return replace(server.machine("node-0"), store=server.folder / "store")


@first_line
def test_docker_machine_host_is_reached_as_its_config_json_says(server: Loopback) -> None:
    assert can_connect(machine_from_store(server))


def test_key_is_found_in_a_docker_machine_store_copied_from_another_user(server: Loopback) -> None:
    machine = machine_from_store(server, SSHKeyPath="/home/somebody-else/machines/node-0/id")
    (server.folder / "our_key").rename(server.folder / "store/machines/node-0/id")
    assert can_connect(machine)


def test_host_unknown_to_docker_machine_is_looked_up_in_the_ssh_config(server: Loopback) -> None:
    machine = server.machine()
    assert can_connect(replace(machine, store=server.folder / "store"))


def test_broken_docker_machine_config_is_reported_with_its_path(server: Loopback) -> None:
    machine = machine_from_store(server)
    file = server.folder / "store/machines/node-0/config.json"
    file.write_text("{")
    error = connection_error(machine)
    assert error.message.startswith(f"{file} cannot be used: it is not valid JSON")
    file.unlink()
    file.mkdir()
    assert connection_error(machine).message == f"{file} cannot be read: Is a directory."


def test_unknown_host_key_of_a_docker_machine_suggests_a_working_command(server: Loopback) -> None:
    machine = machine_from_store(server)
    known = server.known_hosts.read_text()
    server.known_hosts.write_text("")
    error = connection_error(machine)
    assert f"([127.0.0.1]:{server.port}) is not in {server.known_hosts}" in error.message
    server.known_hosts.write_text(known)
    subprocess.run(error.next, shell=True, check=True, stdin=subprocess.DEVNULL)


# How OpenSSH resolves a host name


@first_line
def test_ssh_config_match_exec_and_include_are_honored(server: Loopback) -> None:
    included = server.folder / "included"
    included.write_text(f'Match exec "test %n = db"\n Port {server.port}\n')
    machine = machine_with_config(server, f"Include {included}\nHost *\n Port 1\n")
    assert can_connect(machine)
    included.write_text(f'Match exec "test %n = other"\n Port {server.port}\n')
    assert "Connection refused" in connection_error(machine).message


def test_hanging_match_exec_in_the_ssh_config_times_out(server: Loopback) -> None:
    machine = machine_with_config(server, 'Match exec "sleep 60"\n Port 1\n')
    begun = time.monotonic()
    error = connection_error(replace(machine, connect_timeout_s=3))
    assert time.monotonic() - begun < 40.0
    assert error.message == "ssh timed out after 3 s reading your ssh_config for db."


def test_missing_ssh_config_file_is_reported_with_its_path(server: Loopback) -> None:
    missing = server.folder / "missing"
    assert str(missing) in connection_error(replace(server.machine(), ssh_config=missing)).message


@first_line
@pytest.mark.parametrize("with_ssh", [True, False])
def test_host_is_reached_through_a_chain_of_jump_hosts(
    server: Loopback, with_ssh: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not with_ssh:
        monkeypatch.setattr(machines.shutil, "which", lambda program: None)  # type: ignore[attr-defined]
    user = getpass.getuser()
    jumps = f"{user}@first:{server.port},box"
    machine = machine_with_config(server, f"Host db\n ProxyJump {jumps}\nHost box\n User {user}\n")
    assert can_connect(machine)
    assert can_connect(server.machine())


def test_failed_login_at_a_jump_host_names_the_jump_host(server: Loopback) -> None:
    machine = machine_with_config(server, "Host db\n ProxyJump box\nHost box\n User nobody\n")
    error = connection_error(machine)
    assert (
        error.message == "SSH key authentication to db failed for user nobody "
        f"at jump host [127.0.0.1]:{server.port}."
    )


def test_host_is_reached_through_a_proxy_command(server: Loopback) -> None:
    way = f"ssh -F {server.folder}/config -o UserKnownHostsFile={server.known_hosts} -W %h:%p box"
    assert can_connect(machine_with_config(server, f"Host db\n ProxyCommand {way}\n"))


def test_proxy_command_that_exits_fails_without_waiting_for_a_timeout(server: Loopback) -> None:
    error = connection_error(machine_with_config(server, "Host db\n ProxyCommand false\n"))
    # Had pgha waited for the dead proxy command, the error would be a timeout.
    assert "The SSH handshake with db failed" in error.message
    # The same failure occurs if OpenSSH blocks the address after earlier failed logins.
    assert "After failed logins, OpenSSH refuses connections from the same address" in error.message


def test_host_key_is_looked_up_under_host_key_alias(server: Loopback) -> None:
    machine = machine_with_config(server, "Host db\n HostKeyAlias the-db\n")
    assert f"(the-db) is not in {server.known_hosts}" in connection_error(machine).message
    key = (server.folder / "host_key.pub").read_text()
    server.known_hosts.write_text(f"the-db {key}")
    assert can_connect(machine)


def test_known_hosts_entries_may_use_wildcards_and_hashed_names(server: Loopback) -> None:
    names, key = server.known_hosts.read_text().split(" ", 1)
    authority = f"@cert-authority *.example.org {key}"
    server.known_hosts.write_text(f"# ours\n\n{authority}[127.0.0.*]:{server.port} {key}")
    assert can_connect(server.machine())
    server.known_hosts.write_text(f"{names} {key}")
    hashing = ("ssh-keygen", "-q", "-H", "-f", str(server.known_hosts))
    subprocess.run(hashing, check=True, capture_output=True)
    assert server.known_hosts.read_text().startswith("|1|")
    assert can_connect(server.machine())


def test_any_of_several_known_host_keys_is_accepted(server: Loopback) -> None:
    names, key = server.known_hosts.read_text().split(" ", 1)
    others = [loopback.keygen(server.folder / f"other_{number}") for number in range(2)]
    # The server has no key of this other known type, so it presents the key that it has.
    other_kind = "ecdsa-sha2-nistp256 AAAA"
    lines = [other_kind, others[0], key.strip(), others[1]]
    server.known_hosts.write_text("".join(f"{names} {line}\n" for line in lines))
    assert can_connect(server.machine())
    server.known_hosts.write_text(f"{names} {other_kind}\n")
    assert f"is not in {server.known_hosts}" in connection_error(server.machine()).message


def test_changed_host_key_of_a_jump_host_is_reported_with_its_alias(server: Loopback) -> None:
    other = loopback.keygen(server.folder / "other_key")
    text = "Host db\n ProxyJump box\nHost box\n HostKeyAlias the-box\n"
    server.known_hosts.write_text(f"the-box {other}\n{server.known_hosts.read_text()}")
    error = connection_error(machine_with_config(server, text))
    message = f"The host key of db (the-box) does not match the one in {server.known_hosts}."
    assert error.message == message
    assert error.next == f"ssh-keygen -l -F 'the-box' -f {server.known_hosts}"


def test_a_revoked_key_is_not_accepted(server: Loopback) -> None:
    known = server.known_hosts.read_text()
    server.known_hosts.write_text(f"{known}@revoked * {known.split(' ', 1)[1]}")
    assert f"is not in {server.known_hosts}" in connection_error(server.machine()).message


def test_user_known_hosts_file_from_the_ssh_config_is_used(server: Loopback) -> None:
    server.known_hosts.rename(server.folder / "other file")
    text = f'Host db\n UserKnownHostsFile "{server.folder}/other file"\n'
    assert can_connect(replace(machine_with_config(server, text), known_hosts=None))


# Keys


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[Path]:
    """Start an SSH agent that is separate from SSH_AUTH_SOCK's, and yield its socket."""
    path = tmp_path / "agent.sock"
    with subprocess.Popen(("ssh-agent", "-D", "-a", str(path)), stdout=subprocess.DEVNULL) as run:
        wait_until(path.exists, timeout_s=20, what="the agent listens", pause_s=0.02)
        yield path
        run.terminate()


def add_to_agent(agent: Path, *keys: Path) -> None:
    environ = {"SSH_AUTH_SOCK": str(agent)}
    words = ("/usr/bin/ssh-add", "-q", *map(str, keys))
    subprocess.run(words, env=environ, check=True, capture_output=True)


@first_line
def test_ssh_agent_key_is_selected_by_its_public_key_file(server: Loopback, agent: Path) -> None:
    ours = server.folder / "our_key"
    # More wrong keys than the server allows authentication attempts.
    others = [server.folder / f"other_{number}" for number in range(8)]
    for other in others:
        loopback.keygen(other)
    add_to_agent(agent, *others, ours)
    ours.unlink()
    machine = machine_with_config(server, f"Host *\n IdentityAgent {agent}\n IdentitiesOnly yes\n")
    assert can_connect(machine)


def test_ssh_agent_key_is_used_if_the_identity_file_is_missing(
    server: Loopback, agent: Path
) -> None:
    ours = server.folder / "our_key"
    add_to_agent(agent, ours)
    ours.unlink()
    ours.with_suffix(".pub").unlink()
    assert can_connect(machine_with_config(server, f"Host *\n IdentityAgent {agent}\n"))
    assert (
        str(ours)
        in connection_error(machine_with_config(server, "Host *\n IdentityAgent none\n")).message
    )


def machine_with_agent(server: Loopback, agent: Path, *, connect_timeout_s: float) -> Machine:
    """Return a machine whose configuration tries this SSH agent's keys first."""
    machine = machine_with_config(server, f"Host *\n IdentityAgent {agent}\n")
    return replace(machine, connect_timeout_s=connect_timeout_s)


def another_accepted_key(server: Loopback, name: str, does: SignBehavior) -> FakeKey:
    """Return another key for the fake agent, and authorize it on the server."""
    public = loopback.keygen(server.folder / name)
    with (server.folder / "authorized_keys").open("a") as accepted:
        accepted.write(f"{public}\n")
    return key_from_file(server.folder / name, does)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr("pgha.hosts.ssh.agent_keys.APPROVAL_S", 1.0)


@pytest.mark.parametrize("does", [SignBehavior.ASK, SignBehavior.REFUSE])
def test_status_waits_for_ssh_agent_approval_and_asks_only_once(server, tmp_path, does):
    with fake_agent(tmp_path / "agent", replace(agent_only_key(server), does=does)) as agent:
        machine = machine_with_agent(server, agent.path, connect_timeout_s=5.0)
        text = (
            f"MODE=ha\nCOMPOSE_PROJECT_NAME=pgha-approval\nMASTER_SSH={machine.name}\n"
            f"STANDBY_SSH=127.0.0.1:{loopback.free_port()}\nSSH_CONFIG='{machine.ssh_config}'\n"
            f"SSH_KNOWN_HOSTS='{machine.known_hosts}'\n"
        )
        with Cluster(parse(text, source="-", environ={})) as cluster:
            node = cluster.status().nodes[0]
    assert ("could not sign" in node.error) == (does is SignBehavior.REFUSE), node.error
    assert "timed out after" not in node.error.lower()
    assert agent.asked == ["our_key"]


def agent_only_key(server: Loopback) -> FakeKey:
    """Return the key that the server accepts, and delete its files so that only an agent has it."""
    file = server.folder / "our_key"
    ours = key_from_file(file, SignBehavior.SIGN)
    file.unlink()
    file.with_suffix(".pub").unlink()
    return ours


@pytest.mark.usefixtures("impatient")
def test_next_key_is_tried_if_the_ssh_agent_refuses_or_delays_signing(
    server: Loopback, tmp_path: Path
) -> None:
    """The next key is tried if the SSH agent refuses or delays signing."""
    keys = [
        another_accepted_key(server, "shy", SignBehavior.REFUSE),
        another_accepted_key(server, "slow", SignBehavior.WAIT),
    ]
    with fake_agent(tmp_path / "agent", *keys, agent_only_key(server)) as agent:
        assert can_connect(machine_with_agent(server, agent.path, connect_timeout_s=8.0))
    assert agent.asked == ["shy", "slow", "our_key"]


@pytest.mark.usefixtures("impatient")
def test_key_file_is_still_tried_after_the_ssh_agent_times_out(
    server: Loopback, tmp_path: Path
) -> None:
    """A key file is still tried after the SSH agent times out."""
    with fake_agent(
        tmp_path / "agent", another_accepted_key(server, "slow", SignBehavior.WAIT)
    ) as agent:
        assert can_connect(machine_with_agent(server, agent.path, connect_timeout_s=8.0))
    assert agent.asked == ["slow"]


@pytest.mark.usefixtures("impatient")
def test_login_error_lists_the_keys_that_the_ssh_agent_did_not_sign_with(
    server: Loopback, tmp_path: Path
) -> None:
    """The login error lists the keys that the SSH agent did not sign with."""
    loopback.keygen(server.folder / "our_key")
    keys = [
        another_accepted_key(server, "shy", SignBehavior.REFUSE),
        another_accepted_key(server, "slow", SignBehavior.WAIT),
    ]
    with fake_agent(tmp_path / "agent", *keys) as agent:
        error = connection_error(machine_with_agent(server, agent.path, connect_timeout_s=8.0))
    assert "SSH key authentication to" in error.message
    shy, slow = error.details
    assert shy == "The SSH agent could not sign with shy."
    assert slow.startswith("Timed out after ")
    assert "waiting for the SSH agent to sign with slow." in slow


def test_hardware_token_is_not_used_if_another_key_works(server: Loopback, tmp_path: Path) -> None:
    token = hardware_key("token", SignBehavior.WAIT)
    with fake_agent(tmp_path / "agent", token, agent_only_key(server)) as agent:
        assert can_connect(machine_with_agent(server, agent.path, connect_timeout_s=8.0))
    assert agent.asked == ["our_key"]


def test_login_error_says_that_the_key_needs_a_passphrase(server: Loopback) -> None:
    ours = server.folder / "our_key"
    words = ("ssh-keygen", "-q", "-p", "-P", "", "-N", "a passphrase", "-f", str(ours))
    subprocess.run(words, check=True)
    error = connection_error(machine_with_config(server, "Host *\n IdentityAgent none\n"))
    assert "SSH key authentication to" in error.message
    assert (
        f"{ours} has a passphrase and is not in the SSH agent. Add it with ssh-add."
        in error.details
    )


@pytest.mark.parametrize("form", [(), ("-m", "PEM")])
def test_encrypted_key_works_only_with_its_passphrase(
    server: Loopback, form: tuple[str, ...]
) -> None:
    ours = server.folder / "our_key"
    words = ("ssh-keygen", "-q", "-p", *form, "-P", "", "-N", "a passphrase", "-f", str(ours))
    subprocess.run(words, check=True)
    machine = machine_with_config(server, "Host *\n IdentityAgent none\n")
    known = Credentials(by_file={ours: Secret("a passphrase")})
    assert can_connect(machine, known)
    assert can_connect(machine, Credentials(passphrase=Secret("a passphrase")))
    error = connection_error(machine, Credentials(passphrase=Secret("another one")))
    assert f"Incorrect passphrase for {ours}." in error.details


def test_passphrase_is_ignored_for_an_unencrypted_key(server: Loopback) -> None:
    machine = machine_with_config(server, "Host *\n IdentityAgent none\n")
    assert can_connect(machine, Credentials(passphrase=Secret("a passphrase")))


def hop(server: Loopback, text: str) -> Hop:
    return machines.resolve_route(machine_with_config(server, text), Deadline(5.0)).hops[0]


def test_passphrase_is_requested_only_for_an_encrypted_key_not_in_the_agent(
    server: Loopback, agent: Path
) -> None:
    ours, limit = server.folder / "our_key", Deadline(5.0)
    without, within = (f"Host *\n IdentityAgent {each}\n" for each in ("none", agent))
    assert files_needing_passphrase(hop(server, without), limit) == ()
    add_to_agent(agent, ours)
    words = ("ssh-keygen", "-q", "-p", "-P", "", "-N", "a passphrase", "-f", str(ours))
    subprocess.run(words, check=True)
    assert files_needing_passphrase(hop(server, within), limit) == ()
    assert files_needing_passphrase(hop(server, without), limit) == (ours,)
