"""`init --from` by dump: parsing the source's URI, the plan, and the final verification."""

from __future__ import annotations

import pytest

from pgha.cluster.procedures.migration.migrate import source_uri_with_password
from pgha.commands.base import Secret
from pgha.commands.source import WalPosition, parse_source
from pgha.messages.errors import Failed, Refused, Usage
from pgha.operations.create.dump import (
    copy_planner,
    parse_source_contents,
    require_same_rows,
    verify_dump,
    verify_take_over,
)
from tests.unit.builders import cluster, missing, primary, standby, witness

APP = {"name": "app", "open": True, "bytes": 3 * 1024**2, "used": True, "limit": -1, "mappings": []}
DOCUMENT = {
    "version": 15,
    "superuser": True,
    "standby": False,
    "databases": [APP, {**APP, "name": "postgres", "bytes": 9, "used": False}],
    "extensions": [],
    "locales": [],
    "subscriptions": [],
    "prepared": [],
}
SAME = {"at": "9:00", "errors": [], "rows": [1500, 1500], "differing": [], "same_schema": True}
ROLES = {"errors": [], "changed": [], "taken": False, "bare": []}


def facts(app=(), roles=(), gone=()):
    databases = {"app": SAME | dict(app), "postgres": SAME | {"rows": [0, 0]}}
    return {"databases": databases, "roles": ROLES | dict(roles), "gone": gone}


def final_messages(document=(), **more):
    found = parse_source_contents(DOCUMENT | dict(document))
    return verify_dump(found, facts(**more), ("A note.",), "repl")


def test_the_password_is_removed_from_the_source_uri():
    found = parse_source("postgresql://me:p%40ss@db.old:5444/?sslmode=require")
    assert (found.uri, found.password) == (
        "postgresql://me@db.old:5444/postgres?sslmode=require",
        "p@ss",
    )
    assert found.database("a/b") == "postgresql://me@db.old:5444/a%2Fb?sslmode=require"
    assert parse_source(found.uri_with_password) == found


def test_a_password_query_parameter_is_removed_from_the_source_uri():
    found = parse_source("postgresql://me@db.old/?password=p%40ss&sslmode=require")
    assert (found.uri, found.password) == (
        "postgresql://me@db.old/postgres?sslmode=require",
        "p@ss",
    )


def test_a_password_from_a_file_overrides_the_one_in_the_uri():
    told = source_uri_with_password("postgresql://me:old@db.old/", Secret("new/er"))
    assert parse_source(told.reveal()).password == "new/er"


@pytest.mark.parametrize(
    ("uri", "why"),
    [
        ("host=db user=me", "does not begin with postgresql://"),
        ("postgresql:///app", "does not specify a host"),
        ("postgresql://me@127.0.0.1/", "the node's own container"),
        ("postgresql://me@db.old:1,localhost:2/", "the node's own container"),
    ],
)
def test_a_uri_without_a_remote_host_is_a_usage_error(uri: str, why: str):
    with pytest.raises(Usage, match=why):
        source_uri_with_password(uri, None)


def test_a_uri_with_several_hosts_targets_their_primary():
    found = parse_source("postgresql://me:p@a:5433,b:5533/?target_session_attrs=any")
    assert found.uri == "postgresql://me@a:5433,b:5533/postgres?target_session_attrs=primary"
    assert parse_source(found.uri_with_password) == found


def test_a_dbname_query_parameter_does_not_override_the_database_to_copy():
    assert parse_source("postgresql://db.old/?dbname=a").database("b") == "postgresql://db.old/b"


@pytest.mark.parametrize(
    ("timeline", "lsn", "reached", "out_of_reach"),
    [
        (1, 100, False, False),
        (1, 101, False, True),
        (1, 999, False, True),
        (2, 50, False, True),
        (3, 199, False, False),
        (3, 200, True, False),
        (4, 150, True, False),
    ],
)
def test_a_standby_has_caught_up_only_on_the_source_servers_timeline(
    timeline, lsn, reached, out_of_reach
):
    position = WalPosition(3, 200, history=((1, 100),))
    assert position.is_reached(timeline, lsn) == reached
    assert position.is_out_of_reach(timeline, lsn) == out_of_reach


def test_each_database_is_copied_in_a_step_of_its_own():
    plan = copy_planner(parse_source_contents(DOCUMENT), Secret("postgresql://me:hidden@db.old/"))(
        cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    )
    assert plan.titles == (
        "Copy the roles",
        "Copy the database app, 3.0 MB",
        "Copy the database postgres, 9 B",
    )
    assert all("hidden" not in c.shown for step in plan.steps for c in step.commands())


def test_a_dry_run_plans_the_copy_before_the_cluster_exists():
    state = cluster(missing("node-0"), missing("node-1"), missing("node-2"))
    plan = copy_planner(parse_source_contents(DOCUMENT), Secret("postgresql://db.old/"))(state)
    assert {step.node for step in plan.steps} == {"node-0"}


def test_an_image_too_old_for_a_complete_copy_is_refused():
    earlier = {key: value for key, value in DOCUMENT.items() if key != "prepared"}
    with pytest.raises(Refused) as refusal:
        parse_source_contents(earlier)
    assert refusal.value.next == "inv build"
    assert parse_source_contents(earlier, follows=True).lacking == ()


def test_a_complete_copy_reports_its_row_count():
    assert final_messages() == ("Copied all 1,500 rows of 1 databases.", "A note.")


@pytest.mark.parametrize(
    ("document", "said"),
    [
        ({"databases": [{**APP, "open": False, "why": None}]}, "app is skipped: the user may"),
        ({"databases": [{**APP, "unreadable": ["a.t"]}]}, "cannot read a.t"),
        ({"databases": [{**APP, "mappings": ["far"]}]}, "user mapping options for far"),
        ({"databases": [{**APP, "name": "postgres", "limit": 3}]}, "connection limit"),
        ({"databases": [{**APP, "unlogged": ["a.u"]}], "standby": True}, "not copied: a.u"),
        ({"databases": [{**APP, "oids": ["a.t"]}]}, "WITH OIDS are not copied: a.t"),
        ({"subscriptions": ["feed"]}, "feed"),
        ({"prepared": ["waits"]}, "waits"),
        ({"slots": [f"s{n}" for n in range(22)]}, "s19 and 2 more"),
    ],
)
def test_objects_that_a_dump_omits_are_noted_in_the_plan_and_fail_the_command(document, said):
    with pytest.raises(Failed) as failure:
        final_messages(document)
    finding, note = failure.value.details
    assert (said in finding, note, failure.value.exit_code) == (True, "Note: A note.", 1)
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    plan = copy_planner(parse_source_contents(DOCUMENT | document), Secret("x"))(state)
    assert finding in plan.notes


@pytest.mark.parametrize(
    ("other", "said", "anew"),
    [
        ({"app": {"differing": ["a.t"]}}, "a.t. app was copied at 9:00.", True),
        ({"app": {"same_schema": False, "at": ""}}, "app existed before this run.", True),
        ({"gone": ["trial"]}, "no longer has these databases: trial", True),
        ({"roles": {"changed": ["", "web"]}}, "the settings of all roles, web", True),
        ({"app": {"errors": ["CREATE INDEX i: no"]}}, "app: CREATE INDEX i: no", False),
        ({"roles": {"errors": ["GRANT a TO b: no"]}}, "GRANT a TO b: no", False),
        ({"roles": {"taken": True}}, "The role 'repl' cannot be copied", False),
        ({"roles": {"bare": ["web"]}}, "have none: web", False),
    ],
)
def test_a_copy_that_differs_from_the_source_fails_the_command(other, said, anew):
    with pytest.raises(Failed) as failure:
        final_messages(**other)
    assert said in failure.value.details[0]
    assert ("-f" in failure.value.next) == anew


def test_copied_objects_that_behave_differently_cause_only_a_note():
    more = {"md5": ["web"], "tablespaces": ["fast"], "databases": [{**APP, "money": "ja_JP"}]}
    found = parse_source_contents(DOCUMENT | more)
    assert (found.lacking, len(found.remarks)) == ((), 3)


def test_row_count_differences_fail_a_take_over_only_if_the_source_had_clients():
    found, rows = parse_source_contents(DOCUMENT, follows=True), {"app": [1500, 1502]}
    assert verify_take_over(found, rows, (), at_risk=False) == (
        "app has 1,500 rows in this cluster and 1,502 on the source. The difference comes from "
        "writes made since this cluster took over from the source.",
    )
    with pytest.raises(Failed):
        verify_take_over(found, rows, (), at_risk=True)


def test_a_take_over_fails_if_rows_of_unlogged_tables_are_missing():
    document = DOCUMENT | {"databases": [{**APP, "unlogged": ["a.u"]}]}
    assert parse_source_contents(document).lacking == ()
    with pytest.raises(Failed) as failure:
        verify_take_over(parse_source_contents(document, follows=True), {}, (), at_risk=False)
    assert failure.value.details == ("The rows of unlogged tables are not copied: a.u in app.",)


def test_resuming_an_earlier_take_over_is_refused_if_the_rows_differ():
    require_same_rows(facts())
    with pytest.raises(Refused, match="an earlier --take-over stopped replication"):
        require_same_rows(facts(app={"differing": ["a.t"]}))


@pytest.mark.parametrize(
    ("query", "why"),
    [("schema=public", "remove the parameter schema"), ("pgbouncer=true", "direct")],
)
def test_a_parameter_that_libpq_rejects_is_refused_before_any_connection(query, why):
    with pytest.raises(Usage, match=why):
        source_uri_with_password(f"postgresql://me@db.old/?{query}", None)


def test_verification_without_a_file_uses_the_systems_authorities():
    uri = source_uri_with_password("postgresql://me@db.old/?sslmode=verify-full", None)
    assert uri.reveal().endswith("sslrootcert=system")
