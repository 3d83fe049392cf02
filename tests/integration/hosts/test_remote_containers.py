"""Running commands in a container over its SSH server, with `docker exec` as the fallback."""

from __future__ import annotations

import os
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from socket import IPPROTO_TCP, TCP_NODELAY

import pytest

from pgha.cluster.connections import build_reach
from pgha.commands.base import Command, Secret
from pgha.hosts import container as containers
from pgha.hosts.container import Container, NotRunning
from pgha.hosts.host import Host
from pgha.hosts.local import LocalHost
from pgha.hosts.remote import SshHost
from pgha.hosts.ssh.connect import create_container_handle, host_of
from pgha.messages.errors import CommandFailed, Unreachable
from pgha.settings.load import parse
from pgha.settings.topology import topology
from pgha.waiting import Deadline, at_once, wait_until
from tests.extent import first_line, in_soak
from tests.integration.hosts import loopback
from tests.integration.hosts.loopback import Loopback
from tests.integration.image import IMAGE, PREFIX

# Sets up what `init` would: the operator's key pair, the host key and authorized_keys.
SET_UP = """
mkdir -p /run/sshd /root/.ssh /etc/ssh/pgha /var/lib/postgresql/.ssh
[ -f /root/.ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
key=/etc/ssh/pgha/ssh_host_ed25519_key
[ -f $key ] || ssh-keygen -q -t ed25519 -N '' -f $key
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
cp /root/.ssh/id_ed25519.pub /var/lib/postgresql/.ssh/authorized_keys
chown -R postgres: /var/lib/postgresql/.ssh; chmod 700 /root/.ssh /var/lib/postgresql/.ssh
usermod -p '*' postgres
/usr/sbin/sshd -o HostKey=$key -o UsePAM=no -o UseDNS=no -o MaxSessions=50 -o MaxStartups=50
echo ready > /ready; trap 'exit 0' TERM; while :; do sleep 1 & wait $!; done
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loopback]:
    server = loopback.start(tmp_path_factory.mktemp("sshd"))
    yield server
    server.stop()


@pytest.fixture(params=["local", "ssh"])
def host(request: pytest.FixtureRequest, server: Loopback) -> Iterator[Host]:
    """The Docker host: this machine, reached either directly or over SSH."""
    host: Host = LocalHost() if request.param == "local" else host_of(server.machine())
    yield host
    host.close()


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give each test its own key cache."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache" / "pgha"


def docker(*words: str) -> str:
    return subprocess.run(("docker", *words), check=True, capture_output=True, text=True).stdout


def start_container() -> str:
    name = f"{PREFIX}-{uuid.uuid4().hex[:8]}"
    docker(
        *("run", "-d", "--name", name, "-p", "127.0.0.1::22", "--entrypoint", "sh"),
        *(IMAGE, "-c", SET_UP),
    )
    await_ready(name)
    return name


def await_ready(name: str) -> None:
    def ready() -> bool:
        look = ("docker", "exec", name, "test", "-e", "/ready")
        return subprocess.run(look, capture_output=True, check=False).returncode == 0

    wait_until(ready, timeout_s=20, what=f"{name} is set up")


@pytest.fixture(scope="module")
def shared_name() -> Iterator[str]:
    name = start_container()
    yield name
    subprocess.run(("docker", "rm", "-f", name), capture_output=True, check=False)


@pytest.fixture
def own_name() -> Iterator[str]:
    """The name of a container that the test may break."""
    name = start_container()
    yield name
    subprocess.run(("docker", "rm", "-f", name), capture_output=True, check=False)


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the SSH connection timeout, since sshd may be slow on a busy machine."""
    monkeypatch.setattr(containers, "CONNECT_S", 15.0)


@pytest.fixture
def container(shared_name: str, host: Host, patient: None) -> Iterator[Container]:
    container = create_container_handle(host, shared_name)
    yield container
    container.close()


@pytest.fixture
def own(own_name: str, host: Host) -> Iterator[Container]:
    container = create_container_handle(host, own_name)
    yield container
    container.close()


# Each of these tests needs a container of its own. A host that is reached over SSH takes the same
# steps as the local one, and also forwards a port.
over_ssh = pytest.mark.parametrize("host", ["ssh", *in_soak("local")], indirect=True)


def shell(script: str, *, user: str | None = None) -> Command:
    return Command(("sh", "-c", script), user=user)


@first_line
def test_commands_run_as_postgres_over_ssh_unless_they_name_root(container: Container) -> None:
    script = shell('echo "$(id -un) ${SSH_CONNECTION:+ssh}"')
    assert container.run(script, timeout_s=30).stdout == "postgres ssh\n"
    script = shell('echo "$(id -un) ${SSH_CONNECTION:+ssh}"', user="root")
    assert container.run(script, timeout_s=30).stdout == "root ssh\n"
    assert not container.is_ssh_down


@first_line
def test_arguments_and_secret_stdin_reach_the_container_unchanged(container: Container) -> None:
    words = ("it's", "$HOME `id`", "new\nline", "")
    shown = container.run(Command(("printf", "[%s]", *words)), timeout_s=30).stdout
    assert shown == "".join(f"[{word}]" for word in words)
    told = container.run(Command(("cat",), stdin=Secret("hunter2")), timeout_s=30)
    assert told.stdout == "hunter2"


def test_ssh_connection_has_tcp_nodelay(container: Container, host: Host) -> None:
    """Paramiko leaves Nagle's algorithm on, which would delay each command by 40 ms."""
    container.run(Command(("true",)), timeout_s=30)
    kept = host.pool if isinstance(host, SshHost) else container._pools["postgres"]
    channel = kept.channel(Deadline(30.0))
    socket = channel._channel.get_transport().sock  # type: ignore[attr-defined]
    assert socket.getsockopt(IPPROTO_TCP, TCP_NODELAY)
    channel.close()


def test_failed_command_reports_the_container_and_its_stderr(container: Container) -> None:
    with pytest.raises(CommandFailed, match=container.name) as failure:
        container.run(shell("echo no luck >&2; exit 3"), timeout_s=30)
    assert (failure.value.status, failure.value.details) == (3, ("no luck",))


def test_a_command_that_outlives_its_deadline_is_ended_in_the_container(
    container: Container,
) -> None:
    # connect first, so that the timeout is not spent on that
    container.run(Command(("true",)), timeout_s=30)
    with pytest.raises(Unreachable, match="` timed out after 2 s"):
        container.run(shell("sleep 531; true"), timeout_s=2)
    gone = shell("! pgrep -f '[s]leep 531'")
    wait_until(
        lambda: container.run(gone, timeout_s=30, check=False).status == 0,
        timeout_s=20,
        what="the process is gone",
    )


def test_ssh_keys_are_cached_privately_and_reused_by_the_next_command(
    container: Container, host: Host, cache: Path
) -> None:
    container.run(Command(("true",)), timeout_s=30)
    (file,) = cache.iterdir()
    assert (cache.stat().st_mode & 0o777, file.stat().st_mode & 0o777) == (0o700, 0o600)
    seen: list[str] = []
    again = create_container_handle(
        host, container.name, lambda place, command, _: seen.append(command.shown)
    )
    again.run(Command(("true",)), timeout_s=30)
    again.close()
    assert not [line for line in seen if "id_ed25519" in line]


def test_key_cache_with_loose_permissions_is_replaced(
    container: Container, host: Host, cache: Path
) -> None:
    container.run(Command(("true",)), timeout_s=30)
    (file,) = cache.iterdir()
    file.chmod(0o644)
    again = create_container_handle(host, container.name)
    assert again.run(Command(("true",)), timeout_s=30).status == 0
    again.close()
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.usefixtures("patient")
def test_restarted_container_is_reached_at_its_new_ssh_port(own: Container, own_name: str) -> None:
    own.run(Command(("true",)), timeout_s=30)
    docker("exec", own_name, "rm", "/ready")
    docker("restart", "-t", "5", own_name)
    await_ready(own_name)
    assert own.run(shell("echo ${SSH_CONNECTION:+ssh}"), timeout_s=30).stdout == "ssh\n"


@pytest.mark.usefixtures("patient")
@over_ssh
def test_changed_container_keys_are_reread_and_then_trusted(own: Container, own_name: str) -> None:
    """If a container's SSH keys change, they are read again and then trusted."""
    own.run(Command(("true",)), timeout_s=30)
    own.close()
    docker("exec", own_name, "sh", "-c", "rm /ready /root/.ssh/* /etc/ssh/pgha/*")
    docker("restart", "-t", "5", own_name)
    await_ready(own_name)
    assert own.run(shell("echo ${SSH_CONNECTION:+ssh}"), timeout_s=30).stdout == "ssh\n"


@pytest.mark.parametrize("fault", ["KILL", "STOP"])
@over_ssh
def test_command_falls_back_to_docker_exec_if_sshd_does_not_respond(
    own: Container, own_name: str, fault: str
) -> None:
    own.run(Command(("true",)), timeout_s=30)
    docker("exec", own_name, "sh", "-c", f"pkill -{fault} -f '[s]shd'")
    script = 'echo "$(id -un) ${SSH_CONNECTION:+ssh}"; cat; exit 7'
    command = Command(("sh", "-c", script), stdin="fed")
    result = own.run(command, timeout_s=30, check=False)
    assert (result.status, result.stdout) == (7, "postgres \nfed")
    assert own.is_ssh_down
    with pytest.raises(Unreachable, match="` timed out after"):
        own.run(shell("sleep 532; true"), timeout_s=2)
    # The container's timeout starts only when Docker runs the command, so on a busy machine it
    # expires after pgha's.
    pgrep = ("docker", "exec", own_name, "pgrep", "-f", "sleep 532")
    wait_until(
        lambda: subprocess.run(pgrep, check=False).returncode == 1,
        timeout_s=30,
        what="what was not done in time has ended",
    )


@pytest.mark.parametrize(
    ("fault", "sentence"),
    [
        (("kill",), "has exited"),
        (("pause",), "is paused"),
        (("rm", "-f"), "There is no container"),
    ],
)
@over_ssh
def test_exited_paused_or_removed_container_is_reported_within_the_timeout(
    own: Container, own_name: str, fault: tuple[str, ...], sentence: str
) -> None:
    """The SSH attempt uses only part of the timeout, so Docker can still be asked for the cause."""
    own.run(Command(("true",)), timeout_s=30)
    docker(*fault, own_name)
    try:
        with pytest.raises(NotRunning, match=sentence):
            own.run(Command(("true",)), timeout_s=30)
    finally:
        if fault == ("pause",):
            docker("unpause", own_name)


@first_line
def test_session_exchanges_one_line_per_request(container: Container) -> None:
    script = 'echo hello from rc >&2; while read -r line; do echo "<$line>"; done'
    session = container.session(("sh", "-c", script), timeout_s=30)
    assert session.ask("one", timeout_s=30) == "<one>"
    assert session.ask('{"zwei": "ü"}', timeout_s=30) == '<{"zwei": "ü"}>'
    session.close()


def test_session_that_exits_or_hangs_raises_unreachable(container: Container) -> None:
    session = container.session(("sh", "-c", "echo broken >&2; exit 1"), timeout_s=30)
    with pytest.raises(Unreachable, match="exited") as ended:
        session.ask("x", timeout_s=30)
    assert ended.value.details == ("broken",)
    session = container.session(("sleep", "533"), timeout_s=30)
    with pytest.raises(Unreachable, match=r"` timed out after 0\.5 s"):
        session.ask("x", timeout_s=0.5)
    missing = container.session(("no-such-program",), timeout_s=30)
    with pytest.raises(Unreachable) as gone:
        missing.ask("x", timeout_s=30)
    assert "no-such-program" in gone.value.details[0]


def test_many_threads_share_one_connection(container: Container) -> None:
    def echo(number: int) -> str:
        return container.run(Command(("echo", str(number))), timeout_s=30).stdout

    answers = at_once({number: partial(echo, number) for number in range(20)}, timeout_s=30)
    assert answers == {number: f"{number}\n" for number in range(20)}


def test_container_on_a_stalled_host_is_unreachable_within_the_timeout(
    shared_name: str, tmp_path: Path
) -> None:
    server = loopback.start(tmp_path)
    host = host_of(server.machine())
    container = create_container_handle(host, shared_name)
    host.run(Command(("true",)), timeout_s=30)
    server.signal_sessions(signal.SIGSTOP)
    os.kill(server.process.pid, signal.SIGSTOP)
    begun = time.monotonic()
    with pytest.raises(Unreachable):
        container.run(Command(("true",)), timeout_s=2)
    assert time.monotonic() - begun < 30.0
    server.stop()
    container.close()
    host.close()


def test_single_mode_has_one_host_for_all_nodes() -> None:
    settings = parse("WITNESS_NODE=node-2\n", source="test", environ={})
    with build_reach(settings, topology(settings)) as reach:
        assert len(reach.hosts()) == 1
        assert reach.host("node-0") is reach.host("node-2")
        assert reach.container("node-1").name == "postgres-cluster-node-1"


def test_in_ha_mode_each_host_is_found_in_the_ssh_configuration(server: Loopback) -> None:
    text = (
        "MODE=ha\nMASTER_NODE=box\nSTANDBY_NODE=no-such-host\n"
        f"SSH_CONFIG={server.folder}/config\nSSH_KNOWN_HOSTS={server.known_hosts}\n"
    )
    settings = parse(text, source="test", environ={})
    with build_reach(settings, topology(settings)) as reach:
        assert [host.name for host in reach.hosts()] == ["box", "no-such-host"]
        assert reach.host("box").run(Command(("echo", "x")), timeout_s=30).stdout == "x\n"
        with pytest.raises(NotRunning, match="There is no container postgres-cluster-box on box"):
            reach.container("box").run(Command(("true",)), timeout_s=30)
