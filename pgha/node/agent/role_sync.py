"""Copies Pgpool-II's roles and the internal passwords if this node has missed their change."""

from __future__ import annotations

import contextlib
import itertools
import json
from collections.abc import Callable, Mapping

from pgha.node.agent import internal_passwords
from pgha.node.election.messages import Beat
from pgha.node.errors import VerbError
from pgha.node.pgpool import passwords as pgpool_roles
from pgha.node.postgres import sql
from pgha.node.postgres.transfer import upstream, wal_client
from pgha.node.state import Node
from pgha.node.verbs import verbs
from pgha.protocol import paths

# An older image answers this request as it answers `roles`.
ROLES_AND_KEY_ID = "roles and key ID"


def encode_roles(wants: str) -> bytes:
    """Return this node's Pgpool-II roles and their version, as one line of JSON."""
    with pgpool_roles.write_lock():
        more = [pgpool_roles.current_key_id()] * (wants == ROLES_AND_KEY_ID)
        return json.dumps([*pgpool_roles.read_versioned(), *more]).encode() + b"\n"


class RoleSync:
    """Asks the other nodes in turn for newer roles, unless neither side has changed since.

    beats: the live nodes' heartbeats, which the agent keeps current.
    lacks_stream: this node is in service but does not stream, which the agent keeps current too.
    is_primary: this node accepts writes; likewise.
    """

    def __init__(self, node: Node, log: Callable[[str], None]) -> None:
        self._node, self._log = node, log
        self._others, self._asked = itertools.cycle(node.others), dict[str, object]()
        self.beats: Mapping[str, Beat] = {}
        self.lacks_stream = self.is_primary = self._role_may_be_outdated = False

    def run_once(self) -> None:
        self._ask_next_node()
        # A new primary gives the replication role the password from the file that it has by then.
        if self._role_may_be_outdated and self.is_primary:
            values = {"by": "agent", "why": "this node has copied the internal passwords"}
            self._role_may_be_outdated = verbs.run("put_right", values, report=False)[0] != 0
        elif not self.lacks_stream:
            self._role_may_be_outdated = False

    def _ask_next_node(self) -> None:
        other = next((member.name for member in self._others), "")
        if (beat := self.beats.get(other)) is None or paths.INITIALISING.exists():
            return
        seen = beat.roles_serial, beat.leads, pgpool_roles.read_versioned()
        # A node with an older image does not tell its version.
        if seen != self._asked.get(other) or not beat.roles_serial:
            # The node is down, or its image does not know this request.
            with contextlib.suppress(VerbError, OSError, ValueError, TypeError):
                if self._copy_roles_from(other, beat.leads):
                    self._log(f"copied Pgpool-II's roles from {other}")
                self._asked[other] = seen
        # An interrupted change may have reached only some nodes' files, with no new version of the
        # roles. A node that becomes the primary gives the role the password from its own file.
        if beat.serving and self.lacks_stream and self._rejects_password(other):
            # The next turn tries again.
            with contextlib.suppress(VerbError, OSError, ValueError, TypeError):
                # A primary that has missed a whole change copies this node's files instead.
                is_outdated = self._read_roles(other)[0] < pgpool_roles.read_versioned()[0]
                if not is_outdated and self._copy_internal_passwords(other):
                    self._log(f"copied the internal passwords from {other}")

    def _rejects_password(self, primary: str) -> bool:
        try:
            sql.ask(upstream.database_connection(self._node, primary), "")
        except sql.SqlFailed as error:
            return "password authentication failed" in error.done.stderr
        return False

    def _copy_internal_passwords(self, other: str) -> bool:
        key = wal_client.key()
        with wal_client.ask(self._node, other, wants="own passwords", secret=key) as coming:
            line = coming.stream.readline()
            coming.verify()
        changed = internal_passwords.write_files(line, key)
        self._role_may_be_outdated |= changed
        return changed

    def _read_roles(self, other: str) -> tuple[int, str, str]:
        """Return the version and text of a node's roles, and their key's ID if it tells that."""
        with wal_client.ask(self._node, other, wants=ROLES_AND_KEY_ID) as coming:
            line = coming.stream.readline()
            coming.verify()
        number, text, *key_id = json.loads(line)
        return int(number), str(text), str(key_id[0]) if key_id else ""

    def _copy_roles_from(self, other: str, is_primary: bool) -> bool:
        number, text, key_id = self._read_roles(other)
        if number > pgpool_roles.read_versioned()[0]:
            # The cluster's internal passwords may have changed too. Copy them first, because the
            # new version number marks everything as up to date.
            self._copy_internal_passwords(other)
        # Clusters of older releases may have different roles with the same version number. The
        # primary's roles win then.
        return pgpool_roles.adopt_if_newer(number, text, key_id, rather=is_primary)
