"""`logs` and `report` on a real cluster, and what the records keep of a stop."""

from __future__ import annotations

import contextlib
import json
import signal
import stat
import subprocess
import sys

from pgha import SqlError
from pgha.waiting import wait_until
from tests.completion import completes
from tests.extent import first_line
from tests.integration.real_cluster import LIMIT_S, ROOT, environment


def run_failing_sql(opened, statement):
    with contextlib.suppress(SqlError):
        opened.sql(statement)


@first_line
@completes("logs report")
def test_logs_show_whole_multiline_messages_and_the_report_contains_no_secret(
    cluster,
    opened,
    tmp_path,
):
    password = opened.settings.postgres_password.reveal()
    run_failing_sql(opened, "SELECT 'Ada Lovelace'::int,\n 'needle \x1b[2J', 40128888")
    run_failing_sql(opened, "ALTER ROLE nobody_here PASSWORD 'hunter2x'")
    opened.sql(f"DO $$BEGIN RAISE LOG 'it is {password}'; END$$")
    shown = cluster.inv("logs", "--since", "5m", "--grep", "NEEDLE").stdout
    assert ("invalid input syntax" in shown, "needle ␛[2J" in shown) == (True, True), shown
    found = cluster.inv("logs", "--since", "1d", "--json").json
    times = [each["time"] for each in found["messages"]]
    assert (times, found["missing"], found["notes"]) == (sorted(times), [], [])
    assert {"postgres", "pgpool", "agent", "sshd"} <= {each["part"] for each in found["messages"]}

    file = tmp_path / "a $report.txt"
    written = cluster.inv("report", "--to", str(file), "--json").json
    assert {each["part"] for each in written["missing"]} <= {"backups"}
    text = file.read_text()
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert "STATEMENT:  ALTER ROLE ***" in text
    assert [s for s in (password, "Lovelace", "needle", "40128888", "hunter2x") if s in text] == []


def test_logs_survive_container_removal_and_follow_resumes_afterwards(cluster, opened, tmp_path):
    def said(*words):
        found = cluster.inv("logs", "--since", "1d", "--json", *words).json
        assert found["missing"] == []
        return [json.dumps(each) for each in found["messages"]]

    def comes(word):
        run_failing_sql(opened, f"SELECT {word}")
        wait_until(lambda: word in file.read_text(), timeout_s=LIMIT_S, what=f"{word} is shown")

    def stops_and_starts():
        return [e.kind.value for e in opened.history().events if e.kind.value in ("stop", "start")]

    file, earlier = tmp_path / "followed", stops_and_starts()
    words = (sys.executable, "-m", "invoke", "logs", "--follow", "-e", str(cluster.env))
    with file.open("w") as out:
        following = subprocess.Popen(
            words, cwd=ROOT, env=environment(), stdout=out, stderr=subprocess.PIPE, text=True
        )
    try:
        comes("before_it_went")
        cluster.inv("stop")
        stopped = said()
        cluster.inv("destroy", "--yes")
        assert said() == stopped
        broken = cluster.inv("report", "--to", str(tmp_path), "--include-data", "--json").json[
            "file"
        ]
        assert "before_it_went" in (tmp_path / broken).read_text()
        cluster.inv("start")
        opened.close()
        comes("after_it_came_back")
        following.send_signal(signal.SIGTERM)
        assert (following.communicate(timeout=LIMIT_S)[1], following.returncode) == ("", 0)
    finally:
        following.kill()
    assert file.read_text().count("STATEMENT:  SELECT before_it_went") == 1
    assert stops_and_starts() == [*earlier, "stop", "start"]
    before = said("--node", "node-1")
    cluster.inv("recovery", "--node", "node-1", "--force", "--yes")
    assert said("--node", "node-1")[: len(before)] == before
