"""What `destroy` says about the backups that it leaves, and deletes on this machine."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgha.cluster.procedures.provision import destroy
from pgha.hosts.container_keys import KeyCache
from pgha.operations.plan import Plan
from tests.unit.builders import provision_of
from tests.unit.operations.apply.test_changes import HEALTHY


@pytest.mark.parametrize(("key", "said"), [("", "unencrypted"), ("k" * 32, "only with BACKUP_KEY")])
def test_the_plan_says_whether_the_backups_are_encrypted(monkeypatch, key, said):
    provision, nothing = provision_of(f"BACKUP_REPO=/backups\nBACKUP_KEY={key}"), Plan("Nothing")
    monkeypatch.setattr(destroy, "_needs_orderly_stop", lambda *_: False)
    monkeypatch.setattr(destroy, "_remove_units", lambda *_, **__: Mock(plan=nothing))
    monkeypatch.setattr(destroy, "_plan_firewall_removal", lambda *_: nothing)
    removal = Mock(stages=lambda: ((),), notes=tuple, question=lambda _: ("", ""), data=False)
    context = SimpleNamespace(settings=provision.settings, access=provision)
    assert said in " ".join(destroy._plan_destroy(context, removal, HEALTHY, nothing).notes)


def test_the_cached_keys_of_a_replaced_node_are_deleted_with_the_data(monkeypatch, tmp_path):
    monkeypatch.setattr(destroy, "cache_directory", lambda: tmp_path)
    provision = provision_of("COMPOSE_PROJECT_NAME=shop")
    replaced, other = (KeyCache(tmp_path, "old", name).path for name in ("shop-old", "blog-old"))
    for file in (replaced, other):
        file.touch()
    destroy._delete_local_files(SimpleNamespace(access=provision, source=None), data=True)
    assert list(tmp_path.iterdir()) == [other]
