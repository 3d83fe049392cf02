"""A sudo password or key passphrase comes from a variable or a prompt, and is never printed."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator, Mapping

import pytest

from pgha.waiting import wait_until
from tests.integration.real_cluster import INVOKE, ROOT, environment
from tests.integration.terminal import LIMIT_S, at_a_terminal, read_until
from tests.lab.hosts import SOON_S, Hosts

STRICT = "node-1"
SECRET = "pass word"
# PAM delays a wrong password by one to three seconds, so `status` may time out first. On a busy
# machine it may not even reach sudo.
WRONG_PASSWORD_MESSAGES = (
    "or SUDO_PASSWORD is wrong (sudo is slow to reject a password)",
    "sudo rejected the password (SUDO_PASSWORD)",
)
# The exit codes of `status` without a cluster: down, or unknown if the hosts respond too slowly.
NO_CLUSTER = (5, 4)


@pytest.fixture
def strict(fresh: Hosts) -> Iterator[Hosts]:
    with fresh.sudo_required(STRICT, SECRET):
        yield fresh


@pytest.fixture
def locked(fresh: Hosts) -> Iterator[Hosts]:
    """The user's SSH key has a passphrase, and is not loaded in an SSH agent."""
    key = str(fresh.lab.files.key)
    change = ("ssh-keygen", "-q", "-p", "-f", key)
    subprocess.run((*change, "-P", "", "-N", SECRET), check=True)
    try:
        yield fresh
    finally:
        subprocess.run((*change, "-P", SECRET, "-N", ""), check=True)


def status(hosts: Hosts, **variables: str) -> str:
    done = hosts.cluster.inv("status", check=None, environ=variables)
    assert done.code in NO_CLUSTER, done
    assert SECRET not in done.stdout + done.stderr
    return done.stdout + done.stderr


def wait_for_message(
    get_output: Callable[[], str], reasons: tuple[str, ...] = WRONG_PASSWORD_MESSAGES
) -> None:
    """Repeat a command until its output contains one of the `reasons`."""
    wait_until(
        lambda: any(map(get_output().__contains__, reasons)),
        timeout_s=SOON_S,
        what=f"{reasons} is named",
    )


def status_with_prompt(hosts: Hosts, question: bytes, answer: str) -> str:
    """Run `status` on a terminal, answer its prompt, and return the output after that."""
    words = (*INVOKE, "status", "-e", str(hosts.cluster.env))
    with at_a_terminal(words, ROOT, without_agent()) as (screen, process):
        before = read_until(screen, question)
        os.write(screen, f"{answer}\n".encode())
        rest = read_until(screen, b"")
        assert process.wait(LIMIT_S) in NO_CLUSTER
    assert SECRET.encode() not in before + rest
    return " ".join(rest.decode().split())


def without_agent() -> Mapping[str, str]:
    return {k: v for k, v in environment().items() if k != "SSH_AUTH_SOCK"}


def test_sudo_password_is_read_from_its_variable(strict: Hosts) -> None:
    wait_for_message(lambda: status(strict), ("sudo needs a password (SUDO_PASSWORD)",))
    wrong = {"SUDO_PASSWORD": "another one"}
    wait_for_message(lambda: status(strict, **wrong))
    refused = strict.cluster.inv("init", check=3, environ=wrong)
    assert "sudo rejected the password (SUDO_PASSWORD)" in refused.stderr
    assert "cannot use Docker" not in status(strict, SUDO_PASSWORD=SECRET)


def test_user_with_passwordless_sudo_for_docker_only_needs_no_password(strict: Hosts) -> None:
    on = strict.lab.on
    on(STRICT, "cp", "/etc/sudoers.d/ops", "/root/ops")
    try:
        rule = "ops ALL=(root) NOPASSWD: /usr/bin/docker\n"
        on(STRICT, "sh", "-c", "cat > /etc/sudoers.d/ops", stdin=rule)
        assert "cannot use Docker" not in status(strict)
        said = strict.cluster.inv("doctor", check=None).stdout
        assert said.count("enough files and processes") == 3, said
    finally:
        on(STRICT, "cp", "/root/ops", "/etc/sudoers.d/ops")


def test_sudo_password_is_prompted_for_on_a_terminal(strict: Hosts) -> None:
    question = f"sudo password on {STRICT}: ".encode()
    assert "cannot use Docker" not in status_with_prompt(strict, question, SECRET)
    wait_for_message(lambda: status_with_prompt(strict, question, "another one"))


def test_ssh_key_passphrase_is_prompted_for_once_on_a_terminal(locked: Hosts) -> None:
    question = f"Passphrase for {locked.lab.files.key}: ".encode()
    assert "SSH key authentication to" not in status_with_prompt(locked, question, SECRET)
    assert "Incorrect passphrase for" in status_with_prompt(locked, question, "another one")


def test_ssh_key_passphrase_is_read_from_its_variable(locked: Hosts) -> None:
    assert "has a passphrase" in status(locked)
    assert "SSH key authentication to" not in status(locked, SSH_PASSPHRASE=SECRET)
