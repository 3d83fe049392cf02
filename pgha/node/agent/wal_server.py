"""Serves WAL, roles and passwords to the other nodes over TCP."""

from __future__ import annotations

import contextlib
import hmac
import json
import secrets
import socket
import threading
from collections.abc import Mapping, Sequence
from typing import IO, Any, cast

from pgha.node import process
from pgha.node.errors import VerbError
from pgha.node.postgres.transfer import fetch
from pgha.node.postgres.transfer.wal_client import (
    ANSWER_S,
    AUTHENTICATION_S,
    MAX_UNAUTHENTICATED,
    NONCE_BYTES,
    PORT,
    REQUEST_BYTES,
    START_TLS,
    HmacStream,
    hang_up,
    mac,
    signed_fields,
)
from pgha.node.state import Node
from pgha.protocol import paths

MAX_TRANSFERS = 4
# The exceptions that a malformed request can cause, whichever client sends it.
_BAD_REQUEST_ERRORS = (OSError, ValueError, KeyError, TypeError, RecursionError)


def _encrypt_if_requested(session: socket.socket, request: Mapping[str, Any]) -> socket.socket:
    """Return the session, wrapped in TLS if the request asks for encryption."""
    if "encrypted" not in request:
        return session
    import ssl  # imported late: an agent in a cluster without TLS does not need it

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(paths.CERTIFICATE)
    session.sendall(START_TLS)
    return context.wrap_socket(session, server_side=True)


class WalServer:
    """Serves this node's WAL to a few clients at a time, if they prove that they know the key.

    Only the cluster's nodes may connect, and each has a short time to authenticate. So a client
    that sends nothing does not take another client's slot.
    """

    def __init__(self, node: Node, secret: bytes) -> None:
        self._node = node
        self.use_keys((secret,))
        self._encrypts = node.tls == "required"
        self._peers = {member.address for member in node.nodes}
        self._auth_slots = threading.BoundedSemaphore(MAX_UNAUTHENTICATED)
        self._transfer_slots = threading.BoundedSemaphore(MAX_TRANSFERS)
        self._socket = socket.create_server((node.me.address, PORT), backlog=8)

    def use_keys(self, keys: Sequence[bytes]) -> None:
        """Accept any of these keys. A response is signed with the key of its request."""
        self._keys = tuple(keys)

    def start(self) -> None:
        threading.Thread(target=self._accept, name="wal-server", daemon=True).start()

    def _accept(self) -> None:
        process.reset_priority()
        while True:
            try:
                session, (address, *_) = self._socket.accept()
            except OSError:
                continue
            if address not in self._peers or not self._auth_slots.acquire(blocking=False):
                session.close()
                continue
            threading.Thread(target=self._serve, args=(session,), daemon=True).start()

    def _serve(self, session: socket.socket) -> None:
        # A client that disconnects or sends an invalid request is not an error of this node.
        with session, contextlib.suppress(*_BAD_REQUEST_ERRORS, VerbError):
            try:
                request, key = self._authenticate(session)
            finally:
                self._auth_slots.release()
            if key is None or (self._encrypts and "encrypted" not in request):
                return
            if self._transfer_slots.acquire(blocking=False):
                try:
                    with (
                        _encrypt_if_requested(session, request) as way,
                        way.makefile("wb") as stream,
                    ):
                        self._send_response(stream, request, key)
                finally:
                    self._transfer_slots.release()

    def _authenticate(self, session: socket.socket) -> tuple[dict[str, Any], bytes | None]:
        """Read the request, and return it with the client's key; None if that is not accepted.

        However slowly the client sends, the connection is closed after a fixed time.
        """
        late = threading.Timer(AUTHENTICATION_S, hang_up, (session,))
        late.daemon = True
        late.start()
        try:
            session.settimeout(ANSWER_S)
            nonce = secrets.token_bytes(NONCE_BYTES)
            session.sendall(nonce)
            with session.makefile("rb") as stream:
                request: dict[str, Any] = json.loads(stream.readline(REQUEST_BYTES))
            proof, fields = bytes.fromhex(request["mac"]), signed_fields(request)
        finally:
            late.cancel()
        known = (key for key in self._keys if hmac.compare_digest(proof, mac(key, nonce, fields)))
        return request, next(known, None)

    def _send_response(self, stream: IO[bytes], request: dict[str, Any], key: bytes) -> None:
        signing = HmacStream(stream, key, bytes.fromhex(request["nonce"]))
        if "wants" in request:
            # these modules are also this server's clients
            from pgha.node.agent import internal_passwords, role_sync

            if request["wants"] == "own passwords":
                signing.write(internal_passwords.encode_files(key))
            else:
                signing.write(role_sync.encode_roles(request["wants"]))
        else:
            # A client that sends no size limit reads at most REQUEST_BYTES of the first line.
            size = {"most": int(request["most"])} if "most" in request else {"line": REQUEST_BYTES}
            begin = int(request["timeline"]), int(request["lsn"])
            fetch.hand_out(self._node, *begin, cast(IO[bytes], signing), **size)
        stream.write(signing.digest())
        stream.flush()
