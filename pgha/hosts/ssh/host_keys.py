"""Verifies SSH host keys, and turns connection failures into errors for the user."""

from __future__ import annotations

import shlex
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from pgha.hosts.ssh.known_hosts import KnownHostEntry, entries_for_host, parse_known_hosts
from pgha.hosts.ssh.openssh import Hop
from pgha.hosts.ssh.public_keys import CERTIFICATE_SUFFIX
from pgha.messages.errors import TimedOut, Unreachable
from pgha.waiting import Deadline

if TYPE_CHECKING:
    import paramiko

# Paramiko is imported inside the functions that use it, because the import takes 0.1 s.


@dataclass(frozen=True)
class ConnectAttempt:
    """One attempt to connect to an SSH server.

    `hop` is None for a container's server.
    """

    client: paramiko.SSHClient
    host: str
    port: int
    user: str
    hop: Hop | None = None

    @property
    def known_hosts_name(self) -> str:
        """The name under which Paramiko looks this server up in known_hosts."""
        return self.host if self.port == 22 else f"[{self.host}]:{self.port}"

    @property
    def is_authenticated(self) -> bool:
        transport = self.client.get_transport()
        return transport is not None and transport.is_authenticated()


class UnknownHostKey(Exception):
    """A server presented a host key that is not in known_hosts.

    changed: whether a different key of the same type is known for this server.
    objection: why the server's certificate was rejected; "" if it presented none.
    """

    def __init__(
        self, dial: ConnectAttempt, fingerprint: str, objection: str = "", *, changed: bool = False
    ) -> None:
        super().__init__(dial.known_hosts_name)
        self.dial, self.fingerprint, self.changed = dial, fingerprint, changed
        self.objection = objection


def known_keys(hop: Hop) -> tuple[KnownHostEntry, ...]:
    """Return a server's entries in the user's and the system's known_hosts files.

    Raises Unreachable if there are none and one of the files is unreadable.
    """
    lines, unread = list[KnownHostEntry](), list[Unreachable]()
    for file in hop.known_hosts:
        try:
            lines += parse_known_hosts(file.read_text("utf-8", "replace"))
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError as error:
            unread.append(Unreachable(f"{file} cannot be read: {error.strerror}."))
    # Like OpenSSH, fall back to the host name without the port if `[host]:port` has no entry.
    found = entries_for_host(tuple(lines), hop.known_as) or entries_for_host(
        tuple(lines), _name_without_port(hop)
    )
    if unread and not found:
        raise unread[0]
    return found


def _name_without_port(hop: Hop) -> str:
    """Return a server's name in known_hosts, without the port."""
    return hop.known_as.removeprefix("[").partition("]:")[0]


def host_key_policy(
    dial: ConnectAttempt, known: tuple[KnownHostEntry, ...]
) -> paramiko.MissingHostKeyPolicy:
    """Return a Paramiko host key policy that accepts only known keys and valid certificates.

    Paramiko itself keeps only one key of each type per host, and Fabric's policy accepts any key.
    """
    import paramiko

    hop = dial.hop
    servers = tuple(each for each in known if not each.authority)

    class KnownHostsPolicy(paramiko.MissingHostKeyPolicy):
        def missing_host_key(
            self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey
        ) -> None:
            if key.asbytes() in {each.key for each in servers}:
                return
            why = ""
            if hop and key.public_blob:
                why = _check_host_certificate(key.public_blob.key_blob, known, hop)
                if not why:
                    return
            theirs = [each.kind for each in servers if hop and each.matches_host(hop.known_as)]
            changed = key.get_name() in theirs
            raise UnknownHostKey(dial, key.fingerprint, why, changed=changed)

    return KnownHostsPolicy()


def _check_host_certificate(certificate: bytes, known: tuple[KnownHostEntry, ...], hop: Hop) -> str:
    from pgha.hosts.ssh.host_certificates import certificate_error

    authorities = frozenset(each.key for each in known if each.authority)
    return certificate_error(certificate, authorities, _name_without_port(hop), time.time())


def prefer_known_key_types(
    transport: paramiko.Transport, known: tuple[KnownHostEntry, ...]
) -> None:
    """Order the host key algorithms so that the server presents a key that can be verified.

    Certificates come first if a CA is known, then the key types that are in known_hosts.
    """
    kinds = {each.kind for each in known if not each.authority}
    security = transport.get_security_options()

    def unknown(name: str) -> bool:
        return ("ssh-rsa" if name.startswith("rsa-sha2-") else name) not in kinds

    plain = tuple(sorted(security.key_types, key=unknown))
    vouched = any(each.authority for each in known)
    security.key_types = (*(f"{each}{CERTIFICATE_SUFFIX}" for each in plain if vouched), *plain)


def connection_error(
    error: Exception, name: str, dials: list[ConnectAttempt], limit: Deadline, diagnose_command: str
) -> Unreachable:
    """Convert a connection failure into an Unreachable error with a diagnostic command."""
    import paramiko

    if isinstance(error, UnknownHostKey):
        return (
            _changed_key_error(error, name)
            if error.changed
            else _unknown_key_error(error, name, diagnose_command)
        )
    if isinstance(error, paramiko.BadHostKeyException):
        # Raised only for containers, whose host key was read through Docker.
        return Unreachable(
            f"SSH host key mismatch for {name}: the key presented differs from the one stored in "
            "the container."
        )
    if isinstance(error, TimeoutError) or limit.passed:
        # Include the hints, because the SSH agent may have caused the timeout.
        message = f"The connection to {name} timed out after {limit}."
        slow = "If the host is slow rather than down, raise SSH_CONNECT_TIMEOUT in the env file."
        return TimedOut(message, next=diagnose_command, details=_key_hints(error) or (slow,))
    if isinstance(error, paramiko.AuthenticationException):
        return _authentication_error(error, name, dials, diagnose_command)
    if isinstance(error, OSError):
        return Unreachable(
            f"{name} is unreachable: {_describe_os_error(error)}.", next=diagnose_command
        )
    if isinstance(error, paramiko.ssh_exception.IncompatiblePeer):
        # Paramiko's message names the kind of algorithm: kex, cipher, MAC or host key.
        return Unreachable(
            f"{name} offers no supported SSH algorithm: {error}.", next=diagnose_command
        )
    # Paramiko's EOFError has no message if it notices the closed connection while writing.
    ended = isinstance(error, EOFError)
    answer = "it closed the connection" if ended else str(error)
    # OpenSSH 9.8 and later block an address after failed logins (sshd_config(5),
    # PerSourcePenalties).
    turned_away = (
        " After failed logins, OpenSSH refuses connections from the same address for a while."
        if ended or "banner" in answer
        else ""
    )
    message = f"The SSH handshake with {name} failed: {answer}.{turned_away}"
    return Unreachable(message, next=diagnose_command)


def _format_host_name(name: str, entry: str) -> str:
    return name if name == entry else f"{name} ({entry})"


def _unknown_key_error(error: UnknownHostKey, name: str, diagnose_command: str) -> Unreachable:
    hop, entry = error.dial.hop, error.dial.known_hosts_name
    file = hop.known_hosts[0] if hop and hop.known_hosts else "the keys read through Docker"
    return Unreachable(
        f"The host key of {_format_host_name(name, hop.known_as if hop else entry)} is not "
        f"in {file}.",
        next=diagnose_command,
        details=(
            *_presented_key_details(error),
            "Verify the fingerprint on the host before accepting it.",
        ),
    )


def _changed_key_error(error: UnknownHostKey, name: str) -> Unreachable:
    hop = error.dial.hop
    assert hop is not None
    entry = hop.known_as
    file = next(each for each in hop.known_hosts if _file_has_host_key(each, entry))
    return Unreachable(
        f"The host key of {_format_host_name(name, entry)} does not match the one in {file}.",
        next=f"ssh-keygen -l -F '{entry}' -f {shlex.quote(str(file))}",
        details=_presented_key_details(error),
    )


def _presented_key_details(error: UnknownHostKey) -> tuple[str, ...]:
    why = (error.objection,) if error.objection else ()
    return (f"The host presented the key {error.fingerprint}.", *why)


def _file_has_host_key(file: Path, entry: str) -> bool:
    try:
        found = entries_for_host(
            tuple(parse_known_hosts(file.read_text("utf-8", "replace"))), entry
        )
        return any(not each.authority for each in found)
    except OSError:
        # `known_keys` skipped this unreadable file too.
        return False


def _authentication_error(
    error: Exception, name: str, dials: list[ConnectAttempt], diagnose_command: str
) -> Unreachable:
    """Return the error for a failed login at the first hop that is not authenticated."""
    from pgha.hosts.ssh.authentication import NoKeyAccepted

    dial = next((each for each in reversed(dials) if not each.is_authenticated), dials[0])
    via = "" if dial is dials[0] else f" at jump host {dial.known_hosts_name}"
    if isinstance(error, NoKeyAccepted) and error.missing:
        message = f"Cannot connect to {name}: No such file or directory: {error.missing}."
        return Unreachable(message, next=diagnose_command, details=_key_hints(error))
    message = f"SSH key authentication to {name} failed for user {dial.user}{via}."
    return Unreachable(message, next=diagnose_command, details=_key_hints(error))


def _key_hints(error: Exception) -> tuple[str, ...]:
    """Return the hints about the user's keys that an authentication error carries, if any."""
    from pgha.hosts.ssh.authentication import NoKeyAccepted

    return error.hints if isinstance(error, NoKeyAccepted) else ()


def _describe_os_error(error: OSError) -> str:
    # Paramiko's NoValidConnectionsError only collects one error per address, so report the first.
    several = getattr(error, "errors", None)
    first: OSError = next(iter(several.values())) if several else error
    return (first.strerror or str(first)) + (f": {first.filename}" if first.filename else "")
