"""Records the commands and flags that a test has run to success over SSH.

`@completes("db.dump --at >pipe db.load <pipe")` fails a test that has not. A flag or a pipe belongs
to the command before it. tests/unit/test_command_coverage.py requires such a test for each of them.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pytest

from pgha.hosts.ssh.machines import TEST_SSH_CONFIG

completes = pytest.mark.completes
PIPE_IN, PIPE_OUT = "<pipe", ">pipe"
COMPLETED = set[str]()
_LONG_FLAGS = {"-c": "--command", "-f": "--force"}


def uses(words: Iterable[str]) -> Iterator[str]:
    """Yield each command of a marker, and each of its flags as `COMMAND FLAG`.

    >>> [*uses("db.dump --at db.load <pipe".split())]
    ['db.dump', 'db.dump --at', 'db.load', 'db.load <pipe']
    """
    command = ""
    for word in words:
        if _is_flag(word):
            yield f"{command} {word}"
        else:
            yield (command := word)


def _is_flag(word: str) -> bool:
    return word.startswith("--") or word in (PIPE_IN, PIPE_OUT)


def record_command(
    words: Sequence[str], exit_code: int, environ: Mapping[str, str] = os.environ
) -> None:
    """Count a command line, unless it failed, changed nothing by request, or ran locally.

    environ: the environment in which it ran.
    """
    on_lab_hosts = os.environ.get("PYTEST_CURRENT_TEST", "").startswith("tests/lab/")
    is_preview = {"--dry-run", "--show-commands", "--help"} & set(words)
    if words and exit_code == 0 and not is_preview and (on_lab_hosts or TEST_SSH_CONFIG in environ):
        flags = (_LONG_FLAGS.get(word, word).partition("=")[0] for word in words[1:])
        COMPLETED.update(uses((words[0], *filter(_is_flag, flags))))
