"""Inodes count like bytes, wherever free space is judged."""

import os

import pytest

from pgha.checks.doctor import _check_disk
from pgha.checks.vitals import _parse_disks
from pgha.node.agent.local_observer import disk_is_full
from pgha.node.backup import scratch
from pgha.node.errors import Refused
from pgha.node.postgres.disk import archive
from pgha.protocol import paths
from pgha.protocol.contents import Findings
from pgha.protocol.disk_space import GIB, Inodes
from pgha.protocol.report import Disk, from_json
from pgha.status.disks import copy_inode_shortage
from pgha.status.document import status_of
from tests.unit.node.monitor.views import HEALTHY, with_report


def disk_with(total, free):
    inodes = Inodes.reported(total, free, 60 * GIB)
    return Disk(str(paths.VOLUME), 100 * GIB, 60 * GIB, 40 * GIB, inodes=inodes)


@pytest.mark.parametrize(
    ("free", "code", "verdict"),
    [
        (150_000, "disk-filling", "healthy"),
        (50_000, "disk-low", "healthy"),
        (5_000, "disk-low", "degraded"),
        (0, "disk-low", "degraded"),
    ],
)
def test_inodes_are_reported_before_they_run_out(free, code, verdict):
    seen = status_of(with_report(HEALTHY, "node-0", disks=(disk_with(1_000_000, free),)))
    (problem,) = seen.problems
    assert (problem.code, seen.verdict) == (code, verdict)
    assert f"Only {free:,} inodes are free" in problem.message
    assert "du --inodes" in problem.remedy


@pytest.mark.parametrize(
    ("total", "free"),
    [
        pytest.param(1_000_000, 300_000, id="ext4"),
        pytest.param(4_000, 2_500, id="few, but mostly free"),
        pytest.param(0, 0, id="btrfs"),
        pytest.param(1000, 1000, id="invented"),
        pytest.param(5_000_000, -1, id="CephFS"),
        pytest.param(2 * 10**9, 60 * GIB // 512, id="ZFS"),
    ],
)
def test_file_systems_that_will_not_run_out_of_inodes_cause_no_alarm(total, free):
    disk = disk_with(total, free)
    assert not status_of(with_report(HEALTHY, "node-0", disks=(disk,))).problems
    assert copy_inode_shortage(HEALTHY, disk) == ""


def test_an_older_report_has_no_inodes():
    disk = from_json({"path": "/", "total_bytes": 9 * GIB, "free_bytes": GIB}, Disk)
    assert (disk.inodes.total, disk.is_full) == (None, False)


def test_a_copy_needs_an_inode_for_each_relation():
    state = with_report(HEALTHY, "node-1", findings=Findings(relations=70_000))
    assert "71,500 inodes are needed" in copy_inode_shortage(state, disk_with(10**5, 30_000))


def test_a_node_without_inodes_cannot_lead_keep_more_wal_or_restore(monkeypatch, tmp_path):
    figures = os.statvfs_result((4096, 4096, 10**7, 10**7, 10**7, 4000, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: figures)
    assert disk_is_full()
    assert archive.disk_usage(tmp_path).free_bytes == 0
    with pytest.raises(Refused, match="inodes"):
        scratch.require_disk_space(tmp_path, 1)


def test_doctor_warns_of_a_host_with_few_inodes():
    (disk,) = _parse_disks(iter(["4096|9000000|10000000|4000|12|ext2/ext3|/data"]))
    assert "only 12 inodes" in _check_disk("db1", disk).message
