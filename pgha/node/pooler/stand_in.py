"""Runs beside PgBouncer, in its container, and acts only while the node's agent is away.

The agent names one host to PgBouncer. Without the agent, the stand-in asks all nodes with data who
leads, and names that one. If none answers, as with an earlier image, PgBouncer gets the list and
tries them in turn. The stand-in also takes over the agent's other work: it learns who may log in,
and divides the connections among the databases.
"""

from __future__ import annotations

import contextlib
import math
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial

from pgha.node.errors import Failed
from pgha.node.pooler import addresses, login_service, logins, pooler, seeking
from pgha.node.pooler.rationing import Rationing
from pgha.node.supervision import progress
from pgha.node.talk import ask

LOOK_S, SEEK_S, IDLE_S = 0.25, 0.1, 5.0
# The agent shows itself ten times a second.
AWAY_S = 1.0
# Asking who leads harms nobody if the agent is only late.
LATE_S = 0.3
# Longer than an election. So long the list waits for an answer, and a term outranks earlier ones.
ELECTION_S = 5.0
# Clients that wait for a planned move are the agent's to let go. One that is only slow has so long.
GONE_S = 30.0
# In a row of SHOW SERVERS, and what it is of a connection that is still being opened.
_STATE, _OPENING = 4, "new"


class StandIn:
    """port: PgBouncer's. now: by a clock that nobody sets."""

    def __init__(self, port: int, now: float) -> None:
        self._port, self._seen_at = port, now
        self._touched: int | None = None
        self._to_reload = False
        self._rationing, self._logins = Rationing(port), logins.Logins(port)
        self._client, self._answered = login_service.Client(), ""
        self._term, self._found_at = 0, -math.inf
        self.agent_is_late = threading.Event()
        self._writing = threading.Lock()

    def turn(self, now: float) -> None:
        """Raises Failed and OSError; the next turn does again what has failed."""
        with self._writing:
            self._turn(now)

    def _notice_agent(self, now: float) -> int | None:
        """Return when SEARCH was touched; None if it is not there."""
        try:
            touched = pooler.SEARCH.stat().st_mtime_ns
        except FileNotFoundError:
            return None
        if touched != self._touched:
            self._touched, self._seen_at = touched, now
        return touched

    def _turn(self, now: float) -> None:
        touched = self._notice_agent(now)
        away_s, waiting = now - self._seen_at, pooler.pause() is not None
        if touched is None and not self._to_reload:
            return  # it searches already, or no primary was known yet
        if away_s < (GONE_S if waiting else ELECTION_S):
            return
        if touched is not None and now - self._found_at >= ELECTION_S:
            # Other hosts end a connection that is just logging in.
            if not waiting and (self._rationing.closes(now) or self._is_connected()):
                return
            pooler.begin_search()
            self._to_reload = True
            print("pgha: the node's agent is down; looking for the primary", file=sys.stderr)
        if self._to_reload:
            pooler.reload(self._port)
        if waiting:
            pooler.let_go(self._port)
        self._to_reload = False

    def seek(self, host: str, now: float) -> None:
        """Lead the pooler to `host` if that says that it leads. Raises as `turn`."""
        if not self._is_late(now) or host not in pooler.known_hosts():
            return
        port, key = pooler.KEY.read_text().split()
        while (term := seeking.ask(host, int(port), key)) is None:
            if not self._is_late(time.monotonic()) or host not in pooler.known_hosts():
                return
        self.found(host, term, time.monotonic())

    def found(self, host: str, term: int, now: float) -> None:
        """`host` has answered. A primary that was asleep may do so before it hears of the next."""
        with self._writing:
            outranked = term < self._term and now - self._found_at < ELECTION_S
            if outranked or not self._is_late(now):
                return
            if pooler.end_search(host):
                self._to_reload = True
                print(f"pgha: the node's agent is down; {host} is the primary", file=sys.stderr)
            self._term, self._found_at = term, now
            if self._to_reload:
                pooler.reload(self._port)
                self._to_reload = False

    def _is_late(self, now: float) -> bool:
        self._notice_agent(now)
        return now - self._seen_at >= LATE_S and pooler.KEY.exists()

    def watch(self) -> None:
        """Keep `agent_is_late` current. The other threads sleep until it is set."""
        while True:
            time.sleep(SEEK_S)
            now = time.monotonic()
            with contextlib.suppress(OSError):  # `turn` reports it.
                self._notice_agent(now)
            if now - self._seen_at >= LATE_S:
                self.agent_is_late.set()
            elif self.agent_is_late.is_set():
                self.agent_is_late.clear()

    def ration(self, now: float) -> None:
        """Divide the connections, if the agent does not. Raises as `turn`."""
        if self._is_needed(now) and pooler.pause() is None:
            self._rationing.turn(now)

    def learn(self, now: float) -> None:
        """Learn who may log in, if the agent does not. Raises as `turn`."""
        if self._is_needed(now):
            self._logins.turn(self._ask_primary)

    def _is_needed(self, now: float) -> bool:
        """An agent of an earlier image leaves no key, and would undo what we write."""
        return now - self._seen_at >= AWAY_S and pooler.KEY.exists()

    def _ask_primary(self, pairs: Sequence[logins.Pair]) -> logins.Access:
        """Only the primary's agent answers. A dead node's name takes long, so it comes last."""
        port, key = pooler.KEY.read_text().split()
        for host in sorted(pooler.known_hosts(), key=lambda host: host != self._answered):
            try:
                found = self._client.fetch((addresses.resolve(host), int(port)), key, pairs)
            except (Failed, OSError):
                continue
            self._answered = host
            return found
        raise Failed("silent", "could not fetch login roles from a primary; keeping old passwords")

    def _is_connected(self) -> bool:
        """A primary that stops or becomes a standby ends all its sessions."""
        rows = ask(pooler.console(self._port), "SHOW SERVERS", pooler.ASK_S)
        return any(row[_STATE] != _OPENING for row in rows)


def run(port: int) -> None:
    """Until the container ends."""
    stand_in = StandIn(port, time.monotonic())
    repeat = partial(_repeat, stand_in.agent_is_late)
    threading.Thread(target=stand_in.watch, daemon=True).start()
    threading.Thread(target=repeat, args=(logins.LOOK_S, stand_in.learn), daemon=True).start()
    sought: set[str] = set()

    def seek_all(now: float) -> None:
        """Each node in a thread: the name of one that is gone may take seconds."""
        for host in set(pooler.known_hosts()) - sought:
            sought.add(host)
            words = SEEK_S, partial(stand_in.seek, host)
            threading.Thread(target=repeat, args=words, daemon=True).start()

    repeat(LOOK_S, stand_in.turn, stand_in.ration, seek_all, lambda now: progress.beat(GONE_S))


def _repeat(needed: threading.Event, pause_s: float, *turns: Callable[[float], None]) -> None:
    said = dict.fromkeys(turns, "")
    while True:
        time.sleep(pause_s)
        needed.wait(IDLE_S)
        for turn in turns:
            try:
                turn(time.monotonic())
                said[turn] = ""
            except (Failed, OSError) as error:
                if str(error) != said[turn]:
                    said[turn] = str(error)
                    print(f"pgha: {error}", file=sys.stderr)
