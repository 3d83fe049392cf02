"""The agents' keys: the one with which a node signs, and those that it accepts. Pure.

Every node accepts every key with which any node signs. A change of the key keeps that true, as long
as all nodes have finished one of its three steps before any begins the next.

>>> KeyRing("old").accepting("new").signing_with("new").keys
('new', 'old')
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass


def key_id(key: str) -> str:
    """Return a name for a random key, which does not reveal it."""
    return hashlib.sha256(f"pgha key {key.strip()}".encode()).hexdigest()[:12]


@dataclass(frozen=True, repr=False)
class KeyRing:
    """The keys of one node.

    signing: the content of agent.key.
    accepted: the lines of agent.accepted, which is empty or missing except during a change.
    """

    signing: str
    accepted: tuple[str, ...] = ()

    @classmethod
    def parse(cls, signing: str, accepted: str) -> KeyRing:
        """Read the two files. Raises ValueError if one is damaged, since anybody knows zeros."""
        ring = cls(signing.strip(), tuple(accepted.split()))
        if not all(key and key.isprintable() for key in ring.keys):
            raise ValueError("the agents' key is damaged")
        return ring

    @property
    def keys(self) -> tuple[str, ...]:
        """All keys that the node accepts, beginning with the one with which it signs."""
        return tuple(dict.fromkeys((self.signing, *self.accepted)))

    @property
    def ids(self) -> tuple[str, ...]:
        return tuple(map(key_id, self.keys))

    def accepting(self, key: str) -> KeyRing:
        """Return the ring after the first step. It lists the old key too, for the second step."""
        return KeyRing(self.signing, tuple(dict.fromkeys((*self.keys, key))))

    def signing_with(self, key: str) -> KeyRing:
        """Return the ring after the second step."""
        return KeyRing(key, self.accepted)

    def without_old_keys(self) -> KeyRing:
        """Return the ring after the third step."""
        return KeyRing(self.signing)
