"""`bin/test --changed` selects the tests of a change, and says how long they take."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.suite import durations
from tests.suite.changed import ROOT, changed_files, expand, git, patterns_for, select
from tests.suite.sources import EXAMPLES, FEATURES, FOLDERS, SIMULATIONS


def on_containers(*changed):
    return {file for file in select(set(changed)) if not file.startswith("tests/unit/")}


def test_no_source_file_is_missing_from_the_map():
    sources = [file for file in git("ls-files").splitlines() if not file.startswith("tests/")]
    patterns = {file: patterns_for(file) for file in sources}
    is_code = ("pgha/", "templates/")
    untested = [file for file in sources if file.startswith(is_code) and not patterns[file]]
    assert untested == ["pgha/cluster/procedures/__init__.py"]
    assert FOLDERS.keys() <= {Path(file).parent.as_posix() for file in sources}
    assert EXAMPLES.keys() <= {*sources}


def test_each_pattern_names_a_test_and_each_test_is_named():
    named = expand(
        " ".join((*FOLDERS.values(), *FEATURES.values(), *EXAMPLES.values(), SIMULATIONS))
    )
    assert expand("i/ chaos stories") - named == set()


def test_a_file_gets_the_tests_of_its_folder_and_of_the_feature_that_it_names():
    assert on_containers("pgha/node/undo/scan.py") == expand("i/undo")
    assert on_containers("pgha/status/backups.py") > expand("i/backup")
    assert on_containers("docs/guides/backups.md") < expand("i/cli")
    assert on_containers("pgha/node/undo/deleted.py") == expand("i/undo")
    assert "tests/lab/test_tutorial.py" in on_containers("docs/tutorial.md")


def test_the_simulations_run_only_for_the_code_that_they_simulate():
    assert select({"pgha/node/election/votes.py"}) > expand("unit/node/election")
    assert not select({"pgha/hosts/local.py"}) & expand(SIMULATIONS)
    assert not select(set())


def test_a_changed_test_or_helper_selects_the_tests_that_use_it():
    own = "tests/integration/failover/test_four_nodes.py"
    assert on_containers(own) == {own, "tests/lab/test_four_hosts.py"}
    assert own in on_containers("tests/integration/failover/four_nodes.py")
    assert "tests/chaos/test_wrong_boot.py" in on_containers("tests/chaos/faults.py")
    assert on_containers("tests/suite/results.py") == set()
    assert on_containers("tests/machines/guest.py") == set()
    assert on_containers("tests/chaos/conftest.py") == expand("chaos")
    assert on_containers("tests/applications/Dockerfile") == expand("applications")


def test_a_change_is_what_is_not_merged_not_committed_or_new(tmp_path):
    commit = "git add -A; git -c user.name=a -c user.email=a@b commit -qm m"
    script = f"git init -qb main; echo > old; echo > edited; {commit}; git switch -qc topic"
    script += f"; echo > unmerged; {commit}; echo 2 > edited; echo > 'a new one'"
    subprocess.run(("sh", "-ec", script), cwd=tmp_path, check=True)
    assert changed_files(root=tmp_path) == {"unmerged", "edited", "a new one"}
    assert changed_files("HEAD", tmp_path) == {"edited", "a new one"}


@pytest.mark.parametrize(
    ("edit", "code", "says"),
    [
        ("ln -s gone 'tests/unit/.#test_a.py'", 0, "Changed since main: tests/unit/.#test_a.py."),
        ("echo 'def (' > tests/unit/test_a.py", 1, "test_a.py, line 1: invalid syntax"),
        ("mkdir tests/new; touch tests/new/test_a.py", 1, "No tier runs tests/new/test_a.py."),
        ("mkdir lab; touch lab/lab.py", 1, "sources.py: no test matches lab/"),
    ],
)
def test_unfinished_work_is_named_without_a_stack_trace(tmp_path, edit, code, says):
    shutil.copytree(ROOT / "tests/suite", tmp_path / "tests/suite")
    for file in ("tests/__init__.py", *expand(SIMULATIONS)):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).touch()
    commit = "git init -qb main; git add -A; git -c user.name=a -c user.email=a@b commit -qm m"
    subprocess.run(("sh", "-ec", f"{commit}; {edit}"), cwd=tmp_path, check=True)
    words = (sys.executable, "-Bm", "tests.suite.changed", "2")
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == code
    assert says in done.stderr
    assert "Traceback" not in done.stderr


def test_the_estimate_shares_files_among_workers_except_for_the_lab():
    known = {"tests/chaos/a.py": 600, "tests/chaos/b.py": 600, "tests/lab/a.py": 300}
    files = [*known, "tests/lab/new.py"]
    assert durations.estimate(files, 2, known).splitlines() == [
        "Their tests take about 15 min.",
        "  faults: 2 files, 20 min on one worker",
        "  hosts: 2 files (1 without a record), 10 min on one worker",
    ]
    known["tests/lab/a.py"] = 900
    assert durations.estimate(files, 4, known).startswith("Their tests take about 30 min.")
