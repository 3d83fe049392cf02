"""The contract of `Host`, which the local host and the SSH host must both keep.

Code that was tested with one of them must work with the other, and with every kind of account.
"""

from __future__ import annotations

import contextlib
import hashlib
import inspect
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.commands.swarm import ARGUMENT_FROM_STDIN
from pgha.hosts.credentials import Credentials
from pgha.hosts.docker_rights import FORBIDDEN, SudoFallbackCommand
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.locking import lock_file_path, note_now
from pgha.hosts.ssh.connect import host_of
from pgha.messages.errors import CommandFailed, Locked, TimedOut, Unreachable
from pgha.protocol.topology import Rights
from pgha.settings.destination import Destination
from pgha.waiting import Deadline, IdleDeadline, wait_until
from tests.extent import first_line, in_soak
from tests.integration.hosts import accounts, loopback
from tests.integration.image import IMAGE, PREFIX

pytestmark = first_line

LOCAL, JUMP = "local", "through a jump host"
LIMIT_S = 60
BINARY = bytes(range(256))
INPUTS = {"empty": b"", "small": b'{"a": 1}\n' + BINARY, "large": os.urandom(1 << 20) * 12}
each_input = pytest.mark.parametrize("data", INPUTS.values(), ids=INPUTS.keys())


class Way:
    """A host, and commands that run on it with the rights that a Docker command gets."""

    def __init__(self, name, server):
        self.name, self.server = name, server
        self.needs_password = name in (
            accounts.SUDO_WITH_PASSWORD,
            accounts.DOCKER_ONLY_WITH_PASSWORD,
            JUMP,
        )
        self.password = Secret(accounts.SUDO_PASSWORD * self.needs_password)
        self.host = self.new_host(self.password)

    def new_host(self, password):
        if self.name == LOCAL:
            return LocalHost()
        if self.name == JUMP:
            key = (self.server.folder / "host_key.pub").read_text()
            with self.server.known_hosts.open("a") as file:
                file.write(f"[localhost]:{self.server.port} {key}")
            return host_of(self.server.machine("behind"), credentials=Credentials(sudo=password))
        way = Destination(loopback.ALIAS, user=self.name)
        machine = replace(self.server.machine(), destination=way)
        return host_of(machine, credentials=Credentials(sudo=password))

    def command(self, *words, stdin=None):
        if self.name == LOCAL:
            return Command(words, stdin)
        return SudoFallbackCommand(words, stdin, password=self.password)

    def run(self, script, stdin=None, timeout_s=LIMIT_S, **options):
        command = self.command("sh", "-c", script, stdin=stdin)
        return self.host.run(command, timeout_s=timeout_s, **options)

    def open(self, script, stdin=None):
        """Open a stream, which is closed at LIMIT_S so that a test fails instead of hanging."""
        stream = self.host.open(self.command("sh", "-c", script, stdin=stdin), timeout_s=LIMIT_S)
        self.closing.callback(stream.close)
        self.closing.callback((timer := threading.Timer(LIMIT_S, stream.close)).cancel)
        self.closing.callback(lambda: timer.is_alive() or pytest.fail("The stream hung."))
        timer.start()
        return stream


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A server of this file's own, because some tests kill its sessions."""
    started = accounts.start(tmp_path_factory.mktemp("sshd"))
    yield started
    started.stop()


@pytest.fixture(params=[LOCAL, *accounts.ACCOUNTS, *in_soak(JUMP)])
def way(request, server):
    made = Way(request.param, server)
    with contextlib.closing(made.host), contextlib.ExitStack() as made.closing:
        yield made


over_ssh = pytest.mark.parametrize("way", accounts.ACCOUNTS, indirect=True)


def digest_line(data):
    return f"{hashlib.sha256(data).hexdigest()}  -\n"


def read_all(stream):
    return b"".join(iter(stream.read, b""))


def is_running(pid):
    try:
        return "Z" not in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False


def assert_all_end(pids):
    assert pids
    wait_until(lambda: not any(map(is_running, pids)), timeout_s=20, what=f"{pids} have ended")


def test_this_file_uses_every_public_member_of_host():
    members = (name for name, _ in inspect.getmembers(Host) if name[0] != "_")
    text = Path(__file__).read_text()
    assert [name for name in members if f"host.{name}" not in text] == []


# Commands


def test_arguments_with_shell_characters_arrive_unchanged(way):
    words = ("it's", 'a "b"', "$HOME `id`", "new\nline", "ü*?", "")
    result = way.host.run(way.command("printf", "[%s]", *words), timeout_s=LIMIT_S)
    assert result.stdout == "".join(f"[{word}]" for word in words)


@pytest.mark.parametrize(
    "way",
    [
        LOCAL,
        *accounts.ACCOUNTS,
        accounts.DOCKER_ONLY_WITH_PASSWORD,
        accounts.DOCKER_ONLY_WITHOUT_PASSWORD,
    ],
    indirect=True,
)
def test_docker_gets_an_argument_from_standard_input(way):
    command = Command((*ARGUMENT_FROM_STDIN, "version", "--format"), b"{{.Server.Os}}\n")
    assert way.host.run(command, timeout_s=LIMIT_S).stdout == "linux\n"


@each_input
def test_a_command_gets_its_input_exactly_once(way, data):
    assert way.run("sha256sum", data).stdout == digest_line(data)


def test_a_command_without_input_reads_end_of_file(way):
    assert way.run("cat").stdout == ""


def test_a_command_may_ignore_its_input(way):
    assert way.run("exit 0", INPUTS["large"]).status == 0


def test_large_input_and_output_at_the_same_time_do_not_deadlock(way):
    data = b"a" * 6_000_000
    result = way.run("head -c 3000000 /dev/zero | tr '\\0' b >&2; cat", data)
    assert (result.stdout.encode() == data, len(result.stderr)) == (True, 3_000_000)


def test_output_that_is_not_utf_8_is_replaced(way):
    assert way.run("printf 'a\\377b'").stdout == "a\ufffdb"


def test_lines_of_both_outputs_reach_the_callback_while_the_command_runs(way):
    lines = []

    def on_line(line):
        lines.append(line)
        if len(lines) == 1:
            os.kill(int(line), signal.SIGKILL)

    way.run("sleep 600 & echo $!; wait 2>/dev/null; echo two >&2; printf half", on_line=on_line)
    assert lines[1:] == ["two", "half"]


def test_an_exit_code_raises_an_error_with_stderr_unless_it_is_not_checked(way):
    with pytest.raises(CommandFailed, match=way.host.name) as failure:
        way.run("echo on the way; echo no luck >&2; exit 42")
    assert (failure.value.status, failure.value.details) == (42, ("no luck",))
    assert way.run("exit 255", check=False).status == 255
    assert way.host.answer(way.command("false"), Deadline(LIMIT_S)).status == 1


def test_a_command_that_a_signal_kills_has_failed(way):
    with pytest.raises(CommandFailed):
        way.run("kill -KILL $$")


def test_a_missing_program_exits_with_127(way):
    missing = Command(("no-such-program", "x"))
    with pytest.raises(CommandFailed, match="failed: command not found") as failure:
        way.host.run(missing, timeout_s=LIMIT_S)
    assert (failure.value.status, "no-such-program" in failure.value.details[0]) == (127, True)
    assert way.host.stream(missing, Deadline(LIMIT_S)).end().status == 127


def test_a_child_that_keeps_the_output_open_does_not_block_the_caller(way):
    os.kill(int(way.run("sleep 600 & echo $!").stdout), signal.SIGKILL)


def test_the_observer_sees_each_command_and_no_secret(way):
    seen = []
    way.host.observer = lambda *call: seen.append(f"{call[0]} {call[1].shown} {call[2]}")
    with pytest.raises(CommandFailed) as failure:
        way.run("cat > /dev/null; exit 5", Secret("hunter2"))
    way.open("true").end()
    said = f"{seen} {failure.value} {failure.value.details}"
    assert (len(seen), "hunter2" in said, accounts.SUDO_PASSWORD in said) == (3, False, False)


# Timeouts and interruptions

STUBBORN = "trap '' TERM HUP PIPE; sleep 600 & echo $$ $!; wait"


def test_a_timeout_kills_the_command_with_its_children(way):
    lines, limit_s = [], loopback.command_start_timeout_s(way.host)
    with pytest.raises(TimedOut, match=f"` timed out after {limit_s:g} s") as late:
        way.run(f"echo said >&2; {STUBBORN}", timeout_s=limit_s, on_line=lines.append)
    assert late.value.details == ("said",)
    lines.remove("said")
    assert_all_end(lines[0].split())


def test_another_thread_can_end_a_command_that_has_an_idle_deadline(way):
    over, pids = threading.Event(), []

    def on_line(line):
        pids.extend(line.split())
        over.set()

    with pytest.raises(TimedOut, match="was interrupted"):
        way.run(STUBBORN, timeout_s=IdleDeadline(LIMIT_S, LIMIT_S, over), on_line=on_line)
    assert_all_end(pids)


def test_ctrl_c_kills_the_command_with_its_children(way):
    pids = []

    def on_line(line):
        pids.extend(line.split())
        signal.raise_signal(signal.SIGINT)

    with pytest.raises(KeyboardInterrupt):
        way.run(STUBBORN, on_line=on_line)
    assert_all_end(pids)


# Streams


@each_input
def test_a_stream_carries_what_is_written_in_both_directions_and_nothing_else(way, data):
    stream = way.open("cat", stdin="The command's own input is not sent.")
    with ThreadPoolExecutor(1) as pool:
        echo = pool.submit(read_all, stream)
        stream.write(data)
        stream.eof()
        stream.eof()
        assert digest_line(echo.result()) == digest_line(data)
    assert stream.end().status == 0


def test_a_stream_delivers_each_reply_before_the_next_request(way):
    stream = way.open('while read -r line; do echo "<$line>"; done', stdin="")
    for word in (b"one", b"two"):
        stream.write(word + b"\n")
        assert stream.read() == b"<" + word + b">\n"


@pytest.mark.parametrize("stdin", [None, ""], ids=["without input", "with open input"])
def test_a_streams_output_ends_when_its_program_exits(way, stdin):
    stream = way.open("printf '\\000\\377'; echo why >&2; exit 3", stdin)
    assert read_all(stream) == b"\x00\xff"
    result = stream.end()
    assert (result.status, result.stderr) == (3, "why\n")


def test_a_streamed_program_without_input_reads_end_of_file(way):
    assert read_all(way.open("cat; echo done")) == b"done\n"


def test_the_end_of_a_stream_has_the_output_that_was_not_read(way):
    stream = way.open("sha256sum", stdin="")
    stream.write(BINARY)
    assert stream.end().stdout == digest_line(BINARY)


def test_much_stderr_does_not_block_a_stream(way):
    stream = way.open("head -c 9000000 /dev/zero | tr '\\0' e >&2; echo out")
    assert read_all(stream) == b"out\n"
    stream = way.open("head -c 9000000 /dev/zero | tr '\\0' e >&2; sha256sum", stdin="")
    stream.write(INPUTS["large"])
    assert stream.end().stdout == digest_line(INPUTS["large"])


def test_writing_to_a_program_that_has_failed_raises_its_error(way):
    stream = way.open("echo no room >&2; exit 9", stdin="")
    with pytest.raises(CommandFailed) as failure:  # noqa: PT012
        for _ in range(10):
            stream.write(INPUTS["large"])
    assert (failure.value.status, failure.value.details) == (9, ("no room",))


def test_closing_a_stream_kills_its_program_and_wakes_its_reader(way):
    stream = way.open(STUBBORN, stdin="")
    pids = stream.read().decode().split()
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(stream.read)
        stream.close()
        assert reading.result(LIMIT_S) == b""
    assert_all_end(pids)


def test_closing_a_stream_at_once_kills_its_program(way):
    seconds = f"600.{time.time_ns()}"
    way.open(f"exec sleep {seconds}").close()

    def has_it(file):
        with contextlib.suppress(OSError):
            return seconds.encode() in file.read_bytes()

    way.run("true")  # By now, a program that was not killed has started.
    assert_all_end([0, *(f.parent.name for f in Path("/proc").glob("*/cmdline") if has_it(f))])


# Connections


def test_a_closed_host_connects_again(way):
    way.host.connect()
    assert (way.host.is_connected, way.host.is_logging_in) == (True, False)
    assert (way.host.connect_timeout_s > 0) == (way.name != LOCAL)
    way.host.close()
    assert way.run("echo again").stdout == "again\n"


@over_ssh
def test_a_lost_connection_fails_the_command_and_the_next_one_reconnects(way):
    def cut(_):
        way.server.signal_sessions(signal.SIGKILL)

    with pytest.raises(Unreachable, match=r"lost while .* may or may not have completed"):
        way.run("echo begun; exec sleep 10", on_line=cut)
    assert way.run("echo again").stdout == "again\n"


@over_ssh
def test_a_lost_connection_never_looks_like_the_successful_end_of_a_stream(way):
    stream = way.open("echo begun; exec cat", stdin="")
    assert stream.read() == b"begun\n"
    way.server.signal_sessions(signal.SIGKILL)
    assert read_all(stream) == b""
    with pytest.raises(Unreachable, match="was lost"):
        stream.end()
    with pytest.raises(Unreachable, match="was lost"):
        stream.write(b"more")


# The lock, and Docker


def test_the_lock_excludes_others_and_has_a_note_while_it_is_held(way):
    name, other = f"{PREFIX}-contract-{way.name}", way.new_host(way.password)
    way.closing.callback(Path(lock_file_path(name)).unlink)
    way.closing.callback(other.close)
    with way.host.lock(name, note_now("failover by anna")):
        assert not way.host.lock_lost
        assert "failover by anna" in way.host.lock_note(name, LIMIT_S)
        with pytest.raises(Locked, match="by anna"), other.lock(name, note_now("me")):
            pass
    assert way.host.lock_note(name, LIMIT_S) == ""
    with other.lock(name, note_now("me")):
        pass


def test_a_helper_container_gets_the_streamed_input_exactly_once(way):
    command = docker.run_helper(IMAGE, ("cat",), labels={}, stdin=INPUTS["small"])
    with contextlib.closing(way.host.open(command, timeout_s=LIMIT_S)) as stream:
        stream.write(command.stdin_bytes)
        stream.eof()
        assert read_all(stream) == INPUTS["small"]


def test_a_host_knows_whether_its_account_needs_sudo(way):
    direct = {LOCAL: Rights.ROOT, "root": Rights.ROOT, accounts.IN_DOCKER_GROUP: Rights.DOCKER}
    assert way.host.rights(LIMIT_S) is direct.get(way.name, Rights.NONE)


@pytest.mark.parametrize("way", [accounts.SUDO_WITH_PASSWORD], indirect=True)
@pytest.mark.parametrize(("password", "said"), [("", "needs a"), ("wrong", "rejected the")])
def test_docker_is_refused_without_the_right_sudo_password(way, password, said):
    with contextlib.closing(way.new_host(Secret(password))) as host:
        result = host.run(docker.version(), timeout_s=LIMIT_S, check=False)
    assert (result.status, f"sudo {said} password" in result.stderr) == (FORBIDDEN, True)
