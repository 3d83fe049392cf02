"""What the agent does for poolers: it serves their logins, and writes the files of its own."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from pgha.node import upgrade_mark
from pgha.node.election.messages import Beat
from pgha.node.pooler import login_service, logins, pooler, program
from pgha.node.pooler.controller import BUSY_S, Controller
from pgha.node.pooler.schemas import SchemaWatcher
from pgha.node.postgres.transfer import wal_client
from pgha.node.state import Node
from pgha.node.supervision import schedule
from pgha.protocol import paths


class PoolerSupport:
    """Runs the agent's checks and servers for the poolers."""

    def __init__(self, node: Node) -> None:
        self._node, self._schemas = node, SchemaWatcher(node)
        self._keys: tuple[str, ...] = (login_service.poolers_key(wal_client.key()),)
        self._files_due = threading.Event()
        self._primary: str | None = None
        self._primary_is_older = self._pooler_is_older = self._is_serving = False
        self._settings: list[bytes] | None = None
        self._controller = Controller(node.pooler_port, lambda name: node.member(name).address)
        self._route_due, self._logins_due = threading.Event(), threading.Event()

    def start(self, scheduler: schedule.Scheduler) -> None:
        threading.Thread(target=self._schemas.run, name="schemas", daemon=True).start()
        scheduler.add(schedule.POOLER_FILES, self._write_files, self._files_due)
        scheduler.add(schedule.POOLER_ROUTE, self._route_older_pooler, self._route_due)
        scheduler.add(schedule.POOLER_LOGINS, self._sync_older_pooler, self._logins_due)

    def use_keys(self, agents_keys: Sequence[bytes]) -> None:
        """Give this node's pooler the key that derives from the first one, and accept them all."""
        if (keys := tuple(map(login_service.poolers_key, agents_keys))) != self._keys:
            self._keys = keys
            self._files_due.set()

    def set_primary(self, primary: str | None, beats: Mapping[str, Beat]) -> None:
        """Record the primary whose gate is open. The agent's loop calls this."""
        if primary != self._primary:
            self._primary = primary
            self._route_due.set()
        self._primary_is_older = primary in beats and not beats[primary or ""].frontend

    def _write_files(self) -> None:
        """Start the login service, and keep the pooler's files and settings current."""
        node, port = self._node, login_service.service_port(self._node)
        if not self._is_serving:  # An agent that was just killed may still hold the port.
            words = socket.create_server(("", port)), lambda: self._keys, self._read_access
            threading.Thread(target=login_service.serve, args=words, daemon=True).start()
            self._is_serving = True
        record, has_run = program.read_record(), pooler.console(node.pooler_port).path.exists()
        was_older = self._pooler_is_older
        self._pooler_is_older = not record.follows_roles if record else has_run
        if self._pooler_is_older and not was_older:
            self._route_due.set()
            self._logins_due.set()
        pooler.write(pooler.KEY, f"{port} {self._keys[0]}")
        if not self._pooler_is_older or not pooler.DATABASES.exists():
            pooler.write_search_file(node, "")
        if pooler.copy_certificate(node):
            self._settings = None
        files = (pooler.CONFIG, pooler.RULES, paths.POOLER / paths.AUTHORITY.name)
        settings = [f.read_bytes() for f in files if f.exists()]
        if settings != self._settings:
            pooler.reload(node.pooler_port)
            self._settings = settings

    def _read_access(self, pairs: Sequence[logins.Pair]) -> logins.Access:
        """Return the login data that a pooler requests. Raises Failed."""
        if self._primary_is_older:
            # The standby may not have replayed a GRANT yet, so its answer ends no session.
            return logins.read_access(self._node, (), allow_standby=True)
        access = logins.read_access(self._node, pairs)
        in_use = {database for database, _ in pairs}.intersection(access.databases)
        return replace(access, schemas=self._schemas.checksums(in_use))

    def _route_older_pooler(self) -> float:
        """Control a pooler of an older image, which a rolling update replaces after the nodes."""
        if not self._pooler_is_older:
            return schedule.IDLE_S
        primary, upgrading = self._primary, upgrade_mark.is_held_by_upgrade()
        self._controller.turn(time.monotonic(), primary, upgrading=upgrading)
        if primary or pooler.current_pause():
            pooler.write_search_file(self._node, primary or "")
            os.utime(pooler.SEARCH)  # Otherwise that pooler searches for the primary itself.
        return BUSY_S

    def _sync_older_pooler(self) -> float | None:
        return self._controller.sync_logins() if self._pooler_is_older else schedule.IDLE_S
