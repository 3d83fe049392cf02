"""The plans that rebuild a node whose directories are missing."""

from __future__ import annotations

import json
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pgha.checks.site import HostFacts, Site, VolumeFacts
from pgha.commands.base import Secret
from pgha.commands.docker_output import EngineInfo
from pgha.messages.errors import Refused
from pgha.operations.plan import Plan, Run
from pgha.operations.recovery.rejoin import recovery
from pgha.operations.recovery.replace import lost_nodes, needs_rebuild, plan_replacement
from pgha.operations.startstop import start
from pgha.provision.files import AUTHORIZED, KNOWN_HOSTS, POOL_PASSWD, node_files, node_sizing
from pgha.provision.keys import generate_cluster_secrets, with_new_keys
from pgha.provision.shared import NODE, POSTGRESQL_CONF, parse_shared_config
from pgha.status.state import ClusterState
from tests.unit.builders import cluster, missing, primary, provision, standby, stopped, witness

PROVISION = provision()
TOPOLOGY = PROVISION.topology
BIRTH = generate_cluster_secrets(PROVISION.settings, TOPOLOGY)
MEMORY = 4 << 30
STATE = cluster(primary("node-0", timeline=3), missing("node-1", readable=False), witness("node-2"))
STANDBY = TOPOLOGY.node("node-1")
ETC = STANDBY.volumes.etc_pgpool


def site(
    *entries: str, marked: bool = False, image: bool = True, gone: tuple[str | None, ...] = ()
) -> Site:
    """Return a site of one host, on which each of the standby's volumes has `entries`.

    gone: the volumes that are empty instead.
    """
    engine = EngineInfo("h", "28.0", "Debian", "x86_64", 2, MEMORY, "overlay2", "/d")
    plenty = 1 << 40
    volumes = tuple(
        VolumeFacts(path, () if path in gone else entries, "", marked, plenty, plenty)
        for path in STANDBY.volumes.all()
    )
    (host,) = TOPOLOGY.hosts
    return Site((HostFacts(host, engine=engine, image=image, volumes=volumes if image else ()),))


def files_of(name: str, memory_bytes: int = MEMORY) -> dict[str, str]:
    node = TOPOLOGY.node(name)
    size = node_sizing(PROVISION, node, dict.fromkeys(TOPOLOGY.hosts, memory_bytes))
    return {f.path: f.content.reveal() for f in node_files(PROVISION, BIRTH, node, size)}


def rebuild_plan(
    on_site: Site, known: dict[str, str] | None = None, state: ClusterState = STATE
) -> Plan:
    shared_config = parse_shared_config(known or files_of("node-0"), TOPOLOGY)
    with_keys = replace(
        shared_config,
        cluster_secrets=with_new_keys(
            shared_config.cluster_secrets, PROVISION.settings, TOPOLOGY, "node-1"
        ),
    )
    return plan_replacement(state, on_site, PROVISION, with_keys, "node-1")


def files_written_by(made: Plan, title: str) -> dict[str, Any]:
    """Return the files that a step writes on its node, as path → content."""
    step = next(step for stage in made.stages for step in stage if step.title == title)
    assert isinstance(step.action, Run)
    stdin = step.action.commands[-1].stdin
    assert isinstance(stdin, Secret)
    document = json.loads(stdin.reveal())
    return {file["path"]: file["content"] for file in document["files"]}


def test_a_rebuild_distributes_keys_first_and_marks_the_node_initialized_last() -> None:
    assert [sorted(s.title for s in stage) for stage in rebuild_plan(site()).stages] == [
        ["Create the networks on localhost"],
        ["Add node-1's new SSH keys to node-0", "Add node-1's new SSH keys to node-2"],
        ["Prepare node-1's directories and files"],
        ["Create and start node-1's container"],
        ["Copy node-0's data to node-1"],
        ["Start replication from node-0 to node-1"],
        [f"Point Pgpool-II on node-{i} to node-0" for i in range(3)],
        ["Mark node-1 as initialized"],
    ]


def test_a_rebuild_recreates_a_lost_slot_before_the_copy() -> None:
    state = cluster(
        primary("node-0", lost_slots=("node-1",)),
        missing("node-1", readable=False),
        witness("node-2"),
    )
    titles = rebuild_plan(site(), state=state).titles
    copy = titles.index("Copy node-0's data to node-1")
    assert titles.index("Retain WAL for node-1 on node-0") < copy


def test_a_rebuilt_node_gets_new_ssh_keys_and_the_others_keep_theirs(tmp_path: Path) -> None:
    made = rebuild_plan(site())
    own = files_written_by(made, "Prepare node-1's directories and files")
    before = files_of("node-1")
    private = ("/var/lib/postgresql/.ssh/id_ed25519", "/root/.ssh/id_ed25519")
    assert all(own[path] != before[path] for path in private)
    same = ("/etc/pgpool2/pgha/agent.key", "/etc/pgpool2/pgpoolkey")
    assert {path: own[path] for path in same} == {path: before[path] for path in same}
    # Another node gets the new keys through a script, which runs here on that node's files.
    there = files_of("node-2")
    step = next(s for s in made.steps if s.title == "Add node-1's new SSH keys to node-2")
    assert isinstance(step.action, Run)
    command = step.action.commands[-1]
    words = [str(word) for word in command.words[command.words.index("sh") :]]
    for path in (AUTHORIZED, KNOWN_HOSTS):
        file = tmp_path / Path(path).name
        file.write_text(there[path])
        words[words.index(path)] = str(file)
    subprocess.run(words, input=command.stdin_bytes, check=True)
    for path in (AUTHORIZED, KNOWN_HOSTS):
        old, new = set(there[path].splitlines()), set((tmp_path / Path(path).name).open())
        new = {line.rstrip("\n") for line in new}
        (gone,), (came,) = old - new, new - old
        assert came in own[path].splitlines()
        assert "node-1" in gone or STANDBY.address in gone


def test_a_rebuilt_node_takes_cluster_wide_settings_from_the_other_nodes() -> None:
    known = files_of("node-0", memory_bytes=64 << 30)
    theirs = {**json.loads(known[NODE]), "election_timeout_s": 9.0, "quorum_commit": False}
    known |= {NODE: json.dumps(theirs), POOL_PASSWD: "app:secret\n"}
    own = files_written_by(rebuild_plan(site(), known), "Prepare node-1's directories and files")
    names = json.loads(files_of("node-1")[NODE])["certificate_names"]
    assert json.loads(own[NODE]) == {
        **theirs,
        "node": "node-1",
        "kind": "data",
        "certificate_names": names,
    }
    assert own[POOL_PASSWD] == "app:secret\n"

    def of(text: str, name: str) -> str:
        return next(line for line in text.splitlines() if line.startswith(f"{name} = "))

    assert of(own[POSTGRESQL_CONF], "max_connections") == of(
        known[POSTGRESQL_CONF], "max_connections"
    )
    assert of(own[POSTGRESQL_CONF], "shared_buffers") != of(
        known[POSTGRESQL_CONF], "shared_buffers"
    )


def test_a_node_with_incomplete_ssh_keys_cannot_be_the_source_of_a_rebuild() -> None:
    known = files_of("node-0")
    known[KNOWN_HOSTS] = known[KNOWN_HOSTS].partition("\n")[2]
    with pytest.raises(ValueError, match="the SSH keys for node-0"):
        parse_shared_config(known, TOPOLOGY)


def test_a_rebuild_moves_files_aside_only_if_there_are_any() -> None:
    made = rebuild_plan(site("other"))
    assert "Prepare node-1's directories and files, moving old files aside" in made.titles
    assert "aside" in made.notes[0]
    assert rebuild_plan(site()).notes == ()


def test_a_rebuild_notes_the_unreachable_nodes_that_miss_the_new_keys() -> None:
    state = cluster(
        primary("node-0"), missing("node-1", readable=False), stopped("node-2", readable=False)
    )
    made = rebuild_plan(site(), state=state)
    assert "Add node-1's new SSH keys to node-2" not in made.titles
    assert made.notes[0].startswith("node-2 did not respond")


def test_a_rebuild_on_a_host_without_the_image_suggests_build() -> None:
    assert needs_rebuild(STATE, site(image=False), "node-1")
    with pytest.raises(Refused) as refused:
        rebuild_plan(site(image=False))
    assert refused.value.next == "inv build"


@pytest.mark.parametrize(
    ("there", "lost"),
    [
        (site(), True),
        (site("other"), True),
        (site("pgha", marked=True), True),  # an interrupted rebuild
        (site("pgha"), False),
        (site("pgha", gone=(STANDBY.volumes.postgres_archive,)), False),  # the archive may be empty
        (site("pgha", gone=(STANDBY.volumes.postgres_data,)), True),
        (site("pgha", gone=(STANDBY.volumes.etc_ssh,)), True),
        (site(image=False), False),  # the volumes could not be inspected
        (Site((HostFacts(TOPOLOGY.hosts[0], error="away"),)), False),
        (Site(()), False),
    ],
)
def test_a_node_counts_as_lost_only_if_its_files_are_certainly_missing(
    there: Site, lost: bool
) -> None:
    assert lost_nodes(STATE, there) == ({"node-1"} if lost else frozenset())


def test_a_running_or_readable_node_is_never_rebuilt() -> None:
    for standby_now in (standby("node-1"), stopped("node-1")):
        state = cluster(primary("node-0"), standby_now, witness("node-2"))
        assert not needs_rebuild(state, site(), "node-1")
        assert not needs_rebuild(state, site(image=False), "node-1")


def test_start_and_recovery_skip_a_lost_node_and_suggest_a_forced_recovery() -> None:
    lost = frozenset({"node-1"})
    begun = start(STATE, PROVISION, lost=lost)
    assert begun.titles == ()
    assert "inv recovery --node node-1 --force" in begun.notes[0]
    with pytest.raises(Refused) as refused:
        recovery(STATE, lost=lost)
    assert refused.value.next == "inv recovery --node node-1 --force"


def test_recovery_finishes_a_rebuild_interrupted_before_its_last_step() -> None:
    state = cluster(primary("node-0"), standby("node-1", initialising=True), witness("node-2"))
    assert recovery(state).titles[-1] == "Mark node-1 as initialized"
