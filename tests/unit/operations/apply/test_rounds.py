"""Changes that `apply` makes in several rounds, and changes that it asks the user to confirm."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.commands import scram
from pgha.commands.base import Secret
from pgha.messages.errors import Refused
from pgha.operations.apply import risks
from pgha.operations.apply.changes import apply
from pgha.operations.apply.differences import SETTINGS
from pgha.operations.apply.pair import NodeDiff
from pgha.operations.apply.rounds import interim_provision
from pgha.operations.apply.wanted import desired_nodes
from pgha.operations.failover.switchover import failover
from pgha.protocol.report import Disk, LogicalSlot
from pgha.settings import server_settings
from pgha.settings.env_warnings import env_file_warnings
from pgha.settings.variables import Tls
from pgha.status.notices import password_mismatch_problems
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import HEALTHY, actual_nodes, plan_apply, titles

RESTART = "SHM_SIZE_MB=4096"
GIB = 1024**3


def diffs_for(made, now):
    will = desired_nodes(made, now)
    return {name: NodeDiff(now[name], will[name]) for name in now}


@pytest.mark.parametrize(
    ("now", "will_be", "passes_on"),
    [
        ("off", "TLS=required", True),
        ("on", "TLS=required", False),
        ("on", f"TLS=required\n{RESTART}", True),
        ("required", f"TLS=required\n{RESTART}", False),
        ("required", f"TLS=off\n{RESTART}", True),
        ("required", "TLS=off", True),
        ("off", f"TLS=on\n{RESTART}", True),
    ],
)
def test_tls_changes_get_an_interim_round_with_tls_on_if_needed(now, will_be, passes_on) -> None:
    made = provision_of(will_be)
    first = interim_provision(made, diffs_for(made, actual_nodes(f"TLS={now}")).values())
    assert first == (
        replace(
            made, settings=replace(made.settings, tls=Tls.ON), peer_tls="off" not in now + will_be
        )
        if passes_on
        else None
    )


def test_all_nodes_accept_plain_connections_before_the_first_restarts_without_tls() -> None:
    done = titles(plan_apply(f"TLS=on\n{RESTART}", actual_nodes("TLS=required")))
    assert done[:3] == [f"Update the settings on node-{n}" for n in range(3)]
    assert done[3].startswith("Restart node-1")


def test_a_limit_is_lowered_only_in_the_round_after_another_is_raised() -> None:
    now = actual_nodes()
    for node in now.values():
        node.files[SETTINGS] = "max_connections = '200'\n"

    def first(text: str):
        made = replace(provision_of(""), server=server_settings.parse(text, "t"))
        return interim_provision(made, diffs_for(made, now).values())

    found = first("max_connections = 150\nmax_worker_processes = 16\n")
    assert found.server.values == {"max_connections": "200", "max_worker_processes": "16"}
    assert first("max_connections = 150\n") is None


def warnings_for(now: str, will_be: str, state=HEALTHY, **doubts) -> str:
    made = provision_of(will_be)
    pairs = diffs_for(made, actual_nodes(now))
    work = apply(state, made, pairs)
    return risks.risk_warnings(state, made, pairs, work, risks.ValueOrigins("prod.env", **doubts))


@pytest.mark.parametrize("name", ["POSTGRES_PASSWORD", "PCP_PASSWORD"])
def test_a_password_from_the_shell_needs_confirmation_and_an_unset_one_is_refused(
    name: str,
) -> None:
    assert f"{name} from your shell" in warnings_for(
        f"{name}=ours", f"{name}=dev", overridden=[name]
    )
    assert warnings_for(f"{name}=dev", f"{name}=dev", overridden=[name]) == ""
    assert warnings_for(f"{name}=ours", f"{name}=new") == ""
    with pytest.raises(Refused, match=f"prod.env does not set {name}"):
        warnings_for(f"{name}=ours", "", unset=[name])
    assert warnings_for("", RESTART, unset=[name]) == ""


def with_primary(**fields):
    node = HEALTHY.primary
    return HEALTHY.with_nodes(replace(node, report=replace(node.report, **fields)))


def with_slots(*slots: LogicalSlot):
    return with_primary(postgres=replace(HEALTHY.primary.report.postgres, subscribed=slots))


def test_a_switchover_that_loses_a_logical_slot_needs_confirmation() -> None:
    state = with_slots(LogicalSlot("cdc", False), LogicalSlot("gone", False, "wal_removed"))
    assert ": cdc." in failover(state).loses
    assert ": cdc." in warnings_for("", RESTART, state)
    assert warnings_for("", "ELECTION_TIMEOUT=3", state) == ""
    assert failover(with_slots(LogicalSlot("kept", True))).loses == ""


def test_status_reports_logical_slots_that_are_at_risk_or_lost() -> None:
    slots = LogicalSlot("a", True, at_risk=True), LogicalSlot("b", False, "wal_removed")
    _, problems = assess_cluster(with_slots(*slots, LogicalSlot("c", True)))
    assert [p.code for p in problems if p.code.startswith("slot")] == ["slot-behind", "slot-lost"]


@pytest.mark.parametrize(("total", "free"), [(1000 * GIB, 50 * GIB), (4 * GIB, GIB // 2)])
def test_a_disk_below_one_threshold_is_reported_but_the_cluster_stays_healthy(
    total: int, free: int
) -> None:
    verdict, problems = assess_cluster(with_primary(disks=(Disk("/data", total, free),)))
    assert (verdict, [p.code for p in problems]) == (Verdict.HEALTHY, ["disk-low"])


def test_a_shell_value_that_overrides_the_file_is_reported_without_the_password() -> None:
    text = "POSTGRES_PASSWORD=in-the-file\nSHM_SIZE_MB=512\nLOG_MAX_MB=${LOG_MAX_MB:-5}\n"
    shell = {"POSTGRES_PASSWORD": "in-the-shell", "SHM_SIZE_MB": "512", "LOG_MAX_MB": "9"}
    (said,) = env_file_warnings(text, source="prod.env", environ=shell)
    assert said.startswith("POSTGRES_PASSWORD comes from the environment")
    assert "in-the" not in said


@pytest.mark.parametrize("value", ["$(op read op://prod/db)", "'`pass db`'", "op://prod/db/pw"])
def test_a_password_that_looks_like_a_command_causes_a_warning(value: str) -> None:
    (said,) = env_file_warnings(f"POSTGRES_PASSWORD={value}\n", source="prod.env", environ={})
    assert "is used literally" in said


@pytest.mark.parametrize(("has", "named"), [("ours", 0), ("theirs", 1)])
def test_status_reports_an_env_file_password_that_differs_from_the_clusters(
    has: str, named: int
) -> None:
    hints = (("postgres", scram.hint(scram.verifier(has, b"salt"))),)
    state = with_primary(postgres=replace(HEALTHY.primary.report.postgres, password_hints=hints))
    found = password_mismatch_problems(state, (("POSTGRES_PASSWORD", "postgres", Secret("ours")),))
    assert [problem.code for problem in found] == ["other-password"] * named
