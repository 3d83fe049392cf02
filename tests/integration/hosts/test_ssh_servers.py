"""Tests real-world SSH server configurations and key files, against a server on loopback."""

from __future__ import annotations

import getpass
import itertools
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pgha.commands.base import Command
from pgha.hosts.locking import note_now
from pgha.hosts.ssh.connect import host_of
from pgha.hosts.ssh.machines import Machine
from pgha.messages.errors import Unreachable
from pgha.waiting import at_once, wait_until
from tests.extent import SOAK, first_line
from tests.integration.hosts import loopback
from tests.integration.hosts.loopback import Loopback

Start = Callable[..., Loopback]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """A function that starts an SSH server with extra lines in its sshd_config."""
    servers: list[Loopback] = []

    def start(*options: str) -> Loopback:
        servers.append(loopback.start(tmp_path, *options))
        return servers[-1]

    yield start
    for server in servers:
        server.stop()


def run_over_ssh(machine: Machine, *words: str) -> str:
    host = host_of(machine)
    try:
        return host.run(Command(words or ("echo", "there")), timeout_s=30).stdout
    finally:
        host.close()


@first_line
@pytest.mark.parametrize("shell", ["fish", "tcsh"])
def test_commands_run_under_a_non_posix_login_shell(start: Start, shell: str) -> None:
    server = start(f'ForceCommand exec {shell} -c "$SSH_ORIGINAL_COMMAND"')
    assert run_over_ssh(server.machine(), "echo", "it's $$ \\ a\nline") == "it's $$ \\ a\nline\n"
    assert_killed_on_timeout(server)


def assert_killed_on_timeout(server: Loopback) -> None:
    """Assert that a command that times out is killed soon afterwards, whatever the login shell."""
    host, file = host_of(server.machine()), server.folder / "pid"
    limit_s = loopback.command_start_timeout_s(host)
    with pytest.raises(Unreachable, match="` timed out after"):
        host.run(Command(("sh", "-c", f"echo $$ > {file}; exec sleep 600")), timeout_s=limit_s)
    place = Path("/proc", file.read_text().strip())
    wait_until(lambda: not place.exists(), timeout_s=20, what="it is gone")
    host.close()


@pytest.mark.parametrize("status", [0, 1])
def test_account_that_cannot_run_commands_is_reported_as_unreachable(
    start: Start, status: int
) -> None:
    """The account's message must not be mistaken for the command's output, whatever its status."""
    server = start(f"ForceCommand echo This account is not available.; exit {status}")
    with pytest.raises(Unreachable, match="the login shell did not run `docker info`") as seen:
        run_over_ssh(server.machine(), "docker", "info")
    assert seen.value.details == ("This account is not available.",)


@first_line
@pytest.mark.parametrize("most", [1, 2])
def test_more_parallel_commands_than_max_sessions_all_succeed(start: Start, most: int) -> None:
    host = host_of(start(f"MaxSessions {most}").machine())
    with host.lock("test-sessions", note_now("me")):
        command = Command(("sh", "-c", "echo begun; sleep 0.3"))
        jobs = {number: lambda: host.run(command, timeout_s=30).stdout for number in range(4)}
        answers = at_once(jobs, timeout_s=60)
    assert list(answers.values()) == ["begun\n"] * 4
    host.close()


def test_timed_out_command_is_killed_even_with_max_sessions_1(start: Start) -> None:
    assert_killed_on_timeout(start("MaxSessions 1"))


def test_server_with_max_sessions_0_is_reported_as_refusing_a_channel(start: Start) -> None:
    with pytest.raises(Unreachable, match="refused an SSH channel"):
        run_over_ssh(start("MaxSessions 0").machine())


@first_line
def test_connects_to_a_server_that_offers_curve25519_only_by_its_new_name(start: Start) -> None:
    assert run_over_ssh(start("KexAlgorithms curve25519-sha256").machine()) == "there\n"


def test_server_without_a_common_key_exchange_algorithm_is_reported(start: Start) -> None:
    with pytest.raises(Unreachable, match=r"box offers no supported SSH algorithm: .*kex"):
        run_over_ssh(start("KexAlgorithms diffie-hellman-group18-sha512").machine())


@first_line
def test_malformed_lines_in_known_hosts_are_ignored(start: Start) -> None:
    server = start()
    known = server.known_hosts.read_bytes().strip()
    lines = [
        *(b"garbage", b"@revoked", b"@nobody-knows " + known, b"db ssh-ed25519 AAAAC3Nz"),
        *(b"caf\xe9 ssh-ed25519 \xff\xfe", known, b"<<<<<<< HEAD", b"db ssh-new AAAA"),
    ]
    server.known_hosts.write_bytes(b"\r\n".join(lines))
    assert run_over_ssh(server.machine()) == "there\n"


def test_unreadable_known_hosts_file_does_not_prevent_use_of_the_others(start: Start) -> None:
    server = start()
    (server.folder / "a_folder").mkdir()
    text = f" UserKnownHostsFile {server.folder}/a_folder {server.known_hosts}\n"
    config = server.folder / "config"
    config.write_text(f"Host box\n{text}{config.read_text()}")
    assert run_over_ssh(replace(server.machine(), known_hosts=None)) == "there\n"
    server.known_hosts.write_text("")
    with pytest.raises(Unreachable, match=f"{server.folder}/a_folder cannot be read"):
        run_over_ssh(replace(server.machine(), known_hosts=None))


def test_host_key_listed_without_a_port_is_accepted_on_any_port(start: Start) -> None:
    server = start()
    key = (server.folder / "host_key.pub").read_text()
    server.known_hosts.write_text(f"127.0.0.1 {key}")
    assert run_over_ssh(server.machine()) == "there\n"
    # Another port may be a different server, so a mismatching key counts as unknown, not as
    # changed.
    other = loopback.keygen(server.folder / "other_key")
    server.known_hosts.write_text(f"127.0.0.1 {other}\n")
    with pytest.raises(Unreachable, match=f"is not in {server.known_hosts}"):
        run_over_ssh(server.machine())


# Host certificates


def start_with_host_certificate(
    start: Start, folder: Path, *words: str, kind: str = "ed25519"
) -> Loopback:
    """Start a server with a host key signed by a CA; known_hosts lists only that CA.

    words: extra arguments for ssh-keygen.
    """
    keys = {name: folder / name for name in ("authority", "signed_key")}
    for key in keys.values():
        make = ("ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(key))
        subprocess.run(make, check=True, input=b"y\n")
    signing = ("ssh-keygen", "-q", "-s", keys["authority"], "-h", "-I", "it", *words)
    subprocess.run((*signing, f"{keys['signed_key']}.pub"), check=True, capture_output=True)
    certificate = f"HostCertificate {folder}/signed_key-cert.pub"
    server = start(f"HostKey {folder}/signed_key", certificate)
    public = Path(f"{keys['authority']}.pub").read_text()
    server.known_hosts.write_text(f"@cert-authority 127.0.0.*,other {public}")
    return server


@first_line
@pytest.mark.parametrize("kind", ["ed25519", "rsa", "ecdsa"])
def test_host_certificate_signed_by_a_known_ca_is_accepted(
    start: Start, tmp_path: Path, kind: str
) -> None:
    server = start_with_host_certificate(start, tmp_path, "-n", "db,127.0.0.1", kind=kind)
    assert run_over_ssh(server.machine()) == "there\n"
    # Listing the key itself works too.
    names = f"[127.0.0.1]:{server.port}"
    server.known_hosts.write_text(f"{names} {(tmp_path / 'signed_key.pub').read_text()}")
    assert run_over_ssh(server.machine()) == "there\n"


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("-n", "db"), "The host certificate is valid only for db."),
        (("-V", "20200101:20200102"), "The host certificate has expired or is not yet valid."),
    ],
)
def test_expired_or_mismatched_host_certificate_is_rejected_with_the_reason(
    start: Start, tmp_path: Path, words: tuple[str, ...], why: str
) -> None:
    server = start_with_host_certificate(start, tmp_path, *words)
    with pytest.raises(Unreachable, match=f"is not in {server.known_hosts}") as seen:
        run_over_ssh(server.machine())
    assert why in seen.value.details


def test_host_certificate_from_an_unknown_revoked_or_unrelated_ca_is_rejected(
    start: Start, tmp_path: Path
) -> None:
    server = start_with_host_certificate(start, tmp_path)
    known = server.known_hosts.read_text()
    other = loopback.keygen(tmp_path / "other_authority")
    server.known_hosts.write_text(f"@cert-authority * {other}\n")
    with pytest.raises(Unreachable) as seen:
        run_over_ssh(server.machine())
    assert "The host certificate is signed by an untrusted CA." in seen.value.details
    for lines in (known.replace("127.0.0.*,", ""), f"{known}@revoked * {known.split(' ', 2)[2]}"):
        server.known_hosts.write_text(lines)
        with pytest.raises(Unreachable, match=f"is not in {server.known_hosts}"):
            run_over_ssh(server.machine())


# User certificates


@pytest.fixture
def signing(start: Start, tmp_path: Path) -> Loopback:
    """A server that has no authorized keys, and trusts a CA for user certificates."""
    loopback.keygen(tmp_path / "authority")
    server = start(f"TrustedUserCAKeys {tmp_path}/authority.pub")
    (tmp_path / "authorized_keys").write_text("")
    return server


def sign(server: Loopback, key: str = "our_key") -> Path:
    """Sign a key with the CA, and return the certificate, which is written beside the key."""
    folder, name = server.folder, getpass.getuser()
    words = ("ssh-keygen", "-q", "-s", f"{folder}/authority", "-I", "us", "-n", name)
    subprocess.run((*words, f"{folder}/{key}.pub"), check=True, capture_output=True)
    return folder / f"{key}-cert.pub"


def with_ssh_config(server: Loopback, *lines: str) -> Machine:
    text = "".join(f" {line}\n" for line in lines)
    config = server.folder / "config"
    config.write_text(f"Host box\n{text}{config.read_text()}")
    return server.machine()


def test_user_certificate_beside_its_key_is_used_for_login(signing: Loopback) -> None:
    sign(signing)
    assert run_over_ssh(signing.machine()) == "there\n"


@first_line
@pytest.mark.parametrize("kind", ["ed25519", "rsa", "ecdsa"])
def test_user_certificate_named_in_the_ssh_config_is_used_for_login(
    signing: Loopback, kind: str
) -> None:
    key = signing.folder / "our_key"
    key.unlink()
    words = ("ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(key))
    subprocess.run(words, check=True, input=b"y\n")
    elsewhere = sign(signing).rename(signing.folder / "certificate")
    assert run_over_ssh(with_ssh_config(signing, f"CertificateFile {elsewhere}")) == "there\n"


def test_login_falls_back_to_the_key_if_its_certificate_is_corrupt(start: Start) -> None:
    server = start()
    (server.folder / "our_key-cert.pub").write_text("broken\n")
    assert run_over_ssh(server.machine()) == "there\n"


KINDS, HOLDERS = ("ed25519", "rsa", "ecdsa"), ("both", "the agent", "a file")


@pytest.mark.parametrize(
    ("kind", "held_by"),
    [*(itertools.product(KINDS, HOLDERS) if SOAK else zip(KINDS, HOLDERS, strict=True))],
)
def test_user_certificate_works_with_a_key_held_by_ssh_agent(
    signing: Loopback, kind: str, held_by: str
) -> None:
    """The private key file is deleted, so only the public key remains on disk."""
    key = signing.folder / "our_key"
    key.unlink()
    words = ("ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(key))
    subprocess.run(words, check=True, input=b"y\n")
    certificate = sign(signing)
    elsewhere = certificate.with_name("certificate")
    if held_by == "a file":
        # `ssh-add` would also load a certificate that is beside the key.
        certificate.rename(elsewhere)
    socket = signing.folder / "agent"
    has = 'ssh-add -q "$0" && echo && exec cat'
    with subprocess.Popen(
        ("ssh-agent", "-a", str(socket), "sh", "-c", has, str(key)),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as agent:
        assert agent.stdout
        assert agent.stdout.readline() == b"\n"
        key.unlink()
        if held_by == "the agent":
            certificate.unlink()
        lines = [f"IdentityAgent {socket}"]
        lines += [f"CertificateFile {elsewhere}"] if held_by == "a file" else []
        assert run_over_ssh(with_ssh_config(signing, *lines)) == "there\n"
        assert agent.stdin
        agent.stdin.close()
