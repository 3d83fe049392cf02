"""`restore`: find the backup and the WAL that lead to a moment."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING

from pgha.cluster.backups import LOOK_S, read_listing, understood
from pgha.cluster.connections import Access
from pgha.commands import docker
from pgha.commands.base import Secret
from pgha.commands.lsn import SEGMENT_BYTES
from pgha.errors import Failed, Refused
from pgha.limits import BACKUPS_S, SQL_S, UNTOLD_S
from pgha.node import paths
from pgha.operations.moment import LATEST, exact, moment_of
from pgha.operations.restore import Origin, origin
from pgha.provision.backups import backup_config, backup_directory, login
from pgha.provision.container import HELPER_LABEL
from pgha.status.backups import repository
from pgha.status.listing import listing_of
from pgha.status.state import ContainerStatus
from pgha.waiting import Deadline

if TYPE_CHECKING:
    from pgha.operations.execute import Outcome
    from pgha.status.state import ClusterState, NodeState

Tell = Callable[[str], None]


def find_origin(access: Access, to: str, tell: Tell, *, dry_run: bool) -> Origin:
    """What `--to` means in this cluster's repository. Raises Usage, Refused.

    The newest commits are in a segment that is not finished: where a primary runs, it finishes that
    first, and the node that ships is waited for. (A dry run takes that for granted.)
    """
    until = moment_of(to)
    access.admit()
    state, least = access.whole(patient=True), 0
    listing = read_listing(access, state)
    ends, at = listing.row.shipped_to, until.at
    if at is None or ends is None or at.timestamp() > ends:
        if at is not None and at.timestamp() > time.time():
            raise Refused(f"{to} lies in the future.")
        if state.primary is not None and dry_run:
            postgres = state.primary.report.postgres if state.primary.report else None
            reach = postgres.lsn if postgres else None
            row = replace(listing.row, shipped_to=time.time(), keeps_from=reach)
            listing = replace(listing, row=row)
        elif state.primary is not None:
            tell("The newest WAL goes to the repository first.")
            least = _finish_segment(access, state.primary.name)
            listing = read_listing(access, access.whole(patient=True))
        elif dry_run or _ship_last(access, state):
            listing = replace(listing, row=replace(listing.row, shipped_to=time.time()))
        elif until == LATEST:
            tell("No node answers: what was written last may not be in the repository.")
    timeline = _timeline(state)
    name, term = access.topology.cluster, state.term
    return origin(listing, name, timeline, until, term=term, least=least)


def is_lost(state: ClusterState) -> bool:
    """Whether nothing is left of the cluster, or only what a restore has begun that was cut off
    before anybody was served."""

    def is_new(node: NodeState) -> bool:
        report = node.report
        return report is not None and report.initialising and report.assignment.term == 0

    return all(n.container is ContainerStatus.MISSING or is_new(n) for n in state.nodes)


def find_lost(access: Access, to: str, stanza: str) -> Origin:
    """The same where no node is left: all there is are the settings and the repository. A container
    on the first host reads that. stanza: the name of the cluster. Raises Refused, Failed."""
    until, provision = moment_of(to), access.provision
    if not access.settings.backup_repo:
        raise Refused("BACKUP_REPO is empty: there is nothing to restore from.")
    node = access.topology.node(access.topology.home)
    key = login(access.settings)
    asked = {
        "stanza": stanza,
        "config": backup_config(access.settings).reveal(),
        "login": key.private.reveal() if key else "",
    }
    directory = backup_directory(access.settings)
    command = docker.run_helper(
        provision.image,
        ("pgha-node", "backups"),
        labels={HELPER_LABEL: access.topology.cluster},
        mounts=(docker.Mount(directory, str(paths.BACKUPS)),) if directory else (),
        user="postgres",
        network="bridge",
        stdin=Secret(json.dumps(asked)),
    )
    answer = access.reach.host(node.name).run(command, timeout_s=BACKUPS_S, check=False)
    document = understood(answer, "The repository")
    return origin(listing_of(document), stanza, int(document["present"]), until)


def _timeline(state: ClusterState) -> int:
    """The present one: of the primary, or of the newest log."""
    if state.primary is not None and state.primary.timeline:
        return state.primary.timeline
    found = max((n.log_end[0] for n in state.nodes if n.log_end), default=0)
    if not found:
        raise Refused("No node tells on which timeline the cluster is.", next="inv status")
    return found


def _finish_segment(access: Access, primary: str) -> int:
    """All that was committed by now is in the repository when this returns; up to which LSN."""
    patient = {"report": f"{UNTOLD_S:.0f}"}
    answer = access.world.nodes.ask(primary, "finish_segment", patient, timeout_s=SQL_S + UNTOLD_S)
    postgres, limit = answer.report.postgres, Deadline(BACKUPS_S)
    if postgres is None or postgres.lsn is None:
        raise Failed(f"{primary} does not tell how far it is.", next="inv status")
    end = postgres.lsn // SEGMENT_BYTES * SEGMENT_BYTES
    while not limit.passed:
        found = repository(access.whole())
        if found is not None and not found.waiting and (found.keeps_from or 0) >= end:
            return end
        time.sleep(LOOK_S)
    raise Failed("The newest WAL does not come to the repository.", next="inv status")


def _ship_last(access: Access, state: ClusterState) -> bool:
    """Without a primary the newest commits are in a segment that nobody finishes. Whether a node
    has brought it to the repository: the one whose log is the longest."""
    able = [n for n in state.answering if n.log_end and n.report and n.report.backups]
    if not able:
        return False
    longest = max(able, key=lambda n: n.log_end or (0, 0))
    access.world.nodes.ask(longest.name, "ship_last", {}, timeout_s=BACKUPS_S)
    return True


def told(outcome: Outcome, *notes: str, dry_run: bool) -> Outcome:
    """With a note of what the restored cluster has."""
    state = outcome.state
    report = state.primary.report if state.primary else None
    found = report.restored_to if report else ""
    last = "No transaction came after the backup."
    if found:
        last = f"The last transaction in it is from {exact(datetime.fromisoformat(found))}."
    first = () if dry_run else (last,)
    plan = replace(outcome.plan, notes=(*first, *notes, *outcome.plan.notes))
    return replace(outcome, plan=plan)
