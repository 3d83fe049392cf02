"""Problems inside the databases that stop applications now, or soon will. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from pgha.problem import Problem
from pgha.protocol.contents import ExhaustedSequence, FailingSubscription, Findings
from pgha.shown import size_shown
from pgha.status.state import ClusterState

INSTALL = "add its package to EXTRA_PACKAGES, then inv build, then inv apply"
_BIGINT_LIMITS = (2**63 - 1, -(2**63))


def of_contents(state: ClusterState) -> Iterator[Problem]:
    """Yield the warnings from the nodes' periodic checks."""
    for node in state.answering:
        found = (node.report.findings if node.report else None) or Findings()
        for library in found.libraries:
            subject, message = (
                f"{library.database} {library.name}",
                f"{node.name}: {library.message}",
            )
            yield Problem("library-missing", node.name, message, INSTALL, subject=subject)
        if found.temp_files_bytes:
            message = (
                f"A session on {node.name} was terminated, because its temporary files "
                f"({size_shown(found.temp_files_bytes)}) had nearly filled the data disk."
            )
            yield Problem("temp-files", node.name, message, f"inv logs --node {node.name}")
        if node is state.primary:
            yield from (of_sequence(*each) for each in found.sequences)
            yield from (_of_subscription(node.name, each) for each in found.subscriptions)


def in_psql(database: str, statements: str) -> str:
    """Return the command that runs SQL in a database."""
    return f"inv psql --database {shlex.quote(database)} -c {shlex.quote(statements)}"


def of_sequence(database: str, sequence: ExhaustedSequence) -> Problem:
    """Return the warning about a sequence, with the statements that raise its limit."""
    name, columns = sequence.name, sequence.columns
    statements = [f"ALTER TABLE {c.table} ALTER COLUMN {c.name} TYPE bigint" for c in columns]
    if sequence.at_own_limit:
        bound = "MAXVALUE" if sequence.ascends else "MINVALUE"
        statements.append(f"ALTER SEQUENCE {name} AS bigint NO {bound}")
    remedy = in_psql(database, "; ".join(statements))
    if sequence.limit in _BIGINT_LIMITS:
        remedy = f"continue in an unused range: ALTER SEQUENCE {name} RESTART WITH …"
    rewrites = " Changing a column's type locks its table while it is rewritten." * bool(columns)
    message = (
        f"Sequence {name} in database {database} has reached {sequence.value:,}. Inserts will fail "
        f"beyond {sequence.limit:,}.{rewrites}"
    )
    return Problem("sequence-low", None, message, remedy, subject=f"{database} {name}")


def _of_subscription(primary: str, subscription: FailingSubscription) -> Problem:
    what = f"Subscription {subscription.name} in database {subscription.database}"
    if subscription.disabled:
        message = f"{what} was disabled after an error."
    elif subscription.errors:
        message = f"{what} is failing repeatedly."
    else:
        message = f"{what} is not receiving changes from its publisher."
    message += f" The publisher retains WAL for it meanwhile. The log of {primary} has the cause."
    subject = f"{subscription.database} {subscription.name}"
    remedy = f"inv logs --node {primary}"
    return Problem("subscription-failing", None, message, remedy, subject=subject)
