"""The details of an error that passes through several layers."""

from pgha.messages.errors import Failed


def test_finished_steps_stay_together_in_order_after_the_hint():
    error = Failed("It failed.", details=("A hint.",))
    error.add_done(["Second"])
    error.add_done(["First"], first=True)
    assert error.details == ("A hint.", "Already done: First.", "Already done: Second.")
