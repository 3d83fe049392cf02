"""When the record of a failed remedy is forgotten."""

from pgha.cluster import attempts
from pgha.status.escalation import Attempt


def test_a_rebuild_clears_the_failures_on_its_node_and_no_others(monkeypatch):
    rebuilt = Attempt("inv verify --node node-1", "node-1", "Found corrupt pages.", "", "", 0.0)
    other = Attempt("inv backup", "node-0", "The repository is full.", "", "", 0.0)
    stored = []
    monkeypatch.setattr(attempts, "_load_attempts", lambda _: (rebuilt, other))
    monkeypatch.setattr(attempts, "_store_attempts", lambda _, kept: stored.append(kept))
    for command in ("inv recovery --node node-1", "inv recovery --node node-1 --force"):
        with attempts.escalate_on_failure(None, command, dry_run=False):
            pass
    assert stored == [(rebuilt, other), (other,)]
