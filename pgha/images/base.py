"""Builds a Debian base image, on a host or on this machine, if BASE_IMAGE is not set."""

from __future__ import annotations

import platform
import re
import shutil
import tempfile
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.hosts.host import Host
from pgha.hosts.relay import OnProgress, StallTimeouts, relay
from pgha.hosts.root import RootAccess, find_root_access
from pgha.limits import DOCKER_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import CommandFailed, Failed, PghaError, Refused
from pgha.messages.program_output import error_lines
from pgha.programs.sending import program
from pgha.provision.templating import read_template
from pgha.settings.topology import LOCAL_HOST
from pgha.time_scale import scaled
from pgha.waiting import Deadline, IdleDeadline

# Debian suites whose Release files expire, which a lagging mirror may serve too late.
TESTING = {"forky"}

# Maps Debian's and other systems' architecture names to Linux's (uname(2)).
_LINUX_ARCHITECTURES = {"amd64": "x86_64", "arm64": "aarch64", "armhf": "armv7l"}

# The timeout is generous because the speed of the package downloads is unknown.
BASE_S = scaled(1800.0)
# The interval of progress messages; a single build step can take minutes.
PROGRESS_S = 20.0

Report = Callable[[str], None]


def require_same_architecture(host: str, architecture: str, suite: str) -> None:
    """Raise Refused if the host's CPU architecture differs from this machine's.

    Docker would import a base image built here without complaint, but every build on it would fail
    with "exec format error".
    """
    ours, theirs = platform.machine(), architecture
    if _LINUX_ARCHITECTURES.get(ours.lower(), ours) == _LINUX_ARCHITECTURES.get(
        theirs.lower(), theirs
    ):
        return
    raise Refused(
        f"{host} is {theirs} and this machine is {ours}, so a base image built here cannot run "
        f"there. Set BASE_IMAGE to a Debian 13 or later image that {host} can pull.",
        next=Remedy(f"add BASE_IMAGE=debian:{suite} to the env file").then(inv("build")),
    )


def local_bootstrap_tool() -> str | None:
    """Return the installed program that can build a base image on this machine, or None."""
    return next((tool for tool in ("mmdebstrap", "debootstrap") if shutil.which(tool)), None)


def remote_base_builder(host: Host, sudo: Secret) -> RootAccess | None:
    """Return root access to a remote host if it can build its own base image, else None."""
    if host.name == LOCAL_HOST:
        return None
    found = host.run(Command(("mmdebstrap", "--version")), timeout_s=DOCKER_S, check=False)
    return find_root_access(host, sudo) if found.status == 0 else None


# Debian's public archive keys. Ubuntu 22.04's copies lack those of Debian 13.
KEYS = "debian-archive-keys.asc"


def remote_base_command(
    root: RootAccess, name: str, suite: str, *, any_age: bool = False
) -> Command:
    """Return the command with which a host builds the base image and imports it into Docker."""
    making = mmdebstrap_command(suite, "-", any_age=any_age).words
    return root.of(Command((*program("import_base.sh"), name, *making), read_template(KEYS)))


def build_base_on_host(host: Host, root: RootAccess, name: str, suite: str, report: Report) -> None:
    """Build Debian `suite` on the host as the image `name`.

    Raises Failed.
    """
    report(f"Build {name} with mmdebstrap on {host.name}")
    try:
        _run_mmdebstrap(host, suite, partial(remote_base_command, root, name, suite), report)
    except Failed as failure:
        failure.details += (
            f"To pull a base image instead of building it, set BASE_IMAGE=debian:{suite} in the "
            "env file.",
        )
        raise


def build_base_locally(
    host: Host,
    name: str,
    suite: str,
    report: Report,
    local: Host,
    silence: StallTimeouts,
    moved: OnProgress,
) -> None:
    """Build Debian `suite` on this machine, and import it on the host as the image `name`.

    Raises Refused if no build tool is installed, and Failed if a step fails.
    """
    tool = local_bootstrap_tool()
    if tool is None:
        raise Refused(
            "This machine has no tool to build a Debian base image. Install mmdebstrap, or set "
            "BASE_IMAGE to a Debian 13 or later image.",
            next="apt-get install mmdebstrap",
            details=(
                "Or run inv setup, which builds the base image on one of the cluster's hosts.",
            ),
        )
    report(f"Build {name} with {tool}")
    with tempfile.TemporaryDirectory(prefix="pgha-base-") as place:
        archive = f"{place}/base.tar"
        if tool == "mmdebstrap":
            # apt reads the keys as an unprivileged user.
            (keys := Path(place, KEYS)).write_text(read_template(KEYS))
            keys.chmod(0o644)
            keys.parent.chmod(0o755)
            making = partial(mmdebstrap_command, suite, archive, keys=place)
            _run_mmdebstrap(local, suite, making, report)
        else:
            what = _failure_message(suite)
            for command in _debootstrap_commands(suite, f"{place}/root", archive):
                run_with_progress(local, command, report, what, BASE_S)
        command = docker.import_image(b"", name)
        answers: list[float | PghaError] = []
        relay(
            Path(archive), {host: command}, silence, moved, lambda _, answer: answers.append(answer)
        )
    for answer in answers:
        if isinstance(answer, PghaError):
            raise answer


def _run_mmdebstrap(
    local: Host, suite: str, command: Callable[..., Command], report: Report
) -> None:
    what = _failure_message(suite)
    try:
        run_with_progress(local, command(), report, what, BASE_S)
    except Failed:
        if suite not in TESTING:
            raise
        # mmdebstrap's exit status does not distinguish an expired Release file from other failures.
        # The retry still checks signatures; it only stops detecting a stale mirror.
        report("Retry the build, accepting an expired Release file from the Debian mirror")
        run_with_progress(local, command(any_age=True), report, what, BASE_S)


def _failure_message(suite: str) -> str:
    return f"Could not build the Debian {suite} base image"


# With --dpkgopt, mmdebstrap would start a Python filter for each package that it extracts. dpkg
# unpacks them all again afterwards, which restores the copyright files.
_WITHOUT_MANUALS = (
    'set -e; for d in man locale doc; do rm -rf "${1:?}/usr/share/$d/"*; '
    'echo "path-exclude=/usr/share/$d/*"; done > "$1/etc/dpkg/dpkg.cfg.d/99pgha"; '
    'echo "path-include=/usr/share/doc/*/copyright" >> "$1/etc/dpkg/dpkg.cfg.d/99pgha"'
)


def mmdebstrap_command(
    suite: str, archive: str, *, any_age: bool = False, keys: str = ""
) -> Command:
    """Return the mmdebstrap command that writes a base image to `archive`.

    any_age: accept expired Release files.
    keys: a directory that contains the KEYS file.

    The sources are explicit, because an old mmdebstrap would insist on the host's keyring and would
    not know that the suite has security updates.
    """
    sources = (
        f"deb http://deb.debian.org/debian {suite} main",
        f"deb http://deb.debian.org/debian {suite}-updates main",
        f"deb http://security.debian.org/debian-security {suite}-security main",
    )[: 1 if suite in TESTING else None]
    options = [f"--extract-hook={_WITHOUT_MANUALS}", *[f"--keyring={keys}"] * bool(keys)]
    if any_age:
        # This option persists in the base image (apt.conf.d), for the build's own apt runs.
        options.append('--aptopt=Acquire::Check-Valid-Until "false"')
    return Command(("mmdebstrap", "--variant=apt", *options, suite, archive, *sources))


def _debootstrap_commands(suite: str, root: str, archive: str) -> tuple[Command, ...]:
    """Return the commands that write a base image to `archive` with debootstrap.

    Unlike mmdebstrap, debootstrap omits the security repository, so a command adds it.
    """
    security = f"deb http://security.debian.org/debian-security {suite}-security main\n"
    add_security = Command(("tee", "-a", f"{root}/etc/apt/sources.list"), stdin=security)
    return (
        Command(("debootstrap", "--variant=minbase", suite, root)),
        *(() if suite in TESTING else (add_security,)),
        Command(
            ("tar", "--create", "--numeric-owner", "--directory", root, "--file", archive, ".")
        ),
    )


# Matches a step of Docker's legacy builder or BuildKit. Other output is shown only on failure.
_STEP = re.compile(r"^(?:Step |#\d+ \[(?:[\w-]+ )? *)(\d+)/(\d+)")
# Matches a message for the user from pgha's build scripts.
_NOTICE = re.compile(r"^(?:#\d+ [\d.]+ )?pgha: (.+)")
# Matches the error of one of those scripts, and the command to run next.
_ERROR = re.compile(r"^(?:#\d+ [\d.]+ )?pgha-error: (.+) -> (.+)")
# The legacy builder colors standard error, and resets the color at the start of the next line.
_COLOR = re.compile(r"\x1b\[[0-9;]*m")


def run_with_progress(
    host: Host, command: Command, report: Report, failed: str, timeout_s: float | IdleDeadline
) -> None:
    """Run a long command and report its steps as they happen.

    failed: the start of the message of the Failed that is raised if the command fails. The error's
        details have the last lines of output.
    """
    last: deque[str] = deque(maxlen=15)
    explained: list[Failed] = []

    def on_line(line: str) -> None:
        line = _COLOR.sub("", line)
        if error := _ERROR.match(line):
            # A compiler's messages come just before the error.
            details = tuple(each for each in last if " error: " in each)
            explained.append(Failed(error[1], next=error[2].rstrip(), details=details))
        last.append(line.rstrip())
        if step := _STEP.match(line):
            report(f"  step {step[1]} of {step[2]}")
        elif notice := _NOTICE.match(line):
            report(notice[1])

    def show_progress() -> None:
        while not ended.wait(PROGRESS_S):
            doing = next((f": {line.strip()[:50]}" for line in reversed(list(last)) if line), "")
            report(f"  still running after {clock.spent_s:.0f} s{doing}")

    ended, clock = threading.Event(), Deadline(0)
    threading.Thread(target=show_progress, daemon=True).start()
    try:
        host.run(command, timeout_s=timeout_s, on_line=on_line)
    except CommandFailed as failure:
        if explained:
            error = explained[-1]
            message = f"{failed} on {host.name}. {error.message}"
            raise Failed(message, next=error.next, details=error.details) from failure
        lines = tuple(line for line in last if line)
        details = lines + tuple(line for line in error_lines(failure.stderr) if line not in lines)
        raise Failed(f"{failed} on {host.name}.", details=details) from failure
    finally:
        ended.set()
