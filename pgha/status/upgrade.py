"""Derives the progress of a major upgrade from the nodes' upgrade marks.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.protocol.report import Phase, Upgrade
from pgha.status.state import ClusterState

FORWARD, BACK = inv("upgrade"), inv("upgrade", back=True)


@dataclass(frozen=True)
class UpgradeProgress:
    """The cluster-wide progress of the latest major upgrade.

    marks: the upgrade mark of each node that has one, by node name.
    left_behind: some node has no mark and runs the old version. No node loses its mark during an
        upgrade, so the cluster is continuing on the old version.
    """

    marks: dict[str, Upgrade]
    left_behind: bool

    @property
    def mark(self) -> Upgrade:
        """Any one node's upgrade mark, for reading the fields that all marks share."""
        return next(iter(self.marks.values()))

    @property
    def opened(self) -> bool:
        """True if clients may have written to the new version.

        The primary's mark decides. It is set only after the marks of the followers that a commit
        needs.
        """
        own = self.marks.get(self.mark.primary)
        return own.opened if own else any(mark.opened for mark in self.marks.values())

    @property
    def has_old_data(self) -> bool:
        return self.left_behind or any(mark.kept for mark in self.marks.values())

    @property
    def must_roll_back(self) -> bool:
        """True if the upgrade is rolling back, or has to be rolled back.

        An upgrade whose gate has not opened yet is rolled back, unless only the primary's new data
        is reachable.
        """
        if self.left_behind or any(self.nodes_in_phase(Phase.BACK, Phase.RETURNED)):
            return True
        return not self.opened and (self.has_old_data or self.mark.primary not in self.marks)

    @property
    def is_finished(self) -> bool:
        return not self.must_roll_back and len(self.nodes_in_phase(Phase.DONE)) == len(self.marks)

    @property
    def blocks_nodes(self) -> bool:
        """True if the upgrade blocks some nodes, so that no other command can recover them."""
        return self.must_roll_back or any(mark.holds_back for mark in self.marks.values())

    @property
    def remedy(self) -> str:
        return BACK if self.must_roll_back else FORWARD

    @property
    def unfinished_message(self) -> str:
        """The message that says that the upgrade has not finished."""
        if self.must_roll_back:
            return f"The upgrade to PostgreSQL {self.mark.new} was interrupted or is rolling back."
        return f"The upgrade to PostgreSQL {self.mark.new} is not finished."

    def nodes_in_phase(self, *phases: Phase) -> tuple[str, ...]:
        return tuple(name for name, mark in self.marks.items() if mark.phase in phases)


def upgrade_progress(state: ClusterState) -> UpgradeProgress | None:
    """Return the progress of the latest upgrade that any node knows of, or None."""
    marks = {n.name: n.report.upgrade for n in state.nodes if n.report and n.report.upgrade}
    if not marks:
        return None
    last = max(marks.values(), key=lambda mark: mark.stamp)
    own = {name: mark for name, mark in marks.items() if mark.stamp == last.stamp}
    others = (major for name, major in major_versions(state).items() if name not in own)
    return UpgradeProgress(own, last.old in others)


def major_versions(state: ClusterState) -> dict[str, int]:
    """Return the PostgreSQL major version of each node that reports one, by node name."""
    return {n.name: n.report.major for n in state.nodes if n.report and n.report.major}


def upgrade_problems(state: ClusterState) -> Iterator[Problem]:
    progress = upgrade_progress(state)
    if progress is None or progress.is_finished:
        return
    agents = (node.report.agent for node in state.answering if node.report)
    if any(agent is not None and agent.held for agent in agents):
        message = f"The upgrade to PostgreSQL {progress.mark.new} is in progress."
        yield Problem("upgrading", None, message, inv("status", watch=True))
    else:
        yield Problem("upgrade-unfinished", None, progress.unfinished_message, progress.remedy)
