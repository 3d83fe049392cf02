"""The probes of a node's proxies."""

from types import SimpleNamespace

import pytest

from pgha.node.health import probes
from pgha.node.health.diagnosis import Attempt

NODE = SimpleNamespace(cluster="prod", node="node-0", pooler_port=6432)
UNRESOLVED = Attempt('could not translate host name "prod-node-0-pooler" to address')


@pytest.mark.parametrize(("getent_status", "result"), [(2, Attempt()), (0, UNRESOLVED)])
def test_a_pooler_is_judged_by_its_console_only_while_the_node_resolves_no_name(
    monkeypatch, getent_status, result
):
    getent = SimpleNamespace(status=getent_status)
    monkeypatch.setattr(probes.process, "run", lambda words, timeout_s: getent)
    monkeypatch.setattr(probes, "_query", lambda *_: UNRESOLVED)
    monkeypatch.setattr(probes, "_console_query", lambda *_: Attempt())
    assert probes._pooler_query(NODE, 1.0) == result
