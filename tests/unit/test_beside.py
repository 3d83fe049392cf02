"""The new cluster of `restore --into`: its settings, and what may be replaced."""

from __future__ import annotations

from ipaddress import IPv4Network

from pgha.settings.beside import beside
from pgha.settings.load import parse


def settings_of(**values: str):  # type: ignore[no-untyped-def]
    return parse("", source="-", environ={"WITNESS_NODE": "node-2", **values})


def test_the_new_cluster_shares_neither_names_nor_directories_nor_addresses() -> None:
    old = settings_of()
    values = beside(old, "copy", [IPv4Network("10.16.0.0/16")])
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


def test_a_directory_that_was_set_by_itself_is_another_one_too() -> None:
    old = settings_of(MASTER_VOLUME_POSTGRES_DATA="/fast/data")
    assert beside(old, "copy", [])["MASTER_VOLUME_POSTGRES_DATA"].startswith("/data/docker/copy/")


def test_a_copy_does_not_ask_for_the_ports_that_the_cluster_has() -> None:
    old = parse("PUBLISH=127.0.0.1", source="t", environ={})
    assert beside(old, "copy", [])["PUBLISH"] == ""
