"""A node as it is, beside what the settings want of it. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from pgha.operations.apply.differences import PASSWORDS, SETTINGS, agent_reads
from pgha.operations.apply.rolling import Renewal
from pgha.operations.apply.wanted import Wanted
from pgha.provision.actual import Actual


@dataclass(frozen=True)
class Pair:
    """A node as it is and as the settings want it."""

    now: Actual
    wanted: Wanted

    @property
    def stale(self) -> bool:
        """It needs another container: for its options or its image."""
        now, wanted = self.now, self.wanted
        other = now.image != now.newest or any(now.made[k] != v for k, v in wanted.made.items())
        return bool(now.made) and other

    @property
    def new_server_settings(self) -> bool:
        """Whether the file that users write says something else now."""
        return self.now.files.get(SETTINGS) != self.wanted.files[SETTINGS]

    @property
    def renewal(self) -> Renewal:
        """What has to be done to it."""
        old = self.now.files
        files = tuple(
            f
            for f in self.wanted.written
            if f.path not in PASSWORDS and old.get(f.path) != f.content.reveal()
        )
        return Renewal(files, self.stale, agent_reads(self.now, self.wanted))
