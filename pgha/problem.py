"""What is wrong, where, and what helps: `status` and `doctor` tell it. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum


class Level(StrEnum):
    """WARNING: it works, and will not for ever or not at its best. WRONG: it does not."""

    FINE = "fine"
    WARNING = "warning"
    WRONG = "wrong"


@dataclass(frozen=True)
class Problem:
    """One thing that is wrong.

    code: a stable name. node: a node or a host; None: the whole cluster.
    remedy: a command to type, or a sentence.
    level: for `doctor`, which also tells what is fine. (`status` has a verdict instead.)
    is_news: the verdict is without it.
    subject: tells apart problems with the same code and node, such as those of two databases.
    check, where: what `doctor` calls the code and the node.
    """

    code: str
    node: str | None
    message: str
    remedy: str = ""
    level: Level = Level.WARNING
    is_news: bool = field(default=False, compare=False, repr=False)
    subject: str = field(default="", compare=False, repr=False)

    @property
    def check(self) -> str:
        return self.code

    @property
    def where(self) -> str:
        return self.node or ""


def on_host(node: str, host: str) -> str:
    """Name a node in a message, with its host unless both have the same name."""
    return node if node == host else f"{node} on {host}"
