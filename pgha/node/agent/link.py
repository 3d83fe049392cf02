"""Authenticates messages between agents, rejects replays, and tracks acknowledgements.

A datagram is an HMAC-SHA256 followed by a JSON document. Each agent process has an incarnation, an
unpredictable random value. A message is accepted only if it echoes the receiver's incarnation,
which proves that it was created after the receiver started, and if its sequence number is higher
than the last one. So a replayed datagram has no effect. The echo also names the latest message that
the sender had received, which proves that the link works in both directions.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import secrets
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from pgha.node.election.messages import Message, from_document, to_document

MAC_BYTES = 32
# How many recent send times are kept, to match acknowledgements to them.
SEND_TIMES_KEPT = 512
# Loss is measured over this many messages, and counts if each half of them shows this share. A
# longer run of missing messages is an outage, which the heartbeats' timeout reports.
LOSS_SAMPLES, LOSS_SHARE, OUTAGE_MESSAGES = 200, 0.03, 5
# A node sends the same heartbeat until something changes.
_document_of = lru_cache(maxsize=8)(to_document)
_encode = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


@dataclass(frozen=True)
class Received:
    """An authenticated message that is not a replay.

    acked_sent_at: when, on this node's clock, it sent the message that this one acknowledges.
    """

    sender: str
    message: Message
    acked_sent_at: float


@dataclass
class _Peer:
    """The state of the link to one other node.

    sent_number: the sequence number of the last message sent to the peer.
    sent_at: the send times of recent messages, by sequence number.
    incarnation: the peer's verified incarnation; empty if there is none yet.
    received_number: the sequence number of the last message accepted from the peer.
    acked_number: the highest sequence number that the peer has acknowledged.
    unverified: the incarnation and number of a message that may still be a replay.
    last_message: the peer's last message, as it arrived and as it was parsed.
    missed: for each recent message, how many were lost just before it.
    """

    sent_number: int = 0
    sent_at: dict[int, float] = field(default_factory=dict)
    incarnation: str = ""
    received_number: int = 0
    acked_number: int = 0
    unverified: tuple[str, int] | None = None
    last_message: tuple[object, Message] | None = None
    missed: deque[int] = field(default_factory=lambda: deque([0] * LOSS_SAMPLES, LOSS_SAMPLES))


class Link:
    """One node's end of the links to all other nodes.

    Pure, except for the random incarnation.
    """

    def __init__(
        self, cluster: str, me: str, others: tuple[str, ...], key: bytes, incarnation: str = ""
    ) -> None:
        self._cluster, self._own_name = cluster, me
        self.use_keys((key,))
        self._incarnation = incarnation or secrets.token_hex(16)
        self._peers = {name: _Peer() for name in others}

    def use_keys(self, keys: Sequence[bytes]) -> None:
        """Sign with the first key, and accept any of them. Any thread may call this."""
        self._keys = tuple(hmac.new(key, digestmod=hashlib.sha256) for key in keys)

    def pack(self, to: str, message: Message | None, now: float) -> bytes:
        """Return a signed datagram for the node `to`.

        If `message` is None, the datagram is an empty handshake that lets the recipient answer.
        """
        peer = self._peers[to]
        peer.sent_number += 1
        peer.sent_at[peer.sent_number] = now
        peer.sent_at.pop(peer.sent_number - SEND_TIMES_KEPT, None)
        proved = (peer.incarnation, peer.received_number) if peer.incarnation else None
        # A real message echoes the verified incarnation. Only an empty one tests an unverified one.
        answers = peer.unverified or proved if message is None else proved or peer.unverified
        document = {
            "cluster": self._cluster,
            "from": self._own_name,
            "to": to,
            "me": self._incarnation,
            "number": peer.sent_number,
            "answers": answers,
            "message": _document_of(message) if message is not None else None,
        }
        body = _encode(document).encode()
        return _mac(self._keys[0], body) + body

    def unpack(self, datagram: bytes) -> tuple[Received | None, str | None]:
        """Verify and parse a datagram.

        The result is one of:

        * (message, None) for a valid message;
        * (None, sender) if the sender is unverified, and should be sent an empty handshake;
        * (None, None) for a datagram that is forged, misaddressed, replayed or empty.
        """
        document = self._authenticate(datagram)
        if document is None:
            return None, None
        sender, incarnation = str(document.get("from")), str(document.get("me"))
        number, answers = document.get("number"), document.get("answers")
        peer = self._peers.get(sender)
        if peer is None or not isinstance(number, int):
            return None, None
        to_us = isinstance(answers, list) and len(answers) == 2
        if not to_us or not isinstance(answers, list) or answers[0] != self._incarnation:
            # This may be a replay. If not, the sender echoes the handshake and is accepted then.
            if incarnation == peer.incarnation and number <= peer.received_number:
                return None, None
            known = peer.unverified
            if known is not None and known[0] == incarnation and number <= known[1]:
                return None, None
            if incarnation != peer.incarnation:
                peer.unverified = (incarnation, number)
            # Never answer an empty message with an empty one: that would loop forever.
            return None, sender if document.get("message") is not None else None
        answered = answers[1] if isinstance(answers[1], int) else 0
        if incarnation == peer.incarnation:
            if number <= peer.received_number:
                return None, None
            missed = number - peer.received_number - 1
            peer.missed.append(missed * (missed < OUTAGE_MESSAGES))
        elif answered < peer.acked_number:
            return None, None  # a delayed message from an earlier process
        peer.incarnation, peer.unverified = incarnation, None
        peer.received_number, peer.acked_number = number, max(peer.acked_number, answered)
        return self._parse_message(sender, peer, document, answers[1])

    def losses(self) -> tuple[tuple[str, int], ...]:
        """Return the nodes whose messages keep getting lost, each with a multiple of 5 percent."""
        found, half = [], LOSS_SAMPLES // 2
        for name, peer in self._peers.items():
            lost, older = sum(missed := tuple(peer.missed)), sum(missed[:half])
            if min(older, lost - older) >= LOSS_SHARE * half:
                found.append((name, 5 * round(20 * lost / (lost + LOSS_SAMPLES))))
        return tuple(found)

    def _parse_message(
        self, sender: str, peer: _Peer, document: Mapping[str, object], answered: object
    ) -> tuple[Received | None, str | None]:
        content = document.get("message")
        sent_at = peer.sent_at.get(answered) if isinstance(answered, int) else None
        if not isinstance(content, dict) or sent_at is None:
            return None, None
        try:
            if peer.last_message is None or peer.last_message[0] != content:
                peer.last_message = content, from_document(content)
        except ValueError:
            return None, None
        return Received(sender, peer.last_message[1], sent_at), None

    def _authenticate(self, datagram: bytes) -> dict[str, object] | None:
        mac, body = datagram[:MAC_BYTES], datagram[MAC_BYTES:]
        if not any(hmac.compare_digest(mac, _mac(key, body)) for key in self._keys):
            return None
        try:
            document = json.loads(body.decode())
        except ValueError:
            return None
        if not isinstance(document, dict):
            return None
        for_this_node = (
            document.get("cluster") == self._cluster and document.get("to") == self._own_name
        )
        return document if for_this_node else None


def _mac(key: hmac.HMAC, body: bytes) -> bytes:
    mac = key.copy()
    mac.update(body)
    return mac.digest()
