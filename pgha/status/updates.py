"""Finds software on the nodes that needs an update, without querying a package mirror.

Pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pgha.messages.advice import inv
from pgha.messages.problem import Problem
from pgha.protocol.report import PoolerProgram, Report
from pgha.protocol.versions import Program
from pgha.status.advisories import Advisory, describe_vulnerable, unfixed
from pgha.status.state import ClusterState

UPDATE_REMEDY = inv("build", fresh=True).then(inv("apply"))
MAX_IMAGE_AGE_DAYS = 60


def packages_dates(state: ClusterState) -> dict[str, float]:
    """Return the time at which each node's packages were downloaded, by node name."""
    reports = (node.report for node in state.answering if node.report)
    return {each.node: each.packages_date for each in reports if each.packages_date is not None}


def image_age_problems(dates: Mapping[str, float], now: float) -> Iterator[Problem]:
    """Yield a problem if some nodes' packages are older than MAX_IMAGE_AGE_DAYS.

    Times are in seconds since 1970.
    """
    days = {name: (now - date) / 86_400 for name, date in dates.items()}
    if names := [name for name, age in days.items() if age > MAX_IMAGE_AGE_DAYS]:
        message = (
            f"The image on {', '.join(names)} is {int(max(days.values()))} days old, and is "
            "probably missing security updates."
        )
        yield Problem("image-old", None, message, UPDATE_REMEDY)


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


def vulnerability_problems(programs: Mapping[str, Sequence[Program]]) -> Iterator[Problem]:
    """Yield a problem if a program has a known vulnerability.

    programs: by the place where they run, such as a node.
    """
    if places := [place for place, each in programs.items() if describe_vulnerable(each)]:
        found = describe_vulnerable(each for place in places for each in programs[place])
        message = f"The image on {', '.join(places)} lacks security fixes. {found}"
        yield Problem("image-vulnerable", None, message, UPDATE_REMEDY)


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
        yield Problem("pooler-vulnerable", None, message, UPDATE_REMEDY)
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
        yield Problem("commits-unprotected", None, message, UPDATE_REMEDY)
