"""What `--to` and `--life` mean in a repository: a life, a backup, a record of the WAL. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime

from pgha.node.backup import lineage, lives, route
from pgha.node.backup.lives import Life
from pgha.node.backup.route import Route, Wal
from pgha.node.errors import Refused


@dataclass(frozen=True)
class Question:
    """kind, value: the moment, as `route.route` takes it. present: the stanza of the nodes that
    run; "": none tells. current: they have just shipped all that they had. chosen: the stanza that
    the operator named."""

    kind: str = ""
    value: str = ""
    present: str = ""
    current: bool = False
    chosen: str = ""

    @property
    def at(self) -> float | None:
        return datetime.fromisoformat(self.value).timestamp() if self.kind == "time" else None


@dataclass(frozen=True)
class Answer:
    """life: whose log is replayed. before: the stanza of the life that was the cluster last."""

    life: Life
    route: Route
    before: str


@dataclass(frozen=True)
class Summary:
    """A life, as `inv backups` shows it. parent: the life that it was restored from, or the stanza
    of another cluster's. first, last: what can be restored. Times are seconds since 1970."""

    life: str
    present: bool
    began: float
    parent: str = ""
    last_commit: float | None = None
    first: float | None = None
    last: float | None = None


def find(found: Sequence[Life], asked: Question, wal_of: Callable[[Life], Wal]) -> Answer:
    """Answer a question. Raises Refused: "which-life", "outside", and as `route.route`."""
    at = asked.at
    meant = lives.meant(found, asked.chosen or asked.present, at)
    life = meant if at is None or asked.chosen else lives.at_time(meant, found, at)
    # An earlier life has no commit after its last one, unless hosts were lost with it.
    ended = life is not meant or (asked.current and life.stanza == asked.present)
    if at is not None and life.backups and not ended and at > (life.complete or 0.0):
        raise Refused("outside", "The repository's WAL does not reach that time.")
    way = route.route(life, wal_of(life), asked.kind, asked.value)
    return Answer(life, way, asked.present or _last(found, meant, asked).stanza)


def remark(answer: Answer, asked: Question) -> str:
    """Say why the data may not be those that the cluster had at that time; "": they are."""
    life, at = answer.life, asked.at
    if at is None:
        return ""
    if life.mark and life.mark.before and at < life.mark.at:
        return f"Backup history {life.stanza} began after that time: it has only its initial data."
    if at > (life.complete or 0.0) and not (asked.current and life.stanza == asked.present):
        return f"The WAL of {life.stanza} in the repository ends before that time."
    return ""


def _last(found: Sequence[Life], meant: Life, asked: Question) -> Life:
    """Return the life that was the cluster last, if no node tells. `meant` may have ended long ago:
    `--life` can name any, and a time before a drill means the life of that time."""
    living = lives.living(found)
    return meant if asked.chosen and meant in living else lives.last_active(living)


def summaries(cluster: str, found: Sequence[Life], present: str) -> tuple[Summary, ...]:
    """Describe the lives, oldest first. present: a stanza, or ""."""

    def summary(life: Life) -> Summary:
        parent = life.mark.parent if life.mark else ""
        return Summary(
            lineage.life_in(cluster, life.stanza) or life.stanza,
            life.stanza == present,
            life.born,
            lineage.life_in(cluster, parent) or parent,
            life.last_commit,
            *(lives.span(life, found) or ()),
        )

    return tuple(map(summary, sorted(found, key=lambda life: life.born)))
