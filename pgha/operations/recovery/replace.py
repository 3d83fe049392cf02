"""Plans `recovery --force` for a node that has lost its directories, with its disk or host.

Such a node has lost the record of its votes and all WAL that it had acknowledged. So it must take
no part in elections until it has everything that the primary has. The marker of an unfinished
`init` tells its agent so until the last step. Does no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace

from pgha.checks.preflight import (
    format_aside_directories,
    node_rebuild_obstacles,
    non_empty_volumes,
    removes_an_obstacle,
)
from pgha.checks.site import Site
from pgha.commands import docker
from pgha.commands.base import Command, Secret
from pgha.messages.advice import inv
from pgha.messages.errors import Refused
from pgha.messages.problem import on_host
from pgha.operations.apply.backups import lowered_retention
from pgha.operations.apply.refusals import RESTORE_DIRECTORIES_HINT
from pgha.operations.networks import network_stages
from pgha.operations.plan import Plan, Run, Step, stages, step_on_running_node, unchecked_step
from pgha.operations.poolers import run_pooler_if_enabled
from pgha.operations.recovery.rejoin import (
    add_voter_step,
    has_valid_slot,
    is_voter,
    pgpool_routing_steps,
    primary_to_follow,
    retain_wal_step,
)
from pgha.operations.steps import (
    confirm_if_possible,
    create_and_start_container,
    first_copy,
    follow,
    mark_initialized,
)
from pgha.programs.sending import program
from pgha.protocol import paths
from pgha.provision.certificates import certificate_names
from pgha.provision.container import Provision
from pgha.provision.files import (
    AUTHORIZED,
    KNOWN_HOSTS,
    PGHA_DIR,
    POOL_PASSWD,
    File,
    authorized_keys_line,
    known_hosts_line,
    node_directories,
    node_files,
    prepare_call,
    sizing_on_host,
)
from pgha.provision.keys import ClusterSecrets
from pgha.provision.shared import NODE, SETTINGS_CONF, SharedConfig
from pgha.settings.topology import Node
from pgha.status.reverted_data import describe_reverted_data
from pgha.status.state import NOT_RUNNING, ClusterState, NodeState


def lost_nodes(state: ClusterState, site: Site) -> frozenset[str]:
    """Return the nodes that are not running and whose files are missing from their hosts.

    site: has no hosts if there was no reason to inspect them.
    """
    if not site.hosts:
        return frozenset()
    return frozenset(
        n.name for n in unreadable_nodes(state) if is_lost(site, state.topology.node(n.name))
    )


def require_same_directories(state: ClusterState, site: Site) -> None:
    """Raise Refused if all data seems lost only because the env file names other directories.

    The containers then still use the real ones, and a restore or `init` would be the wrong advice.
    """
    if lost_nodes(state, site) != set(state.topology.names):
        return
    for node in state.topology.nodes:
        used = sorted(path for name, path in site.of(node).mounted if name == node.container)
        if used and node.volumes.etc_pgpool not in used:
            raise Refused(
                f"The env file names {node.volumes.etc_pgpool} for {node.name}, which does not "
                "have the cluster's files.",
                next=RESTORE_DIRECTORIES_HINT,
                details=(
                    f"Its container uses {', '.join(used)}.",
                    "Only if those are lost: inv restore --to latest --in-place",
                ),
                unchanged=True,
            )


def unreadable_nodes(state: ClusterState) -> tuple[NodeState, ...]:
    """Return the nodes that are not running, and whose volumes could not be read either."""
    return tuple(n for n in state.nodes if n.container in NOT_RUNNING and n.report is None)


def needs_rebuild(state: ClusterState, site: Site, name: str) -> bool:
    """Tell whether `recovery --force` must rebuild the node from nothing.

    That is so if its files are lost, or if its host, like a new one, has no image with which to
    check.
    """
    if name not in {n.name for n in unreadable_nodes(state)}:
        return False
    node = state.topology.node(name)
    facts = site.of(node)
    return is_lost(site, node) or (not facts.error and not facts.image)


def is_lost(site: Site, node: Node) -> bool:
    """Tell whether essential files of the node are missing, or a rebuild was interrupted.

    A volume that cannot be inspected does not count as lost, and the WAL archive may be empty.
    """
    facts, places = site.of(node), node.volumes
    seen = {path: facts.volume(path) for path in places.all()}
    own = seen[places.etc_pgpool]
    if own is None or any(v is not None and v.problem for v in seen.values()):
        return False
    bare = {path for path, volume in seen.items() if volume is not None and not volume.entries}
    no_node = own.initialising or PGHA_DIR.rpartition("/")[2] not in own.entries
    return no_node or bool(bare - {places.postgres_archive})


def plan_replacement(
    state: ClusterState, site: Site, provision: Provision, shared_config: SharedConfig, name: str
) -> Plan:
    """Plan to rebuild the node `name` from nothing, as a follower of the primary.

    The contents of its directories are moved aside.

    shared_config: the shared configuration as the primary has it, with new keys for this node.

    Raises Refused with all obstacles.
    """
    topology = state.topology
    primary, node = primary_to_follow(state), topology.node(name)
    # Other hosts may be unreachable; the rebuild uses only those that respond.
    there = Site(tuple(h for h in site.hosts if not h.error or h.name == node.host))
    found = node_rebuild_obstacles(state, there, provision, node)
    if found:
        remedy = inv("build") if removes_an_obstacle(inv("build"), found) else ""
        raise Refused(f"{name} cannot be rebuilt.", next=remedy, details=found)
    term, cluster_secrets = primary.timeline or 0, shared_config.cluster_secrets
    others = [n for n in state.nodes if n.name != name and n.answers]
    absent = [n.name for n in state.nodes if n.name != name and not n.answers]
    joining = [state.node(name)]
    known, votes = has_valid_slot(state, name), is_voter(state, name)
    moved = non_empty_volumes(there, node)
    older = describe_reverted_data(state, primary)
    return Plan(
        f"Rebuild {on_host(name, node.host)} as a replica of {primary.name}",
        stages(
            *network_stages(there, provision),
            tuple(
                add_ssh_keys_step(topology.node(n.name), cluster_secrets, topology.node(name))
                for n in others
            ),
            prepare_rebuilt_node_step(there, provision, shared_config, node, bool(moved)),
            create_and_start_container(provision, node, tuple(n.name for n in others)),
            None if known else retain_wal_step(state, name),
            first_copy(name, primary.name, term) if node.carries_data else None,
            follow(name, primary.name, term),
            confirm_if_possible(state, primary, (name,)),
            None if votes else add_voter_step(state, name),
            pgpool_routing_steps(state, primary.name, joining),
            run_pooler_if_enabled(provision, shared_config.node, node),
            mark_initialized(name),
        ),
        loses=f"Acknowledged writes may be lost: {older}" if older else "",
        notes=tuple(_notes_after_replacement(primary.name, name, absent, cluster_secrets, moved)),
    )


def _notes_after_replacement(
    primary: str,
    name: str,
    absent: list[str],
    cluster_secrets: ClusterSecrets,
    moved: tuple[str, ...],
) -> Iterator[str]:
    if moved:
        yield (
            "The previous files were moved to "
            f"{format_aside_directories(moved, cluster_secrets.stamp)}."
        )
    if absent:
        names, several = " and ".join(absent), len(absent) > 1
        yield (
            f"{names} did not respond and {'are' if several else 'is'} missing {name}'s new SSH "
            "keys, which WAL transfers need. Copy known_hosts and authorized_keys in "
            f"~postgres/.ssh from {primary} to {names}, or rebuild {names}."
        )


def add_ssh_keys_step(to: Node, cluster_secrets: ClusterSecrets, node: Node) -> Step:
    """Return the step that gives the node `to` the SSH keys with which `node` fetches WAL."""
    lines = (authorized_keys_line(cluster_secrets, node), known_hosts_line(cluster_secrets, node))
    keys = Secret("".join(f"{line}\n" for line in lines))
    places = (AUTHORIZED, node.name, KNOWN_HOSTS, node.address)
    command = Command((*program("node_keys.sh"), *places), keys, "postgres")
    return step_on_running_node(
        f"Add {node.name}'s new SSH keys to {to.name}",
        to.name,
        Run((docker.exec_in(to.container, command),)),
    )


def prepare_rebuilt_node_step(
    site: Site, provision: Provision, shared_config: SharedConfig, node: Node, aside: bool
) -> Step:
    """Return the step that creates a node's directories, keys and configuration.

    It runs as root in a helper container.
    """
    facts = site.of(node)
    memory = {node.host: facts.memory_for(provision.topology.cluster)}
    size = sizing_on_host(provision, node, memory, shared_config.max_connections)
    made = _with_shared_settings(
        node_files(provision, shared_config.cluster_secrets, node, size),
        shared_config,
        provision,
        node,
    )
    stamp = shared_config.cluster_secrets.stamp if aside else None
    call = prepare_call(node_directories(provision, node), made, stamp)
    removal = (docker.remove(node.container),) if node.container in dict(facts.containers) else ()
    run = Run((*removal, provision.helper(node, call.words, call.stdin)))
    title = f"Prepare {node.name}'s directories and files"
    return unchecked_step(f"{title}, moving old files aside" if aside else title, node.name, run)


def _with_shared_settings(
    made: Iterable[File], shared_config: SharedConfig, provision: Provision, node: Node
) -> Iterator[File]:
    """Yield the node's files, with the cluster-wide values taken from the other nodes.

    Those values must match even if the env file has changed since. Pgpool-II also gets the same
    roles as on the other nodes.
    """
    own = {
        **shared_config.node,
        "node": node.name,
        "kind": node.kind.value,
        "image": provision.image,
    }
    if "certificate_names" in own:
        own["certificate_names"] = certificate_names(provision.topology, node)
    if not node.pooler:
        own.pop("pooler_port", None)
    as_there = {
        NODE: Secret(json.dumps(own, indent=2) + "\n"),
        POOL_PASSWD: shared_config.pool_passwd,
        SETTINGS_CONF: shared_config.settings,
    }
    for file in made:
        # Only `apply` lowers the retention, since an older image would act on it at once.
        theirs = shared_config.backups.get(file.path, "")
        if theirs and lowered_retention(theirs, file.content.reveal()):
            as_there[file.path] = Secret(theirs)
        yield replace(file, content=as_there.get(file.path, file.content))
    for path in (str(each.known) for each in paths.REPOSITORIES.values()):
        if path in shared_config.backups:
            yield File(path, Secret(shared_config.backups[path]))
    yield from (File(path, Secret(text)) for path, text in shared_config.rotation.items())
