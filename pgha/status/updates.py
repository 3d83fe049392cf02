"""Finds software on the nodes that needs an update, without querying a package mirror.

Pure.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence

from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol import old_images, verbs
from pgha.protocol.report import PoolerProgram, Report
from pgha.protocol.updates import TRIAL, UpdateRecord
from pgha.protocol.versions import Program
from pgha.status.advisories import Advisory, describe_vulnerable, unfixed
from pgha.status.state import ClusterState

UPDATE_REMEDY = inv("update")
# `update` does not move the nodes to another release of pgha.
REBUILD_REMEDY = inv("build", fresh=True).then(inv("apply"))
MAX_IMAGE_AGE_DAYS = 60


def update_remedy(state: ClusterState) -> Remedy:
    """Return the command that gives these nodes the newest packages."""
    is_able = all(old_images.knows(n.report, verbs.RecordUpdate) for n in state.answering)
    return UPDATE_REMEDY if is_able else REBUILD_REMEDY


def latest_record(state: ClusterState) -> UpdateRecord:
    """Return the newest record of updates that any node has."""
    found = (n.report.update for n in state.nodes if n.report and n.report.update)
    return max(found, key=lambda each: each.serial, default=UpdateRecord())


def finish_remedy(record: UpdateRecord) -> Remedy:
    """Return the command that finishes an interrupted update."""
    needs_check = record.phase == TRIAL and record.baseline is not None
    return inv("update", check="COMMAND") if needs_check else UPDATE_REMEDY


def unfinished_update_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for an unfinished update. The nodes cannot tell whether it still runs."""
    if (record := latest_record(state)).phase:
        message = "An update is running, or was interrupted."
        yield Problem("update-unfinished", None, message, finish_remedy(record))


def reverted_update_problems(state: ClusterState) -> Iterator[Problem]:
    record = latest_record(state)
    if record.went_back and record.phase != TRIAL:
        message = f"The last update was rejected or undone. {record.went_back}"
        yield Problem("update-reverted", None, message, retry_remedy())


def retry_remedy(check: str | None = None) -> Remedy:
    """Return the ways to update after a rejection, with the check that the operator has used."""
    quoted = check and shlex.quote(check)
    return Remedy(
        "wait for newer packages and run ",
        inv("update", check=quoted),
        ", or remove the cause and run ",
        inv("update", retry=True, check=quoted),
    )


def packages_dates(state: ClusterState) -> dict[str, float]:
    """Return the time at which each node's packages were downloaded, by node name."""
    reports = (node.report for node in state.answering if node.report)
    return {each.node: each.packages_date for each in reports if each.packages_date is not None}


def image_age_problems(
    dates: Mapping[str, float], now: float, remedy: Remedy = UPDATE_REMEDY
) -> Iterator[Problem]:
    """Yield a problem if some nodes' packages are older than MAX_IMAGE_AGE_DAYS.

    Times are in seconds since 1970.
    """
    days = {name: (now - date) / 86_400 for name, date in dates.items()}
    if names := [name for name, age in days.items() if age > MAX_IMAGE_AGE_DAYS]:
        message = (
            f"The image on {', '.join(names)} is {int(max(days.values()))} days old, and is "
            "probably missing security updates."
        )
        yield Problem("image-old", None, message, remedy)


def exposed_programs(report: Report, programs: Sequence[Program]) -> list[Program]:
    """Return those of a node's programs whose vulnerabilities count for it.

    A pooler reports its own PgBouncer. pgvector counts if a database has it or an owner may create
    it, and on an older image, which does not say.
    """
    extensions = report.findings.extensions if report.findings else ()
    has_vector = report.programs is None or "vector" in (*report.trusted_extensions, *extensions)
    unused = ("PgBouncer", *(() if has_vector else ("pgvector",)))
    return [each for each in programs if each.name not in unused]


def running_programs(state: ClusterState) -> dict[str, list[Program]]:
    """Return the exposed programs of each node that reports its programs."""
    reports = (node.report for node in state.answering if node.report)
    return {r.node: exposed_programs(r, r.programs) for r in reports if r.programs is not None}


def vulnerability_problems(
    programs: Mapping[str, Sequence[Program]], remedy: Remedy = UPDATE_REMEDY
) -> Iterator[Problem]:
    """Yield a problem if a program has a known vulnerability.

    programs: by the place where they run, such as a node.
    """
    if places := [place for place, each in programs.items() if describe_vulnerable(each)]:
        found = describe_vulnerable(each for place in places for each in programs[place])
        message = f"The image on {', '.join(places)} lacks security fixes. {found}"
        yield Problem("image-vulnerable", None, message, remedy)


def _unfixed_in_pooler(program: PoolerProgram | None) -> list[Advisory]:
    # A pooler that reports no version is older than all fixes.
    version, fixes = (program.version, program.fixes) if program else ("0", ())
    return unfixed(Program("PgBouncer", version, fixes))


def pooler_version_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield problems for running poolers that are missing a security fix or pgha's patch."""
    reports = (node.report for node in state.answering if node.report and node.report.pooler)
    programs = {report.node: report.pooler_program for report in reports}
    found = {name: _unfixed_in_pooler(program) for name, program in programs.items()}
    if names := [name for name, advisories in found.items() if advisories]:
        effects = {f"{each.name}, which {each.effect}" for n in names for each in found[n]}
        message = (
            f"PgBouncer on {', '.join(names)} may be vulnerable to "
            f"{', and to '.join(sorted(effects))}. If untrusted clients could reach PgBouncer, "
            "change all passwords after the update."
        )
        if any(each and not each.patched for each in map(programs.get, names)):
            message += " If the build cannot patch PgBouncer, turn it off with POOLER_PORT=0."
        yield Problem("pooler-vulnerable", None, message, update_remedy(state))
    if names := [n for n, each in programs.items() if each and not each.patched]:
        message = (
            f"PgBouncer on {', '.join(names)} is missing pgha's fixes for two problems. Clients "
            "may be disconnected during a failover instead of being queued. With TLS=required, "
            "PgBouncer may crash on reload."
        )
        remedy = "make sure that applications reconnect (docs/reference/images.md)"
        yield Problem("pooler-unpatched", None, message, remedy)


def commit_module_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if servers with a quorum lack the commit module, unless it is turned off."""
    servers = {n.name: n.postgres for n in state.answering if n.postgres and n.postgres.quorum}
    if names := [name for name, each in servers.items() if each.commits_unprotected is not False]:
        message = (
            f"PostgreSQL on {', '.join(names)} runs without pgha's commit module. A failover can "
            "lose a commit that a client's timeout has cancelled, although its retry succeeded."
        )
        yield Problem("commits-unprotected", None, message, REBUILD_REMEDY)
