"""The check of a host's own packages, with the real apt and unattended-upgrades."""

import os

import pytest

from pgha.checks.host_updates import host_updates_command, parse_host_updates
from tests.client.engine import docker
from tests.integration.image import IMAGE, PREFIX

# Only the name of Docker's package matters.
INSTALL = """
apt-get -qq update; apt-get -qq install -y --no-install-recommends unattended-upgrades
mkdir -p /tmp/p/DEBIAN; cd /tmp
printf '%s\\n' 'Package: docker.io' 'Version: 99' 'Architecture: all' 'Maintainer: nobody' \\
    'Description: a test' > p/DEBIAN/control
dpkg-deb -b p p.deb; dpkg -i p.deb
"""
ON = 'APT::Periodic::Unattended-Upgrade "1";'


@pytest.fixture(scope="module")
def host():
    name = f"{PREFIX}-host-updates-{os.getpid()}"
    try:
        docker("run", "-d", "--name", name, "--entrypoint=sleep", IMAGE, "inf")
        docker(
            "exec",
            "-e",
            "DEBIAN_FRONTEND=noninteractive",
            name,
            "sh",
            "-euc",
            INSTALL,
            timeout_s=600,
        )
        yield name
    finally:
        docker("rm", "-f", name)


def read(host, *, download=False):
    words = host_updates_command(download=download).words
    return parse_host_updates(docker("exec", "-u", "postgres", host, *words, timeout_s=600))


@pytest.mark.parametrize(
    ("settings", "automatic"),
    [
        ('APT::Periodic::Unattended-Upgrade "0";', ()),
        (ON, ("docker",)),
        (f'{ON} Unattended-Upgrade::Package-Blacklist {{"linux-"; "docker";}};', ()),
        (f'{ON} Unattended-Upgrade::Automatic-Reboot "true";', ("reboot", "docker")),
    ],
)
def test_automatic_upgrades_that_could_restart_docker_are_found(host, settings, automatic):
    docker("exec", "-i", host, "tee", "/etc/apt/apt.conf.d/99test", stdin=settings)
    assert read(host).automatic == automatic


def test_an_ordinary_user_finds_updates_with_current_lists_and_changes_nothing(host):
    older = "/^Package: socat$/,/^$/s/^Version: .*/Version: 1/"
    docker(
        "exec",
        host,
        "sh",
        "-c",
        f"rm -f /var/lib/apt/lists/*_*; sed -i '{older}' /var/lib/dpkg/status",
    )
    found = read(host, download=True)
    assert (found.is_current, "socat" in found.packages, found.reboot) == (True, True, "")
    assert "socat" not in read(host).packages
    docker("exec", host, "touch", "/run/reboot-required")
    assert read(host).reboot
