"""`pgha-node VERB key=value … [< JSON]`: runs one verb and prints one JSON result.

The exit code is 0 for success, 3 for a refusal, and 1 for a failure.

`pgha-node session` reads one {"verb": …, "args": {…}} per line and prints one result per line,
until its input ends. So several verbs need only one start of Python.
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
from pgha.node.backup import remote_access
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.verbs import handlers, verbs
from pgha.protocol.verbs import Steer
from pgha.time_scale import scaled

STDIN_TIMEOUT_S = scaled(3.0)


def main(argv: Sequence[str] | None = None) -> int:
    """Run the verb on the command line, and return the exit code."""
    words = list(sys.argv[1:] if argv is None else argv)
    os.umask(0o077)
    if not words or words[0].startswith("-"):
        print("usage: pgha-node VERB key=value … [< JSON]", file=sys.stderr)
        return 1
    if words[0] == "session":
        return _run_session()
    if words[0] == "hand_out" and (lent := remote_access.allowed_command(words[1:])):
        return _exec_pgbackrest(lent)
    try:
        return _print_result(
            *verbs.run_any(words[0], {**parse_arguments(words[1:]), **_stdin_values()})
        )
    except (VerbError, OSError) as error:
        # The caller of `hand_out` reads WAL from standard output; the first line carries the error.
        return _print_result(*verbs.failure(error))


def _exec_pgbackrest(command: Sequence[str]) -> int:
    """Execute the pgBackRest process that a standby's backup requests.

    Returns only if refused.
    """
    try:
        node, role = state.read_node(), state.read_assignment().role
        if why := remote_access.refusal_reason(node, role, os.environ.get("SSH_CONNECTION", "")):
            raise Refused("not-lent", why)
    except VerbError as error:
        # The caller uses standard output for its protocol, and quotes standard error.
        print(error.message, file=sys.stderr)
        return error.exit_code
    return os.execve(command[0], list(command), {**os.environ, "PGOPTIONS": session.options()})


def parse_arguments(words: Sequence[str]) -> dict[str, str]:
    """Parse `key=value` arguments into a dictionary.

    Raises Failed("usage").
    """
    found: dict[str, str] = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not equals or not key:
            raise Failed("usage", f"Internal error: argument {word!r} is not key=value.")
        found[key] = value
    return found


def _stdin_values() -> dict[str, Any]:
    """Read further arguments as JSON from standard input, if any.

    Secrets are passed this way.
    """
    try:
        mode = os.fstat(0).st_mode
    except OSError:
        return {}
    has_stdin = stat.S_ISFIFO(mode) or stat.S_ISREG(mode) or stat.S_ISSOCK(mode)
    # Do not wait forever on an open pipe that sends nothing; the verb reports missing arguments.
    text = sys.stdin.read() if has_stdin and select.select([0], [], [], STDIN_TIMEOUT_S)[0] else ""
    if not text.strip():
        return {}
    try:
        values = json.loads(text)
    except ValueError as error:
        raise Failed("usage", "Internal error: pgha-node's input is not valid JSON.") from error
    if not isinstance(values, dict):
        raise Failed("usage", "Internal error: pgha-node's input is not a JSON object.")
    return values


def _run_session() -> int:
    # Import the proxy verbs now, or clients would wait for the import later.
    handlers.find(Steer.verb)
    for line in sys.stdin:
        _print_result(0, verbs.handle_request(line))
    return 0


def _print_result(code: int, answer: object) -> int:
    sys.stdout.write(answer if isinstance(answer, str) else json.dumps(answer) + "\n")
    sys.stdout.flush()
    return code


if __name__ == "__main__":
    sys.exit(main())
