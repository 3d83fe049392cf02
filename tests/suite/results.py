"""Keeps the results of long runs in a file, so that a run can be resumed and read.

`pytest --results FILE` appends each result as it arrives, and leaves out what has passed on the
same code; a later commit that changes only other tests is the same code.
`python -m tests.suite.results FILE` prints them; if names of parts that have run to their end
follow, it also records the durations of their files.
"""

import hashlib
import json
import os
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.extent import ALL, SOAK
from tests.suite import durations
from tests.suite.changed import ROOT, changed_files, git, unaffected_by

SLOWEST = 15


def code_under_test(root: Path = ROOT) -> str:
    """Identify the commit, any changes to it, and the variables that alter what a test does."""
    new = git("ls-files", "-z", "--others", "--exclude-standard", root=root).split("\0")[:-1]
    changes = git("diff", "--binary", "HEAD", root=root).encode()
    changes += b"".join(name.encode() + (root / name).read_bytes() for name in new)
    commit = git("rev-parse", "HEAD", root=root)[:12]
    variables = ("PGHA_TEST_POSTGRES_VERSION", "PGHA_TEST_FILE_SYSTEM", "LAB_DOCKER_SUITE")
    return " ".join(
        (
            commit + f"+{hashlib.sha256(changes).hexdigest()[:8]}" * bool(changes),
            "soak" if SOAK else "all" if ALL else "first-line",
            *(f"{name}={os.environ[name]}" for name in variables if name in os.environ),
        )
    )


def read(file: Path, code: str, root: Path = ROOT) -> dict[str, dict]:
    """Return each test's latest result that holds for this code. A line cut short is ignored."""
    lines = file.read_text().splitlines() if file.exists() else ()
    results = [json.loads(line) for line in lines if line.endswith("}")]
    codes = {each["code"] for each in results} - {code}
    kept = {earlier: _unaffected_since(earlier, code, root) for earlier in codes}
    holding = (r for r in results if r["code"] == code or _file_of(r["test"]) in kept[r["code"]])
    return {each["test"]: each for each in holding}


def _unaffected_since(earlier: str, code: str, root: Path) -> set[str]:
    """Return the test files whose results on an earlier commit still hold."""
    commit, _, variables = earlier.partition(" ")
    ancestors = {each[:12] for each in git("rev-list", "HEAD", root=root).split()}
    if commit not in ancestors or variables != code.partition(" ")[2]:
        return set()
    return unaffected_by(changed_files(commit, root))


def still_to_run(tests: Iterable[str], done: set[str]) -> set[str]:
    """Return the tests that have not passed, and the others that share a cluster with them.

    A file's tests on containers may build on each other, so that file is repeated whole.
    """
    tests = list(tests)
    unfinished = {_file_of(test) for test in tests if test not in done}
    shares = (t for t in tests if not t.startswith(("tests/unit/", "tests/stories/")))
    return {*tests} - done | {test for test in shares if _file_of(test) in unfinished}


def _file_of(test: str) -> str:
    return test.partition("::")[0]


class Results:
    """The pytest plugin. With xdist, only the controller reads and writes the file."""

    def __init__(self, config: pytest.Config, file: Path) -> None:
        self._file, self._running = file, {}
        self._is_worker = hasattr(config, "workerinput")
        if self._is_worker:
            self._done = set(config.workerinput["done"])
        else:
            self._code = code_under_test(config.rootpath)
            earlier = read(file, self._code, config.rootpath).items()
            self._done = {test for test, result in earlier if result["outcome"] != "failed"}

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        node.workerinput["done"] = sorted(self._done)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list) -> Iterator[None]:
        yield
        due = still_to_run((item.nodeid for item in items), self._done)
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
            result["report"] = report.longreprtext  # pytest prints it only when the run ends.
        if report.when not in ("setup", "call"):  # A worker that crashes reports no teardown.
            with self._file.open("a") as file:
                file.write("\n" + json.dumps(self._running.pop(report.nodeid)))

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        is_filtered = session.config.getoption("keyword")
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._done and not is_filtered:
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
