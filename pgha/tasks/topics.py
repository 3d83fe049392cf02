"""Explains a problem code or a variable, for `help`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from difflib import get_close_matches
from textwrap import TextWrapper

from pgha.messages import problem_codes
from pgha.settings.variables import BY_NAME


def topic_names() -> list[str]:
    return [*(row[0] for row in problem_codes.rows()), *BY_NAME]


def explain(word: str) -> list[str]:
    """Return the paragraphs about a code or a variable; none if the word is neither."""
    bare = word.strip("[]")
    return [*_explain_code(bare.lower())] or [*_explain_variable(bare.partition("=")[0].upper())]


def wrapped(paragraphs: list[str]) -> str:
    fill = TextWrapper(80, break_long_words=False, break_on_hyphens=False).fill
    return "\n\n".join(map(fill, paragraphs))


def related(word: str) -> str:
    """Return the lines that follow an error about an unknown word: where else to look."""
    texts = {code: meaning for code, _, meaning, _ in problem_codes.rows()}
    texts |= {name: each.text for name, each in BY_NAME.items()}
    mentions = re.compile(rf"(?i)(?<![a-z]){re.escape(word)}").search
    near = [*dict.fromkeys((*filter(mentions, texts), *(n for n in texts if mentions(texts[n]))))]
    near = near[:8] or get_close_matches(word, texts, cutoff=0.8)
    names = f"\nRelated problem codes and variables: {', '.join(near)}" if near else ""
    return f"{names}\nSymptoms and error messages: docs/guides/failures.md"


def _explain_code(wanted: str) -> Iterator[str]:
    found = [row for row in problem_codes.rows() if row[0] == wanted]
    for code, effect, meaning, remedy in found:
        yield f"{code}: {meaning} {problem_codes.EFFECTS[effect]}"
        yield f"Usual remedy: {remedy}."
    if found:
        page = f"docs/{problem_codes.guide(wanted)}"
        yield f"`pgha status` prints the exact remedy for your cluster. More: {page}"


def _explain_variable(name: str) -> Iterator[str]:
    if variable := BY_NAME.get(name):
        yield f"{name}: {variable.meaning}"
        yield f"It takes {variable.kind.expected}. Default: {variable.default or 'empty'}."
        yield "Set it in the env file, then run `pgha apply`. `pgha config` shows its value."
