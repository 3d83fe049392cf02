"""`bin/test` explains its flags, and rejects a wrong command line before it starts any work."""

import subprocess

import pytest

from tests.suite.changed import ROOT


def bin_test(*words):
    # If a guard is broken, `timeout` ends the run that starts, and its children.
    command = ("timeout", "120", ROOT / "bin/test", *words)
    return subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL)


def test_the_help_explains_each_tier_and_runs_nothing():
    done = bin_test("--help")
    assert done.returncode == 0
    for flag in ("--unit", "--first-line", "--changed", "--all", "--soak"):
        assert f"bin/test {flag} " in done.stdout
    assert "==>" not in done.stdout


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("--part", "takes one of: simulation integration"),
        ("--part chaos", "takes one of: simulation integration"),
        ("--changed --record", "--record goes with --all or --part alone"),
        ("--all --record -k backup", "--record goes with --all or --part alone"),
        ("--all --part machines", "--part machines goes with no other tier"),
        ("--all --dry-run", "--dry-run goes with --changed"),
        ("--changed --dry-run --part hosts", "--dry-run goes with --changed"),
        ("--unit --chnged", "unrecognized arguments: --chnged"),
    ],
)
def test_a_wrong_command_line_is_rejected_before_any_check_runs(words, reason):
    done = bin_test(*words.split())
    assert done.returncode == 2
    assert reason in done.stderr
    assert "==> lint" not in done.stdout
