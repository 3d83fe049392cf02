"""Detects a standby whose access rules reject a login that pgha's own rules admit.

Those admit every application's role from the frontend network, so such a refusal proves that
somebody has edited them. The check logs in only after PostgreSQL has logged a refusal.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Callable

from pgha.node import socket_client
from pgha.node.postgres import connection_probe
from pgha.node.postgres.server import gate
from pgha.node.state import Node, file_stamp, read_assignment
from pgha.protocol import paths
from pgha.protocol.report import Role, read_json

# A gate that has just opened rejects logins until PostgreSQL has reloaded.
CONFIRM_S = 2.5
REPLY_TIMEOUT_S = 4.0
# PostgreSQL 17, "Message Formats": SSLRequest.
_TLS_REQUEST = struct.pack("!II", 8, 80877103)


class ReaderCheck:
    """The check, which keeps repeating a refused login until it is admitted.

    address: returns this node's address on the frontend network. It raises OSError without one.
    error: PostgreSQL's message while the refusal lasts; otherwise "".
    """

    def __init__(self, node: Node, address: Callable[[], str]) -> None:
        self._node, self._address = node, address
        self._stamp = 0
        self._login: tuple[str, ...] | None = None
        self._refused_since: float | None = None
        self.error = ""

    def run_once(self) -> None:
        if self._login is None and (stamp := file_stamp(paths.REFUSED_LOGIN)) != self._stamp:
            self._stamp, self._login = stamp, read_json(paths.REFUSED_LOGIN, tuple[str, ...])
        if self._login is None:
            return
        role, database = self._login
        serves_readers = read_assignment().role is Role.STANDBY and gate.is_open()
        # pgha's own rules reject the replication role here.
        is_tested = serves_readers and role != self._node.replication_user
        if refusal := self._refusal(role, database) if is_tested else "":
            self._refused_since = self._refused_since or time.monotonic()
            self.error = refusal if time.monotonic() - self._refused_since >= CONFIRM_S else ""
        else:
            self._login, self._refused_since, self.error = None, None, ""

    def _refusal(self, role: str, database: str) -> str:
        """Return the message with which the access rules reject a login; "" if they do not.

        The rules apply before PostgreSQL asks for the password, so none is needed.
        """
        with contextlib.suppress(OSError), self._connect() as session:
            session.sendall(socket_client.startup_message(role, database))
            kind, body = next(socket_client.read_messages(session), (b"", b""))
            fields = socket_client.error_fields(body) if kind == b"E" else {}
            if fields.get("C") == connection_probe.LOCKED_OUT:
                return fields.get("M", "")
        return ""

    def _connect(self) -> socket.socket:
        session = socket.create_connection((self._address(), self._node.pgport), REPLY_TIMEOUT_S)
        if self._node.tls == "off":
            return session
        import ssl  # Most agents never need it, and it takes memory.

        with session:
            session.sendall(_TLS_REQUEST)
            if session.recv(1) != b"S":
                raise ConnectionError("PostgreSQL does not offer TLS")
            # The server is this node's own, and no secret is sent.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            return context.wrap_socket(session)
