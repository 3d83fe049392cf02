"""Today's code agrees with what the releases wrote, and prints what was recorded."""

import json

import pytest

from pgha.node.state import node_from_json
from tests.unit.builders import provision_of
from tests.unit.pinned.node_json import node_files
from tests.unit.pinned.outputs import FOLDER, OUTPUTS
from tests.unit.pinned.releases import RECORD, RELEASES

ROWS = [json.loads(line) for line in RECORD.read_text().splitlines()]
each_row = pytest.mark.parametrize("row", ROWS, ids=[row["release"] for row in ROWS])


def test_every_release_is_recorded():
    assert {row["release"] for row in ROWS} == {*RELEASES}


@each_row
def test_a_cluster_of_a_release_keeps_its_fingerprint(row):
    today = provision_of(row["env"]).fingerprint
    # The first release has no fingerprint.
    assert {node.get("settings", today) for node in row["nodes"]} == {today}


@each_row
def test_a_key_of_a_release_keeps_its_value(row):
    for released, text in zip(row["nodes"], node_files(row["env"]), strict=True):
        today = json.loads(text)
        # 0.2.0 narrowed the addresses from which clients may connect without TLS.
        kept = released.keys() - ({"inside"} if row["release"] == RELEASES[1] else set())
        assert {key: today.get(key) for key in kept} == {key: released[key] for key in kept}
        assert node_from_json(json.dumps(released)).node == released["node"]


@pytest.mark.parametrize("row", [row for row in ROWS if row["release"] == RELEASES[-1]])
def test_node_json_of_the_latest_release_is_unchanged_to_the_byte(row):
    """`apply` and `doctor` compare the file's text."""
    assert node_files(row["env"]) == [json.dumps(node, indent=2) + "\n" for node in row["nodes"]]


@pytest.mark.parametrize("name", OUTPUTS)
def test_an_output_is_as_recorded(name):
    assert OUTPUTS[name]().splitlines() == (FOLDER / name).read_text().splitlines()
