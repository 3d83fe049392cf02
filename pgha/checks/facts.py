"""The facts that `doctor` collects about a cluster, as immutable values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgha.checks.drift import NodeFileDigests
from pgha.checks.vitals import Vitals
from pgha.commands.docker_output import EngineInfo, ImageInfo
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.protocol.container_limits import ContainerLimits

Failure = PghaError  # The name in version 0.1.


@dataclass(frozen=True)
class HostFacts:
    """The facts about one host.

    vitals: its memory, disks and clock, or the error from reading them.
    offset_s: its clock minus the local clock.
    uncertain_s: the margin of error of `offset_s`, in either direction.
    engine: its `docker info`, or the error; None if the host was unreachable.
    image_id: the ID of the image from which nodes are created; "" if the host lacks it.
    units: the nodes on this host whose systemd unit is enabled.
    units_off: those of `units` whose unit is not active.
    image: the details of the image; None if the host lacks it.
    limits: the resource limits of a new container, or the error from measuring them.
    """

    name: str
    vitals: Vitals | PghaError
    offset_s: float = 0.0
    uncertain_s: float = 0.0
    engine: EngineInfo | PghaError | None = None
    image_id: str = ""
    units: frozenset[str] = frozenset()
    units_off: frozenset[str] = frozenset()
    image: ImageInfo | None = None
    limits: ContainerLimits | PghaError | None = None


@dataclass(frozen=True)
class NodeFacts:
    """The facts about one node.

    exists: whether it has a container; None if unknown.
    held: the digests of its files, or the error from reading them; None if it is not running.
    wanted: the digest that each file should have, by path.
    pgpool: the version of its Pgpool-II; "" if unknown.
    """

    name: str
    host: str
    exists: bool | None = None
    held: NodeFileDigests | PghaError | None = None
    wanted: Mapping[str, str] | None = None
    pgpool: str = ""


@dataclass(frozen=True)
class Facts:
    """All the facts that `doctor` collected about a cluster.

    single: whether the cluster runs on the local machine only.
    now_s: the local Unix time at which the facts were collected.
    verdict: the verdict of `status`.
    problems: the problems that `status` reports.
    drifted: the findings of `status` about containers that run a different image.
    news: the notices of `status` that do not affect its verdict.
    networks: a sentence for each obstacle to the cluster's networks; None if not checked.
    exposures: findings about passwords that others know or can read.
    ascii_only: the databases whose full-text search recognises only ASCII letters.
    mis_sorted: the databases whose indexes were built with other collation library versions.
    outside: for each running node with published ports, the unreachable ones and the reason.
    repository: whether the hosts share BACKUP_REPO, and whether BACKUP_KEY decrypts it.
    suggested_settings: the recommended PostgreSQL settings that the user has not set, as lines.
    settings_file: the name of the user's file of PostgreSQL settings.
    updates: findings about package updates that are available for the images.
    public_name: findings about the DNS records of PUBLIC_NAME.
    exposure: findings about the firewall, the MTU and ports open to the internet.
    testing: warnings about the image's Debian suite.
    contents: findings about the contents of the databases.
    production: what the cluster still needs for production.
    latency: the finding about the round trips between the nodes.
    """

    cluster: str
    image: str
    single: bool
    now_s: float
    hosts: tuple[HostFacts, ...]
    nodes: tuple[NodeFacts, ...]
    verdict: str = ""
    problems: tuple[Problem, ...] = ()
    drifted: tuple[Problem, ...] = ()
    news: tuple[Problem, ...] = ()
    networks: tuple[str, ...] | PghaError | None = None
    exposures: tuple[Problem, ...] = ()
    ascii_only: tuple[str, ...] = ()
    mis_sorted: tuple[str, ...] = ()
    outside: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    repository: tuple[Problem, ...] = ()
    updates: tuple[Problem, ...] = ()
    public_name: tuple[Problem, ...] = ()
    exposure: tuple[Problem, ...] = ()
    testing: tuple[str, ...] = ()
    contents: tuple[Problem, ...] = ()
    suggested_settings: tuple[str, ...] = ()
    settings_file: str = ""
    production: tuple[Problem, ...] = ()
    latency: tuple[Problem, ...] = ()

    @property
    def exists(self) -> bool:
        """True if any node has a container or may have one."""
        return any(node.exists is not False for node in self.nodes)
