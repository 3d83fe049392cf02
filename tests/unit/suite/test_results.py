"""A long run repeats only what has not passed on the same code."""

import json
import os
import subprocess
import sys

import pytest

from tests.suite import results
from tests.suite.changed import ROOT

CONFTEST = """from pathlib import Path
from tests.suite.results import Results
def pytest_configure(config):
    config.pluginmanager.register(Results(config, config.rootpath / "build/results"))
"""
TESTS = """import os, pytest
def ran(name):
    with open("build/ran", "a") as file: file.write(name + " ")
def test_good(): ran("good")
def test_bad():
    ran("bad"); print("what pgha said")
    assert os.path.exists("build/mended"), "it broke"
def test_skipped():
    if not os.path.exists("build/minio"): pytest.skip("needs MinIO")
    ran("skipped")
"""
COMMIT = "git add -A; git -c user.name=a -c user.email=a@b commit -qm m"


@pytest.fixture
def project(tmp_path):
    (tmp_path / "tests/unit").mkdir(parents=True)
    (tmp_path / "tests/unit/test_a.py").write_text(TESTS)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / ".gitignore").write_text("build\n__pycache__\n.*_cache\n.hypothesis\n")
    subprocess.run(("sh", "-ec", f"mkdir build; git init -q; {COMMIT}"), cwd=tmp_path, check=True)
    return tmp_path


def run(project, workers, *more):
    """Return pytest's exit code, and the tests that ran."""
    (ran := project / "build/ran").write_text("")
    words = (sys.executable, "-P", "-m", "pytest", "-q", f"--numprocesses={workers}", "tests")
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run((*words, *more), cwd=project, env=env, capture_output=True, text=True)
    return done.returncode, sorted(ran.read_text().split())


@pytest.mark.parametrize("workers", [0, 1])
def test_a_second_run_repeats_only_the_failure_until_the_code_changes(project, workers):
    assert run(project, workers) == (1, ["bad", "good"])
    found = results.read(project / "build/results", results.code_under_test(project), project)
    *_, skipped, failed = results.summary(list(found.values()))
    assert skipped == "Skipped: tests/unit/test_a.py::test_skipped: needs MinIO"
    assert failed == "Failed: tests/unit/test_a.py::test_bad: AssertionError: it broke"
    assert 'assert os.path.exists("build/' in found["tests/unit/test_a.py::test_bad"]["report"]
    assert found["tests/unit/test_a.py::test_bad"]["output"] == "what pgha said\n"
    assert run(project, workers, "-m", "typo") == (5, [])
    (project / "build/mended").touch()
    with (project / "build/results").open("a") as file:
        file.write('\n{"code": "a run that was killed after {1}')
    assert run(project, workers) == (0, ["bad"])
    (project / "build/minio").touch()
    assert run(project, workers) == (0, ["skipped"])
    (project / "new.py").touch()
    assert run(project, workers) == (0, ["bad", "good", "skipped"])
    subprocess.run(("sh", "-ec", COMMIT), cwd=project, check=True)
    assert run(project, workers) == (0, [])


@pytest.mark.parametrize(
    ("changed", "kept"),
    [
        ("tests/chaos/test_grey.py", ["tests/lab/test_tutorial.py"]),
        ("docs/tutorial.md", ["tests/chaos/test_grey.py"]),
        ("tests/integration/real_cluster.py", []),
        ("tests/client/writer.py", []),
        ("tests/integration/__init__.py", []),
        ("pgha/node/undo/scan.py", []),
    ],
)
def test_a_later_commit_keeps_only_the_results_that_it_cannot_affect(project, changed, kept):
    code, file = results.code_under_test(project), project / "build/results"
    ran = (
        "tests/chaos/test_grey.py",
        "tests/lab/test_tutorial.py",
        "tests/unit/messages/test_causes.py",
    )
    lines = [{"code": code, "test": f"{each}::a"} for each in ran]
    lines += [{"code": f"{code} PGHA_TEST_FILE_SYSTEM=xfs", "test": f"{e}::b"} for e in ran]
    lines += [{"code": "0" * 12 + code[12:], "test": f"{e}::c"} for e in ran]
    file.write_text("\n".join(map(json.dumps, lines)))
    script = f"mkdir -p $(dirname {changed}); echo > {changed}; {COMMIT}"
    subprocess.run(("sh", "-ec", script), cwd=project, check=True)
    found = results.read(file, results.code_under_test(project), project)
    assert list(found) == [f"{each}::a" for each in kept]


def test_tests_that_share_a_cluster_are_repeated_together():
    tests = [f"tests/{part}/a.py::{n}" for part in ("lab", "unit") for n in "12"]
    outcomes = dict.fromkeys(tests[::2], "passed")
    assert results.still_to_run(tests, outcomes) == {tests[0], tests[1], tests[3]}
    assert results.still_to_run(tests, outcomes | {tests[1]: "skipped"}) == {tests[1], tests[3]}
