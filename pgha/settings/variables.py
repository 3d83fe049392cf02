"""Declares every env file variable as a field of `Settings`.

A declaration has all that pgha knows about a variable; `fields.variable` lists what that is.
A field's name is the variable's name in lowercase. The names and defaults of the first groups must
stay compatible with existing env files.
"""

# `variable` and similar helpers create dataclass fields, which the linter cannot detect.
# ruff: noqa: RUF009

from __future__ import annotations

import re
from dataclasses import dataclass, fields
from enum import Enum
from ipaddress import IPv4Address, IPv4Network

from pgha.commands.base import Secret
from pgha.protocol.releases import FIRST, V0_1, V0_2, V0_4, V0_5, Release
from pgha.settings import backups, kinds
from pgha.settings.allow import ALLOW, Allowed
from pgha.settings.consequences import (
    AFTER_BUILD,
    BEFORE_EXPIRY,
    CONNECTIONS_FAIL,
    CONTENTS_STAY_BEHIND,
    FEWER_BACKUPS_STAY,
    OLD_ADDRESS_ENDS,
    OLD_ADDRESS_ENDS_WITH_A_STOP,
    OLD_LOGIN_FAILS,
    QUORUM_LOSSES,
    RECEIVER_IS_DROPPED,
    REPOSITORY_LOSS,
    RESTORES_LACK_PACKAGES,
    WHILE_STOPPED,
    Cost,
    Tradeoff,
    When,
    repository_tradeoff,
    when_off,
)
from pgha.settings.destination import DESTINATIONS, HOSTS, Destination
from pgha.settings.extensions import EXTENSIONS
from pgha.settings.fields import (
    EXTRA_STANDBYS,
    Counted,
    NodeKey,
    Written,
    extra_standby_ip,
    extra_standby_node,
    extra_standby_volume,
    of_second_repository,
    ssh,
    variable,
    volume,
)
from pgha.settings.kinds import Kind
from pgha.settings.locales import LOCALES, Locale
from pgha.settings.monitoring import MAYBE_URL, MAYBE_URLS

# The default of DOCKER_HUB_IMAGE_NAME. The name is not registered on Docker Hub.
UNOWNED_IMAGE = "pgha/postgres-cluster"
# With this ELECTION_TIMEOUT, a primary survives a stall of 3 s, and is replaced within 6 s.
RECOMMENDED_ELECTION_TIMEOUT = 4


class Mode(Enum):
    """Where the nodes run: all on the local Docker engine (SINGLE), or one per host (HA)."""

    SINGLE = "single"
    HA = "ha"


class SynchronousMode(Enum):
    """Whether a commit waits for a majority of the nodes; AUTO: only with three or more."""

    AUTO = "auto"
    ON = "on"
    OFF = "off"


class Tls(Enum):
    """Whether client connections are encrypted: never, optionally or always."""

    OFF = "off"
    ON = "on"
    REQUIRED = "required"


class ImageDistribution(Enum):
    """How a built image is copied to the other hosts."""

    REGISTRY = "registry"
    SSH = "ssh"


class LocaleProvider(Enum):
    """The library that provides collations; see PostgreSQL 17, "Locale Support"."""

    BUILTIN = "builtin"
    LIBC = "libc"
    ICU = "icu"


@dataclass(frozen=True, kw_only=True)
class Settings:
    """A cluster's validated settings, with one field for each env file variable.

    Each field is the lowercase name of a variable that docs/reference/variables.md describes.
    """

    mode: Mode = variable(
        kinds.choice(Mode),
        "single",
        "single: all nodes run on the local Docker engine. ha: each node runs on its own host; "
        "pgha looks up the node's name in docker-machine or in the SSH configuration.",
        opens="The cluster and its nodes",
        counted=Counted.ALWAYS,
    )
    compose_project_name: str = variable(
        kinds.PREFIX,
        "postgres-cluster",
        "The cluster's name. It prefixes container and network names, so several clusters can"
        " share hosts. With MODE=ha: at most 54 characters, without '.'.",
        counted=Counted.ALWAYS,
    )
    master_node: str = variable(
        kinds.HOST_NAME,
        "node-0",
        "The name of the initial primary, and the target of `failback`. With MODE=ha, use the "
        "name of its host.",
        counted=Counted.NEVER,
    )
    standby_node: str = variable(
        kinds.MAYBE_HOST_NAME,
        "node-1",
        "The name of the initial standby. With MODE=ha, use the name of its host. Empty: no "
        "standby, and so no failover. For more standbys see STANDBY_2_NODE.",
        counted=Counted.ALWAYS,
    )
    witness_node: str = variable(
        kinds.MAYBE_HOST_NAME,
        "",
        "The witness: a voting node that stores recent WAL but no database. With BACKUP_REHEARSE, "
        "it needs disk space for twice the database's size. Empty: no witness.",
        counted=Counted.ALWAYS,
    )
    master_ssh: Destination = ssh(
        "The SSH destination of MASTER_NODE's host; other options come from the SSH configuration."
        " Empty: the node's name. Ignored if MODE is single."
    )
    standby_ssh: Destination = ssh("The SSH destination of STANDBY_NODE; see MASTER_SSH.")
    witness_ssh: Destination = ssh("The SSH destination of WITNESS_NODE; see MASTER_SSH.")
    leaving_ssh: tuple[tuple[str, Destination], ...] = variable(
        DESTINATIONS,
        "",
        "SSH destinations of nodes that you removed from the env file, so that `apply` can stop "
        "them. Needed only if `ssh NODE` does not work.",
        local=True,
    )

    postgres_user: str = variable(
        kinds.ROLE,
        "postgres",
        "PostgreSQL's superuser.",
        opens="Users and passwords",
        counted=Counted.ALWAYS,
        key=NodeKey("postgres_user", cost=None, written=Written.ALWAYS),
    )
    postgres_password: Secret = variable(
        kinds.PASSWORD,
        "secret",
        "POSTGRES_USER's password, 79 bytes at most.",
        tradeoff=OLD_LOGIN_FAILS,
    )
    replication_user: str = variable(
        kinds.ROLE,
        "replication",
        "The role with which nodes replicate from one another.",
        counted=Counted.ALWAYS,
        key=NodeKey("replication_user", cost=None, written=Written.ALWAYS),
    )
    replication_password: Secret = variable(
        kinds.PASSWORD,
        "secret",
        "REPLICATION_USER's password, 79 bytes at most.",
        tradeoff=OLD_LOGIN_FAILS,
    )
    pcp_user: str = variable(
        kinds.USER,
        "postgres",
        "The user of Pgpool-II's control commands (pcp_*).",
        counted=Counted.ALWAYS,
        key=NodeKey("pcp_user", written=Written.ALWAYS),
        tradeoff=OLD_LOGIN_FAILS,
    )
    pcp_password: Secret = variable(
        kinds.PASSWORD, "secret", "PCP_USER's password.", tradeoff=OLD_LOGIN_FAILS
    )
    secrets_command: str = variable(
        kinds.MAYBE_COMMAND,
        "",
        "A shell command that prints NAME=value lines, such as `sops -d secrets.env`. Its output "
        "overrides the env file, so you can keep passwords out of that file. pgha stops if it "
        "fails.",
        masked=True,  # The command may contain a secret manager's token.
        local=True,
    )

    pgport: int = variable(
        kinds.SERVICE_PORT,
        "5433",
        "PostgreSQL's port in each node's container, for direct connections.",
        opens="Ports and networks",
        counted=Counted.ALWAYS,
        key=NodeKey("pgport", Cost.STOP, Written.ALWAYS),
        tradeoff=OLD_ADDRESS_ENDS_WITH_A_STOP,
    )
    pgpool_port: int = variable(
        kinds.SERVICE_PORT,
        "5432",
        "Pgpool-II's port in each node's container.",
        counted=Counted.ALWAYS,
        key=NodeKey("pgpool_port", Cost.RESTART, Written.ALWAYS),
        tradeoff=OLD_ADDRESS_ENDS,
    )
    pooler_port: int = variable(
        kinds.POOLER_PORT,
        "0",
        "The port of PgBouncer, which runs next to each data node. Its DNS name is the value of "
        "PGPOOL_ALIAS plus `-pooler`. 0: disabled.",
        key=NodeKey("pooler_port", written=Written.DERIVED, absent=0),
        tradeoff=OLD_ADDRESS_ENDS,
        since=V0_1,
    )
    pooler_server_lifetime: int = variable(
        kinds.integer(1, 86_400, "a number of seconds"),
        "10",
        "How long PgBouncer reuses a server connection, in seconds. Session state that a client "
        "leaves there, such as a SET, can reach other clients for up to twice as long.",
    )
    pgpool_alias: str = variable(
        kinds.HOST_NAME,
        "db",
        "The DNS name that applications use on the frontend network. All nodes share it.",
        counted=Counted.ALWAYS,
        tradeoff=OLD_ADDRESS_ENDS,
    )
    local_proxy: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: each host has a proxy that leads to the primary. It is PGPOOL_ALIAS on the host's own "
        "Docker network, COMPOSE_PROJECT_NAME plus `-apps`.",
        counted=Counted.NEVER,
        tradeoff=when_off("Applications can no longer connect through their host's proxy."),
        since=V0_5,
    )
    local_proxy_network: str = variable(
        kinds.pattern(r"([A-Za-z0-9][A-Za-z0-9_.-]*)?", "a Docker network, or an empty value"),
        "",
        "An existing Docker network, such as kamal or coolify, which the proxy joins on each host "
        "that has it.",
        counted=Counted.NEVER,
        tradeoff=OLD_ADDRESS_ENDS,
    )
    local_proxy_port: int = variable(
        kinds.integer(1, 65532, "a port", or_zero=True),
        "0",
        "Publishes the proxy on each host's 127.0.0.1: the primary at this port, such as 7432, and "
        "reads and the pooler at the next two. 0: not published.",
        counted=Counted.NEVER,
        tradeoff=OLD_ADDRESS_ENDS,
    )
    app_hosts: tuple[Destination, ...] = variable(
        HOSTS,
        "",
        "Application servers, which get a proxy too. pgha reaches them over SSH.",
        counted=Counted.NEVER,
        tradeoff=CONNECTIONS_FAIL,
    )
    app_gateway_port: int = variable(
        kinds.PORT,
        "7439",
        "The port at which the data nodes' hosts admit the proxies of APP_HOSTS, on the address "
        "that Swarm uses.",
        counted=Counted.NEVER,
    )
    postgres_backend_subnet: IPv4Network = variable(
        kinds.SUBNET,
        "10.0.0.0/24",
        "The subnet of the network between the nodes. If you ran `docker swarm init` yourself, "
        "avoid 10.0.0.0/24, which Swarm uses by default.",
        counted=Counted.ALWAYS,
    )
    postgres_frontend_subnet: IPv4Network = variable(
        kinds.SUBNET,
        "10.0.1.0/24",
        "The network that applications join.",
        counted=Counted.ALWAYS,
        tradeoff=OLD_ADDRESS_ENDS_WITH_A_STOP,
    )
    master_ip: IPv4Address = variable(
        kinds.ADDRESS,
        "10.0.0.11",
        "MASTER_NODE's address on the backend network. By default, node addresses are chosen from "
        "POSTGRES_BACKEND_SUBNET.",
        counted=Counted.ALWAYS,
    )
    standby_ip: IPv4Address = variable(
        kinds.ADDRESS,
        "10.0.0.12",
        "STANDBY_NODE's address on the backend network.",
        counted=Counted.ALWAYS,
    )
    witness_ip: IPv4Address = variable(
        kinds.ADDRESS,
        "10.0.0.13",
        "WITNESS_NODE's address on the backend network.",
        counted=Counted.ALWAYS,
    )

    tls: Tls = variable(
        kinds.choice(Tls),
        "on",
        "on: TLS is used between nodes, and optional for clients. required: clients must use TLS "
        "too. off: TLS is disabled.",
        key=NodeKey("tls", Cost.PGPOOL, Written.DERIVED, absent="off"),
        tradeoff=Tradeoff(
            {
                When.TURNED_OFF: "Clients that require TLS can no longer connect.",
                When.MADE_REQUIRED: "Clients without TLS can no longer connect.",
                When.MADE_OPTIONAL: "Clients are no longer made to use TLS.",
            }
        ),
    )
    tls_names: tuple[str, ...] = variable(
        kinds.CERTIFICATE_NAMES,
        "",
        "Additional host names and IP addresses that clients use, for the nodes' certificates.",
        tradeoff=CONNECTIONS_FAIL,
        since=V0_1,
    )
    tls_files: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A local directory with your own certificates. It needs ca.crt, plus NODE.crt and "
        "NODE.key for each node. To share one certificate between nodes, use all.crt and "
        "all.key. Empty: pgha creates and renews the certificates.",
        needs="TLS",
        tradeoff=Tradeoff(
            {
                When.EXTENDED: "If pgha made the current CA, its key is deleted for good.",
                When.REPLACED: "Clients that trust only the old CA reject certificates from "
                "another one.",
            },
            loses_data=When.FIRST_SET,
        ),
        since=V0_1,
    )
    publish: tuple[str, ...] = variable(
        kinds.HOST_ADDRESSES,
        "",
        "The host addresses on which PGPOOL_PORT, PGPORT and POOLER_PORT (if set) are published. "
        "Give one for all nodes (0.0.0.0: every address), or one per node in this order: "
        "MASTER_NODE, the standbys, WITNESS_NODE. Empty: only containers on the cluster's "
        "networks can connect.",
        tradeoff=CONNECTIONS_FAIL,
    )
    public_name: str = variable(
        kinds.DNS_NAME,
        "",
        "A DNS name that resolves to all hosts, for use in connection URLs and TLS certificates. "
        "Requires PUBLISH.",
        tradeoff=OLD_ADDRESS_ENDS,
    )
    allow: tuple[Allowed, ...] = variable(
        ALLOW,
        "",
        "Who may connect to the published ports. An entry such as 10.1.0.0/16 admits every role "
        "except POSTGRES_USER; app@10.1.0.0/16 admits only the role app. Empty: no restriction.",
        needs="PUBLISH",
        tradeoff=Tradeoff(
            {When.ADMITS_FEWER: "Clients that the new value does not admit can no longer connect."}
        ),
        since=V0_2,
    )
    backend_encryption: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: IPsec encrypts the backend network between the hosts; firewalls must allow IP"
        " protocol 50. Ignored if MODE is single.",
        counted=Counted.ALWAYS,
        tradeoff=when_off("The backend network loses IPsec when it is next created."),
    )
    swarm_interface: str = variable(
        kinds.INTERFACE,
        "",
        "The network over which the hosts reach one another: an interface name that is the same on"
        " every host, or a subnet. Empty: the private network that they share, else their public"
        " addresses. Ignored if MODE is single.",
        counted=Counted.NEVER,
    )
    swarm_firewall: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: nftables rules on each host block Docker Swarm's ports, except for traffic from the "
        "hosts' private network or from Swarm members. Requires root. Ignored if MODE is single.",
        counted=Counted.NEVER,
    )
    swarm_allow: tuple[IPv4Network, ...] = variable(
        kinds.NETWORKS,
        "",
        "Additional addresses that SWARM_FIREWALL lets through, such as a new host's public IP.",
        counted=Counted.NEVER,
        tradeoff=CONNECTIONS_FAIL,
    )

    synchronous_mode: SynchronousMode = variable(
        kinds.choice(SynchronousMode),
        "auto",
        "on: a commit returns when a majority of the nodes has it on disk. off: when the primary "
        "has it; a failover can then lose commits. auto: on with three nodes or more, else off.",
        opens="Replication and failover",
        counted=Counted.ALWAYS,
        key=NodeKey("quorum_commit", Cost.STOP, Written.DERIVED),
        tradeoff=Tradeoff(QUORUM_LOSSES, WHILE_STOPPED),
    )
    synchronous_subscriptions: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: pgha sets synchronous_commit = on for the subscriptions in this cluster, so that a "
        "failover loses none of the publisher's rows. off: pgha does not change subscriptions.",
        key=NodeKey("synchronous_subscriptions"),
        tradeoff=when_off("A failover can lose rows that new subscriptions received."),
    )
    commit_module: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: PostgreSQL loads pgha's module, so that a cancelled commit still waits for a "
        "majority, and only nodes count for it. off: a failover can lose such commits.",
        key=NodeKey("commit_module", Cost.RESTART),
        tradeoff=when_off("A failover can lose a commit whose wait was cancelled."),
    )
    auto_failover: bool = variable(
        kinds.ON_OFF,
        "on",
        "Whether the nodes automatically elect a new primary when the current one fails.",
        counted=Counted.ALWAYS,
        key=NodeKey("auto_failover", written=Written.ALWAYS),
        tradeoff=when_off("If the primary fails, writes stop until you run inv failover."),
    )
    prefer: tuple[str, ...] = variable(
        kinds.NODE_NAMES,
        "",
        "The preferred failover candidates, in order; unlisted nodes come last. A healthy primary"
        " is not moved.",
        key=NodeKey("prefer", written=Written.DERIVED),
        since=V0_2,
    )
    never_primary: tuple[str, ...] = variable(
        kinds.NODE_NAMES,
        "",
        "Standbys that vote in elections but are never promoted, except by `failover --force`.",
        key=NodeKey("never_primary", written=Written.DERIVED),
        tradeoff=Tradeoff({When.EXTENDED: "No automatic failover can promote {new}."}),
        since=V0_2,
    )
    auto_recovery: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: a former primary automatically rejoins as a standby if its data can be reused. off: "
        "it stays fenced until you run `recovery`.",
        counted=Counted.ALWAYS,
        key=NodeKey("auto_recovery", written=Written.ALWAYS),
        tradeoff=when_off("A former primary stays fenced until you run inv recovery."),
    )
    election_timeout: float = variable(
        kinds.seconds(1.0, 60),
        "1.5",
        "How long the primary may be silent before an election starts, in seconds. `new` writes 4. "
        "A dead process or container is replaced at once, unless all nodes are overloaded.",
        counted=Counted.ALWAYS,
        key=NodeKey("election_timeout_s", written=Written.ALWAYS),
    )
    read_balance: bool = variable(
        kinds.ON_OFF,
        "off",
        "Deprecated: use `dsn --read` instead. on: Pgpool-II sends reads to standbys too. A "
        "standby may return rows whose commit is not yet acknowledged, and a failover can still "
        "lose such rows.",
        counted=Counted.ALWAYS,
        key=NodeKey("read_balance", written=Written.ALWAYS),
        tradeoff=Tradeoff({When.EXTENDED: "A read through Pgpool-II may miss a recent commit."}),
    )

    pgpool_clients: int = variable(
        kinds.integer(1, 1000, "a number of clients", or_zero=True),
        "0",
        "The maximum number of concurrent Pgpool-II clients per node; extra clients wait. pgha "
        "sizes max_connections to match. 0: automatic, based on memory (at most 100 per node, or "
        "100 in total if MODE is single).",
        counted=Counted.ALWAYS,
        tradeoff=Tradeoff(
            {When.TIGHTENED: "Each Pgpool-II serves at most {new} clients; the others wait."}
        ),
    )

    postgres_version: int = variable(
        kinds.integer(17, 99, "a major version"),
        "17",
        "PostgreSQL's major version. The base image, PGDG or APT_SOURCE must provide it. 19 and "
        "later are untested.",
        opens="PostgreSQL",
        counted=Counted.NEVER,
    )
    pgdata: str = variable(
        kinds.CONTAINER_DIRECTORY,
        "/var/lib/postgresql/data",
        "The containers' data directory.",
        counted=Counted.ALWAYS,
        key=NodeKey("pgdata", Cost.STOP, Written.ALWAYS),
    )
    cluster_archive: str = variable(
        kinds.CONTAINER_DIRECTORY,
        "/var/lib/postgresql/archive",
        "The WAL archive path inside the containers. The witness stores its WAL here.",
        counted=Counted.ALWAYS,
        key=NodeKey("archive", Cost.STOP, Written.ALWAYS),
    )
    archive_max_mb: int = variable(
        kinds.integer(32, 99_999_999, "a number of megabytes"),
        "1024",
        "The size limit of each node's local WAL archive, in MB. At least 64 MB is always "
        "allowed. The witness may exceed the limit to keep WAL that an offline node may need.",
        counted=Counted.NEVER,
        tradeoff=Tradeoff(
            {
                When.LOWERED: "Older local WAL is removed; a rewind that needs it becomes a "
                "full copy."
            }
        ),
    )
    wal_keep_max_mb: int = variable(
        kinds.integer(32, 99_999_999, "a number of megabytes", or_zero=True),
        "0",
        "How much WAL the primary keeps for offline nodes, in MB. A node that falls further "
        "behind needs `recovery -f`. 0: keep WAL until the disk is 90% full. The limit does not "
        "apply to a standby that is being cloned.",
        counted=Counted.NEVER,
        tradeoff=Tradeoff(
            {When.TIGHTENED: "A node that falls over {new} MB behind needs a full copy."}
        ),
    )
    postgres_locale_provider: LocaleProvider = variable(
        kinds.choice(LocaleProvider),
        "builtin",
        "The locale provider for collations: builtin, libc or icu. With builtin, library updates "
        "cannot change the sort order and corrupt indexes.",
        counted=Counted.NEVER,
        key=NodeKey("locale_provider", cost=None, written=Written.ALWAYS),
    )
    postgres_locale: str = variable(
        kinds.LOCALE,
        "C.UTF-8",
        "The locale of new databases, in the provider's notation.",
        counted=Counted.NEVER,
        key=NodeKey("locale", cost=None, written=Written.ALWAYS),
    )
    memory_mb: int = variable(
        kinds.integer(128, 99_999_999, "a number of megabytes", or_zero=True),
        "0",
        "How much memory this cluster's data nodes may use together on one host, in MB. "
        "PostgreSQL and Pgpool-II are tuned for it. 0: `init` divides the host's memory by the "
        "number of clusters on the host. Other clusters are not retuned.",
        counted=Counted.ALWAYS,
    )
    shm_size_mb: int = variable(
        kinds.integer(64, 99_999_999, "a number of megabytes", or_zero=True),
        "2048",
        "The size of each container's shared memory (/dev/shm), in MB; parallel queries and "
        "index builds use it. 0: up to half of the host's memory.",
        counted=Counted.ALWAYS,
        tradeoff=Tradeoff(
            {When.TIGHTENED: "Parallel queries and index builds that need more than {new} MB fail."}
        ),
    )
    temp_file_limit_percent: int = variable(
        kinds.integer(1, 100, "a percentage", or_zero=True),
        "0",
        "The share of the data disk that one PostgreSQL process may fill with temporary files "
        "(temp_file_limit). 0: no limit until the disk is nearly full.",
        key=NodeKey("temp_file_limit_percent"),
        tradeoff=Tradeoff(
            {When.TIGHTENED: "Queries whose temporary files exceed {new}% of the disk fail."}
        ),
        since=V0_4,
    )
    postgresql_conf: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A file with PostgreSQL settings (work_mem, shared_preload_libraries and so on), in the"
        " syntax of postgresql.conf. The path is relative to the env file. Empty:"
        " NAME.postgresql.conf beside NAME.env, if there is one.",
        local=True,
    )

    backup_repo: str = variable(
        backups.REPOSITORY,
        "",
        "The repository for backups and WAL: a directory on the hosts, which must be the same"
        " storage on all of them (NFS, for example); s3://BUCKET/PATH; or"
        " sftp://USER@HOST:PORT/PATH. Empty: backups are disabled.",
        opens="Backups",
        key=NodeKey("backups", written=Written.DERIVED, label="backups"),
        tradeoff=repository_tradeoff(
            "BACKUP_",
            "inv backup",
            "Backups will stop. Data written from now on cannot be restored.",
        ),
        since=V0_1,
    )
    backup_keep: int = variable(
        kinds.integer(1, 9999, "a number of days"),
        "14",
        "The retention period for point-in-time recovery, in days. Older backups are removed.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
        tradeoff=Tradeoff(
            {
                When.LOWERED: "Restores, undo and changes will reach back {new} days instead "
                "of {old}."
            },
            BEFORE_EXPIRY,
        ),
    )
    backup_keep_monthly: int = variable(
        backups.MONTHS,
        "0",
        "Also keep the first full backup of this many months, without the WAL in between.",
        needs="BACKUP_REPO",
        tradeoff=FEWER_BACKUPS_STAY,
        since=V0_4,
    )
    backup_keep_yearly: int = variable(
        backups.YEARS,
        "0",
        "Also keep the first full backup of this many years.",
        needs="BACKUP_REPO",
        tradeoff=FEWER_BACKUPS_STAY,
        since=V0_4,
    )
    backup_expire_lives: bool = variable(
        kinds.ON_OFF,
        "off",
        "Whether the retention also deletes backups from before the last init, restore or upgrade.",
        needs="BACKUP_REPO",
        tradeoff=Tradeoff(
            {When.EXTENDED: "Times before the last init, restore or upgrade will expire too."},
            BEFORE_EXPIRY,
        ),
        since=V0_4,
    )
    backup_schedule: str = variable(
        backups.SCHEDULE,
        "",
        "The time of the daily backup, in UTC. Empty: no scheduled backups; run `backup` manually.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
        key=NodeKey("backup_schedule", written=Written.DERIVED, absent=""),
        tradeoff=when_off("No backup is taken automatically, so restores replay ever more WAL."),
    )
    backup_rehearse: int = variable(
        kinds.integer(1, 999, "a number of days", or_zero=True),
        "0",
        "The number of days between restore tests, in which a node restores the newest "
        "backup and reads every table. 0: no automatic tests; run `restore --rehearse` manually.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
        key=NodeKey("backup_rehearse_days", written=Written.DERIVED, absent=0),
        tradeoff=when_off("A backup that cannot be restored is no longer found by a test."),
    )
    backup_key: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The key that encrypts the repository. Keep a copy elsewhere: without it no backup can be "
        "read. It cannot change later. Required for S3 and SFTP. Empty: backups are not encrypted.",
        needs="BACKUP_REPO",
        tradeoff=Tradeoff(
            {
                When.REPLACED: "The earlier backups can be read only with the previous key, "
                "so keep it."
            }
        ),
    )
    backup_s3_endpoint: str = variable(
        backups.MAYBE_ENDPOINT,
        "",
        "S3 backups: the storage's host, and its port if it is not 443.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
        tradeoff=Tradeoff(REPOSITORY_LOSS),
    )
    backup_s3_region: str = variable(
        backups.REGION,
        backups.DEFAULT_REGION,
        "S3 backups: the storage's region. With the default, that of an AWS endpoint is used.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
    )
    backup_s3_key: Secret = variable(
        kinds.MAYBE_PASSWORD, "", "S3 backups: the access key ID.", needs="BACKUP_REPO"
    )
    backup_s3_secret: Secret = variable(
        kinds.MAYBE_PASSWORD, "", "S3 backups: the secret access key.", needs="BACKUP_REPO"
    )
    backup_s3_iam_role: bool = variable(
        kinds.ON_OFF,
        "off",
        "S3 backups: use the EC2 instance's IAM role instead of an access key. Containers need a"
        " metadata hop limit of 2 for that.",
        needs="BACKUP_REPO",
    )
    backup_s3_verify: bool = variable(
        kinds.ON_OFF,
        "on",
        "S3 backups: whether the storage's certificate must come from a certificate authority "
        "that Debian trusts. off: for a self-signed certificate.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
        tradeoff=when_off("The storage's certificate is no longer verified."),
    )
    backup_sftp_fingerprint: str = variable(
        backups.MAYBE_FINGERPRINT,
        "",
        "SFTP backups: the fingerprint of any host key of the server, as `ssh` shows it.",
        counted=Counted.ALWAYS,
        needs="BACKUP_REPO",
    )

    backup_2_repo: str = variable(
        backups.REPOSITORY,
        "",
        "A second, independent repository. Each BACKUP_2_ variable means the same as the BACKUP_ "
        "variable of that name, and inherits nothing from it. Empty: there is only BACKUP_REPO.",
        opens="A second backup repository",
        tradeoff=repository_tradeoff(
            "BACKUP_2_", "inv backup --repo 2", "Backups to BACKUP_2_REPO will stop."
        ),
        since=V0_4,
    )
    backup_2_keep: int = of_second_repository(backup_keep, Counted.ALWAYS)
    backup_2_keep_monthly: int = of_second_repository(backup_keep_monthly, Counted.ALWAYS)
    backup_2_keep_yearly: int = of_second_repository(backup_keep_yearly, Counted.ALWAYS)
    backup_2_expire_lives: bool = of_second_repository(backup_expire_lives, Counted.ALWAYS)
    backup_2_key: Secret = of_second_repository(backup_key)
    backup_2_s3_endpoint: str = of_second_repository(backup_s3_endpoint, Counted.ALWAYS)
    backup_2_s3_region: str = of_second_repository(backup_s3_region, Counted.ALWAYS)
    backup_2_s3_key: Secret = of_second_repository(backup_s3_key)
    backup_2_s3_secret: Secret = of_second_repository(backup_s3_secret)
    backup_2_s3_iam_role: bool = of_second_repository(backup_s3_iam_role, Counted.ALWAYS)
    backup_2_s3_verify: bool = of_second_repository(backup_s3_verify, Counted.ALWAYS)
    backup_2_sftp_fingerprint: str = of_second_repository(backup_sftp_fingerprint, Counted.ALWAYS)

    notify_url: Secret = variable(
        MAYBE_URLS,
        "",
        "Where the nodes send alerts: Slack, Mattermost, Discord, Teams, Telegram, ntfy, PagerDuty,"
        " any webhook that accepts JSON, or email, as in"
        " smtp://USER:PASSWORD@HOST?to=ADDRESS&from=ADDRESS. Separate several URLs by spaces.",
        opens="Monitoring",
        needs="NOTIFY",
        tradeoff=RECEIVER_IS_DROPPED,
        since=V0_2,
    )
    heartbeat_url: Secret = variable(
        MAYBE_URL,
        "",
        "The ping URL of an uptime monitor (dead man's switch). The cluster calls it every "
        "minute while it is healthy and backed up.",
        needs="NOTIFY",
        tradeoff=RECEIVER_IS_DROPPED,
        since=V0_2,
    )
    notify: bool = variable(
        kinds.ON_OFF,
        "on",
        "off: disable NOTIFY_URL and HEARTBEAT_URL. A restored copy starts with this set to off.",
        tradeoff=when_off("The nodes send no alerts and no heartbeats."),
    )
    monitor_port: int = variable(
        kinds.POOLER_PORT,
        "0",
        "The port on which each node serves the dashboard, /metrics, and load balancer health"
        " checks to containers on the cluster's networks. 0: disabled.",
        tradeoff=Tradeoff(
            {
                When.TURNED_OFF: "The dashboard, the metrics and the health checks are no "
                "longer served.",
                **OLD_ADDRESS_ENDS.losses,
            }
        ),
        since=V0_2,
    )
    monitor_publish: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: also publish MONITOR_PORT on the host addresses in PUBLISH, without TLS or a "
        "password. Only plain network entries in ALLOW give access to this port; ROLE@NETWORK "
        "entries are ignored.",
        tradeoff=when_off("Other machines lose the dashboard, the metrics and the health checks."),
    )

    docker_hub_image: bool = variable(
        kinds.TRUE_FALSE,
        "true",
        "Whether to pull the image instead of building it. Ignored unless you also change "
        "DOCKER_HUB_IMAGE_NAME.",
        opens="The image",
        counted=Counted.NEVER,
    )
    docker_hub_image_name: str = variable(
        kinds.IMAGE_NAME,
        UNOWNED_IMAGE,
        "The name of the nodes' Docker image. With the default name, pgha always builds the "
        "image, because it is not published on Docker Hub.",
        counted=Counted.NEVER,
    )
    docker_hub_image_version: str = variable(
        kinds.IMAGE_TAG, "latest", "The published image's tag.", counted=Counted.NEVER
    )
    update_check: bool = variable(
        kinds.ON_OFF,
        "on",
        "Whether doctor checks the package mirror for pending security updates.",
        counted=Counted.NEVER,
        tradeoff=when_off("doctor no longer reports pending security updates."),
    )
    image_distribution: ImageDistribution = variable(
        kinds.choice(ImageDistribution),
        "registry",
        "How the other hosts get an image that one host has built. registry: through"
        " DOCKER_REGISTRY_HOST. ssh: over pgha's own connections, without a registry. Ignored if"
        " MODE is single.",
        counted=Counted.NEVER,
    )
    docker_registry_host: str = variable(
        kinds.REGISTRY_HOST,
        "192.168.56.10",
        "The Docker registry that distributes the image to the hosts. Ignored if MODE is single.",
        counted=Counted.NEVER,
    )
    docker_registry_port: int = variable(
        kinds.PORT,
        "5000",
        "The Docker registry's port. Ignored if MODE is single.",
        counted=Counted.NEVER,
    )
    base_image: str = variable(
        kinds.MAYBE_IMAGE,
        "",
        "The Debian base image (FROM). Empty: pgha bootstraps one.",
        counted=Counted.NEVER,
    )
    apt_source: str = variable(
        kinds.MAYBE_APT_SOURCE,
        "",
        "An additional APT source, as a sources.list line, for a PostgreSQL version that the base"
        " image does not provide.",
        counted=Counted.NEVER,
    )
    apt_source_key: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A file on this machine with the OpenPGP key that signs APT_SOURCE, armored or binary.",
        counted=Counted.NEVER,
    )
    pgdg: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: install PostgreSQL from apt.postgresql.org. off: use Debian's own packages; "
        "PostgreSQL 18 then requires Debian testing.",
        counted=Counted.NEVER,
    )
    pgpool_suite: str = variable(
        kinds.pattern(r"[a-z]*", "auto, a Debian suite such as forky, or an empty value"),
        "auto",
        "Where Pgpool-II comes from. With auto, pgha builds it from Debian 13's source and fixes "
        "bugs that affect applications. With a Debian suite such as forky, pgha installs that "
        "suite's stock package. If empty, it installs the stock package that APT finds.",
        counted=Counted.NEVER,
        tradeoff=Tradeoff(
            {When.NO_LONGER_AUTO: "A new image lacks pgha's fixes for Pgpool-II."}, AFTER_BUILD
        ),
    )
    locales: tuple[Locale, ...] = variable(
        LOCALES,
        "",
        "Additional locales for databases that are restored here, separated by spaces; the image"
        " always has C.UTF-8 and en_US.UTF-8.",
        counted=Counted.NEVER,
        tradeoff=RESTORES_LACK_PACKAGES,
    )
    extensions: tuple[str, ...] = variable(
        EXTENSIONS,
        "",
        "The extensions that applications use, separated by commas. pgha installs their packages,"
        " preloads their libraries, and lets migrations create them.",
        counted=Counted.NEVER,
        tradeoff=RESTORES_LACK_PACKAGES,
    )
    extra_packages: tuple[str, ...] = variable(
        kinds.PACKAGES,
        "",
        "Additional Debian packages for the image, separated by spaces, such as an extension that"
        " EXTENSIONS does not know.",
        counted=Counted.NEVER,
        tradeoff=RESTORES_LACK_PACKAGES,
    )

    compose_http_timeout: int = variable(
        kinds.integer(1, 86_400, "a number of seconds"),
        "300",
        "The timeout for Docker commands that create something, in seconds. For image builds and"
        " transfers, it limits the time without output.",
        opens="Docker and SSH",
        local=True,
    )
    stop_timeout: int = variable(
        kinds.integer(1, 86_400, "a number of seconds"),
        "120",
        "How many seconds Docker waits for a container to stop before killing it. It must cover "
        "PostgreSQL's shutdown checkpoint, or the next start needs crash recovery.",
        counted=Counted.ALWAYS,
    )
    log_max_mb: int = variable(
        kinds.integer(1, 99_999_999, "a number of megabytes"),
        "50",
        "The maximum total size of a container's four log files, in MB; the oldest is removed"
        " first.",
        counted=Counted.ALWAYS,
        tradeoff=Tradeoff({When.LOWERED: "The logs reach less far back."}),
    )
    machine_storage_path: str = variable(
        kinds.MAYBE_FILE,
        "",
        "docker-machine's storage directory. Machines defined there take precedence over hosts "
        "of the same name in the SSH config. Empty: ~/.docker/machine.",
        local=True,
    )
    ssh_config: str = variable(
        kinds.MAYBE_FILE,
        "",
        "The only SSH configuration file to read. Empty: ~/.ssh/config and the system-wide file.",
        local=True,
    )
    ssh_known_hosts: str = variable(
        kinds.MAYBE_FILE,
        "",
        "The known_hosts file. Empty: as set in the SSH configuration, or ~/.ssh/known_hosts.",
        local=True,
    )
    ssh_connect_timeout: float = variable(
        kinds.seconds(0.1, 3600),
        "5",
        "How many seconds each part of an SSH connection to a host or a container may take, such"
        " as the login. Raise it for slow hosts.",
        local=True,
    )
    ssh_passphrase: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The passphrase for encrypted SSH keys that are not in an agent. Prefer setting it in the"
        " environment. Empty: prompt for it, if there is a terminal.",
        local=True,
    )
    sudo_password: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The password for sudo on the hosts, if the user is not in the docker group and sudo asks"
        " for one. Empty: prompt for it, if there is a terminal.",
        local=True,
    )
    debug: bool = variable(
        kinds.ONE_ZERO, "0", "1: show every command that is run, with secrets masked.", local=True
    )
    inspect_only: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: refuse commands that change the cluster. recover-env sets it if it reads the backups "
        "of a cluster that still runs.",
        local=True,
    )

    volume_root: str = variable(
        kinds.HOST_DIRECTORY,
        "/data/docker/postgres-cluster",
        "The base directory for the cluster's volumes on each host. The *_VOLUME_* settings "
        "override individual paths.",
        opens="Directories on the hosts",
        counted=Counted.ALWAYS,
        tradeoff=CONTENTS_STAY_BEHIND,
    )
    master_volume_etc_pgpool: str = volume("master", "etc/pgpool2")
    master_volume_etc_ssh: str = volume("master", "etc/ssh")
    master_volume_root_ssh: str = volume("master", "root/ssh")
    master_volume_postgres_ssh: str = volume("master", "postgresql/ssh")
    master_volume_postgres_archive: str = volume("master", "postgresql/archive")
    master_volume_postgres_data: str = volume("master", "postgresql/data")
    standby_volume_etc_pgpool: str = volume("standby", "etc/pgpool2")
    standby_volume_etc_ssh: str = volume("standby", "etc/ssh")
    standby_volume_root_ssh: str = volume("standby", "root/ssh")
    standby_volume_postgres_ssh: str = volume("standby", "postgresql/ssh")
    standby_volume_postgres_archive: str = volume("standby", "postgresql/archive")
    standby_volume_postgres_data: str = volume("standby", "postgresql/data")
    witness_volume_etc_pgpool: str = volume("witness", "etc/pgpool2")
    witness_volume_etc_ssh: str = volume("witness", "etc/ssh")
    witness_volume_root_ssh: str = volume("witness", "root/ssh")
    witness_volume_postgres_ssh: str = volume("witness", "postgresql/ssh")
    witness_volume_postgres_archive: str = volume(
        "witness", "postgresql/archive", "the WAL that it receives"
    )

    standby_2_node: str = extra_standby_node(
        "The name of a second standby. With MODE=ha, use the name of its host. Empty: none. "
        "STANDBY_3_NODE to STANDBY_5_NODE add more standbys.",
        opens="More standbys",
    )
    standby_2_ssh: Destination = ssh("The SSH destination of STANDBY_2_NODE; see MASTER_SSH.")
    standby_2_ip: IPv4Address = extra_standby_ip(
        2, "STANDBY_2_NODE's address on the backend network."
    )
    standby_2_volume_etc_pgpool: str = volume("standby-2", "etc/pgpool2")
    standby_2_volume_etc_ssh: str = extra_standby_volume(2, "etc/ssh")
    standby_2_volume_root_ssh: str = extra_standby_volume(2, "root/ssh")
    standby_2_volume_postgres_ssh: str = extra_standby_volume(2, "postgresql/ssh")
    standby_2_volume_postgres_archive: str = extra_standby_volume(2, "postgresql/archive")
    standby_2_volume_postgres_data: str = extra_standby_volume(2, "postgresql/data")

    standby_3_node: str = extra_standby_node()
    standby_3_ssh: Destination = ssh("The SSH destination of STANDBY_3_NODE; see MASTER_SSH.")
    standby_3_ip: IPv4Address = extra_standby_ip(3)
    standby_3_volume_etc_pgpool: str = extra_standby_volume(3, "etc/pgpool2")
    standby_3_volume_etc_ssh: str = extra_standby_volume(3, "etc/ssh")
    standby_3_volume_root_ssh: str = extra_standby_volume(3, "root/ssh")
    standby_3_volume_postgres_ssh: str = extra_standby_volume(3, "postgresql/ssh")
    standby_3_volume_postgres_archive: str = extra_standby_volume(3, "postgresql/archive")
    standby_3_volume_postgres_data: str = extra_standby_volume(3, "postgresql/data")

    standby_4_node: str = extra_standby_node()
    standby_4_ssh: Destination = ssh("The SSH destination of STANDBY_4_NODE; see MASTER_SSH.")
    standby_4_ip: IPv4Address = extra_standby_ip(4)
    standby_4_volume_etc_pgpool: str = extra_standby_volume(4, "etc/pgpool2")
    standby_4_volume_etc_ssh: str = extra_standby_volume(4, "etc/ssh")
    standby_4_volume_root_ssh: str = extra_standby_volume(4, "root/ssh")
    standby_4_volume_postgres_ssh: str = extra_standby_volume(4, "postgresql/ssh")
    standby_4_volume_postgres_archive: str = extra_standby_volume(4, "postgresql/archive")
    standby_4_volume_postgres_data: str = extra_standby_volume(4, "postgresql/data")

    standby_5_node: str = extra_standby_node()
    standby_5_ssh: Destination = ssh("The SSH destination of STANDBY_5_NODE; see MASTER_SSH.")
    standby_5_ip: IPv4Address = extra_standby_ip(5)
    standby_5_volume_etc_pgpool: str = extra_standby_volume(5, "etc/pgpool2")
    standby_5_volume_etc_ssh: str = extra_standby_volume(5, "etc/ssh")
    standby_5_volume_root_ssh: str = extra_standby_volume(5, "root/ssh")
    standby_5_volume_postgres_ssh: str = extra_standby_volume(5, "postgresql/ssh")
    standby_5_volume_postgres_archive: str = extra_standby_volume(5, "postgresql/archive")
    standby_5_volume_postgres_data: str = extra_standby_volume(5, "postgresql/data")


@dataclass(frozen=True)
class Variable:
    """One variable's declaration; `pgha.settings.fields.variable` explains the fields."""

    name: str
    kind: Kind[object]
    default: str
    text: str
    opens: str
    masked: bool
    local: bool = False
    counted: Counted = Counted.IF_SET
    needs: str = ""
    key: NodeKey | None = None
    tradeoff: Tradeoff | None = None
    since: Release = FIRST

    def value_in(self, settings: Settings) -> object:
        """Return the variable's value in a cluster's settings."""
        return getattr(settings, self.name.lower())

    @property
    def meaning(self) -> str:
        """The description, also for further standbys and repositories, which have no `text`."""
        like = re.sub(r"^(STANDBY|BACKUP)_\d", r"\1", self.name)
        owner = "the second repository" if like.startswith("BACKUP") else "this standby"
        return self.text or f"As `{like}`, for {owner}."


VARIABLES: tuple[Variable, ...] = tuple(
    Variable(name=each.name.upper(), **each.metadata) for each in fields(Settings)
)
BY_NAME: dict[str, Variable] = {each.name: each for each in VARIABLES}

VOLUMES = ("ETC_PGPOOL", "ETC_SSH", "ROOT_SSH", "POSTGRES_SSH", "POSTGRES_ARCHIVE", "POSTGRES_DATA")

# The prefix of each possible node's variables, in node order. A prefix names the node's initial
# role.
ALL_NODE_PREFIXES = (
    "MASTER",
    "STANDBY",
    *(f"STANDBY_{number}" for number in EXTRA_STANDBYS),
    "WITNESS",
)
BIRTHS = ALL_NODE_PREFIXES  # the released name


def node_prefixes(settings: Settings) -> tuple[str, ...]:
    """Return the variable prefixes (MASTER, STANDBY, …) of the configured nodes."""
    return tuple(each for each in ALL_NODE_PREFIXES if getattr(settings, f"{each.lower()}_node"))


def ssh_destinations(settings: Settings) -> dict[str, Destination]:
    """Return the SSH destination of each configured or leaving node, keyed by node name."""
    found = dict(settings.leaving_ssh)
    for prefix in map(str.lower, node_prefixes(settings)):
        name = getattr(settings, f"{prefix}_node")
        found[name] = getattr(settings, f"{prefix}_ssh") or Destination(name)
    return found


def used_volumes(settings: Settings) -> dict[str, dict[str, str]]:
    """Return each configured node's host directories, keyed by prefix and variable name."""
    names = {
        prefix: [name for end in VOLUMES if (name := f"{prefix}_VOLUME_{end}") in BY_NAME]
        for prefix in node_prefixes(settings)
    }
    return {
        prefix: {name: str(getattr(settings, name.lower())) for name in found}
        for prefix, found in names.items()
    }
