"""Tests that each bad input gives a clear error and the right exit code, and changes nothing.

Errors that must be found before any contact run with a Docker address on which nothing listens, so
contacting Docker would change the exit code. test_refusals.py covers the commands
that a cluster refuses.
"""

from __future__ import annotations

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.client.client import docker
from tests.extent import first_line, local_mode
from tests.integration import forked
from tests.integration.cli.clear_errors import Case, assert_clear_error
from tests.integration.forked import Done
from tests.integration.hosts import loopback
from tests.integration.image import PREFIX
from tests.integration.real_cluster import LIMIT_S, ROOT
from tests.integration.real_cluster import environment as clean_environment

NO_DOCKER_HOST = "unix:///nonexistent/docker.sock"


def bad_settings(what: str, says: str, **settings: str) -> Case:
    """Return a case with an invalid env file."""
    return Case(what, ("status",), 2, says, settings, environ={"DOCKER_HOST": NO_DOCKER_HOST})


def bad_usage(what: str, line: str, says: str, *, stdin: str = "") -> Case:
    """Return a case with an invalid command line."""
    words = tuple(line.split(" "))
    return Case(what, words, 2, says, environ={"DOCKER_HOST": NO_DOCKER_HOST}, stdin=stdin)


def bad_import(what: str, line: str, says: str) -> Case:
    """Return a case in which `import-env`, which takes no -e, must fail."""
    environ = {"DOCKER_HOST": NO_DOCKER_HOST}
    return Case(f"to import: {what}", tuple(line.split()), 2, says, environ=environ, env="")


CONFIGURATION = (
    bad_settings(
        "a port that is no number", "PGPORT=abc: expected a port from 1 to 65535", PGPORT="abc"
    ),
    bad_settings("a port of nothing", "PGPORT=: expected a port", PGPORT=""),
    bad_settings("a port too high", "PGPORT=65536: expected a port", PGPORT="65536"),
    bad_settings("a port below zero", "PGPOOL_PORT=-1: expected a port", PGPOOL_PORT="-1"),
    bad_settings("a port with an underscore", "PGPORT=5_433: expected a port", PGPORT="5_433"),
    bad_settings("the SSH server's port", "the container's SSH server", PGPORT="22"),
    bad_settings("the port of pcp commands", "Pgpool-II's pcp commands", PGPOOL_PORT="9898"),
    bad_settings(
        "one port for both", "the ports must be different", PGPORT="5432", PGPOOL_PORT="5432"
    ),
    bad_settings("a mode that there is not", "single or ha", MODE="cluster"),
    bad_settings("a project without a name", "COMPOSE_PROJECT_NAME", COMPOSE_PROJECT_NAME=""),
    bad_settings("a project with a slash", "COMPOSE_PROJECT_NAME", COMPOSE_PROJECT_NAME="a/b"),
    bad_settings(
        "a project with a long name", "up to 63 characters", COMPOSE_PROJECT_NAME="a" * 64
    ),
    bad_settings("a node with a space", "a host name", MASTER_NODE="node 0"),
    bad_settings("a node called localhost", "other than localhost", MASTER_NODE="localhost"),
    bad_settings("a node that looks like an address", "not an IP address", STANDBY_NODE="10.0.0.5"),
    bad_settings("a node of nothing", "MASTER_NODE=: expected a host name", MASTER_NODE=""),
    bad_settings("a node's name too long", "63 characters", MASTER_NODE="n" * 64),
    bad_settings(
        "two nodes of one name", "the names must be different", MASTER_NODE="x", STANDBY_NODE="X"
    ),
    bad_settings(
        "a node called like the alias", "the names must be different", PGPOOL_ALIAS="node-0"
    ),
    bad_settings("an address that is none", "an IPv4 address", MASTER_IP="10.0.0.256"),
    bad_settings("an IPv6 address", "an IPv4 address", MASTER_IP="fd00::1"),
    bad_settings(
        "an address outside its subnet", "must be inside the subnet", MASTER_IP="10.1.2.3"
    ),
    bad_settings("the gateway's address", "the first two addresses", STANDBY_IP="10.99.0.1"),
    bad_settings(
        "the broadcast address", "the last address of the subnet", WITNESS_IP="10.99.0.255"
    ),
    bad_settings("one address for two", "the addresses must be different", STANDBY_IP="10.99.0.11"),
    bad_settings("the loopback address", "a valid container address", MASTER_IP="127.0.0.1"),
    bad_settings(
        "a subnet that is an address",
        "the subnet's first address (10.99.0.0/24)",
        POSTGRES_BACKEND_SUBNET="10.99.0.5/24",
    ),
    bad_settings(
        "a subnet too small", "a subnet from /8 to /29", POSTGRES_BACKEND_SUBNET="10.99.0.0/30"
    ),
    bad_settings(
        "a subnet too large", "a subnet from /8 to /29", POSTGRES_FRONTEND_SUBNET="8.0.0.0/7"
    ),
    bad_settings(
        "a subnet without a length", "an IPv4 subnet", POSTGRES_BACKEND_SUBNET="10.99.0.0"
    ),
    bad_settings(
        "subnets that overlap",
        "the subnets must not overlap",
        POSTGRES_FRONTEND_SUBNET="10.99.0.0/16",
    ),
    bad_settings("a user of nothing", "a user name", POSTGRES_USER=""),
    bad_settings("a superuser that PostgreSQL reserves", "'pg_'", POSTGRES_USER="pg_admin"),
    bad_settings("a replication user called public", "does not reserve", REPLICATION_USER="public"),
    bad_settings("a user with a colon", "without ':'", PCP_USER="a:b"),
    bad_settings("a user with a long name", "63 bytes", POSTGRES_USER="u" * 64),
    bad_settings("one user for both", "the users must be different", REPLICATION_USER="postgres"),
    bad_settings("a password of nothing", "POSTGRES_PASSWORD: ", POSTGRES_PASSWORD=""),
    bad_settings("PCP's password of nothing", "PCP_PASSWORD: ", PCP_PASSWORD=""),
    bad_settings("a data directory that is relative", "an absolute path", PGDATA="data"),
    bad_settings("a data directory with '..'", "a path without '..'", PGDATA="/var/../data"),
    bad_settings("a data directory of the system's", "(reserved)", PGDATA="/usr/data"),
    bad_settings(
        "an archive inside the data", "not nested", CLUSTER_ARCHIVE="/var/lib/postgresql/data/a"
    ),
    bad_settings("an archive with a percent sign", "a path of letters", CLUSTER_ARCHIVE="/var/%f"),
    bad_settings("volumes in /etc", "not a system directory", VOLUME_ROOT="/etc"),
    bad_settings("volumes at /", "not a system directory", VOLUME_ROOT="/"),
    bad_settings("volumes at a relative path", "an absolute path", VOLUME_ROOT="volumes"),
    bad_settings("a volume with a colon", "a path without ':'", MASTER_VOLUME_ETC_SSH="/srv/a:b"),
    bad_settings(
        "one volume for two",
        "different and not nested",
        MASTER_VOLUME_POSTGRES_DATA="/srv/x",
        STANDBY_VOLUME_POSTGRES_DATA="/srv/x",
    ),
    bad_settings(
        "a volume inside another",
        "not nested",
        MASTER_VOLUME_ETC_SSH="/srv/x",
        MASTER_VOLUME_ROOT_SSH="/srv/x/y",
    ),
    bad_settings(
        "a third standby of the second's name",
        "the names must be different",
        STANDBY_2_NODE="node-1",
    ),
    bad_settings(
        "a standby of a number that there is not", "did you mean one of", STANDBY_6_NODE="x"
    ),
    bad_settings("a flag that is no flag", "true or false", DOCKER_HUB_IMAGE="perhaps"),
    bad_settings("a switch that is no switch", "on or off", AUTO_FAILOVER="2"),
    bad_settings(
        "a synchronous mode that there is not", "auto, on or off", SYNCHRONOUS_MODE="remote_apply"
    ),
    bad_settings("a version too old", "a major version from 17", POSTGRES_VERSION="16"),
    bad_settings("a version with a point", "a major version", POSTGRES_VERSION="17.2"),
    bad_settings("a time-out in words", "a number of seconds", ELECTION_TIMEOUT="fast"),
    bad_settings(
        "a time-out below zero", "a number of seconds from 1 to 60", ELECTION_TIMEOUT="-1"
    ),
    bad_settings("a time-out without end", "a number of seconds", ELECTION_TIMEOUT="inf"),
    bad_settings("memory with a unit", "a number of megabytes", MEMORY_MB="2GB"),
    bad_settings("an archive too small", "a number of megabytes", ARCHIVE_MAX_MB="1"),
    bad_settings("an image with capitals", "an image name", DOCKER_HUB_IMAGE_NAME="Pgha/Cluster"),
    bad_settings("an image's tag with a colon", "an image tag", DOCKER_HUB_IMAGE_VERSION="a:b"),
    bad_settings("a locale that the provider has not", "C, C.UTF-8", POSTGRES_LOCALE="de_DE.UTF-8"),
    bad_settings("a locale of a later version", "PostgreSQL 18", POSTGRES_LOCALE="PG_UNICODE_FAST"),
    bad_settings("a source that is none of apt's", "sources.list", APT_SOURCE="http://example.org"),
    bad_settings(
        "a variable that there is not",
        "PGPROT is not a pgha variable; did you mean PGPORT?",
        PGPROT="1",
    ),
    bad_settings(
        "a lower-case variable", "pgport is not a pgha variable; did you mean PGPORT", pgport="1"
    ),
    bad_settings(
        "a reference to nothing", "is not set above this line", MASTER_NODE="${NOT_THERE}"
    ),
    bad_settings(
        "three mistakes at once",
        "3 errors in",
        PGPORT="x",
        MODE="y",
        MEMORY_MB="z",
    ),
    Case(
        "a line that is no assignment", ("status",), 2, "expected NAME=value", raw="what is this\n"
    ),
    Case("a variable without a value", ("status",), 2, "expected PGPORT=value", raw="PGPORT\n"),
    Case(
        "a slip in the environment",
        ("status",),
        2,
        "POSTGRES_PASWORD is not a pgha variable",
        environ={"POSTGRES_PASWORD": "x"},
    ),
    Case(
        "a wrong value in the environment",
        ("status",),
        2,
        "environment: PGPORT=zero",
        environ={"PGPORT": "zero"},
    ),
)

FILES = (
    Case(
        "an environment that there is not",
        ("status",),
        2,
        "There is no file env/nosuch.env",
        env="nosuch",
    ),
    Case(
        "a file that there is not",
        ("status",),
        2,
        "There is no file /nosuch/x.env",
        env="/nosuch/x.env",
    ),
    Case("a file that is a directory", ("status",), 2, "/tmp/ cannot be read", env="/tmp/"),
    Case("a file that is no text", ("status",), 2, "expected UTF-8 text", env="/bin/true"),
    Case("a file too large", ("status",), 2, "too large", env="/dev/zero"),
    Case("a name of nothing", ("status",), 2, "env file with an empty name", env=" "),
    Case(
        "PGHA_ENV that names nothing",
        ("status",),
        2,
        "(PGHA_ENV)",
        environ={"PGHA_ENV": "nosuch"},
        env="",
    ),
)

USAGE = (
    bad_usage("a command that there is not", "promote", "promote"),
    bad_usage("a flag that there is not", "failover --now", "--now"),
    bad_usage("a flag without its value", "failover --to", "--to"),
    bad_usage("a word too many", "status node-0", "got an unexpected argument"),
    bad_usage("a node that there is not", "failover --to node-9", "There is no node 'node-9'"),
    bad_usage(
        "a node to recover that there is not",
        "recovery --node node-9",
        "its nodes are node-0, node-1, node-2",
    ),
    bad_usage("one document, many times", "status --watch --json", "cannot be used together"),
    bad_usage("a user without a name", "user.create", "needs the name of a role"),
    bad_usage("a user that is a flag", "user.delete --bogus", "must not begin with '-'"),
    bad_usage("no password, no terminal", "user.create ann", "no terminal to prompt"),
    bad_usage("an empty password", "user.password ann --password-file -", "The password is empty"),
    bad_usage(
        "a password of one empty line",
        "user.create ann --password-file -",
        "The password is empty",
        stdin="\n",
    ),
    bad_usage(
        "a password in two lines", "user.create ann --password-file -", "line breaks", stdin="a\nb"
    ),
    bad_usage("a password too long", f"user.create ann {'p' * 80}", "Pgpool-II's limit is 79"),
    bad_usage("a password twice", "user.create ann pw --password-file -", "given twice"),
    bad_usage(
        "a password's file that there is not",
        "user.create ann --password-file /nosuch",
        "/nosuch cannot be read: No such file",
    ),
    bad_usage(
        "a password's file that is a directory",
        "user.create ann --password-file /tmp",
        "Is a directory",
    ),
    bad_usage(
        "a password's file without end", "user.create ann --password-file /dev/zero", "larger than"
    ),
    bad_usage(
        "a password that looks like a flag",
        "user.create ann --password --yes",
        "is missing its value",
    ),
    bad_usage("a user's name too long", f"user.create {'n' * 64} pw", "64 bytes"),
    bad_usage("a user's name with a tab", "user.create a\tb pw", "control characters"),
    bad_usage(
        "a user that PostgreSQL reserves",
        "user.create pg_monitor2 pw",
        "reserves the name pg_monitor2",
    ),
    bad_usage("a user called public", "user.create public pw", "reserves the name public"),
    bad_usage(
        "an Invoke flag behind the command",
        "start --collection x",
        "--collection is a global flag",
    ),
    bad_import("no file", "import-env", "import-env needs FILE."),
    bad_import("a file that there is not", "import-env /nosuch", "/nosuch cannot be read: No such"),
    bad_import("a directory", "import-env /tmp", "Is a directory"),
    bad_import("a file that is no text", "import-env /bin/true", "expected UTF-8 text"),
    bad_import("a file without end", "import-env /dev/zero", "too large"),
    bad_import("a flag", "import-env --bogus", "must not begin with '-'"),
    bad_import("a program", "import-env bin/demo", "the file sets no pgha variable"),
    bad_import("a path to write to", "import-env env/ha.env --into ../x", "--into takes a name"),
    bad_import("an environment", "import-env env/ha.env -e prod", "got an unexpected argument"),
)


def docker_gone(line: str, code: int, says: str = "Docker is not responding on localhost") -> Case:
    words = tuple(line.split())
    return Case(f"Docker gone: {line}", words, code, says, environ={"DOCKER_HOST": NO_DOCKER_HOST})


DOCKER_GONE = (
    docker_gone("status", 5, "Docker is not responding"),
    docker_gone("build", 3),
    docker_gone("init", 3),
    docker_gone("init -f", 3),
    docker_gone("start", 3),
    docker_gone("stop", 3),
    docker_gone("failover", 3),
    docker_gone("failover --force --yes", 3),
    docker_gone("failback", 3),
    docker_gone("recovery", 3),
    docker_gone("recovery -f", 3),
    docker_gone("user.create ann pw", 3),
    docker_gone("user.password ann pw", 3),
    docker_gone("user.delete ann", 3),
    Case(
        "no docker program: init",
        ("init",),
        3,
        "Docker is not installed on",
        environ={"PATH": "/nosuch"},
    ),
    Case(
        "no docker program: status",
        ("status",),
        5,
        "Docker is not installed",
        environ={"PATH": "/nosuch"},
    ),
)

CASES_WITHOUT_SETUP = (*CONFIGURATION, *FILES, *USAGE, *DOCKER_GONE)


@dataclass(frozen=True)
class Runner:
    """Runs each case with its own env file, which is valid except for the error under test."""

    directory: Path

    def __call__(self, case: Case) -> Done:
        words = [*case.words]
        if case.env is None:
            words += ["-e", str(self._file(case))]
        elif case.env:
            words += ["-e", case.env.strip()]
        env = clean_environment(case.environ)
        return forked.inv(words, cwd=ROOT, stdin=case.stdin, limit_s=LIMIT_S, env=env)

    def _file(self, case: Case) -> Path:
        number = abs(hash(case.what))
        values = {
            # Each case has its own cluster name, because cases would otherwise share a lock.
            "COMPOSE_PROJECT_NAME": f"{PREFIX}-{number}",
            "DOCKER_HUB_IMAGE": "false",
            "WITNESS_NODE": "node-2",
            "VOLUME_ROOT": str(self.directory / "volumes"),
            "POSTGRES_BACKEND_SUBNET": "10.99.0.0/24",
            "POSTGRES_FRONTEND_SUBNET": "10.99.1.0/24",
            "MASTER_IP": "10.99.0.11",
            "STANDBY_IP": "10.99.0.12",
            "WITNESS_IP": "10.99.0.13",
            **case.settings,
        }
        path = self.directory / f"{number}.env"
        lines = "".join(f"{key}={value}\n" for key, value in values.items())
        path.write_text(lines + case.raw)
        return path


@first_line
@local_mode
@pytest.mark.parametrize("case", CASES_WITHOUT_SETUP, ids=lambda case: case.what)
def test_bad_input_gives_a_clear_error_and_creates_no_volumes(case: Case, tmp_path: Path) -> None:
    assert_clear_error(case, Runner(tmp_path)(case))
    assert not (tmp_path / "volumes").exists()


@first_line
def test_there_are_more_than_a_hundred_distinct_cases() -> None:
    cases = (*CASES_WITHOUT_SETUP, *INIT_OBSTACLES, *UNREACHABLE)
    assert len({case.what for case in cases}) == len(cases) > 100


@pytest.mark.parametrize("name", ["POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD"])
def test_a_wrong_password_is_not_shown(name: str, tmp_path: Path) -> None:
    case = bad_settings("", name, **{name: '"hunter2\nhunter2"'})
    done = Runner(tmp_path)(case)
    assert done.code == 2
    assert "hunter2" not in done.stdout + done.stderr


# Obstacles to `init`


def init_obstacle(what: str, says: str, **settings: str) -> Case:
    return Case(what, ("init",), 3, says, settings)


INIT_OBSTACLES = (
    init_obstacle(
        "a container of our name that is not ours", "on localhost does not belong to this cluster"
    ),
    init_obstacle("a network that overlaps", "overlaps with the network"),
    init_obstacle("a host's route that overlaps", "route to 10.98.4.0/24 via lo"),
    init_obstacle(
        "a network of our name with another subnet", "exists on localhost with 10.98.6.0/24"
    ),
    init_obstacle(
        "an image that there is not",
        "has no image pgha/nosuch",
        DOCKER_HUB_IMAGE_NAME="pgha/nosuch",
    ),
    init_obstacle(
        "a locale that the image lacks",
        "has no locale de_DE.UTF-8: set LOCALES=de_DE.UTF-8",
        POSTGRES_LOCALE_PROVIDER="libc",
        POSTGRES_LOCALE="de_DE.UTF-8",
    ),
    init_obstacle("a file system that is full", "MB of free space"),
    init_obstacle("a file in a volume's place", "etc/ssh on localhost"),
    init_obstacle("data of somebody else", "node-1 on localhost already has data"),
    Case(
        "data that somebody else uses",
        ("init", "-f", "--yes"),
        3,
        f"on localhost is in use by running container {PREFIX}-way-other",
        {},
    ),
)


@contextmanager
def obstacle(case: Case, directory: Path, prefix: str) -> Iterator[dict[str, str]]:
    """Set up the obstacle that a case describes, and yield the extra settings that it needs."""
    if os.geteuid() != 0 and ("route" in case.what or "full" in case.what):
        pytest.skip("only root can lay a route or mount a file system")
    root = directory / "volumes"
    settings, undo = {"COMPOSE_PROJECT_NAME": prefix}, list[tuple[str, ...]]()
    if "container of our name" in case.what:
        docker("create", "--name", f"{prefix}-node-1", "pgha-base:trixie", "true")
        undo.append(("docker", "rm", f"{prefix}-node-1"))
    elif "network that overlaps" in case.what:
        docker("network", "create", "--subnet", "10.98.2.0/25", f"{prefix}-other")
        undo.append(("docker", "network", "rm", f"{prefix}-other"))
        settings["POSTGRES_FRONTEND_SUBNET"] = "10.98.2.0/24"
    elif "route" in case.what:
        subprocess.run(("ip", "route", "replace", "10.98.4.0/24", "dev", "lo"), check=True)
        undo.append(("ip", "route", "del", "10.98.4.0/24", "dev", "lo"))
        settings["POSTGRES_FRONTEND_SUBNET"] = "10.98.4.0/25"
    elif "another subnet" in case.what:
        docker("network", "create", "--subnet", "10.98.6.0/24", f"{prefix}-backend")
        undo.append(("docker", "network", "rm", f"{prefix}-backend"))
    elif "full" in case.what:
        root.mkdir()
        subprocess.run(("mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", str(root)), check=True)
        undo.append(("umount", str(root)))
    elif "a file in" in case.what:
        (root / "standby" / "etc").mkdir(parents=True)
        (root / "standby" / "etc" / "ssh").write_text("no directory")
    elif "else uses" in case.what:
        place = root / "standby" / "postgresql" / "data" / "theirs"
        place.mkdir(parents=True)
        other = ("--name", f"{prefix}-other", "-v", f"{place}:/theirs")
        docker("run", "-d", *other, "pgha-base:trixie", "sleep", "600")
        undo.append(("docker", "rm", "-f", f"{prefix}-other"))
    elif "somebody else" in case.what:
        (root / "standby" / "postgresql" / "data").mkdir(parents=True)
        (root / "standby" / "postgresql" / "data" / "PG_VERSION").write_text("9.6")
    try:
        yield settings
    finally:
        for words in undo:
            subprocess.run(words, check=True, capture_output=True)


def init_leftovers(prefix: str, directory: Path) -> list[str]:
    """Return the containers, networks and files that a started `init` would have left."""
    found = docker("ps", "-a", "--filter", f"name={prefix}", "--format", "{{.ID}} {{.Names}}")
    found += docker("network", "ls", "--filter", f"name={prefix}", "--format", "{{.ID}}")
    return [*sorted(found.splitlines()), *sorted(str(p) for p in directory.rglob("volumes/**"))]


@pytest.mark.parametrize("case", INIT_OBSTACLES, ids=lambda case: case.what)
def test_init_reports_an_obstacle_before_it_creates_anything(case: Case, tmp_path: Path) -> None:
    prefix = f"{PREFIX}-way"
    with obstacle(case, tmp_path, prefix) as settings:
        before = init_leftovers(prefix, tmp_path)
        case = Case(case.what, case.words, case.code, case.says, {**settings, **case.settings})
        assert_clear_error(case, Runner(tmp_path)(case))
        assert init_leftovers(prefix, tmp_path) == before


def test_doctor_names_a_subnet_that_init_refuses(tmp_path: Path) -> None:
    """Uses the subnet of Docker's default bridge, which every machine has."""
    subnet = "{{(index .IPAM.Config 0).Subnet}}"
    taken = docker("network", "inspect", "bridge", "--format", subnet).strip()
    settings = {"COMPOSE_PROJECT_NAME": f"{PREFIX}-way", "POSTGRES_FRONTEND_SUBNET": taken}
    says = f"{PREFIX}-way-frontend ({taken}) overlaps with the network bridge ({taken})"
    for command in ("doctor", "init"):
        done = Runner(tmp_path)(Case(command, (command,), 3, says, settings))
        assert (done.code, says in done.stdout + done.stderr) == (3, True), done


# Hosts that cannot be reached over SSH


def unreachable(what: str, line: str, code: int, says: str) -> Case:
    return Case(what, tuple(line.split()), code, says, {"MODE": "ha", "SSH_CONNECT_TIMEOUT": "1"})


UNREACHABLE = (
    unreachable("nobody listens: status", "status", 5, "Connection refused"),
    unreachable("nobody listens: failover", "failover", 3, "Connection refused"),
    unreachable("nobody speaks: status", "status", 4, "timed out after 1 s"),
    unreachable("nobody speaks: init", "init", 3, "timed out after 1 s"),
    unreachable("an unknown host key: status", "status", 5, "known_hosts"),
    unreachable("an unknown host key: stop", "stop", 3, "known_hosts"),
    unreachable("a key that is not let in: status", "status", 5, "SSH key authentication to"),
    unreachable("a key that is not let in: start", "start", 3, "SSH key authentication to"),
    unreachable("a name that there is not: status", "status", 5, "is unreachable"),
    unreachable("a name that there is not: recovery", "recovery", 3, "is unreachable"),
)


@contextmanager
def broken_ssh(case: Case, folder: Path) -> Iterator[dict[str, str]]:
    """Run an SSH server that is broken as the case describes, and yield the settings to use it."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        server = loopback.start(folder)
        nodes = "Host node-0 node-1 node-2\n"
        config = server.folder / "config"
        config.write_text(config.read_text().replace("Host box behind localhost\n", nodes, 1))
        if "listens" in case.what:
            server.stop()
        elif "speaks" in case.what:
            port = str(mute.getsockname()[1])
            config.write_text(config.read_text().replace(str(server.port), port))
        elif "unknown host key" in case.what:
            server.known_hosts.write_text("")
        elif "let in" in case.what:
            loopback.keygen(server.folder / "our_key")
        else:
            config.write_text(nodes + " HostName no-such-host.invalid\n")
        try:
            yield {"SSH_CONFIG": str(config), "SSH_KNOWN_HOSTS": str(server.known_hosts)}
        finally:
            server.stop()


@pytest.mark.parametrize("case", UNREACHABLE, ids=lambda case: case.what)
def test_a_host_that_cannot_be_reached_is_named_with_the_reason(case: Case, tmp_path: Path) -> None:
    with broken_ssh(case, tmp_path) as settings:
        case = Case(case.what, case.words, case.code, case.says, {**settings, **case.settings})
        assert_clear_error(case, Runner(tmp_path)(case))
