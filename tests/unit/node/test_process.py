"""Running programs: extracting the reason for a failure, and enforcing time limits."""

from __future__ import annotations

import types
from pathlib import Path
from typing import Any

import pytest

from pgha.messages.program_output import error_lines
from pgha.node.errors import Failed
from pgha.node.postgres.roles import rebuild
from pgha.node.postgres.transfer import upstream
from pgha.node.process import TIMED_OUT, ProcessResult, run
from pgha.protocol import paths

BACKUP = """pg_basebackup: initiating base backup, waiting for checkpoint to complete
pg_basebackup: error: could not write to file "base.tar": No space left on device
pg_basebackup: error: background process terminated unexpectedly
pg_basebackup: removing data directory "/x"
"""


@pytest.mark.parametrize(
    ("stderr", "reason"),
    [
        (
            BACKUP,
            'pg_basebackup: error: could not write to file "base.tar": No space left on device',
        ),
        ("a\nno file of that name\n", "no file of that name"),
        ("", "status 3"),
    ],
)
def test_failure_reason_is_the_first_error_line(stderr: str, reason: str) -> None:
    assert ProcessResult(3, "", stderr).reason == reason


def test_dockers_help_hint_is_omitted_from_the_failure_reason() -> None:
    why = "docker: Error response from daemon: bind source path does not exist: /x"
    hints = ("Run 'docker run --help' for more information", "See 'docker run --help'.")
    for hint in hints:
        assert error_lines(f"{why}\n\n{hint}\n") == (why,)


def test_data_moving_program_times_out_only_while_it_does_no_io() -> None:
    def script(does: str) -> tuple[str, ...]:
        return ("sh", "-c", f"for _ in 1 2 3 4 5 6; do {does}; sleep 0.4; done > /dev/null")

    assert run(script("echo on"), timeout_s=1.0, moves_data=True).status == 0
    assert run(script("echo on"), timeout_s=1.0).status == TIMED_OUT
    idle = run(("sleep", "60"), timeout_s=1.0, moves_data=True)
    assert (idle.status, idle.reason) == (TIMED_OUT, "sleep read and wrote nothing for 1 s")


def test_base_backup_that_lost_its_source_reports_whether_the_node_has_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def gone(*_: object) -> upstream.Upstream:
        raise Failed("upstream", "node-0 does not answer as a primary.")

    monkeypatch.setattr(upstream, "query_primary", gone)
    monkeypatch.setattr(paths, "DATA", tmp_path)
    node: Any = types.SimpleNamespace(node="node-1")
    with pytest.raises(Failed, match=r"interrupted, because node-0 .* node-1 has no data yet"):
        rebuild._require_source_is_primary(node, "node-0")
    (tmp_path / "PG_VERSION").touch()
    with pytest.raises(Failed, match="node-1 still has its previous data"):
        rebuild._require_source_is_primary(node, "node-0")


def test_reason_of_a_killed_program_is_the_signal_and_not_its_last_warning():
    done = run(("sh", "-c", "echo 'WARN: resuming' >&2; kill -9 $$"), timeout_s=30.0)
    assert done.reason == "the process was killed by signal 9, for example for lack of memory"
