"""Tests for `Cluster`: sudo prompts, lost locks, network partitions and password renewal."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import cast

import pytest

from pgha.cluster.cluster import Cluster
from pgha.cluster.env_source import Source
from pgha.cluster.procedures.rotate import passwords
from pgha.cluster.verbs import UPSTREAM_UNREACHABLE, VerbError
from pgha.cluster.world import RealWorld
from pgha.commands.base import Command, Secret
from pgha.hosts.docker_rights import FORBIDDEN
from pgha.hosts.host import Host, Result, Stream, null_observer
from pgha.hosts.locking import Note
from pgha.hosts.processes import OnLine
from pgha.hosts.reach import Reach
from pgha.messages.errors import Failed, Refused, Unreachable
from pgha.operations.conditions import always_true
from pgha.operations.execute import Listener
from pgha.operations.plan import Plan, Step, verb
from pgha.operations.users import cluster_passwords
from pgha.protocol import verbs
from pgha.protocol.report import Role
from pgha.settings.load import parse
from pgha.status.state import ClusterState
from pgha.waiting import Deadline
from tests.unit.builders import (
    LSN,
    cluster,
    fenced,
    primary,
    standby,
    stopped,
    three_hosts,
    unknown,
    with_agents,
    witness,
)

NAMES = ("node-0", "node-1", "node-2")
HEALTHY = cluster(primary("node-0"), standby("node-1"), witness("node-2"), of=three_hosts())


class FakeHost(Host):
    """A fake host.

    wants: it requires the sudo password to run Docker.
    lost: the cluster's lock on this host has been lost.
    """

    def __init__(self, name: str, site: FakeCluster) -> None:
        self.name, self.observer = name, null_observer
        self.silent = self.wants = self.lost = False
        self._site = site

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        self._site.log.append(f"ask {self.name}")
        return Result(FORBIDDEN if self._forbidden() else 0, "", "", 0.0)

    def _forbidden(self) -> bool:
        credentials = self._site.cluster._context.access.credentials
        if self.wants and not credentials.sudo:
            credentials.refused.add(self.name)
            return True
        return False

    def look(self) -> None:
        """Simulate an observation of the cluster, which also queries this host's Docker."""
        self._forbidden()

    def stream(self, command: Command, deadline: Deadline) -> Stream:
        raise NotImplementedError

    @contextlib.contextmanager
    def lock(self, cluster: str, note: Note) -> Iterator[None]:
        if self.silent:
            raise Unreachable(f"{self.name} did not answer.")
        self._site.log.append(f"lock {self.name}")
        yield

    @property
    def lock_lost(self) -> bool:
        return self.lost

    def close(self) -> None:
        pass


class FakeCluster:
    """A cluster of fake hosts and nodes.

    It acts as the Reach, the World and the verb client.
    log: what was done, in order.
    fails: the error with which every verb fails.
    """

    fails: VerbError

    def __init__(self, *, ask: Callable[[str], Secret] | None = None, sudo: str = "") -> None:
        text = f"MODE=ha\nWITNESS_NODE=node-2\nSUDO_PASSWORD={sudo}\n"
        self.log: list[str] = []
        self.state = HEALTHY
        self.cluster = Cluster(parse(text, source="t", environ={}), ask=ask)
        self.cluster._context.access._opened = cast(Reach, self), cast(RealWorld, self)
        self.machines = {name: FakeHost(name, self) for name in NAMES}
        self.nodes = self

    def host(self, name):
        return self.machines[name]

    def hosts(self) -> tuple[Host, ...]:
        return tuple(self.machines.values())

    @contextlib.contextmanager
    def held(self, reason: str, leased=()) -> Iterator[None]:
        self.log.append("hold the agents")
        yield
        self.log.append("let the agents go")

    def whole(self, *, rest: bool = False, patient: bool = False) -> ClusterState:
        for host in self.machines.values():
            host.look()
        return self.state

    def now(self) -> float:
        return 0.0

    def act(self, step: Step, state: ClusterState) -> None:
        raise self.fails

    def at_once(self, jobs: Mapping[str, Callable[[], None]], *, timeout_s: float) -> None:
        for job in jobs.values():
            job()


def with_operator_at_terminal(answer: str = "geheim") -> FakeCluster:
    """Return a fake cluster whose operator gives this answer to every prompt."""

    def ask(question: str) -> Secret:
        site.log.append(question)
        return Secret(answer)

    site = FakeCluster(ask=ask)
    return site


QUESTION = "sudo password on node-1: "


def test_sudo_prompt_comes_before_the_agents_are_held() -> None:
    site = with_operator_at_terminal()
    site.machines["node-1"].wants = True
    site.cluster.failover(to="node-0")
    assert site.log.count(QUESTION) == 1
    assert site.log.index(QUESTION) < site.log.index("hold the agents")


def test_host_unreachable_for_the_lock_is_not_checked_for_docker_access() -> None:
    site = with_operator_at_terminal()
    site.machines["node-2"].silent = True
    site.cluster.failover(to="node-0")
    assert [line for line in site.log if line.startswith("ask ")] == ["ask node-0", "ask node-1"]


@pytest.mark.parametrize("site", [FakeCluster(), FakeCluster(ask=Secret, sudo="geheim")])
def test_docker_access_is_not_checked_if_no_sudo_prompt_could_follow(site: FakeCluster) -> None:
    """Either no prompt is possible, or the password is already known."""
    site.machines["node-1"].wants = True
    site.cluster.failover(to="node-0")
    assert not any(line.startswith("ask ") for line in site.log)


def test_sudo_prompt_is_not_repeated_after_an_empty_answer() -> None:
    """Neither by each refresh of `status --watch`, nor by a later command."""
    site = with_operator_at_terminal("")
    site.machines["node-1"].wants = True
    site.cluster.status()
    site.cluster.status()
    site.cluster.failover(to="node-0")
    assert site.log.count(QUESTION) == 1


@pytest.mark.parametrize(
    "command",
    ["build", "units"],
)
def test_no_step_begins_after_a_lock_was_lost(
    monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    site, begun = FakeCluster(), list[str]()

    def work(*given: object, **more: object) -> None:
        listener = next(each for each in given if isinstance(each, Listener))
        for name in NAMES:
            listener.started(Step(name, name, always_true(), verb(verbs.Probe()), always_true()))
            begun.append(name)
            site.machines["node-1"].lost = True

    monkeypatch.setattr(f"pgha.cluster.procedures.provision.hosts.{command}", work)
    with pytest.raises(Failed, match="lost the lock on node-1"):
        getattr(site.cluster, command)()
    assert begun == ["node-0"]


@pytest.mark.parametrize(
    ("hears", "sentence", "command"),
    [
        ("node-2", "node-0 cannot reach node-1. Check the network between them.", "--watch"),
        ("", "node-0 cannot reach node-1", "systemctl restart docker"),
        ("node-1 node-2", "too many clients", ""),
    ],
)
def test_recovery_of_a_partitioned_node_is_refused_with_network_advice(
    hears: str, sentence: str, command: str
) -> None:
    """The agents could still reach one another when the command began.

    Otherwise pgha would have known of the partition beforehand.
    """
    site = FakeCluster()
    nodes = (fenced("node-0", timeline=1), primary("node-1", timeline=2), witness("node-2"))
    state = cluster(*nodes, of=three_hosts())
    site.state = with_agents(state, node_0=hears, node_1="node-0 node-2", node_2="node-0 node-1")
    site.fails = VerbError(
        "node-0", {"code": UPSTREAM_UNREACHABLE, "error": "too many clients"}, None, refused=True
    )
    with pytest.raises(Refused, match=sentence) as refusal:
        site.cluster.recovery("node-0")
    assert str(refusal.value).endswith("Nothing was changed.")
    assert (refusal.value.next or "").endswith(command)


def test_confirmation_is_repeated_if_the_possible_loss_changed_meanwhile() -> None:
    site, asked_for = FakeCluster(), list[str]()
    away = unknown("node-2")
    site.state = cluster(unknown("node-0"), standby("node-1"), away, of=three_hosts())

    def yes_once(plan: Plan) -> bool:
        asked_for.append(plan.loses)
        ahead = stopped("node-0", Role.PRIMARY, lsn=LSN + 4096)
        site.state = cluster(ahead, standby("node-1"), away, of=three_hosts())
        return len(asked_for) == 1

    with pytest.raises(Refused, match=r"did not confirm.*at least 4096 bytes of WAL"):
        site.cluster.failover(force=True, confirm=yes_once)
    first, second = asked_for
    assert "amount unknown" in first
    assert "at least 4096 bytes" in second


def with_env_file(site: FakeCluster, file: Path) -> None:
    file.write_text("MODE=ha\nWITNESS_NODE=node-2\n")
    site.cluster._context.source = Source.of(str(file), environ={}, cwd=file.parent)


@pytest.fixture
def all_passwords_differ(monkeypatch):
    monkeypatch.setattr(
        passwords, "_plan_real_changes", lambda _, s, now: cluster_passwords(s)(now)
    )


@pytest.mark.usefixtures("all_passwords_differ")
def test_new_passwords_are_saved_in_the_env_file_before_any_node_gets_them(tmp_path: Path) -> None:
    """If the command failed at its first step, passwords known only to the nodes would be lost."""
    site, file = FakeCluster(), tmp_path / "prod.env"
    with_env_file(site, file)
    site.fails = VerbError("node-0", {"code": "cut", "error": "cut off"}, None, refused=False)
    with pytest.raises(Failed):
        site.cluster.passwords()
    assert "\nREPLICATION_PASSWORD=" in file.read_text()


def test_env_file_is_unchanged_if_an_unreachable_node_blocks_new_passwords(tmp_path: Path) -> None:
    site, file = FakeCluster(), tmp_path / "prod.env"
    with_env_file(site, file)
    site.state = cluster(primary("node-0"), unknown("node-1"), witness("node-2"), of=three_hosts())
    with pytest.raises(Refused, match="node-1 is unreachable"):
        site.cluster.passwords()
    assert "PASSWORD" not in file.read_text()


@pytest.mark.usefixtures("all_passwords_differ")
def test_a_dry_run_writes_no_password(tmp_path: Path) -> None:
    site, file = FakeCluster(), tmp_path / "prod.env"
    with_env_file(site, file)
    outcome = site.cluster.passwords(dry_run=True)
    assert "would get new passwords: POSTGRES_PASSWORD" in outcome.plan.notes[-1]
    assert "PASSWORD" not in file.read_text()


def test_status_reports_default_passwords_without_changing_the_verdict() -> None:
    seen = FakeCluster().cluster.status()
    assert (seen.problems[-1].code, seen.problems[-1].remedy) == (
        "default-passwords",
        "inv passwords",
    )
    assert seen.exit_code == 0
