"""The messages between agents, and their JSON form.

Pure.

The names of the classes and of their fields are part of the wire format.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any

from pgha.protocol.report import Role


@dataclass(frozen=True)
class Beat:
    """A heartbeat: the sender's state, sent to every other node at short intervals.

    term: the sender's term.
    role: the sender's assigned role.
    leads: the sender is the primary of `term`, even if it is in crash recovery or restarting.
    serving: the sender's PostgreSQL accepts connections as the primary.
    opened: the gate is open: a majority has a commit of this term, so clients may connect.
    out_s: how long the primary has not been serving, in seconds.
    up: the nodes that every Pgpool-II should have attached.
    voters: the nodes that the primary counts as voters; empty if all count.
    able: the sender is a data node that could become the primary.
    standing: the term in which the sender is a candidate or is being promoted; 0 if neither.
    stopped: an operator has stopped the sender.
    hears: the nodes from which the sender has recently received messages.
    steps_left: how many verbs the election's winner still needs to become the primary.
    frontend: the sender's address on the frontend network, if known.
    listens: the sender's PostgreSQL is running, and so should accept TCP connections.
    reaches, misses_backend, misses_frontend: as in `Outcomes`.
    stalled: the sender's own disk is so slow that it may be what commits wait for.
    symptom: how the primary has been failing its clients for a while (a `Symptom`), if it has.
    gave_way: the sender has just stepped down because of such a symptom.
    doubts: the nodes from which the sender wants a heartbeat at every tick.
    hurries: the sender heeds `doubts`, which an older image does not.
    starved: the sender's agent has recently lacked CPU time.
    replaced: the sender was recently replaced as the primary although it was running.
    roles_serial: changes with the sender's Pgpool-II roles; 0 from an older image.
    rejects_logins: the sender is a standby that does not accept its clients' logins.
    """

    term: int
    role: Role
    leads: bool = False
    serving: bool = False
    opened: bool = False
    out_s: float = 0.0
    up: tuple[str, ...] = ()
    voters: tuple[str, ...] = ()
    able: bool = False
    standing: int = 0
    stopped: bool = False
    hears: tuple[str, ...] = ()
    steps_left: int = 0
    frontend: str = ""
    listens: bool = False
    reaches: tuple[str, ...] = ()
    misses_backend: tuple[str, ...] = ()
    misses_frontend: tuple[str, ...] = ()
    stalled: bool = False
    symptom: str = ""
    gave_way: bool = False
    doubts: tuple[str, ...] = ()
    hurries: bool = False
    starved: bool = False
    replaced: bool = False
    roles_serial: int = 0
    rejects_logins: bool = False


@dataclass(frozen=True)
class Ask:
    """A PreVote request, which asks if the recipient would vote for the sender in `term`.

    The answer changes no state.
    """

    term: int


@dataclass(frozen=True)
class Would:
    """The reply to a PreVote request (`Ask`).

    term: the term of the request.
    known: the sender's own term.
    yes: the sender would vote for the requesting node.
    why: the reason for a refusal.
    """

    term: int
    known: int
    yes: bool
    why: str = ""


@dataclass(frozen=True)
class Request:
    """A candidate's request for a vote in `term` (Raft's RequestVote)."""

    term: int


@dataclass(frozen=True)
class Grant:
    """A vote.

    It is on disk, and the voter accepts no more WAL of earlier terms.

    term: the term of the vote.
    timeline, lsn: the end of the voter's WAL; both 0 if it has no WAL.
    """

    term: int
    timeline: int
    lsn: int


@dataclass(frozen=True)
class Deny:
    """The refusal of a vote.

    term: the term of the request.
    known: the sender's own term.
    why: the reason for the refusal.
    """

    term: int
    known: int
    why: str = ""


Message = Beat | Ask | Would | Request | Grant | Deny

_KINDS: Mapping[str, type[Message]] = {
    kind.__name__.lower(): kind for kind in (Beat, Ask, Would, Request, Grant, Deny)
}


# A fragmented datagram is lost if any fragment is, and one above 64 KiB cannot be sent. A reason
# may contain a program's whole error output and is only for people, so it is truncated.
MAX_REASON_CHARS = 300


def to_document(message: Message) -> dict[str, Any]:
    """Convert a message to a dictionary for `json.dumps`."""
    values = ((f, getattr(message, f.name)) for f in fields(message))
    # Defaults are omitted, because encoding and parsing them is much of an idle agent's work.
    document = {f.name: list(v) if isinstance(v, tuple) else v for f, v in values if v != f.default}
    if "why" in document:
        document["why"] = document["why"][:MAX_REASON_CHARS]
    return {"kind": type(message).__name__.lower(), **document}


def from_document(document: Mapping[str, Any]) -> Message:
    """Parse the output of `to_document`.

    Unknown fields are ignored, so that nodes of different versions can communicate. Raises
    ValueError for an invalid document.
    """
    try:
        kind = _KINDS[document["kind"]]
        known = {f.name: str(f.type) for f in fields(kind)}
        values: dict[str, Any] = {
            k: tuple(v) if isinstance(v, list) else v for k, v in document.items() if k in known
        }
        if "role" in values:
            values["role"] = Role(values["role"])
        wrong = [name for name, value in values.items() if not _has_type(known[name], value)]
        if wrong:
            raise ValueError(f"fields of the wrong type: {', '.join(wrong)}")
        return kind(**values)
    except (KeyError, TypeError) as error:
        raise ValueError(f"invalid agent message: {error}") from error


def _has_type(kind: str, value: object) -> bool:
    """Tell whether a value has a field's type, so that bad input cannot crash the election."""
    if kind == "int":
        return isinstance(value, int) and not isinstance(value, bool) and value >= 0
    if kind == "float":
        return isinstance(value, (int, float)) and not isinstance(value, bool)
    if kind.startswith("tuple"):
        return isinstance(value, tuple) and all(isinstance(part, str) for part in value)
    return isinstance(value, {"bool": bool, "str": str, "Role": Role}[kind])
