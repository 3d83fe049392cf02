"""Another server whose databases are copied: how it is named, and what is planned."""

from __future__ import annotations

import json

import pytest

from pgha.cluster.elsewhere import server_of
from pgha.commands.base import Secret
from pgha.commands.source import entries_of_database, roles_without, source_of
from pgha.errors import Refused, Usage
from pgha.operations.elsewhere import compared, taking, understood
from tests.unit.builders import cluster, missing, primary, standby, witness

APP = {"name": "app", "open": True, "bytes": 3 * 1024**2, "used": True}
DOCUMENT = {
    "version": 15,
    "superuser": True,
    "databases": [APP, {"name": "postgres", "open": True, "bytes": 9, "used": False}],
    "extensions": [],
    "locales": [],
}


def test_a_password_stands_in_no_process_list():
    found = source_of("postgresql://me:p%40ss@db.old:5444/?sslmode=require")
    assert (found.uri, found.password) == (
        "postgresql://me@db.old:5444/postgres?sslmode=require",
        "p@ss",
    )
    assert found.database("a/b") == "postgresql://me@db.old:5444/a%2Fb?sslmode=require"
    assert source_of(found.whole) == found


def test_a_password_among_the_parameters_stands_in_none_either():
    found = source_of("postgresql://me@db.old/?password=p%40ss&sslmode=require")
    assert (found.uri, found.password) == (
        "postgresql://me@db.old/postgres?sslmode=require",
        "p@ss",
    )


def test_a_password_from_a_file_wins_over_the_uris():
    told = server_of("postgresql://me:old@db.old/", Secret("new/er"))
    assert source_of(told.reveal()).password == "new/er"


@pytest.mark.parametrize(
    ("uri", "why"),
    [
        ("host=db user=me", "does not begin with postgresql://"),
        ("postgresql:///app", "names no host"),
        ("postgresql://me@127.0.0.1/", "the node's own container"),
    ],
)
def test_what_names_no_other_server_is_refused(uri: str, why: str):
    with pytest.raises(Usage, match=why):
        server_of(uri, None)


def test_of_a_description_the_lines_about_the_database_itself_are_taken():
    listing = """\
;     Dumped from database version: 15.4
3449; 1262 16384 DATABASE - app owner
3450; 0 0 ACL - DATABASE app owner
3451; 0 0 DATABASE PROPERTIES - app owner
215; 1259 16390 TABLE public t owner
3452; 0 0 ACL - SCHEMA public owner
3453; 0 0 COMMENT - DATABASE app owner
"""
    kept = [line.partition(";")[0] for line in entries_of_database(listing).splitlines()]
    assert kept == ["3449", "3450", "3451", "3453"]


def test_roles_that_are_here_stay_as_they_are():
    script = 'CREATE ROLE postgres;\nALTER ROLE postgres WITH LOGIN;\nCREATE ROLE "Mc Coy";\n'
    assert roles_without(script, frozenset(["postgres"])) == 'CREATE ROLE "Mc Coy";\n'


def test_each_database_is_a_step_and_an_empty_postgres_is_none():
    plan = taking(understood(DOCUMENT, 17), Secret("postgresql://me:hidden@db.old/"))(
        cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    )
    assert list(plan.titles) == ["Copy the roles", "Copy the database app, 3.0 MB"]
    assert all("hidden" not in c.shown for step in plan.steps for c in step.commands())


def test_a_dry_run_plans_it_for_a_cluster_that_is_to_be_made():
    state = cluster(missing("node-0"), missing("node-1"), missing("node-2"))
    plan = taking(understood(DOCUMENT, 17), Secret("postgresql://db.old/"))(state)
    assert {step.node for step in plan.steps} == {"node-0"}


def test_what_the_image_lacks_is_named_with_its_variable():
    document = {**DOCUMENT, "extensions": ["postgis"], "locales": ["de_DE.UTF-8"]}
    with pytest.raises(Refused) as refusal:
        understood(document, 17)
    assert refusal.value.details == (
        "the extension postgis: EXTRA_PACKAGES",
        "the locale de_DE.UTF-8: LOCALES",
    )
    with pytest.raises(Refused, match="PostgreSQL 18"):
        understood({**DOCUMENT, "version": 18}, 17)


def test_rows_are_counted_on_both_sides():
    assert compared(json.dumps({"app": [1500, 1500], "b": [1, 1]})) == (
        "All 1,501 rows of 2 databases are here.",
    )
    assert compared(json.dumps({"app": [1500, 1502]})) == (
        "app has 1,500 rows here and 1,502 there: it was written to meanwhile.",
    )
