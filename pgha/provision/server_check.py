"""Validates the user's PostgreSQL settings with PostgreSQL itself, before anything changes.

On each data host, PostgreSQL is started as on a node: as postgres, with pgha's postgresql.conf and
a certificate, in a container with a node's limits. Then a client logs in.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import PurePosixPath

from pgha.commands import docker, session
from pgha.commands.base import Command, Secret
from pgha.commands.docker_output import ContainerInfo, parse_inspect
from pgha.commands.postgres import quote_setting
from pgha.commands.session import environment
from pgha.hosts.engine import find_image, require_engine
from pgha.hosts.host import Host
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S, INITDB_S
from pgha.messages.errors import CommandFailed
from pgha.messages.program_output import error_lines
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.protocol.certificates.issuing import create_authority
from pgha.provision.container import CLUSTER_LABEL, Provision
from pgha.provision.derived import derived_files
from pgha.provision.files import certificate_files
from pgha.provision.keys import node_certificates
from pgha.provision.own_certificates import user_authority
from pgha.settings.server_settings import ServerSettings
from pgha.settings.topology import Node
from pgha.settings.variables import Tls

# The directory that stands in for a node's paths.CONFIG in the helper container.
_DIRECTORY = "/tmp/check"
_FAILED_SETTING_PREFIX = "= "
# The helper container has only a loopback interface, so `trust` is safe.
_HBA = "host all all 127.0.0.1/32 trust\n"
# Settings that name a file or directory that PostgreSQL reads at startup.
_PATHS = (
    *("ssl_ca_file", "ssl_cert_file", "ssl_key_file"),
    *("ssl_crl_file", "ssl_crl_dir", "ssl_dh_params_file"),
)
# The exit status if `docker run` itself fails (Docker manual, "Running containers", "Exit status").
_DOCKER_RUN_FAILED = 125
_MESSAGE = re.compile(r"(?:(?P<state>[0-9A-Z]{5}) )?(?P<level>[A-Za-z]+): +(?P<text>.*)")
_CONTINUATION_LEVELS = ("DETAIL", "HINT")
_FATAL = ("FATAL", "PANIC", "postgres")
_WORDS = re.compile(r"[\w.]+")
# Settings that name libraries, each with the subdirectory that PostgreSQL searches.
_LIBRARIES = {
    "shared_preload_libraries": "",
    "session_preload_libraries": "",
    "local_preload_libraries": "plugins/",
}


@dataclass(frozen=True)
class Finding:
    """An error that PostgreSQL reported about the settings.

    setting: the setting concerned; "" if it is not one from the user's file.
    text: the error message.
    """

    setting: str
    text: str


@dataclass(frozen=True)
class Trial:
    """The inputs for a trial start of PostgreSQL with one node's configuration.

    memory_bytes: each host's memory.
    certificates: the contents of the node's TLS files, keyed by file name.
    container: the node's container, or None if it has none.
    """

    node: Node
    memory_bytes: Mapping[str, int]
    certificates: Mapping[str, Secret]
    container: ContainerInfo | None = None


def check_server_settings(reach: Reach, provision: Provision) -> tuple[str, ...]:
    """Return every error that PostgreSQL finds in the user's settings, with file and line.

    The check runs on each data host that has the image; if none has it, no errors are returned.
    Nothing is changed.
    """
    if not provision.server.values:
        return ()
    first: dict[str, Node] = {}
    for node in provision.topology.data_nodes:
        first.setdefault(node.host, node)
    nodes = [n for n in first.values() if find_image(reach.host(n.name), provision.image)]
    memory = {n.host: require_engine(reach.host(n.name)).memory_bytes for n in nodes}
    # `derived_files` omits postgresql.conf unless the memory of every host is given.
    memory = {**dict.fromkeys(first, min(memory.values(), default=0)), **memory}
    server, found = provision.server, list[Finding]()
    for node in nodes:
        host = reach.host(node.name)
        container = _find_container(host, provision, node)
        trial = Trial(node, memory, _trial_certificates(provision, node), container)
        # PostgreSQL checks values only if all names are known, and libraries only if all values are
        # valid. So remove the invalid settings and check the rest again.
        while server.values:
            new = _run_check(host, replace(provision, server=server), trial)
            found += new
            before, server = server, without_settings(server, {each.setting for each in new})
            if server == before:
                break
    return tuple(dict.fromkeys(format_findings(provision.server, found)))


def _find_container(host: Host, provision: Provision, node: Node) -> ContainerInfo | None:
    answer = host.run(docker.inspect(node.container), timeout_s=DOCKER_S, check=False)
    found = parse_inspect(answer.stdout).get(node.container)
    return (
        found if found and found.labels.get(CLUSTER_LABEL) == provision.topology.cluster else None
    )


def _trial_certificates(provision: Provision, node: Node) -> dict[str, Secret]:
    """Return the user's certificate files, or new ones like those that pgha issues.

    The key type matters, because it limits the usable ciphers.
    """
    settings, topology = provision.settings, provision.topology
    if settings.tls is Tls.OFF:
        return {}
    authority = user_authority(settings) or create_authority(topology.cluster, datetime.now(UTC))
    own = node_certificates(settings, authority, topology, (node.name,))
    made = {
        PurePosixPath(f.path).name: f.content for f in certificate_files(authority, own, node.name)
    }
    return {path.name: made[path.name] for path in (paths.AUTHORITY, paths.CERTIFICATE)}


def _run_check(host: Host, provision: Provision, trial: Trial) -> tuple[Finding, ...]:
    answer = host.run(check_command(provision, trial), timeout_s=INITDB_S, check=False)
    if answer.status == _DOCKER_RUN_FAILED and trial.container is not None:
        # The directories that a stopped container mounted may no longer exist.
        return _run_check(host, provision, replace(trial, container=None))
    if answer.status != 0:
        raise CommandFailed(
            f"Could not validate the PostgreSQL settings on {trial.node.host}.",
            status=answer.status,
            details=error_lines(answer.stderr),
        )
    return parse_findings(answer.stdout, answer.stderr, provision.server)


def check_command(provision: Provision, trial: Trial) -> Command:
    """Return the command that checks the settings in a helper container without a network.

    The container may read the node's directories, because settings may name files there.
    """
    settings, node, container = provision.settings, trial.node, trial.container
    names = [name for setting in _LIBRARIES for name in libraries(provision.server, setting)]
    beside = sum(n.host == node.host for n in provision.topology.data_nodes)
    login = {
        "PGUSER": settings.postgres_user,
        "PGPORT": str(settings.pgport),
        "PGSSLMODE": "prefer" if settings.tls is Tls.OFF else "require",
        # The test login must load the same libraries as a client's session.
        "PGOPTIONS": session.options(superuser=False, local_preload_libraries=None),
    }
    mounts = container.mounts.items() if container else ()
    command = provision.run_helper(
        (
            *("env", "-i", *(f"{name}={value}" for name, value in environment(login).items())),
            *(*program("check_settings.sh"), f"/usr/lib/postgresql/{settings.postgres_version}"),
            *(_DIRECTORY, str(beside), container.state if container else "missing"),
            *("" if settings.memory_mb else str(paths.POSTGRESQL_CONF), node.host, *names),
        ),
        mounts=[
            docker.Mount(source, target, read_only=True)
            for target, source in mounts
            if target not in paths.REPOSITORY_MOUNTS
        ],
        user="postgres",
        stdin=Secret(
            "".join(f"==> {n}\n{text}\n" for n, text in _helper_files(provision, trial).items())
        ),
    )
    limits = (
        *docker.shm_options(settings.shm_size_mb),
        *("--security-opt", "no-new-privileges", "--cap-drop", "ALL"),
        *(word for name in docker.CAPABILITIES for word in ("--cap-add", name)),
    )
    return replace(command, words=(*command.words[:2], *limits, *command.words[2:]))


def _helper_files(provision: Provision, trial: Trial) -> dict[str, str]:
    """Return the helper's files for _DIRECTORY, keyed by name, without final newlines."""
    made = {f.path: f.content for f in derived_files(provision, trial.node, trial.memory_bytes)}
    config = made[str(paths.POSTGRESQL_CONF)].reveal()
    named = ((name, provision.server.values.get(name)) for name in _PATHS)
    texts = {
        paths.POSTGRESQL_CONF.name: config.replace(f"= '{paths.CONFIG}/", f"= '{_DIRECTORY}/"),
        paths.SETTINGS_CONF.name: provision.server.text,
        # PostgreSQL reads this file last, so its paths override the user's.
        paths.ROLE_CONF.name: "".join(
            f"{name} = {quote_setting(_path_in_helper(path, provision, trial))}\n"
            for name, path in named
            if path
        ),
        "pg_hba.conf": _HBA,
        "pg_ident.conf": "",
        **{name: text.reveal() for name, text in trial.certificates.items()},
    }
    return {name: text.removesuffix("\n") for name, text in texts.items()}


def _path_in_helper(named: str, provision: Provision, trial: Trial) -> str:
    """Map a path on a node to the path of the same file in the helper container.

    A relative path such as `dh.pem` is in the node's data directory.
    """
    path, link = PurePosixPath(paths.DATA, named), provision.settings.pgdata
    if path.parent == PurePosixPath(paths.CONFIG) and path.name in trial.certificates:
        return f"{_DIRECTORY}/{path.name}"
    return str(paths.DATA / path.relative_to(link) if path.is_relative_to(link) else path)


def libraries(server: ServerSettings, setting: str) -> tuple[str, ...]:
    """Return the libraries that a setting names, relative to PostgreSQL's library directory.

    A name may or may not have its file extension.
    """
    named = re.findall(r'"([^"]*)"|([^,\s"][^,"]*)', server.values.get(setting, ""))
    words = [(quoted or plain).strip() for quoted, plain in named]
    return tuple(
        word.removeprefix("$libdir/") if "/" in word else f"{_LIBRARIES[setting]}{word}"
        for word in words
    )


def parse_findings(missing: str, log: str, server: ServerSettings) -> tuple[Finding, ...]:
    """Parse the output of the settings check.

    missing: the libraries that the image lacks, one per line, and `= NAME` for a setting that made
        the start or the login fail.
    log: PostgreSQL's log output.
    """
    absent = {*missing.splitlines()}
    blamed = next(
        (
            n.removeprefix(_FAILED_SETTING_PREFIX)
            for n in absent
            if n.startswith(_FAILED_SETTING_PREFIX)
        ),
        "",
    )
    found = [
        Finding(
            setting,
            f"{setting}: the image has no library {name}; add its package to EXTRA_PACKAGES, "
            "then inv build",
        )
        for setting in _LIBRARIES
        for name in libraries(server, setting)
        if name in absent
    ]
    said = tuple(_parse_log(log, server, blamed))
    # Report a generic "file contains errors" only if no message names a setting.
    return (*found, *([each for each in said if each.setting] or said))


def _parse_log(log: str, server: ServerSettings, blamed: str) -> Iterator[Finding]:
    """Yield the errors in PostgreSQL's log, each joined with its DETAIL and HINT lines."""
    messages: list[tuple[str, str, str]] = []
    for match in filter(None, map(_MESSAGE.match, log.splitlines())):
        level, text = match["level"], match["text"]
        if level in _CONTINUATION_LEVELS and messages:
            state, first, before = messages[-1]
            messages[-1] = state, first, f"{before.rstrip('.')}. {text}"
        else:
            messages.append((match["state"] or "", level, text))
    for state, level, text in messages:
        words = (word.lower().strip(".") for word in _WORDS.findall(text))
        setting = next((word for word in words if word in server.values), "")
        if blamed and level in _FATAL and setting != blamed:
            setting, text = blamed, f"{blamed}: {text}"
        if state != "00000" and (setting or level in _FATAL):
            yield Finding(setting, re.sub(r' in file "[^"]*" line \d+', "", text).rstrip("."))


def without_settings(server: ServerSettings, names: set[str]) -> ServerSettings:
    """Return the server settings without the named ones."""
    kept = {name: value for name, value in server.values.items() if name not in names}
    lines = server.text.splitlines(keepends=True)
    text = "".join(line for line in lines if line.partition(" = ")[0] in kept)
    return replace(server, text=text, values=kept)


def format_findings(server: ServerSettings, found: list[Finding]) -> Iterator[str]:
    """Format the findings as `file:line: message`, in file order."""
    for each in sorted(found, key=lambda each: server.lines.get(each.setting, 0)):
        line = server.lines.get(each.setting)
        place = f"{server.name}:{line}" if line else server.name
        yield f"{place}: {each.text}"
