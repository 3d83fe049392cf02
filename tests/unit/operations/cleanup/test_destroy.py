"""Which directories `destroy --data` deletes, and when it refuses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.checks.inventory import Inventory
from pgha.cluster.procedures.provision.destroy import backups_note
from pgha.commands.docker_output import NetworkInfo
from pgha.messages.errors import Refused, Unreachable
from pgha.operations.cleanup.destroy import Removal
from pgha.operations.execute import unobserved_state
from pgha.settings.load import parse
from tests.unit.operations.cleanup.inventories import (
    ARCHIVE,
    DATA,
    ETC,
    NODE,
    PROVISION,
    container,
    host_inventory,
)

NODE_CONTAINER = container(NODE.container, "shop", *NODE.volumes.all())


def deleted_directories(found: Inventory) -> list[str]:
    removal = Removal((found,), PROVISION, data=True)
    removal.require_ownership()
    said = [c.words[-1] for s in removal.stages() for step in s for c in step.commands()]
    lines = [line for line in said if '"root"' in line]
    return [path for path in (DATA, ARCHIVE, ETC) if any(f'"{path}"' in line for line in lines)]


@pytest.mark.parametrize(
    "found",
    [
        host_inventory(),
        host_inventory(NODE_CONTAINER, etc={"cluster": "its-earlier-name"}),
        host_inventory(etc={"cluster": "", "initialising": True}),
        host_inventory(
            container("monitoring", "", "/"), container("shop-2-node-0", "shop-2", f"{DATA}-2")
        ),
    ],
)
def test_destroy_deletes_the_clusters_own_directories(found: Inventory) -> None:
    assert deleted_directories(found) == [DATA, ARCHIVE, ETC]


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (host_inventory(etc={"cluster": "shop-2"}), "belongs to the cluster shop-2"),
        (host_inventory(data={"inside": {f"{DATA}/etc": "copy"}}), "belongs to the cluster copy"),
        (
            host_inventory(NODE_CONTAINER, container("other-node-0", "other", DATA)),
            "(cluster other)",
        ),
        (host_inventory(container("app", "", f"{DATA}/files")), "The container app"),
        (host_inventory(container(NODE.container, "shop", "/elsewhere")), "mounts /elsewhere"),
        (
            replace(host_inventory(container("app", "", "/link")), real={"/link": DATA}),
            "container app",
        ),
    ],
)
def test_destroy_is_refused_if_another_cluster_or_container_uses_a_directory(
    found: Inventory, why: str
) -> None:
    with pytest.raises(Refused) as refusal:
        deleted_directories(found)
    assert why in refusal.value.details[0]


@pytest.mark.parametrize(
    "found",
    [
        host_inventory(etc={"cluster": ""}),
        host_inventory(data={"entries": ("thesis.pdf",)}),
        host_inventory(
            etc={"claim": {"cluster": "shop", "paths": [ETC, ARCHIVE, "/the/earlier/one"]}}
        ),
    ],
)
def test_a_directory_without_proof_of_ownership_is_kept(found: Inventory) -> None:
    assert DATA not in deleted_directories(found)
    assert "not known to belong to" in " ".join(Removal((found,), PROVISION, data=True).notes())


def test_only_destroy_with_data_requires_typing_the_cluster_name() -> None:
    state = unobserved_state(PROVISION.topology)
    assert (
        Removal((host_inventory(NODE_CONTAINER),), PROVISION, data=True).question(state)[1]
        == "shop"
    )
    assert Removal((host_inventory(NODE_CONTAINER),), PROVISION, data=False).question(state) == (
        "",
        "",
    )


def test_an_unreachable_host_is_named_in_the_confirmation() -> None:
    away = Inventory("db3", "db3", error=Unreachable("db3 does not answer."))
    removal = Removal((host_inventory(NODE_CONTAINER), away), PROVISION, data=False)
    assert "db3" in removal.question(unobserved_state(PROVISION.topology))[0]
    assert removal.obstacles == ("db3 does not answer.",)


@pytest.mark.parametrize(("key", "said"), [("", "unencrypted"), ("k" * 32, "only with BACKUP_KEY")])
def test_backups_are_described_as_encrypted_only_if_a_key_is_set(key: str, said: str) -> None:
    assert said in backups_note(
        parse(f"BACKUP_REPO=/srv/b\nBACKUP_KEY={key}", source="-", environ={})
    )


@pytest.mark.parametrize(
    ("owner", "advice"),
    [("shop", "docker swarm leave"), ("prod", "prod still needs the Swarm"), ("", "may need")],
)
def test_destroy_advises_leaving_the_swarm_only_if_nothing_else_uses_it(owner, advice) -> None:
    labels = {"io.pgha.cluster": owner} if owner else {}
    network = NetworkInfo("", "net", "overlay", (), labels, ())
    found = replace(host_inventory(), networks=(network,), labels={"id": {}})
    assert advice in Removal((found,), PROVISION, data=True).swarm_advice()
