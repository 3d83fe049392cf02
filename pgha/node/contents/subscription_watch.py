"""Notices subscriptions that make no progress."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from pgha.node.errors import Failed
from pgha.programs import contents
from pgha.protocol.contents import FailingSubscription

# A subscription is failing once this many checks in a row have seen it in trouble.
FAILING_CHECKS = 3

# PostgreSQL 17 does not count failures to connect, so a worker that receives nothing counts too.
SUBSCRIPTIONS = """to_json(ARRAY(SELECT json_build_array(s.oid::int8, s.subname, datname,
   apply_error_count + sync_error_count, NOT subenabled, EXISTS (SELECT FROM pg_stat_subscription w
     WHERE w.subid = s.oid AND relid IS NULL AND received_lsn IS NOT NULL))
 FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
 JOIN pg_stat_subscription_stats ON subid = s.oid WHERE NOT pg_is_in_recovery()
 AND (subenabled OR subdisableonerr AND apply_error_count + sync_error_count > 0)))"""
# Those with tables left to copy, and no worker that copies one.
_WITHOUT_COPY_WORKER = """to_json(ARRAY(SELECT srsubid::int8 FROM pg_subscription_rel
 WHERE srsubstate NOT IN ('r', 's')
 EXCEPT SELECT subid::int8 FROM pg_stat_subscription WHERE relid IS NOT NULL))"""


def observed(
    run: contents.Sql, rows: Sequence[Sequence[Any]]
) -> Iterator[tuple[FailingSubscription, bool]]:
    """Yield each row of SUBSCRIPTIONS as it would be reported, and whether it is stalled now."""
    waiting = set[int]()
    for database in {row[2] for row in rows}:
        with contextlib.suppress(Failed):  # It is locked or closed, which stalls its workers too.
            waiting.update(contents.select(run, database, _WITHOUT_COPY_WORKER)[0])
    for oid, name, database, errors, disabled, receiving in rows:
        lacks_worker = receiving and oid in waiting
        found = FailingSubscription(name, database, errors, disabled, lacks_worker)
        yield found, lacks_worker or not receiving


class SubscriptionWatch:
    """Tells a subscription that fails repeatedly from one that has had errors in the past."""

    def __init__(self) -> None:
        # By name and database: its error count, and the checks in a row that saw it in trouble.
        self._seen: Mapping[tuple[str, str], tuple[int, int]] = {}

    def failing(
        self, now: Iterable[tuple[FailingSubscription, bool]]
    ) -> tuple[FailingSubscription, ...]:
        """now: as `observed` yields them."""
        seen, found = dict[tuple[str, str], tuple[int, int]](), list[FailingSubscription]()
        for each, stalled in now:
            errors_before, checks = self._seen.get((each.name, each.database), (0, 0))
            checks = checks + 1 if stalled or each.errors > errors_before else 0
            seen[each.name, each.database] = each.errors, checks
            if checks >= FAILING_CHECKS:
                found.append(each)
        self._seen = seen
        return tuple(found)
