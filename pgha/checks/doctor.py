"""Turns the facts that `doctor` collected into findings, check by check.

Does no I/O.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Mapping
from dataclasses import replace

from pgha.checks.drift import KEY_FILES, NodeFileDigests, drifted_files
from pgha.checks.facts import Facts, HostFacts, NodeFacts
from pgha.checks.findings import Checkup, fine, warning, wrong
from pgha.checks.managers import CODE as MANAGERS
from pgha.checks.updates import missing_fix_remedy
from pgha.checks.vitals import Disk, Vitals
from pgha.commands.docker_output import EngineInfo
from pgha.commands.pgpool import is_pgha_build
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import PghaError
from pgha.messages.problem import Level, Problem
from pgha.protocol.container_limits import insufficient_limits
from pgha.protocol.disk_space import FILLING_SHARE
from pgha.settings.variables import Settings
from pgha.status.disks import DISK_WARNING_BYTES, DISK_WARNING_SHARE, inode_advice
from pgha.status.problems import short_image_id
from pgha.status.state import ClusterState
from pgha.status.updates import UPDATE_REMEDY, running_programs

# pgha's safety does not depend on clocks (docs/safety.md). Clock skew matters only for comparing
# logs, histories and certificate dates across hosts.
CLOCK_WARNING_S = 1.0
# The age at which a key should be rotated; NIST SP 800-57 recommends one to two years.
KEY_WARNING_DAYS = 730
DAY_S = 86_400
MEGABYTE = 1024 * 1024
# File system types, as stat(1) names them, that lose all data at reboot (_VOLATILE) or can cause
# problems for PostgreSQL (_DOUBTFUL).
_VOLATILE = frozenset({"tmpfs", "ramfs"})
_DOUBTFUL = frozenset({"nfs", "cifs", "smb2", "fuseblk", "fuse", "overlayfs", "v9fs"})
# Kernel settings; see PostgreSQL 17, "Managing Kernel Resources", "Linux Memory Overcommit".
_OVERCOMMIT_ALWAYS = 1
_SWAPPINESS = 10
# The problems of `status` that `Facts.contents` and `Facts.production` cover in more detail.
_CHECKED_ELSEWHERE = ("sequence-low", "no-repository")


def run_checks(facts: Facts) -> Checkup:
    """Run all checks: first on the hosts, then between the hosts, then on the nodes."""
    return Checkup(
        facts.cluster,
        (
            *(finding for host in facts.hosts for finding in _check_host(facts, host)),
            *_check_clocks(facts),
            *_check_image_ids(facts),
            *_check_networks(facts),
            *facts.latency,
            *facts.exposure,
            *(warning("image", None, m, "See docs/reference/images.md.") for m in facts.testing),
            *_check_passwords(facts),
            *facts.repository,
            *facts.drifted,
            *facts.updates,
            *(finding for node in facts.nodes for finding in _check_node(facts, node)),
            *_check_published_ports(facts),
            *facts.public_name,
            *_check_c_locale(facts),
            *_check_collation_versions(facts),
            *_check_server_settings(facts),
            *facts.contents,
            *facts.production,
            *(replace(p, code="cluster") for p in facts.news if p.code not in _CHECKED_ELSEWHERE),
            *_check_cluster_verdict(facts),
        ),
    )


def with_missing_fix_advice(facts: Facts, state: ClusterState, settings: Settings) -> Facts:
    """Replace the advice to update a vulnerable image, if the mirror has no update for it."""
    if not facts.updates or any(each.level is not Level.FINE for each in facts.updates):
        return facts
    programs = [each for listed in running_programs(state).values() for each in listed]
    remedy = missing_fix_remedy(programs, settings)

    def advised(each: Problem) -> Problem:
        is_loop = each.code.endswith("-vulnerable") and Remedy(each.remedy).is_one_of(UPDATE_REMEDY)
        return replace(each, remedy=remedy) if is_loop else each

    return replace(facts, news=tuple(map(advised, facts.news)))


def _could_not_check(
    check: str, where: str | None, error: PghaError, remedy: str = inv("doctor")
) -> Problem:
    """Return the finding for a check that could not be run.

    remedy: the remedy to suggest if the error has none.
    """
    return wrong(check, where, " ".join((error.message, *error.details[:1])), error.next or remedy)


# --- Checks of one host ---


def _check_host(facts: Facts, host: HostFacts) -> Iterator[Problem]:
    if isinstance(host.vitals, PghaError):
        yield _could_not_check("reach", host.name, host.vitals)
    else:
        if not facts.single:
            yield fine("reach", host.name, f"Reachable as user {host.vitals.user}.")
        yield from _check_memory(host.name, host.vitals)
        yield from _check_disks(host.name, host.vitals)
    yield from _check_docker(host)
    yield from _check_container_limits(host)
    if isinstance(host.engine, EngineInfo) and not host.image_id:
        yield wrong("image", host.name, f"Image {facts.image} is missing.", inv("build"))


def _check_docker(host: HostFacts) -> Iterator[Problem]:
    engine = host.engine
    if engine is None:
        return
    if isinstance(engine, PghaError):
        yield _could_not_check("docker", host.name, engine, "docker info")
        return
    summary = f"Docker {engine.version}, {engine.storage_driver}"
    if engine.required_version:
        message = f"{summary}: versions older than {engine.required_version} are untested."
        remedy = f"Install Docker {engine.required_version} or later on this host."
        yield wrong("docker", host.name, message, remedy)
    elif engine.storage_driver == "vfs":
        message = f"{summary}: this storage driver copies the whole image for every container."
        yield warning("docker", host.name, message, "Switch Docker to the overlay2 storage driver.")
    else:
        yield fine("docker", host.name, f"{summary}.")


def _check_container_limits(host: HostFacts) -> Iterator[Problem]:
    if host.limits is None:
        return
    if isinstance(host.limits, PghaError):
        yield warning("limits", host.name, host.limits.message, inv("build").then(inv("doctor")))
        return
    found = list(insufficient_limits(host.limits))
    for number, (message, remedy) in enumerate(found):
        level = wrong if number == 0 and not host.limits.signals else warning
        yield level("limits", host.name, message, remedy)
    if not found:
        yield fine("limits", host.name, "Containers have enough files and processes, and signals.")


def _check_memory(name: str, vitals: Vitals) -> Iterator[Problem]:
    total, free = (each // MEGABYTE for each in (vitals.memory_bytes, vitals.available_bytes))
    if vitals.overcommit == _OVERCOMMIT_ALWAYS:
        yield warning(
            "memory",
            name,
            "vm.overcommit_memory is 1, so running out of memory triggers the OOM killer.",
            "sysctl -w vm.overcommit_memory=0, and persist it in /etc/sysctl.d",
        )
    if vitals.swap_bytes and vitals.swappiness > _SWAPPINESS:
        yield warning(
            "memory",
            name,
            f"Swap is enabled and vm.swappiness is {vitals.swappiness}. A database that is swapped "
            "out responds slowly and can appear to be down.",
            f"sysctl -w vm.swappiness={_SWAPPINESS}, and persist it in /etc/sysctl.d",
        )
    yield fine("memory", name, f"{total} MB of memory, {free} MB available.")


def _check_disks(name: str, vitals: Vitals) -> Iterator[Problem]:
    seen: set[tuple[str, int]] = set()
    for disk in vitals.disks:
        # Report each file system once, even if it holds several of the directories.
        if (disk.kind, disk.total_bytes) not in seen:
            seen.add((disk.kind, disk.total_bytes))
            yield _check_disk(name, disk)


def _check_disk(name: str, disk: Disk) -> Problem:
    summary = f"{disk.path}: {disk.kind}, {disk.free_bytes // MEGABYTE} MB free"
    if disk.kind in _VOLATILE:
        lost = f"{summary}. Data on this file system is lost when the host restarts."
        return wrong("disk", name, lost, "Put VOLUME_ROOT and all volumes on a real disk.")
    low = disk.free_bytes < DISK_WARNING_SHARE * disk.total_bytes
    if low or disk.free_bytes < DISK_WARNING_BYTES:
        return warning("disk", name, f"{summary}. Disk space is low.", "Free up or add disk space.")
    if disk.inodes.used_share >= FILLING_SHARE:
        message = f"{summary}, but only {disk.inodes.free:,} inodes."
        return warning("disk", name, message, inode_advice(name, disk.path))
    if disk.kind in _DOUBTFUL:
        message = f"{summary}. Check that fsync is durable on this file system."
        return warning("disk", name, message, "Prefer ext4 or xfs on a local disk.")
    return fine("disk", name, f"{summary}.")


# --- Checks between hosts ---


def _check_clocks(facts: Facts) -> Iterator[Problem]:
    reachable = [h for h in facts.hosts if isinstance(h.vitals, Vitals)]
    for host in reachable:
        assert isinstance(host.vitals, Vitals)
        if host.vitals.synchronised is False:
            remedy = "timedatectl set-ntp true (or chrony)"
            yield warning("clock", host.name, "The clock is not synchronised.", remedy)
    if len(reachable) < 2:
        return
    middle = statistics.median(h.offset_s for h in reachable)
    apart = [(h, h.offset_s - middle) for h in reachable]
    far = [(h, s) for h, s in apart if abs(s) - h.uncertain_s > CLOCK_WARNING_S]
    for host, seconds in far:
        how = f"{abs(seconds):.1f} s {'ahead of' if seconds > 0 else 'behind'} the other hosts"
        yield warning("clock", host.name, f"The clock is {how}.", "timedatectl status")
    if not far:
        most = max(abs(s) + h.uncertain_s for h, s in apart)
        yield fine("clock", None, f"The hosts' clocks are in sync (within {most:.2f} s).")


def _check_image_ids(facts: Facts) -> Iterator[Problem]:
    ids = {h.name: h.image_id for h in facts.hosts if h.image_id}
    if len(set(ids.values())) > 1:
        listed = ", ".join(f"{short_image_id(each)} on {name}" for name, each in ids.items())
        yield wrong("image", None, f"Node image IDs differ between hosts: {listed}.", inv("build"))
    elif ids:
        each = next(iter(ids.values()))
        where = "" if facts.single else " on every host that has it"
        yield fine("image", None, f"Image {facts.image} has ID {short_image_id(each)}{where}.")


def _check_networks(facts: Facts) -> Iterator[Problem]:
    if facts.networks is None:
        return
    if isinstance(facts.networks, PghaError):
        yield _could_not_check("networks", None, facts.networks)
        return
    for sentence in facts.networks:
        yield wrong("networks", None, sentence, "See docs/reference/networks.md.")
    managers = [each for each in facts.problems if each.code == MANAGERS]
    yield from (wrong("networks", None, each.message, each.remedy) for each in managers)
    # Without the image, a host's routes could not be read, so success cannot be claimed.
    if not (facts.networks or managers) and all(host.image_id for host in facts.hosts):
        message = "No Docker Swarm problems found, and Swarm's ports are open between the hosts."
        yield fine("networks", None, "No subnet conflicts found." if facts.single else message)


def _check_passwords(facts: Facts) -> Iterator[Problem]:
    for each in facts.exposures:
        # File permissions on the operator's machine are the operator's choice, so they only warn.
        level = Level.WRONG if each.code == "default-passwords" else Level.WARNING
        yield replace(each, code="passwords", level=level)


# --- Checks of nodes ---


def _check_node(facts: Facts, node: NodeFacts) -> Iterator[Problem]:
    host = next(h for h in facts.hosts if h.name == node.host)
    if not node.exists:
        return
    if isinstance(host.vitals, Vitals) and host.vitals.systemd and node.name not in host.units:
        message = f"The node will not start automatically when {host.name} boots."
        yield warning("units", node.name, message, inv("units"))
    if node.name in host.units_off and node.held is not None:
        message = "The node's systemd unit is inactive, so its container will not be restarted."
        yield warning("units", node.name, message, inv("units"))
    if node.pgpool and not is_pgha_build(node.pgpool):
        message = f"Pgpool-II {node.pgpool} in the image has known bugs that affect applications."
        yield warning(
            "image",
            node.name,
            message,
            Remedy("set PGPOOL_SUITE=auto in the env file and run ", inv("build")).then(
                inv("apply")
            ),
        )
    if isinstance(node.held, PghaError):
        yield _could_not_check("configuration", node.name, node.held, inv("status"))
    elif node.held is not None:
        yield _check_configuration(node.name, node.held, node.wanted or {})
        yield from _check_keys(facts, node.name, node.held)


def _check_configuration(
    name: str, node_files: NodeFileDigests, wanted: Mapping[str, str]
) -> Problem:
    files = drifted_files(node_files, wanted)
    if not files:
        return fine("configuration", name, "The configuration files match the env file.")
    message = f"These configuration files do not match the env file: {', '.join(files)}."
    return warning("configuration", name, message, inv("apply", dry_run=True))


def _check_keys(facts: Facts, name: str, node_files: NodeFileDigests) -> Iterator[Problem]:
    written = [node_files.written_s[path] for path in KEY_FILES if path in node_files.written_s]
    missing = [path for path in KEY_FILES if path not in node_files.written_s]
    if missing:
        message = f"These key files are missing from the node's container: {', '.join(missing)}."
        yield wrong("keys", name, message, inv("status"))
    if not written:
        return
    days = int((facts.now_s - min(written)) // DAY_S)
    message = f"The oldest of the node's SSH, agent and Pgpool-II keys is {days} days old."
    if days > KEY_WARNING_DAYS:
        yield warning("keys", name, message, inv("rotate"))
    else:
        yield fine("keys", name, message)


def _check_published_ports(facts: Facts) -> Iterator[Problem]:
    for name, silent in facts.outside.items():
        if silent:
            message = f"Published ports are unreachable from this machine: {'; '.join(silent)}."
            remedy = Remedy(
                inv("apply"), " if you just changed PUBLISH; otherwise open the firewall ports"
            )
            yield wrong("publish", name, message, remedy)
        else:
            yield fine("publish", name, "The published ports are reachable from this machine.")


def _check_c_locale(facts: Facts) -> Iterator[Problem]:
    if facts.ascii_only:
        message = (
            "Full-text search and pg_trgm miss non-ASCII words in databases that use the C "
            f"locale: {', '.join(facts.ascii_only)}."
        )
        remedy = "Copy the data into new databases with a UTF-8 locale (docs/guides/upgrading.md)."
        yield warning("letters", None, message, remedy)


def _check_collation_versions(facts: Facts) -> Iterator[Problem]:
    if facts.mis_sorted:
        message = (
            "Collation version mismatch (C library or ICU). Indexes in these databases may miss "
            f"rows: {', '.join(facts.mis_sorted)}."
        )
        yield wrong("sorting", None, message, "Rebuild their indexes (docs/reference/images.md).")


def _check_server_settings(facts: Facts) -> Iterator[Problem]:
    if facts.suggested_settings:
        lines = "; ".join(facts.suggested_settings)
        yield warning(
            "settings",
            None,
            f"Recommended PostgreSQL settings are not set: {lines}.",
            Remedy(
                f"Add these lines, or your own values, to {facts.settings_file} "
                "(docs/guides/sizing.md)"
            ).then("run ", inv("apply")),
        )


def _check_cluster_verdict(facts: Facts) -> Iterator[Problem]:
    if not facts.exists:
        again = "inv start to start from existing data directories"
        yield fine("cluster", None, f"No cluster found. Run inv init to create one, or {again}.")
    elif facts.verdict == "healthy":
        yield fine("cluster", None, "The cluster is healthy.")
    elif facts.verdict:
        finding, first = warning if facts.verdict == "degraded" else wrong, facts.problems[0]
        yield finding("cluster", None, f"Cluster is {facts.verdict}: {first.message}", first.remedy)
