"""The replication role and the `postgres` database are checked and repaired before a failover."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands import scram
from pgha.commands.postgres import pgpass_line
from pgha.messages.errors import Refused
from pgha.node.postgres.server import prerequisites
from pgha.node.state import Node
from pgha.operations.failover.switchover import failover
from pgha.operations.recovery.rejoin import recovery
from pgha.protocol import paths
from pgha.protocol.report import Postgres
from pgha.status.state import ClusterState
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import cluster, hung, primary, silent, standby, witness

PASSWORD = "a:b\\c"
INTACT_ROLE = {
    "replicates": True,
    "limited": False,
    "enters": True,
    "reads": True,
    "triggers": False,
    "verifier": scram.verifier(PASSWORD, b"0123456789abcdef"),
}


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    file = tmp_path / "pgpass"
    file.write_text(pgpass_line("*", "*", "*", "replication", PASSWORD))
    monkeypatch.setattr(paths, "PGPASS", file)
    return Node.__new__(Node)


def faults(node: Node, home: bool | None = True, **role: object) -> tuple[str, ...]:
    object.__setattr__(node, "replication_user", "replication")
    roles = {"strangers": [], "expired": [], "md5": []}
    document = {"home": home, **roles, "role": {**INTACT_ROLE, **role}}
    return prerequisites.parse_check(
        node, ["f", f"pgha-needs {json.dumps(document)}", "7|3"]
    ).faults


def test_role_and_database_as_created_by_init_have_no_faults(node: Node) -> None:
    assert faults(node) == ()


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"verifier": scram.verifier("of the old cluster", b"x" * 16)}, "the wrong password"),
        ({"verifier": "md5ab"}, "the wrong password"),
        ({"replicates": False}, "is missing LOGIN or REPLICATION"),
        ({"limited": True}, "has a CONNECTION LIMIT or VALID UNTIL set"),
        ({"enters": False}, "is missing privileges"),
        ({"reads": False}, "is missing privileges"),
        ({"triggers": True}, "event_triggers is not turned off"),
        ({"home": None, "enters": None}, "The database postgres does not exist"),
        ({"home": False}, "is set to limit or deny logins"),
    ],
)
def test_each_change_to_the_role_or_database_is_reported(
    node: Node, changed: dict[str, object], said: str
) -> None:
    (found,) = faults(node, **changed)  # type: ignore[arg-type]
    assert said in found


def cluster_with_broken_role() -> ClusterState:
    state = cluster(primary("node-0", timeline=3), standby("node-1"), witness("node-2"))
    node = state.node("node-0")
    assert node.report is not None
    assert node.report.postgres is not None
    postgres = replace(node.report.postgres, faults=("The role replication does not exist.",))
    return state.with_nodes(replace(node, report=replace(node.report, postgres=postgres)))


def test_status_reports_a_broken_replication_role_and_recovery_repairs_it() -> None:
    verdict, (problem,) = assess_cluster(cluster_with_broken_role())
    assert verdict is Verdict.DEGRADED
    assert (problem.code, problem.remedy) == ("cluster-role", "inv recovery")
    assert recovery(cluster_with_broken_role()).titles == (
        "Repair the replication role's access on node-0",
    )


def test_switchover_repairs_the_replication_role_before_fencing_the_primary() -> None:
    titles = failover(cluster_with_broken_role()).titles
    assert titles[0] == "Repair the replication role's access on node-0"
    assert titles.index("Stop and demote node-0") > 0


def test_failover_is_refused_if_the_superuser_was_renamed() -> None:
    state = cluster(silent("node-0"), standby("node-1"), witness("node-2"))
    locked = cluster(hung("node-0"), standby("node-1"), witness("node-2")).node("node-0")
    assert locked.report is not None
    postgres = Postgres(running=True, error="it may not log in", locked_out="postgres")
    seen = state.with_nodes(replace(locked, report=replace(locked.report, postgres=postgres)))
    with pytest.raises(Refused, match="No node can be promoted") as refusal:
        failover(seen)
    assert "RENAME TO postgres" in refusal.value.next
    (problem,) = [p for p in assess_cluster(seen)[1] if p.code == "not-accepting"]
    assert "RENAME TO postgres" in problem.remedy
