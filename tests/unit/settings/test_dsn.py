"""Connection strings in the format of each database driver."""

from __future__ import annotations

import ast
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest

from pgha import Cluster
from pgha.commands.base import Secret
from pgha.hosts.interfaces import resolve_interface
from pgha.messages.errors import Unreachable, Usage
from pgha.settings.dsn import VERIFYING, ClientEndpoint, connection_strings
from pgha.settings.dsn_notes import missing_host_warnings, usage_notes
from pgha.settings.load import parse
from pgha.settings.topology import topology


def make_endpoint(
    *, direct: bool = False, user: str = "app", database: str = "shop"
) -> ClientEndpoint:
    settings = parse("", source="-", environ={"WITNESS_NODE": "node-2", "PGPOOL_PORT": "6000"})
    return ClientEndpoint(topology(settings), settings, user, database, direct)


def test_url_through_pgpool_has_a_single_host_name():
    uri = urlsplit(make_endpoint().uri())
    assert (uri.username, uri.hostname, uri.port, uri.path) == ("app", "db", 6000, "/shop")
    assert parse_qs(uri.query) == {"application_name": ["shop"]}


def test_direct_url_lists_every_data_node_and_requests_the_primary():
    uri = make_endpoint(direct=True).uri()
    assert uri.endswith("@node-0:5433,node-1:5433/shop?target_session_attrs=read-write")


def test_user_and_database_names_are_percent_encoded():
    assert (
        make_endpoint(user="Mc Coy", database="a/b")
        .uri()
        .startswith("postgresql://Mc%20Coy@db:6000/a%2Fb?")
    )


def test_jdbc_url_lists_every_node():
    assert "//node-0:6000,node-1:6000,node-2:6000/shop?user=app&" in make_endpoint().jdbc()
    assert "//node-0:5433,node-1:5433/shop?user=app&targetServerType=primary&" in (
        make_endpoint(direct=True).jdbc()
    )


def test_django_settings_are_a_valid_python_literal():
    text = make_endpoint(direct=True).django().removeprefix("DATABASES = ")
    found = ast.literal_eval(text)["default"]
    assert (found["HOST"], found["PORT"], found["CONN_HEALTH_CHECKS"]) == (
        "node-0,node-1",
        "5433",
        True,
    )
    assert found["OPTIONS"]["keepalives_idle"] == 10


@pytest.mark.parametrize("direct", [False, True])
def test_connection_strings_omit_the_password_by_default(direct: bool):
    assert all(
        "secret" not in text for text in connection_strings(make_endpoint(direct=direct)).values()
    )


def published_endpoint(*addresses: str, direct: bool = False, **environ: str) -> ClientEndpoint:
    given = {"WITNESS_NODE": "node-2", "PUBLISH": ",".join(addresses), **environ}
    settings = parse("", source="-", environ=given)
    return ClientEndpoint(topology(settings), settings, "app", "shop", direct, "/etc/prod.ca.crt")


def test_external_url_lists_every_host_and_the_ca_file():
    hosts = ("192.168.56.11", "192.168.56.12", "192.168.56.13")
    uri = published_endpoint(*hosts, MODE="ha").uri()
    assert uri.startswith(f"postgresql://app@{','.join(f'{h}:5432' for h in hosts)}/shop?")
    assert uri.endswith("sslmode=verify-full&sslrootcert=%2Fetc%2Fprod.ca.crt")
    assert "host=192.168.56.11,192.168.56.12\nport=5433\n" in (
        published_endpoint(*hosts, direct=True, MODE="ha").service()
    )


def test_nodes_that_share_an_address_get_different_ports():
    assert "@127.0.0.1:5432,127.0.0.1:5532,127.0.0.1:5632/" in published_endpoint("127.0.0.1").uri()


def test_url_uses_host_names_if_ports_are_published_on_all_addresses():
    assert "@node-0:5432,node-1:5432,node-2:5432/" in published_endpoint("0.0.0.0", MODE="ha").uri()


def test_read_urls_list_the_data_nodes_and_prefer_a_standby() -> None:
    found = Cluster(parse("WITNESS_NODE=node-2", source="t", environ={})).dsn_forms(read=True)
    for form, text in found.items():
        assert ("preferSecondary" if form == "jdbc" else "prefer-standby") in text
        assert ("node-0" in text, "node-1" in text, "node-2" in text) == (True, True, False)


def test_only_fail_fast_has_timeouts_that_can_end_a_healthy_session():
    safe, fast = (
        connection_strings(make_endpoint()),
        connection_strings(replace(make_endpoint(), fail_fast=True)),
    )
    for form in safe:
        assert "tcp_user_timeout" not in safe[form]
        assert "socketTimeout" not in safe[form]
    released = "connect_timeout=2&keepalives_idle=1&keepalives_interval=1&tcp_user_timeout=1000"
    assert fast["uri"] == f"postgresql://app@db:6000/shop?{released}"
    assert "socketTimeout=30" in fast["jdbc"]


def test_only_driver_specific_urls_need_the_ca_file_inside_docker():
    found = connection_strings(make_endpoint(), "/ca.crt")
    assert {form for form, text in found.items() if "ca.crt" in text} == {*found} - {"uri", "env"}
    assert all("6000" in found[form] for form in VERIFYING)
    assert "@db:6000/" in found["libpq"]


def test_url_has_sslmode_disable_if_tls_is_off():
    assert Cluster(parse("TLS=off", source="t", environ={})).dsn().endswith("?sslmode=disable")


def test_every_connection_string_format_can_include_the_password():
    found = connection_strings(replace(make_endpoint(), password=Secret("0123e456")))
    assert all("0123e456" in text for text in found.values())
    assert 'password: "0123e456"' in found["rails"]


def test_public_name_replaces_the_host_list_except_for_jdbc_and_direct_urls():
    named = published_endpoint("0.0.0.0", MODE="ha", PUBLIC_NAME="DB.example.com.")
    assert "@db.example.com:5432/" in named.uri()
    assert "db.example.com" in named.topology.known_as
    assert "//node-0:5432,node-1:5432,node-2:5432/" in named.jdbc()
    assert "@node-0:5433,node-1:5433/" in replace(named, direct=True).uri()
    assert "several hosts" not in " ".join(usage_notes(named, "uri", ""))


@pytest.mark.parametrize(
    "lines",
    [
        "PUBLIC_NAME=db.example.com",
        "PUBLIC_NAME=db.example.com\nPUBLISH=127.0.0.1",
        *(
            f"MODE=ha\nPUBLISH=eth0\nPUBLIC_NAME={n}"
            for n in ("10.0.0.1", "*.a.b", "a.b:5432", "a,b")
        ),
    ],
)
def test_public_name_that_cannot_resolve_to_every_node_is_rejected(lines):
    with pytest.raises(Usage) as refusal:
        parse(lines, source="t", environ={})
    assert "PUBLIC_NAME" in refusal.value.details[0]


def test_multi_host_url_has_a_note_naming_the_drivers_that_cannot_parse_it():
    said = " ".join(usage_notes(published_endpoint("0.0.0.0", MODE="ha"), "uri", ""))
    for words in ("node-postgres", "inv proxy --write", "PUBLIC_NAME", "--for libpq"):
        assert words in said


@pytest.mark.parametrize(("proxy", "mentioned"), [("on", True), ("off", False)])
def test_published_url_points_containers_to_the_local_proxy(proxy, mentioned):
    endpoint = published_endpoint("0.0.0.0", MODE="ha", LOCAL_PROXY=proxy)
    assert ("add --inside" in " ".join(usage_notes(endpoint, "uri", ""))) is mentioned


def test_unreachable_host_is_omitted_from_the_url_with_a_warning():
    whole = published_endpoint("eth0", MODE="ha", direct=True)
    told = (Unreachable("timed out."), "2: eth0 inet 10.1.0.2/24", Unreachable("timed out."))
    nodes = tuple(map(resolve_interface, whole.topology.nodes, told, strict=True))
    short = replace(whole, topology=replace(whole.topology, nodes=nodes))
    assert "@10.1.0.2:5433/" in short.uri()
    (warning,) = missing_host_warnings(short, "uri")
    assert "node-0 is missing from the URL's host list, so it depends on one host." in warning


@pytest.mark.parametrize(
    ("changes", "remedy"),
    [
        ({}, "set LOCAL_PROXY=on"),
        ({"authority": "ca.crt"}, "run inv proxy --write proxy"),
        ({"proxy": ("db", 6000)}, None),
        ({"fail_fast": True}, None),
    ],
)
def test_a_url_that_can_hang_says_so_and_names_the_remedy(changes, remedy):
    notes = usage_notes(replace(make_endpoint(), **changes), "libpq", "")
    assert [remedy in note for note in notes if "can hang" in note] == [True] * bool(remedy)


@pytest.mark.parametrize("form", ["django", "rails", "service", "sqlalchemy", "jdbc"])
def test_a_frameworks_settings_verify_the_server_and_warn_without_the_ca_file(form):
    notes = []
    text = Cluster(parse("", source="t", environ={})).dsn(form, fail_fast=True, tell=notes.append)
    assert ("verify-full" in text, "pgha-db.crt" in text) == (True, True)
    assert "CA certificate, which could not be fetched" in " ".join(notes)
    assert "verify" not in Cluster(parse("TLS=off", source="t", environ={})).dsn(form)


def test_sqlalchemy_url_has_no_percent_sign_for_alembic_to_interpolate():
    assert "%" not in connection_strings(make_endpoint(), "/etc/ssl/db.crt")["sqlalchemy"]
