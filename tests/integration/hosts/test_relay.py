"""Tests streaming data through the local machine to several hosts, over a real SSH server."""

from __future__ import annotations

import hashlib
import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pgha.commands.base import Command
from pgha.commands.docker import save
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.relay import Spool, StallTimeouts, relay
from pgha.hosts.ssh.connect import host_of
from pgha.messages.errors import CommandFailed, PghaError, Unreachable
from pgha.waiting import wait_until
from tests.extent import first_line
from tests.integration.hosts import loopback
from tests.integration.hosts.loopback import Loopback

GENEROUS_TIMEOUTS = StallTimeouts(20, 20)
MEGABYTES = 24


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Loopback]:
    server = loopback.start(tmp_path)
    yield server
    server.stop()


@pytest.fixture
def hosts(server: Loopback) -> Iterator[list[Host]]:
    """Yield three hosts, each with its own connection to the test's SSH server."""
    hosts: list[Host] = [host_of(server.machine()) for _ in range(3)]
    for number, host in enumerate(hosts):
        host.name = f"host-{number}"
    yield hosts
    for host in hosts:
        host.close()


class RelayRecorder:
    """Records the progress and completion callbacks of a relay."""

    def __init__(self) -> None:
        self.ended: dict[str, float | PghaError] = {}
        self.moved: list[tuple[str, int, int | None]] = []

    def on_end(self, host: Host, answer: float | PghaError) -> None:
        self.ended[host.name] = answer

    def on_move(self, name: str, sent: int, total: int | None) -> None:
        self.moved.append((name, sent, total))


def shell(script: str, stdin: str | None = None) -> Command:
    return Command(("sh", "-c", script), stdin)


def write_to(path: Path) -> Command:
    return shell(f"cat > {path}", "")


def digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def have_exited(processes: Path) -> bool:
    """Tell whether all the processes whose PIDs are listed in a file have exited."""
    return not any(Path("/proc", pid).exists() for pid in processes.read_text().split())


@first_line
def test_output_of_one_host_is_relayed_unchanged_to_all_targets(
    hosts: list[Host], tmp_path: Path
) -> None:
    data = tmp_path / "data"
    data.write_bytes(os.urandom(MEGABYTES << 20))
    source, *targets = hosts
    told = RelayRecorder()
    copies = {host: tmp_path / host.name for host in [*targets, LocalHost()]}
    relay(
        (source, Command(("cat", str(data)))),
        {host: write_to(path) for host, path in copies.items()},
        GENEROUS_TIMEOUTS,
        told.on_move,
        told.on_end,
    )
    assert {digest(path) for path in copies.values()} == {digest(data)}
    assert {name for name, answer in told.ended.items() if isinstance(answer, float)} == {
        "host-0",
        "host-1",
        "host-2",
        "localhost",
    }
    assert max(told.moved[-3:], key=lambda moved: moved[1])[1:] == (MEGABYTES << 20,) * 2


def test_local_file_is_relayed_unchanged_to_a_host(hosts: list[Host], tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.write_bytes(os.urandom(3_000_000))
    told = RelayRecorder()
    relay(
        data, {hosts[0]: write_to(tmp_path / "copy")}, GENEROUS_TIMEOUTS, told.on_move, told.on_end
    )
    assert digest(tmp_path / "copy") == digest(data)


def test_target_that_stops_reading_times_out_and_is_killed(
    hosts: list[Host], tmp_path: Path
) -> None:
    told, copy, pids = RelayRecorder(), tmp_path / "copy", tmp_path / "pids"
    begun = time.monotonic()
    relay(
        (hosts[0], shell(f"head -c {MEGABYTES}M /dev/zero")),
        {hosts[1]: shell(f"echo $$ > {pids}; sleep 600", ""), hosts[2]: write_to(copy)},
        StallTimeouts(5, 20),
        told.on_move,
        told.on_end,
    )
    late = told.ended["host-1"]
    assert isinstance(late, Unreachable)
    assert late.message == "host-1 timed out after 5 s without accepting data."
    assert isinstance(told.ended["host-2"], float)
    assert copy.stat().st_size == MEGABYTES << 20
    assert time.monotonic() - begun < 60
    wait_until(lambda: have_exited(pids), timeout_s=20, what="the sleeping target is gone")


def test_failed_target_reports_its_error_and_other_targets_complete(
    hosts: list[Host], tmp_path: Path
) -> None:
    told = RelayRecorder()
    relay(
        (hosts[0], shell(f"head -c {MEGABYTES}M /dev/zero")),
        {
            hosts[1]: shell("head -c 1000000 > /dev/null; echo no room >&2; exit 3", ""),
            hosts[2]: write_to(tmp_path / "copy"),
        },
        GENEROUS_TIMEOUTS,
        told.on_move,
        told.on_end,
    )
    failure = told.ended["host-1"]
    assert isinstance(failure, CommandFailed)
    assert (failure.status, failure.details) == (3, ("no room",))
    assert (tmp_path / "copy").stat().st_size == MEGABYTES << 20


@first_line
def test_no_target_completes_if_the_source_fails_at_its_end(
    hosts: list[Host], tmp_path: Path
) -> None:
    told, done = RelayRecorder(), tmp_path / "done"
    with pytest.raises(CommandFailed, match="host-0") as failure:
        relay(
            (hosts[0], shell("head -c 3000000 /dev/zero; echo torn >&2; exit 1")),
            {hosts[1]: shell(f"cat > /dev/null && touch {done}", "")},
            GENEROUS_TIMEOUTS,
            told.on_move,
            told.on_end,
        )
    assert failure.value.details == ("torn",)
    assert (told.ended, done.exists()) == ({}, False)


def test_failed_docker_save_is_not_relayed_as_a_complete_archive(
    hosts: list[Host], tmp_path: Path
) -> None:
    """A pipeline's exit code is that of its last program, and gzip succeeds on any input."""
    told, done = RelayRecorder(), tmp_path / "done"
    with pytest.raises(CommandFailed) as failure:
        relay(
            (LocalHost(), save("no/such-image:1")),
            {hosts[1]: shell(f"cat > /dev/null && touch {done}", "")},
            GENEROUS_TIMEOUTS,
            told.on_move,
            told.on_end,
        )
    assert failure.value.status < 0
    assert not done.exists()


def test_source_that_sends_nothing_times_out_and_is_killed(
    hosts: list[Host], tmp_path: Path
) -> None:
    told, pids = RelayRecorder(), tmp_path / "pids"
    with pytest.raises(Unreachable, match="host-0 timed out after 2 s without sending data"):
        relay(
            (hosts[0], shell(f"echo $$ > {pids}; sleep 600")),
            {hosts[1]: shell("cat", "")},
            StallTimeouts(2, 2),
            told.on_move,
            told.on_end,
        )
    wait_until(lambda: have_exited(pids), timeout_s=20, what="the sleeping source is gone")


def test_hanging_ssh_server_fails_the_transfer_after_one_stall_timeout(
    hosts: list[Host], server: Loopback, tmp_path: Path
) -> None:
    """The SSH server gets SIGSTOP during the transfer, so TCP still accepts some data."""
    told, hang = RelayRecorder(), threading.Event()

    def on_move(name: str, sent: int, total: int | None) -> None:
        if name == "host-1" and sent and not hang.is_set():
            hang.set()
            server.signal_sessions(signal.SIGSTOP)

    begun = time.monotonic()
    try:
        relay(
            (LocalHost(), shell("while :; do head -c 1M /dev/zero; sleep 0.02; done")),
            {hosts[1]: shell("cat > /dev/null", "")},
            StallTimeouts(3, 20),
            on_move,
            told.on_end,
        )
    finally:
        server.signal_sessions(signal.SIGCONT)
    failure = told.ended["host-1"]
    assert isinstance(failure, Unreachable)
    assert failure.message == "host-1 timed out after 3 s without accepting data."
    assert time.monotonic() - begun < 60


def test_interrupted_relay_leaves_no_remote_program_running(
    hosts: list[Host], tmp_path: Path
) -> None:
    told, pids = RelayRecorder(), tmp_path / "pids"

    def interrupt() -> None:
        wait_until(
            lambda: pids.exists() and len(pids.read_text().split()) == 2,
            timeout_s=30,
            what="both programs run",
        )
        main = threading.main_thread().ident
        assert main is not None
        signal.pthread_kill(main, signal.SIGINT)

    threading.Thread(target=interrupt, daemon=True).start()
    with pytest.raises(KeyboardInterrupt):
        relay(
            (hosts[0], shell(f"echo $$ >> {pids}; while :; do echo x; sleep 0.1; done")),
            {hosts[1]: shell(f"echo $$ >> {pids}; cat > /dev/null", "")},
            GENEROUS_TIMEOUTS,
            told.on_move,
            told.on_end,
        )
    wait_until(lambda: have_exited(pids), timeout_s=20, what="both programs are gone")


def test_spool_buffers_data_without_a_visible_file(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    spool = Spool()
    spool.add(b"abc")
    assert list(tmp_path.iterdir()) == []
    assert (spool.read(1), spool.total) == (b"bc", None)
    spool.complete()
    assert (spool.read(3), spool.total) == (b"", 3)
    spool.close()
