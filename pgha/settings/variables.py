"""Defines every env file variable (name, type, default, explanation) as a field of `Settings`.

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
from pgha.settings import backups, kinds
from pgha.settings.allow import ALLOW, Allowed
from pgha.settings.destination import DESTINATIONS, HOSTS, Destination
from pgha.settings.extensions import EXTENSIONS
from pgha.settings.fields import (
    EXTRA_STANDBYS,
    extra_standby_ip,
    extra_standby_node,
    extra_standby_volume,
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
    )
    compose_project_name: str = variable(
        kinds.PREFIX,
        "postgres-cluster",
        "The cluster's name. It prefixes container and network names, so several clusters can"
        " share hosts. With MODE=ha: at most 54 characters, without '.'.",
    )
    master_node: str = variable(
        kinds.HOST_NAME,
        "node-0",
        "The name of the initial primary, and the target of `failback`. With MODE=ha, use the "
        "name of its host.",
    )
    standby_node: str = variable(
        kinds.MAYBE_HOST_NAME,
        "node-1",
        "The name of the initial standby. With MODE=ha, use the name of its host. Empty: no "
        "standby, and so no failover. For more standbys see STANDBY_2_NODE.",
    )
    witness_node: str = variable(
        kinds.MAYBE_HOST_NAME,
        "",
        "The witness: a voting node that stores recent WAL but no database. Empty: no witness.",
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
    )

    postgres_user: str = variable(
        kinds.ROLE, "postgres", "PostgreSQL's superuser.", opens="Users and passwords"
    )
    postgres_password: Secret = variable(
        kinds.PASSWORD, "secret", "POSTGRES_USER's password, 79 bytes at most."
    )
    replication_user: str = variable(
        kinds.ROLE, "replication", "The role with which nodes replicate from one another."
    )
    replication_password: Secret = variable(
        kinds.PASSWORD, "secret", "REPLICATION_USER's password, 79 bytes at most."
    )
    pcp_user: str = variable(
        kinds.USER, "postgres", "The user of Pgpool-II's control commands (pcp_*)."
    )
    pcp_password: Secret = variable(kinds.PASSWORD, "secret", "PCP_USER's password.")
    secrets_command: str = variable(
        kinds.MAYBE_COMMAND,
        "",
        "A shell command that prints NAME=value lines, such as `sops -d secrets.env`. Its output "
        "overrides the env file, so you can keep passwords out of that file. pgha stops if it "
        "fails.",
        masked=True,  # The command may contain a secret manager's token.
    )

    pgport: int = variable(
        kinds.SERVICE_PORT,
        "5433",
        "PostgreSQL's port in each node's container, for direct connections.",
        opens="Ports and networks",
    )
    pgpool_port: int = variable(
        kinds.SERVICE_PORT,
        "5432",
        "Pgpool-II's port in each node's container, to which applications usually connect.",
    )
    pooler_port: int = variable(
        kinds.POOLER_PORT,
        "0",
        "The port of PgBouncer, which runs next to each data node. Its DNS name is the value of "
        "PGPOOL_ALIAS plus `-pooler`. 0: disabled.",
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
    )
    local_proxy: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: each host has a proxy that leads to the primary. It is PGPOOL_ALIAS on the host's own "
        "Docker network, COMPOSE_PROJECT_NAME plus `-apps`.",
    )
    local_proxy_network: str = variable(
        kinds.pattern(r"([A-Za-z0-9][A-Za-z0-9_.-]*)?", "a Docker network, or an empty value"),
        "",
        "An existing Docker network, such as kamal or coolify, which the proxy joins on each host "
        "that has it.",
    )
    local_proxy_port: int = variable(
        kinds.integer(1, 65532, "a port", or_zero=True),
        "0",
        "Publishes the proxy on each host's 127.0.0.1: the primary at this port, such as 7432, and "
        "reads and the pooler at the next two. 0: not published.",
    )
    app_hosts: tuple[Destination, ...] = variable(
        HOSTS, "", "Application servers, which get a proxy too. pgha reaches them over SSH."
    )
    app_gateway_port: int = variable(
        kinds.PORT,
        "7439",
        "The port at which the data nodes' hosts admit the proxies of APP_HOSTS, on the address "
        "that Swarm uses.",
    )
    postgres_backend_subnet: IPv4Network = variable(
        kinds.SUBNET,
        "10.0.0.0/24",
        "The subnet of the network between the nodes. If you ran `docker swarm init` yourself, "
        "avoid 10.0.0.0/24, which Swarm uses by default.",
    )
    postgres_frontend_subnet: IPv4Network = variable(
        kinds.SUBNET, "10.0.1.0/24", "The network that applications join."
    )
    master_ip: IPv4Address = variable(
        kinds.ADDRESS,
        "10.0.0.11",
        "MASTER_NODE's address on the backend network. By default, node addresses are chosen from "
        "POSTGRES_BACKEND_SUBNET.",
    )
    standby_ip: IPv4Address = variable(
        kinds.ADDRESS, "10.0.0.12", "STANDBY_NODE's address on the backend network."
    )
    witness_ip: IPv4Address = variable(
        kinds.ADDRESS, "10.0.0.13", "WITNESS_NODE's address on the backend network."
    )

    tls: Tls = variable(
        kinds.choice(Tls),
        "on",
        "on: TLS is used between nodes, and optional for clients. required: clients must use TLS "
        "too. off: TLS is disabled.",
    )
    tls_names: tuple[str, ...] = variable(
        kinds.CERTIFICATE_NAMES,
        "",
        "Additional host names and IP addresses that clients use, for the nodes' certificates.",
    )
    tls_files: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A local directory with your own certificates. It needs ca.crt, plus NODE.crt and "
        "NODE.key for each node. To share one certificate between nodes, use all.crt and "
        "all.key. Empty: pgha creates and renews the certificates.",
    )
    publish: tuple[str, ...] = variable(
        kinds.HOST_ADDRESSES,
        "",
        "The host addresses on which PGPOOL_PORT, PGPORT and POOLER_PORT (if set) are published. "
        "Give one for all nodes (0.0.0.0: every address), or one per node in this order: "
        "MASTER_NODE, the standbys, WITNESS_NODE. Empty: only containers on the cluster's "
        "networks can connect.",
    )
    public_name: str = variable(
        kinds.DNS_NAME,
        "",
        "A DNS name that resolves to all hosts, for use in connection URLs and TLS certificates. "
        "Requires PUBLISH.",
    )
    allow: tuple[Allowed, ...] = variable(
        ALLOW,
        "",
        "Who may connect to the published ports. An entry such as 10.1.0.0/16 admits every role "
        "except POSTGRES_USER; app@10.1.0.0/16 admits only the role app. Empty: no restriction.",
    )
    backend_encryption: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: IPsec encrypts the backend network between the hosts; firewalls must allow IP"
        " protocol 50. Ignored if MODE is single.",
    )
    swarm_interface: str = variable(
        kinds.INTERFACE,
        "",
        "The network over which the hosts reach one another: an interface name that is the same on"
        " every host, or a subnet. Empty: the private network that they share, else their public"
        " addresses. Ignored if MODE is single.",
    )
    swarm_firewall: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: nftables rules on each host block Docker Swarm's ports, except for traffic from the "
        "hosts' private network or from Swarm members. Requires root. Ignored if MODE is single.",
    )
    swarm_allow: tuple[IPv4Network, ...] = variable(
        kinds.NETWORKS,
        "",
        "Additional addresses that SWARM_FIREWALL lets through, such as a new host's public IP.",
    )

    synchronous_mode: SynchronousMode = variable(
        kinds.choice(SynchronousMode),
        "auto",
        "on: a commit returns when a majority of the nodes has it on disk. off: when the primary "
        "has it; a failover can then lose commits. auto: on with three nodes or more, else off.",
        opens="Replication and failover",
    )
    synchronous_subscriptions: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: pgha sets synchronous_commit = on for the subscriptions in this cluster, so that a "
        "failover loses none of the publisher's rows. off: pgha does not change subscriptions.",
    )
    commit_module: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: PostgreSQL loads pgha's module, so that a cancelled commit still waits for a "
        "majority, and only nodes count for it. off: a failover can lose such commits.",
    )
    auto_failover: bool = variable(
        kinds.ON_OFF,
        "on",
        "Whether the nodes automatically elect a new primary when the current one fails.",
    )
    prefer: tuple[str, ...] = variable(
        kinds.NODE_NAMES,
        "",
        "The preferred failover candidates, in order; unlisted nodes come last. A healthy primary"
        " is not moved.",
    )
    never_primary: tuple[str, ...] = variable(
        kinds.NODE_NAMES,
        "",
        "Standbys that vote in elections but are never promoted, except by `failover --force`.",
    )
    auto_recovery: bool = variable(
        kinds.ON_OFF,
        "on",
        "on: a former primary automatically rejoins as a standby if its data can be reused. off: "
        "it stays fenced until you run `recovery`.",
    )
    election_timeout: float = variable(
        kinds.seconds(1.0, 60),
        "1.5",
        "How long the primary may be silent before an election starts, in seconds. `new` writes 4. "
        "A dead process or container is replaced at once, unless all nodes are overloaded.",
    )
    read_balance: bool = variable(
        kinds.ON_OFF,
        "off",
        "Deprecated: use `dsn --read` instead. on: Pgpool-II sends reads to standbys too. A "
        "standby may return rows whose commit is not yet acknowledged, and a failover can still "
        "lose such rows.",
    )

    pgpool_clients: int = variable(
        kinds.integer(1, 1000, "a number of clients", or_zero=True),
        "0",
        "The maximum number of concurrent Pgpool-II clients per node; extra clients wait. pgha "
        "sizes max_connections to match. 0: automatic, based on memory (at most 100 per node, or "
        "100 in total if MODE is single).",
    )

    postgres_version: int = variable(
        kinds.integer(17, 99, "a major version"),
        "17",
        "PostgreSQL's major version. The base image, PGDG or APT_SOURCE must provide it. 19 and "
        "later are untested.",
        opens="PostgreSQL",
    )
    pgdata: str = variable(
        kinds.CONTAINER_DIRECTORY, "/var/lib/postgresql/data", "The containers' data directory."
    )
    cluster_archive: str = variable(
        kinds.CONTAINER_DIRECTORY,
        "/var/lib/postgresql/archive",
        "The WAL archive path inside the containers. The witness stores its WAL here.",
    )
    archive_max_mb: int = variable(
        kinds.integer(32, 99_999_999, "a number of megabytes"),
        "1024",
        "The size limit of each node's local WAL archive, in MB. At least 64 MB is always "
        "allowed. The witness may exceed the limit to keep WAL that an offline node may need.",
    )
    wal_keep_max_mb: int = variable(
        kinds.integer(32, 99_999_999, "a number of megabytes", or_zero=True),
        "0",
        "How much WAL the primary keeps for offline nodes, in MB. A node that falls further "
        "behind needs `recovery -f`. 0: keep WAL until the disk is 90% full. The limit does not "
        "apply to a standby that is being cloned.",
    )
    postgres_locale_provider: LocaleProvider = variable(
        kinds.choice(LocaleProvider),
        "builtin",
        "The locale provider for collations: builtin, libc or icu. With builtin, library updates "
        "cannot change the sort order and corrupt indexes.",
    )
    postgres_locale: str = variable(
        kinds.LOCALE, "C.UTF-8", "The locale of new databases, in the provider's notation."
    )
    memory_mb: int = variable(
        kinds.integer(128, 99_999_999, "a number of megabytes", or_zero=True),
        "0",
        "How much memory this cluster's data nodes may use together on one host, in MB. "
        "PostgreSQL and Pgpool-II are tuned for it. 0: `init` divides the host's memory by the "
        "number of clusters on the host. Other clusters are not retuned.",
    )
    shm_size_mb: int = variable(
        kinds.integer(64, 99_999_999, "a number of megabytes", or_zero=True),
        "2048",
        "The size of each container's shared memory (/dev/shm), in MB; parallel queries and "
        "index builds use it. 0: up to half of the host's memory.",
    )
    temp_file_limit_percent: int = variable(
        kinds.integer(1, 100, "a percentage", or_zero=True),
        "0",
        "The share of the data disk that one PostgreSQL process may fill with temporary files "
        "(temp_file_limit). 0: no limit until the disk is nearly full.",
    )
    postgresql_conf: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A file with PostgreSQL settings (work_mem, shared_preload_libraries and so on), in the"
        " syntax of postgresql.conf. The path is relative to the env file. Empty:"
        " NAME.postgresql.conf beside NAME.env, if there is one.",
    )

    backup_repo: str = variable(
        backups.REPOSITORY,
        "",
        "The repository for backups and WAL: a directory on the hosts, which must be the same"
        " storage on all of them (NFS, for example); s3://BUCKET/PATH; or"
        " sftp://USER@HOST:PORT/PATH. Empty: backups are disabled.",
        opens="Backups",
    )
    backup_keep: int = variable(
        kinds.integer(1, 9999, "a number of days"),
        "14",
        "The retention period for point-in-time recovery, in days. Older backups are removed.",
    )
    backup_keep_monthly: int = variable(
        backups.MONTHS,
        "0",
        "Also keep the first full backup of this many months, without the WAL in between.",
    )
    backup_keep_yearly: int = variable(
        backups.YEARS, "0", "Also keep the first full backup of this many years."
    )
    backup_expire_lives: bool = variable(
        kinds.ON_OFF,
        "off",
        "Whether the retention also deletes backups from before the last init, restore or upgrade.",
    )
    backup_schedule: str = variable(
        backups.SCHEDULE,
        "",
        "The time of the daily backup, in UTC. Empty: no scheduled backups; run `backup` manually.",
    )
    backup_rehearse: int = variable(
        kinds.integer(1, 999, "a number of days", or_zero=True),
        "0",
        "The number of days between restore tests, in which a node restores the newest "
        "backup and reads every table. 0: no automatic tests; run `restore --rehearse` manually.",
    )
    backup_key: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The key that encrypts the repository. Keep a copy elsewhere: without it no backup can be "
        "read. It cannot change later. Required for S3 and SFTP. Empty: backups are not encrypted.",
    )
    backup_s3_endpoint: str = variable(
        backups.MAYBE_ENDPOINT, "", "S3 backups: the storage's host, and its port if it is not 443."
    )
    backup_s3_region: str = variable(
        backups.REGION,
        backups.DEFAULT_REGION,
        "S3 backups: the storage's region. With the default, that of an AWS endpoint is used.",
    )
    backup_s3_key: Secret = variable(kinds.MAYBE_PASSWORD, "", "S3 backups: the access key ID.")
    backup_s3_secret: Secret = variable(
        kinds.MAYBE_PASSWORD, "", "S3 backups: the secret access key."
    )
    backup_s3_iam_role: bool = variable(
        kinds.ON_OFF,
        "off",
        "S3 backups: use the EC2 instance's IAM role instead of an access key. Containers need a"
        " metadata hop limit of 2 for that.",
    )
    backup_s3_verify: bool = variable(
        kinds.ON_OFF,
        "on",
        "S3 backups: whether the storage's certificate must come from a certificate authority "
        "that Debian trusts. off: for a self-signed certificate.",
    )
    backup_sftp_fingerprint: str = variable(
        backups.MAYBE_FINGERPRINT,
        "",
        "SFTP backups: the fingerprint of any host key of the server, as `ssh` shows it.",
    )

    backup_2_repo: str = variable(
        backups.REPOSITORY,
        "",
        "A second, independent repository. Each BACKUP_2_ variable means the same as the BACKUP_ "
        "variable of that name, and inherits nothing from it. Empty: there is only BACKUP_REPO.",
        opens="A second backup repository",
    )
    backup_2_keep: int = variable(kinds.integer(1, 9999, "a number of days"), "14", "")
    backup_2_keep_monthly: int = variable(backups.MONTHS, "0", "")
    backup_2_keep_yearly: int = variable(backups.YEARS, "0", "")
    backup_2_expire_lives: bool = variable(kinds.ON_OFF, "off", "")
    backup_2_key: Secret = variable(kinds.MAYBE_PASSWORD, "", "")
    backup_2_s3_endpoint: str = variable(backups.MAYBE_ENDPOINT, "", "")
    backup_2_s3_region: str = variable(backups.REGION, backups.DEFAULT_REGION, "")
    backup_2_s3_key: Secret = variable(kinds.MAYBE_PASSWORD, "", "")
    backup_2_s3_secret: Secret = variable(kinds.MAYBE_PASSWORD, "", "")
    backup_2_s3_iam_role: bool = variable(kinds.ON_OFF, "off", "")
    backup_2_s3_verify: bool = variable(kinds.ON_OFF, "on", "")
    backup_2_sftp_fingerprint: str = variable(backups.MAYBE_FINGERPRINT, "", "")

    notify_url: Secret = variable(
        MAYBE_URLS,
        "",
        "Where the nodes send alerts: Slack, Mattermost, Discord, Teams, Telegram, ntfy, PagerDuty,"
        " any webhook that accepts JSON, or email, as in"
        " smtp://USER:PASSWORD@HOST?to=ADDRESS&from=ADDRESS. Separate several URLs by spaces.",
        opens="Monitoring",
    )
    heartbeat_url: Secret = variable(
        MAYBE_URL,
        "",
        "The ping URL of an uptime monitor (dead man's switch). The cluster calls it every "
        "minute while it is healthy and backed up.",
    )
    notify: bool = variable(
        kinds.ON_OFF,
        "on",
        "off: disable NOTIFY_URL and HEARTBEAT_URL. A restored copy starts with this set to off.",
    )
    monitor_port: int = variable(
        kinds.POOLER_PORT,
        "0",
        "The port on which each node serves the dashboard, /metrics, and load balancer health"
        " checks to containers on the cluster's networks. 0: disabled.",
    )
    monitor_publish: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: also publish MONITOR_PORT on the host addresses in PUBLISH, without TLS or a "
        "password. Only plain network entries in ALLOW give access to this port; ROLE@NETWORK "
        "entries are ignored.",
    )

    docker_hub_image: bool = variable(
        kinds.TRUE_FALSE,
        "true",
        "Whether to pull the image instead of building it. Ignored unless you also change "
        "DOCKER_HUB_IMAGE_NAME.",
        opens="The image",
    )
    docker_hub_image_name: str = variable(
        kinds.IMAGE_NAME,
        UNOWNED_IMAGE,
        "The name of the nodes' Docker image. With the default name, pgha always builds the "
        "image, because it is not published on Docker Hub.",
    )
    docker_hub_image_version: str = variable(
        kinds.IMAGE_TAG, "latest", "The published image's tag."
    )
    update_check: bool = variable(
        kinds.ON_OFF, "on", "Whether doctor checks the package mirror for pending security updates."
    )
    image_distribution: ImageDistribution = variable(
        kinds.choice(ImageDistribution),
        "registry",
        "How the other hosts get an image that one host has built. registry: through"
        " DOCKER_REGISTRY_HOST. ssh: over pgha's own connections, without a registry. Ignored if"
        " MODE is single.",
    )
    docker_registry_host: str = variable(
        kinds.REGISTRY_HOST,
        "192.168.56.10",
        "The Docker registry that distributes the image to the hosts. Ignored if MODE is single.",
    )
    docker_registry_port: int = variable(
        kinds.PORT, "5000", "The Docker registry's port. Ignored if MODE is single."
    )
    base_image: str = variable(
        kinds.MAYBE_IMAGE, "", "The Debian base image (FROM). Empty: pgha bootstraps one."
    )
    apt_source: str = variable(
        kinds.MAYBE_APT_SOURCE,
        "",
        "An additional APT source, as a sources.list line, for a PostgreSQL version that the base"
        " image does not provide.",
    )
    apt_source_key: str = variable(
        kinds.MAYBE_FILE,
        "",
        "A file on this machine with the OpenPGP key that signs APT_SOURCE, armored or binary.",
    )
    pgdg: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: install PostgreSQL from apt.postgresql.org. off: use Debian's own packages; "
        "PostgreSQL 18 then requires Debian testing.",
    )
    pgpool_suite: str = variable(
        kinds.pattern(r"[a-z]*", "auto, a Debian suite such as forky, or an empty value"),
        "auto",
        "Where Pgpool-II comes from. With auto, pgha builds it from Debian 13's source and fixes "
        "bugs that affect applications. With a Debian suite such as forky, pgha installs that "
        "suite's stock package. If empty, it installs the stock package that APT finds.",
    )
    locales: tuple[Locale, ...] = variable(
        LOCALES,
        "",
        "Additional locales for databases that are restored here, separated by spaces; the image"
        " always has C.UTF-8 and en_US.UTF-8.",
    )
    extensions: tuple[str, ...] = variable(
        EXTENSIONS,
        "",
        "The extensions that applications use, separated by commas. pgha installs their packages,"
        " preloads their libraries, and lets migrations create them.",
    )
    extra_packages: tuple[str, ...] = variable(
        kinds.PACKAGES,
        "",
        "Additional Debian packages for the image, separated by spaces, such as an extension that"
        " EXTENSIONS does not know.",
    )

    compose_http_timeout: int = variable(
        kinds.integer(1, 86_400, "a number of seconds"),
        "300",
        "The timeout for Docker commands that create something, in seconds. For image builds and"
        " transfers, it limits the time without output.",
        opens="Docker and SSH",
    )
    stop_timeout: int = variable(
        kinds.integer(1, 86_400, "a number of seconds"),
        "120",
        "How many seconds Docker waits for a container to stop before killing it. It must cover "
        "PostgreSQL's shutdown checkpoint, or the next start needs crash recovery.",
    )
    log_max_mb: int = variable(
        kinds.integer(1, 99_999_999, "a number of megabytes"),
        "50",
        "The maximum total size of a container's four log files, in MB; the oldest is removed"
        " first.",
    )
    machine_storage_path: str = variable(
        kinds.MAYBE_FILE,
        "",
        "docker-machine's storage directory. Machines defined there take precedence over hosts "
        "of the same name in the SSH config. Empty: ~/.docker/machine.",
    )
    ssh_config: str = variable(
        kinds.MAYBE_FILE,
        "",
        "The only SSH configuration file to read. Empty: ~/.ssh/config and the system-wide file.",
    )
    ssh_known_hosts: str = variable(
        kinds.MAYBE_FILE,
        "",
        "The known_hosts file. Empty: as set in the SSH configuration, or ~/.ssh/known_hosts.",
    )
    ssh_connect_timeout: float = variable(
        kinds.seconds(0.1, 3600),
        "5",
        "How many seconds each part of an SSH connection to a host or a container may take, such"
        " as the login. Raise it for slow hosts.",
    )
    ssh_passphrase: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The passphrase for encrypted SSH keys that are not in an agent. Prefer setting it in the"
        " environment. Empty: prompt for it, if there is a terminal.",
    )
    sudo_password: Secret = variable(
        kinds.MAYBE_PASSWORD,
        "",
        "The password for sudo on the hosts, if the user is not in the docker group and sudo asks"
        " for one. Empty: prompt for it, if there is a terminal.",
    )
    debug: bool = variable(
        kinds.ONE_ZERO, "0", "1: show every command that is run, with secrets masked."
    )
    inspect_only: bool = variable(
        kinds.ON_OFF,
        "off",
        "on: refuse commands that change the cluster. recover-env sets it if it reads the backups "
        "of a cluster that still runs.",
    )

    volume_root: str = variable(
        kinds.HOST_DIRECTORY,
        "/data/docker/postgres-cluster",
        "The base directory for the cluster's volumes on each host. The *_VOLUME_* settings "
        "override individual paths.",
        opens="Directories on the hosts",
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
