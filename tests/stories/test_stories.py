"""Tests that the range printed by `inv backups` can be restored, whatever happened before."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.extent import SOAK, first_line, soak
from tests.stories.drawing import SEEDS, Kind, Step, Story, generate_story
from tests.stories.steps import play


@first_line
def test_backups_stay_restorable_after_switchover_restore_and_total_loss(tmp_path: Path) -> None:
    steps = (
        Step(Kind.SWITCHOVER),
        # A time before the row that the switchover step wrote.
        Step(Kind.RESTORE_IN_PLACE, "a time", share=0.4),
        Step(Kind.LOSE_ALL, "latest"),
    )
    # The final recovery target includes that row, which the in-place restore discarded.
    play(Story("short", steps, share=0.26, restores_ends=False), tmp_path)


def test_backups_stay_restorable_through_every_other_kind_of_step(tmp_path: Path) -> None:
    steps = (
        Step(Kind.INIT_ANEW),
        Step(Kind.REPOSITORY_AWAY, "read-only"),
        Step(Kind.DAMAGE, "beyond repair"),
        Step(Kind.RAISE_LIMIT, "max_connections"),
        Step(Kind.KILL, "primary"),
        Step(Kind.BACK_UP, "--incremental"),
        Step(Kind.DAMAGE, "repaired", share=0.2),
        # This restore replays the repaired segment, so no backup may come in between.
        Step(Kind.DAMAGE, "loss accepted"),
        Step(Kind.DRILL),
        Step(Kind.LOSE_ALL, "latest"),
    )
    play(Story("long", steps, is_brief=not SOAK), tmp_path)


@soak
@pytest.mark.parametrize("story", [*map(generate_story, SEEDS)], ids=lambda story: story.name)
def test_backups_stay_restorable_throughout_a_random_scenario(story: Story, tmp_path: Path) -> None:
    play(story, tmp_path)
