"""A slow host is not a lost host: real SSH servers that take their time at each part of a login."""

import contextlib
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from pgha.commands.base import Command
from pgha.hosts.logins import await_logins
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import TEST_SSH_CONFIG
from pgha.messages.errors import TimedOut
from pgha.waiting import longest_wait, wait_until
from tests.extent import first_line
from tests.integration.hosts import loopback
from tests.integration.real_cluster import ONE_NODE

TRUE = Command(("true",))
# The server reads this file instead of the machine's, and so runs a program before each session.
PAM = """auth required pam_permit.so
account required pam_permit.so
session required pam_exec.so type=open_session /bin/sh {script}
"""
MOUNT = 'mount --bind "$0" /etc/pam.d/sshd && exec "$@"'


@contextlib.contextmanager
def server_with_slow_sessions(folder, script):
    """Run a server that delays a login's first channel, as systemd's user manager does."""
    (folder / "session.sh").write_text(script)
    (folder / "pam").write_text(PAM.format(script=folder / "session.sh"))
    prefix = loopback.in_mount_namespace(MOUNT, folder / "pam")
    server = loopback.start(folder, "UsePAM yes", prefix=prefix)
    try:
        yield server
    finally:
        (folder / "open").touch()
        server.stop()


@pytest.fixture
def gated(tmp_path):
    """A server whose sessions begin only once the file `open` exists in its folder."""
    script = f"until [ -e {tmp_path}/open ]; do sleep 0.1; done"
    with server_with_slow_sessions(tmp_path, script) as server:
        yield server


@pytest.fixture(scope="module")
def cluster(shapes):
    with shapes.fresh(ONE_NODE) as made:
        yield made


@first_line
def test_a_login_continues_after_the_command_that_began_it_has_timed_out(gated):
    with contextlib.closing(host_of(gated.machine())) as host:
        with pytest.raises(TimedOut, match="waiting for box to accept the SSH connection"):
            host.run(TRUE, timeout_s=0.5)
        wait_until(lambda: host.is_logging_in, timeout_s=30, what="the server has responded")
        (gated.folder / "open").touch()
        host.connect()
        host.run(TRUE, timeout_s=30)
    assert (gated.folder / "sshd.log").read_text().count("Accepted publickey") == 1


@first_line
def test_a_command_waits_for_a_slow_host_but_not_for_a_silent_one(gated, tmp_path_factory):
    quick, silent = (loopback.start(tmp_path_factory.mktemp(name)) for name in ("quick", "silent"))
    hosts = [host_of(each.machine(connect_timeout_s=600)) for each in (quick, silent, gated)]
    silent.process.send_signal(signal.SIGSTOP)
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(1))
        for close in (quick.stop, silent.stop, *(host.close for host in hosts)):
            stack.callback(close)
        hosts[2].pool.attempt()
        wait_until(lambda: hosts[2].is_logging_in, timeout_s=30, what="the server has responded")
        waiting = pool.submit(await_logins, hosts)
        with pytest.raises(TimeoutError):
            waiting.result(3)
        assert wait_until(longest_wait, timeout_s=5, what="it says") == "the SSH connection to box"
        (gated.folder / "open").touch()
        waiting.result(60)
        assert [host.is_connected for host in hosts] == [True, False, True]


@first_line
def test_status_waits_for_a_first_session_that_is_slower_than_its_own_limit(cluster, tmp_path):
    with server_with_slow_sessions(tmp_path, "sleep 6") as server:
        done = cluster.inv("status", "--json", environ={TEST_SSH_CONFIG: str(server.config)})
    assert done.json["verdict"] == "healthy"


@pytest.mark.parametrize(
    "words", [pytest.param("apply --yes", marks=first_line), "status", "doctor", "history"]
)
def test_ssh_connect_timeout_is_the_only_limit_for_a_slow_connection(cluster, tmp_path, words):
    with server_with_slow_sessions(tmp_path, "") as server:
        hop = f"ssh -F {server.config} -o UserKnownHostsFile={server.known_hosts} -W %h:%p box"
        with server.config.open("a") as file:
            file.write(f"Host localhost\n ProxyCommand sh -c 'sleep 12; exec {hop}'\n")
        slow = {TEST_SSH_CONFIG: str(server.config), "SSH_CONNECT_TIMEOUT": "120"}
        done = cluster.inv(*words.split(), environ=slow)
    assert not re.search("timed out|unreachable", done.stdout + done.stderr, re.IGNORECASE)
