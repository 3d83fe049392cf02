"""Uses the keys of an SSH agent, which may refuse to sign or time out."""

from __future__ import annotations

import socket

import paramiko
from paramiko.agent import AgentKey, AgentSSH

from pgha.hosts.credentials import Approvals
from pgha.hosts.ssh.public_keys import key_type_of
from pgha.limits import APPROVAL_S
from pgha.waiting import Deadline

# Timeout for the SSH agent to list its keys.
_AGENT_S = 2.0


class SshAgent:
    """A client of the SSH agent at a given socket path.

    Paramiko's Agent supports only SSH_AUTH_SOCK, but IdentityAgent may name another socket.

    keys: the agent's keys, by public key blob; empty if there is no agent.
    hints: messages for the user about what the agent failed to do.
    server: the SSH server that the signatures are for.
    """

    def __init__(
        self, path: str, deadline: Deadline, approvals: Approvals | None = None, server: str = ""
    ) -> None:
        self._approvals, self._server = approvals or Approvals(), server
        self.hints: list[str] = []
        self.keys: dict[bytes, AgentHeldKey] = {}
        self._path, self._deadline = path, deadline
        self._protocol = AgentSSH()
        self._socket: socket.socket | None = None
        if not path:
            return
        limit = deadline.share(1.0, most_s=_AGENT_S)
        try:
            self._protocol._connect(self._ensure_connected(limit))  # type: ignore[attr-defined]
        except TimeoutError:
            self._record_failure(
                f"Timed out after {limit} waiting for the SSH agent to list its keys."
            )
        except OSError, paramiko.SSHException:
            self.close()
        for key in self._protocol.get_keys():
            if reason := self._approvals.denial_reason(server, key.blob):
                self.hints.append(reason)
            else:
                self.keys[key.blob] = AgentHeldKey(key, self)

    def sign(self, key: AgentKey, data: bytes, algorithm: str | None) -> paramiko.Message | None:
        """Sign data with one of the agent's keys; on failure, add a hint and return None."""
        limit = Deadline(APPROVAL_S)
        name = key.comment or key.fingerprint
        try:
            self._protocol._conn = self._ensure_connected(limit)  # type: ignore[attr-defined]
            with self._deadline.paused(), self._approvals.pending():
                return key.sign_ssh_data(data, algorithm)
        except TimeoutError:
            self._record_failure(
                f"Timed out after {limit} waiting for the SSH agent to sign with {name}. It may "
                "need a confirmation or a touch of the security key."
            )
        except OSError, paramiko.SSHException:
            self._record_failure(f"The SSH agent could not sign with {name}.")
        self._approvals.deny(self._server, key.blob, self.hints[-1])
        return None

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    def _ensure_connected(self, limit: Deadline) -> socket.socket:
        """Return the socket to the agent, reconnecting after a failure.

        Raises OSError.
        """
        if self._socket is None:
            self._socket = socket.socket(socket.AF_UNIX)
            self._socket.settimeout(max(limit.left_s, 0.01))
            self._socket.connect(self._path)
        self._socket.settimeout(max(limit.left_s, 0.01))
        return self._socket

    def _record_failure(self, hint: str) -> None:
        """Record a hint and disconnect, so that a late reply is not mistaken for the next one."""
        self.hints.append(hint)
        self.close()


class AgentHeldKey(paramiko.PKey):
    """A key held by an SSH agent.

    If the agent does not sign, the server gets an empty signature and rejects it like any wrong
    key. Raising an exception instead would close the connection before the remaining keys are
    tried, because Paramiko signs in the thread that reads from the server.
    """

    def __init__(self, key: AgentKey, agent: SshAgent, certificate: bytes = b"") -> None:
        """Wrap an agent's key.

        certificate: the certificate to present to the server, if the agent has only the plain key.
        """
        self.public_blob = None
        # Otherwise Paramiko asks the agent for the certificate's plain key, which it may not have.
        key.inner_key = None  # type: ignore[attr-defined]
        self._key, self._agent = key, agent
        self._shown = certificate or key.blob

    def certified(self, certificate: bytes) -> AgentHeldKey:
        """Return a copy of this key that presents a certificate from outside the agent."""
        return AgentHeldKey(self._key, self._agent, certificate)

    @property
    def _fields(self) -> tuple[str, bytes]:
        """The values by which Paramiko compares keys."""
        return self.get_name(), self.asbytes()

    @property
    def in_a_device(self) -> bool:
        """True for a FIDO security key, which the user may have to touch before it signs."""
        return self.get_name().startswith("sk-")

    def get_name(self) -> str:
        return key_type_of(self._shown)

    def asbytes(self) -> bytes:
        return self._shown

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> paramiko.Message:
        return self._agent.sign(self._key, data, algorithm) or paramiko.Message()
