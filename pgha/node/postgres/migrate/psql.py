"""Runs psql for a copy or a move, on either server. Text passes through in any encoding."""

from __future__ import annotations

import contextlib
import re
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Mapping
from typing import IO, Self, cast

from pgha.commands import postgres as commands
from pgha.commands.source import with_hint
from pgha.node import process
from pgha.node.errors import Failed
from pgha.node.postgres.disk.data import bindir

_END = "pgha: end of output"


class PsqlFailed(Failed):
    """A server refused a connection or a statement.

    apart: the connection itself failed.
    """

    def __init__(self, server: str, done: process.ProcessResult) -> None:
        # PostgreSQL 17, "psql", "Exit Status".
        self.reason, self.apart = "timed out" if done.status < 0 else done.reason, done.status == 2
        self.output = done.stderr
        why = re.sub(r"^psql:<stdin>:\d+: ", "", self.reason)
        super().__init__("source", with_hint(f"A request to {server} failed: {why.rstrip('.')}."))


@contextlib.contextmanager
def explained(what: str, remedy: str = "") -> Iterator[None]:
    """Put sentences before and after the error of a request that fails within the block."""
    try:
        yield
    except PsqlFailed as error:
        remedy *= not (error.apart or error.reason == "timed out")
        raise Failed(error.code, f"{what} {error.message} {remedy}".rstrip()) from error


class Psql:
    """A session that ends at its first error.

    server: its name in messages.
    """

    def __init__(self, server: str, target: str, env: Mapping[str, str]) -> None:
        self._server, self._errors = server, tempfile.TemporaryFile()  # noqa: SIM115
        self._psql = subprocess.Popen(
            commands.psql(bindir(), target),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            env=process.environment(env),
        )
        self._input, self._output = (
            cast(IO[bytes], f) for f in (self._psql.stdin, self._psql.stdout)
        )

    def run(self, text: str, timeout_s: float) -> list[str]:
        """Run a script whose statements are all terminated, and return its output lines.

        Raises PsqlFailed, after which the session is over.
        """
        timer, lines = threading.Timer(timeout_s, self._psql.kill), list[str]()
        earlier_bytes = self._errors.seek(0, 2)  # An earlier script may have expected an error.
        timer.start()
        try:
            with contextlib.suppress(BrokenPipeError):  # Its error is reported below.
                self._input.write(f"{text}\n\\echo {_END}\n".encode(errors="surrogateescape"))
                self._input.flush()
            for raw in self._output:
                if (line := raw.decode(errors="surrogateescape").removesuffix("\n")) == _END:
                    return lines
                lines.append(line)
        finally:
            timer.cancel()
        status = self._psql.wait()
        self._errors.seek(earlier_bytes)
        said = self._errors.read().decode(errors="replace")
        raise PsqlFailed(self._server, process.ProcessResult(status, "", said))

    def close(self) -> None:
        with contextlib.suppress(BrokenPipeError):
            self._input.close()
        try:
            self._psql.wait(1.0)
        except subprocess.TimeoutExpired:
            self._psql.kill()
            self._psql.wait()
        self._output.close()
        self._errors.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def run_once(
    server: str, target: str, env: Mapping[str, str], text: str, timeout_s: float
) -> list[str]:
    """Run a script in a new session, and return its non-empty lines for a report.

    Raises PsqlFailed.
    """
    with Psql(server, target, env) as session:
        lines = filter(None, session.run(text, timeout_s))
        return [each.encode(errors="surrogateescape").decode(errors="replace") for each in lines]
