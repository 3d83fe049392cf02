"""An env file that would take unbounded time or memory to expand is rejected."""

from __future__ import annotations

import pytest

from pgha.messages.errors import Usage
from pgha.settings.envfile import MAX_DEPTH, MAX_LENGTH
from pgha.settings.load import parse


def error_text(text: str) -> str:
    with pytest.raises(Usage) as refusal:
        parse(text, source="a.env", environ={})
    return "\n".join((refusal.value.message, *refusal.value.details))


def nested_reference(depth: int) -> str:
    return "\nPOSTGRES_USER=" + "${NOBODY:-" * depth + "shop" + "}" * depth + "\n"


def test_references_may_be_nested_up_to_the_limit() -> None:
    assert parse(nested_reference(MAX_DEPTH), source="a.env", environ={}).postgres_user == "shop"


@pytest.mark.parametrize("depth", [MAX_DEPTH + 1, 50_000])
def test_references_nested_beyond_the_limit_are_rejected(depth: int) -> None:
    said = error_text(nested_reference(depth))
    assert "a.env:2" in said
    assert f"{MAX_DEPTH} levels" in said


@pytest.mark.parametrize("line", ["${A}${A}", "${NOBODY:-${A}${A}}", "${A:+${A}${A}}"])
def test_exponentially_growing_value_is_rejected_at_the_first_line_over_the_limit(
    line: str,
) -> None:
    text = "A=ab\n" + f"A={line}\n" * 60
    said = error_text(text.replace("A=", "BACKUP_KEY=").replace("{A", "{BACKUP_KEY"))
    assert "a.env:17" in said
    assert f"{MAX_LENGTH:,} characters" in said
