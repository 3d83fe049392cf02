"""A pytest plugin with which the container tests reach this machine as users reach their hosts.

While such a test runs, `MODE=single` goes through an SSH server on loopback, as a user who needs
sudo and a password. A test of the local mode itself is marked `local_mode`. The lab's tests need
none of this, because their hosts have their own servers.
"""

from __future__ import annotations

import os
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from pgha.hosts.ssh.machines import TEST_SSH_CONFIG
from tests.integration.hosts import accounts
from tests.integration.hosts.loopback import Loopback

_PARTS = ("integration", "chaos", "applications", "stories")
_FOLDERS = {Path(__file__).parent / part for part in _PARTS}


def operators_variables() -> dict[str, str]:
    """Return the environment variables that a process needs to take the current test's path."""
    config = os.environ.get(TEST_SSH_CONFIG)
    return {TEST_SSH_CONFIG: config, "SUDO_PASSWORD": accounts.SUDO_PASSWORD} if config else {}


class OverSsh:
    """Starts one server for each pytest worker, when a test first needs it."""

    @cached_property
    def server(self) -> Loopback:
        self._folder = TemporaryDirectory(prefix="pgha-test-sshd-")
        return accounts.start(Path(self._folder.name))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Choose the test's path before its fixtures run, since they create its cluster."""
        os.environ.pop(TEST_SSH_CONFIG, None)
        if _FOLDERS & set(item.path.parents) and not item.get_closest_marker("local_mode"):
            os.environ[TEST_SSH_CONFIG] = str(self.server.config)

    def pytest_unconfigure(self) -> None:
        if "server" in vars(self):
            self.server.stop()
            self._folder.cleanup()
