"""Generates every file of a node, with its owner and mode, from the settings and keys.

The only I/O is reading the templates.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import PurePosixPath

from pgha.commands import pgpool
from pgha.commands.base import Secret
from pgha.commands.postgres import pgpass_line
from pgha.protocol import disk_space, paths
from pgha.protocol.certificates.issuing import IssuedCertificate
from pgha.protocol.paths import FORCED
from pgha.protocol.verbs import Prepare
from pgha.provision.allow import pgpool_rules, postgres_rules
from pgha.provision.backups import (
    backup_config,
    backup_values,
    sftp_login_key,
    with_backup_settings,
)
from pgha.provision.certificates import certificate_names
from pgha.provision.container import Provision
from pgha.provision.keys import ClusterSecrets
from pgha.provision.monitoring.monitor import OFF, monitor_file
from pgha.provision.node_keys import node_document
from pgha.provision.pooler import CA, pooler_files
from pgha.provision.server_limits import MAX_WAL_SENDERS, reserved_connections
from pgha.provision.sizing import Sizing, sizing
from pgha.provision.templating import render
from pgha.provision.trusted import gateway, non_tls_sources
from pgha.settings.as_text import public_variables, secret_names
from pgha.settings.repositories import repositories
from pgha.settings.topology import Kind, Node, Topology
from pgha.settings.variables import Settings, Tls

ETC = "/etc/pgpool2"
PGHA_DIR = f"{ETC}/pgha"
SSH = "/etc/ssh/pgha"
POSTGRES_HOME_SSH = "/var/lib/postgresql/.ssh"
OPERATOR_KEY = "/root/.ssh/id_ed25519"
AUTHORIZED, KNOWN_HOSTS = f"{POSTGRES_HOME_SSH}/authorized_keys", f"{POSTGRES_HOME_SSH}/known_hosts"
POOL_KEY, POOL_PASSWD = f"{ETC}/pgpoolkey", f"{ETC}/pool_passwd"
MEGABYTE = 1024 * 1024
APPLIED_COPIES = {str(file): str(copy) for file, copy in paths.AS_APPLIED.items()}
# The nodes of 0.1.0 lack these directories, and its image gives a missing one to root unless the
# call names an owner.
_LATER_DIRECTORIES = (str(paths.APPLIED), str(paths.POOLER))
# The authorized_keys options for an operator's key.
OPERATOR_KEY_OPTIONS = "restrict,pty"
# Another node's key may only request WAL. The shell splits the requested command into arguments,
# but never evaluates it.
_WAL_REQUEST_ONLY = r"[ \"$1 $2\" = \"pgha-node hand_out\" ] && exec \"$@\""
PEER_KEY_OPTIONS = f'restrict,command="set -f; set -- $SSH_ORIGINAL_COMMAND; {_WAL_REQUEST_ONLY}"'


@dataclass(frozen=True)
class Directory:
    """A directory in a node's volumes.

    mode: the permissions in `chmod` notation.
    """

    path: str
    owner: str
    mode: str


@dataclass(frozen=True)
class File:
    """A file in a node's volumes."""

    path: str
    content: Secret
    owner: str = "postgres"
    mode: str = "0600"


def prepare_node(
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    node: Node,
    memory_bytes: Mapping[str, int],
    stamp: str | None,
    *,
    forced: bool = False,
) -> Prepare:
    """Return the verb call that creates the node's directories and files.

    memory_bytes: each host's memory.
    stamp: existing contents are moved to `aside/<stamp>`; None moves nothing.
    forced: this is an `init -f`, which is recorded in the marker file of the running `init`.
    """
    size = node_sizing(provision, node, memory_bytes)
    mark = File(str(paths.INITIALISING), Secret(FORCED))
    made = (*node_files(provision, cluster_secrets, node, size), *((mark,) if forced else ()))
    if cluster_secrets.copy_mark:
        # Write the marker first, at the top level of the volume, whose entries the survey lists.
        made = (File(str(paths.CONFIG.parent / cluster_secrets.copy_mark), Secret("")), *made)
    return prepare_call(node_directories(provision, node), made, stamp)


def prepare_call(
    new_directories: Iterable[Directory], new_files: Iterable[File], stamp: str | None
) -> Prepare:
    """Return the verb call that writes files, and then their copies in `paths.AS_APPLIED`."""
    files = tuple(new_files)
    copies = (replace(f, path=APPLIED_COPIES[f.path]) for f in files if f.path in APPLIED_COPIES)
    files += tuple(copies)
    parents = {str(PurePosixPath(file.path).parent) for file in files}
    later = (Directory(path, "postgres", "0700") for path in _LATER_DIRECTORIES if path in parents)
    directories = dict.fromkeys((*new_directories, *later))
    contents = [{**vars(file), "content": file.content.reveal()} for file in files]
    return Prepare(stamp, [vars(each) for each in directories], contents)


def node_sizing(provision: Provision, node: Node, memory_bytes: Mapping[str, int]) -> Sizing:
    """Return a node's sizing for its host's memory, or for MEMORY_MB if that is set.

    memory_bytes: each host's memory.

    max_connections is the same on all nodes: the user's value, or that of the smallest data host. A
    standby with a lower value than its primary stops replaying WAL (PostgreSQL 17, "Hot Standby",
    "Administrator's Overview"), so a failover would stop the other node.
    """
    connections = provision.server.number("max_connections", 0)
    if not connections:
        each = (sizing_on_host(provision, n, memory_bytes) for n in provision.topology.data_nodes)
        connections = min(size.max_connections for size in each)
    return sizing_on_host(provision, node, memory_bytes, connections)


def sizing_on_host(
    provision: Provision,
    node: Node,
    memory_bytes: Mapping[str, int],
    max_connections: int | None = None,
) -> Sizing:
    """Return a node's sizing, sharing its host's memory with the other data nodes there.

    memory_bytes: each host's memory; only the node's host is needed.
    max_connections: a fixed value, or None to derive it from the memory.
    """
    settings, topology = provision.settings, provision.topology
    beside = [n for n in topology.data_nodes if n.host == node.host]
    memory = settings.memory_mb * MEGABYTE or memory_bytes[node.host]
    fit = partial(
        sizing,
        memory,
        max(1, len(beside)),
        clients=settings.pgpool_clients,
        shm_mb=settings.shm_size_mb or memory // 2 // MEGABYTE,
        reserved=reserved_connections(provision.server),
    )
    poolers = sum(bool(n.pooler) for n in topology.nodes)
    if topology.has_one_node and not max_connections:
        # Size for three nodes, so that `grow` does not have to restart PostgreSQL.
        max_connections = fit(3, poolers=2 * poolers).max_connections
    return fit(len(topology.nodes), max_connections, poolers=poolers)


def node_directories(provision: Provision, node: Node) -> tuple[Directory, ...]:
    """Return a node's directories, with the modes that PostgreSQL, Pgpool-II and sshd require."""
    made = [
        Directory(ETC, "postgres", "0700"),
        Directory(PGHA_DIR, "postgres", "0700"),
        Directory(SSH, "root", "0755"),
        Directory("/root/.ssh", "root", "0700"),
        Directory(POSTGRES_HOME_SSH, "postgres", "0700"),
        Directory(provision.settings.cluster_archive, "postgres", "0700"),
    ]
    if node.pooler:
        made.append(Directory(str(paths.POOLER), "postgres", "0700"))
    if node.kind is Kind.DATA:
        made.append(Directory("/var/lib/pgha/volume", "postgres", "0700"))
    return tuple(made)


def node_files(
    provision: Provision, cluster_secrets: ClusterSecrets, node: Node, size: Sizing
) -> tuple[File, ...]:
    """Return every file that `init` writes on a node."""
    # A node that joins a cluster without certificates gets none, regardless of the TLS setting.
    tls = provision.settings.tls if cluster_secrets.authority else Tls.OFF
    return (
        *_agent_files(provision, cluster_secrets, node, tls),
        *_postgres_files(provision, node, size, tls),
        *_pgpool_files(provision, cluster_secrets, size, tls),
        *(File(p, Secret(text)) for p, text in pooler_files(provision, node, size, tls).items()),
        *pooler_ca_file(
            node, cluster_secrets.authority.certificate if cluster_secrets.authority else ""
        ),
        *certificate_files(cluster_secrets.authority, cluster_secrets.certificates, node.name),
        *ssh_files(provision, cluster_secrets, node),
    )


def certificate_files(
    authority: IssuedCertificate | None, certificates: Mapping[str, IssuedCertificate], name: str
) -> Iterator[File]:
    """Yield a node's certificate, and the CA files with which the node renews it."""
    if authority is not None and name in certificates:
        own = certificates[name]
        yield File(str(paths.AUTHORITY), Secret(authority.certificate))
        # The key is empty if an external CA signs the certificates.
        yield File(str(paths.AUTHORITY_KEY), authority.key)
        # The certificate and its key share one file, so a reader never sees a mismatched pair.
        yield File(str(paths.CERTIFICATE), Secret(own.certificate + own.key.reveal()))


def pooler_ca_file(node: Node, certificate: str) -> Iterator[File]:
    """Yield a copy of the CA certificate in the only directory that PgBouncer mounts."""
    if node.pooler and certificate:
        yield File(CA, Secret(certificate))


def tls_values(topology: Topology, node: Node, tls: Tls) -> dict[str, object]:
    """Return the TLS entries of node.json."""
    if tls is Tls.OFF:
        return {}
    values = {"tls": tls.value, "certificate_names": certificate_names(topology, node)}
    return {**values, **({"inside": non_tls_sources(topology)} if node.outside else {})}


def _agent_files(
    provision: Provision, cluster_secrets: ClusterSecrets, node: Node, tls: Tls
) -> Iterator[File]:
    settings, topology = provision.settings, provision.topology
    derived = {
        "cluster": topology.cluster,
        "node": node.name,
        "kind": node.kind.value,
        "nodes": [
            {"name": n.name, "kind": n.kind.value, "address": n.address, "slot": n.slot}
            for n in topology.nodes
        ],
        "quorum_commit": topology.quorum_commit,
        "archive_max_bytes": settings.archive_max_mb * MEGABYTE,
        "wal_keep_max_bytes": (settings.wal_keep_max_mb or disk_space.BASE_MB) * MEGABYTE,
        "wal_fits_disk": not settings.wal_keep_max_mb,
        "image": provision.image,
        "settings": provision.fingerprint,
        **backup_values(settings),
        **({"restore_checks": provision.restore_checks} if provision.restore_checks else {}),
        **tls_values(topology, node, tls),
        **({"peer_tls": True} if tls is not Tls.OFF and provision.peer_tls else {}),
        "frontend_subnet": topology.frontend_subnet,
        **({"pooler_port": settings.pooler_port} if node.pooler else {}),
        **({"prefer": ",".join(topology.prefer)} if topology.prefer else {}),
        **({"never_primary": ",".join(topology.never_primary)} if topology.never_primary else {}),
    }
    document = node_document(settings, derived)
    yield File(f"{PGHA_DIR}/node.json", Secret(json.dumps(document, indent=2) + "\n"))
    yield File(f"{PGHA_DIR}/agent.key", cluster_secrets.agents)
    if (monitoring := monitor_file(provision)).reveal() != OFF:
        yield File(str(paths.MONITOR), monitoring)
    yield variables_file(settings)
    for number, own in repositories(settings).items():
        files = paths.REPOSITORIES[number]
        yield File(str(files.conf), backup_config(own, files))
        if key := sftp_login_key(own):
            yield File(str(files.login), key.private)


def variables_file(settings: Settings) -> File:
    """Return the node's copy of the env file's variables. Of secrets it has only the names."""
    document = {"variables": public_variables(settings), "secrets": secret_names(settings)}
    return File(str(paths.VARIABLES), Secret(json.dumps(document, indent=2) + "\n"))


def _postgres_files(provision: Provision, node: Node, size: Sizing, tls: Tls) -> Iterator[File]:
    settings, topology = provision.settings, provision.topology
    kept_mb = settings.wal_keep_max_mb or disk_space.BASE_MB
    config = render(
        "postgresql.conf.j2",
        cluster=topology.cluster,
        pgport=settings.pgport,
        archive=settings.cluster_archive,
        version=settings.postgres_version,
        max_connections=size.max_connections,
        shared_buffers_mb=size.shared_buffers_mb,
        effective_cache_size_mb=size.effective_cache_size_mb,
        maintenance_work_mem_mb=size.maintenance_work_mem_mb,
        work_mem_mb=size.work_mem_mb,
        max_wal_senders=MAX_WAL_SENDERS,
        wal_keep_mb=min(disk_space.FOLLOWERS_MB, kept_mb),
        max_slot_wal_keep_mb=kept_mb,
        archive_waiting=kept_mb // disk_space.SEGMENT_MB,
        max_wal_size_mb=size.max_wal_mb,
        superuser_reserved=size.superuser_reserved,
        read_balance=settings.read_balance,
        temp_files_conf=paths.TEMP_FILES_CONF if settings.temp_file_limit_percent else "",
        certificate="" if tls is Tls.OFF else str(paths.CERTIFICATE),
    )
    host = "hostssl" if tls is Tls.REQUIRED else "host"
    # With published ports, traffic on the backend network can come from others than the nodes.
    nodes = [n.address for n in topology.nodes] if settings.publish else []
    hba = render(
        "pg_hba.conf.j2",
        replication_user=settings.replication_user,
        backend_subnet=topology.backend_subnet,
        host=host,
        nodes=nodes,
    )
    clients = render(
        "clients_hba.conf.j2",
        postgres_user=settings.postgres_user,
        backend_subnet=topology.backend_subnet,
        frontend_subnet=topology.frontend_subnet,
        host=host,
        nodes=nodes,
        gateway=gateway(topology.frontend_subnet),
        allow=postgres_rules(provision, node, host),
    )
    ident = render("pg_ident.conf.j2")
    config = with_backup_settings(config) if settings.backup_repo else config
    yield File(f"{PGHA_DIR}/postgresql.conf", Secret(config))
    # Write this file even if it is empty, so that it always matches the user's settings.
    yield File(str(paths.SETTINGS_CONF), Secret(provision.server.text))
    yield File(f"{PGHA_DIR}/pg_hba.conf", Secret(hba))
    yield File(f"{PGHA_DIR}/clients_hba.conf", Secret(clients))
    # The gate starts closed: no client is admitted until a majority has the first commit.
    yield File(f"{PGHA_DIR}/gate_hba.conf", Secret(""))
    yield File(f"{PGHA_DIR}/pg_ident.conf", Secret(ident))
    yield _pgpass_file(settings)


def _pgpool_files(
    provision: Provision, cluster_secrets: ClusterSecrets, size: Sizing, tls: Tls
) -> Iterator[File]:
    settings, topology = provision.settings, provision.topology
    config = pgpool.PgpoolConfig(
        nodes=tuple(
            pgpool.PgpoolNode(index, n.name, n.address)
            for index, n in enumerate(topology.data_nodes)
        ),
        port=settings.pgpool_port,
        backend_port=settings.pgport,
        replication_user=settings.replication_user,
        pcp_user=settings.pcp_user,
        num_init_children=size.num_init_children,
        max_pool=size.max_pool,
        read_balance=settings.read_balance,
        certificate="" if tls is Tls.OFF else str(paths.CERTIFICATE),
        authority=str(paths.AUTHORITY) if tls is not Tls.OFF and provision.peer_tls else "",
        requires_tls=tls is Tls.REQUIRED,
        hosts=non_tls_sources(topology) if settings.publish else ("all",),
    )
    yield File(f"{ETC}/pgpool.conf", Secret(render("pgpool.conf.j2", config=config)))
    rules = render("pool_hba.conf.j2", config=config, allow=pgpool_rules(provision, config.host))
    yield File(f"{ETC}/pool_hba.conf", Secret(rules))
    yield from _pcp_files(settings)
    yield File(POOL_KEY, cluster_secrets.pgpool)
    # `door_users_set` adds the roles on the node, where Pgpool-II's own tool encrypts them.
    yield File(POOL_PASSWD, cluster_secrets.pool_passwd)


def password_files(settings: Settings) -> tuple[File, ...]:
    """Return the node's one-line files that contain the cluster's own passwords."""
    return (_pgpass_file(settings), *_pcp_files(settings))


def _pgpass_file(settings: Settings) -> File:
    user, password = settings.replication_user, settings.replication_password.reveal()
    return File(f"{PGHA_DIR}/pgpass", Secret(pgpass_line("*", "*", "*", user, password)))


def _pcp_files(settings: Settings) -> Iterator[File]:
    user, password = settings.pcp_user, settings.pcp_password
    yield File(f"{ETC}/pcp.conf", pgpool.pcp_conf(user, password))
    yield File(f"{ETC}/pcppass", pgpool.pcppass(user, password))


def ssh_files(provision: Provision, cluster_secrets: ClusterSecrets, node: Node) -> Iterator[File]:
    """Yield a node's SSH configuration, keys, authorized_keys and known_hosts."""
    nodes = provision.topology.nodes
    host, mine = cluster_secrets.host[node.name], cluster_secrets.node[node.name]
    entry = cluster_secrets.operator[node.name]
    yield File(f"{SSH}/sshd_config", Secret(render("sshd_config.j2")), "root", "0644")
    yield File(f"{SSH}/ssh_host_ed25519_key", host.private, "root")
    yield File(f"{SSH}/ssh_host_ed25519_key.pub", Secret(f"{host.public}\n"), "root", "0644")
    operator = f"{OPERATOR_KEY_OPTIONS} {entry.public} operator\n"
    yield File(OPERATOR_KEY, entry.private, "root")
    yield File("/root/.ssh/authorized_keys", Secret(operator), "root")
    peers = "".join(f"{authorized_keys_line(cluster_secrets, n)}\n" for n in nodes)
    yield File(AUTHORIZED, Secret(operator + peers))
    yield File(f"{POSTGRES_HOME_SSH}/id_ed25519", mine.private)
    known = "".join(f"{known_hosts_line(cluster_secrets, n)}\n" for n in nodes)
    yield File(KNOWN_HOSTS, Secret(known), mode="0644")


def authorized_keys_line(cluster_secrets: ClusterSecrets, node: Node) -> str:
    """Return the authorized_keys line with which other nodes admit this node."""
    return f"{PEER_KEY_OPTIONS} {cluster_secrets.node[node.name].public} {node.name}"


def known_hosts_line(cluster_secrets: ClusterSecrets, node: Node) -> str:
    """Return the known_hosts line with which other nodes verify this node."""
    return f"{node.address} {cluster_secrets.host[node.name].public}"
