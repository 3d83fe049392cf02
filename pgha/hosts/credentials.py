"""What hosts ask for beside a key: the passphrase of a key's file, and the password of sudo."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from pgha.commands.base import Secret
from pgha.waiting import Deadline

# Asks somebody at a terminal for a secret; the text says for which one.
Ask = Callable[[str], Secret | str]


# An agent that takes longer than this is asking a person.
_UNATTENDED_S = 0.5
# A key that was denied is not tried again for this long: each try prompts, and fails a login.
_DENIED_S = 30.0


class Approvals:
    """What SSH agents have been asked to sign, by all threads."""

    def __init__(self) -> None:
        self._pending: list[object] = []
        self._were_slow = False
        self._denied: dict[tuple[str, bytes], tuple[Deadline, str]] = {}

    @property
    def are_needed(self) -> bool:
        return self._were_slow or bool(self._pending)

    @contextmanager
    def pending(self) -> Iterator[None]:
        """Around a request for a signature."""
        self._pending.append(limit := Deadline(_UNATTENDED_S))
        try:
            yield
        finally:
            self._were_slow |= limit.passed
            self._pending.remove(limit)

    def deny(self, server: str, key: bytes, reason: str) -> None:
        self._denied[server, key] = Deadline(_DENIED_S), reason

    def denial(self, server: str, key: bytes) -> str:
        """Return why a key must not be tried at a server now; "" if it may."""
        limit, reason = self._denied.get((server, key), (Deadline(0), ""))
        return "" if limit.passed else reason


@dataclass
class Credentials:
    """passphrase: of every key's file that is locked. sudo: on every host. Empty where not known.

    by_file: passphrases that somebody was asked for. refused: the hosts where sudo wanted one.
    sudo_asked: somebody was asked for that of sudo, whatever he said.
    """

    passphrase: Secret = field(default_factory=lambda: Secret(""))
    sudo: Secret = field(default_factory=lambda: Secret(""))
    by_file: dict[Path, Secret] = field(default_factory=dict)

    refused: set[str] = field(default_factory=set)
    sudo_asked: bool = False
    approvals: Approvals = field(default_factory=Approvals, compare=False)

    def of(self, file: Path) -> Secret:
        """The passphrase of this file; empty where none is known."""
        return self.by_file.get(file, self.passphrase)
