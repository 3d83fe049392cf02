"""The keys of an SSH agent, which may not sign with each of them, or not in time."""

from __future__ import annotations

import socket

import paramiko
from paramiko.agent import AgentKey, AgentSSH

from pgha.hosts.credentials import Approvals
from pgha.hosts.ssh.public_keys import kind_of
from pgha.limits import APPROVAL_S
from pgha.waiting import Deadline

# Nobody wants to wait longer for an agent that does not say which keys it has.
_AGENT_S = 2.0


class Agent:
    """The agent behind a socket. keys: by their public halves; none where there is no agent.

    Paramiko's Agent asks the one of SSH_AUTH_SOCK only; IdentityAgent may name another.
    hints: what it did not do, for people. server: the one that it signs for.
    """

    def __init__(
        self, path: str, deadline: Deadline, approvals: Approvals | None = None, server: str = ""
    ) -> None:
        self._approvals, self._server = approvals or Approvals(), server
        self.hints: list[str] = []
        self.keys: dict[bytes, HeldKey] = {}
        self._path, self._deadline = path, deadline
        self._protocol = AgentSSH()
        self._wire: socket.socket | None = None
        if not path:
            return
        limit = deadline.share(1.0, most_s=_AGENT_S)
        try:
            self._protocol._connect(self._connected(limit))  # type: ignore[attr-defined]
        except TimeoutError:
            self._fails(f"Timed out after {limit} waiting for the SSH agent to list its keys.")
        except (OSError, paramiko.SSHException):
            self.close()
        for key in self._protocol.get_keys():
            if reason := self._approvals.denial(server, key.blob):
                self.hints.append(reason)
            else:
                self.keys[key.blob] = HeldKey(key, self)

    def sign(self, key: AgentKey, data: bytes, algorithm: str | None) -> paramiko.Message | None:
        """A signature with one of its keys; None, and a hint, where it does not sign."""
        limit = Deadline(APPROVAL_S)
        name = key.comment or key.fingerprint
        try:
            self._protocol._conn = self._connected(limit)  # type: ignore[attr-defined]
            with self._deadline.paused(), self._approvals.pending():
                return key.sign_ssh_data(data, algorithm)
        except TimeoutError:
            self._fails(
                f"Timed out after {limit} waiting for the SSH agent to sign with {name}. It may "
                "need a confirmation or a touch of the security key."
            )
        except (OSError, paramiko.SSHException):
            self._fails(f"The SSH agent could not sign with {name}.")
        self._approvals.deny(self._server, key.blob, self.hints[-1])
        return None

    def close(self) -> None:
        if self._wire is not None:
            self._wire.close()
        self._wire = None

    def _connected(self, limit: Deadline) -> socket.socket:
        """The connection, which is made anew after each failure. Raises OSError."""
        if self._wire is None:
            self._wire = socket.socket(socket.AF_UNIX)
            self._wire.settimeout(max(limit.left_s, 0.01))
            self._wire.connect(self._path)
        self._wire.settimeout(max(limit.left_s, 0.01))
        return self._wire

    def _fails(self, hint: str) -> None:
        """An answer that comes late would be taken for the next one."""
        self.hints.append(hint)
        self.close()


class HeldKey(paramiko.PKey):
    """A key of an agent's. Where that does not sign, the server is shown an empty signature, which
    it refuses as it does any wrong key.

    An exception would end the connection, and with it the turn of the keys that come next: Paramiko
    signs in the thread that reads what the server says.
    """

    def __init__(self, key: AgentKey, agent: Agent, certificate: bytes = b"") -> None:
        """certificate: what the server is shown, where the agent has the key alone."""
        self.public_blob = None
        # Else Paramiko asks the agent for the key of a certificate, which it need not have.
        key.inner_key = None  # type: ignore[attr-defined]
        self._key, self._agent = key, agent
        self._shown = certificate or key.blob

    def certified(self, certificate: bytes) -> HeldKey:
        """The same key, with a certificate that is not the agent's."""
        return HeldKey(self._key, self._agent, certificate)

    @property
    def _fields(self) -> tuple[str, bytes]:
        """What Paramiko compares keys by."""
        return self.get_name(), self.asbytes()

    @property
    def in_a_device(self) -> bool:
        """Somebody may have to touch something before it signs (FIDO)."""
        return self.get_name().startswith("sk-")

    def get_name(self) -> str:
        return kind_of(self._shown)

    def asbytes(self) -> bytes:
        return self._shown

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> paramiko.Message:
        return self._agent.sign(self._key, data, algorithm) or paramiko.Message()
