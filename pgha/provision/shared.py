"""Reads the cluster-wide keys and configuration from one node, to build another node."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.hosts.reach import Reach
from pgha.limits import DOCKER_S
from pgha.messages.advice import inv
from pgha.messages.errors import Failed
from pgha.messages.program_output import error_text
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.protocol.certificates.issuing import IssuedCertificate
from pgha.provision.files import (
    AUTHORIZED,
    KNOWN_HOSTS,
    OPERATOR_KEY_OPTIONS,
    POOL_KEY,
    POOL_PASSWD,
)
from pgha.provision.keys import ClusterSecrets, KeyPair
from pgha.settings.topology import Topology
from pgha.waiting import Deadline

NODE, AGENT_KEY, POSTGRESQL_CONF = map(str, (paths.NODE, paths.AGENT_KEY, paths.POSTGRESQL_CONF))
SETTINGS_CONF = str(paths.SETTINGS_CONF)
AUTHORITY, AUTHORITY_KEY = str(paths.AUTHORITY), str(paths.AUTHORITY_KEY)
_FILES = (*(AUTHORIZED, KNOWN_HOSTS, POOL_KEY, POOL_PASSWD), *(NODE, AGENT_KEY, POSTGRESQL_CONF))
# These files may be missing on nodes without TLS or from an older pgha version.
_BACKUP_FILES = tuple(
    str(f) for each in paths.REPOSITORIES.values() for f in (each.conf, each.known)
)
_ROTATION_FILES = tuple(map(str, (paths.ROTATION, paths.ACCEPTED_KEYS, paths.NEXT_AUTHORITY_KEY)))
_OPTIONAL_FILES = (SETTINGS_CONF, AUTHORITY, AUTHORITY_KEY, *_BACKUP_FILES, *_ROTATION_FILES)
_MAX_CONNECTIONS = re.compile(r"^max_connections *= *([0-9]+)$", re.MULTILINE)
_NOTHING = Secret("")


@dataclass(frozen=True)
class SharedConfig:
    """The keys and configuration that a new node copies from an existing one.

    cluster_secrets: the cluster's secrets; of the nodes' SSH keys, only the public parts.
    pool_passwd: Pgpool-II's password file.
    node: the contents of node.json.
    max_connections: PostgreSQL's max_connections.
    settings: the contents of settings.conf.
    backups: the repositories' configuration, and what the node knows of them, by path.
    rotation: the record of the last rotation, and the keys of an unfinished one, by path.
    """

    cluster_secrets: ClusterSecrets
    pool_passwd: Secret
    node: Mapping[str, object]
    max_connections: int
    settings: Secret
    backups: Mapping[str, str] = field(default_factory=dict, repr=False)
    rotation: Mapping[str, str] = field(default_factory=dict, repr=False)


def read_shared_config(reach: Reach, topology: Topology, name: str) -> SharedConfig:
    """Read the shared configuration from the running node `name`.

    The output is not passed to any observer. Raises Unreachable, or Failed if a file is not in the
    format that `init` writes.
    """
    command = Command(
        (*program("node_files.py"), "read", NODE, "", *_FILES, *_OPTIONAL_FILES), user="root"
    )
    words = docker.exec_in(topology.node(name).container, command)
    answer = reach.host(name).answer(words, Deadline(DOCKER_S))
    try:
        return parse_shared_config(json.loads(answer.stdout)["files"], topology)
    except ValueError as error:
        why = str(error) if answer.status == 0 else error_text(answer.stderr)
        raise Failed(
            f"Could not copy the cluster's configuration from {name} for the new node: {why}.",
            next=inv("doctor"),
        ) from error


def authority_from_files(files: Mapping[str, str]) -> IssuedCertificate | None:
    """Return the CA from a node's files, or None if the node has no certificates.

    The CA's key is empty if the user supplies the certificates.
    """
    if not files.get(AUTHORITY):
        return None
    return IssuedCertificate(files[AUTHORITY], Secret(files.get(AUTHORITY_KEY, "")))


def parse_shared_config(files: Mapping[str, str], topology: Topology) -> SharedConfig:
    """Parse the shared configuration from a node's files, keyed by path.

    Raises ValueError.
    """
    if missing := sorted({*_FILES} - {*files}):
        raise ValueError(f"{missing[0]} does not exist")
    nodes = dict[str, KeyPair]()
    for line in files[AUTHORIZED].splitlines():
        *options, kind, key, owner = line.split(" ")
        public = f"{kind} {key}"
        if " ".join(options) != OPERATOR_KEY_OPTIONS:
            nodes[owner] = KeyPair(_NOTHING, public)
    names = {n.address: n.name for n in topology.nodes}
    hosts = dict[str, KeyPair]()
    for line in files[KNOWN_HOSTS].splitlines():
        address, _, public = line.partition(" ")
        if address in names:
            hosts[names[address]] = KeyPair(_NOTHING, public)
    connections = _MAX_CONNECTIONS.search(files[POSTGRESQL_CONF])
    node = json.loads(files[NODE])
    lacking = sorted({*topology.names} - ({*nodes} & {*hosts}))
    if lacking:
        raise ValueError(f"the SSH keys for {' and '.join(lacking)} are missing")
    if connections is None or not isinstance(node, dict):
        raise ValueError("the files are not in the format that `init` writes")
    cluster_secrets = ClusterSecrets(
        stamp="",
        operator={},
        host=hosts,
        node=nodes,
        agents=Secret(files[AGENT_KEY]),
        pgpool=Secret(files[POOL_KEY]),
        superuser=_NOTHING,
        replication=_NOTHING,
        authority=authority_from_files(files),
    )
    passwords, settings = Secret(files[POOL_PASSWD]), Secret(files.get(SETTINGS_CONF, ""))
    backups, rotation = (
        {path: files[path] for path in group if path in files}
        for group in (_BACKUP_FILES, _ROTATION_FILES)
    )
    limit = int(connections[1])
    return SharedConfig(cluster_secrets, passwords, node, limit, settings, backups, rotation)
