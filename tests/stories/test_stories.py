"""Tests that the range printed by `inv backups` can be restored, whatever happened before."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.extent import first_line, repetitions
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
    play(Story("short", steps, share=0.26), tmp_path)


@pytest.mark.parametrize(
    "story", repetitions(map(generate_story, SEEDS), 2), ids=lambda story: story.name
)
def test_backups_stay_restorable_throughout_a_random_scenario(story: Story, tmp_path: Path) -> None:
    play(story, tmp_path)
