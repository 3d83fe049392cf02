"""Which old data and images `prune` keeps."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from pgha.checks.inventory import Inventory
from pgha.cluster.procedures.provision.prune import cutoff_time
from pgha.commands.docker_output import ImageInfo
from pgha.messages.errors import Usage
from pgha.operations.cleanup.prune import aside_leftovers, old_images, own_volumes, prune
from tests.unit.operations.cleanup.inventories import (
    ARCHIVE,
    DATA,
    PROVISION,
    container,
    host_inventory,
)

ENTRIES = {each: [(f"{each}/aside/20260102T030405.000006Z", 1, 0.0)] for each in (DATA, ARCHIVE)}


@pytest.mark.parametrize(
    ("found", "free"),
    [
        (host_inventory(), [ARCHIVE, DATA]),
        (host_inventory(data={"entries": ("pgdata", "rewinding")}), [DATA]),
        (host_inventory(etc={"role": "fenced"}), [DATA]),
        (host_inventory(data={"entries": ("aside", "pgdata.incoming")}), []),
        (host_inventory(data={"staged": True}), []),
        (host_inventory(etc={"initialising": True}), []),
    ],
)
def test_prune_keeps_old_data_that_an_unfinished_operation_may_need(
    found: Inventory, free: list[str]
) -> None:
    seen = list(aside_leftovers(found, PROVISION, ENTRIES))
    assert [each.name.partition("/aside")[0] for each in seen if not each.kept] == free
    assert {each.since for each in seen} == {datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)}


def test_prune_ignores_another_clusters_directories() -> None:
    assert own_volumes(host_inventory(etc={"cluster": "other"}), PROVISION) == ()


def test_prune_removes_only_untagged_images_that_no_container_uses() -> None:
    tags = {"ours": ("image:1",), "theirs": ("image:2",), "used": (), "old": ()}
    images = [ImageInfo(i, t, {}, 1, "2026-01-02T03:04:05.123456789Z") for i, t in tags.items()]
    seen = old_images(host_inventory(container("any", "", image="used")), images, "image:1")
    assert {e.name: bool(e.kept) for e in seen} == {"theirs": True, "used": True, "old": False}


@pytest.mark.parametrize("age", ["", "30", "6m", "-1d", "soon", "9999999999d", timedelta(days=-1)])
def test_an_invalid_age_is_a_usage_error(age: str | timedelta) -> None:
    with pytest.raises(Usage, match="Invalid age"):
        cutoff_time(age)


@pytest.mark.parametrize(("stamp", "freed"), [("20260102T030405.000006Z", True), ("later", False)])
def test_the_old_image_is_held_until_the_data_from_before_the_upgrade_is_pruned(stamp, freed):
    labels = {"io.pgha.helper": "shop", "io.pgha.rollback.stamp": stamp}
    found = host_inventory(replace(container("holder", ""), labels=labels))
    plan = prune(list(aside_leftovers(found, PROVISION, ENTRIES)), [found], "shop")
    assert any("holder" in each.words for each in next(plan.steps).commands()) is freed
