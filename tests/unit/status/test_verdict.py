"""Tests of the verdict, the problem codes and the remedies for each cluster state."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.messages.errors import Refused
from pgha.messages.problem import Problem
from pgha.operations.membership import require_matching_members
from pgha.operations.recovery.rejoin import primary_to_follow
from pgha.protocol import paths
from pgha.protocol.report import Agent, Disk, Door, Role
from pgha.settings.topology import LOCAL_HOST
from pgha.status.connectivity import needs_missing_reports, slow_nodes, unresponsive_live_nodes
from pgha.status.state import ClusterState
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import (
    NodeDraft,
    cluster,
    crashed,
    down,
    fenced,
    hung,
    idle_witness,
    missing,
    paused,
    pgpool_state,
    primary,
    silent,
    standby,
    stopped,
    three_and_a_witness,
    three_hosts,
    two_and_a_witness,
    two_nodes,
    unknown,
    with_agents,
    witness,
)

MB = 1024 * 1024
GB = 1024 * MB
FULL = (Disk(str(paths.VOLUME), 100 * GB, 8 * MB),)


def healthy_cluster_except(*drafts: NodeDraft) -> ClusterState:
    """Return a healthy cluster in which the given nodes replace the usual ones."""
    usual = {
        "node-0": primary("node-0", timeline=3),
        "node-1": standby("node-1"),
        "node-2": witness("node-2"),
    }
    return cluster(*{**usual, **{d.name: d for d in drafts}}.values())


def find_problem(state: ClusterState, code: str) -> Problem:
    found = [p for p in assess_cluster(state)[1] if p.code == code]
    assert found, f"{code} is not among {[p.code for p in assess_cluster(state)[1]]}"
    return found[0]


def expected_free_space_advice(name: str, volume: str = "postgres_data") -> str:
    node = two_and_a_witness().node(name)
    aside = f"{getattr(node.volumes, volume)}/aside/ on {node.host}"
    return f"delete files you no longer need from {aside}, or enlarge the disk"


def test_a_healthy_cluster_has_no_problem() -> None:
    assert assess_cluster(healthy_cluster_except()) == (Verdict.HEALTHY, ())


@pytest.mark.parametrize(
    ("verdict", "code"),
    [
        (Verdict.HEALTHY, 0),
        (Verdict.DEGRADED, 4),
        (Verdict.DOWN, 5),
        (Verdict.SPLIT_BRAIN, 5),
    ],
)
def test_the_exit_code_follows_from_the_verdict(verdict: Verdict, code: int) -> None:
    assert verdict.exit_code == code


RECOVER = "inv recovery --node node-1"


def test_remedy_for_a_remote_host_is_wrapped_in_ssh() -> None:
    state = healthy_cluster_except(paused("node-1"))
    state = state.with_nodes(replace(state.node("node-1"), shell="ssh -F none ops@10.9.8.7"))
    (found,) = [p for p in assess_cluster(state)[1] if p.code == "container-paused"]
    line = "docker unpause postgres-cluster-node-1"
    assert found.remedy == f"ssh -F none ops@10.9.8.7 '{line}'"


def test_host_that_refuses_the_connection_gets_the_errors_own_remedy() -> None:
    state = healthy_cluster_except(unknown("node-1"))
    state = state.with_nodes(replace(state.node("node-1"), next="ssh node-1 true"))
    (found,) = [p for p in assess_cluster(state)[1] if p.code == "host-unreachable"]
    assert found.remedy == "ssh node-1 true"


@pytest.mark.parametrize(
    ("whole", "remedy", "who"),
    [
        (
            False,
            "inv init",
            "`inv init` has not finished setting up node-0 and node-1 and node-2, "
            "which cannot take",
        ),
        (
            True,
            RECOVER,
            "`inv recovery` has not finished setting up node-1 and node-2, which cannot take",
        ),
    ],
)
def test_partly_initialised_cluster_is_degraded_even_if_it_serves_clients(
    whole: bool, remedy: str, who: str
) -> None:
    """With `whole`, the primary is initialised, so the cause is not an interrupted `init`."""
    state = cluster(
        primary("node-0", initialising=not whole),
        standby("node-1", initialising=True),
        witness("node-2", initialising=True),
    )
    verdict, problems = assess_cluster(state)
    found = (verdict, problems[0].code, problems[0].remedy)
    assert found == (Verdict.DEGRADED, "init-unfinished", remedy)
    assert problems[0].message.startswith(who)


def test_half_rebuilt_node_is_not_mistaken_for_an_interrupted_init_without_a_primary() -> None:
    """Hints for `init` would lead to `inv init -f`, which moves the other nodes' data aside."""
    state = cluster(unknown("node-0"), standby("node-1"), idle_witness("node-2", initialising=True))
    found = next(p for p in assess_cluster(state)[1] if p.code == "init-unfinished")
    assert found.message.startswith(
        "`inv recovery` has not finished setting up node-2, which cannot take"
    )
    assert found.remedy == "inv failover"


def test_init_is_not_suggested_for_a_new_node_while_the_others_are_unreachable() -> None:
    new = idle_witness("node-2", initialising=True)
    state = cluster(unknown("node-0"), unknown("node-1"), new)
    assert "inv init" not in {problem.remedy for problem in assess_cluster(state)[1]}


def test_failover_is_not_suggested_without_a_majority() -> None:
    state = healthy_cluster_except(stopped("node-0", Role.PRIMARY), stopped("node-2", Role.WITNESS))
    found = [p for p in assess_cluster(state)[1] if p.code in ("no-primary", "container-stopped")]
    assert {p.remedy for p in found} == {"inv start"}
    assert len(found) == 3


@pytest.mark.parametrize(
    ("otherwise", "code", "node", "remedy"),
    [
        (unknown("node-1"), "host-unreachable", "node-1", "docker info"),
        (missing("node-1"), "container-missing", "node-1", "inv start"),
        (stopped("node-1"), "container-stopped", "node-1", RECOVER),
        (paused("node-1"), "container-paused", "node-1", "docker unpause postgres-cluster-node-1"),
        (silent("node-1"), "node-silent", "node-1", RECOVER),
        (fenced("node-1"), "fenced", "node-1", RECOVER),
        (down("node-1"), "down", "node-1", RECOVER),
        (hung("node-1"), "not-accepting", "node-1", "inv status --watch"),
        (standby("node-1", follows=False), "not-streaming", "node-1", RECOVER),
        (
            standby("node-1", catches_up=True, lag_bytes=9),
            "catching-up",
            "node-1",
            "inv status --watch",
        ),
        (standby("node-1", lag_bytes=65 * MB), "lagging", "node-1", "inv status --watch"),
        (
            primary("node-0", timeline=3, lost_slots=("node-1",)),
            "slot-lost",
            "node-1",
            "inv recovery --node node-1 --force",
        ),
        (
            primary("node-0", timeline=3, lost_slots=("node-2",)),
            "slot-lost",
            "node-2",
            "inv recovery --node node-2",
        ),
        (
            primary("node-0", timeline=3, voters=("node-0", "node-2")),
            "not-counted",
            "node-1",
            RECOVER,
        ),
        (standby("node-1", door=Door(False)), "door-down", "node-1", "inv recovery"),
        (
            standby("node-1", door=Door(True, (), "timeout")),
            "door-silent",
            "node-1",
            "inv recovery",
        ),
        (
            standby("node-1", door=pgpool_state("node-1", "node-1")),
            "door-astray",
            "node-1",
            "inv recovery",
        ),
        (
            standby("node-1", door=pgpool_state("node-0", "node-0")),
            "door-view",
            "node-1",
            "inv recovery",
        ),
        (
            standby("node-1", disks=(Disk(str(paths.VOLUME), 100 * GB, 500 * MB),)),
            "disk-low",
            "node-1",
            expected_free_space_advice("node-1"),
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_degraded_cluster_names_the_problem_and_the_remedy(
    otherwise: NodeDraft, code: str, node: str, remedy: str
) -> None:
    state = healthy_cluster_except(otherwise)
    found = find_problem(state, code)
    assert assess_cluster(state)[0] is Verdict.DEGRADED
    assert (found.node, found.remedy) == (node, remedy)
    assert found.message.endswith((".", "reason unknown", "host", "answer", "timeout"))


def test_forced_recovery_is_suggested_for_a_node_that_needs_a_new_copy() -> None:
    """This happens, for example, if a tablespace's directory was lost with the container."""
    state = healthy_cluster_except(down("node-1"))
    node = state.node("node-1")
    assert node.report is not None
    report = replace(node.report, agent=Agent(True, why="a tablespace is gone", needs_copy=True))
    found = find_problem(state.with_nodes(replace(node, report=report)), "down")
    assert found.remedy == "inv recovery --node node-1 --force"


@pytest.mark.parametrize("other", [standby, down])
def test_full_disks_come_first_and_no_command_is_advised(other) -> None:
    nodes = crashed("node-0", disks=FULL), other("node-1", disks=FULL), idle_witness("node-2")
    verdict, problems = assess_cluster(cluster(*nodes))
    assert verdict is Verdict.DOWN
    first = [(p.code, p.remedy) for p in problems if "disk" in p.code]
    assert first == [
        ("disk-low", expected_free_space_advice("node-0")),
        ("disk-low", expected_free_space_advice("node-1")),
    ]
    assert [p.code for p in problems[:3]] == ["disk-low", "disk-low", "no-primary"]
    assert {p.remedy for p in problems} == {
        expected_free_space_advice("node-0"),
        expected_free_space_advice("node-1"),
    }


def test_failover_is_suggested_if_only_the_primarys_disk_is_full() -> None:
    state = cluster(crashed("node-0", disks=FULL), standby("node-1"), idle_witness("node-2"))
    assert find_problem(state, "no-primary").remedy == "inv failover"


def test_freeing_space_is_suggested_before_recovering_followers_with_full_disks() -> None:
    archive = (Disk("/var/lib/postgresql/archive", 100 * GB, 0),)
    state = healthy_cluster_except(
        down("node-1", disks=FULL), idle_witness("node-2", disks=archive)
    )
    assert find_problem(state, "no-quorum").remedy == expected_free_space_advice("node-1")
    remedies = [p.remedy for p in assess_cluster(state)[1] if p.code == "down"]
    assert remedies == [
        expected_free_space_advice("node-1"),
        expected_free_space_advice("node-2", "postgres_archive"),
    ]


def test_hanging_disk_is_listed_before_the_problems_that_it_causes() -> None:
    state = healthy_cluster_except(hung("node-0"))
    node = state.node("node-0")
    assert node.report is not None
    report = replace(node.report, agent=Agent(True, disk_hangs=True))
    problems = assess_cluster(state.with_nodes(replace(node, report=report)))[1]
    codes = [p.code for p in problems if p.node == "node-0"]
    assert codes[:2] == ["disk-hangs", "not-accepting"]


def test_two_primaries_are_a_split_brain_and_the_older_one_is_to_be_recovered() -> None:
    state = cluster(primary("node-0", timeline=3), primary("node-1", timeline=4), witness("node-2"))
    assert assess_cluster(state)[0] is Verdict.SPLIT_BRAIN
    assert find_problem(state, "split-brain").remedy == "inv recovery --node node-0"


def test_stop_is_suggested_for_two_primaries_on_one_timeline() -> None:
    state = cluster(primary("node-0"), primary("node-1"), witness("node-2"))
    assert find_problem(state, "split-brain").remedy == "inv stop"


def test_cluster_without_containers_is_reported_as_not_initialised() -> None:
    bare = [missing(f"node-{i}", readable=False) for i in range(2)]
    state = cluster(*bare, missing("node-2", Role.WITNESS, readable=False))
    verdict, problems = assess_cluster(state)
    assert (verdict, problems[0].code) == (Verdict.DOWN, "not-initialised")
    assert problems[0].remedy == "inv start, or inv init for a new cluster"


def test_stopped_cluster_is_down_and_start_is_suggested() -> None:
    all_stopped = [stopped("node-0", Role.PRIMARY), stopped("node-1")]
    state = cluster(*all_stopped, stopped("node-2", Role.WITNESS))
    assert assess_cluster(state)[0] is Verdict.DOWN
    assert find_problem(state, "stopped").remedy == "inv start"


def test_failover_is_suggested_for_a_crashed_primary_with_a_running_standby() -> None:
    state = cluster(crashed("node-0"), standby("node-1"), idle_witness("node-2"))
    assert assess_cluster(state)[0] is Verdict.DOWN
    assert find_problem(state, "no-primary").remedy == "inv failover"
    assert find_problem(state, "fenced").remedy == "inv failover"


def test_failover_is_not_suggested_while_the_nodes_are_partitioned() -> None:
    """A new primary would have no follower to acknowledge its commits."""
    idle, lost = stopped("node-2", Role.WITNESS), unknown("node-2")
    for third, remedy in ((idle, "inv start"), (lost, "inv status --watch")):
        seen = cluster(fenced("node-0"), standby("node-1"), third)
        apart = with_agents(seen, node_0="", node_1="", node_2="")
        assert find_problem(apart, "no-primary").remedy == remedy
        assert find_problem(apart, "fenced").remedy == remedy


def test_start_is_suggested_for_a_crashed_primary_without_a_running_standby() -> None:
    state = cluster(crashed("node-0"), down("node-1"), idle_witness("node-2"))
    assert find_problem(state, "no-primary").remedy == "inv start"


def test_state_is_reported_as_unknown_if_every_node_times_out() -> None:
    """A host that is too busy to respond in time may still have a primary that serves clients."""
    state = cluster(silent("node-0"), silent("node-1"), silent("node-2"))
    verdict, problems = assess_cluster(state)
    assert (verdict, problems[0].code) == (Verdict.DEGRADED, "unknown")
    assert "it is unknown whether" in problems[0].message
    # No repair is suggested for nodes that were not observed.
    assert {each.remedy for each in problems} == {"inv status --watch"}


def test_cluster_is_down_if_its_silent_node_could_not_serve_alone() -> None:
    state = cluster(missing("node-0"), silent("node-1"), missing("node-2", Role.WITNESS))
    assert assess_cluster(state)[0] is Verdict.DOWN
    assert assess_cluster(cluster(missing("node-0"), silent("node-1"), of=two_nodes()))[0] is (
        Verdict.DEGRADED
    )


def test_recovery_is_not_suggested_for_a_silent_node_that_sends_heartbeats() -> None:
    seen = cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    for heard, remedy in (("node-0 node-1", "inv status --watch"), ("node-0", RECOVER)):
        state = with_agents(seen, "node-0", node_0="node-2", node_2=heard)
        assert find_problem(state, "node-silent").remedy == remedy


@pytest.mark.parametrize("away", [silent("node-0"), unknown("node-0")])
def test_primary_unreachable_only_from_this_machine_is_not_reported_as_lost(
    away: NodeDraft,
) -> None:
    """The primary may be serving clients, and look healthy from another machine."""
    seen = cluster(away, standby("node-1"), witness("node-2"))
    state = with_agents(seen, "node-0", node_1="node-0 node-2", node_2="node-0 node-1")
    verdict, problems = assess_cluster(state)
    assert (verdict, problems[0].code) == (Verdict.DEGRADED, "primary-unseen")
    assert problems[0].message == (
        "node-0 is not responding to this machine, but the other nodes see it as the primary."
    )
    assert not [p for p in problems if p.remedy.startswith(("inv failover", "inv recovery"))]
    with pytest.raises(Refused, match=r"^node-0 is not responding to .* No node was recovered"):
        primary_to_follow(state)


def test_primary_is_lost_unless_a_majority_receives_its_heartbeats() -> None:
    four = three_and_a_witness()
    seen = cluster(
        silent("node-0"), standby("node-1"), silent("node-2"), witness("node-3"), of=four
    )
    for leader, code in ((None, "no-primary"), ("node-0", "primary-unseen")):
        state = with_agents(seen, leader, node_1="node-3", node_3="node-1")
        assert assess_cluster(state)[1][0].code == code
    alone = cluster(
        silent("node-0"), standby("node-1"), *map(silent, ("node-2", "node-3")), of=four
    )
    state = with_agents(alone, "node-0", node_1="node-0")
    assert assess_cluster(state)[1][0].code == "no-primary"


def test_slow_node_is_awaited_if_the_decision_needs_its_report() -> None:
    seen = cluster(silent("node-0"), standby("node-1"), witness("node-2"))
    assert needs_missing_reports(
        with_agents(seen, "node-0", node_1="node-0 node-2", node_2="node-0 node-1")
    )
    assert needs_missing_reports(cluster(primary("node-0"), silent("node-1"), silent("node-2")))
    # A primary that sends no heartbeats is down, so a failover does not wait for its report.
    assert not needs_missing_reports(with_agents(seen, None, node_1="node-2", node_2="node-1"))
    assert not needs_missing_reports(
        cluster(primary("node-0"), silent("node-1"), witness("node-2"))
    )


def test_unreachable_node_that_sends_heartbeats_is_probed_again() -> None:
    seen = cluster(primary("node-0"), unknown("node-1"), witness("node-2"), of=three_hosts())
    assert unresponsive_live_nodes(with_agents(seen, node_0="node-2", node_2="node-0 node-1")) == (
        "node-1",
    )
    assert unresponsive_live_nodes(with_agents(seen, node_0="node-2", node_2="node-0")) == ()
    gone = stopped("node-1", readable=False)
    ended = cluster(primary("node-0"), gone, silent("node-2"), of=three_hosts())
    assert unresponsive_live_nodes(with_agents(ended, node_0="node-1 node-2")) == ("node-2",)


def test_pgpool_that_timed_out_is_probed_again_only_if_there_is_a_primary() -> None:
    slow = standby("node-1", door=Door(True, (), "pcp_node_info timed out after 0.6 s"))
    assert unresponsive_live_nodes(cluster(primary("node-0"), slow, witness("node-2"))) == (
        "node-1",
    )
    assert unresponsive_live_nodes(cluster(fenced("node-0"), slow, witness("node-2"))) == ()
    ended = standby("node-1", door=Door(False))
    assert unresponsive_live_nodes(cluster(primary("node-0"), ended, witness("node-2"))) == ()


def test_cluster_is_down_if_the_primary_has_no_followers() -> None:
    state = cluster(primary("node-0"), stopped("node-1"), stopped("node-2", Role.WITNESS))
    assert assess_cluster(state)[0] is Verdict.DOWN
    assert find_problem(state, "no-quorum").message == (
        "node-0 needs 1 other node to confirm each commit. Writes are blocked until node-1 "
        "or node-2 is back."
    )


def test_a_follower_that_still_catches_up_acknowledges_nothing() -> None:
    """A follower counts only once it has caught up (PostgreSQL 17, "Synchronous Replication")."""
    follower = standby("node-1", catches_up=True, lag_bytes=9)
    state = cluster(primary("node-0"), follower, stopped("node-2", Role.WITNESS))
    assert "until node-1 or node-2 is back" in find_problem(state, "no-quorum").message


@pytest.mark.parametrize(
    ("there", "says"),
    [
        (("node-1",), "until node-2 or node-3 is back."),
        ((), "until 2 of node-1, node-2, node-3 are back."),
    ],
)
def test_primary_with_four_voters_needs_two_followers(there: tuple[str, ...], says: str) -> None:
    away = [stopped("node-1"), stopped("node-2"), stopped("node-3", Role.WITNESS)]
    others = [standby(d.name) if d.name in there else d for d in away]
    state = cluster(primary("node-0"), *others, of=three_and_a_witness())
    assert assess_cluster(state)[0] is Verdict.DOWN
    found = find_problem(state, "no-quorum").message
    assert found.startswith("node-0 needs 2 other nodes to confirm each commit. ")
    assert found.endswith(says)


def test_member_list_that_differs_from_the_settings_is_reported() -> None:
    others = ("node-0", "node-1", "node-2", "node-8", "node-9")
    state = healthy_cluster_except(standby("node-1", members=others))
    found = find_problem(state, "other-nodes")
    assert assess_cluster(state)[0] is Verdict.DEGRADED
    assert found.node == "node-1"
    assert "configured with the nodes node-0, node-1, node-2, node-8, node-9" in found.message
    with pytest.raises(Refused, match="the env file lists node-0, node-1, node-2"):
        require_matching_members(state)


def test_matching_or_unreported_member_lists_are_accepted() -> None:
    require_matching_members(healthy_cluster_except())
    silent_about_it = ClusterState(two_nodes(), healthy_cluster_except().nodes[:0])
    require_matching_members(silent_about_it)


def test_cluster_of_four_voters_is_only_degraded_with_one_down() -> None:
    others = (standby("node-1"), stopped("node-2"), witness("node-3"))
    state = cluster(primary("node-0"), *others, of=three_and_a_witness())
    assert assess_cluster(state)[0] is Verdict.DEGRADED


def test_only_voters_count_for_the_quorum_after_a_forced_failover() -> None:
    """node-2 is streaming, but is no voter, so commits do not wait for it."""
    alone = primary("node-0", voters=("node-0", "node-1"))
    state = cluster(alone, stopped("node-1"), witness("node-2"))
    assert "until node-1 is back" in find_problem(state, "no-quorum").message


def test_asynchronous_primary_without_followers_is_only_degraded() -> None:
    state = cluster(primary("node-0"), stopped("node-1"), of=two_nodes())
    assert assess_cluster(state)[0] is Verdict.DEGRADED


def test_failover_interrupted_during_its_election_is_reported() -> None:
    state = cluster(
        primary("node-0", timeline=3),
        standby("node-1", timeline=3, term=4, follows=False),
        idle_witness("node-2", timeline=3, term=4),
    )
    assert assess_cluster(state)[1][0].code == "overtaken"
    assert find_problem(state, "overtaken").remedy == "inv failover"


def test_docker_restart_is_suggested_for_an_isolated_node_but_not_for_one_lost_link() -> None:
    nodes = (primary("node-0"), standby("node-1"), witness("node-2"))
    state = cluster(*nodes, of=three_hosts())
    alone = with_agents(state, node_0="node-1", node_1="node-0", node_2="")
    remedies = {p.node: p.remedy for p in assess_cluster(alone)[1] if p.code == "unheard"}
    assert remedies.pop("node-2").endswith("systemctl restart docker")
    assert set(remedies.values()) == {"inv status --watch"}
    cut = with_agents(state, node_0="node-1", node_1="node-0 node-2", node_2="node-1")
    remedies = {p.node: p.remedy for p in assess_cluster(cut)[1] if p.code == "unheard"}
    assert remedies == dict.fromkeys(("node-0", "node-2"), "inv status --watch")


@pytest.mark.parametrize(
    "hears",
    [
        {"node_0": "node-2", "node_1": "node-2", "node_2": "node-0 node-1"},
        {"node_0": "node-1 node-2", "node_1": "node-2", "node_2": "node-0 node-1"},
        {"node_0": "node-2", "node_1": "node-0 node-2", "node_2": "node-0 node-1"},
    ],
    ids=["both ways", "from it", "to it"],
)
def test_node_partitioned_from_the_primary_gets_network_advice_instead_of_recovery(
    hears: dict[str, str],
) -> None:
    nodes = (fenced("node-0", timeline=1), primary("node-1", timeline=2), witness("node-2"))
    apart = with_agents(cluster(*nodes, of=three_hosts()), **hears)
    assert "a minute to reconnect" in find_problem(apart, "unheard").message
    assert {p.remedy for p in assess_cluster(apart)[1] if not p.is_news} == {"inv status --watch"}


def test_stopped_pgpool_on_a_partitioned_standby_gets_the_network_remedy() -> None:
    closed = standby("node-0", door=Door(running=False))
    state = cluster(closed, primary("node-1"), witness("node-2"), of=three_hosts())
    state = with_agents(state, node_0="node-2", node_1="node-2", node_2="node-0 node-1")
    assert find_problem(state, "door-down").remedy == "inv status --watch"


def test_recovery_is_suggested_for_a_node_that_reaches_only_the_primary() -> None:
    nodes = (fenced("node-0", timeline=1), primary("node-1", timeline=2), witness("node-2"))
    state = cluster(*nodes, of=three_hosts())
    state = with_agents(state, node_0="node-1", node_1="node-0 node-2", node_2="node-1")
    assert find_problem(state, "fenced").remedy == "inv recovery --node node-0"


def test_docker_restart_is_suggested_first_for_an_isolated_fenced_node() -> None:
    nodes = (fenced("node-0", timeline=1), primary("node-1", timeline=2), witness("node-2"))
    state = cluster(*nodes, of=three_hosts())
    state = with_agents(state, node_0="", node_1="node-2", node_2="node-1")
    assert assess_cluster(state)[1][0].remedy.endswith("systemctl restart docker")
    assert find_problem(state, "fenced").remedy.endswith("systemctl restart docker")


def test_newly_started_agent_is_not_reported_as_partitioned() -> None:
    nodes = (fenced("node-0", timeline=1), primary("node-1", timeline=2), witness("node-2"))
    state = cluster(*nodes, of=three_hosts())
    state = with_agents(state, new="node-0", node_0="", node_1="node-2", node_2="node-1")
    assert "unheard" not in {p.code for p in assess_cluster(state)[1]}
    assert find_problem(state, "fenced").remedy == "inv recovery --node node-0"


def test_stale_replication_connection_does_not_hide_a_streaming_follower() -> None:
    state = healthy_cluster_except()
    assert state.primary
    assert state.primary.report
    assert state.primary.report.postgres
    postgres = state.primary.report.postgres
    lost = tuple(replace(f, state="startup") for f in postgres.followers)
    postgres = replace(postgres, followers=(*lost, *postgres.followers))
    report = replace(state.primary.report, postgres=postgres)
    assert (
        assess_cluster(state.with_nodes(replace(state.primary, report=report)))[0]
        is Verdict.HEALTHY
    )


@pytest.mark.parametrize("host", [LOCAL_HOST, "another"])
def test_cluster_is_degraded_if_all_hosts_time_out_and_down_if_they_refuse(host: str) -> None:
    for is_late, verdict in ((True, Verdict.DEGRADED), (False, Verdict.DOWN)):
        seen = cluster(unknown("node-0"), unknown("node-1"), unknown("node-2"))
        there = (replace(node, host=host, late=is_late) for node in seen.nodes)
        assert assess_cluster(seen.with_nodes(*there))[0] is verdict


def test_full_pgpool_is_a_notice_that_keeps_the_verdict_healthy() -> None:
    state = healthy_cluster_except(
        standby("node-1", door=replace(pgpool_state("node-0", "node-0", "node-1"), full=True))
    )
    verdict, (told,) = assess_cluster(state)
    assert (verdict, told.code, told.node) == (Verdict.HEALTHY, "door-full", "node-1")


def cluster_with_unresponsive_primary(**told):
    """Return a cluster whose primary's PostgreSQL timed out.

    The keyword arguments override fields in the report of the primary's agent.
    """
    seen = cluster(hung("node-0"), standby("node-1"), witness("node-2"))
    state = with_agents(seen, "node-0", node_0="node-1 node-2", node_1="node-0", node_2="node-0")
    node = state.node("node-0")
    agent = replace(node.report.agent, **{"opened": True, **told})
    return state.with_nodes(replace(node, report=replace(node.report, agent=agent)))


def test_busy_primary_whose_status_check_timed_out_is_not_reported_as_lost():
    state = cluster_with_unresponsive_primary()
    verdict, problems = assess_cluster(state)
    assert (verdict, problems[0].code) == (Verdict.DEGRADED, "primary-unseen")
    assert problems[0].message == (
        "node-0 is the primary and accepts connections, but its status check timed out."
    )
    assert {p.remedy for p in problems} == {"inv status --watch"}
    # The primary is probed again before this problem is reported.
    assert unresponsive_live_nodes(state) == slow_nodes(state) == ("node-0",)
    assert needs_missing_reports(state)


def test_newly_elected_primary_that_timed_out_is_probed_again():
    state = cluster_with_unresponsive_primary(opened=False, opening=True)
    assert unresponsive_live_nodes(state) == ("node-0",)
    with pytest.raises(Refused, match="node-0 did not respond in time"):
        primary_to_follow(state)
    # A primary that hangs does not delay a failover.
    assert unresponsive_live_nodes(cluster_with_unresponsive_primary(opened=False)) == ()


@pytest.mark.parametrize("told", [{"opened": False}, {"leader": "node-1"}, {"running": False}])
def test_unresponsive_primary_is_down_unless_its_agent_reports_it_as_serving(told):
    verdict, problems = assess_cluster(cluster_with_unresponsive_primary(**told))
    assert (verdict, problems[0].code) == (Verdict.DOWN, "no-primary")


def test_hosts_are_probed_again_if_all_timed_out_but_not_if_they_refused():
    """Otherwise a command would refuse immediately, although the hosts are only busy."""
    seen = cluster(unknown("node-0"), unknown("node-1"), unknown("node-2"))
    for is_late, again in ((True, ("node-0", "node-1", "node-2")), (False, ())):
        nodes = (replace(node, host=node.name, late=is_late) for node in seen.nodes)
        state = replace(seen, nodes=tuple(nodes))
        assert unresponsive_live_nodes(state) == slow_nodes(state) == again
    assert needs_missing_reports(state)
