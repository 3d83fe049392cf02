"""`prune`: list or delete data that was moved aside, and old images."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial

from pgha.checks.inventory import Inventory, directory_command, take_inventory
from pgha.cluster.changing import Confirm
from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.commands import docker
from pgha.commands.docker_output import parse_images
from pgha.images.inputs import BUILD_LABEL
from pgha.limits import DIRECTORIES_S, DOCKER_S
from pgha.messages.advice import AGAIN, inv
from pgha.messages.errors import Failed, PghaError, Refused, Usage, declined
from pgha.operations.cleanup import prune as planning
from pgha.operations.cleanup.ownership import deletion_obstacles, nodes_on
from pgha.operations.cleanup.prune import Leftover
from pgha.operations.execute import execute, unobserved_state
from pgha.operations.packages import combine_refusals
from pgha.operations.restore.times import parse_time
from pgha.waiting import at_once


@dataclass(frozen=True)
class Pruned:
    """The result of `Cluster.prune`.

    cluster: the cluster's name.
    found: all leftovers that existed before anything was deleted.
    removed: the leftovers that were deleted, or would be in a dry run.
    unseen: one sentence for each host or directory that could not be inspected.
    """

    cluster: str
    found: tuple[Leftover, ...]
    removed: tuple[Leftover, ...] = ()
    unseen: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"Leftovers of {self.cluster}: {len(self.found)} found, {len(self.removed)} removed."

    def as_dict(self) -> dict[str, object]:
        """Return the JSON document that `pgha prune --json` prints."""
        return {
            "ok": not self.unseen,
            "cluster": self.cluster,
            "found": [{**each.as_dict(), "removed": each in self.removed} for each in self.found],
            "unseen": list(self.unseen),
        }


def prune(
    context: Context, older_than: str | timedelta | None, *, dry_run: bool, confirm: Confirm | None
) -> Pruned:
    """List the leftovers, and delete those older than `older_than`.

    Raises Usage for an invalid age, Refused if no host responds or the deletion is not confirmed,
    and Failed if a leftover could not be deleted.
    """
    access, limit = context.access, None if older_than is None else cutoff_time(older_than)
    access.ensure_docker_access()
    with context.changing.locked("prune", dry_run=dry_run or limit is None):
        hosts, seen = _find_leftovers(access)
        due = tuple(e for e in seen.found if limit and e.since <= limit and not e.kept)
        if dry_run or not due:
            return replace(seen, removed=due)
        plan = planning.prune(due, hosts, seen.cluster)
        if not (confirm and confirm(plan)):
            raise declined(plan.loses)
        # The lock does not hold off the agents: one may have begun a rewind during the confirmation
        # prompt.
        hosts, now = _find_leftovers(access)
        free = {(each.host, each.name) for each in now.found if not each.kept}
        due = tuple(each for each in due if (each.host, each.name) in free)
        plan = planning.prune(due, hosts, seen.cluster)
        execute(plan, unobserved_state(access.topology), access.world, context.changing.guarded())
        still = {(each.host, each.name) for each in _find_leftovers(access)[1].found}
        if left := [f"{e.name} on {e.host}" for e in due if (e.host, e.name) in still]:
            raise Failed("Could not delete this old data:", next=AGAIN, details=tuple(left))
    return replace(seen, removed=due)


def cutoff_time(age: str | timedelta) -> datetime:
    """Return the time that lies `age` in the past, such as `30d` or `2 weeks`.

    Raises Usage.
    """
    now = datetime.now(UTC)
    if isinstance(age, timedelta):
        if age >= timedelta():
            return now - age
    # Reject `6m`: the user may mean months, and as minutes it would delete nearly everything.
    elif not age.strip().lower().endswith("m"):
        with contextlib.suppress(Usage):
            if found := parse_time(f"{age} ago", now):
                return found
    raise Usage(
        f"Invalid age {str(age)!r}. Examples: 90min, 12h, 30d, 2w.",
        next=inv("prune", older_than="30d"),
    )


def _find_leftovers(access: ClusterAccess) -> tuple[tuple[Inventory, ...], Pruned]:
    hosts = take_inventory(access.reach, access.provision)
    errors = [host.error for host in hosts if host.error]
    if len(errors) == len(hosts):
        raise combine_refusals([Refused(e.message, next=e.next, details=e.details) for e in errors])
    jobs = {host.host: partial(_leftovers_on_host, access, host) for host in hosts if host.engine}
    answers = at_once(jobs, timeout_s=DIRECTORIES_S)
    errors += (answer for answer in answers.values() if isinstance(answer, PghaError))
    found = (each for h in jobs if isinstance(items := answers[h], tuple) for each in items)
    missed = (*(error.in_full for error in errors), *_describe_uninspected(access, hosts))
    return hosts, Pruned(access.topology.cluster, tuple(found), unseen=missed)


def _describe_uninspected(access: ClusterAccess, hosts: tuple[Inventory, ...]) -> Iterator[str]:
    for host in hosts:
        if host.unread:
            yield f"{host.host} is missing the image needed to inspect its directories: inv build"
        for node in nodes_on(host, access.provision):
            if why := next(deletion_obstacles(host, node, access.provision), ""):
                yield f"The directories of {node.name} were skipped. {why}"


def _leftovers_on_host(access: ClusterAccess, found: Inventory) -> tuple[Leftover, ...]:
    host, provision, entries = access.reach.host(found.node), access.provision, {}
    if found.image and (volumes := planning.own_volumes(found, provision)):
        command = directory_command(found.image, provision.topology.cluster, "aside", paths=volumes)
        entries = json.loads(host.run(command, timeout_s=DIRECTORIES_S).stdout)
    ids = dict.fromkeys(host.run(docker.image_ids(BUILD_LABEL), timeout_s=DOCKER_S).stdout.split())
    # An image may have been removed since it was listed; Docker still reports the others.
    output = ids and host.run(docker.image_inspect(*ids), timeout_s=DOCKER_S, check=False).stdout
    return (
        *planning.aside_leftovers(found, provision, entries),
        *planning.old_images(found, parse_images(output or ""), provision.image),
    )
