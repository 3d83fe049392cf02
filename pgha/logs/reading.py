"""Reads the nodes' logs from Docker and from their volumes, either once or continuously."""

from __future__ import annotations

import math
import queue
import re
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from pgha.commands import docker
from pgha.commands.base import Command
from pgha.commands.docker_output import parse_ps
from pgha.hosts.host import Host
from pgha.limits import LOG_POLL_S, LOG_S, RECORD_S
from pgha.logs.archive import POOLER_PREFIX, archive_command, source_name
from pgha.logs.messages import (
    LogMessage,
    Logs,
    TimestampedLine,
    merge_logs,
    parse_messages,
    parse_timestamped_lines,
)
from pgha.messages.errors import CommandFailed, PghaError
from pgha.provision.actual import previous_container_name
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.settings.topology import Node
from pgha.waiting import at_once

# A clock that is off by more than this can make an effect appear before its cause.
MAX_CLOCK_SKEW_S = 0.5
# Try this many last lines first: Docker reads the whole log for --since, but only its end for
# --tail.
_TAIL = 1000


class NodeLog:
    """Reads one node's log incrementally: each `read` returns only messages not returned before.

    most: read only this many last lines of each container; None: all lines from `since` on.
    """

    def __init__(
        self, host: Host, provision: Provision, node: Node, since: datetime, most: int | None = None
    ) -> None:
        self.name, self.away = node.name, False
        self._host, self._provision, self._node, self._most = host, provision, node, most
        utc = since.astimezone(UTC).replace(tzinfo=None)
        self._since = f"{utc.isoformat(timespec='microseconds')}000Z"
        # For each container, Docker's timestamp of the last line that was returned.
        self._last: dict[str, str] = {}
        self._containers: dict[str, str] | None = None

    def read(self) -> Logs:
        """Return the new messages, and the errors for anything that could not be read."""
        found, errors, notes = list[LogMessage](), list[str](), list[str]()
        try:
            containers, known = self._list_containers(), self._containers
            if known is None:
                notes += self._clock_skew_notes()
            for name in containers:
                found += self._parse_new_lines(name, self._read_docker_log(name, errors))
            # Read the saved logs last: a container that was removed meanwhile has left its log in
            # the volume.
            if known is None or errors or {*known} != {*containers}:
                image = next(iter(containers.values()), self._provision.image)
                for name, lines in self._read_saved_logs(image, errors).items():
                    found += self._parse_new_lines(name, lines)
            self._containers, self.away = containers, False
        except PghaError as error:
            self.away = True
            errors.append(_describe_error(error))
        return Logs(tuple(found), tuple((self.name, why) for why in errors), tuple(notes))

    def _list_containers(self) -> dict[str, str]:
        """Return the image of each of the node's containers, keyed by the name of its log."""
        command = docker.ps({CLUSTER_LABEL: self._provision.topology.cluster})
        own, pooler = self._node.container, f"{self._node.container}-pooler"
        return {
            source_name(each.id, pooler=each.name == pooler): each.image
            for each in parse_ps(self._host.run(command, timeout_s=RECORD_S).stdout)
            if each.name in (own, previous_container_name(own), pooler)
        }

    def _read_docker_log(self, name: str, errors: list[str]) -> list[TimestampedLine]:
        def last(lines: int | None) -> list[TimestampedLine]:
            since = self._last.get(name, self._since)
            command = docker.timestamped_logs(name.removeprefix(POOLER_PREFIX), since, lines)
            result = self._host.run(command, timeout_s=LOG_S)
            return parse_timestamped_lines(result.stdout) + parse_timestamped_lines(result.stderr)

        try:
            found = last(self._most or _TAIL)
            # Docker counts each 16 kB piece as a line, so a full tail may have fewer actual lines.
            pieces = sum(1 + len(text.encode()) // 16000 for _, text in found)
            return found if self._most or pieces < _TAIL else last(None)
        except CommandFailed as error:
            if name in self._list_containers():
                errors.append(_describe_error(error))
            return []

    def _read_saved_logs(self, image: str, errors: list[str]) -> dict[str, list[TimestampedLine]]:
        cluster, etc = self._provision.topology.cluster, self._node.volumes.etc_pgpool
        command = archive_command(image, cluster, etc, "read", self._since)
        try:
            output = self._host.run(command, timeout_s=LOG_S).stdout
        except CommandFailed as error:
            errors.append(f"Its volume cannot be read. {error.cause}".strip())
            return {}
        errors += (f"{name}.gz is damaged." for name in re.findall(r"^!(.*)", output, re.M))
        _, *files = re.split(r"^=(.*)", output, flags=re.M)
        found: dict[str, list[TimestampedLine]] = {}
        for name, text in zip(files[::2], files[1::2], strict=True):
            found[name] = parse_timestamped_lines(text)[-(self._most or 0) :]
        return found

    def _parse_new_lines(self, name: str, lines: Sequence[TimestampedLine]) -> Iterator[LogMessage]:
        last = self._last.get(name, "")
        new = sorted((line for line in lines if line[0] > last), key=lambda line: line[0])
        self._last[name] = new[-1][0] if new else last or self._since
        return parse_messages(self.name, new, pooler=name.startswith(POOLER_PREFIX))

    def _clock_skew_notes(self) -> list[str]:
        asked_at = time.time()
        said = self._host.run(Command(("date", "+%s.%N")), timeout_s=RECORD_S, check=False).stdout
        if not re.fullmatch(r"\d+\.\d+\s*", said):  # BSD's `date` does not support %N.
            return []
        ahead_s = float(said) - min(max(float(said), asked_at), time.time())
        way = f"{abs(ahead_s):.1f} s {'ahead of' if ahead_s > 0 else 'behind'} this machine's"
        note = f"{self.name}'s clock is {way}, and so are its log timestamps."
        return [note] if abs(ahead_s) > MAX_CLOCK_SKEW_S else []


def _describe_error(error: PghaError) -> str:
    return f"{error.message} {error.cause}".strip()


def read_all(logs: Sequence[NodeLog], pattern: re.Pattern[str] | None = None) -> Logs:
    """Read the logs of all nodes in parallel, and merge them."""
    answers = at_once({log.name: log.read for log in logs}, timeout_s=2 * LOG_S)
    parts = (
        Logs(missing=((name, _describe_error(answer)),))
        if isinstance(answer, PghaError)
        else answer
        for name, answer in answers.items()
    )
    return merge_logs(parts, pattern)


def follow(logs: Sequence[NodeLog], pattern: re.Pattern[str] | None = None) -> Iterator[Logs]:
    """Yield new messages forever.

    Each node is polled in its own thread, so none delays another.
    """
    news: queue.SimpleQueue[tuple[str, Logs | Exception]] = queue.SimpleQueue()
    ended = threading.Event()
    for log in logs:
        threading.Thread(target=_poll, args=(log, news, ended), daemon=True).start()
    held = ReorderBuffer([log.name for log in logs], time.monotonic())
    try:
        while not ended.wait(LOG_POLL_S / 4):
            while not news.empty():
                name, found = news.get()
                if isinstance(found, Exception):
                    raise found
                held.add(name, merge_logs([found], pattern), time.monotonic())
            if (due := held.pop_due(time.monotonic())) != Logs():
                yield due
    finally:
        ended.set()


def _poll(
    log: NodeLog, updates: queue.SimpleQueue[tuple[str, Logs | Exception]], ended: threading.Event
) -> None:
    """Poll a node's log, and put the new messages in the queue.

    Report only once that the node is unreachable, and once that it is back.
    """
    away = False
    try:
        while not ended.is_set():
            found = log.read()
            if away and not log.away:
                found = replace(found, notes=(*found.notes, f"{log.name} is reachable again."))
            updates.put((log.name, replace(found, missing=()) if away and log.away else found))
            away = log.away
            ended.wait(LOG_POLL_S)
    except Exception as error:  # Pass it on, so that the reader's thread raises it.
        updates.put((log.name, error))


class ReorderBuffer:
    """Delays messages briefly, so that earlier ones from other nodes can be sorted before them.

    All times are in seconds of the monotonic clock.
    """

    def __init__(self, names: Sequence[str], now: float) -> None:
        self._nodes_not_yet_read, self._began = {*names}, now
        self._waiting = Logs()
        self._arrivals: deque[tuple[float, datetime]] = deque()

    def add(self, name: str, found: Logs, now: float) -> None:
        self._nodes_not_yet_read.discard(name)
        self._waiting = merge_logs([self._waiting, found])
        if found.messages:
            self._arrivals.append((now, found.messages[-1].time))

    def pop_due(self, now: float) -> Logs:
        """Remove and return the messages that have waited long enough, and all older ones."""
        if self._nodes_not_yet_read and now - self._began < RECORD_S / 2:
            return Logs()
        until = -math.inf
        while self._arrivals and now - self._arrivals[0][0] >= 2 * LOG_POLL_S:
            until = max(until, self._arrivals.popleft()[1].timestamp())
        waiting = self._waiting
        count = sum(each.time.timestamp() <= until for each in waiting.messages)
        self._waiting = Logs(waiting.messages[count:])
        return replace(waiting, messages=waiting.messages[:count])
