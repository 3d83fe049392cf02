"""`init --from` with `--follow` and `--take-over`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pgha.checks.site import Site
from pgha.commands.base import Secret
from pgha.messages.errors import Refused
from pgha.operations.create.follow_server import (
    FollowedServer,
    parse_followed_server,
    plan_resumed_following,
    plan_take_over,
    source_collations,
)
from pgha.operations.membership import require_not_following_source
from pgha.protocol.report import Mirror, Role
from pgha.status.verdict import Verdict, assess_cluster
from tests.unit.builders import cluster, idle_witness, primary, provision, standby, stopped, witness

FILES = {
    "standby": False,
    "built": "PostgreSQL 17.2 on x86_64-pc-linux-gnu",
    "machine": "x86_64",
    "page_bytes": 8192,
    "segment_bytes": 16 * 1024**2,
    "superusers": ["postgres"],
    "tablespaces": [],
    "prepared": 0,
    "clients": [],
    "identifier": "1",
    "timeline": 4,
    "sorted": [["shop", "c", "en_US.UTF-8", "2.41"]],
}


def parse_source(version=17, superuser=True, pgha=False, **files):
    server = {"version": version, "superuser": superuser, "pgha": pgha, "databases": []}
    document = {**server, "files": {**FILES, **files}}
    offered = dict.fromkeys(source_collations(document), "2.41")
    return parse_followed_server(document, Secret("uri"), provision().settings, offered)


def following_cluster(second=None, *, left=False):
    first = standby("node-0", term=0)
    state = cluster(first, second or standby("node-1", term=0), idle_witness("node-2", term=0))

    def mirroring(node):
        postgres = replace(node.report.postgres, receives=node.running)
        report = replace(node.report, mirror=Mirror("db.old", left), postgres=postgres)
        return replace(node, report=report)

    return state.with_nodes(*map(mirroring, state.nodes[:2]))


def source_server(**more):
    identifier = following_cluster().nodes[0].report.data.system_identifier
    return replace(FollowedServer(Secret("uri"), identifier, 4), **more)


def take_over_plan(state, **more):
    return plan_take_over(state, Site(()), provision(), None, source_server(**more))


def test_a_source_compatible_with_the_image_can_be_followed():
    assert parse_source().timeline == 4


@pytest.mark.parametrize(
    ("other", "said"),
    [
        ({"version": 16}, "The source runs PostgreSQL 16"),
        ({"superuser": False}, "not a superuser"),
        ({"standby": True}, "Specify its primary"),
        (
            {"refusal": "no pg_hba.conf entry"},
            "refused the replication connection: no pg_hba.conf entry",
        ),
        ({"superusers": ["boss"]}, "POSTGRES_USER=boss"),
        ({"built": "PostgreSQL 17.2 on aarch64-unknown-linux-gnu"}, "cluster (x86_64 Linux)"),
        ({"built": "PostgreSQL 17.2 on x86_64-windows"}, "cluster (x86_64 Linux)"),
        ({"segment_bytes": 64 * 1024**2}, "wal_segment_size is not 16 MB"),
        ({"tablespaces": ["fast"]}, "tablespaces: fast"),
        ({"sorted": [["shop", "c", "en_US.UTF-8", "2.17"]]}, "shop uses the C library 2.17"),
        ({"sorted": [["shop", "c", "en_US.utf8", ""]]}, "of another system"),
    ],
)
def test_following_an_incompatible_source_is_refused(other, said):
    with pytest.raises(Refused) as refusal:
        parse_source(**other)
    (line,) = refusal.value.details
    assert said in line


def test_a_pgha_source_that_rejects_replication_gets_setup_instructions():
    with pytest.raises(Refused) as refusal:
        parse_source(pgha=True, refusal="no pg_hba.conf entry")
    assert "POSTGRES_USER" in refusal.value.details[1]


def test_take_over_detaches_the_primary_last_and_copies_no_data():
    plan = take_over_plan(following_cluster())
    done = [[(step.node, step.action.name) for step in stage] for stage in plan.stages[1:6]]
    assert done == [
        [("node-1", "leave_mirror")],
        [("node-0", "leave_mirror")],
        [("node-0", "take_over")],
        [("node-0", "serve")],
        [("node-1", "follow"), ("node-2", "follow")],
    ]
    assert int(dict(plan.stages[3][0].action.args)["term"]) == 5
    assert not plan.loses


def test_take_over_needs_confirmation_if_source_writes_could_be_lost():
    assert (
        "user app, database shop"
        in take_over_plan(following_cluster(), clients=("app in shop",)).loses
    )
    assert "earlier `init --take-over`" in take_over_plan(following_cluster(left=True)).loses


@pytest.mark.parametrize(
    ("other", "said"),
    [({"identifier": "9"}, "not a copy of the server"), ({"prepared": 1}, "prepared")],
)
def test_take_over_is_refused_for_another_server_or_prepared_transactions(other, said):
    with pytest.raises(Refused, match=said):
        take_over_plan(following_cluster(), **other)


def test_take_over_is_refused_until_a_stopped_node_follows_again():
    state = following_cluster(stopped("node-1", Role.FENCED, term=0))
    verdict, problems = assess_cluster(state)
    assert verdict is Verdict.DOWN
    assert [p.code for p in problems] == ["not-following-server", "following-server"]
    with pytest.raises(Refused, match="node-1 is not replicating"):
        take_over_plan(state)
    assert (
        plan_resumed_following(state, provision(), source_server()).titles[0]
        == "Start node-1's container"
    )


def test_follow_is_refused_once_the_primary_has_detached_from_the_source():
    with pytest.raises(Refused, match="after --take-over began"):
        plan_resumed_following(following_cluster(left=True), provision(), source_server())


def test_other_commands_are_refused_until_the_take_over():
    with pytest.raises(Refused, match="are still standbys"):
        require_not_following_source(following_cluster())
    healthy = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    require_not_following_source(healthy)
    assert not take_over_plan(healthy).stages
