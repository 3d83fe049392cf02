"""Runs the random scenarios and fixed cases of tests/undo on a single PostgreSQL server."""

import pytest

from tests.extent import extent, first_line
from tests.integration.undo.in_image import module_runner
from tests.undo.cases import CASES

# Seeds per test: BATCH covers each kind of accident once, and LOOPS each loop length.
BATCH, LOOPS = 30, 8


@pytest.fixture(scope="module")
def run():
    with module_runner() as made:
        yield made


@first_line
@pytest.mark.parametrize("first", range(0, extent(30, 30, 990), BATCH))
def test_undo_of_a_random_transaction_is_exact_or_refused(run, first):
    said = run("tests.undo.single", first, first + BATCH - 1)
    assert [said.count(f" {end}\n") for end in ("exact", "conflict", "refused")] == [23, 2, 5]


@pytest.mark.parametrize("first", range(0, extent(8, 8, 400), LOOPS))
def test_many_transactions_between_other_writers_are_undone_exactly(run, first):
    assert run("tests.undo.loops", first, first + LOOPS - 1).count(" exact") == LOOPS


def test_undo_restores_dropped_and_truncated_objects(run):
    assert run("tests.undo.losses") == ""


@pytest.mark.parametrize("case", CASES)
def test_each_fixed_undo_case_passes_in_the_image(run, case):
    assert run("tests.undo.cases", CASES.index(case)) == ""
