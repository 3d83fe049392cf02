"""What the parts of one update share: its record, and the nodes' state."""

from __future__ import annotations

from collections.abc import Callable

from pgha.cluster.context import Context
from pgha.cluster.image_history import save_record
from pgha.cluster.long_run import LongRun
from pgha.operations import policies
from pgha.operations.apply.changes import ChangeSet
from pgha.operations.apply.rolling import Phase
from pgha.operations.apply.wanted import FILES_TO_READ
from pgha.operations.update.phases import Nodes
from pgha.protocol.updates import UpdateRecord
from pgha.provision.actual import read_actual
from pgha.provision.container import Provision
from pgha.status.state import ClusterState
from pgha.status.updates import latest_record


class UpdateRun(LongRun):
    """One run of `update`."""

    def __init__(self, shown: Context) -> None:
        super().__init__(shown, policies.UPDATE)

    def refresh(self) -> None:
        super().refresh()
        self.record = latest_record(self.state)

    def save(self, record: UpdateRecord) -> None:
        self.record = record  # It stays valid for this run even if no node can store it.
        self.record = save_record(self.access, self.by, record)

    def read_nodes(self) -> Nodes:
        return read_actual(self.access.reach, self.access.provision, FILES_TO_READ)

    def in_turn(
        self, title: str, phases: Callable[[ClusterState, Provision, Nodes], tuple[Phase, ...]]
    ) -> None:
        """Plan phases from the cluster's present state, and run them."""

        def prepare(state: ClusterState) -> tuple[str, ChangeSet]:
            return title, ChangeSet((), phases(state, self.access.provision, self.read_nodes()))

        self.context.changing.in_turn(policies.UPDATE, prepare, dry_run=False)
