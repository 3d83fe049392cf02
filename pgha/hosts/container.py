"""Runs commands in a node's container, over SSH or with `docker exec` as a fallback."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, replace

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import ContainerInfo, parse_inspect
from pgha.hosts.container_keys import READ_KEYS, ContainerKeys, KeyCache, parse_keys
from pgha.hosts.host import (
    Channel,
    ConnectionPool,
    Host,
    Observer,
    Result,
    Session,
    SshConnection,
    abbreviate_command,
    raise_for_status,
    timeout_error,
)
from pgha.hosts.local import LocalHost
from pgha.hosts.local_agent import can_connect_directly, connect_local_agent
from pgha.messages.errors import Unreachable
from pgha.messages.program_output import error_lines
from pgha.protocol import paths
from pgha.time_scale import scaled
from pgha.waiting import Deadline, waiting_for

POSTGRES = "postgres"

# Connecting to the container's SSH server may take half of a command's timeout, but at most this
# long, or SSH_CONNECT_TIMEOUT on a host that is reached over SSH. It usually takes 0.03 s.
CONNECT_S = scaled(3.0)
# After the SSH server fails to respond, use `docker exec` for this long before retrying SSH.
_SSH_RETRY_S = 5.0
# The timeout inside `docker exec` starts about 0.05 s after pgha's own, so it is shortened by this
# much to expire first.
_EXEC_GRACE_S = 0.3
# The exit codes of coreutils' `timeout`: 124 if it terminated the command, 137 if it had to kill
# it.
_TIMED_OUT = (124, 137)


# The command that connects stdin and stdout to the agent's socket, inside the container.
_CONNECT_TO_AGENT = ("socat", "-", f"UNIX-CONNECT:{paths.PROBE_SOCKET}")
# The result of a `docker inspect` that may still be running, by container name.
PendingInspect = Future[Mapping[str, ContainerInfo]]


@dataclass(frozen=True)
class SshAccess:
    """The parameters of an SSH connection to a container.

    container: the container's name.
    user: the account to log in as.
    port: the port on the host's 127.0.0.1 at which the container's SSH server is published.
    keys: the client's private key and the container's host key.
    """

    container: str
    user: str
    port: int
    keys: ContainerKeys


Dial = Callable[[SshAccess, Deadline], SshConnection]


class Container:
    """Runs commands in one container, as `postgres` unless the command asks for `root`.

    Instances are thread-safe.

    image_id: the ID of the container's image at the last `docker inspect`; "" before the first.
    """

    def __init__(
        self, name: str, host: Host, dial: Dial, keys: KeyCache, observer: Observer
    ) -> None:
        self.name = name
        self._host = host
        self._connect_s = max(CONNECT_S, host.connect_timeout_s)
        self._dial = dial
        self._cache = keys
        self._observer = observer
        self._keys = keys.load()
        self._ssh_down_since: float | None = None
        self.image_id = ""
        self._pending_inspect: PendingInspect | None = None
        self._pools = {user: self._create_pool(user) for user in (POSTGRES, "root")}

    def run(self, command: Command, *, timeout_s: float, check: bool = True) -> Result:
        """Run a command and wait for it to finish, terminating it at the timeout.

        Raises Unreachable if the container is not running or the command timed out (it may still
        have taken effect). Raises CommandFailed on a non-zero exit code, unless `check` is false.
        """
        command = replace(command, user=command.user or POSTGRES)
        self._observer(self.name, command, None)
        with waiting_for(f"{self.name} to run `{abbreviate_command(command)}`"):
            result = self._execute(command, Deadline(timeout_s))
        self._observer(self.name, command, result)
        if check:
            raise_for_status(self.name, command, result)
        return result

    def session(self, words: tuple[str, ...], *, timeout_s: float | None = None) -> Session:
        """Start a program as `postgres` that answers requests line by line over one channel.

        Raises Unreachable if the SSH server does not respond. Only `run` can fall back to `docker
        exec`.
        """
        self._observer(self.name, Command(words, user=POSTGRES), None)
        return self._pools[POSTGRES].channel(Deadline(timeout_s or self._connect_s)).session(words)

    def agent(self, *, timeout_s: float | None = None) -> Session:
        """Open a session with the node's agent, for status probes.

        Raises Unreachable.
        """
        if isinstance(self._host, LocalHost) and can_connect_directly():
            near = connect_local_agent(
                self._inspect_running(Deadline(timeout_s or self._connect_s)), paths.PROBE_SOCKET
            )
            if near is not None:
                return near
        return self.session(_CONNECT_TO_AGENT, timeout_s=timeout_s)

    def use_pending_inspect(self, pending: PendingInspect | None) -> None:
        """Let the next connection reuse a `docker inspect` that is already running on this host.

        The connection then waits for that result instead of querying Docker again.
        """
        self._pending_inspect = pending

    @property
    def is_ssh_down(self) -> bool:
        """True if the SSH server did not respond to the last attempt, so `docker exec` is used."""
        return self._ssh_down_since is not None

    def close(self) -> None:
        """Close the SSH connections.

        They are reopened on the next use.
        """
        for kept in self._pools.values():
            kept.close()

    def _create_pool(self, user: str) -> ConnectionPool:
        return ConnectionPool(
            self.name, lambda deadline: self._connect(user, deadline), self._connect_s
        )

    def _execute(self, command: Command, deadline: Deadline) -> Result:
        channel = self._open_channel(command.user or POSTGRES, deadline)
        if channel is None:
            return self._run_with_docker_exec(command, deadline)
        return channel.run(command, deadline, None)

    def _open_channel(self, user: str, deadline: Deadline) -> Channel | None:
        """Open an SSH channel to the container, or return None if SSH is unavailable.

        No command has been run in that case.
        """
        silent = self._ssh_down_since
        if user not in self._pools or (silent and time.monotonic() - silent < _SSH_RETRY_S):
            return None
        try:
            channel = self._pools[user].channel(deadline.share(0.5, most_s=self._connect_s))
        except NotRunning:
            raise
        except Unreachable:
            self._ssh_down_since = time.monotonic()
            return None
        self._ssh_down_since = None
        return channel

    def _run_with_docker_exec(self, command: Command, deadline: Deadline) -> Result:
        """Run a command with `docker exec`.

        Killing the Docker client would leave the command running, so it is wrapped in `timeout`.
        """
        limit_s = max(0.1, deadline.left_s - _EXEC_GRACE_S)
        limited = replace(
            command, words=("timeout", "--kill-after=1", f"{limit_s:.1f}", *command.words)
        )
        begun = time.monotonic()
        result = self._host.answer(docker.exec_in(self.name, limited), deadline)
        if result.status in _TIMED_OUT and time.monotonic() - begun >= limit_s:
            raise timeout_error(self.name, command, deadline, result.stderr)
        if result.status != 0:
            # The Docker client's own failures also exit with 1, so check that the container is
            # running.
            self._inspect_running(deadline)
        return result

    def _connect(self, user: str, deadline: Deadline) -> SshConnection:
        """Connect with the cached keys; if that fails, retry with the container's current keys.

        The port is looked up every time. A connection is lost either because the container was
        restarted, which changes the port, or because it stopped, which the lookup detects at once.
        """
        port = self._fetch_ssh_port(deadline)
        known = self._keys
        keys = known or self._fetch_keys(deadline)
        try:
            return self._dial(SshAccess(self.name, user, port, keys), deadline)
        except Unreachable:
            now = self._fetch_keys(deadline) if known else keys
            if now == keys:
                raise
        return self._dial(SshAccess(self.name, user, port, now), deadline)

    def _inspect_running(self, deadline: Deadline) -> ContainerInfo:
        """Return the container's `docker inspect` data.

        Raises NotRunning if the container is missing, paused or stopped.
        """
        pending, self._pending_inspect = self._pending_inspect, None
        if pending is not None:
            with contextlib.suppress(TimeoutError):
                # That `docker inspect` is already running, so a new one would not be faster.
                known = pending.result(deadline.left_s).get(self.name)
                # A container that was reported as stopped may have been started since.
                if known is not None and known.running:
                    self.image_id = known.image_id
                    return known
        answer = self._host.answer(docker.inspect(self.name), deadline)
        info = parse_inspect(answer.stdout).get(self.name)
        self.image_id = info.image_id if info else ""
        if info is None:
            # `docker inspect` exits with 1 both for a missing container and if Docker is down.
            engine = self._host.answer(docker.version(), deadline)
            if engine.status != 0:
                raise Unreachable(
                    f"Docker is not responding on {self._host.name}.",
                    details=error_lines(engine.stderr),
                )
            raise NotRunning(f"There is no container {self.name} on {self._host.name}.")
        if not info.running:
            raise NotRunning(
                f"The container {self.name} on {self._host.name} "
                f"{'has' if info.state == 'exited' else 'is'} {info.state}."
            )
        return info

    def _fetch_ssh_port(self, deadline: Deadline) -> int:
        """Return the host port at which the container's SSH server is published."""
        port = self._inspect_running(deadline).ssh_port
        if port is None:
            raise Unreachable(f"Cannot reach container {self.name}: no SSH port is published.")
        return port

    def _fetch_keys(self, deadline: Deadline) -> ContainerKeys:
        """Read the container's SSH keys with `docker exec`, hiding the output from the observer."""
        command = docker.exec_in(self.name, READ_KEYS)
        self._observer(self._host.name, command, None)
        answer = self._host.answer(command, deadline)
        keys = parse_keys(answer.stdout) if answer.status == 0 else None
        if keys is None:
            raise Unreachable(f"Cannot log in to container {self.name}: it has no SSH keys yet.")
        self._keys = keys
        self._cache.store(keys)
        return keys


class NotRunning(Unreachable):
    """Docker reports the container as missing, paused or exited, so no command can run in it."""
