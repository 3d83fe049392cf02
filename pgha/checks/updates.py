"""Builds and evaluates the command that checks an image's packages for updates.

No I/O.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from pgha.checks.findings import fine, warning
from pgha.commands import docker
from pgha.commands.base import Command
from pgha.limits import MIRROR_S
from pgha.messages.advice import Remedy, inv
from pgha.messages.problem import Problem
from pgha.protocol.report import Report
from pgha.protocol.versions import Program
from pgha.provision.templating import read_template
from pgha.settings.variables import Settings
from pgha.status.advisories import REVIEWED, describe_vulnerable, unfixed
from pgha.status.updates import UPDATE_REMEDY, exposed_programs

# Always report updates of these packages: Debian ships some of their security fixes only in point
# releases, and neither PGDG nor the backports have a security suite.
_SERVERS = re.compile(r"postgresql-\d+|pgbouncer|pgpool2|pgvector|openssh")
# The exit codes of templates/updates.sh and timeout(1). apt's own messages are not shown, because
# they could contain a private URL.
_FAILURES = {69: "a package mirror is unreachable", 124: f"timed out after {MIRROR_S:.0f} s"}
_FROM_PGDG = ("PostgreSQL", "pgvector")
NO_FIX = "The image lacks a security fix, because no fixed version was available."


def update_check_command(image: str) -> Command:
    """Return the command that lists package updates for an image of any pgha release."""
    words = ("timeout", f"{MIRROR_S:.0f}", "sh", "-c", read_template("updates.sh"))
    return docker.run_helper(image, words, labels={}, network="bridge")


def missing_fix_remedy(programs: Sequence[Program], settings: Settings) -> Remedy:
    """Return what to do about vulnerable programs for which the mirror has no update."""
    wait = Remedy("wait until the mirror has a fixed version").then(UPDATE_REMEDY)
    if settings.pgdg or not any(unfixed(p) for p in programs if p.name in _FROM_PGDG):
        return wait
    return Remedy(Remedy("set PGDG=on").then(inv("build")).then(inv("apply")), "; or ", wait)


def missing_fix_note(programs: Sequence[Program], settings: Settings) -> str:
    """Return the warning about vulnerable programs for which the mirror has no update."""
    remedy = missing_fix_remedy(programs, settings)
    return f"{NO_FIX} {describe_vulnerable(programs)} To get the fix, {remedy}."


def missing_fix_notes(reports: Sequence[Report], settings: Settings) -> tuple[str, ...]:
    """Return a note about the vulnerabilities that the nodes have even with the newest packages.

    `build` has warned about a program that the cluster does not use, too, so that is explained.
    """
    every = dict.fromkeys(each for report in reports for each in report.programs or ())
    exposed = [*dict.fromkeys(p for r in reports for p in exposed_programs(r, r.programs or ()))]
    if describe_vulnerable(exposed):
        return (missing_fix_note(exposed, settings),)
    if found := describe_vulnerable(each for each in every if each.name == "pgvector"):
        return (f"{NO_FIX} {found} It matters only once a database has pgvector.",)
    return ()


def pending_updates(output: str) -> dict[str, tuple[str, str]]:
    """Return the installed and the newest version of each source package that has an update."""
    rows = (line.split() for line in reversed(output.splitlines()) if line.startswith("update "))
    return {name: (old, new) for _, name, old, new, _ in rows}


def failure_reason(status: int) -> str:
    """Return why `update_check_command` has exited with this status."""
    return _FAILURES.get(status, f"the check exited with code {status}")


def check_updates(host: str, status: int, output: str, remedy: Remedy = UPDATE_REMEDY) -> Problem:
    """Turn the result of `update_check_command` into a finding.

    For example, the line "update openssl 3.5.1-1 3.5.1-1+deb13u1 trixie-security/main" becomes a
    warning that names openssl.
    """
    if status:
        return update_check_failed(host, failure_reason(status))
    rows = [line.split() for line in output.splitlines() if line.strip()]
    # apt lists a package's newest version first.
    updates = [row[1:] for row in reversed(rows) if row[0] == "update"]
    versions = {name: f"{name} {new} (installed: {old})" for name, old, new, _ in updates}
    security = {name for name, _, _, suite in updates if "-security" in suite}
    # Without a security suite, as in Debian testing, any update may be a security update.
    is_marked = any(row[0] == "suite" and "-security" in row[1] for row in rows)
    others = {name for name in versions if _SERVERS.fullmatch(name) or not is_marked} - security
    groups = (
        ("Security updates are pending", security),
        ("Updates that may contain security fixes are pending", others),
    )
    sentences = [
        f"{title}: {', '.join(versions[name] for name in sorted(names))}."
        for title, names in groups
        if names
    ]
    if sentences:
        return warning("updates", None, " ".join(sentences), remedy)
    if not is_marked:
        message = "The image's apt sources have no security repository, so fixes may be late."
        return warning("updates", None, message, "See docs/reference/images.md.")
    suites = dict.fromkeys(row[1] for row in rows if row[0] == "suite")
    sources = [row[1] for row in rows if row[0] == "source"]
    compiled = f", or for the sources of {' and '.join(sources)}" if sources else ""
    message = (
        f"No security updates are pending for the image's packages in {', '.join(suites)}"
        f"{compiled}. For vulnerabilities that have no update there, pgha checks only its own "
        f"table of {REVIEWED}."
    )
    for _, name, _, listed, _ in (row for row in rows if row[0] == "unserved"):
        message += f" The mirror lists {name} {listed}, but does not serve its source."
    return fine("updates", None, message)


def update_check_failed(host: str, reason: str) -> Problem:
    """Return the warning for an update check that failed."""
    message = f"Could not check for security updates: {reason.rstrip('.')}."
    remedy = "Let containers on this host reach the package mirror, or set UPDATE_CHECK=off."
    return warning("updates", host, message, remedy)
