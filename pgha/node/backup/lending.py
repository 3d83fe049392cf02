"""Decide which pgBackRest another node may start on this one, to back up a standby."""

from __future__ import annotations

import re
from collections.abc import Sequence

from pgha.node import paths
from pgha.node.backup.commands import PROGRAM

# What pgBackRest tells the one on the other node, and with which values. Any other option could
# have it write, or read files that are no database: a key that was stolen must not do that.
_LENT = {
    "config": re.escape(str(paths.BACKUP_CONF)),
    "pg1-path": re.escape(str(paths.DATA)),
    "pg1-socket-path": re.escape(str(paths.SOCKETS)),
    "remote-type": "pg",
    **dict.fromkeys(("exec-id", "lock", "pg1-port", "process", "stanza"), r"[\w.-]+"),
    "pg1-user": ".+",
    "log-level-file": "off",
    **dict.fromkeys(("log-level-console", "log-level-stderr"), "off|error|warn"),
}
_NEEDED = {"remote-type", "pg1-path"}


def lent(words: Sequence[str]) -> tuple[str, ...] | None:
    """What pgBackRest on another node asks of this one's, to read the database's files
    (`backup:remote`); None: these are other words."""
    *options, name = words or ("",)
    given = [option.partition("=") for option in options]
    names = [key.removeprefix("--") for key, _, _ in given]
    fits = all(
        key.startswith("--") and re.fullmatch(_LENT.get(key[2:], "(?!)"), value)
        for key, _, value in given
    )
    if name != "backup:remote" or not fits or not set(names) >= _NEEDED:
        return None
    return (PROGRAM, *options, name)
