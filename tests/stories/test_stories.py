"""Whatever happened to a cluster, the range that `inv backups` prints can be restored."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.extent import first_line
from tests.stories.drawing import SEEDS, Kind, Step, Story, draw
from tests.stories.steps import play


@first_line
def test_a_short_story_holds(tmp_path: Path) -> None:
    steps = (
        Step(Kind.SWITCHOVER),
        Step(Kind.RESTORE_IN_PLACE, "a time", share=0.4),  # before the switchover's row
        Step(Kind.LOSE_ALL, "latest"),
    )
    # The moment at the end has that row, which the restore in place threw away.
    play(Story("short", steps, share=0.26), tmp_path)


@pytest.mark.parametrize("story", [draw(seed) for seed in SEEDS], ids=lambda story: story.name)
def test_a_drawn_story_holds(story: Story, tmp_path: Path) -> None:
    play(story, tmp_path)
