"""Reads a node's current container options, files and PostgreSQL settings."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from pgha.commands import docker, session
from pgha.commands.base import Command
from pgha.commands.docker_json import (
    JsonMapping,
    as_object,
    get_int,
    get_list,
    get_object,
    get_objects,
    get_required_text,
    get_text_map,
    parse_json_lines,
)
from pgha.commands.docker_json import get_text as text
from pgha.hosts.engine import fetch_engine_info, find_image
from pgha.hosts.host import Host, Result
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed
from pgha.messages.program_output import error_text
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.provision.backups import backup_directories
from pgha.provision.container import Provision
from pgha.provision.files import APPLIED_COPIES
from pgha.settings.topology import Kind, Node
from pgha.waiting import Deadline, run_all_or_raise

MEGABYTE = 1024 * 1024
_LOG_TAIL_LINES = 10


@dataclass(frozen=True)
class ActualPooler:
    """The current state of a node's PgBouncer container.

    runs: whether the container is running.
    image: the ID of its image.
    made: the container options that come from the settings.
    """

    runs: bool
    image: str
    made: Mapping[str, str]


@dataclass(frozen=True)
class ActualNode:
    """The current state of a node's container, files and PostgreSQL settings.

    runs: whether the container is running.
    made: the container options that come from the settings, keyed by variable name; empty if there
        is no container.
    mounts: the host directory of each mount point in the container.
    image: the ID of the container's image.
    newest: the ID that the configured image name now refers to on the host.
    before: whether the previous container still exists after a replacement.
    memory_bytes: the host's memory.
    files: the contents of the requested files, keyed by path.
    contexts: each setting's `pg_settings.context` (`sighup`, `postmaster`, …); empty if PostgreSQL
        did not respond.
    waiting: the settings whose new value needs a restart.
    verifiers: each role's stored password verifier.
    pooler: the node's PgBouncer container, or None.
    in_effect: the current values of the integer settings in `waiting`.
    """

    name: str
    runs: bool
    made: Mapping[str, str]
    mounts: Mapping[str, str]
    image: str
    newest: str
    before: bool
    memory_bytes: int
    files: Mapping[str, str] = field(default_factory=dict, repr=False)
    contexts: Mapping[str, str] = field(default_factory=dict, repr=False)
    waiting: frozenset[str] = frozenset()
    verifiers: Mapping[str, str] = field(default_factory=dict, repr=False)
    pooler: ActualPooler | None = None
    in_effect: Mapping[str, str] = field(default_factory=dict, repr=False)

    def applied(self, path: str) -> str:
        """Return what pgha last wrote to a file. Only that may be used to infer a variable.

        A node that an earlier release has set up has no copy yet, so the file itself is returned.
        """
        return self.files.get(APPLIED_COPIES.get(path, path), self.files.get(path, ""))


def read_actual(
    reach: Reach, provision: Provision, wanted: tuple[str, ...]
) -> dict[str, ActualNode]:
    """Read the current state of every node in parallel, without changing anything.

    wanted: the paths of the files to read.

    Raises a PghaError if any node cannot be read, because its state must not be guessed.
    """
    nodes = provision.topology.nodes
    jobs = {n.name: (lambda n=n: read_node(reach, provision, n, wanted)) for n in nodes}
    return run_all_or_raise(jobs, timeout_s=2 * DOCKER_S)


def previous_container_name(container: str) -> str:
    """Return the name that a container has while its replacement is being verified."""
    return f"{container}-before"


def container_log_tail(host: Host, node: Node) -> tuple[str, ...]:
    """Return the last lines of a node's container log, to explain a failure."""
    said = host.run(docker.logs(node.container, _LOG_TAIL_LINES), timeout_s=DOCKER_S, check=False)
    return tuple((said.stdout + said.stderr).splitlines())


def read_node(
    reach: Reach, provision: Provision, node: Node, wanted: tuple[str, ...]
) -> ActualNode:
    """Read the current state of one node.

    Raises a PghaError if it cannot be read.
    """
    host = reach.host(node.name)
    names = (node.container, previous_container_name(node.container), f"{node.container}-pooler")
    answer = host.run(docker.inspect(*names), timeout_s=DOCKER_S, check=False)
    found = {
        get_required_text(d, "Name").removeprefix("/"): d for d in parse_json_lines(answer.stdout)
    }
    own = found.get(node.container, {})
    newest = find_image(host, provision.image)
    runs = text(get_object(own, "State"), "Status") == "running"
    mounts = {text(m, "Destination"): text(m, "Source") for m in get_objects(own, "Mounts")}
    volumes = (
        mount for mount in provision.mounts(node) if mount.target not in paths.REPOSITORY_MOUNTS
    )
    moved = not runs and any(mounts.get(m.target, m.source) != m.source for m in volumes)
    document = _read_files_and_settings(
        host, provision, node, wanted, runs=runs, exists=bool(own) and not moved
    )
    settings = list(_document_rows(document, "settings"))
    return ActualNode(
        name=node.name,
        runs=runs,
        made=actual_container_options(own, provision.topology.frontend_network) if own else {},
        mounts=mounts,
        image=text(own, "Image"),
        newest=newest.id if newest else "",
        before=names[1] in found,
        memory_bytes=fetch_engine_info(host, timeout_s=DOCKER_S).memory_bytes,
        files={path: str(content) for path, content in get_object(document, "files").items()},
        contexts={name: context for name, context, _ in settings},
        waiting=frozenset(name for name, _, waits in settings if waits == "t"),
        in_effect={row[0]: row[1] for row in _document_rows(document, "in_effect")},
        pooler=_parse_pooler(found[names[2]], provision.topology.frontend_network)
        if names[2] in found
        else None,
        verifiers={role: verifier for role, verifier, *_ in _document_rows(document, "roles")},
    )


def with_files_of_root(
    reach: Reach, node: Node, found: ActualNode, wanted: tuple[str, ...]
) -> ActualNode:
    """Add files that only root can read to the state of a running node. Raises a PghaError."""
    words = (*program("node_files.py"), "read", str(paths.NODE), "", *wanted)
    command = docker.exec_in(node.container, Command(words, user="root"))
    document = _parse_answer(node, reach.host(node.name).answer(command, Deadline(DOCKER_S)))
    more = {
        path: str(text) for path, text in get_object(document, "files").items() if path in wanted
    }
    return replace(found, files={**found.files, **more})


def _read_files_and_settings(
    host: Host,
    provision: Provision,
    node: Node,
    wanted: tuple[str, ...],
    *,
    runs: bool,
    exists: bool,
) -> JsonMapping:
    """Read a node's files and PostgreSQL settings by running node_files.py on it.

    The output contains passwords, so it is not passed to any observer.

    exists: a container uses the node's directories, so they must be readable. Otherwise they may
        not have been created yet.
    """
    asks = "yes" if runs and node.kind is Kind.DATA else ""
    words = (*program("node_files.py"), "read", str(paths.NODE), asks, *wanted)
    command = (
        docker.exec_in(node.container, Command(session.privileged(*words), user="postgres"))
        if runs
        else provision.helper(node, words, reads=True)
    )
    answer = host.answer(command, Deadline(DOCKER_S))
    if answer.status and not exists:
        return {}
    return _parse_answer(node, answer)


def _parse_answer(node: Node, answer: Result) -> JsonMapping:
    try:
        return as_object(json.loads(answer.stdout))
    except ValueError as error:
        why = error_text(answer.stderr)
        raise Failed(
            f"Cannot read {node.name}'s config files: {why}", next=inv("doctor")
        ) from error


def _document_rows(document: JsonMapping, key: str) -> Iterator[tuple[str, ...]]:
    for row in get_list(document, key):
        assert isinstance(row, list)
        yield tuple(map(str, row))


def actual_container_options(document: JsonMapping, frontend: str) -> dict[str, str]:
    """Extract the container options that come from the settings from `docker inspect` output."""
    host, config = get_object(document, "HostConfig"), get_object(document, "Config")
    log = get_object(host, "LogConfig", "Config")
    aliases = get_list(get_object(document, "NetworkSettings", "Networks", frontend), "Aliases")
    # Docker adds these aliases automatically.
    known = {text(document, "Id")[:12], text(config, "Hostname"), text(document, "Name")[1:]}
    mounts = {text(m, "Destination"): text(m, "Source") for m in get_objects(document, "Mounts")}
    shm_bytes = 0 if "/dev/shm" in get_text_map(host, "Tmpfs") else get_int(host, "ShmSize")
    return {
        "SHM_SIZE_MB": str(shm_bytes // MEGABYTE),
        "STOP_TIMEOUT": str(get_int(config, "StopTimeout")),
        "LOG_MAX_MB": _log_mb(text(log, "max-size")),
        "PGPOOL_ALIAS": " ".join(sorted({*map(str, aliases)} - known)),
        **_repository_options(mounts),
        "PUBLISH": published_ports(document),
        "rights": " ".join(sorted(str(a).removeprefix("CAP_") for a in get_list(host, "CapAdd"))),
        "kernel settings": " ".join(
            f"{k}={v}" for k, v in sorted(get_text_map(host, "Sysctls").items())
        ),
    }


def _repository_options(mounts: Mapping[str, str]) -> dict[str, str]:
    first, second = (mounts.get(each, "") for each in paths.REPOSITORY_MOUNTS)
    return {"BACKUP_REPO": first, "BACKUP_2_REPO": second}


def _parse_pooler(document: JsonMapping, frontend: str) -> ActualPooler:
    made = actual_container_options(document, frontend)
    return ActualPooler(
        runs=text(get_object(document, "State"), "Status") == "running",
        image=text(document, "Image"),
        made={
            "port": " ".join(map(str, get_list(get_object(document, "Config"), "Cmd"))),
            "name": made["PGPOOL_ALIAS"],
            **{name: made[name] for name in ("PUBLISH", "LOG_MAX_MB", "kernel settings")},
        },
    )


def desired_pooler_options(provision: Provision, node: Node) -> dict[str, str]:
    """Return the options that the settings require for a node's PgBouncer container."""
    spec = provision.pooler(node)
    return {
        "port": str(provision.settings.pooler_port),
        "name": provision.topology.pooler_alias,
        "PUBLISH": " ".join(sorted(f"{ip}:{outer}" for ip, outer, _ in spec.published)),
        "LOG_MAX_MB": str(spec.log_max_mb),
        "kernel settings": " ".join(f"{k}={v}" for k, v in sorted(spec.sysctls.items())),
    }


def published_ports(document: JsonMapping) -> str:
    """Return a container's published addresses, such as `192.168.56.11:5432`, except for SSH."""
    bindings = get_object(document, "HostConfig", "PortBindings")
    found = [b for port in bindings if port != "22/tcp" for b in get_objects(bindings, port)]
    return " ".join(sorted(f"{text(b, 'HostIp')}:{text(b, 'HostPort')}" for b in found))


def _log_mb(size: str) -> str:
    """Convert Docker's `max-size` for one log file to the total of four files, in MB."""
    return str(int(size[:-1]) * 4 // 1024) if size[:-1].isdigit() and size[-1] == "k" else size


def desired_container_options(provision: Provision, node: Node) -> dict[str, str]:
    """Return the options that the settings require for a node's container."""
    spec = provision.spec(node)
    return {
        "SHM_SIZE_MB": str(spec.shm_size_mb),
        "STOP_TIMEOUT": str(spec.stop_timeout_s),
        "LOG_MAX_MB": str(spec.log_max_mb),
        "PGPOOL_ALIAS": provision.topology.alias,
        **_repository_options(backup_directories(provision.settings)),
        "PUBLISH": " ".join(sorted(provision.published_endpoints(node))),
        "rights": " ".join(sorted(docker.CAPABILITIES)),
        "kernel settings": " ".join(f"{k}={v}" for k, v in sorted(spec.sysctls.items())),
    }
