"""Whole hosts die, stall, lose their link and return, while clients run on a healthy host."""

from __future__ import annotations

import re
import time

import pytest

from pgha.checks.latency import MAX_ROUND_TRIP_S
from tests.chaos.change_faults import primary_dies
from tests.chaos.chaos_cluster import HEALS_S, WRITES_RESUME_S
from tests.chaos.faults import all_of
from tests.chaos.watch import until
from tests.client.sessions import only_transactions_end
from tests.extent import soak
from tests.lab import host_faults
from tests.lab.host_faults import HostFault
from tests.lab.production import Production

# A Swarm manager without a quorum waits for a leader before it answers these commands.
NEEDS_QUORUM = re.compile(r"docker (?:info|network|node|service|swarm)\b")


def test_host_loss_ends_only_open_transactions_and_that_hosts_pooler_sessions(
    production: Production,
) -> None:
    primary = production.put_right().primary
    broken = host_faults.kill(production.lab, primary)
    try:
        with only_transactions_end(production, dead_pooler=primary):
            broken.begin()
    finally:
        broken.end()
    production.wait_until_healthy()


def test_failover_works_at_the_longest_round_trip_and_doctor_shows_its_cost(
    production: Production,
) -> None:
    lab, client, round_trip_ms = production.lab, production.client, round(1000 * MAX_ROUND_TRIP_S)
    before = production.put_right()
    patient = f"{client.conninfo(door=False)} connect_timeout=10 tcp_user_timeout=5000"
    try:
        with client.writing(door=False, uri=patient) as writing:
            lab.delay(round_trip_ms)
            said = " ".join(production.inv("doctor", check=None).stdout.split())
            assert production.term_on_disk(before.primary) == before.term
            lab.kill(before.primary)
            writing.acknowledged_after(time.time() + 1, timeout_s=WRITES_RESUME_S)
    finally:
        lab.heal()
    assert int(re.search(r"That adds (\d+) ms to each commit", said)[1]) >= round_trip_ms
    assert production.wait_until_healthy().primary == before.standby
    assert client.lost(writing.written) == []


def test_rerunning_apply_finishes_a_rolling_restart_in_which_the_primarys_host_died(
    production: Production,
) -> None:
    with production.scenario():
        production.set_postgres_settings(shared_buffers="160MB")
        primary_dies(production, "container start")
        production.inv("apply")
    assert production.inv("apply", "--dry-run", "--json").json["changes"] == []


@soak
@pytest.mark.parametrize(
    "how", [host_faults.kill, host_faults.isolate], ids=lambda how: how.__name__
)
def test_lost_primary_host_causes_a_failover_and_rejoins_as_a_standby(
    production: Production, how: HostFault
) -> None:
    with production.scenario() as s:
        s.expect_failover()
        with how(production.lab, s.primary):
            s.writes_go_on(on=s.standby)
            s.writes_go_on(on=s.standby, door="pool")
        s.writes_go_on(on=s.standby)


@soak
def test_suspended_primary_host_acknowledges_no_write_after_it_resumes(
    production: Production,
) -> None:
    with production.scenario() as s:
        s.expect_failover()
        with s.suspended(s.primary, host_faults.pause(production.lab, s.primary)):
            s.writes_go_on(on=s.standby)
        s.writes_go_on(on=s.standby)


@soak
@pytest.mark.parametrize("role", ["witness", "standby"])
def test_writes_continue_if_the_standby_or_witness_host_dies(
    production: Production, role: str
) -> None:
    with production.scenario() as s:
        s.expect_no_failover()
        with host_faults.kill(production.lab, s.node(role)):
            s.writes_go_on(on=s.primary)


@soak
@pytest.mark.parametrize("pair", [("primary", "standby"), ("primary", "witness")])
def test_partition_between_the_primary_and_one_follower_causes_no_failover(
    production: Production, pair: tuple[str, str]
) -> None:
    with production.scenario() as s:
        s.expect_no_failover()
        one, other = map(s.node, pair)
        with host_faults.cut(production.lab, one, other):
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)


@soak
def test_one_way_packet_loss_from_primary_to_standby_causes_no_failover(
    production: Production,
) -> None:
    with production.scenario() as s:
        s.expect_no_failover()
        with host_faults.cut(production.lab, s.primary, s.standby, one_way=True):
            time.sleep(4.0)
            s.writes_go_on(on=s.primary)


@soak
def test_writes_resume_after_the_primarys_host_reboots(production: Production) -> None:
    with production.scenario() as s:
        host_faults.reboot(production.lab, s.primary).begin()
        s.writes_go_on()


def test_without_two_of_three_hosts_nothing_is_acknowledged_and_status_does_not_wait_for_swarm(
    production: Production,
) -> None:
    with production.scenario() as s:
        gone = (host_faults.kill(production.lab, name) for name in (s.standby, s.witness))
        with all_of(*gone):
            s.watch.nothing_is_acknowledged(for_s=5.0)
            trace = production.inv("status", check=None, environ={"DEBUG": "1"}).stderr
            assert "docker version" in trace  # The proxies' hosts were read too.
            assert not NEEDS_QUORUM.findall(trace)
            seen = production.inv("status", "--json", check=None).json
            assert {n["name"] for n in seen["nodes"] if n["container"] == "running"} == {s.primary}
        s.writes_go_on()


@soak
@pytest.mark.parametrize("roles", [("primary",), ("primary", "standby", "witness")], ids="+".join)
def test_cluster_heals_after_docker_is_restarted(
    production: Production, roles: tuple[str, ...]
) -> None:
    def started(node: str) -> str:
        words = ("inspect", "-f", "{{.State.StartedAt}}", production.container(node))
        return production.engine(node)(*words, check=False).strip()

    with production.scenario() as s:
        before = {node: started(node) for node in map(s.node, roles)}
        for node in before:
            host_faults.restart_docker(production.lab, node).begin()
        until(
            lambda: all(started(node) not in ("", since) for node, since in before.items()),
            timeout_s=HEALS_S,
            what="the containers have been started again",
        )
        s.writes_go_on()
