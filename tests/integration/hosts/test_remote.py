"""Tests the cluster's lock and failed connections, with a real SSH server on loopback."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.cluster.locks import lock_all
from pgha.commands.base import Command
from pgha.hosts import remote as ssh_host
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.locking import lock_holder_command, note_now
from pgha.hosts.remote import SshHost
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import Machine
from pgha.messages.errors import Failed, Locked, Refused, Unreachable
from pgha.waiting import Deadline, wait_until
from tests.extent import first_line, in_soak
from tests.integration.hosts import loopback
from tests.integration.hosts.loopback import Loopback


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loopback]:
    """An SSH server shared by the tests that do not change it."""
    server = loopback.start(tmp_path_factory.mktemp("sshd"))
    yield server
    server.stop()


@pytest.fixture
def own_server(tmp_path: Path) -> Iterator[Loopback]:
    """A private SSH server that the test may break."""
    server = loopback.start(tmp_path)
    yield server
    server.stop()


JUMP = "ssh through a jump host"
# A jump host only carries the connection, so it matters for flow control and for the session's end.
every_way = pytest.mark.parametrize("host", ["local", "ssh", JUMP], indirect=True)


@pytest.fixture(params=["local", "ssh", *in_soak(JUMP)])
def host(request: pytest.FixtureRequest, server: Loopback) -> Iterator[Host]:
    """A host, reached in each of the supported ways."""
    host: Host = LocalHost()
    if request.param != "local":
        jump = request.param != "ssh"
        if jump:
            key = (server.folder / "host_key.pub").read_text()
            known = f"[127.0.0.1]:{server.port} {key}[localhost]:{server.port} {key}"
            server.known_hosts.write_text(known)
        host = host_of(server.machine("behind" if jump else loopback.ALIAS))
    yield host
    host.close()


# The cluster's lock


@first_line
def test_locked_error_names_the_lock_holder_and_its_start_time(
    host: Host, server: Loopback
) -> None:
    others = (LocalHost(), host_of(server.machine()))
    with host.lock("test-two", note_now("failover by anna")):
        for other in others:
            with (
                pytest.raises(
                    Locked, match=r"test-two is locked by failover by anna, running since 20\d\d"
                ),
                other.lock("test-two", note_now("me")),
            ):
                pass
    for other in others:
        with other.lock("test-two", note_now("me")):
            pass
        other.close()


def test_one_machine_listed_twice_is_reported_as_such_and_not_as_locked(host: Host) -> None:
    with (
        pytest.raises(Refused, match="is the same machine as another host"),
        lock_all((host, host), "test-twice", "failover by anna"),
    ):
        pass


HOLDER = """
import sys, time
from pathlib import Path
from pgha.hosts.locking import note_now
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import Machine
name, local, config, known = sys.argv[1:]
host = host_of(Machine(name, local == "True", Path(config), Path(known), 5.0))
with host.lock("test-killed", note_now("a run that is killed")):
    print("held", flush=True)
    time.sleep(600)
"""


@every_way
def test_lock_is_released_when_its_holder_is_killed(host: Host, server: Loopback) -> None:
    local = isinstance(host, LocalHost)
    words = (host.name, str(local), str(server.folder / "config"), str(server.known_hosts))
    with subprocess.Popen((sys.executable, "-c", HOLDER, *words), stdout=subprocess.PIPE) as other:
        assert other.stdout
        assert other.stdout.readline() == b"held\n"
        with pytest.raises(Locked), host.lock("test-killed", note_now("me")):
            pass
        other.kill()

    def free() -> bool:
        try:
            with host.lock("test-killed", note_now("me")):
                return True
        except Locked:
            return False

    wait_until(free, timeout_s=20, what="the lock is free")


@first_line
def test_lock_holder_notices_the_loss_when_its_ssh_session_dies(own_server: Loopback) -> None:
    host = host_of(own_server.machine())
    with host.lock("test-lost", note_now("me")):
        assert not host.lock_lost
        own_server.signal_sessions(signal.SIGKILL)
        wait_until(lambda: host.lock_lost, timeout_s=20, what="the lock is known to be lost")
    assert not host.lock_lost
    host.close()


def test_lock_counts_as_lost_when_the_host_stops_responding(
    own_server: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Either side's kernel may still accept sent data, so only a reply proves the lock is held."""
    monkeypatch.setattr(ssh_host, "SILENCE_S", 6.0)
    monkeypatch.setattr(ssh_host, "HEARTBEAT_S", 0.2)
    host = host_of(own_server.machine())
    with host.lock("test-mute", note_now("me")):
        with pytest.raises(Failed):
            wait_until(lambda: host.lock_lost, timeout_s=7.0, what="it is lost while it answers")
        own_server.signal_sessions(signal.SIGSTOP)
        wait_until(lambda: host.lock_lost, timeout_s=20, what="the lock is known to be lost")
        own_server.signal_sessions(signal.SIGCONT)
    host.close()


def test_lock_is_released_when_the_holder_sends_no_heartbeats() -> None:
    """As in a network partition: the holder process is never notified that the client is gone."""
    words = lock_holder_command("test-silent", silence_s=3)
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdin
        assert holder.stdout
        holder.stdin.write(b"{}\n")
        holder.stdin.flush()
        assert holder.stdout.readline() == b"locked\n"
        for _ in range(4):
            with (
                pytest.raises(Locked, match="is locked by another operator"),
                LocalHost().lock("test-silent", note_now("me")),
            ):
                pass
            holder.stdin.write(b"here\n")
            holder.stdin.flush()
            assert holder.stdout.readline() == b"here\n"
            # The holder stays alive as long as each heartbeat line arrives within its timeout.
            with pytest.raises(subprocess.TimeoutExpired):
                holder.wait(1)
        assert holder.wait(30) == 0


def test_close_does_not_hang_if_a_paramiko_lock_is_never_released(
    own_server: Loopback,
) -> None:
    """A signal's exception while Paramiko is waiting leaves one of its locks taken.

    An `init` that received SIGTERM while sending a verb would then never exit.
    """
    import paramiko

    host = host_of(own_server.machine(loopback.ALIAS))
    assert isinstance(host, SshHost)
    channel = host.pool.channel(Deadline(30.0))
    session = channel.session(("cat",))
    assert session.ask("there", timeout_s=30.0) == "there"
    transport = channel._channel.get_transport()  # type: ignore[attr-defined]
    assert isinstance(transport, paramiko.Transport)
    with transport.clear_to_send._cond:  # type: ignore[attr-defined]
        begun = time.monotonic()
        session.close()
        host.close()
        assert time.monotonic() - begun < 30.0
    wait_until(lambda: not transport.is_alive(), timeout_s=20, what="the connection has ended")


# SSH connection failures


def connection_error(machine: Machine) -> Unreachable:
    """Return the error of a failed connection, which must come well before the timeout."""
    begun = time.monotonic()
    host = host_of(machine)
    with pytest.raises(Unreachable) as failure:
        host.run(Command(("true",)), timeout_s=60)
    assert time.monotonic() - begun < 40.0
    host.close()
    return failure.value


@first_line
def test_an_unknown_host_key_is_refused_with_its_fingerprint(own_server: Loopback) -> None:
    own_server.known_hosts.write_text("")
    error = connection_error(own_server.machine())
    assert f"not in {own_server.known_hosts}" in error.message
    assert "SHA256:" in error.details[0]
    known = f"-o UserKnownHostsFile={own_server.known_hosts}"
    assert error.next == f"ssh -F {own_server.folder}/config {known} box true"


def test_missing_known_hosts_file_is_treated_as_empty(own_server: Loopback) -> None:
    own_server.known_hosts.unlink()
    assert "not in" in connection_error(own_server.machine()).message


def test_changed_host_key_is_refused_and_the_known_hosts_file_is_named(
    own_server: Loopback,
) -> None:
    other = loopback.keygen(own_server.folder / "other_key")
    own_server.known_hosts.write_text(f"[127.0.0.1]:{own_server.port} {other}\n")
    error = connection_error(own_server.machine())
    assert f"does not match the one in {own_server.known_hosts}" in error.message
    assert "SHA256:" in error.details[0]
    assert subprocess.run(error.next, shell=True, check=True, capture_output=True).stdout


def test_rejected_ssh_key_is_reported_as_an_authentication_failure(own_server: Loopback) -> None:
    loopback.keygen(own_server.folder / "our_key")
    error = connection_error(own_server.machine())
    assert "SSH key authentication to box failed for user" in error.message


def test_missing_ssh_key_file_is_named_in_the_error(own_server: Loopback) -> None:
    (own_server.folder / "our_key").unlink()
    assert str(own_server.folder / "our_key") in connection_error(own_server.machine()).message


@pytest.mark.parametrize(
    ("file", "text"), [("config", "Host\n"), ("known_hosts", "box ssh-ed25519 =broken=\n")]
)
def test_malformed_ssh_config_or_known_hosts_file_is_named_in_the_error(
    own_server: Loopback, file: str, text: str
) -> None:
    (own_server.folder / file).write_text(text)
    assert f"{own_server.folder}/{file}" in connection_error(own_server.machine()).message


def test_closed_ssh_port_is_reported_as_connection_refused(own_server: Loopback) -> None:
    own_server.stop()
    assert "Connection refused" in connection_error(own_server.machine()).message


def test_unresolvable_host_name_is_reported_as_unreachable(server: Loopback) -> None:
    error = connection_error(server.machine("no-such-host.invalid"))
    assert "no-such-host.invalid is unreachable" in error.message


def test_server_that_accepts_tcp_but_stays_silent_is_reported_as_a_timeout(
    own_server: Loopback, capfd: pytest.CaptureFixture[str]
) -> None:
    own_server.stop()
    with socket.create_server(("127.0.0.1", own_server.port)):
        error = connection_error(own_server.machine(connect_timeout_s=3))
    assert error.message == "The connection to box timed out after 3 s."
    assert "raise SSH_CONNECT_TIMEOUT" in error.details[0]
    assert capfd.readouterr().err == ""


def test_non_ssh_server_gives_an_error_without_output_on_stderr(
    own_server: Loopback, capfd: pytest.CaptureFixture[str]
) -> None:
    own_server.stop()
    web = (sys.executable, "-m", "http.server", "-b", "127.0.0.1", str(own_server.port))
    with subprocess.Popen(web, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        wait_until(lambda: listens(own_server.port), timeout_s=30, what="it listens")
        assert "box" in connection_error(own_server.machine(connect_timeout_s=2)).message
        process.kill()
    assert capfd.readouterr().err == ""


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@first_line
def test_stalled_host_is_reported_as_unreachable_within_the_timeout(own_server: Loopback) -> None:
    host = host_of(own_server.machine(connect_timeout_s=30))
    host.run(Command(("true",)), timeout_s=30)
    own_server.signal_sessions(signal.SIGSTOP)
    os.kill(own_server.process.pid, signal.SIGSTOP)
    try:
        begun = time.monotonic()
        with pytest.raises(Unreachable):
            host.run(Command(("true",)), timeout_s=2)
        assert time.monotonic() - begun < 30.0
    finally:
        own_server.signal_sessions(signal.SIGCONT)
        os.kill(own_server.process.pid, signal.SIGCONT)
    assert host.run(Command(("echo", "awake")), timeout_s=30).stdout == "awake\n"
    host.close()
