"""Opens SSH connections to hosts and containers with Fabric.

Fabric opens the connections and goes through the jump hosts that `machines` has resolved. This
module adds what Fabric lacks: host key checking, a deadline for every step, and a cost per command
of 3 ms instead of 47 ms (see `_create_transport`). Fabric's runner is not used, because it adds 9
ms to each command and has no timeout for opening a channel.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import io
import logging
import socket
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from pgha.commands.base import Command
from pgha.hosts.container import Container, SshAccess
from pgha.hosts.container_keys import ContainerKeys, KeyCache, cache_directory
from pgha.hosts.credentials import Credentials
from pgha.hosts.docker_rights import with_rights_of
from pgha.hosts.host import (
    Channel,
    ConnectionFull,
    ConnectionLost,
    ConnectionStalled,
    Host,
    Observer,
    null_observer,
)
from pgha.hosts.local import LocalHost
from pgha.hosts.processes import GRACE_S
from pgha.hosts.remote import SshHost
from pgha.hosts.splice import shutdown_socket
from pgha.hosts.ssh.channels import SshChannel
from pgha.hosts.ssh.host_keys import (
    ConnectAttempt,
    UnknownHostKey,
    connection_error,
    host_key_policy,
    known_keys,
    prefer_known_key_types,
)
from pgha.hosts.ssh.known_hosts import KnownHostEntry
from pgha.hosts.ssh.machines import Machine, resolve_route
from pgha.hosts.ssh.proxy_command import start_proxy_command
from pgha.hosts.ssh.raw_channel import KillProcessGroup, close_with_timeout
from pgha.limits import APPROVAL_S, FIRST_SESSION_S
from pgha.messages.errors import Unreachable
from pgha.time_scale import scaled
from pgha.waiting import Deadline

if TYPE_CHECKING:
    import paramiko


# The interval of keepalives, which stop routers from dropping an idle connection.
_KEEPALIVE_S = 10
# A peer that acknowledges nothing for this long has lost power or its network. By default the
# kernel retransmits for 15 minutes (tcp(7), tcp_retries2). On an idle connection, the keepalives
# are the data that must be acknowledged.
_UNACKNOWLEDGED_MS = 20_000
# Timeout for killing a command that exceeded its deadline. A busy host may need seconds just to
# start the kill. The caller that abandoned the command does not wait this long (see
# `close_with_timeout`).
_KILL_S = scaled(30.0)
# Timeout for the server's shell to start a program, unless SSH_CONNECT_TIMEOUT is longer.
_START_S = scaled(10.0)
# Opening a channel is what detects a dead connection, so an unused one is kept only this long.
_SPARE_CHANNEL_S = 2.0

# pgha controls both ends of a connection to a container, so use the cheapest strong algorithms.
_KEX = ("curve25519-sha256@libssh.org", "ecdh-sha2-nistp256")
_CIPHERS = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr")
# Algorithms that Paramiko knows only by their names from before standardisation (RFC 8731). A
# server may offer only the new names.
_RENAMED = {"curve25519-sha256": "curve25519-sha256@libssh.org"}


def host_of(
    machine: Machine, observer: Observer = null_observer, credentials: Credentials | None = None
) -> LocalHost | SshHost:
    """Return the local or SSH Host for a machine.

    credentials: the key passphrases and the sudo password that the host may need.
    """
    if machine.local:
        return LocalHost(observer)
    given = credentials or Credentials()
    dialer = _HostDialer(machine, given)
    return SshHost(
        machine.name,
        dialer.dial,
        observer,
        given,
        machine.target.name,
        connect_timeout_s=machine.connect_timeout_s,
        has_responded=dialer.has_responded,
    )


def create_container_handle(host: Host, name: str, observer: Observer = null_observer) -> Container:
    """Return a handle for the named container on a host; the container need not exist."""
    keys = KeyCache(cache_directory(), host.name, name)
    return Container(
        name, host, lambda access, limit: _dial_container(host, access, limit), keys, observer
    )


# The code below uses Paramiko, which is imported only when connecting because the import takes 0.1
# s.


class _ParamikoConnection:
    """An open SSH connection, backed by Paramiko.

    dial: opens another connection to the same server.
    connect_timeout_s: SSH_CONNECT_TIMEOUT, which lengthens the limits that a slow host can exceed.
    """

    def __init__(
        self,
        name: str,
        connection: Any,
        dial: Callable[[Deadline], _ParamikoConnection],
        connect_timeout_s: float,
    ) -> None:
        self._name = name
        self._dial = dial
        self._connect_timeout_s = connect_timeout_s
        self._spare: list[tuple[Channel, Deadline]] = []
        self._client: paramiko.SSHClient = connection.client
        self._transport: paramiko.Transport = connection.transport
        self._transport.set_keepalive(_KEEPALIVE_S)

    def open_first_session(self) -> None:
        """Wait until the server has set up the login's session, which delays its first channel.

        The next command gets that channel, so this costs no round trip. Raises Unreachable.
        """
        try:
            first = self.channel(Deadline(max(FIRST_SESSION_S, self._connect_timeout_s)))
        except Unreachable:
            self.close()
            raise
        self._spare.append((first, Deadline(_SPARE_CHANNEL_S)))

    def channel(self, deadline: Deadline) -> Channel:
        while self._spare:
            spare, fresh = self._spare.pop()
            if not fresh.passed and self._transport.is_active():
                return spare
            close_with_timeout(spare.close)
        return self._open_session_channel(deadline, self._kill_process_group)

    def tunnel(self, port: int, deadline: Deadline) -> object:
        return self._open_raw_channel("direct-tcpip", deadline, dest_addr=("127.0.0.1", port))

    def close(self) -> None:
        def disconnect() -> None:
            _close_transport(self._transport)
            self._client.close()

        close_with_timeout(disconnect)

    def _open_session_channel(self, deadline: Deadline, kill: KillProcessGroup) -> Channel:
        opened = self._open_raw_channel("session", deadline)
        return SshChannel(
            self._name,
            opened,
            lambda line, limit: _start_command(self._name, opened, line, limit),
            kill,
            max(_START_S, self._connect_timeout_s),
        )

    def _open_raw_channel(
        self, kind: str, deadline: Deadline, dest_addr: tuple[str, int] | None = None
    ) -> paramiko.Channel:
        import paramiko

        source = ("", 0) if dest_addr else None
        try:
            return self._transport.open_channel(kind, dest_addr, source, timeout=deadline.left_s)
        except paramiko.ChannelException as refusal:
            # Either nothing listens on the forwarded port, or sshd's MaxSessions is exceeded.
            kind_of = Unreachable if dest_addr else ConnectionFull
            raise kind_of(f"{self._name} refused an SSH channel: {refusal.text}.") from None
        except paramiko.SSHException, EOFError, OSError:
            if self._transport.is_active():
                late = f"Timed out after {deadline} waiting for {self._name} to open a channel."
                raise ConnectionStalled(late) from None
            raise ConnectionLost(f"The connection to {self._name} was lost.") from None

    def _kill_process_group(self, pid: int, running: Command) -> None:
        """Send SIGTERM to a remote process group, and SIGKILL after GRACE_S, if reachable."""
        looks = " ".join("x" * round(GRACE_S / 0.1))
        line = (
            f"kill -TERM -{pid}; for _ in {looks}; do kill -0 -{pid} || exit 0; sleep 0.1; done;"
            f" kill -KILL -{pid}"
        )
        limit, command = Deadline(_KILL_S), with_rights_of(running, Command(("sh", "-c", line)))
        with contextlib.suppress(Unreachable):
            try:
                self._open_session_channel(limit, lambda *_: None).run(command, limit, None)
            except ConnectionFull:
                # The command to kill occupies the last session, so use another connection.
                limit = Deadline(_KILL_S)
                other = self._dial(limit)
                try:
                    other.channel(limit).run(command, limit, None)
                finally:
                    other.close()


def _start_command(name: str, channel: paramiko.Channel, line: str, deadline: Deadline) -> None:
    """Start a command line in the remote user's shell.

    Raises Unreachable.
    """
    import paramiko

    try:
        # Paramiko waits for the server's confirmation without a timeout.
        with _on_timeout(deadline, channel.close):
            channel.exec_command(line)
    except paramiko.SSHException, EOFError, OSError:
        within = f" within {deadline}" if deadline.passed else ""
        raise Unreachable(f"The SSH server on {name} did not start the command{within}.") from None


class _HostDialer:
    """Opens the connections to one host."""

    def __init__(self, machine: Machine, credentials: Credentials) -> None:
        self._machine, self._credentials = machine, credentials
        self._dials = list[ConnectAttempt]()

    def dial(self, _: Deadline) -> _ParamikoConnection:
        """Open a connection. Each part of that has the machine's timeout. Raises Unreachable."""
        machine, self._dials = self._machine, []
        opened = open_host(machine, self._credentials, self._dials)
        made = _ParamikoConnection(machine.name, opened, self.dial, machine.connect_timeout_s)
        made.open_first_session()
        return made

    def has_responded(self) -> bool:
        """Tell whether the host's own SSH server has sent its version in the latest attempt."""
        transports = (each.client.get_transport() for each in self._dials[:1])
        return any(each is not None and each.remote_version for each in transports)


def open_host(machine: Machine, credentials: Credentials, dials: list[ConnectAttempt]) -> Any:
    """Return an open Fabric connection to a host.

    dials: an empty list, which receives the attempts for the host and then for its jump hosts.

    Raises Unreachable, with a command for diagnosing the failure.
    """
    import_fabric()
    import fabric  # type: ignore[import-untyped]
    import paramiko

    from pgha.hosts.ssh.authentication import KeyAuthentication

    way = resolve_route(machine, Deadline(machine.connect_timeout_s))
    # Start a new deadline, so that a slow `Match exec` does not reduce the server's time to
    # respond.
    limit = Deadline(machine.connect_timeout_s)
    # Lazy loading and an empty SSH configuration keep other config files from affecting the
    # connection.
    config = fabric.Config(lazy=True, ssh_config=paramiko.SSHConfig())
    gateway = None
    for hop in reversed(way.hops):
        connection = fabric.Connection(
            hop.address, user=hop.user, port=hop.port, gateway=gateway, config=config
        )
        dial = ConnectAttempt(connection.client, hop.address, hop.port, hop.user, hop)
        known = known_keys(hop)
        factory = functools.partial(_create_host_transport, known, patience_s=limit.timeout_s)
        sign_on = KeyAuthentication(hop, limit, credentials)
        _configure_connection(connection, dial, known, factory, limit, {"auth_strategy": sign_on})
        if hop.proxy:
            connection.connect_kwargs["sock"] = start_proxy_command(hop.proxy)
        dials.insert(0, dial)
        gateway = connection
    return _open_connection(machine.name, gateway, dials, limit, way.look.quoted)


def _dial_container(host: Host, access: SshAccess, deadline: Deadline) -> _ParamikoConnection:
    """Connect to a container's SSH server, at a port on its host's loopback address.

    The connection is tunnelled through the host's connection. Fabric's `gateway` argument could
    open that channel too, but it has no timeout.
    """
    import_fabric()
    import fabric
    import paramiko

    host_key, key = _parse_container_keys(access.container, access.keys)
    how: dict[str, object] = {"pkey": key, "allow_agent": False, "look_for_keys": False}
    if isinstance(host, SshHost):
        how["sock"] = host.pool.use(deadline, lambda wire, limit: wire.tunnel(access.port, limit))
    connection = fabric.Connection(
        "127.0.0.1",
        user=access.user,
        port=access.port,
        # Use an empty configuration: the user's settings for 127.0.0.1 are not meant for
        # containers.
        config=fabric.Config(lazy=True, ssh_config=paramiko.SSHConfig()),
    )
    connection.client.get_host_keys().add(f"[127.0.0.1]:{access.port}", "ssh-ed25519", host_key)
    dial = ConnectAttempt(connection.client, "127.0.0.1", access.port, access.user)
    _configure_connection(connection, dial, (), _create_container_transport, deadline, how)
    opened = _open_connection(access.container, connection, [dial], deadline, "")
    return _ParamikoConnection(
        access.container,
        opened,
        lambda at: _dial_container(host, access, at),
        host.connect_timeout_s,
    )


def _parse_container_keys(
    container: str, keys: ContainerKeys
) -> tuple[paramiko.PKey, paramiko.PKey]:
    import paramiko

    try:
        public = paramiko.Ed25519Key(data=base64.b64decode(keys.host_key.split()[1]))
        return public, paramiko.Ed25519Key.from_private_key(io.StringIO(keys.private.reveal()))
    except paramiko.SSHException, ValueError:
        raise Unreachable(f"Could not read the SSH keys of {container}.") from None


def _configure_connection(
    connection: Any,
    dial: ConnectAttempt,
    known: tuple[KnownHostEntry, ...],
    factory: Callable[..., paramiko.Transport],
    limit: Deadline,
    connect_kwargs: dict[str, object],
) -> None:
    """Set a Fabric connection's host key policy, authentication and timeouts."""
    dial.client.set_missing_host_key_policy(host_key_policy(dial, known))
    # Not passed to the constructor, where Fabric truncates it to an integer and 0 means no timeout.
    connection.connect_timeout = max(limit.left_s, 0.01)
    connection.connect_kwargs = {
        **connection.connect_kwargs,
        **connect_kwargs,
        "transport_factory": factory,
        "banner_timeout": limit.timeout_s,
        "auth_timeout": limit.timeout_s + APPROVAL_S,
        "channel_timeout": limit.timeout_s,
    }


def _open_connection(
    name: str, connection: Any, dials: list[ConnectAttempt], limit: Deadline, diagnose_command: str
) -> Any:
    """Open a Fabric connection.

    `dials` lists the target first, then its jump hosts. Raises Unreachable.
    """
    import paramiko

    def abort() -> None:
        for dial in dials:
            transport = dial.client.get_transport()
            if transport is not None:
                _close_transport(transport)

    try:
        # Each phase has its own timeout, but all phases together must also fit within the deadline.
        with _on_timeout(limit, abort):
            connection.open()
    except (paramiko.SSHException, UnknownHostKey, EOFError, OSError) as error:
        abort()
        raise connection_error(error, name, dials, limit, diagnose_command) from None
    except BaseException:
        abort()
        raise
    return connection


def _create_transport(sock: Any, patience_s: float = 0.0, **options: Any) -> paramiko.Transport:
    """Create a Paramiko transport without Nagle's algorithm, which delays each command by 40 ms.

    A direct connection is dropped if the peer acknowledges nothing for _UNACKNOWLEDGED_MS, or for
    `patience_s` if that is longer.
    """
    import paramiko

    if isinstance(sock, socket.socket) and sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # TCP_USER_TIMEOUT exists only on Linux.
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            limit_ms = max(_UNACKNOWLEDGED_MS, round(patience_s * 1000))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)
    transport = paramiko.Transport(sock, **options)
    _add_kex_aliases(transport)
    return transport


def _add_kex_aliases(transport: Any) -> None:
    """Register the key exchange algorithms in _RENAMED under both names, the new one first."""
    security, known = transport.get_security_options(), transport._kex_info
    added = {old: new for new, old in _RENAMED.items() if old in known and new not in known}
    transport._kex_info = known | {new: known[old] for old, new in added.items()}
    named = ((added[old], old) if old in added else (old,) for old in security.kex)
    security.kex = tuple(name for names in named for name in names)


def _create_host_transport(
    known: tuple[KnownHostEntry, ...], sock: Any, **options: Any
) -> paramiko.Transport:
    transport = _create_transport(sock, **options)
    prefer_known_key_types(transport, known)
    return transport


def _create_container_transport(sock: Any, **options: Any) -> paramiko.Transport:
    """Create a transport limited to the algorithms in _KEX and _CIPHERS that Paramiko has."""
    transport = _create_transport(sock, **options)
    security = transport.get_security_options()
    security.kex = tuple(name for name in _KEX if name in security.kex)
    security.ciphers = tuple(name for name in _CIPHERS if name in security.ciphers)
    return transport


def _close_transport(transport: paramiko.Transport) -> None:
    """Close a transport immediately.

    Without the socket shutdown, Paramiko's reader thread takes up to 0.1 s to notice.
    """
    if isinstance(transport.sock, socket.socket):
        shutdown_socket(transport.sock)
    transport.close()


@contextlib.contextmanager
def _on_timeout(deadline: Deadline, end: Callable[[], None]) -> Iterator[None]:
    """Call `end` from another thread if the `with` block has not finished by the deadline."""
    done = threading.Event()

    def watch() -> None:
        while not done.wait(deadline.left_s):
            if deadline.passed:  # If not, the deadline was paused in the meantime.
                end()
                return

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        done.set()


def import_fabric() -> None:
    """Import Fabric, and give Paramiko's logger a null handler so that it prints no tracebacks."""
    import fabric  # noqa: F401

    log = logging.getLogger("paramiko")
    if not log.handlers:
        log.addHandler(logging.NullHandler())
