"""Copies Pgpool-II's roles from other agents if they changed while this node was down."""

from __future__ import annotations

import contextlib
import itertools
import json
from collections.abc import Callable, Mapping

from pgha.node.agent import internal_passwords
from pgha.node.election.messages import Beat
from pgha.node.errors import VerbError
from pgha.node.pgpool import passwords as pgpool_roles
from pgha.node.postgres.transfer import wal_client
from pgha.node.state import Node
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
    """

    def __init__(self, node: Node, log: Callable[[str], None]) -> None:
        self._node, self._log = node, log
        self._others, self._asked = itertools.cycle(node.others), dict[str, object]()
        self.beats: Mapping[str, Beat] = {}

    def run_once(self) -> None:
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

    def _copy_internal_passwords(self, other: str, *, only_if_begun: bool = False) -> None:
        key = wal_client.key()
        with wal_client.ask(self._node, other, wants="own passwords", secret=key) as coming:
            line = coming.stream.readline()
            coming.verify()
        internal_passwords.write_files(line, key, only_if_begun=only_if_begun)

    def _copy_roles_from(self, other: str, is_primary: bool) -> bool:
        with wal_client.ask(self._node, other, wants=ROLES_AND_KEY_ID) as coming:
            line = coming.stream.readline()
            coming.verify()
        number, text, *key_id = json.loads(line)
        own_number = pgpool_roles.read_versioned()[0]
        if int(number) > own_number:
            # The cluster's internal passwords may have changed too. Copy them first, because the
            # new version number marks everything as up to date.
            self._copy_internal_passwords(other)
        elif is_primary and key_id and int(number) == own_number:
            # An interrupted change may have reached only some nodes' files, and the primary gives
            # the replication role the password from its own. An older image sends no key ID, and
            # does not tell whether a change has begun.
            self._copy_internal_passwords(other, only_if_begun=True)
        # Clusters of older releases may have different roles with the same version number. The
        # primary's roles win then.
        return pgpool_roles.adopt_if_newer(int(number), str(text), *key_id, rather=is_primary)
