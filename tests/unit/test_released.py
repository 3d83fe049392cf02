"""The names that programs for version 0.1 import are still importable."""

from __future__ import annotations

import importlib
import inspect
import subprocess
import sys

import pytest

from pgha.released import MOVED, RENAMED
from pgha.tasks import lifecycle, namespace

# That version's types by module: the arguments and results of `Cluster`, and their components.
NAMES = {
    "pgha.changing": "Changing Confirm Operation",
    "pgha.cluster": "Cluster",
    "pgha.conditions": "Condition",
    "pgha.credentials": "Ask Credentials",
    "pgha.doctor.facts": "Facts Failure HostFacts NodeFacts",
    "pgha.doctor.findings": "Checkup Finding Level",
    "pgha.events": "CLOCK_S Clocks Event Kind",
    "pgha.execute": "Listener Outcome StepDone World",
    "pgha.history": "History ONE_COMMAND_S Record TOGETHER_S",
    "pgha.hosts": "Channel Host Kept LostWire NOT_FOUND Observer Result Session Stream Wire",
    "pgha.journal": "By Entry Who",
    "pgha.keys": "Birth KeyPair",
    "pgha.kinds": (
        "ADDRESS CONTAINER_DIRECTORY HOST_DIRECTORY HOST_NAME IMAGE_NAME IMAGE_TAG INTERFACE "
        "Kind LOCALE MAYBE_APT_SOURCE MAYBE_FILE MAYBE_HOST_NAME MAYBE_IMAGE MAYBE_PASSWORD "
        "ONE_ZERO ON_OFF PASSWORD PORT PREFIX REGISTRY_HOST RESERVED_DIRECTORIES ROLE "
        "SERVICE_PORT SUBNET TRUE_FALSE USER Unfit"
    ),
    "pgha.leadership": "ELECTION_S Leadership Told",
    "pgha.plan": "Action Argument Plan PositionOf Relay Run Stage Step Verb",
    "pgha.problem": "Problem",
    "pgha.quorum": "Shortage",
    "pgha.site": "HostFacts PortFacts Site VolumeFacts",
    "pgha.state": "ClusterState ContainerStatus NOT_RUNNING NodeState",
    "pgha.status": "Status",
    "pgha.topology": "Kind LOCAL_HOST Node Topology Volumes",
    "pgha.variables": (
        "BIRTHS ImageDistribution LocaleProvider Mode Settings SynchronousMode VOLUMES Variable"
    ),
    "pgha.verdict": "DISK_WARNING_BYTES DISK_WARNING_SHARE Problem Verdict",
    # Names from the second release.
    "pgha.cluster.backups": "make_backup",
    "pgha.cluster.certificates": "read_certificates",
    "pgha.cluster.elsewhere": "server_of",
    "pgha.cluster.members": "Others",
    "pgha.cluster.restoring": "is_lost",
    "pgha.operations.apply": "Work Pair",
    "pgha.operations.differences": "values_of",
    "pgha.operations.election": "Election",
    "pgha.operations.electorate": "Electorate Joining",
    "pgha.operations.elsewhere": "Elsewhere",
    "pgha.operations.failover": "failover",
    "pgha.operations.in_place": "",
    "pgha.operations.init": "init",
    "pgha.operations.leaving": "hand_over",
    "pgha.operations.members": "Ground",
    "pgha.operations.mirroring": "Original",
    "pgha.node.paths": "CONFIG DATA",
    "pgha.node.report": "Report Role Certificate",
    "pgha.operations.create.recovery_target": "Moment LATEST",
    "pgha.operations.create.restore": "Origin",
    "pgha.operations.moment": "Moment",
    "pgha.operations.promotion": "promotion",
    "pgha.operations.recovery": "recovery",
    "pgha.operations.renewing": "write",
    "pgha.operations.replacing": "lost_nodes",
    "pgha.operations.restore": "Origin",
    "pgha.operations.rolling": "Renewal Back Turn",
    "pgha.operations.wanted": "Wanted",
    # Names from 0.3 and 0.4.
    "pgha.cluster.procedures.config": "Setting",
    "pgha.cluster.procedures.import_env": "ImportedFile",
    "pgha.cluster.procedures.monitoring": "Delivery",
    "pgha.cluster.procedures.new": "NewFiles",
    "pgha.cluster.procedures.proxy": "ProxyFiles",
    "pgha.cluster.procedures.prune": "Pruned",
    "pgha.cluster.procedures.report": "Report",
    "pgha.cluster.procedures.tunnel": "Tunnel",
}


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("module", NAMES)
def test_a_released_module_still_provides_its_names(module: str) -> None:
    found = importlib.import_module(module)
    assert [name for name in NAMES[module].split() if not hasattr(found, name)] == []


def test_every_moved_module_is_covered_by_these_tests() -> None:
    untested = [name for name in MOVED if MOVED[name] and name not in NAMES]
    assert [name for name in untested if ".procedures." not in name] == []
    for name in untested:
        home = importlib.import_module(*MOVED[name])
        with pytest.warns(DeprecationWarning, match=home.__name__):
            assert importlib.import_module(name).annotations is home.annotations


def test_importing_a_moved_name_warns_with_its_new_location() -> None:
    with pytest.warns(DeprecationWarning, match=r"pgha\.execute\.Outcome has moved to .*\.Outcome"):
        from pgha.execute import Outcome
    from pgha import Outcome as ours

    assert Outcome is ours


@pytest.mark.parametrize("old", RENAMED)
def test_a_renamed_module_is_the_same_under_both_paths(old: str) -> None:
    assert importlib.import_module(old) is importlib.import_module(RENAMED[old])


@pytest.mark.parametrize(
    "program",
    [
        "import pgha; pgha.errors.Refused",
        "import pgha.errors; pgha.errors.Refused",
        "from pgha import errors; errors.Refused",
        "from pgha.errors import *; Refused",
    ],
)
def test_the_errors_are_importable_as_before_without_a_warning(program: str) -> None:
    subprocess.run((sys.executable, "-W", "error", "-c", program), check=True)


def test_a_program_of_version_0_1_runs_unchanged() -> None:
    program = """
from pgha import Cluster
from pgha.changing import Confirm
from pgha.commands.base import Secret
from pgha.errors import Refused
from pgha.execute import Listener, Outcome
from pgha.settings import Settings, load
from pgha.status import Status
import pgha.state

class Mine(Listener):
    pass

cluster = Cluster.load("default", environ={})
assert isinstance(cluster.settings, Settings) and pgha.state.ClusterState
"""
    subprocess.run((sys.executable, "-c", program), check=True)


@pytest.mark.parametrize("module", ["pgha.tasks.roles", "pgha.tasks.commands.roles"])
@pytest.mark.parametrize("task", ["failover", "failback", "recovery", "verify"])
def test_the_tasks_that_left_the_module_roles_are_still_importable_from_it(module, task):
    assert getattr(importlib.import_module(module), task) is namespace[task]


def test_all_public_names_are_importable_from_the_top_level_package() -> None:
    import pgha

    assert [name for name in pgha.__all__ if not hasattr(pgha, name)] == []
    with pytest.raises(ImportError):
        from pgha import nothing  # noqa: F401


@pytest.mark.parametrize(
    ("task", "released"),
    [("build", "c env dry_run yes json"), ("init", "c env force dry_run yes json")],
)
def test_released_task_parameters_keep_their_positions(task, released):
    names = inspect.signature(getattr(lifecycle, task).body).parameters
    assert " ".join(names).startswith(released)
