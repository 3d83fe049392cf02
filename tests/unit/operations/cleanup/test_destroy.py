"""Which directories `destroy --data` deletes, and when it refuses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.checks.inventory import Inventory
from pgha.cluster.procedures.destroy import backups_note
from pgha.errors import Refused, Unreachable
from pgha.operations.cleanup.destroy import Removal
from pgha.operations.execute import unseen
from pgha.settings.load import parse
from tests.unit.operations.cleanup.stock import (
    ARCHIVE,
    DATA,
    ETC,
    NODE,
    PROVISION,
    container,
    stock,
)

OURS = container(NODE.container, "shop", *NODE.volumes.all())


def deleted(found: Inventory) -> list[str]:
    removal = Removal((found,), PROVISION, data=True)
    removal.require_own()
    said = [c.words[-1] for s in removal.stages() for step in s for c in step.commands()]
    lines = [line for line in said if '"root"' in line]
    return [path for path in (DATA, ARCHIVE, ETC) if any(f'"{path}"' in line for line in lines)]


@pytest.mark.parametrize(
    "found",
    [
        stock(),
        stock(OURS, etc={"cluster": "its-earlier-name"}),
        stock(etc={"cluster": "", "initialising": True}),
        stock(container("monitoring", "", "/"), container("shop-2-node-0", "shop-2", f"{DATA}-2")),
    ],
)
def test_its_own_directories_go(found: Inventory) -> None:
    assert deleted(found) == [DATA, ARCHIVE, ETC]


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (stock(etc={"cluster": "shop-2"}), "belongs to the cluster shop-2"),
        (stock(data={"inside": {f"{DATA}/etc": "copy"}}), "belongs to the cluster copy"),
        (stock(OURS, container("other-node-0", "other", DATA)), "(cluster other)"),
        (stock(container("app", "", f"{DATA}/files")), "The container app"),
        (stock(container(NODE.container, "shop", "/elsewhere")), "mounts /elsewhere"),
        (replace(stock(container("app", "", "/link")), real={"/link": DATA}), "container app"),
    ],
)
def test_nothing_goes_if_a_directory_is_another_ones(found: Inventory, why: str) -> None:
    with pytest.raises(Refused) as refusal:
        deleted(found)
    assert why in refusal.value.details[0]


@pytest.mark.parametrize(
    "found",
    [
        stock(etc={"cluster": ""}),
        stock(data={"entries": ("thesis.pdf",)}),
        stock(etc={"claim": {"cluster": "shop", "paths": [ETC, ARCHIVE, "/the/earlier/one"]}}),
    ],
)
def test_a_directory_that_only_the_settings_name_stays(found: Inventory) -> None:
    assert DATA not in deleted(found)
    assert "not known to belong to" in " ".join(Removal((found,), PROVISION, data=True).notes())


def test_only_deleting_data_wants_the_name_typed() -> None:
    state = unseen(PROVISION.topology)
    assert Removal((stock(OURS),), PROVISION, data=True).question(state)[1] == "shop"
    assert Removal((stock(OURS),), PROVISION, data=False).question(state) == ("", "")


def test_a_host_that_is_away_is_asked_about() -> None:
    away = Inventory("db3", "db3", error=Unreachable("db3 does not answer."))
    removal = Removal((stock(OURS), away), PROVISION, data=False)
    assert "db3" in removal.question(unseen(PROVISION.topology))[0]
    assert removal.hindrances == ("db3 does not answer.",)


@pytest.mark.parametrize(("key", "said"), [("", "unencrypted"), ("k" * 32, "only with BACKUP_KEY")])
def test_backups_are_called_encrypted_only_with_a_key(key: str, said: str) -> None:
    assert said in backups_note(
        parse(f"BACKUP_REPO=/srv/b\nBACKUP_KEY={key}", source="-", environ={})
    )
