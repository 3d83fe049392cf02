"""Runs a command on a host through the `ssh` program, attached to this process's stdio."""

from __future__ import annotations

import contextlib
import os
import select
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from pgha.commands.base import Command, Secret
from pgha.hosts.credentials import Credentials
from pgha.hosts.docker_rights import OFFER_PASSWORD, with_interactive_sudo, with_sudo_fallback
from pgha.hosts.host import Host
from pgha.hosts.processes import CHUNK_BYTES
from pgha.hosts.ssh.machines import Machine, ssh_argv
from pgha.hosts.ssh.raw_channel import PidHeader, wrap_for_any_shell
from pgha.messages.errors import Refused

# The SSH_ASKPASS helper (ssh(1)). It gets the passphrase from the environment, which only the same
# user can read.
_ASKPASS = '#!/bin/sh\nprintf "%s\\n" "$PGHA_ASKED"\n'
# Ctrl-C signals the whole process group. ssh must stay in it, or it could not prompt.
_IGNORING_CTRL_C = ("sh", "-c", 'trap "" INT; exec "$@"', "sh")


def run_at_terminal(
    host: Host, machine: Machine, command: Command, credentials: Credentials
) -> int:
    """Run a Docker command on a terminal of the host, and return its exit code."""
    if machine.local:
        return _shell_exit_code(subprocess.call(command.words))
    with (
        _askpass_environment(credentials.passphrase) as environ,
        _offered_password(host, credentials.sudo) as pipe,
    ):
        line = wrap_for_any_shell(f"exec {with_interactive_sudo(command, pipe).quoted}")
        return _shell_exit_code(subprocess.call(_ssh_words(machine, "-t", line), env=environ))


def run_attached(
    machine: Machine, command: Command, credentials: Credentials, interrupt: Callable[[], object]
) -> int:
    """Run a Docker command without a terminal, and return its exit code.

    interrupt: ends the program in its container. It is called if this process is interrupted,
        because `docker exec` passes on no signal. Until then the program's input stays open, or
        psql would run a statement that was cut short.
    """
    if machine.local:
        client = subprocess.Popen(command.words, start_new_session=True)
        with _interruptible(client, interrupt):
            return _shell_exit_code(client.wait())
    wrapped, header = with_sudo_fallback(command, credentials.sudo), PidHeader()
    words = _ssh_words(machine, "-T", header.shell_command(wrapped, has_stdin=True))
    with (
        _askpass_environment(credentials.passphrase) as environ,
        _stdin_with_prefix(wrapped.stdin_bytes) as stdin,
    ):
        ssh = subprocess.Popen(
            (*_IGNORING_CTRL_C, *words), stdin=stdin, stdout=subprocess.PIPE, env=environ
        )
        with _interruptible(ssh, interrupt):
            _copy_output(ssh, header)
            return _shell_exit_code(ssh.wait())


def _ssh_words(machine: Machine, terminal_option: str, line: str) -> tuple[str, ...]:
    if shutil.which("ssh") is None:
        raise Refused("This command needs the ssh client.", next="apt-get install openssh-client")
    ssh, *way = ssh_argv(machine)
    return (ssh, terminal_option, "-o", "LogLevel=ERROR", *way, line)


def _copy_output(ssh: subprocess.Popen[bytes], header: PidHeader) -> None:
    """Copy the program's output to stdout, without that of the shell's startup files."""
    assert ssh.stdout is not None
    while piece := os.read(ssh.stdout.fileno(), CHUNK_BYTES):
        unwritten = memoryview(header.strip(piece))
        while unwritten:
            select.select((), (1,), ())  # ssh makes a terminal that it shares non-blocking.
            unwritten = unwritten[os.write(1, unwritten) :]
    if header.pid is None:
        os.write(2, header.noise.encode())


@contextlib.contextmanager
def _interruptible(
    client: subprocess.Popen[bytes], interrupt: Callable[[], object]
) -> Iterator[None]:
    """If the block fails, end the program in the container, and only then its client."""
    with client:
        try:
            yield
        except BaseException:
            try:
                interrupt()
            finally:
                client.terminate()
            raise


@contextlib.contextmanager
def _offered_password(host: Host, password: Secret) -> Iterator[str]:
    """Yield the path on the host from which sudo can read the password once; "" without one."""
    if not password:
        yield ""
        return
    stream = host.open(OFFER_PASSWORD, timeout_s=host.connect_timeout_s)
    with contextlib.closing(stream):
        stream.write(password.reveal().encode() + b"\n")
        yield stream.read().decode().strip()


def _shell_exit_code(code: int) -> int:
    """Convert a subprocess return code to a shell exit code: 128 + N after signal N."""
    return code if code >= 0 else 128 - code


@contextlib.contextmanager
def _askpass_environment(passphrase: Secret) -> Iterator[dict[str, str] | None]:
    """Yield an environment in which ssh gets the configured passphrase without prompting."""
    if not passphrase:
        yield None
        return
    with tempfile.TemporaryDirectory(prefix="pgha-") as directory:
        program = Path(directory, "askpass")
        program.write_text(_ASKPASS)
        program.chmod(0o700)
        asking = {"SSH_ASKPASS": str(program), "SSH_ASKPASS_REQUIRE": "force"}
        yield {**os.environ, **asking, "PGHA_ASKED": passphrase.reveal()}


@contextlib.contextmanager
def _stdin_with_prefix(first: bytes) -> Iterator[int | None]:
    """Yield a file descriptor that delivers `first` (the sudo password) and then stdin."""
    if not first:
        yield None
        return
    reading, writing = os.pipe()
    os.write(writing, first)
    with subprocess.Popen((*_IGNORING_CTRL_C, "cat"), stdout=writing) as rest:
        os.close(writing)
        try:
            yield reading
        finally:
            os.close(reading)
            rest.terminate()
