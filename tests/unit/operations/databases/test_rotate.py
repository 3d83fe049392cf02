"""The decisions of `user.rotate`, for each state that an earlier run may have left."""

from __future__ import annotations

import pytest

from pgha import Refused, Secret, Usage
from pgha.commands.second_login import second_login_name
from pgha.operations import users
from pgha.operations.databases import rotate
from pgha.operations.databases.catalog import Catalog, DatabaseEntry, Right, RoleEntry
from pgha.operations.databases.create import check
from pgha.operations.databases.login_clients import Sighting, name_clients
from pgha.operations.databases.logins import (
    Phase,
    application_logins,
    logins_of,
    usual_database,
)
from pgha.operations.databases.psql import Psql
from pgha.operations.drill.clients import Client
from pgha.settings.load import parse
from tests.unit.builders import cluster, down, primary, standby, witness

SETTINGS = parse("WITNESS_NODE=node-2", source="t", environ={})
STATE = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
DEGRADED = cluster(primary("node-0"), down("node-1"), witness("node-2"))
PSQL = Psql(SETTINGS, STATE.topology.node("node-0"))
SECOND = "pgha_as_shop"


def catalog_of(*roles, databases=()):
    return Catalog({d.name: d for d in databases}, {role.name: role for role in roles})


def rotating(state, *, first=True, second=True):
    """Return a catalog in which shop has a second login; the flags say which has a password."""
    login = RoleEntry(
        SECOND, member_of=("shop",), mirrors=("shop",), rotation=state, has_password=second
    )
    return catalog_of(RoleEntry("shop", has_password=first), login)


def shop(state, **passwords):
    return logins_of(rotating(state, **passwords), "shop")


@pytest.mark.parametrize(
    ("logins", "phase", "current", "next_login"),
    [
        (logins_of(catalog_of(RoleEntry("shop")), "shop"), Phase.SETTLED, "shop", SECOND),
        (shop("unshown second"), Phase.UNSHOWN, "shop", SECOND),
        (shop("both second"), Phase.BOTH, SECOND, SECOND),
        (shop("finishing second", first=False), Phase.FINISHING, SECOND, SECOND),
        (shop("settled second", first=False), Phase.SETTLED, SECOND, "shop"),
        (shop("unshown first"), Phase.UNSHOWN, SECOND, "shop"),
        (shop("both first"), Phase.BOTH, "shop", "shop"),
        # Somebody has set or removed a password with SQL.
        (shop("settled second"), Phase.BOTH, SECOND, SECOND),
        (shop("both second", second=False), Phase.UNSHOWN, "shop", SECOND),
    ],
)
def test_the_logins_alternate(logins, phase, current, next_login):
    assert (logins.phase, logins.current) == (phase, current)
    assert rotate.next_logins(logins).new == next_login


def test_second_logins_fit_into_63_bytes_and_stay_distinct():
    roles = ["x" * 55, "x" * 56, "x" * 63, "é" * 31, second_login_name("x" * 63)[7:]]
    names = {second_login_name(role) for role in roles}
    assert (len(names), max(len(name.encode()) for name in names)) == (len(roles), 63)


@pytest.mark.parametrize(
    ("state", "is_used", "renew", "force", "expected"),
    [
        ("both second", False, False, False, False),
        ("both second", False, False, True, False),
        ("both second", False, True, False, True),
        ("both second", True, True, True, True),
        ("unshown second", False, False, False, True),
        ("unshown second", True, False, False, False),
    ],
)
def test_a_url_that_was_shown_or_is_in_use_is_kept(state, is_used, renew, force, expected):
    clients = {SECOND: ["web"] * is_used}
    assert rotate.needs_password(shop(state), clients, renew=renew, force=force) is expected


def test_a_lost_url_that_clients_use_is_not_replaced():
    with pytest.raises(Refused) as refusal:
        rotate.needs_password(shop("both second"), {SECOND: ["web"]}, renew=True, force=False)
    assert "web" in refusal.value.details


@pytest.mark.parametrize(
    ("catalog", "why"),
    [
        (catalog_of(RoleEntry("shop", has_password=False)), "no password"),
        (catalog_of(RoleEntry("shop", login=False)), "NOLOGIN"),
        (catalog_of(RoleEntry("shop", expired=True)), "VALID UNTIL"),
        (catalog_of(RoleEntry("shop", no_connections=True)), "CONNECTION LIMIT"),
        (catalog_of(RoleEntry("shop"), RoleEntry(SECOND, member_of=("shop",))), "another role"),
        (catalog_of(RoleEntry("shop"), RoleEntry(SECOND, rotation="both second")), "another role"),
        (rotating("finishing second", first=False), "--finish"),
    ],
)
def test_a_role_whose_new_url_could_not_work_is_refused(catalog, why):
    assert why in rotate.start_obstacle(logins_of(catalog, "shop"), catalog).message


def test_no_new_role_may_have_the_name_of_a_second_login():
    with pytest.raises(Usage, match="reserves"):
        check(SETTINGS, "blog", SECOND)


def test_the_plan_shows_neither_the_password_nor_its_verifier():
    issue = rotate.Issue(shop("unshown second"), Secret("sesame"), Secret("SCRAM-of-sesame"))
    plan = rotate.start([issue], [], PSQL, STATE)
    assert "Wait until node-1 accepts the new URL" in plan.titles
    assert not any("sesame" in each.shown for step in plan.steps for each in step.commands())


def test_finish_never_removes_the_only_known_password():
    with pytest.raises(Refused, match="no new URL"):
        rotate.require_new_urls([shop("unshown second")], force=False)
    with pytest.raises(Refused, match="no new URL"):
        rotate.require_new_urls([shop("finishing first", first=False, second=False)], force=True)


def test_finish_drops_the_second_login_only_if_it_is_the_old_one_and_all_nodes_are_there():
    def last_step(logins, state):
        return rotate.finish([logins], {}, PSQL, state).titles[-1]

    assert last_step(shop("both first"), STATE) == f"Drop the login {SECOND}"
    assert last_step(shop("both second"), STATE) == f"Record that {SECOND} is in use"
    assert last_step(shop("both first"), DEGRADED).startswith("Check that Pgpool-II")
    with pytest.raises(Refused, match="node-1 is down"):
        rotate.require_all_nodes(DEGRADED)


@pytest.mark.parametrize(
    ("catalog", "names", "unchanged", "drops"),
    [
        (catalog_of(RoleEntry("shop")), ["shop"], [], False),
        (catalog_of(RoleEntry("shop")), ["shop"], ["shop"], False),
        (rotating("both second"), ["shop"], [], True),
        (rotating("both second"), ["shop"], ["shop"], False),
        (rotating("both second"), ["shop", SECOND], [], False),
        (rotating("both second"), ["shop", "misspelled"], [], False),
        (rotating("settled second", first=False), [SECOND], [], False),
        (rotating("finishing first", second=False), ["shop"], ["shop"], True),
    ],
)
def test_another_password_for_the_role_removes_its_second_login(catalog, names, unchanged, drops):
    plain = users.user_passwords(SETTINGS, dict.fromkeys(names, Secret("sesame")))(STATE)
    titles = rotate.with_replacement(plain, names, unchanged, catalog, PSQL, STATE).titles
    assert (f"Drop the login {SECOND}" in titles) is drops


def test_only_the_applications_roles_with_a_password_are_listed():
    roles = rotating("settled second", first=False).roles
    catalog = catalog_of(
        roles["shop"],
        roles[SECOND],
        *map(RoleEntry, ("postgres", "replication", "pgha_drill")),
        RoleEntry("blog"),
        RoleEntry("locked", login=False),
        RoleEntry("local", has_password=False),
    )
    found = {each.name: each.can_log_in for each in application_logins(catalog, SETTINGS)}
    assert found == {"blog": True, "locked": False, "shop": True}


def test_the_url_names_a_database_that_the_role_may_use():
    databases = (
        DatabaseEntry("archive", "shop"),
        DatabaseEntry("shop", "shop", groups={Right.READS: "readers"}),
    )
    roles = RoleEntry("shop"), RoleEntry("reports", member_of=("readers",)), RoleEntry("other")
    catalog = catalog_of(*roles, databases=databases)
    assert [usual_database(catalog, role.name) for role in roles] == ["shop", "shop", "postgres"]


def test_a_poolers_idle_connection_is_no_client_and_a_traced_client_is_named_once():
    seen = [
        Sighting("shop", "shop", "gone", "10.0.1.9", False),
        Sighting("shop", "shop", "brief", "10.0.1.9", True),
        Sighting("shop", "shop", "web", "10.0.1.3", False),
        Sighting("shop", "shop", "tunnel", "127.0.0.1", False),
    ]
    traced = [Client("app on db1", "shop", "shop", "web"), Client("new", SECOND, "shop", "web")]
    assert name_clients(["shop"], traced, seen, {"10.0.1.9": "a pooler"}, {"10.0.1.9"}) == {
        "shop": [
            '127.0.0.1 (role shop in shop, "tunnel")',
            'a pooler (role shop in shop, "brief")',
            'app on db1 (role shop in shop, "web")',
        ]
    }
