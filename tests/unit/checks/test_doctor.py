"""Tests how `doctor` turns facts into findings."""

from __future__ import annotations

import io
import json
import os
import subprocess
from dataclasses import replace

import pytest

from pgha.checks.doctor import run_checks
from pgha.checks.drift import (
    KEY_FILES,
    NodeFileDigests,
    drifted_files,
    expected_digests,
    expected_digests_for_sharing,
    parse_file_digests,
)
from pgha.checks.facts import Facts, HostFacts, NodeFacts
from pgha.checks.findings import Checkup, fine, warning
from pgha.checks.vitals import Disk, Vitals, parse_vitals, vitals_command
from pgha.commands.docker_output import EngineInfo
from pgha.images.inputs import image_name
from pgha.messages.errors import Failed
from pgha.messages.problem import Level, Problem
from pgha.provision.container import Provision
from pgha.settings.load import parse
from pgha.settings.topology import LOCAL_HOST, topology
from pgha.tasks.console import Printer
from pgha.tasks.invocation import Invocation

GIGABYTE = 1024**3
CONF = "/etc/pgpool2/pgha/postgresql.conf"
NOW_S = 1_800_000_000.0
DAY_S = 86_400
ENGINE = EngineInfo(
    name="box",
    version="26.1.5+dfsg1",
    operating_system="Debian",
    architecture="x86_64",
    cores=2,
    memory_bytes=8 * GIGABYTE,
    storage_driver="overlay2",
    root_dir="/var/lib/docker",
)
DISK = Disk("/data", "ext4", 50 * GIGABYTE, 100 * GIGABYTE)
VITALS = Vitals(NOW_S, "ops", True, False, 0, 60, 8 * GIGABYTE, 4 * GIGABYTE, 0, (DISK,))
HOSTS = tuple(
    HostFacts(name, vitals=VITALS, engine=ENGINE, image_id="sha256:aaa")
    for name in ("node-0", "node-1", "node-2")
)
NODE_FILES = NodeFileDigests(
    {"/etc/pgpool2/pgpool.conf": "1"}, dict.fromkeys(KEY_FILES, NOW_S - DAY_S)
)
NODE = NodeFacts("node-0", "node-0", True, NODE_FILES, {"/etc/pgpool2/pgpool.conf": "1"})
FACTS = Facts("db", "pgha:built", False, NOW_S, HOSTS, (NODE,), verdict="healthy")
DOWN = Problem("down", "node-1", "node-1 is down.", "inv start")


def with_host(**changes: object) -> Facts:
    return replace(FACTS, hosts=(replace(HOSTS[0], **changes), *HOSTS[1:]))  # type: ignore[arg-type]


def with_vitals(**changes: object) -> Facts:
    return with_host(vitals=replace(VITALS, **changes))  # type: ignore[arg-type]


def with_node(**changes: object) -> Facts:
    return replace(FACTS, nodes=(replace(NODE, **changes),))  # type: ignore[arg-type]


def non_passing_findings(found: Checkup) -> list[Problem]:
    return [finding for finding in found.findings if finding.level is not Level.FINE]


def test_healthy_cluster_passes_all_checks_with_exit_code_0() -> None:
    found = run_checks(FACTS)
    assert non_passing_findings(found) == []
    assert found.exit_code == 0
    assert found.summary == f"db: all {len(found.findings)} checks passed."
    assert {f.check for f in found.findings} >= {"reach", "memory", "disk", "docker", "clock"}


@pytest.mark.parametrize(
    ("facts", "level", "check", "where", "words"),
    [
        (
            replace(FACTS, networks=("node-0 does not reach 4789/udp of node-1.",)),
            *(Level.WRONG, "networks", "", "does not reach 4789/udp"),
        ),
        (
            replace(FACTS, exposures=(Problem("default-passwords", None, "All know it.", "x"),)),
            *(Level.WRONG, "passwords", "", "All know it."),
        ),
        (
            replace(FACTS, exposures=(Problem("env-file-open", None, "Others read it.", "x"),)),
            *(Level.WARNING, "passwords", "", "Others read it."),
        ),
        (
            replace(FACTS, ascii_only=("shop", "blog")),
            *(Level.WARNING, "letters", "", "use the C locale: shop, blog"),
        ),
        (
            replace(FACTS, suggested_settings=("jit = off", "wal_compression = lz4")),
            *(Level.WARNING, "settings", "", "jit = off; wal_compression = lz4."),
        ),
        (
            replace(FACTS, mis_sorted=("shop",)),
            *(Level.WRONG, "sorting", "", "may miss rows: shop."),
        ),
        (
            replace(FACTS, single=True, networks=("172.17.5.0/24 (x) overlaps with bridge.",)),
            *(Level.WRONG, "networks", "", "172.17.5.0/24 (x) overlaps"),
        ),
        (
            replace(FACTS, networks=Failed("node-2's ports could not be looked at.")),
            *(Level.WRONG, "networks", "", "could not be looked at"),
        ),
        (
            with_host(vitals=Failed("node-0 did not answer.", next="ssh node-0 true")),
            *(Level.WRONG, "reach", "node-0", "did not answer"),
        ),
        (
            with_host(engine=replace(ENGINE, version="19.03.15")),
            *(Level.WRONG, "docker", "node-0", "older than 20.10"),
        ),
        (
            with_host(engine=Failed("There is no docker program.")),
            *(Level.WRONG, "docker", "node-0", "no docker program"),
        ),
        (
            with_host(engine=replace(ENGINE, storage_driver="vfs")),
            *(Level.WARNING, "docker", "node-0", "copies the whole image"),
        ),
        (with_host(image_id=""), Level.WRONG, "image", "node-0", "Image pgha:built"),
        (
            replace(FACTS, hosts=(HOSTS[0], replace(HOSTS[1], image_id="sha256:bbb"))),
            *(Level.WRONG, "image", "", "aaa on node-0, bbb on node-1"),
        ),
        (
            with_host(offset_s=2.5),
            Level.WARNING,
            "clock",
            "node-0",
            "2.5 s ahead of the other hosts",
        ),
        (with_host(offset_s=-90.0), Level.WARNING, "clock", "node-0", "90.0 s behind"),
        (with_vitals(synchronised=False), Level.WARNING, "clock", "node-0", "not synchronised"),
        (with_vitals(overcommit=1), Level.WARNING, "memory", "node-0", "overcommit_memory is 1"),
        (
            with_vitals(swap_bytes=GIGABYTE),
            *(Level.WARNING, "memory", "node-0", "swappiness is 60"),
        ),
        (
            with_vitals(disks=(replace(DISK, kind="tmpfs"),)),
            *(Level.WRONG, "disk", "node-0", "lost when the host restarts"),
        ),
        (
            with_vitals(disks=(replace(DISK, kind="nfs"),)),
            *(Level.WARNING, "disk", "node-0", "fsync is durable"),
        ),
        (
            with_vitals(disks=(replace(DISK, free_bytes=9 * GIGABYTE),)),
            *(Level.WARNING, "disk", "node-0", "Disk space is low"),
        ),
        (
            with_vitals(systemd=True),
            Level.WARNING,
            "units",
            "node-0",
            "will not start automatically",
        ),
        (
            replace(FACTS, drifted=(Problem("image", "node-0", "Made from another.", "inv x"),)),
            *(Level.WARNING, "image", "node-0", "Made from another."),
        ),
        (
            with_node(wanted={"/etc/pgpool2/pgpool.conf": "2"}),
            *(Level.WARNING, "configuration", "node-0", "/etc/pgpool2/pgpool.conf"),
        ),
        (
            with_node(
                held=replace(NODE_FILES, written_s=dict.fromkeys(KEY_FILES, NOW_S - 800 * DAY_S))
            ),
            *(Level.WARNING, "keys", "node-0", "800 days old"),
        ),
        (
            with_node(held=replace(NODE_FILES, written_s=dict.fromkeys(KEY_FILES[1:], NOW_S))),
            *(Level.WRONG, "keys", "node-0", KEY_FILES[0]),
        ),
        (
            with_node(held=Failed("It does not answer.")),
            *(Level.WRONG, "configuration", "node-0", "does not answer"),
        ),
        (
            replace(FACTS, verdict="degraded", problems=(DOWN,)),
            *(Level.WARNING, "cluster", "", "degraded: node-1 is down."),
        ),
        (
            replace(FACTS, verdict="down", problems=(DOWN,)),
            *(Level.WRONG, "cluster", "", "down: node-1 is down."),
        ),
    ],
)
def test_each_single_fault_produces_exactly_one_finding(
    facts: Facts, level: Level, check: str, where: str, words: str
) -> None:
    found = run_checks(facts)
    (only,) = non_passing_findings(found)
    assert (only.level, only.check, only.where) == (level, check, where)
    assert words in only.message
    assert only.remedy
    assert found.exit_code == (3 if level is Level.WRONG else 0)


def test_clock_offset_within_the_measurement_error_is_not_reported() -> None:
    assert non_passing_findings(run_checks(with_host(offset_s=2.5, uncertain_s=1.6))) == []


def test_cluster_that_was_not_created_yet_is_not_reported_as_a_problem() -> None:
    nowhere = NodeFacts("node-0", "node-0", exists=False)
    found = run_checks(replace(FACTS, nodes=(nowhere,), verdict="down"))
    assert non_passing_findings(found) == []
    assert found.findings[-1].message.startswith("No cluster found. Run inv init to create one")
    # If it is unknown whether containers exist, `doctor` does not suggest `init`.
    unseen = replace(
        FACTS, nodes=(NodeFacts("node-0", "node-0"),), verdict="down", problems=(DOWN,)
    )
    assert run_checks(unseen).findings[-1].message.startswith("Cluster is down")


def test_pgpool_version_with_known_bugs_is_reported() -> None:
    def told(version: str) -> list[str]:
        nodes = (replace(NODE, pgpool=version),)
        return [f.message for f in non_passing_findings(run_checks(replace(FACTS, nodes=nodes)))]

    assert told("4.6.1") == [
        "Pgpool-II 4.6.1 in the image has known bugs that affect applications."
    ]
    assert told("4.7.3") == [
        "Pgpool-II 4.7.3 in the image has known bugs that affect applications."
    ]
    assert told("4.6.1.1") == told("") == []


def test_commands_in_messages_and_remedies_match_how_the_operator_runs_pgha() -> None:
    units = warning("units", "node-0", "Nothing but `inv start` starts it.", "inv units")
    found = Checkup("db", (units, fine("cluster", "", "There is none yet: inv init makes it.")))

    def said(**flags: object) -> str:
        out = io.StringIO()
        caller = Invocation("doctor", {"env": "prod", **flags}, "fab", "db.doctor")
        Printer(caller, out=out, err=io.StringIO()).checkup(found)
        return out.getvalue()

    text = said()
    # The message appears in the table, and again above its remedy.
    assert text.count("Nothing but `fab db.start -e prod` starts it.") == 2
    assert text.count("There is none yet: fab db.init -e prod makes it.") == 1
    assert [(f["message"], f["remedy"]) for f in json.loads(said(json=True))["findings"]] == [
        ("Nothing but `fab db.start -e prod` starts it.", "fab db.units -e prod"),
        ("There is none yet: fab db.init -e prod makes it.", None),
    ]


def test_host_vitals_output_is_parsed_and_a_missing_field_is_an_error() -> None:
    text = (
        "now 1800000000.25\nuser ops\nsynchronised \nsystemd yes\novercommit 0\nswappiness 60\n"
        "MemTotal 1024\nMemAvailable 512\nSwapTotal 0\n"
        "disk 4096|10|20|0|0|UNKNOWN (0xabc)|/a path/with | signs\n"
    )
    vitals = parse_vitals(text)
    assert (vitals.synchronised, vitals.systemd, vitals.memory_bytes) == (None, True, 1024**2)
    assert vitals.disks == (Disk("/a path/with | signs", "UNKNOWN (0xabc)", 40_960, 81_920),)
    with pytest.raises(ValueError, match="MemTotal"):
        parse_vitals(text.replace("MemTotal", "Total"))


@pytest.mark.parametrize(
    ("by_stat", "mounted", "shown"),
    [("ext2/ext3", "ext4", "ext4"), ("ext2/ext3", "ext3", "ext3"), ("nfs", "nfs4", "nfs")],
)
def test_ext4_is_named_as_it_is_mounted(tmp_path, by_stat, mounted, shown) -> None:
    programs = {
        "stat": f"""echo "$3" | sed 's,%T,{by_stat},; s/%./1/g'""",
        "df": f"echo Filesystem Type 1024-blocks; echo '/dev/vda1     {mounted}  100 50 50 50% /'",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    said = subprocess.check_output(vitals_command(["/data"]).words, env=environ, text=True)
    assert said.endswith(f"disk 1|1|1|1|1|{shown}|/data\n")


def test_changing_a_setting_changes_the_digest_of_its_config_file() -> None:
    def digests(**environ: str) -> dict[str, str]:
        settings = parse("", source="-", environ={"WITNESS_NODE": "node-2", **environ})
        provision = Provision(settings, topology(settings), image_name(settings))
        memory = dict.fromkeys(provision.topology.hosts, 8 * GIGABYTE)
        return expected_digests(provision, provision.topology.nodes[0], memory)

    before = digests()
    for changed, file in (
        ({"REPLICATION_PASSWORD": "another"}, "pgpass"),
        ({"ELECTION_TIMEOUT": "3"}, "node.json"),
        ({"MEMORY_MB": "1024"}, "postgresql.conf"),
        ({"PCP_PASSWORD": "another"}, "pcp.conf"),
        ({"READ_BALANCE": "on"}, "pgpool.conf"),
    ):
        after = digests(**changed)
        assert [p for p in before if p.endswith(f"/{file}") and before[p] != after[p]]
    assert digests() == before


def test_files_sized_by_an_unreachable_hosts_memory_are_not_compared() -> None:
    def digests(memory: dict[str, int], **environ: str) -> dict[str, str]:
        told = {"MODE": "ha", "WITNESS_NODE": "node-2", **environ}
        settings = parse("", source="-", environ=told)
        provision = Provision(settings, topology(settings), image_name(settings))
        return expected_digests(provision, provision.topology.node("node-0"), memory)

    big, small = 8 * GIGABYTE, 4 * GIGABYTE
    all_seen = digests({"node-0": big, "node-1": small, "node-2": big})
    one_away = digests({"node-0": big, "node-2": big})
    assert {path.rpartition("/")[2] for path in all_seen.keys() - one_away.keys()} == {
        "postgresql.conf",
        "pgpool.conf",
    }
    assert one_away.items() <= all_seen.items()
    # The witness's memory never matters, and with MEMORY_MB no host's memory does.
    assert digests({"node-0": big, "node-1": small}) == all_seen
    assert digests({"node-0": big}, MEMORY_MB="4096").keys() == all_seen.keys()


def test_files_sized_for_a_share_of_the_hosts_memory_are_not_reported_as_drift() -> None:
    settings = parse("", source="-", environ={"WITNESS_NODE": "node-2"})
    provision = Provision(settings, topology(settings), image_name(settings))
    node, memory = provision.topology.nodes[0], {LOCAL_HOST: 8 * GIGABYTE}
    third = expected_digests(provision, node, {LOCAL_HOST: 8 * GIGABYTE // 3})
    assert drifted_files(NodeFileDigests(third, {}), expected_digests(provision, node, memory))
    assert (
        drifted_files(
            NodeFileDigests(third, {}),
            expected_digests_for_sharing(provision, node, memory, NodeFileDigests(third, {})),
        )
        == ()
    )
    changed = NodeFileDigests({**third, CONF: "another"}, {})
    assert CONF in drifted_files(
        changed, expected_digests_for_sharing(provision, node, memory, changed)
    )


def test_missing_file_is_omitted_from_the_parsed_digests() -> None:
    held = parse_file_digests("abc 1800000000 /etc/x y\n  /etc/missing\n")
    assert held == NodeFileDigests({"/etc/x y": "abc"}, {"/etc/x y": NOW_S})
