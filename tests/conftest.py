"""Setup for all tests: selects which ones run (tests/extent.py), and enables Ctrl-C."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import Any

import pytest

from tests.client.client import Writing
from tests.completion import COMPLETED, uses
from tests.extent import ALL, SOAK
from tests.integration.shapes import shapes  # noqa: F401
from tests.over_ssh import OverSsh
from tests.scheduling import ByCluster, start_order
from tests.suite.results import Results

_PARTS = ("integration", "lab", "chaos", "applications", "stories")
ON_CONTAINERS = [Path(__file__).parent / part for part in _PARTS]

# A background process (`bin/test &`) ignores SIGINT, and so would every process that a test starts.
signal.signal(signal.SIGINT, signal.default_int_handler)
# Most faults come within these seconds. Later, a writer at full speed would slow a long command.
if not SOAK:
    Writing.full_speed_s = 5.0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="resume from this file, and add to it")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(OverSsh(), "over_ssh")
    if file := config.getoption("results"):
        config.pluginmanager.register(Results(config, file))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    here = config.invocation_params.dir
    named = {(here / word.partition("::")[0]).resolve() for word in config.args}

    def runs(item: pytest.Item) -> bool:
        if ALL:
            return SOAK or not item.get_closest_marker("soak")
        return item.path.resolve() in named or _runs_by_default(item)

    if not config.getoption("keyword"):
        config.hook.pytest_deselected(items=[item for item in items if not runs(item)])
        items[:] = filter(runs, items)
    items.sort(key=start_order(items))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item):
    COMPLETED.clear()
    yield
    for marker in item.iter_markers("completes"):
        assert not (missing := set(uses(marker.args[0].split())) - COMPLETED), missing


def _runs_by_default(item: pytest.Item) -> bool:
    on_containers = any(folder in item.path.parents for folder in ON_CONTAINERS)
    # Some modules import another module's tests to run them again on lab hosts.
    borrowed = getattr(item, "function", _runs_by_default).__module__ != item.module.__name__
    return not on_containers or (bool(item.get_closest_marker("first_line")) and not borrowed)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> ByCluster | None:
    """Use the default scheduler for unit tests, which share nothing; otherwise group by cluster."""
    only_unit_tests = all("unit" in Path(word).parts for word in config.args)
    return None if only_unit_tests else ByCluster(config, log)


@pytest.fixture(scope="session")
def accounts_server(pytestconfig):
    """The SSH server through which this worker's tests go."""
    return pytestconfig.pluginmanager.get_plugin("over_ssh").server
