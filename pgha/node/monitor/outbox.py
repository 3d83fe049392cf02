"""Keeps this node's copy of the ledger, sends what nobody has sent, and calls the heartbeat."""

from __future__ import annotations

import contextlib
import json
import sys
import threading
import time
from collections.abc import Iterable

from pgha.node import paths, webhook
from pgha.node.errors import Failed
from pgha.node.monitor.ledger import Ledger, Message, marked_sent, merged
from pgha.node.monitor.messages import is_safe
from pgha.node.monitor.view import View
from pgha.node.monitoring import Monitoring
from pgha.node.report import from_json, to_json
from pgha.node.state import write_durably
from pgha.status.backups import iso

# Another node sends what the speaker has not, each a minute after the one before it: only the
# speaker's way to the receiver may be cut.
TURN_S = 60.0
RETRY_S, FAILING_S, HEARTBEAT_S = 10.0, 300.0, 55.0


class Outbox:
    """Its thread wakes after each look, when the other nodes have just said what they sent."""

    def __init__(self) -> None:
        self._lock, self._looked = threading.Lock(), threading.Event()
        self.ledger = self._stored = _read()
        self._known_since = dict[str, float]()
        self._due: tuple[View, Monitoring] | None = None
        self._tried_at = self._beaten_at = float("-inf")
        self._why = ""
        threading.Thread(target=self._work, daemon=True).start()

    def take(self, *copies: Iterable[Message]) -> None:
        with self._lock:
            self.ledger = merged(self.ledger, *copies)
            waiting = (each.id for each in self.ledger if not each.sent)
            self._known_since = {id: self._known_since.get(id, time.monotonic()) for id in waiting}

    def looked(self, view: View, monitoring: Monitoring) -> None:
        self._due = view, monitoring
        self._looked.set()

    @property
    def error(self) -> str:
        """Why a message has waited for minutes; "": none has."""
        oldest = min(self._known_since.values(), default=time.monotonic())
        return self._why if time.monotonic() - oldest > FAILING_S else ""

    def _work(self) -> None:
        while self._looked.wait():
            self._looked.clear()
            assert self._due is not None
            view, monitoring = self._due
            if monitoring.notify_url and time.monotonic() - self._tried_at >= RETRY_S:
                self._send(view, monitoring.notify_url)
            if monitoring.heartbeat_url and view.speaks and is_safe(view):
                self._beat(monitoring.heartbeat_url)
            self._store()

    def _send(self, view: View, url: str) -> None:
        turn_s = 0.0 if view.speaks else TURN_S * (1 + view.answering.index(view.me))
        for each in (each for each in self.ledger if not each.sent):
            if time.monotonic() - self._known_since.get(each.id, time.monotonic()) < turn_s:
                return
            try:
                webhook.call(url, _document(view, each))
            except Failed as error:
                self._failed("NOTIFY_URL", error.message)
                self._tried_at = time.monotonic()
                if error.code != "rejected":
                    return
            else:
                self.take(marked_sent((each,), each.id))

    def _beat(self, url: str) -> None:
        if time.monotonic() - self._beaten_at >= HEARTBEAT_S:
            self._beaten_at = time.monotonic()
            try:
                webhook.call(url)
            except Failed as error:
                _say(f"HEARTBEAT_URL was not called: {error.message}")

    def _failed(self, variable: str, why: str) -> None:
        if why != self._why:
            _say(f"a message waits for {variable}: {why}")
        self._why = why

    def _store(self) -> None:
        """After sending, since a disk that is full or hangs is what people are to hear of."""
        if (ledger := self.ledger) != self._stored:
            with contextlib.suppress(OSError):  # The other nodes have it.
                write_durably(paths.MESSAGES, json.dumps(to_json(ledger)).encode())
                self._stored = ledger


def _document(view: View, message: Message) -> dict[str, object]:
    return {
        "text": message.text,
        "id": message.id,
        "cluster": view.status.state.topology.cluster,
        "kind": message.kind,
        "at": iso(message.at),
        "verdict": message.verdict,
        "remedy": message.remedy,
    }


def _read() -> Ledger:
    try:
        found: Ledger = from_json(json.loads(paths.MESSAGES.read_text()), Ledger)
    except (OSError, ValueError):
        return ()
    return found


def _say(text: str) -> None:
    print(f"pgha: monitor: {text}", file=sys.stderr, flush=True)
