"""`apply` compares the settings with what is in effect on a node."""

import json
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

from pgha import programs
from pgha.provision import actual
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import plan_apply


def test_a_higher_stop_timeout_is_a_change_and_reaches_the_container():
    provision = provision_of("STOP_TIMEOUT=900")
    assert provision.spec(provision.topology.nodes[0]).stop_timeout_s == 900
    changes = plan_apply("STOP_TIMEOUT=900").changes
    assert [(each.name, each.will_be) for each in changes] == [("STOP_TIMEOUT", "900")]


def test_a_limit_that_awaits_a_restart_is_read_with_its_old_value(monkeypatch, tmp_path, capsys):
    def psql(words, **_):
        asks_for_value = words[-1].startswith("SELECT name, setting FROM pg_settings")
        return SimpleNamespace(
            returncode=0, stdout="max_connections\t500\n" if asks_for_value else ""
        )

    (config := tmp_path / "node.json").write_text('{"pgport": 5433, "postgres_user": "postgres"}')
    monkeypatch.setattr(sys, "argv", ["node_files.py", "read", str(config), "yes"])
    monkeypatch.setattr(subprocess, "run", psql)
    runpy.run_path(str(Path(programs.__file__).with_name("node_files.py")))
    printed = json.loads(capsys.readouterr().out)

    monkeypatch.setattr(actual, "_read_files_and_settings", lambda *_, **__: printed)
    monkeypatch.setattr(actual, "find_image", lambda *_: None)
    monkeypatch.setattr(
        actual, "fetch_engine_info", lambda *_, **__: SimpleNamespace(memory_bytes=1)
    )
    host = SimpleNamespace(run=lambda *_, **__: SimpleNamespace(stdout=""))
    provision, reach = provision_of(""), SimpleNamespace(host=lambda _: host)
    node = actual.read_node(reach, provision, provision.topology.nodes[0], ())
    assert node.in_effect == {"max_connections": "500"}
