"""A psql session that stays open, to the source server or to the local one.

A take-over makes the source refuse new connections, so it must have opened its own before.
"""

from __future__ import annotations

import json
import math
import time
from typing import Any, Self

from pgha.commands import session
from pgha.commands.source import Source
from pgha.node.errors import Failed
from pgha.node.postgres.migrate import programs, source_server
from pgha.node.postgres.migrate.psql import Psql
from pgha.node.state import Node

# Both servers write and read values in the same format, without losing digits.
_FORMATS = """SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 3;
SET bytea_output = hex; SET lc_monetary = 'C'; SET xmloption = content; SET row_security = off;
SET client_min_messages = error;
"""


class Connection(Psql):
    """A session with pgha's settings.

    deadline: the monotonic time at which any running statement is abandoned.
    """

    def __init__(self, where: str, target: str, env: dict[str, str]) -> None:
        super().__init__(where, target, env)
        self.deadline = math.inf
        try:
            self.run(session.statements() + _FORMATS)
        except Failed:
            self.close()
            raise

    @classmethod
    def to_source(cls, source: Source) -> Self:
        where = f"the database {source.first_database} on the source server"
        return cls(where, source.uri, source_server.client_environment(source))

    @classmethod
    def to_local(cls, node: Node, database: str) -> Self:
        target = programs.LocalServer(node).at(database)
        opened = cls(
            f"the database {database} on the primary", target, {"PGOPTIONS": programs.OPTIONS}
        )
        opened.run(session.NO_LOGGING_SQL)
        return opened

    def run(self, text: str, timeout_s: float = source_server.ASK_S) -> list[str]:
        return super().run(text, max(0.0, min(timeout_s, self.deadline - time.monotonic())))

    def value(self, expression: str, timeout_s: float = source_server.ASK_S) -> Any:
        """Return the value of an SQL expression, through JSON. Raises Failed."""
        return json.loads("".join(self.run(f"SELECT to_json({expression});", timeout_s)) or "null")
