"""An old image would ignore the retention, and delete backups that the env file keeps."""

from types import SimpleNamespace

import pytest

from pgha.cluster.procedures.backup import expire
from pgha.cluster.procedures.configuration import apply
from pgha.messages.errors import Refused
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import HEALTHY, actual_nodes


@pytest.fixture
def access():
    """A cluster with yearly backups, whose image has none of the later releases' files."""
    provision = provision_of("BACKUP_REPO=/backups\nBACKUP_KEEP_YEARLY=7")
    host = SimpleNamespace(run=lambda *_, **__: SimpleNamespace(stdout=""))
    return SimpleNamespace(
        provision=provision,
        settings=provision.settings,
        topology=provision.topology,
        reach=SimpleNamespace(host=lambda _: host),
    )


def test_apply_refuses_a_variable_that_the_image_would_ignore(monkeypatch, access):
    monkeypatch.setattr(apply, "read_actual", lambda *_: actual_nodes())
    with pytest.raises(Refused, match=r"no support for .*BACKUP_KEEP_YEARLY"):
        apply.ApplyRun(access, None, None, None)._prepare_round(HEALTHY)


def test_expiry_is_refused_on_a_node_that_does_not_guard_it(access):
    with pytest.raises(Refused, match="too old for --expire"):
        expire._require_able_node(access, "node-0")
