"""Say which word of a command line is unknown, and what may have been meant. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from difflib import get_close_matches

# Only such a word is repeated. Any other may be a password, or a URI that holds one.
_NAME = re.compile(r"-{0,2}[a-z]+([._-][a-z]+)*")


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return " Did you mean failover?" for `failver`; "" if nothing is near.

    A dotted name is also found by its parts: `user` and `create` find `user.create`. Several
    names get a line of their own.
    """
    names = {name.lstrip("-"): name for name in sorted(known)}
    bare = word.lstrip("-").lower()
    near = [name for name in names if bare in name.split(".") or name.startswith(f"{bare}-")]
    near = near or get_close_matches(bare, names, n=1, cutoff=0.7)
    if len(near) > 1:
        return f"\nDid you mean {', '.join(names[n] for n in near[:-1])} or {names[near[-1]]}?"
    return f" Did you mean {names[near[0]]}?" if near else ""


def unknown_command(word: str, commands: Iterable[str]) -> str:
    """Return the sentence for a word that stands in a command's place."""
    said = f"There is no command {word}." if _NAME.fullmatch(word) else "There is no such command."
    return said + did_you_mean(word, commands)


def unknown_flag(word: str, owner: str, flags: Iterable[str], *, repeat: bool = True) -> str:
    """Return the sentence for a flag that `owner` lacks. repeat: False if it takes a password."""
    flag = f"flag {word}" if repeat and _NAME.fullmatch(word) else "such flag"
    return f"{owner} has no {flag}." + did_you_mean(word, (f for f in flags if f.startswith("--")))


def extra_word(word: str, command: str, known: Iterable[str]) -> str:
    """Return the sentence for a word too many after a command, without that word."""
    return f"{command} got an unexpected argument." + did_you_mean(word, known)
