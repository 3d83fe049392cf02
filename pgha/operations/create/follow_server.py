"""Plans `init --from` with `--follow` and `--take-over`.

Does no I/O.

Every data node first runs as a standby of the source server. Then the nodes detach from it and
become the cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from pgha.checks.preflight import may_have_served
from pgha.checks.site import Site
from pgha.commands.base import Secret
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.commands.postgres import PAGE_BYTES
from pgha.commands.source_facts import SourceServer
from pgha.limits import COPY_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.operations.conditions import Condition, has_role
from pgha.operations.create import init, omissions
from pgha.operations.plan import Plan, Stage, Step, stages, step_on_running_node, verb
from pgha.operations.steps import create_container, start_container
from pgha.protocol import verbs
from pgha.protocol.report import Mirror, Role
from pgha.provision.collations import LIBRARIES, DatabaseCollation
from pgha.provision.container import Provision
from pgha.provision.keys import ClusterSecrets
from pgha.settings.variables import Settings
from pgha.status.source_server import FOLLOW, TAKE_OVER
from pgha.status.state import NOT_RUNNING, ClusterState, ContainerStatus

_SLOTS_NOTE = (
    "The source server retains WAL for the nodes in replication slots named pgha_…. If you abandon "
    "this cluster, drop those slots."
)
_FAILOVER_NOTE = (
    "Replication survives a failover of the source cluster if --from lists all its data nodes: "
    "postgresql://USER@HOST:PORT,HOST:PORT/."
)


@dataclass(frozen=True)
class FollowedServer:
    """The source server that the nodes follow.

    server: its URI, with the password.
    identifier: its system identifier.
    timeline: its current timeline.
    clients: its connected clients, each as `USER in DATABASE`.
    prepared: the number of its prepared transactions.
    pgha: whether it is another pgha cluster.
    lacking: a sentence for each thing that the nodes will not get.
    """

    server: Secret
    identifier: str
    timeline: int
    clients: tuple[str, ...] = ()
    prepared: int = 0
    pgha: bool = False
    lacking: tuple[str, ...] = ()


def source_collations(document: SourceServer) -> tuple[DatabaseCollation, ...]:
    """Return the collation libraries of the source's databases, from the output of `look_at`."""
    rows = document.get("files", {}).get("sorted", ())
    return tuple(
        DatabaseCollation(name, by, locale, version, version) for name, by, locale, version in rows
    )


def parse_followed_server(
    document: SourceServer,
    server: Secret,
    settings: Settings,
    offered: Mapping[DatabaseCollation, str],
) -> FollowedServer:
    """Parse the output of the verb `look_at` for a source server that is to be followed.

    offered: the image's version of each collation library.

    Raises Refused with everything that prevents the nodes from using the source's files.
    """
    if found := tuple(_obstacles_to_following(document, settings, offered)):
        raise Refused(
            "The source server cannot be replicated with --follow.",
            next="add --database NAME to follow it by logical replication, or omit --follow to "
            "copy it with pg_dump",
            details=found,
            unchanged=True,
        )
    files = document["files"]
    return FollowedServer(
        server,
        files["identifier"],
        files["timeline"],
        tuple(files["clients"]),
        files["prepared"],
        document.get("pgha", False),
        tuple(omissions.omitted_by_following(document)),
    )


def _obstacles_to_following(
    document: SourceServer, settings: Settings, offered: Mapping[DatabaseCollation, str]
) -> Iterator[str]:
    if document["version"] != settings.postgres_version:
        yield f"The source runs PostgreSQL {document['version']}, not {settings.postgres_version}."
        return
    if not document["superuser"]:
        yield "The user in --from is not a superuser."
        return
    files = document["files"]
    if "refusal" in files:
        yield f"The source refused the replication connection: {files['refusal']}."
        if document["pgha"]:
            yield (
                "The source is a pgha cluster, which must first allow replication. 1. In its env "
                "file, set PUBLISH to its hosts' addresses, and add its superuser to ALLOW (if "
                "set). 2. Run `apply` on it with this pgha version. 3. In --from, use the "
                "source's POSTGRES_USER and PGPORT."
            )
    if files["standby"]:
        yield "The source is a standby. Specify its primary."
    if settings.postgres_user not in files["superusers"]:
        theirs = files["superusers"][0]
        yield f"The source has no superuser {settings.postgres_user}. Set POSTGRES_USER={theirs}."
    if f" on {files['machine']}-" not in files["built"] or "linux" not in files["built"]:
        yield (
            f"The source runs on a different platform from this cluster ({files['machine']} "
            f"Linux): {files['built']}."
        )
    if (files["page_bytes"], files["segment_bytes"]) != (PAGE_BYTES, SEGMENT_BYTES):
        yield "The source's block_size is not 8 kB, or its wal_segment_size is not 16 MB."
    if files["tablespaces"]:
        yield f"--follow cannot copy the source's tablespaces: {', '.join(files['tablespaces'])}."
    for each, version in offered.items():
        if version != each.actual:
            yield (
                f"Collation version mismatch: {each.database} uses {LIBRARIES[each.provider]} "
                f"{each.actual or 'of another system'} ({each.locale}), but the image has "
                f"{version}. Index scans would miss rows."
            )


def plan_following(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    theirs: FollowedServer,
    *,
    force: bool,
) -> Plan:
    """Plan to create the nodes and make them follow the source server.

    Raises Refused with all obstacles.
    """
    # `plan_empty_nodes` accepts the remains of an interrupted `init` even if they are in use, so
    # check that here.
    if not force and any(may_have_served(state, site, n) for n in provision.topology.nodes):
        raise Refused(
            "The nodes already contain cluster data.",
            next=inv("status"),
            details=(
                "To start over, run inv stop, then repeat `init` with -f. The data will be "
                "moved to aside/ subdirectories, not deleted.",
            ),
            unchanged=True,
        )
    made = init.plan_empty_nodes(state, site, provision, cluster_secrets, force=force)
    return _follow_source_plan(state, theirs, made.stages, made.notes)


def plan_resumed_following(
    state: ClusterState, provision: Provision, theirs: FollowedServer
) -> Plan:
    """Plan to resume following on existing nodes, keeping their copies.

    Raises Refused.
    """
    _require_same_source(state, theirs)
    if _is_detached(state, state.topology.home):
        raise Refused(
            "Cannot use --follow after --take-over began.", next=TAKE_OVER, unchanged=True
        )
    return _follow_source_plan(state, theirs, _start_container_stages(state, provision), ())


def _follow_source_plan(
    state: ClusterState, source: FollowedServer, before: tuple[Stage, ...], notes: tuple[str, ...]
) -> Plan:
    follows = tuple(
        step_on_running_node(
            f"Set up {node.name} as a standby of the source server",
            node.name,
            verb(verbs.Mirror(source.server), COPY_S),
            has_role(node.name, Role.STANDBY),
        )
        for node in state.topology.data_nodes
    )
    return Plan(
        f"Replicate the source server to {state.topology.cluster}",
        stages(*before, follows),
        notes=(
            *notes,
            *source.lacking,
            _FAILOVER_NOTE if source.pgha else _SLOTS_NOTE,
            "The cluster is not serving clients yet. Once the nodes are replicating, stop the "
            "applications and run this command with --take-over instead of --follow.",
        ),
    )


def plan_take_over(
    state: ClusterState,
    site: Site,
    provision: Provision,
    cluster_secrets: ClusterSecrets,
    theirs: FollowedServer,
) -> Plan:
    """Plan `--take-over`: the nodes fetch the source's last WAL and become the cluster.

    After an interrupted run, plan the remaining steps. Raises Refused.
    """
    _require_same_source(state, theirs)
    if state.is_made:
        return Plan(f"{state.topology.cluster} has already taken over from the source server.")
    if any(node.report and node.report.assignment.term for node in state.nodes):
        return init.init(state, site, provision, cluster_secrets)
    return _plan_first_take_over(state, provision, theirs)


def _plan_first_take_over(
    state: ClusterState, provision: Provision, source: FollowedServer
) -> Plan:
    topology, term = provision.topology, source.timeline + 1
    home = topology.home
    _require_ready(state, source)
    password = provision.settings.postgres_password
    promote = step_on_running_node(
        f"Promote {home} to primary",
        home,
        verb(verbs.TakeOver(term, password), COPY_S),
        Condition(
            f"{home} is on timeline {term}", (home,), lambda s: s.node(home).timeline == term
        ),
    )
    return Plan(
        f"Switch over from the source server to {topology.cluster}",
        stages(
            *_start_container_stages(state, provision),
            tuple(init.add_pgpool_roles_steps(provision)),
            # The future primary detaches last, so that no other node has more of the source's WAL.
            tuple(_detach_step(n.name, source) for n in topology.data_nodes if n.name != home),
            _detach_step(home, source),
            promote,
            *init.startup_stages(state, provision, term, copies=False),
        ),
        loses=_lost_writes_warning(state, source),
        notes=(
            "Not copied: server configuration, replication slots, and rows of unlogged tables.",
            "For logins without TLS, Pgpool-II needs each password: inv user.passwords",
            "The source server is still running. Shut it down so that no client writes to it.",
        ),
    )


def _require_ready(state: ClusterState, source: FollowedServer) -> None:
    for node in state.topology.data_nodes:
        follows = _follow_status(state, node.name) and state.node(node.name).role is Role.STANDBY
        if not follows and not _is_detached(state, node.name):
            raise Refused(
                f"{node.name} is not replicating from the source.", next=FOLLOW, unchanged=True
            )
    if source.prepared:
        raise Refused(
            "Cannot migrate: the source server has prepared transactions.",
            next="commit or roll back the transactions in pg_prepared_xacts on the source server",
            unchanged=True,
        )


def _require_same_source(state: ClusterState, source: FollowedServer) -> None:
    """Raise Refused if a node's data is not a copy of the source server."""
    for node in state.nodes:
        data = node.report.data if node.report else None
        if data is not None and data.system_identifier != source.identifier:
            raise Refused(
                f"{node.name} is not a copy of the server given in --from.",
                next=inv("status"),
                unchanged=True,
            )


def _lost_writes_warning(state: ClusterState, source: FollowedServer) -> str:
    if _is_detached(state, state.topology.home):
        return (
            "An earlier `init --take-over` stopped replication. Writes to the source server since "
            "then will be missing from this cluster."
        )
    if source.clients:
        clients = "; ".join(f"user {c.replace(' in ', ', database ', 1)}" for c in source.clients)
        return (
            f"Clients are still connected to the source server ({clients}). Anything they write "
            "from now on will be missing from this cluster."
        )
    return ""


def _start_container_stages(state: ClusterState, provision: Provision) -> tuple[Stage, ...]:
    """Return the stages that start every node's container.

    A host may have restarted since the copy began.
    """
    topology = provision.topology
    stopped = [n for n in state.nodes if n.container in NOT_RUNNING]
    return stages(
        tuple(
            create_container(provision, topology.node(n.name), instead=n.half_made)
            for n in stopped
            if n.container is ContainerStatus.MISSING
        ),
        tuple(start_container(topology, n.name) for n in stopped),
    )


def _detach_step(name: str, source: FollowedServer) -> Step:
    return step_on_running_node(
        f"Fetch the source server's last WAL on {name}",
        name,
        verb(verbs.LeaveMirror(source.server), COPY_S),
        Condition(f"{name} is detached from the source", (name,), lambda s: _is_detached(s, name)),
    )


def _follow_status(state: ClusterState, name: str) -> Mirror | None:
    report = state.node(name).report
    return report.mirror if report else None


def _is_detached(state: ClusterState, name: str) -> bool:
    found = _follow_status(state, name)
    return found is not None and found.left


Original = FollowedServer  # Its name in earlier releases.
