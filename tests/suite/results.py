"""Keeps the results of long runs in a file, so that a run can be resumed and read.

`pytest --results FILE` appends each result as it arrives, and leaves out what has passed on the
same code; a later commit that changes only other tests is the same code.
`python -m tests.suite.results FILE` prints them; if names of parts that have run to their end
follow, it also records the durations of their files.
"""

import json
import os
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.extent import ALL, SOAK
from tests.suite import durations
from tests.suite.changed import ROOT, git, unaffected_by

SLOWEST = 15
VARIABLES = (
    *("PGHA_TEST_POSTGRES_VERSION", "PGHA_TEST_FILE_SYSTEM", "PGHA_TEST_READ_BALANCE"),
    *("PGHA_TEST_OTHER_SERVERS", "PGHA_SEED", "BASE_IMAGE", "LAB_DOCKER_SUITE"),
)


def code_under_test(root: Path = ROOT) -> str:
    """Identify the commit, or the tree if it has changes, and the variables that alter a test."""
    if git("status", "--porcelain", "--untracked-files=all", root=root):
        with TemporaryDirectory() as folder:
            index = {"GIT_INDEX_FILE": f"{folder}/index"}
            git("read-tree", "HEAD", root=root, **index)
            git("add", "--all", root=root, **index)
            revision = git("write-tree", root=root, **index)
    else:
        revision = git("rev-parse", "HEAD", root=root)
    variables = (f"{name}={os.environ[name]}" for name in VARIABLES if name in os.environ)
    return " ".join((revision[:12], "soak" if SOAK else "all" if ALL else "first-line", *variables))


def read(file: Path, code: str, root: Path = ROOT) -> dict[str, dict]:
    """Return each test's latest result that holds for this code."""
    results = list[dict]()
    for line in file.read_text().splitlines() if file.exists() else ():
        with suppress(json.JSONDecodeError):  # A run that is killed may cut a line short.
            results.append(json.loads(line))
    holds = {each: _still_holds(each, code, root) for each in {r["code"] for r in results}}
    return {each["test"]: each for each in results if holds[each["code"]](_file_of(each["test"]))}


def _still_holds(earlier: str, code: str, root: Path) -> Callable[[str], bool]:
    """Return a function that tells whether a test file's results on earlier code hold for this."""
    (old, *old_variables), (new, *variables) = earlier.split(), code.split()
    exists = subprocess.run(("git", "cat-file", "-e", old), cwd=root, capture_output=True)
    if old_variables != variables or exists.returncode:
        return lambda _: False
    changed = git("diff", "-z", "--name-only", "--no-renames", old, new, root=root)
    return unaffected_by(set(changed.split("\0")[:-1])).__contains__ if changed else lambda _: True


def still_to_run(tests: Iterable[str], outcomes: Mapping[str, str]) -> set[str]:
    """Return the tests that have not passed, and the others that share a cluster with them.

    A file's tests on containers may build on each other, so that file is repeated whole. A skipped
    test is tried again alone, since what it lacked may have been installed.
    """
    tests = list(tests)
    unfinished = {_file_of(test) for test in tests if outcomes.get(test, "failed") == "failed"}
    shares = (t for t in tests if not t.startswith(("tests/unit/", "tests/stories/")))
    not_passed = {test for test in tests if outcomes.get(test) != "passed"}
    return not_passed | {test for test in shares if _file_of(test) in unfinished}


def _file_of(test: str) -> str:
    return test.partition("::")[0]


class Results:
    """The pytest plugin. With xdist, only the controller reads and writes the file."""

    def __init__(self, config: pytest.Config, file: Path) -> None:
        self._file, self._running = file, {}
        self._is_worker = hasattr(config, "workerinput")
        if self._is_worker:
            self._outcomes = config.workerinput["outcomes"]
        else:
            self._code = code_under_test(config.rootpath)
            earlier = read(file, self._code, config.rootpath).items()
            self._outcomes = {test: result["outcome"] for test, result in earlier}

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        node.workerinput["outcomes"] = self._outcomes

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list) -> Iterator[None]:
        yield
        due = still_to_run((item.nodeid for item in items), self._outcomes)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in due])
        items[:] = [item for item in items if item.nodeid in due]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker:
            return
        new = {"code": self._code, "test": report.nodeid, "outcome": "passed", "seconds": 0}
        result = self._running.setdefault(report.nodeid, new)
        result["seconds"] = round(result["seconds"] + report.duration, 3)
        if not report.passed and result["outcome"] != "failed":
            result |= {"outcome": report.outcome, "reason": _reason(report)}
            # pytest prints these only when the run ends.
            result |= {"report": report.longreprtext, "output": report.capstdout}
        has_ended = report.when not in ("setup", "call")  # A worker that crashes has no teardown.
        if has_ended or report.failed:
            with self._file.open("a") as file:
                file.write("\n" + json.dumps(result))
        if has_ended:
            del self._running[report.nodeid]

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        is_filtered = any(map(session.config.getoption, ("keyword", "markexpr", "deselect")))
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._outcomes and not is_filtered:
            session.exitstatus = pytest.ExitCode.OK


def _reason(report: pytest.TestReport) -> str:
    if hasattr(report, "wasxfail"):
        return f"expected to fail: {report.wasxfail}"
    if report.skipped:
        return report.longrepr[2].removeprefix("Skipped: ")
    crash = getattr(report.longrepr, "reprcrash", None)
    return (crash.message if crash else report.longreprtext).partition("\n")[0][:500]


def summary(results: list[dict]) -> Iterator[str]:
    """Yield the counts and the time of each part, the slowest tests, the skips and the failures."""
    for part in durations.PARTS.values():
        if own := [each for each in results if durations.part_of(each["test"]) == part]:
            counts = Counter(each["outcome"] for each in own).items()
            took = durations.in_minutes(sum(each["seconds"] for each in own))
            yield f"{part}: {', '.join(f'{n} {what}' for what, n in counts)}; {took} on all workers"
    yield "The slowest tests:"
    for each in sorted(results, key=lambda each: -each["seconds"])[:SLOWEST]:
        yield f"{each['seconds']:7.0f} s  {each['test']}"
    for outcome in ("skipped", "failed"):
        for each in (result for result in results if result["outcome"] == outcome):
            yield f"{outcome.capitalize()}: {each['test']}: {each['reason']}"


def seconds_by_file(results: list[dict]) -> dict[str, float]:
    """Return the duration of each file in which no test failed."""
    seconds = defaultdict[str, float](float)
    for each in results:
        seconds[_file_of(each["test"])] += each["seconds"]
    failed = {_file_of(each["test"]) for each in results if each["outcome"] == "failed"}
    return {file: total for file, total in seconds.items() if file not in failed}


def main(file: str, *parts: str) -> None:
    code = code_under_test()
    results = list(read(Path(file), code).values())
    print(f"Results of {code} in {file}:", *summary(results) if results else ["none"], sep="\n")
    if earlier := sum(each["code"] != code for each in results):
        print(f"{earlier} results are from earlier commits; nothing that they use has changed.")
    if finished := [each for each in results if durations.part_of(each["test"]) in parts]:
        durations.record(seconds_by_file(finished))


if __name__ == "__main__":
    main(*sys.argv[1:])
