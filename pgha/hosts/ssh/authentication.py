"""Authenticates to an SSH server with the keys that OpenSSH would offer, in the same order."""

from __future__ import annotations

import base64
import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from paramiko.pkey import UnknownKeyType

from pgha.hosts.credentials import Credentials
from pgha.hosts.ssh.agent_keys import AgentHeldKey, SshAgent
from pgha.hosts.ssh.key_files import attach_certificate, read_key
from pgha.hosts.ssh.openssh import Hop
from pgha.hosts.ssh.public_keys import strip_certificate
from pgha.waiting import Deadline

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class NoKeyAccepted(paramiko.AuthenticationException):
    """The server accepted none of the offered keys.

    hints: messages that explain why some keys could not be offered.
    missing: a configured key file that does not exist.
    """

    def __init__(self, hints: tuple[str, ...], missing: Path | None) -> None:
        super().__init__("no key was accepted")
        self.hints, self.missing = hints, missing


class KeyAuthentication:
    """Paramiko's `auth_strategy` for one hop.

    Paramiko's default supports only one agent, offers all of its keys or none, and tries key files
    first.
    """

    def __init__(
        self, hop: Hop, deadline: Deadline, credentials: Credentials | None = None
    ) -> None:
        self._hop, self._deadline = hop, deadline
        self._credentials = credentials or Credentials()
        self._hints: list[str] = []
        self._missing: Path | None = None

    def authenticate(self, transport: paramiko.Transport) -> list[str]:
        """Offer each key in turn until one is accepted.

        Raises NoKeyAccepted, SSHException.
        """
        hop, key = self._hop, None
        server, approvals = f"{hop.address}:{hop.port}", self._credentials.approvals
        with contextlib.closing(SshAgent(hop.agent, self._deadline, approvals, server)) as agent:
            for key in self._iter_keys(agent.keys):
                try:
                    if not transport.auth_publickey(self._hop.user, key):
                        return []
                    self._hints.append(
                        f"{self._hop.address} requires a second login factor after the SSH key."
                    )
                    break
                except paramiko.BadAuthenticationType:
                    self._hints.append(f"{self._hop.address} does not allow key authentication.")
                    break
                except paramiko.AuthenticationException:
                    # The server disconnected after too many failed keys, or the connection was
                    # lost.
                    if not transport.is_active():
                        break
        # Tailscale SSH needs no key.
        with contextlib.suppress(paramiko.AuthenticationException):
            if key is None and not transport.auth_none(hop.user):
                return []
        raise NoKeyAccepted((*self._hints, *agent.hints), self._missing)

    def _iter_keys(self, agent_keys: Mapping[bytes, AgentHeldKey]) -> Iterator[paramiko.PKey]:
        """Yield the keys to offer, in order, reading each key file only when it is needed."""
        offers, certificates = keys_to_offer(self._hop, agent_keys), read_certificates(self._hop)
        shown = {offer.asbytes() for offer in offers if isinstance(offer, AgentHeldKey)}
        for offer in offers:
            if isinstance(offer, AgentHeldKey):
                yield offer
            elif key := self._load_key_file(offer):
                public = key.asbytes()
                ours = (each for each in certificates if strip_certificate(each) == public)
                yield from (attach_certificate(key, each) for each in ours if each not in shown)
                if public not in shown:
                    yield key

    def _load_key_file(self, file: Path) -> paramiko.PKey | None:
        passphrase = self._credentials.of(file).reveal()
        secret = passphrase.encode() if passphrase and has_passphrase(file) else None
        try:
            return read_key(file, secret)
        except FileNotFoundError, NotADirectoryError:
            if file not in self._hop.optional and self._missing is None:
                self._missing = file
        except OSError as error:
            self._hints.append(f"{file} cannot be read: {error.strerror}.")
        except paramiko.PasswordRequiredException, TypeError:
            self._hints.append(
                f"{file} has a passphrase and is not in the SSH agent. Add it with ssh-add."
            )
        except paramiko.SSHException, UnknownKeyType, UnsupportedAlgorithm, ValueError:
            if passphrase and has_passphrase(file):
                self._hints.append(f"Incorrect passphrase for {file}.")
            elif file not in self._hop.optional and file.suffix != ".pub":
                self._hints.append(f"{file} is not a supported private key.")
        return None


def keys_to_offer(
    hop: Hop, agent_keys: Mapping[bytes, AgentHeldKey]
) -> tuple[AgentHeldKey | Path, ...]:
    """Return the agent keys and key files to offer, in OpenSSH's order.

    The agent's configured keys come first, then its other keys, then key files. Each key follows
    its certificates.

    Security keys (FIDO) come last unless they are configured. OpenSSH asks the server whether a key
    is acceptable before signing, but Paramiko signs at once, which would make the user touch the
    device needlessly.
    """
    certificates = read_certificates(hop)
    publics = {file: _public_key_of(file) for file in hop.keys}
    known = dict.fromkeys(
        strip_certificate(each) for each in (*publics.values(), *certificates) if each
    )
    ours = [
        key for public in known for key in _agent_key_variants(public, agent_keys, certificates)
    ]
    if not hop.only_keys:
        ours += [
            key for public, key in agent_keys.items() if strip_certificate(public) not in known
        ]
    # `ssh -G` also lists OpenSSH's default key files, but a single entry must be the user's choice.
    chosen = [file for file in hop.keys if file not in hop.optional or len(hop.keys) == 1]
    configured = {strip_certificate(public) for file in chosen if (public := publics[file])}
    late = [
        key
        for key in ours
        if key.in_a_device and strip_certificate(key.asbytes()) not in configured
    ]
    files = [
        file
        for file, public in publics.items()
        if not public or strip_certificate(public) not in agent_keys
    ]
    return (*(key for key in ours if key not in late), *files, *late)


def read_certificates(hop: Hop) -> tuple[bytes, ...]:
    """Return the configured certificates, or else the ones next to the key files.

    See ssh_config(5), CertificateFile.
    """
    files = hop.certificates or tuple(Path(f"{file}-cert.pub") for file in hop.keys)
    found = (_read_public_key_file(file) for file in files)
    return tuple(each for each in found if each and strip_certificate(each) != each)


def _agent_key_variants(
    public: bytes, agent_keys: Mapping[bytes, AgentHeldKey], certificates: tuple[bytes, ...]
) -> Iterator[AgentHeldKey]:
    """Yield an agent's variants of one key: its certificates, those from files, the plain key."""
    yield from (
        key
        for blob, key in agent_keys.items()
        if blob != public and strip_certificate(blob) == public
    )
    if key := agent_keys.get(public):
        ours = (
            each
            for each in certificates
            if strip_certificate(each) == public and each not in agent_keys
        )
        yield from map(key.certified, ours)
        yield key


def has_passphrase(file: Path) -> bool:
    """Tell whether a key file is protected by a passphrase."""
    try:
        read_key(file)
    except paramiko.PasswordRequiredException, TypeError:
        return True
    except OSError, paramiko.SSHException, UnknownKeyType, UnsupportedAlgorithm, ValueError:
        return False
    return False


def files_needing_passphrase(hop: Hop, deadline: Deadline) -> tuple[Path, ...]:
    """Return the key files whose passphrases the user must enter before logging in.

    These are the configured, encrypted keys that the agent does not hold. One of OpenSSH's default
    key files is returned only if there is no other usable key.
    """
    with contextlib.closing(SshAgent(hop.agent, deadline)) as agent:
        known = {strip_certificate(each) for each in agent.keys}
        files = [
            file for file in hop.keys if strip_certificate(_public_key_of(file) or b"") not in known
        ]
        named = tuple(file for file in files if file not in hop.optional and has_passphrase(file))
        if named or agent.keys or len(files) < len(hop.keys):
            return named
        existing = [file for file in files if file.exists()]
        encrypted = tuple(file for file in existing if has_passphrase(file))
        return encrypted[:1] if len(encrypted) == len(existing) else ()


def _public_key_of(file: Path) -> bytes | None:
    """Return a key's public blob from its `.pub` file, which IdentityFile may name directly."""
    return _read_public_key_file(file if file.suffix == ".pub" else Path(f"{file}.pub"))


def _read_public_key_file(file: Path) -> bytes | None:
    """Return the key or certificate in a one-line public key file, or None if unreadable."""
    try:
        return base64.b64decode(file.read_text().split()[1])
    except OSError, ValueError, IndexError:
        return None
