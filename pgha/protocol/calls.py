"""A call of a verb, and its wire format: `pgha-node NAME key=value … [< JSON]`.

An argument that has its default value is not sent, so that an image which predates it still
accepts the call. Secrets and `Json` arguments travel on standard input.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, ClassVar, Generic, Self, TypeAlias, TypeVar, cast, dataclass_transform

from pgha.commands.base import Command, Secret
from pgha.commands.lsn import format_lsn, parse_lsn
from pgha.commands.selection import Selection
from pgha.protocol.recovery import RecoveryTarget
from pgha.protocol.releases import Release
from pgha.protocol.report import Upgrade, from_json, to_json

R = TypeVar("R")
# The name of an argument's type selects its encoding.
Term: TypeAlias = int
Lsn: TypeAlias = int | None
Names: TypeAlias = tuple[str, ...]
Json: TypeAlias = Any
# Keys that any call may carry. `ok` appears if one verb's result is relayed as another's input.
_ENVELOPE_KEYS = {"by", "why", "offline", "report", "ok"}
_RECOVERY_TARGET_ARGUMENTS = {
    "kind": "str",
    "value": "str",
    "chosen": "str",
    "accepts_loss": "bool",
}


class UnknownArguments(ValueError):
    """A call has arguments that its verb does not declare in this release."""


def _require_valid(value: R, is_valid: bool) -> R:
    if not is_valid:
        raise ValueError
    return value


_DECODERS: Mapping[str, Callable[[Any], object]] = {
    "str": lambda value: _require_valid(value, isinstance(value, str)),
    "Secret": lambda value: Secret(_require_valid(value, isinstance(value, str))),
    "int": lambda value: int(str(value)),
    "float": float,
    "bool": lambda value: str(value).lower() in ("true", "1", "yes", "on"),
    "Term": lambda value: _require_valid(int(value), 0 < int(str(value)) < 0xFFFFFFFF),
    "Lsn": lambda value: value if isinstance(value, int) else parse_lsn(value) if value else None,
    "Names": lambda v: tuple(filter(None, v.split(",") if isinstance(v, str) else v)),
    "list[str]": lambda value: list(json.loads(value)),
    "Upgrade": lambda value: from_json(json.loads(value), Upgrade),
    "Selection": lambda value: from_json(json.loads(value), Selection),
    "Json": lambda value: value,
}
_ENCODERS: Mapping[str, Callable[[Any], str | int]] = {
    "float": lambda value: int(value) if value == int(value) else str(value),
    "bool": lambda value: str(value).lower(),
    "Lsn": format_lsn,
    "Names": ",".join,
    "list[str]": json.dumps,
    "Selection": lambda value: json.dumps(to_json(value), separators=(",", ":")),
    "Upgrade": lambda value: json.dumps(to_json(value), separators=(",", ":")),
}


@dataclass_transform(frozen_default=True)
class Call(Generic[R]):
    """The base class of verb calls.

    A subclass declares one verb. The class name in snake case is the verb's name, the annotations
    are its arguments, and R is the type of its result. A trailing underscore is not part of an
    argument's name on the wire.

    A subclass looks like a dataclass but is not one: dataclasses generate code, which would slow
    down every start of `pgha-node`.
    """

    verb: ClassVar[str]
    first_release: ClassVar[Release]

    def __init_subclass__(cls, since: Release | None = None) -> None:
        super().__init_subclass__()
        if since is not None:
            cls.first_release = since
        cls.verb = re.sub(r"\B(?=[A-Z])", "_", cls.__name__).lower()

    def __init__(self, *values: object, **named: object) -> None:
        vars(self).update(zip(type(self).__annotations__, values, strict=False), **named)

    def _arguments_to_send(self) -> Iterator[tuple[str, str, Any]]:
        """Yield the wire name, type name and value of each argument that is not at its default."""
        for name, kind in type(self).__annotations__.items():
            value = getattr(self, name)
            if kind == "RecoveryTarget":
                yield from (
                    (n, k, v)
                    for n, k in _RECOVERY_TARGET_ARGUMENTS.items()
                    if (v := getattr(value, n))
                )
            elif value != getattr(type(self), name, ...):
                yield name.removesuffix("_"), kind, value

    @property
    def args(self) -> dict[str, str | int]:
        """The encoded arguments that go on the command line: all but secrets and JSON."""
        public = (each for each in self._arguments_to_send() if each[1] not in ("Secret", "Json"))
        return {name: _ENCODERS[kind](v) if kind in _ENCODERS else v for name, kind, v in public}

    @property
    def secrets(self) -> dict[str, Secret]:
        return {name: value for name, kind, value in self._arguments_to_send() if kind == "Secret"}

    @property
    def words(self) -> tuple[str, ...]:
        """The `pgha-node` command line of this call."""
        return ("pgha-node", self.verb, *(f"{name}={value}" for name, value in self.args.items()))

    @property
    def stdin(self) -> Secret | None:
        values = {name: value for name, kind, value in self._arguments_to_send() if kind == "Json"}
        values |= {name: value.reveal() for name, value in self.secrets.items()}
        return Secret(json.dumps(values)) if values else None

    def command(self, user: str = "postgres") -> Command:
        return Command(self.words, self.stdin, user)

    @classmethod
    def parse(cls, values: Mapping[str, Any]) -> Self:
        """Build a call from its wire arguments.

        Raises ValueError for a missing, unknown or invalid argument.
        """
        left, found = dict(values), dict[str, object]()

        def take(key: str, kind: str) -> Any:
            try:
                return _DECODERS[kind](left.pop(key))
            except (KeyError, TypeError, ValueError, AttributeError) as error:
                raise ValueError(
                    f"Internal error: {key}= is missing or not a valid {kind}."
                ) from error

        for name, kind in cls.__annotations__.items():
            if kind == "RecoveryTarget":
                found[name] = RecoveryTarget(
                    **{n: take(n, k) for n, k in _RECOVERY_TARGET_ARGUMENTS.items() if n in left}
                )
            elif name.removesuffix("_") in left or not hasattr(cls, name):
                found[name] = take(name.removesuffix("_"), kind)
        if unknown := sorted(left.keys() - _ENVELOPE_KEYS):
            raise UnknownArguments(f"Internal error: unknown arguments: {', '.join(unknown)}.")
        return cls(**found)

    def result(self, document: Any) -> R:
        """Convert the verb's JSON reply to its result type."""
        return cast(R, document)


class Operation(Call[str]):
    """A verb that runs on a node, and replies with a message and the node's report."""


class Job(Call[str]):
    """A verb that can also run in a helper container, and replies with a message."""
