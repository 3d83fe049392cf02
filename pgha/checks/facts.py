"""Everything that one look found, as values; `examine` gathers it, `checks` judges it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from pgha.checks.drift import Held
from pgha.checks.vitals import Vitals
from pgha.commands.docker_answers import EngineInfo, ImageInfo
from pgha.errors import PghaError
from pgha.problem import Problem
from pgha.protocol.container_limits import ContainerLimits

Failure = PghaError  # as version 0.1 called it


@dataclass(frozen=True)
class HostFacts:
    """One host. vitals: or why they are not known. engine: None: the host was not reached.
    offset_s: its clock less ours, known to uncertain_s on either side.

    image_id: of the tag that nodes are made of; "" where the engine has none.
    units: the nodes here whose container a systemd unit starts. units_off: those of them whose
    unit is not active. limits: those of a new container, or why they are not known.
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
    """One node. exists: it has a container; None: that could not be seen.

    held: its files; an error: they could not be read; None: it does not run. wanted: the digest
    that each file should have. pgpool: its Pgpool-II's version; "": not known.
    """

    name: str
    host: str
    exists: bool | None = None
    held: Held | PghaError | None = None
    wanted: Mapping[str, str] | None = None
    pgpool: str = ""


@dataclass(frozen=True)
class Facts:
    """All of it. now_s: when, by our clock. verdict, problems: of `status`.

    drifted: containers of another image, as `status` tells of them.
    news: what else `status` tells beside its verdict.
    networks: what is in the way of the cluster's networks, in sentences; None: nobody has looked.
    exposures: passwords that strangers know or can read.
    ascii_only: databases whose full-text search knows no other letters.
    mis_sorted: databases whose indexes were made with other libraries.
    outside: of each node that runs and has published ports, those that do not answer us, and why.
    repository: whether the hosts share BACKUP_REPO, and whether BACKUP_KEY opens it.
    updates: what the package mirror has for the images. testing: warnings about their suite.
    exposure: the firewall, the MTU, and ports that are open to the internet.
    contents: the findings inside the databases.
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

    @property
    def exists(self) -> bool:
        """Whether any node has a container, or may have one."""
        return any(node.exists is not False for node in self.nodes)
