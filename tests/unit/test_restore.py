"""Which backup a restore begins with, and what a restore in place does."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from pgha.cluster import restoring
from pgha.cluster.restoring import is_lost
from pgha.cluster.verbs import Answer
from pgha.commands.base import Secret
from pgha.errors import Refused
from pgha.node.backup.catalog import Backup
from pgha.node.report import Backups, Postgres
from pgha.operations.in_place import in_place
from pgha.operations.moment import LATEST, Moment, at_time, moment_of
from pgha.operations.restore import origin, restored
from pgha.status.listing import Listing
from tests.unit.builders import (
    LSN,
    cluster,
    fenced,
    missing,
    primary,
    silent,
    standby,
    stopped,
    witness,
)

FIRST = Backup("first", "full", 1000, 2000, 1, 5, 9, 0, 0)
SECOND = replace(FIRST, label="second", kind="incr", began=5000, ended=6000)
LISTING = Listing(
    (FIRST, SECOND),
    Backups(checked_at=8000.0, restores_from=2000.0, shipped_to=7000.0),
    timeline=6,
    usable=("first", "second"),
)


def at(seconds: float) -> Moment:
    return at_time(datetime.fromtimestamp(seconds, UTC))


@pytest.mark.parametrize(("seconds", "label"), [(2000, "first"), (5999, "first"), (6000, "second")])
def test_the_newest_backup_that_was_complete_by_then_is_taken(seconds: int, label: str) -> None:
    found = origin(LISTING, "db", 4, at(seconds))
    assert (found.label, found.timeline) == (label, 4)


def test_an_lsn_is_restored_from_the_newest_backup_before_it() -> None:
    second = replace(SECOND, stop=0x40)
    listing = replace(LISTING, backups=(FIRST, second), row=replace(LISTING.row, keeps_from=0x90))
    found = [origin(listing, "db", 4, moment_of(lsn)).label for lsn in ("0/9", "0/3F", "0/40")]
    assert found == ["first", "first", "second"]
    for lsn in ("0/8", "0/91"):
        with pytest.raises(Refused, match=r"any from 0/9 to 0/90 can be"):
            origin(listing, "db", 4, moment_of(lsn))


def test_a_point_of_which_nobody_knows_the_time_is_searched_from_the_newest_backup_on() -> None:
    found = origin(LISTING, "db", 4, moment_of("point:release"))
    assert (found.label, found.older) == ("second", ("first",))
    (command,) = restored("node-0", found, Secret("x")).commands()
    assert {"until=release", "kind=name", "older=first"} <= set(command.words)


def test_in_place_a_point_that_may_be_nowhere_is_refused_before_anything_stops() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    with pytest.raises(Refused, match="into a new cluster first"):
        in_place(state, origin(LISTING, "db", 4, moment_of("xid:812")), Secret("x"))


def test_the_data_go_on_on_a_timeline_that_nobody_has_used() -> None:
    assert origin(LISTING, "db", 4, LATEST).term == 7
    assert origin(LISTING, "db", 9, LATEST).term == 10


@pytest.mark.parametrize("seconds", [1999, 7001])
def test_a_time_that_cannot_be_restored_is_refused_with_the_range(seconds: int) -> None:
    with pytest.raises(Refused, match="1970-01-01 00:33:20Z to 1970-01-01 01:56:40Z"):
        origin(LISTING, "db", 4, at(seconds))


def test_a_backup_behind_which_wal_is_missing_is_not_taken() -> None:
    listing = replace(LISTING, usable=("first",))
    assert origin(listing, "db", 4, at(6500)).label == "first"


def test_without_a_backup_nothing_can_be_restored() -> None:
    with pytest.raises(Refused) as refusal:
        origin(replace(LISTING, row=Backups()), "db", 4, LATEST)
    assert refusal.value.next == "inv backup"


def test_the_password_is_no_word_of_the_command() -> None:
    step = restored("node-0", origin(LISTING, "db", 4, at(2000.25)), Secret("the-password"))
    (command,) = step.commands()
    assert "until=1970-01-01 00:33:20.250000+00:00" in command.words
    assert "the-password" not in command.shown


# --- in place -------------------------------------------------------------------------------------


def test_in_place_every_node_stops_before_the_first_one_has_older_data() -> None:
    state = cluster(primary("node-0", timeline=4), standby("node-1"), witness("node-2"))
    plan = in_place(state, origin(LISTING, "db", 4, at(3000), term=8), Secret("x"))
    titles = list(plan.titles)
    restores = next(i for i, title in enumerate(titles) if title.startswith("Restore"))
    assert {f"Stop PostgreSQL or the WAL receiver on node-{i}" for i in range(3)} <= {
        *titles[:restores]
    }
    assert titles[restores + 1 : restores + 5] == [
        "Start node-0 as the primary",
        "Copy node-0 to node-1",
        "Let node-1 follow node-0",
        "Let node-2 follow node-0",
    ]
    assert plan.loses == (
        "The cluster loses everything that was written since 1970-01-01 00:50:00Z."
    )


def test_in_place_the_new_term_is_later_than_all_that_a_node_has_heard_of() -> None:
    assert origin(LISTING, "db", 4, at(3000), term=8).term == 9


def test_in_place_nobody_may_be_away() -> None:
    state = cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    with pytest.raises(Refused, match="node-1 does not"):
        in_place(state, origin(LISTING, "db", 4, at(3000)), Secret("x"))


def test_the_newest_wal_is_waited_for_where_a_session_of_the_primary_takes_seconds() -> None:
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    node = state.node("node-0")
    report = replace(node.report, backups=Backups(keeps_from=LSN))
    late = replace(report, postgres=Postgres(True, error="it did not answer in time"))

    def ask(name, verb, args, *, timeout_s):
        return Answer("", report if 5.0 < float(args.get("report", 0)) < timeout_s else late)

    access = SimpleNamespace(
        world=SimpleNamespace(nodes=SimpleNamespace(ask=ask)),
        whole=lambda: state.with_nodes(replace(node, report=report)),
    )
    assert restoring._finish_segment(access, "node-0") == 0x3000000


# --- all hosts lost -------------------------------------------------------------------------------


def test_a_cluster_is_lost_where_no_node_is_left_or_none_has_served_yet() -> None:
    gone = cluster(missing("node-0"), missing("node-1"), missing("node-2"))
    begun = cluster(
        fenced("node-0", term=0, initialising=True), missing("node-1"), missing("node-2")
    )
    served = cluster(
        fenced("node-0", term=3, initialising=True), missing("node-1"), missing("node-2")
    )
    assert [is_lost(state) for state in (gone, begun, served)] == [True, True, False]
    assert not is_lost(cluster(stopped("node-0"), stopped("node-1"), stopped("node-2")))
