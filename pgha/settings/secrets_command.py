"""SECRETS_COMMAND: runs it, and reads what it prints as env lines. No message shows any of that."""

from __future__ import annotations

import contextlib
import io
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from pgha.errors import Usage
from pgha.plain_text import NoText, decoded
from pgha.settings.envfile import read
from pgha.settings.giving import Overrides, given_by, shell_of
from pgha.settings.mistakes import COMMAND, ENVIRONMENT
from pgha.settings.variables import BY_NAME

_MAX_BYTES = 1_000_000


class Unusable(ValueError):
    """What is wrong with the command or its output, as the end of a sentence."""


def with_secrets(
    text: str, *, source: str, environ: Mapping[str, str], cwd: Path
) -> Mapping[str, str]:
    """Return all that wins over an env file's text: the environment, then its command's output.

    The command is not run again if `environ` has its output already. Raises Usage.
    """
    shell = shell_of(environ)
    given = given_by(read(text.removeprefix("\ufeff"))[0], shell)[0][COMMAND]
    # None: a mistake in its line, which `parse` tells.
    if not given.value:
        return shell
    if isinstance(environ, Overrides) and environ.command == given.value:
        return environ
    try:
        return Overrides(shell, given.value, variables_in(_output(given.value, shell, cwd)))
    except Unusable as why:
        place = f"{source}:{given.line}" if given.line else f"the {ENVIRONMENT}"
        raise Usage(
            f"{COMMAND} of {place} {why}; nothing was contacted.",
            details=(f"It runs in {cwd}, and must print lines such as POSTGRES_PASSWORD=….",),
        ) from None


def variables_in(output: bytes) -> dict[str, str]:
    """Return our variables in the command's output. A `$` stands for itself. Raises Unusable."""
    # Not `dotenv_values`, which logs a wrong line and goes on.
    from dotenv.parser import parse_stream

    try:
        text = decoded(output)
    except NoText:
        raise Unusable("printed something that is no text in UTF-8") from None
    found = dict[str, str]()
    for key, value, original, error in parse_stream(io.StringIO(text)):
        if error or (key is not None and value is None):
            # A statement begins with the blank lines above it.
            line = original.line + re.split(r"\S", original.string, maxsplit=1)[0].count("\n")
            raise Unusable(f"printed something else than NAME=value in line {line}")
        if key in BY_NAME and key != COMMAND:
            found[key] = value or ""
    if not found:
        raise Unusable("printed no variable of pgha" if text.strip() else "printed nothing")
    # `echo BACKUP_KEY=$(pass …)` ends with 0 though pass has failed.
    if empty := [name for name, value in found.items() if BY_NAME[name].kind.hidden and not value]:
        raise Unusable(f"printed an empty {' and '.join(empty)}")
    return found


def _output(command: str, environ: Mapping[str, str], cwd: Path) -> bytes:
    """Run it without a time limit, since it may ask somebody. Its errors go where ours do."""
    try:
        with _terminal() as stdin:
            process = subprocess.Popen(
                command,
                shell=True,
                cwd=cwd,
                env={**os.environ, **environ},
                stdin=stdin,
                stdout=subprocess.PIPE,
            )
    except OSError as error:
        raise Unusable(f"cannot be started: {error.strerror}") from None
    with process:
        assert process.stdout is not None
        try:
            output = process.stdout.read(_MAX_BYTES + 1)
            if len(output) > _MAX_BYTES:
                raise Unusable("printed more than 1 MB")
            code = process.wait()
        except BaseException:
            process.terminate()
            raise
    if code:
        raise Unusable(f"failed with exit code {code}" if code > 0 else f"got signal {-code}")
    return output


@contextlib.contextmanager
def _terminal() -> Iterator[int]:
    """Yield the command's standard input. Ours may be a script or a dump that it must not read."""
    if os.isatty(0):
        yield 0
        return
    try:
        terminal = os.open("/dev/tty", os.O_RDWR)
    except OSError:
        terminal = os.open(os.devnull, os.O_RDONLY)
    try:
        yield terminal
    finally:
        os.close(terminal)
