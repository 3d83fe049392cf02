"""Fetches all nodes' journals in parallel.

A stopped node's is read from its volumes.
"""

from __future__ import annotations

import json
import time
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from pgha.commands.base import Command
from pgha.history.history import Record
from pgha.hosts.host import Result
from pgha.hosts.reach import Reach
from pgha.limits import RECORD_S, STOPPED_NODE_S
from pgha.messages.advice import inv
from pgha.messages.errors import PghaError, Refused, Unreachable
from pgha.protocol import verbs
from pgha.provision.container import Provision
from pgha.settings.topology import Node
from pgha.waiting import at_once

_JOURNAL_COMMAND = verbs.Journal().words


def read_records(reach: Reach, provision: Provision) -> tuple[Record, ...]:
    """Return each node's journal, in the topology's order.

    A journal that cannot be read has its `error` set. Raises Refused if no journal can be read.
    """
    jobs = {n.name: partial(_fetch_journal, reach, provision, n) for n in provision.topology.nodes}
    answers = at_once(jobs, timeout_s=RECORD_S + STOPPED_NODE_S + 1)
    records = tuple(
        Record(name, error=answer.message) if isinstance(answer, PghaError) else answer
        for name, answer in answers.items()
    )
    if all(record.error for record in records):
        raise Refused(
            f"No node of {provision.topology.cluster} has a readable event journal.",
            next=inv("status"),
            details=tuple(f"{r.node}: {r.error}" for r in records),
        )
    return records


def _fetch_journal(reach: Reach, provision: Provision, node: Node) -> Record:
    command = Command(_JOURNAL_COMMAND, user="postgres")
    asked_at = time.time()
    try:
        result = reach.container(node.name).run(command, timeout_s=RECORD_S, check=False)
    except Unreachable as away:
        # The container is stopped, missing, paused or hanging, but its files are readable if its
        # host is up.
        command = provision.helper(node, _JOURNAL_COMMAND, reads=True)
        asked_at = time.time()
        try:
            result = reach.host(node.name).run(command, timeout_s=STOPPED_NODE_S)
        except PghaError as error:
            detail = f": {error.cause.rstrip('.')}" if error.details else ""
            raise Unreachable(
                f"{away.message} Cannot read the journal from disk{detail}."
            ) from error
    return _parse_journal_output(node.name, result, asked_at, time.time())


def _parse_journal_output(node: str, result: Result, asked_at: float, replied_at: float) -> Record:
    """Parse the output of the verb `journal`, and estimate the node's clock offset.

    asked_at: this machine's time before the request, in seconds since 1970.
    replied_at: its time after the reply. On a busy machine, connecting alone may take seconds.
    """
    head, _, rest = result.stdout.partition("\n")
    try:
        header: dict[str, Any] = json.loads(head)
        if not header.get("ok"):
            raise Unreachable(
                str(header.get("error") or "The node did not send its event journal.")
            )
        now = datetime.fromisoformat(header["now"])
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Unreachable("Internal error: the node sent an unreadable event journal.") from error
    record = Record(node, tuple(filter(None, rest.split("\n"))), cut=bool(header.get("cut")))
    # Transit time must not count as clock error, so assume the smallest offset that is possible.
    node_time = now.replace(tzinfo=now.tzinfo or UTC).timestamp()
    ahead_s = node_time - min(max(node_time, asked_at), replied_at)
    return replace(record, ahead_s=round(ahead_s, 3))
