"""How a restore interprets the output of the verb `repository`, and when it refuses."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from pgha.cluster import repository
from pgha.cluster.procedures.backup.restore import is_cluster_lost
from pgha.cluster.verbs import VerbResponse
from pgha.messages.errors import Refused
from pgha.operations.restore.recovery_target import time_target
from pgha.operations.restore.staging import (
    Origin,
    parse_origin,
    repository_refusal,
    require_complete_wal,
    stage_restore_step,
)
from pgha.protocol.recovery import LATEST, RecoveryTarget, Summary
from pgha.protocol.report import Backups, Postgres, to_json
from pgha.status.listing import Listing
from tests.unit.builders import (
    LSN,
    cluster,
    fenced,
    missing,
    primary,
    provision,
    provision_of,
    standby,
    stopped,
    witness,
)

FOUND = {
    **{"stanza": "db.5c1e09aa", "label": "first", "timeline": 6, "end": 0x9000000},
    **{"stop": 0x5000028, "moment": "1970-01-01 00:40:00Z"},
}
LOST = "000000060000000000000006"
OWN = Summary("5c1e09aa", True, 1000.0, "", 6500.0, 2000.0, 7000.0)
DRILL = Summary("0000d111", False, 3000.0, "5c1e09aa")
LISTING = Listing((), Backups(restores_from=2000.0, shipped_to=7000.0), 6, (), (OWN,))


def at(seconds: float) -> RecoveryTarget:
    return time_target(datetime.fromtimestamp(seconds, UTC))


def source(until: RecoveryTarget = LATEST, **more: object) -> Origin:
    return replace(parse_origin(FOUND, until, term=4), **more)


def refused(code: str, listing: Listing = LISTING) -> Refused:
    return repository_refusal({"code": code, "error": "The node's words."}, listing, at(7001))


@pytest.mark.parametrize(("known", "term"), [(4, 7), (9, 10)])
def test_restored_data_gets_a_timeline_that_neither_the_wal_nor_a_node_has_used(
    known, term
) -> None:
    assert parse_origin(FOUND, LATEST, term=known).term == term


def test_replay_stops_at_the_lsn_that_was_found_instead_of_the_time() -> None:
    command = stage_restore_step(
        provision(), "node-0", source(at(2400.25)), quiet=False
    ).commands()[-1]
    assert command.words[command.words.index("pgha-node") :] == (
        *("pgha-node", "stage", "stanza=db.5c1e09aa", "kind=lsn", "value=0/5000028", "term=7"),
        *("timeline=6", "end=0/9000000", "target=1970-01-01 00:40:00.250000Z"),
    )


def test_the_password_is_not_on_the_command_line() -> None:
    step = stage_restore_step(
        provision_of("POSTGRES_PASSWORD=the-password"), "node-0", source(), quiet=True
    )
    assert "the-password" in step.commands()[-1].stdin.reveal()
    assert not any("the-password" in command.shown for command in step.commands())


def test_a_time_outside_the_recovery_window_is_refused_with_the_window() -> None:
    assert (refused("outside").message, refused("outside").details) == (
        "Cannot restore to 1970-01-01 01:56:41Z. The recovery window is 1970-01-01 00:33:20Z to "
        "1970-01-01 01:56:40Z.",
        (),
    )
    assert refused("outside", replace(LISTING, row=Backups())).message == "The node's words."


def test_a_backup_is_suggested_only_if_no_backup_history_has_one() -> None:
    assert refused("no-backup", replace(LISTING, lives=(DRILL,))).next == "inv backup"
    assert refused("no-backup", replace(LISTING, lives=(OWN, DRILL))).next == ""


def test_concurrent_backup_histories_are_listed_with_their_last_commits() -> None:
    assert refused("which-life", replace(LISTING, lives=(OWN, DRILL))).details == (
        "ID '5c1e09aa': began 1970-01-01 00:16:40Z, created by init; last commit 1970-01-01 "
        "01:48:20Z",
        "ID '0000d111': began 1970-01-01 00:50:00Z, restored from 5c1e09aa; no commit was found; "
        "not restorable",
        "Each init, restore or upgrade starts a new set of backups, called a backup history. "
        "Select one of those above with --life ID.",
    )


def test_a_wal_gap_is_refused_with_its_segment_and_time_unless_loss_is_accepted() -> None:
    require_complete_wal(source(), nodes_run=False)
    require_complete_wal(source(lost=LOST, accepts_loss=True), nodes_run=False)
    with pytest.raises(Refused, match=f"{LOST} .* 1970-01-01 00:40:00Z") as error:
        require_complete_wal(source(lost=LOST), nodes_run=False)
    assert error.value.again == ("--accept-loss",)


def test_a_wal_gap_suggests_a_repair_instead_of_a_loss_while_nodes_run() -> None:
    with pytest.raises(Refused) as error:
        require_complete_wal(source(lost=LOST), nodes_run=True)
    assert (error.value.next, error.value.again) == ("inv backups --verify", None)


def test_with_a_wal_gap_the_plan_names_the_time_actually_restored() -> None:
    assert source(at(3000)).words == "db as of 1970-01-01 00:50:00Z"
    assert source(at(3000), lost=LOST).words == "db as of 1970-01-01 00:40:00Z"


def test_archiving_the_newest_wal_waits_for_a_slow_primary(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    report = state.node("node-0").report
    late = replace(report, postgres=Postgres(True, error="it did not answer in time"))

    def ask(name, call, timeout_s):
        return VerbResponse("", report if 5.0 < float(call.report or 0) < timeout_s else late)

    monkeypatch.setattr(
        repository, "archive_wal", lambda *_: {"row": to_json(Backups(keeps_from=LSN))}
    )
    access = SimpleNamespace(world=SimpleNamespace(nodes=SimpleNamespace(call=ask)))
    assert repository.archive_newest_wal(access, state, "node-0") == (1, 0x3000000)


# --- all hosts lost -------------------------------------------------------------------------------


def test_a_cluster_counts_as_lost_if_no_node_remains_or_none_has_served_yet() -> None:
    gone = cluster(missing("node-0"), missing("node-1"), missing("node-2"))
    begun = cluster(
        fenced("node-0", term=0, initialising=True), missing("node-1"), missing("node-2")
    )
    served = cluster(
        fenced("node-0", term=3, initialising=True), missing("node-1"), missing("node-2")
    )
    assert [is_cluster_lost(state) for state in (gone, begun, served)] == [True, True, False]
    assert not is_cluster_lost(cluster(stopped("node-0"), stopped("node-1"), stopped("node-2")))
