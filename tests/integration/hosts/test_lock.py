"""The cluster lock on a host with other users.

Operators exclude one another regardless of their pgha version, and no other user can block them.
"""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pgha.cluster.locks import lock_all
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.locking import lock_file_path, note_now
from pgha.hosts.ssh.connect import host_of
from pgha.messages.errors import Locked
from pgha.programs.lock_clearing import SOCKET
from tests.extent import first_line
from tests.integration.hosts import loopback
from tests.integration.image import IMAGE

CLUSTER = f"test-strangers-{os.getpid()}"
FILE = Path(lock_file_path(CLUSTER))
NOBODY = 65534

# How pgha 0.1 takes the lock on a host, without writing its note.
HOLD = 'exec 9< "$1"; flock -n 9 || exit 7; echo locked; exec cat'


@pytest.fixture(params=["local", "ssh"])
def host(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Host]:
    if request.param == "local":
        yield LocalHost()
        return
    server = loopback.start(tmp_path)
    host = host_of(server.machine())
    yield host
    host.close()
    server.stop()


@pytest.fixture(autouse=True)
def cleared() -> Iterator[None]:
    yield
    for left in FILE.parent.glob(f"{FILE.name}*"):
        shutil.rmtree(left) if left.is_dir() and not left.is_symlink() else left.unlink()


@contextmanager
def holding(*groups: int) -> Iterator[None]:
    """Hold the lock as another user of the host, who is in these groups."""
    with subprocess.Popen(
        ("sh", "-c", HOLD, "hold", str(FILE)),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        user=NOBODY,
        group=NOBODY,
        extra_groups=groups,
    ) as process:
        assert process.stdin
        assert process.stdout
        assert process.stdout.readline() == b"locked\n"
        yield
        process.stdin.close()


def create_world_writable_lock_file() -> None:
    FILE.touch()
    FILE.chmod(0o666)


def old_version_is_locked_out() -> bool:
    """Tell whether pgha 0.1 would find the lock taken."""
    words = ("sh", "-c", HOLD, "hold", str(FILE))
    return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True).returncode == 7


def assert_takes_lock(host: Host) -> None:
    """Check that the current version gets the lock and thereby excludes version 0.1."""
    with lock_all((host,), CLUSTER, "me", IMAGE) as hosts:
        assert hosts == (host,)
        assert old_version_is_locked_out()
    assert not old_version_is_locked_out()
    assert stat.S_IMODE(FILE.lstat().st_mode) == 0o666


@first_line
def test_unauthorized_user_holding_the_lock_does_not_block_an_operator(host: Host) -> None:
    create_world_writable_lock_file()
    with holding():
        assert_takes_lock(host)


def test_unauthorized_user_with_a_copied_lock_note_does_not_block_an_operator(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours = note_now("me")
    monkeypatch.setattr("pgha.hosts.locking.note_now", lambda owner: ours)
    create_world_writable_lock_file()
    FILE.write_text(ours.to_json() + "\n")
    with holding():
        assert_takes_lock(host)


@pytest.mark.parametrize("thing", ["a pipe", "a link", "a directory", "a file of his"])
def test_pipe_link_or_directory_planted_at_the_lock_path_is_safely_replaced(
    host: Host, thing: str, tmp_path: Path
) -> None:
    precious = tmp_path / "precious"
    precious.write_text("whole")
    if thing == "a pipe":
        os.mkfifo(FILE)
    elif thing == "a link":
        FILE.symlink_to(precious)
    elif thing == "a directory":
        FILE.mkdir()
    else:
        create_world_writable_lock_file()
    os.chown(FILE, NOBODY, NOBODY, follow_symlinks=False)
    assert_takes_lock(host)
    assert precious.read_text() == "whole"


@first_line
def test_lock_held_by_another_user_in_the_docker_group_is_respected(host: Host) -> None:
    create_world_writable_lock_file()
    with (
        holding(os.stat(SOCKET).st_gid),
        pytest.raises(Locked),
        lock_all((host,), CLUSTER, "me", IMAGE),
    ):
        pass
    assert not old_version_is_locked_out()


def test_lock_is_respected_if_its_holder_cannot_be_checked(
    host: Host,
) -> None:
    create_world_writable_lock_file()
    with holding(), pytest.raises(Locked) as locked, lock_all((host,), CLUSTER, "me", "no/image"):
        pass
    assert "Could not check if an unauthorized user" in locked.value.details[0]
