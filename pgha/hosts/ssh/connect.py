"""Runs commands, on hosts and in containers: the one place that touches Fabric.

Fabric opens connections and goes through gateways; which ones, `machines` has found out. What it
lacks is added here: host keys are checked, everything has a deadline, and a command costs 3 ms and
not 47 (see `_transport`). Its runner is not used: it adds 9 ms to each command, and knows no
deadline for opening a channel.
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
from pgha.errors import Unreachable
from pgha.hosts.container import Container, SshAccess
from pgha.hosts.container_keys import ContainerKeys, KeyCache, cache_directory
from pgha.hosts.credentials import Credentials
from pgha.hosts.host import Channel, FullWire, Host, LostWire, Observer, unobserved
from pgha.hosts.local import LocalHost
from pgha.hosts.processes import GRACE_S
from pgha.hosts.remote import SshHost
from pgha.hosts.splice import hang_up
from pgha.hosts.ssh.channels import SshChannel
from pgha.hosts.ssh.host_keys import Dial, WrongKey, belief, explained, known_keys, prefer_known
from pgha.hosts.ssh.known_hosts import Known
from pgha.hosts.ssh.machines import Machine, way_to
from pgha.hosts.ssh.proxying import proxied
from pgha.hosts.ssh.raw_channel import part
from pgha.limits import APPROVAL_S
from pgha.waiting import Deadline

if TYPE_CHECKING:
    import paramiko


# Something goes over an idle connection this often, so that no router on the way forgets it.
_KEEPALIVE_S = 10
# Who acknowledges nothing for so long has lost its power, or its network. By itself a kernel goes
# on sending for a quarter of an hour (tcp(7), tcp_retries2); the keepalive is what it sends.
_UNACKNOWLEDGED_MS = 20_000
# Ending what overran its deadline. A busy host takes seconds to begin that, too; who gave the
# command up does not wait for so long (`part`).
_KILL_S = 30.0

# For containers, where both ends are ours: what is strong and costs least.
_KEX = ("curve25519-sha256@libssh.org", "ecdh-sha2-nistp256")
_CIPHERS = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr")
# Algorithms that Paramiko knows by the names that they had before a standard gave them others
# (RFC 8731). A server may offer them by the new ones alone.
_RENAMED = {"curve25519-sha256": "curve25519-sha256@libssh.org"}


def host_of(
    machine: Machine, observer: Observer = unobserved, credentials: Credentials | None = None
) -> LocalHost | SshHost:
    """The host that a machine is. credentials: what it may ask for beside a key."""
    if machine.local:
        return LocalHost(observer)
    given = credentials or Credentials()
    dial = functools.partial(_dial_host, machine, given)
    return SshHost(machine.name, dial, observer, given, machine.target.name)


def container_on(host: Host, name: str, observer: Observer = unobserved) -> Container:
    """A container of this name on a host; it need not exist."""
    keys = KeyCache(cache_directory(), host.name, name)
    return Container(
        name, host, lambda access, limit: _dial_container(host, access, limit), keys, observer
    )


# Everything below speaks Paramiko. It is imported where a connection is opened: 0.1 s.


class _Wire:
    """An open SSH connection. dial: opens another one to the same server."""

    def __init__(self, name: str, connection: Any, dial: Callable[[Deadline], _Wire]) -> None:
        self._name = name
        self._dial = dial
        self._client: paramiko.SSHClient = connection.client
        self._transport: paramiko.Transport = connection.transport
        self._transport.set_keepalive(_KEEPALIVE_S)

    def channel(self, deadline: Deadline) -> Channel:
        return self._channel(deadline, self._end_group)

    def tunnel(self, port: int, deadline: Deadline) -> object:
        return self._opened("direct-tcpip", deadline, dest_addr=("127.0.0.1", port))

    def close(self) -> None:
        def hang_up() -> None:
            _hang_up(self._transport)
            self._client.close()

        part(hang_up)

    def _channel(self, deadline: Deadline, kill: Callable[[int], None]) -> Channel:
        opened = self._opened("session", deadline)
        return SshChannel(
            self._name, opened, lambda line, limit: _start(self._name, opened, line, limit), kill
        )

    def _opened(
        self, kind: str, deadline: Deadline, dest_addr: tuple[str, int] | None = None
    ) -> paramiko.Channel:
        import paramiko

        source = ("", 0) if dest_addr else None
        try:
            return self._transport.open_channel(kind, dest_addr, source, timeout=deadline.left_s)
        except paramiko.ChannelException as refusal:
            # Nobody listens at that port; or it is one session more than sshd's MaxSessions.
            kind_of = Unreachable if dest_addr else FullWire
            raise kind_of(f"{self._name} refused an SSH channel: {refusal.text}.") from None
        except (paramiko.SSHException, EOFError, OSError):
            raise LostWire(f"The connection to {self._name} was lost.") from None

    def _end_group(self, pid: int) -> None:
        """Give a process group GRACE_S to end; as far as the server is still heard."""
        looks = " ".join("x" * round(GRACE_S / 0.1))
        line = (
            f"kill -TERM -{pid}; for _ in {looks}; do kill -0 -{pid} || exit 0; sleep 0.1; done;"
            f" kill -KILL -{pid}"
        )
        limit, command = Deadline(_KILL_S), Command(("sh", "-c", line))
        with contextlib.suppress(Unreachable):
            try:
                self._channel(limit, lambda pid: None).run(command, limit, None)
            except FullWire:
                # What is to be ended has the last session.
                limit = Deadline(_KILL_S)
                other = self._dial(limit)
                try:
                    other._channel(limit, lambda pid: None).run(command, limit, None)
                finally:
                    other.close()


def _start(name: str, channel: paramiko.Channel, line: str, deadline: Deadline) -> None:
    """Have the user's shell run this line. Raises Unreachable."""
    import paramiko

    try:
        # Paramiko waits for the server's yes without a limit.
        with _ending(deadline, channel.close):
            channel.exec_command(line)
    except (paramiko.SSHException, EOFError, OSError):
        within = f" within {deadline}" if deadline.passed else ""
        raise Unreachable(f"The SSH server on {name} did not start the command{within}.") from None


def _dial_host(machine: Machine, credentials: Credentials, deadline: Deadline) -> _Wire:
    opened = open_host(machine, credentials, deadline)
    return _Wire(machine.name, opened, lambda at: _dial_host(machine, credentials, at))


def open_host(machine: Machine, credentials: Credentials, deadline: Deadline) -> Any:
    """Return an open Fabric connection to a host. Raises Unreachable, with what to look at."""
    load()
    import fabric  # type: ignore[import-untyped]
    import paramiko

    from pgha.hosts.ssh.sign_on import SignOn

    way = way_to(machine, Deadline(min(deadline.left_s, machine.connect_timeout_s)))
    # A slow `Match exec` takes nothing from the server's time to answer.
    limit = Deadline(min(deadline.left_s, machine.connect_timeout_s))
    # Lazy, and an empty SSH configuration: nothing else may say anything about our connections.
    config = fabric.Config(lazy=True, ssh_config=paramiko.SSHConfig())
    gateway, dials = None, list[Dial]()
    for hop in reversed(way.hops):
        connection = fabric.Connection(
            hop.address, user=hop.user, port=hop.port, gateway=gateway, config=config
        )
        dial = Dial(connection.client, hop.address, hop.port, hop.user, hop)
        known = known_keys(hop)
        factory = functools.partial(_host_transport, known)
        sign_on = SignOn(hop, limit, credentials)
        _prepare(connection, dial, known, factory, limit, {"auth_strategy": sign_on})
        if hop.proxy:
            connection.connect_kwargs["sock"] = proxied(hop.proxy)
        dials.insert(0, dial)
        gateway = connection
    return _open(machine.name, gateway, dials, limit, way.look.quoted)


def _dial_container(host: Host, access: SshAccess, deadline: Deadline) -> _Wire:
    """Connect to a container's own SSH server, on a port of its host's loopback address.

    The host's connection is the gateway. Fabric's argument of that name opens the channel as well,
    but knows no deadline for it.
    """
    load()
    import fabric
    import paramiko

    host_key, key = _keys(access.container, access.keys)
    how: dict[str, object] = {"pkey": key, "allow_agent": False, "look_for_keys": False}
    if isinstance(host, SshHost):
        how["sock"] = host.kept.use(deadline, lambda wire, limit: wire.tunnel(access.port, limit))
    connection = fabric.Connection(
        "127.0.0.1",
        user=access.user,
        port=access.port,
        # An empty configuration: what the user's says about 127.0.0.1 is not meant for containers.
        config=fabric.Config(lazy=True, ssh_config=paramiko.SSHConfig()),
    )
    connection.client.get_host_keys().add(f"[127.0.0.1]:{access.port}", "ssh-ed25519", host_key)
    dial = Dial(connection.client, "127.0.0.1", access.port, access.user)
    _prepare(connection, dial, (), _container_transport, deadline, how)
    opened = _open(access.container, connection, [dial], deadline, "")
    return _Wire(access.container, opened, lambda at: _dial_container(host, access, at))


def _keys(container: str, keys: ContainerKeys) -> tuple[paramiko.PKey, paramiko.PKey]:
    import paramiko

    try:
        public = paramiko.Ed25519Key(data=base64.b64decode(keys.host_key.split()[1]))
        return public, paramiko.Ed25519Key.from_private_key(io.StringIO(keys.private.reveal()))
    except (paramiko.SSHException, ValueError):
        raise Unreachable(f"Could not read the SSH keys of {container}.") from None


def _prepare(
    connection: Any,
    dial: Dial,
    known: tuple[Known, ...],
    factory: Callable[..., paramiko.Transport],
    limit: Deadline,
    how: dict[str, object],
) -> None:
    """What Fabric leaves open: whom to believe, and how long to wait for what."""
    dial.client.set_missing_host_key_policy(belief(dial, known))
    # Not an argument: Fabric makes a whole number of it there, and 0 means no limit.
    connection.connect_timeout = max(limit.left_s, 0.01)
    connection.connect_kwargs = {
        **connection.connect_kwargs,
        **how,
        "transport_factory": factory,
        "banner_timeout": limit.timeout_s,
        "auth_timeout": limit.timeout_s + APPROVAL_S,
        "channel_timeout": limit.timeout_s,
    }


def _open(name: str, connection: Any, dials: list[Dial], limit: Deadline, look: str) -> Any:
    """Open a connection; `dials` has it first, then those on the way. Raises Unreachable."""
    import paramiko

    def give_up() -> None:
        for dial in dials:
            transport = dial.client.get_transport()
            if transport is not None:
                _hang_up(transport)

    try:
        # Each phase has a limit of its own; together they must not take longer than one.
        with _ending(limit, give_up):
            connection.open()
    except (paramiko.SSHException, WrongKey, EOFError, OSError) as error:
        give_up()
        raise explained(error, name, dials, limit, look) from None
    except BaseException:
        give_up()
        raise
    return connection


def _transport(sock: Any, **options: Any) -> paramiko.Transport:
    """Paramiko's, without Nagle's algorithm: it waits 40 ms for an acknowledgement, each time.

    A direct connection ends where the other side is silent for _UNACKNOWLEDGED_MS.
    """
    import paramiko

    if isinstance(sock, socket.socket) and sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Linux has it.
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS)
    transport = paramiko.Transport(sock, **options)
    _add_names(transport)
    return transport


def _add_names(transport: Any) -> None:
    """Let it know _RENAMED's algorithms by both names, the new one first."""
    security, known = transport.get_security_options(), transport._kex_info
    added = {old: new for new, old in _RENAMED.items() if old in known and new not in known}
    transport._kex_info = known | {new: known[old] for old, new in added.items()}
    named = ((added[old], old) if old in added else (old,) for old in security.kex)
    security.kex = tuple(name for names in named for name in names)


def _host_transport(known: tuple[Known, ...], sock: Any, **options: Any) -> paramiko.Transport:
    transport = _transport(sock, **options)
    prefer_known(transport, known)
    return transport


def _container_transport(sock: Any, **options: Any) -> paramiko.Transport:
    """With our own choice of algorithms, as far as this Paramiko has them."""
    transport = _transport(sock, **options)
    security = transport.get_security_options()
    security.kex = tuple(name for name in _KEX if name in security.kex)
    security.ciphers = tuple(name for name in _CIPHERS if name in security.ciphers)
    return transport


def _hang_up(transport: paramiko.Transport) -> None:
    """Close at once. By itself Paramiko's reading thread takes up to 0.1 s to notice."""
    if isinstance(transport.sock, socket.socket):
        hang_up(transport.sock)
    transport.close()


@contextlib.contextmanager
def _ending(deadline: Deadline, end: Callable[[], None]) -> Iterator[None]:
    """Call `end` from another thread where the block is not done at the deadline."""
    done = threading.Event()

    def watch() -> None:
        while not done.wait(deadline.left_s):
            if deadline.passed:  # Otherwise it was paused meanwhile.
                end()
                return

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        done.set()


def load() -> None:
    """Import Fabric. Its Paramiko prints tracebacks, unless its log has somewhere to go."""
    import fabric  # noqa: F401

    log = logging.getLogger("paramiko")
    if not log.handlers:
        log.addHandler(logging.NullHandler())
