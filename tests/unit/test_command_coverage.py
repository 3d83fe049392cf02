"""Tests must complete every command over SSH, with each flag that takes a path of its own.

CI does so on loopback or on the lab, and `bin/test --all` on the lab's separate hosts. A new flag
fails this test until it has such a test or an entry here. See tests/completion.py.
"""

import importlib
from pathlib import Path

from pgha.tasks import namespace
from tests.completion import PIPE_IN, PIPE_OUT, uses

TESTS = Path(__file__).parents[1]
COMMON_FLAGS = {"--env", "--json", "--yes", "--dry-run", "--show-commands"}
# The commands that carry data through a pipe, which cannot be sought or read twice.
PIPES = f"""db.dump {PIPE_OUT} db.load {PIPE_IN} undo {PIPE_OUT} psql {PIPE_IN} shell {PIPE_IN}
init {PIPE_IN} user.create {PIPE_IN} user.passwords {PIPE_IN}"""
# These flags change only a value in what the command sends anyway, or the operator's own files,
# programs and output.
SAME_PATH = """
backup --full --incremental --repo
backups --key --life --repo
build --retry
cancel --node
changes --since --until --table --limit --action --each --repo
config --changed
dashboard --port
db.create --owner --write --new-password --direct --pooler --inside --for --proxy --ca-path
    --fail-fast --trust-owners --locale
db.dump --file --force --table --plain --life --accept-loss --repo
db.load --file --accept-no-footer --locale
drain --reason
drill --only --check --accept-loss
dsn --for --user --database --direct --pooler --inside --read --proxy --ca-path --fail-fast
failover --to
grow --host
import-env --into --single --force
init --password-file --life --accept-loss --trust-owners --database --schema --jobs --repo
logs --since --node --grep
move.cancel --password-file
move.finish --password-file
move.start --password-file --database --schema --jobs --trust-owners
new --host --one-node
pause --for --reason
proxy --address --user --database --ca-path
psql --database --node --user
recover-env --hosts --cluster
recover-repo --at --into --repo
recovery --node
report --to --since --include-data
restart --node
restore --to --life --accept-loss --one-node --repo
setup --password-file --database --schema --jobs --trust-owners --life --accept-loss --repo
status --watch --strict
top --node
tunnel --port --node
undo --xid --triggers --force --since --until --table --action --column --repo
update --check --for --retry
upgrade --trust-owners
user.create --password --password-file --reads --writes
user.password --password --password-file
user.passwords --file
user.rotate --role --all --force --new-password --write --database --direct --pooler --inside --for
    --proxy --ca-path --fail-fast
verify --node
"""
# Flags that share their path with another use, which is completed in their place.
SAME_AS = {
    "failback --force": "failover --force",
    "init --abandon": "move.cancel",
    "move.cancel --from": "init --take-over",
    "move.finish --from": "init --take-over",
    "move.start --physical": "init --follow",
    "setup --follow": "init --follow",
    "setup --trial": "init --trial",
}
EXEMPT_IN_CI = {
    "reboot": "Three boots would lengthen the slowest worker.",
    "reboot --cancel": "It needs an interrupted reboot on lab hosts.",
    "update --hosts": "It needs lab hosts, and reboots one of them.",
    "recover-repo": "It needs MinIO, which Debian does not package. test_erased_bucket.py runs it.",
    "build --fresh": "It downloads and compiles for minutes. test_updates.py runs it.",
    "restore --delete-old-data": "It needs a disk that is nearly full. test_in_place.py runs it.",
    "setup --from": "It needs lab hosts, because setup installs units. CI runs init --from.",
}
EXEMPT_ON_LAB = {
    "recover-repo": "It connects to no host, only to the storage.",
    "build --fresh": "It sends what `build` sends, and downloads and compiles for minutes.",
    "restore --delete-old-data": "A lab host has no disk of its own that could be full.",
}


def all_uses():
    words = PIPES.split()
    for name in namespace.task_names:
        arguments = (each for each in namespace[name].get_arguments() if not each.positional)
        flags = {f"--{each.names[0].replace('_', '-').rstrip('-')}" for each in arguments}
        words += (name, *flags - COMMON_FLAGS)
    return set(uses(words))


def same_path():
    return {use for use in uses(SAME_PATH.split()) if " " in use}


def marked_tests():
    """Yield the file of each test that has `completes`, whether it is its own, and its marks."""
    for file in TESTS.rglob("test_*.py"):
        if "\nfrom tests.completion import completes" in file.read_text():
            name = ".".join(file.relative_to(TESTS.parent).with_suffix("").parts)
            module = importlib.import_module(name)
            common = [module.pytestmark] if hasattr(module, "pytestmark") else []
            for test in (value for key, value in vars(module).items() if key.startswith("test_")):
                marks = {each.name: each for each in (*common, *getattr(test, "pytestmark", ()))}
                if "completes" in marks:
                    yield file, test.__module__ == name, marks


def missing(is_counted):
    marked = (marks for file, is_own, marks in marked_tests() if is_counted(file, is_own, marks))
    completed = set(uses(word for marks in marked for word in marks["completes"].args[0].split()))
    completed |= {use for use, other in SAME_AS.items() if other in completed}
    return all_uses() - same_path() - completed


def test_the_lists_name_only_flags_that_exist():
    assert (same_path() | {*SAME_AS, *SAME_AS.values()}) - all_uses() == set()


def test_exactly_the_exempt_uses_are_not_completed_in_ci():
    def runs_in_ci(file, is_own, marks):
        return is_own and ("first_line" in marks or file.name == "test_smoke.py")

    assert missing(runs_in_ci) == set(EXEMPT_IN_CI)


def test_exactly_the_exempt_uses_are_not_completed_on_separate_hosts():
    def runs_on_lab(file, _, marks):
        return file.parent == TESTS / "lab" and "soak" not in marks

    assert missing(runs_on_lab) == set(EXEMPT_ON_LAB)
