"""The pages of the manual, and their code blocks."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from tests.integration.real_cluster import ROOT

DOCUMENTS = (*sorted(ROOT.glob("*.md")), *sorted((ROOT / "docs").rglob("*.md")))
TUTORIAL = ROOT / "docs" / "tutorial.md"
# Commands that are not run here, because test_packaging.py covers the installation. Scripts in bin/
# are skipped too.
INSTALL_COMMANDS = ("python3 -m venv .venv && .venv/bin/pip install -e .", ". .venv/bin/activate")


@dataclass(frozen=True)
class Block:
    """A fenced code block in a Markdown document."""

    document: Path
    line: int
    language: str
    text: str

    def __str__(self) -> str:
        return f"{self.document.name}:{self.line}"

    @property
    def commands(self) -> tuple[str, ...]:
        """The non-empty lines of a shell block, without comments."""
        lines = (re.sub(r"(^|\s)#.*", "", line).strip() for line in self.text.splitlines())
        return tuple(line for line in lines if line)


def blocks(language: str) -> list[Block]:
    found = []
    for document in DOCUMENTS:
        text = document.read_text()
        for match in re.finditer(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
            line = text.count("\n", 0, match.start()) + 1
            if match[1] == language:
                found.append(Block(document, line, match[1], match[2]))
    return found


def tutorial_steps() -> list[tuple[str, str]]:
    """Return each block of the tutorial's commands, with the output that is shown after it."""
    found = re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", TUTORIAL.read_text())
    (_, installation), *steps = found
    assert tuple(installation.splitlines()) == INSTALL_COMMANDS
    assert [language for language, _ in steps] == ["sh", "text"] * (len(steps) // 2)
    return [(typed, shown) for (_, typed), (_, shown) in zip(steps[::2], steps[1::2], strict=True)]


def missing_lines(shown: str, output: str) -> list[str]:
    """Return the lines of an example that the real output does not have, in that order.

    `…` stands for any text. A number may be another one, unless it is part of a node's name.

    >>> missing_lines("node-0: up after 2 s\\n…\\nnode-1 …", "node-0: up after 0.4 s\\nnode-2 too")
    ['node-1 …']
    """

    def plain(line: str) -> str:
        return re.sub(r"(?<!node-)\d+(?:[.,]\d+)*", "0", " ".join(line.split()))

    lines, missing = list(map(plain, output.splitlines())), []
    for line in (each for each in shown.splitlines() if each.strip(" …")):
        pattern = ".*".join(re.escape(part.strip()) for part in plain(line).split("…"))
        at = next((i for i, real in enumerate(lines) if re.fullmatch(pattern, real)), None)
        if at is None:
            missing.append(line)
        else:
            del lines[: at + 1]
    return missing
