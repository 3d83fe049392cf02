"""The new cluster of `restore --into`: its settings, and what may be replaced."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from pgha.cluster.cluster import Cluster
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.env_source import Source
from pgha.cluster.procedures.backup.restore_into import retarget_commands
from pgha.commands.base import Command
from pgha.messages.errors import Refused, Usage
from pgha.operations.restore.restore_into import (
    CopyExists,
    CopyRequest,
    require_no_conflicts,
    restore_copy,
)
from pgha.operations.restore.staging import Origin
from pgha.protocol import paths
from pgha.protocol.recovery import LATEST
from pgha.settings.load import parse
from pgha.settings.second_cluster import second_cluster_variables
from pgha.settings.topology import topology
from pgha.status.state import ContainerStatus
from pgha.tasks.invocation import Invocation
from tests.extent import extent
from tests.unit.builders import two_and_a_witness
from tests.unit.model import ModelNode
from tests.unit.operations.create import test_init_simulation as simulation
from tests.unit.simulation import DONE, INTERRUPTED

ORIGIN = Origin("prod", "a-backup", 1, simulation.FIRST_TERM, LATEST)
FIRST = CopyRequest("prod", "latest")
ANOTHER = CopyRequest("prod", "1 hour ago", replace=True)


def settings_of(**values: str):  # type: ignore[no-untyped-def]
    return parse("", source="-", environ={"WITNESS_NODE": "node-2", **values})


def test_a_restored_copy_gets_its_own_name_directories_and_addresses() -> None:
    old = settings_of()
    values = second_cluster_variables(old, "copy", [IPv4Network("10.16.0.0/16")])
    new = settings_of(**values)
    assert new.compose_project_name == "copy"
    assert new.master_volume_postgres_data == "/data/docker/copy/master/postgresql/data"
    assert str(new.postgres_backend_subnet) == "10.17.0.0/24"
    assert str(new.postgres_frontend_subnet) == "10.17.1.0/24"
    assert [str(ip) for ip in (new.master_ip, new.standby_ip, new.witness_ip)] == [
        "10.17.0.11",
        "10.17.0.12",
        "10.17.0.13",
    ]


def test_a_restored_copy_does_not_reuse_an_individually_set_directory() -> None:
    old = settings_of(MASTER_VOLUME_POSTGRES_DATA="/fast/data")
    assert second_cluster_variables(old, "copy", [])["MASTER_VOLUME_POSTGRES_DATA"].startswith(
        "/data/docker/copy/"
    )


def test_a_restored_copy_publishes_no_ports() -> None:
    old = parse("PUBLISH=127.0.0.1", source="t", environ={})
    assert second_cluster_variables(old, "copy", [])["PUBLISH"] == ""


# --- before a host is contacted -------------------------------------------------------------------


@pytest.fixture
def prod(tmp_path: Path, monkeypatch) -> Cluster:
    """Return the cluster of env/prod.env, whose hosts must not be contacted."""
    monkeypatch.setattr(ClusterAccess, "_open", lambda _: pytest.fail("a host was contacted"))
    (tmp_path / "env").mkdir()
    (tmp_path / "env/prod.env").write_text("COMPOSE_PROJECT_NAME=shop\n")
    return Cluster.load("prod", environ={}, cwd=tmp_path)


@pytest.mark.parametrize("name", ["bad name", "", "../x", "prod", "shop"])
def test_an_invalid_copy_name_is_refused_before_any_host_is_contacted(
    prod: Cluster, name: str
) -> None:
    with pytest.raises(Usage, match="--into"):
        prod.restore("latest", name, replace=True)


@pytest.mark.parametrize(
    ("kept", "why"),
    [
        ("COMPOSE_PROJECT_NAME", "Both have COMPOSE_PROJECT_NAME=shop"),
        ("VOLUME_ROOT", "the cluster shop already uses"),
        ("POSTGRES_FRONTEND_SUBNET", "overlaps with a subnet of shop"),
    ],
)
def test_a_copys_env_file_that_conflicts_with_the_original_is_refused(
    prod: Cluster, tmp_path: Path, kept: str, why: str
) -> None:
    values = second_cluster_variables(prod.settings, "copy", [])
    values[kept] = str(getattr(prod.settings, kept.lower()))
    (tmp_path / "env/copy.env").write_text("".join(f"{k}={v}\n" for k, v in values.items()))
    with pytest.raises(Refused, match=r"env/copy\.env conflicts with the cluster") as refusal:
        prod.restore("latest", "copy", replace=True)
    assert why in refusal.value.details[0]
    assert refusal.value.next == ""


def test_on_other_hosts_a_copy_may_have_the_originals_directories() -> None:
    here = topology(settings_of(MODE="ha"))
    there = replace(here, nodes=tuple(replace(n, host=f"spare-{n.host}") for n in here.nodes))
    require_no_conflicts(here, there, "drill.env")
    with pytest.raises(Refused):
        require_no_conflicts(here, here, "drill.env")


# --- suggested commands ---


@pytest.mark.parametrize(
    ("called", "flag"),
    [("prod", "b"), ("env/prod.env", "b"), ("a.env", "./b.env"), ("my dir/a.env", "my dir/b.env")],
)
def test_the_env_flag_suggested_for_a_copy_resolves_to_its_env_file(
    tmp_path: Path, called: str, flag: str
) -> None:
    for name in ("env/prod.env", "a.env", "my dir/a.env"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    file = Source.of(called, environ={}, cwd=tmp_path).beside("b")
    file.path.touch()
    assert file.flag == flag
    assert Source.of(flag, environ={}, cwd=tmp_path).path == file.path


@pytest.mark.parametrize(("env", "shown"), [("b", "b"), ("my dir/b.env", "'my dir/b.env'")])
def test_commands_suggested_for_the_copy_use_the_copys_env_file(env: str, shown: str) -> None:
    text = retarget_commands(
        "inv stop, then inv recovery --node node-1 --force. See inv backups.", env
    )
    assert Invocation("restore", {"env": "prod"}, "pgha").typed(text) == (
        f"pgha stop -e {shown}, then pgha recovery --node node-1 --force -e {shown}. "
        "See pgha backups -e prod."
    )


def test_the_suggested_confirmation_command_keeps_the_operators_arguments() -> None:
    caller = Invocation("restore", {"to": "latest", "into": "b", "replace": True, "env": "prod"})
    advice = caller.typed(retarget_commands(caller.again("--yes"), "b"))
    assert advice == "inv restore --to latest --into b --replace -e prod --yes"


# --- against a model of the hosts -----------------------------------------------------------------


class Hosts(simulation.Hosts):
    """The model of the hosts, extended by restores.

    staged: the nodes that have restored data ready to be swapped in.
    """

    staged: frozenset[str] = frozenset()

    def _on_host(self, node: ModelNode, command: Command) -> None:
        words = command.words
        verb = words[words.index("pgha-node") + 1] if "pgha-node" in words else ""
        if verb == "stage":
            self.staged |= {node.name}
        elif verb == "swap":
            assert node.name in self.staged
            self.staged -= {node.name}
            self._run_verb(node, "initdb", {})
        elif words[-1] == str(paths.RESTORING):
            assert node.up
            self.staged -= {node.name}
        elif not words[-1].endswith("-restore"):
            super()._on_host(node, command)


def plan_restore(hosts: Hosts, request: CopyRequest, site=None):
    state = hosts.whole(rest=bool(hosts.marked))
    known = (
        state,
        site or hosts.site(),
        hosts.provision,
        simulation.cluster_secrets(hosts.topology),
    )
    return state, restore_copy(*known, request=request, origin=ORIGIN)


def restore(hosts: Hosts, request: CopyRequest) -> str:
    return simulation.execute_plan(hosts, *plan_restore(hosts, request)).ending


def hosts_with_a_copy() -> Hosts:
    hosts = Hosts(two_and_a_witness())
    assert restore(hosts, FIRST) == DONE
    return hosts


def interrupted_restores(start: Hosts, request: CopyRequest) -> Iterator[Hosts]:
    """Yield the hosts after the same restore was interrupted at one point after another."""
    whole = simulation.clone(start)
    whole.points = 0
    assert restore(whole, request) == DONE
    for at in range(0, whole.points, extent(5, 1, 1)):
        hosts = simulation.clone(start)
        state, plan = plan_restore(hosts, request)
        hosts.mode, hosts.cut_at = "operator", at
        assert simulation.execute_plan(hosts, state, plan).ending == INTERRUPTED
        assert hosts.cut()
        yield hosts


def test_a_second_restore_into_the_same_name_is_refused_without_replace() -> None:
    with pytest.raises(CopyExists):
        plan_restore(hosts_with_a_copy(), FIRST)


def test_replace_asks_only_if_there_is_an_earlier_copy_and_keeps_its_data() -> None:
    assert not plan_restore(Hosts(two_and_a_witness()), ANOTHER)[1].loses
    hosts = hosts_with_a_copy()
    before = hosts.everything()
    assert "moved aside" in plan_restore(hosts, ANOTHER)[1].loses
    assert restore(with_writes_discarded(hosts), ANOTHER) == DONE
    assert simulation.cluster_defects(hosts) == ""
    assert all(before[path] <= hosts.aside[path] for path in before)


def with_writes_discarded(hosts: Hosts) -> Hosts:
    """Stop the clients' writes and forget the earlier ones: the operator accepts their loss."""
    hosts.write = lambda: None
    hosts.acknowledged.clear()
    return hosts


def test_a_cluster_created_by_init_is_never_replaced_by_a_restore() -> None:
    hosts = Hosts(two_and_a_witness())
    assert simulation.run(hosts).ending == DONE
    for change in (lambda name: None, hosts.stop_container, hosts.remove):
        for name in hosts.topology.names:
            change(name)
        with pytest.raises(Refused, match="Only restored copies can be replaced") as refusal:
            plan_restore(hosts, ANOTHER)
        assert "inv " not in " ".join((refusal.value.next, *refusal.value.details))


def test_a_copy_of_another_cluster_is_never_replaced() -> None:
    with pytest.raises(Refused, match="Only restored copies can be replaced"):
        plan_restore(hosts_with_a_copy(), replace(ANOTHER, original="staging"))


def test_a_copy_is_not_replaced_if_its_env_file_now_names_another_directory() -> None:
    hosts = hosts_with_a_copy()
    state, site = hosts.whole(rest=False), hosts.site()
    first, *others = hosts.topology.nodes
    edited = replace(first, volumes=replace(first.volumes, postgres_data="/data/of/another"))
    provision = replace(hosts.provision, topology=replace(hosts.topology, nodes=(edited, *others)))
    cluster_secrets = simulation.cluster_secrets(hosts.topology)
    with pytest.raises(Refused, match="Only restored copies can be replaced"):
        restore_copy(state, site, provision, cluster_secrets, request=ANOTHER, origin=ORIGIN)


def test_containers_that_took_an_earlier_copys_name_are_never_replaced() -> None:
    hosts = hosts_with_a_copy()
    (facts,) = hosts.site().hosts
    mounted = ((hosts.topology.nodes[0].container, "/data/of/another"),)
    site = replace(hosts.site(), hosts=(replace(facts, mounted=mounted),))
    with pytest.raises(Refused, match="Only restored copies can be replaced"):
        plan_restore(hosts, ANOTHER, site)


@pytest.mark.parametrize("lack", [{"error": "no answer"}, {"image": False}])
def test_a_copy_is_not_replaced_if_a_host_cannot_be_inspected(lack: dict[str, object]) -> None:
    hosts = hosts_with_a_copy()
    site = replace(hosts.site(), hosts=(replace(hosts.site().hosts[0], volumes=(), **lack),))
    with pytest.raises(Refused) as refusal:
        plan_restore(hosts, ANOTHER, site)
    assert refusal.value.next in ("inv doctor", "inv build")


def test_replacing_a_copy_with_a_paused_node_is_refused() -> None:
    hosts = hosts_with_a_copy()
    hosts.nodes["node-1"].container = ContainerStatus.PAUSED
    with pytest.raises(Refused, match=r"Cannot replace .* node-1 cannot be stopped"):
        plan_restore(hosts, ANOTHER)


def test_a_restore_interrupted_at_any_point_is_finished_by_the_same_command() -> None:
    finished = 0
    for hosts in interrupted_restores(Hosts(two_and_a_witness()), FIRST):
        # Without an `init` marker, the restore has either not begun or done its last step.
        if hosts.marked or not hosts.nodes["node-0"].has_data:
            assert restore(hosts, FIRST) == DONE
            finished += 1
        assert simulation.cluster_defects(hosts) == ""
    assert finished > 5


def test_an_interrupted_replacement_of_a_copy_is_finished_by_the_same_command() -> None:
    start = with_writes_discarded(hosts_with_a_copy())
    before = start.everything()
    for hosts in interrupted_restores(start, ANOTHER):
        assert restore(hosts, ANOTHER) == DONE
        assert simulation.cluster_defects(hosts) == ""
        assert all(before[path] <= hosts.aside[path] for path in before)


def test_an_interrupted_restore_that_has_served_is_not_resumed_for_another_target() -> None:
    all_cuts = interrupted_restores(Hosts(two_and_a_witness()), FIRST)
    served = next(hosts for hosts in all_cuts if hosts.nodes["node-0"].is_primary)
    with pytest.raises(CopyExists):
        plan_restore(served, replace(ANOTHER, replace=False))
    assert plan_restore(served, ANOTHER)[1].loses
    assert restore(with_writes_discarded(served), ANOTHER) == DONE
    assert simulation.cluster_defects(served) == ""
