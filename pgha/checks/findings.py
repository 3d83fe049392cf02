"""The results of `doctor`'s checks, each with a level, a message and a remedy."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from pgha.messages.problem import Level, Problem

Finding = Problem  # The name in version 0.1.
fine = partial(Problem, level=Level.FINE)
warning = partial(Problem, level=Level.WARNING)
wrong = partial(Problem, level=Level.WRONG)


@dataclass(frozen=True)
class Checkup:
    """The result of `doctor`: the findings of all its checks.

    cluster: the cluster's name.
    findings: all findings, including the checks that passed, in the order of the checks.
    """

    cluster: str
    findings: tuple[Problem, ...]

    def __str__(self) -> str:
        return self.summary

    def count(self, level: Level) -> int:
        """Return the number of findings of one level.

        level: the level to count.
        """
        return sum(finding.level is level for finding in self.findings)

    @property
    def exit_code(self) -> int:
        """The exit code of `doctor`: 3 if any check failed, otherwise 0."""
        return 3 if self.count(Level.WRONG) else 0

    @property
    def summary(self) -> str:
        """One sentence with the number of checks, failures and warnings."""
        bad, doubtful = self.count(Level.WRONG), self.count(Level.WARNING)
        if not bad and not doubtful:
            return f"{self.cluster}: all {len(self.findings)} checks passed."
        counts = [f"{bad} failed"] if bad else []
        counts += [f"{doubtful} warning{'s' * (doubtful > 1)}"] if doubtful else []
        return f"{self.cluster}: {len(self.findings)} checks, {', '.join(counts)}."

    def as_dict(self, shown: Callable[[str], str] = str) -> dict[str, Any]:
        """Return the findings as the JSON document that `doctor --json` prints.

        shown: converts each message and remedy; by default to a plain string.
        """
        return {
            "cluster": self.cluster,
            "wrong": self.count(Level.WRONG),
            "warnings": self.count(Level.WARNING),
            "findings": [
                {
                    "level": f.level.value,
                    "check": f.code,
                    "where": f.node,
                    "message": shown(f.message),
                    "remedy": shown(f.remedy) or None,
                }
                for f in self.findings
            ],
        }
