"""An SSH server on loopback with the accounts that operators have on real hosts.

The accounts and their sudo rules exist only in the server's mount namespace, in which other files
cover those of /etc. They end with the server, and the server ends with this process.
"""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from itertools import count
from pathlib import Path

from tests.integration.hosts import loopback
from tests.integration.hosts.loopback import Loopback

ROOT, IN_DOCKER_GROUP = "root", "pgha-docker"
SUDO_WITH_PASSWORD, SUDO_WITHOUT_PASSWORD = "pgha-sudo", "pgha-nopasswd"
ACCOUNTS = (ROOT, IN_DOCKER_GROUP, SUDO_WITH_PASSWORD, SUDO_WITHOUT_PASSWORD)
# These two may run nothing but Docker with sudo.
DOCKER_ONLY_WITH_PASSWORD, DOCKER_ONLY_WITHOUT_PASSWORD = "pgha-only", "pgha-only-nopasswd"
# Its shell's startup file prints a line.
NOISY = "pgha-noisy"
_USERS = (*ACCOUNTS, DOCKER_ONLY_WITH_PASSWORD, DOCKER_ONLY_WITHOUT_PASSWORD, NOISY)
SUDO_PASSWORD = "sudo $of a test"

# A file system in memory covers this directory, and holds the home directories.
_HOMES = "/media"
_SUDOERS = f"""\
Defaults env_reset, use_pty, !fqdn, !syslog, lecture=never, timestampdir={_HOMES}/timestamps
Defaults secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
root ALL=(ALL:ALL) ALL
{SUDO_WITH_PASSWORD} ALL=(ALL:ALL) ALL
{SUDO_WITHOUT_PASSWORD} ALL=(ALL:ALL) NOPASSWD: ALL
{NOISY} ALL=(ALL:ALL) ALL
{DOCKER_ONLY_WITH_PASSWORD} ALL=(root) /usr/bin/docker, /usr/local/bin/docker
{DOCKER_ONLY_WITHOUT_PASSWORD} ALL=(root) NOPASSWD: /usr/bin/docker, /usr/local/bin/docker
"""
_PREPARE = f"""\
set -e
for file in passwd group shadow sudoers; do mount --bind "$0/$file" "/etc/$file"; done
mount -t tmpfs -o mode=755 homes {_HOMES}
for user in {" ".join(_USERS)}; do install -d -o "$user" "{_HOMES}/$user"; done
echo 'echo Welcome back' > {_HOMES}/{NOISY}/.bashrc
exec "$@"
"""


def start(folder: Path) -> Loopback:
    """Start the server. Its ssh_config logs in as SUDO_WITH_PASSWORD unless a user is named."""
    assert shutil.which("sudo"), "sudo is not installed: run bin/have-docker --tests"
    _write_accounts(folder)
    prefix = ("setpriv", "--pdeathsig", "KILL", *loopback.in_mount_namespace(_PREPARE, folder))
    return loopback.start(folder, user=SUDO_WITH_PASSWORD, prefix=prefix)


def _write_accounts(folder: Path) -> None:
    taken = {each.pw_uid for each in pwd.getpwall()}
    free = (number for number in count(61000) if number not in taken)
    ids = {user: 0 if user == ROOT else next(free) for user in _USERS}
    shells = {user: "/bin/bash" if user == NOISY else "/bin/sh" for user in _USERS}
    hashed = subprocess.check_output(
        ("openssl", "passwd", "-6", "-stdin"), input=SUDO_PASSWORD, text=True
    ).strip()
    files = {
        "passwd": [f"{user}:x:{n}:{n}::{_HOMES}/{user}:{shells[user]}" for user, n in ids.items()]
        + ["sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin"],
        "group": [f"{user}:x:{n}:" for user, n in ids.items()]
        + [f"docker:x:{os.stat('/var/run/docker.sock').st_gid}:{IN_DOCKER_GROUP}"],
        "shadow": [f"{user}:{'*' if user == ROOT else hashed}:::::::" for user in ids],
        "sudoers": _SUDOERS.splitlines(),
    }
    for name, lines in files.items():
        (folder / name).write_text("".join(f"{line}\n" for line in lines))
        (folder / name).chmod(0o644 if name in ("passwd", "group") else 0o440)
