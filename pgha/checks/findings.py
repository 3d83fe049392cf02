"""What a check comes to: fine, a warning, or wrong, with a sentence and the remedy. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Any

from pgha.problem import Level, Problem

Finding = Problem  # as version 0.1 called it
fine = partial(Problem, level=Level.FINE)
warning = partial(Problem, level=Level.WARNING)
wrong = partial(Problem, level=Level.WRONG)


@dataclass(frozen=True)
class Checkup:
    """All findings of one look, in the order of the checks."""

    cluster: str
    findings: tuple[Problem, ...]

    def count(self, level: Level) -> int:
        return sum(finding.level is level for finding in self.findings)

    @property
    def exit_code(self) -> int:
        """0, or 3 where something is wrong."""
        return 3 if self.count(Level.WRONG) else 0

    @property
    def summary(self) -> str:
        """One sentence."""
        bad, doubtful = self.count(Level.WRONG), self.count(Level.WARNING)
        if not bad and not doubtful:
            return f"{self.cluster}: all {len(self.findings)} checks passed."
        told = [f"{bad} failed"] if bad else []
        told += [f"{doubtful} warning{'s' * (doubtful > 1)}"] if doubtful else []
        return f"{self.cluster}: {len(self.findings)} checks, {', '.join(told)}."

    def as_dict(self) -> dict[str, Any]:
        """The document of `doctor --json`."""
        return {
            "cluster": self.cluster,
            "wrong": self.count(Level.WRONG),
            "warnings": self.count(Level.WARNING),
            "findings": [
                {
                    "level": f.level.value,
                    "check": f.code,
                    "where": f.node,
                    "message": f.message,
                    "remedy": f.remedy or None,
                }
                for f in self.findings
            ],
        }
