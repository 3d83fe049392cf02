"""`pgha-node VERB key=value … [< JSON]`: one verb, one JSON answer; exit 0 done, 3 refused, 1 not.

`pgha-node session` reads {"verb": …, "args": {…}} a line and answers a line each, until the end of
its input: several verbs cost one start of Python.
"""

from __future__ import annotations

import json
import os
import select
import stat
import sys
from collections.abc import Sequence
from typing import Any

from pgha.commands import session
from pgha.node import state
from pgha.node.backup import lending
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.verbs import handlers, verbs
from pgha.protocol.verbs import Steer

STDIN_S = 3.0


def main(argv: Sequence[str] | None = None) -> int:
    """Do what the words say; the exit code."""
    words = list(sys.argv[1:] if argv is None else argv)
    os.umask(0o077)
    if not words or words[0].startswith("-"):
        print("usage: pgha-node VERB key=value … [< JSON]", file=sys.stderr)
        return 1
    if words[0] == "session":
        return _session()
    if words[0] == "hand_out" and (lent := lending.lent(words[1:])):
        return _lend(lent)
    try:
        return _say(*verbs.run_any(words[0], {**arguments(words[1:]), **_stdin_values()}))
    except (VerbError, OSError) as error:
        # hand_out's reader takes standard output for WAL; its first line says what is wrong.
        return _say(*verbs.failure(error))


def _lend(words: Sequence[str]) -> int:
    """Become the pgBackRest that a standby's backup asks for. Returns only if that is refused."""
    try:
        node, role = state.read_node(), state.read_assignment().role
        if why := lending.refusal(node, role, os.environ.get("SSH_CONNECTION", "")):
            raise Refused("not-lent", why)
    except VerbError as error:
        # The caller takes standard output for its protocol, and quotes standard error.
        print(error.message, file=sys.stderr)
        return error.exit_code
    return os.execve(words[0], list(words), {**os.environ, "PGOPTIONS": session.options()})


def arguments(words: Sequence[str]) -> dict[str, str]:
    """`key=value` words → their values. Raises Failed("usage")."""
    found: dict[str, str] = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not equals or not key:
            raise Failed("usage", f"Internal error: argument {word!r} is not key=value.")
        found[key] = value
    return found


def _stdin_values() -> dict[str, Any]:
    """More arguments from standard input, where something is fed to it: secrets come that way."""
    try:
        mode = os.fstat(0).st_mode
    except OSError:
        return {}
    fed = stat.S_ISFIFO(mode) or stat.S_ISREG(mode) or stat.S_ISSOCK(mode)
    # Where nothing comes and nobody closes it, it is not waited for: the verb says what it lacks.
    text = sys.stdin.read() if fed and select.select([0], [], [], STDIN_S)[0] else ""
    if not text.strip():
        return {}
    try:
        values = json.loads(text)
    except ValueError as error:
        raise Failed("usage", "Internal error: pgha-node's input is not valid JSON.") from error
    if not isinstance(values, dict):
        raise Failed("usage", "Internal error: pgha-node's input is not a JSON object.")
    return values


def _session() -> int:
    handlers.find(Steer.verb)  # Import now what clients would otherwise wait for.
    for line in sys.stdin:
        _say(0, verbs.answer(line))
    return 0


def _say(code: int, answer: object) -> int:
    sys.stdout.write(answer if isinstance(answer, str) else json.dumps(answer) + "\n")
    sys.stdout.flush()
    return code


if __name__ == "__main__":
    sys.exit(main())
