"""The cluster settings that a proxy requires."""

import pytest

from pgha import Cluster
from pgha.messages.errors import Refused, Usage
from pgha.settings.load import parse
from pgha.settings.proxy import parse_address, require_settings

READY = {"PUBLISH": "127.0.0.1", "MONITOR_PORT": "9630", "MONITOR_PUBLISH": "on"}


def settings_of(lines):
    return parse("\n".join(lines.values()), source="t", environ={})


@pytest.mark.parametrize(
    ("given", "address", "named"),
    [
        ({}, "db", ["PUBLISH", "MONITOR_PORT", "MONITOR_PUBLISH"]),
        ({"MODE": "ha", "MONITOR_PORT": "9000"}, "localhost", ["PUBLISH", "MONITOR_PUBLISH"]),
        ({**READY, "ALLOW": "shop@10.1.0.0/24"}, "127.0.0.1", ["ALLOW"]),
        ({**READY, "TLS_NAMES": "a.example.com"}, "shop-db:6000", ["TLS_NAMES"]),
    ],
)
def test_adding_the_suggested_settings_satisfies_the_proxy_requirements(given, address, named):
    lines = {name: f"{name}={value}" for name, value in given.items()}
    with pytest.raises(Refused) as refusal:
        require_settings(settings_of(lines), parse_address(address))
    advised = {line.partition("=")[0]: line for line in refusal.value.details}
    assert list(advised) == named
    require_settings(settings_of(lines | advised), parse_address(address))


@pytest.mark.parametrize("text", ["", "7432", "db:", "db:0", "db:65535", "a b", "-e", "a,b"])
def test_invalid_proxy_address_is_rejected(text):
    with pytest.raises(Usage, match="Invalid proxy address"):
        parse_address(text)


def test_an_applications_own_compose_file_is_not_replaced(tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {}\n")
    with pytest.raises(Refused, match="was not written by pgha"):
        Cluster(parse("", source="t", environ=READY)).proxy(tmp_path)
    assert [file.read_text() for file in tmp_path.iterdir()] == ["services: {}\n"]
