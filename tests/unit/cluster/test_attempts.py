"""How the record of a failed remedy is kept, and when it is forgotten."""

import json

import pytest

from pgha.cluster import attempts
from pgha.messages.advice import AGAIN, NO_REMEDY, Remedy, inv
from pgha.messages.repositories import BACKUP_KEY
from pgha.status.escalation import Attempt


@pytest.fixture
def file(monkeypatch, tmp_path):
    path = tmp_path / "pgha" / "failed-remedies" / "attempts.json"
    monkeypatch.setattr(attempts, "_attempts_path", lambda _: path)
    return path


def test_a_rebuild_clears_the_failures_on_its_node_and_no_others(file):
    rebuilt = Attempt(inv("verify", node="node-1"), "node-1", "Corrupt.", NO_REMEDY, "", 0.0)
    other = Attempt(inv("backup"), "node-0", "The repository is full.", NO_REMEDY, "", 0.0)
    attempts._store_attempts(None, (rebuilt, other))
    stored = []
    for force in (False, True):
        command = inv("recovery", node="node-1", force=force)
        with attempts.escalate_on_failure(None, command, dry_run=False):
            pass
        stored.append(attempts._load_attempts(None))
    assert stored == [(rebuilt, other), (other,)]


def test_a_stored_remedy_keeps_its_text_and_its_parts(file):
    advice = Remedy("restore ", BACKUP_KEY).then(inv("drain", "db1", end=True)).then(AGAIN)
    attempts._store_attempts(None, (Attempt(inv("backup"), "db1", "Failed.", advice, "", 0.0),))
    (loaded,) = attempts._load_attempts(None)
    assert loaded.advice.parts == advice.parts
    (record,) = json.loads(file.read_text())["attempts"]
    assert (record["command"], record["advice"]) == ("inv backup", str(advice))


def test_the_record_of_an_earlier_release_is_ignored(file):
    file.parent.mkdir(parents=True)
    record = dict.fromkeys(("node", "error", "advice", "situation"), "") | {"at": 0.0}
    file.write_text(json.dumps({"attempts": [{**record, "command": "inv backup"}]}))
    assert attempts._load_attempts(None) == ()
