"""One line asked, one answered: {"verb": …, "args": {…}} → what the verb says, and its `exit`."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any

from pgha.node.verbs import verbs


def answer(line: str | bytes, *, only: Collection[str] = ()) -> dict[str, Any]:
    """only: the verbs that are done here, where not each is."""
    try:
        request = json.loads(line)
        verb, values = str(request["verb"]), dict(request.get("args") or {})
    except (ValueError, KeyError, TypeError):
        return _refusal("The line is not a valid request.")
    if only and verb not in only:
        return _refusal(f"Only these requests are supported here: {', '.join(only)}.")
    code, told = verbs.run(verb, values)
    return {**told, "exit": code}


def _refusal(why: str) -> dict[str, Any]:
    return {"ok": False, "code": "usage", "error": why, "exit": 1}
