"""Changes this node's member list, by one voter at a time.

Majorities of two lists that differ by one voter always overlap (Ongaro's dissertation, section
4.1). With lists that differ by two they may not, so a node refuses a second change until its agent
has loaded the first.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
from collections.abc import Iterable
from dataclasses import replace

from pgha.commands import postgres as commands
from pgha.node import process
from pgha.node.errors import Failed, Refused
from pgha.node.postgres import sql
from pgha.node.postgres.disk import data
from pgha.node.postgres.server import gate
from pgha.node.postgres.server import server as postgres
from pgha.node.state import Member, Node, read_assignment, write_durably
from pgha.protocol import paths
from pgha.protocol.report import Role
from pgha.time_scale import scaled

# On a busy machine, the container's main process may take a while to restart the agent.
AGENT_S = scaled(30.0)
RELOAD_S = scaled(10.0)


def members_from_json(text: str) -> tuple[Member, ...]:
    """Parse the `nodes` list of a node.json.

    Raises Failed("usage").
    """
    try:
        return tuple(Member(**entry) for entry in json.loads(text))
    except (TypeError, ValueError) as error:
        raise Failed("usage", f"Internal error: invalid node list: {error}.") from error


def expect_member(node: Node, joining_member: Member) -> str:
    """Make this primary retain WAL for a node that is about to join and is not a voter yet."""
    if not sql.runs_as_primary(node):
        raise Refused("not-primary", "Cannot retain WAL for a new node: this is not the primary.")
    others = tuple(member for member in node.joining if member.name != joining_member.name)
    # Record the node first: a slot that is not recorded would retain WAL forever.
    _write_node_json(replace(node, joining=(*others, joining_member)))
    sql.sql(node, commands.create_slots_sql((joining_member.slot,)))
    return f"is retaining WAL for {joining_member.name}"


def set_members(
    node: Node, members: tuple[Member, ...], quorum_commit: bool, joining: tuple[str, ...] = ()
) -> str:
    """Make `members` this node's voters: for the agent's elections and PostgreSQL's quorum.

    joining: the nodes that are still about to join. WAL is no longer retained for others that were
        joining.

    Raises Refused("two-changes") if the new list differs by more than one node from the list in
    node.json or from the one that the agent uses.
    """
    names = {member.name for member in members}
    coming = tuple(m for m in node.joining if m.name in joining and m.name not in names)
    after = replace(node, nodes=members, quorum_commit=quorum_commit, joining=coming)
    if node.node not in names:
        raise Refused("unknown-node", f"Internal error: {node.node} is not in its new node list.")
    if not paths.INITIALISING.exists():
        _require_single_change(node, names)
    leads = node.kind != "witness" and sql.runs_as_primary(node)
    if leads:
        # Drop the slots first: if this is interrupted, the old list still shows which slots to
        # drop.
        kept = {m.slot for m in (*after.nodes, *after.joining)}
        gone = [m.slot for m in (*node.nodes, *node.joining) if m.slot not in kept]
        sql.sql(
            node,
            drop_slots_sql(gone) + commands.create_slots_sql(m.slot for m in after.others),
        )
    _write_node_json(after)
    if node.kind != "witness":
        _apply_quorum(after, leads)
    _restart_agent(names)
    return f"its members are {', '.join(member.name for member in members)}"


def _require_single_change(node: Node, names: set[str]) -> None:
    """Raise Refused("two-changes") if `names` differs from the current list by several nodes.

    Check both node.json and the agent's list, since the agent may have died before it read the
    file.
    """
    for known in ({m.name for m in node.nodes}, set(_agent_members())):
        if known and len(known ^ names) > 1:
            raise Refused(
                "two-changes",
                f"Cannot add or remove several nodes at once. {node.node}'s member list is "
                f"{', '.join(sorted(known))}.",
            )


def _agent_members() -> tuple[str, ...]:
    """Return the member list that the agent reports using; empty if it has not reported yet."""
    with contextlib.suppress(OSError, ValueError):
        return tuple(json.loads(paths.AGENT.read_text()).get("members", ()))
    return ()


def drop_slots_sql(slots: Iterable[str]) -> str:
    """Return SQL that drops these slots, and ends the sessions that use them."""
    if not (listed := ", ".join(map(commands.quote_literal, slots))):
        return ""
    matching = f"FROM pg_replication_slots WHERE slot_name IN ({listed}) AND NOT synced"
    return f"""DO $$
DECLARE gone record;
BEGIN
  FOR i IN 1..500 LOOP
    FOR gone IN SELECT slot_name, active_pid {matching} LOOP
      BEGIN
        PERFORM pg_terminate_backend(gone.active_pid) WHERE gone.active_pid IS NOT NULL;
        PERFORM pg_drop_replication_slot(gone.slot_name);
      EXCEPTION WHEN object_in_use OR undefined_object THEN NULL;
      END;
    END LOOP;
    EXIT WHEN NOT EXISTS (SELECT {matching});
    PERFORM pg_sleep(0.01);
  END LOOP;
END $$;
"""


def _write_node_json(after: Node) -> None:
    """Write the new member list to node.json.

    All other keys are kept, including those that this version does not know.
    """
    document = json.loads(paths.NODE.read_text())
    document["nodes"] = [vars(member) for member in after.nodes]
    document["joining"] = [vars(member) for member in after.joining]
    document["quorum_commit"] = after.quorum_commit
    write_durably(paths.NODE, (json.dumps(document, indent=2) + "\n").encode())


def _apply_quorum(node: Node, is_primary: bool) -> None:
    """Write the new quorum to role.conf, and reload PostgreSQL.

    A standby gets the quorum too, so that it applies from the moment of a promotion.
    """
    if not data.has_data():
        return
    assignment = read_assignment()
    before = _effective_quorum(node) if is_primary else ""
    follows = assignment.upstream if assignment.role is Role.STANDBY else None
    postgres.write_role_conf(node, None if is_primary else follows, assignment.voters)
    if follows and not is_primary:
        gate.open_to_readers(node)
    postgres.reload()
    if is_primary:
        _wait_for_quorum_setting(node, before, postgres.quorum(node, assignment.voters))


def _effective_quorum(node: Node) -> str:
    return "".join(sql.sql(node, "SHOW synchronous_standby_names;"))


def _wait_for_quorum_setting(node: Node, before: str, wanted: str) -> None:
    """Wait until PostgreSQL applies the `wanted` quorum.

    Raises Failed("quorum") on a timeout.
    """
    # A new session inherits the postmaster's settings, and the postmaster signals all existing
    # processes to reload before it forks that session.
    if not process.holds_within(lambda: _effective_quorum(node) == wanted, RELOAD_S, 0.05):
        raise Failed("quorum", f"PostgreSQL did not apply synchronous_standby_names = {wanted}.")
    if wanted and before in ("", wanted):
        # Commits wait for the quorum only once the checkpointer has read the setting, which it does
        # before a checkpoint (PostgreSQL 17, src/backend/postmaster/checkpointer.c).
        sql.sql(node, "CHECKPOINT;", timeout_s=600.0, workers=postgres.disk_workers)


def _restart_agent(names: set[str]) -> None:
    """Restart the agent unless it already uses the member list `names`.

    An agent reads the list only at startup, and the container's main process replaces a killed
    agent at once.
    """
    if set(_agent_members()) == names:
        return
    with contextlib.suppress(OSError, ValueError, KeyError):
        pid = int(json.loads(paths.AGENT.read_text())["pid"])
        if process.is_named(pid, "pgha-agent"):
            os.kill(pid, signal.SIGKILL)
    if not process.holds_within(lambda: set(_agent_members()) == names, AGENT_S, 0.05):
        raise Failed("agent", f"The agent did not load the new member list within {AGENT_S:g} s.")
