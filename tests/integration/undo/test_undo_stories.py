"""Runs the random scenarios and fixed cases of tests/undo on a single PostgreSQL server."""

import pytest

from tests.extent import extent, first_line
from tests.integration.undo.in_image import run_module_in_image
from tests.undo.cases import CASES

# Seeds per test: BATCH covers each kind of accident once, and LOOPS each loop length.
BATCH, LOOPS = 30, 8


@first_line
@pytest.mark.parametrize("first", range(0, extent(30, 60, 990), BATCH))
def test_undo_of_a_random_transaction_is_exact_or_refused(first):
    said = run_module_in_image("tests.undo.single", first, first + BATCH - 1)
    assert [said.count(f" {end}\n") for end in ("exact", "conflict", "refused")] == [23, 2, 5]


@pytest.mark.parametrize("first", range(0, extent(8, 16, 400), LOOPS))
def test_many_transactions_between_other_writers_are_undone_exactly(first):
    assert (
        run_module_in_image("tests.undo.loops", first, first + LOOPS - 1).count(" exact") == LOOPS
    )


def test_undo_restores_dropped_and_truncated_objects():
    assert run_module_in_image("tests.undo.losses") == ""


@pytest.mark.parametrize("case", CASES)
def test_each_fixed_undo_case_passes_in_the_image(case):
    assert run_module_in_image("tests.undo.cases", CASES.index(case)) == ""
