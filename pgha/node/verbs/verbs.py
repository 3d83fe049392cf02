"""The verbs: everything that can be done to this node, by its agent or by an operator over SSH.

Each takes named arguments, can be run twice, and gives a sentence. `run` holds the node's lock for
those that change something, writes the journal, and takes the report afterwards.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from pgha.commands.source import source_of
from pgha.node import drains, hold, paths, pause, records, state, upgrade_mark
from pgha.node.errors import Failed, Refused, VerbError
from pgha.node.lock import LOCK_S, locked
from pgha.node.pooler import pooler
from pgha.node.postgres import sql
from pgha.node.postgres.disk import checksums
from pgha.node.postgres.migrate import follow_server
from pgha.node.postgres.roles import follow as following
from pgha.node.postgres.roles import lead, members, rebuild, rewind
from pgha.node.postgres.server import needs, wal_limits
from pgha.node.postgres.server import users as roles
from pgha.node.postgres.transfer import fetch as wal_transfer
from pgha.node.report import to_json
from pgha.node.verbs import prepare, probe, tend
from pgha.node.verbs.arguments import Args

if TYPE_CHECKING:
    from pgha.node.postgres.migrate.dump import Taking

SOON_S = 0.5


@dataclass(frozen=True)
class Verb:
    """do: does it, gives a sentence. takes: its arguments' names. locks: it changes something.
    light: its report leaves out Pgpool-II and the disks, since clients wait for it. pgpool: it
    is about Pgpool-II alone, which has a lock of its own: a verb of PostgreSQL's can run meanwhile.
    report_first: it changes nothing that a report tells, and clients wait once it is done.
    """

    do: Callable[[Args], str]
    takes: str = ""
    locks: bool = True
    light: bool = False
    pgpool: bool = False
    report_first: bool = False


def _initdb(args: Args) -> str:
    passwords = args.text("superuser"), args.text("replication")
    return rebuild.initdb(state.read_node(), *passwords, int(args.text("past_xid", "0")))


def _serve(args: Args) -> str:
    return lead.serve(state.read_node(), args.term(), args.names("voters"))


def _revive(args: Args) -> str:
    return lead.revive(state.read_node(), args.term())


def _follow(args: Args) -> str:
    return following.follow(
        state.read_node(),
        args.text("upstream"),
        args.term(),
        args.number("timeout_s", 50.0),
        may_replay=args.flag("replays"),
        anew=args.flag("anew"),
    )


def _fence(args: Args) -> str:
    return lead.fence(
        state.read_node(),
        args.text("reason", "fenced"),
        args.number("checkpoint_s", 60.0),
        args.number("kill_after_s", 10.0),
        args.text("to", "") or None,
        written=args.flag("written"),
    )


def _vote(args: Args) -> str:
    return following.vote(state.read_node(), args.term(), args.text("for"))


def _stand_aside(args: Args) -> str:
    return following.stand_aside(state.read_node(), args.text("primary", ""), args.term())


def _confirm(args: Args) -> str:
    return lead.confirm(state.read_node(), args.term(), args.number("wait_s", 0.5))


def _close(args: Args) -> str:
    from pgha.node.pgpool import pgpool

    pgpool.close()
    return "Pgpool-II is stopped until a primary is reachable"


def _fetch(args: Args) -> str:
    return wal_transfer.fetch(state.read_node(), args.text("source"))


def _promote(args: Args) -> str:
    return lead.promote(state.read_node(), args.term(), args.lsn("lsn"), args.names("voters"))


def _rewind(args: Args) -> str:
    return rewind.rewind(state.read_node(), args.text("upstream"), args.flag("check"))


def _copy(args: Args) -> str:
    return rebuild.copy(state.read_node(), args.text("upstream"))


def _put_right(args: Args) -> str:
    node = state.read_node()
    if not sql.runs_as_primary(node):
        raise Refused("not-primary", "Only a primary can change roles and databases.")
    return needs.check(node) or "the cluster's own role and database are configured correctly"


def _notify(args: Args) -> str:
    from pgha.node import webhook

    return webhook.ask_monitor_to_test(state.read_node())


def _keep(args: Args) -> str:
    return wal_limits.keep(int(args.number("wal_keep_max_mb")), int(args.number("archive_max_mb")))


def _admit(args: Args) -> str:
    return lead.admit(state.read_node(), args.text("node"), args.flag("voice", True))


def _members(args: Args) -> str:
    counted = members.members_from_json(args.text("nodes"))
    rule, joining = args.flag("quorum_commit"), args.names("joining")
    return members.count(state.read_node(), counted, rule, joining)


def _expect(args: Args) -> str:
    (coming,) = members.members_from_json(f"[{args.text('node')}]")
    return members.expect(state.read_node(), coming)


def _steer(args: Args) -> str:
    from pgha.node.pgpool import pgpool

    primary, up = args.text("primary"), args.names("up")
    state.change(lambda a: replace(a, doors=True))
    pgpool.steer(primary, up)
    return f"Pgpool-II sends writes to {primary}"


def _halt(args: Args) -> str:
    from pgha.node.pgpool import pgpool

    services = args.text("services")
    if services not in ("doors", "all"):
        raise Failed("usage", "services= is `doors` or `all`.")
    unsaid = state.try_change(lambda a: replace(a, doors=False))
    reason = args.text("reason", "stopped by an operator")
    did = "; ".join(filter(None, ("Pgpool-II is stopped", unsaid)))
    try:
        pgpool.stop()
    finally:
        # Trouble with the one must not keep the other running.
        if services == "all":
            did += "; " + lead.halt(state.read_node(), reason)
    return did


def _hand_out(args: Args) -> str:
    lsn, timeline = args.lsn("from"), int(args.number("timeline"))
    wal_transfer.hand_out(state.read_node(), timeline, lsn or 0, sys.stdout.buffer)
    return ""


def _user_create(args: Args) -> str:
    return roles.create(state.read_node(), args.text("name"), args.text("password"))


def _user_password(args: Args) -> str:
    return roles.set_password(state.read_node(), args.text("name"), args.text("password"))


def _user_passwords(args: Args) -> str:
    return roles.set_passwords(state.read_node(), _passwords(args))


def _passwords(args: Args) -> Mapping[str, str]:
    """A JSON object: role → password."""
    found = json.loads(args.text("roles"))
    if not isinstance(found, dict) or not all(isinstance(each, str) for each in found.values()):
        raise Failed("usage", "roles= must be a JSON object of names and passwords.")
    return found


def _user_check(args: Args) -> str:
    name, expect = args.text("name"), args.text("expect")
    if expect not in ("absent", "free"):
        raise Failed("usage", "expect= is `absent` or `free`.")
    return roles.check(state.read_node(), name, expect)


def _user_delete(args: Args) -> str:
    return roles.delete(state.read_node(), args.text("name"))


def _pgpool_user_set(args: Args) -> str:
    from pgha.node.pgpool import passwords as pgpool_roles

    name = args.text("name")
    pgpool_roles.put({name: args.text("password")})
    return f"Pgpool-II has the role {name}"


def _pgpool_users_set(args: Args) -> str:
    from pgha.node.pgpool import passwords as pgpool_roles

    passwords = _passwords(args)
    pgpool_roles.put(passwords)
    return f"Pgpool-II has passwords for {len(passwords)} roles"


def _pgpool_user_drop(args: Args) -> str:
    from pgha.node.pgpool import passwords as pgpool_roles

    name = args.text("name")
    pgpool_roles.drop(name)
    return f"Pgpool-II no longer has the role {name}"


def _backup(args: Args) -> str:
    from pgha.node.backup import making

    kind = args.text("kind", "due")
    if kind == "rehearsal":
        from pgha.node.backup import rehearsing

        return rehearsing.ask_for(state.read_node(), args.text("request"))
    if kind not in ("due", "full", "incr"):
        raise Failed("usage", "kind= is `due`, `full`, `incr` or `rehearsal`.")
    full = {"full": True, "incr": False}.get(kind)
    return making.ask_for(state.read_node(), args.text("request"), full)


def _taking(args: Args) -> Taking:
    from pgha.node.postgres.migrate.dump import Taking

    return Taking(state.read_node(), source_of(args.text("server")))


def _rows(args: Args) -> str:
    from pgha.node.postgres.migrate.compare import rows

    node, source = state.read_node(), source_of(args.text("server"))
    return json.dumps({n: rows(node, source, n) for n in json.loads(args.text("names"))}) + "\n"


def _compare(args: Args) -> str:
    from pgha.node.postgres.migrate.compare import compare

    source, names = source_of(args.text("server")), json.loads(args.text("names"))
    return json.dumps(compare(state.read_node(), source, names)) + "\n"


def _look_at(args: Args) -> str:
    from pgha.node.postgres.migrate.other_server import look

    return json.dumps(look(source_of(args.text("server")), follows=args.flag("follows"))) + "\n"


def _mirror(args: Args) -> str:
    return follow_server.mirror(state.read_node(), source_of(args.text("server")))


def _leave_mirror(args: Args) -> str:
    return follow_server.leave(state.read_node(), source_of(args.text("server")))


def _take_over(args: Args) -> str:
    from pgha.node.backup import lineage, local

    term = args.term()
    did = follow_server.take_over(state.read_node(), term, args.text("superuser"))
    # The other server has the same system identifier, and may ship to the same repository.
    local.begin_life(paths.DATA / "pg_wal", term, lineage.Mark())
    return did


def _finish_segment(args: Args) -> str:
    return lead.finish_segment(state.read_node())


def _ship_last(args: Args) -> str:
    from pgha.node.backup import unfinished

    return unfinished.ship(state.read_node())


def _of_backups(name: str, args: Args) -> str:
    from pgha.node.verbs import backups

    return json.dumps({"ok": True, **backups.VERBS[name](args)}) + "\n"


def _of_upgrade(name: str, args: Args) -> str:
    from pgha.node.verbs import upgrade

    if name in upgrade.ON_THE_NODE:
        return upgrade.ON_THE_NODE[name](args)
    return json.dumps({"ok": True, **upgrade.WITHOUT_REPORT[name](args)}) + "\n"


def _prepare(args: Args) -> str:
    keys = ("stamp", "directories", "files")
    return prepare.prepare({key: args._values.pop(key, None) or [] for key in keys})


# What only these two need is imported by them: no other verb waits for it.


def _checkpoint(args: Args) -> str:
    timeout_s, anyway = args.number("timeout_s", 60.0), args.flag("standby")
    return lead.checkpoint(state.read_node(), timeout_s, standby=anyway)


def _pause(args: Args) -> str:
    return pause.begin(args.number("for_s"), args.text("who"), args.text("reason", ""))


def _pause_clients(args: Args) -> str:
    return pooler.hold(state.read_node(), args.number("wait_s", 1.0), args.text("leaves", ""))


def _survey(args: Args) -> str:
    from pgha.node.verbs.survey import survey

    paths, language = list(args.names("paths")), args.text("locale", "")
    return json.dumps(survey(args.text("root"), paths, language, args.names("doors"))) + "\n"


def _ports(args: Args) -> str:
    from pgha.node.verbs.ports import ports

    listen, peers = (args._values.pop(key, None) or [] for key in ("listen", "peers"))
    return json.dumps(ports(args.text("name"), listen, peers, args.number("limit_s"))) + "\n"


VERBS: Mapping[str, Verb] = {
    "probe": Verb(lambda args: "", locks=False),
    "initdb": Verb(_initdb, "superuser replication past_xid"),
    "serve": Verb(_serve, "term voters", light=True),
    "revive": Verb(_revive, "term", light=True),
    "follow": Verb(_follow, "upstream term timeout_s replays anew", light=True),
    "fence": Verb(_fence, "reason to checkpoint_s kill_after_s written", light=True),
    "vote": Verb(_vote, "term for", light=True),
    "stand_aside": Verb(_stand_aside, "primary term", light=True),
    "confirm": Verb(_confirm, "term wait_s", locks=False, light=True),
    "hold": Verb(
        lambda args: hold.take(args.text("reason", "")), "reason", locks=False, light=True
    ),
    "checkpoint": Verb(_checkpoint, "timeout_s standby", locks=False, light=True),
    "pause_clients": Verb(
        _pause_clients, "wait_s leaves", locks=False, light=True, report_first=True
    ),
    "pause": Verb(_pause, "for_s who reason", locks=False, light=True),
    "resume": Verb(lambda args: pause.end(), locks=False, light=True),
    "drains": Verb(
        lambda args: drains.write(args.text("document")), "document", locks=False, light=True
    ),
    "wake": Verb(lambda args: drains.wake(), light=True),
    "release": Verb(lambda args: hold.release(), locks=False, light=True),
    "stand_by": Verb(lambda args: following.stand_by(state.read_node()), light=True),
    "fetch": Verb(_fetch, "source", light=True),
    "promote": Verb(_promote, "term lsn voters", light=True),
    "rewind": Verb(_rewind, "upstream check"),
    "copy": Verb(_copy, "upstream"),
    "verify": Verb(lambda args: checksums.verify(state.read_node()), locks=False),
    "put_right": Verb(_put_right),
    "keep": Verb(_keep, "wal_keep_max_mb archive_max_mb", light=True),
    "admit": Verb(_admit, "node voice", light=True),
    "expect": Verb(_expect, "node", light=True),
    "members": Verb(_members, "nodes quorum_commit joining", light=True),
    "steer": Verb(_steer, "primary up", pgpool=True),
    "close": Verb(_close, pgpool=True, light=True),
    "halt": Verb(_halt, "services reason"),
    "tend": Verb(lambda args: tend.tend(state.read_node()), light=True),
    "shutdown": Verb(lambda args: tend.shutdown(state.read_node(), 100.0), locks=False, light=True),
    "sql_user_create": Verb(_user_create, "name password", locks=False, light=True),
    "sql_user_password": Verb(_user_password, "name password", locks=False, light=True),
    "sql_user_passwords": Verb(_user_passwords, "roles", locks=False, light=True),
    "sql_user_check": Verb(_user_check, "name expect", locks=False, light=True),
    "sql_user_delete": Verb(_user_delete, "name", locks=False, light=True),
    "door_user_set": Verb(_pgpool_user_set, "name password"),
    "door_users_set": Verb(_pgpool_users_set, "roles"),
    "door_user_drop": Verb(_pgpool_user_drop, "name"),
    "backup": Verb(_backup, "request kind", locks=False, light=True),
    "finish_segment": Verb(_finish_segment, locks=False, light=True),
    "ship_last": Verb(_ship_last, locks=False, light=True),
    "take_roles": Verb(
        lambda args: _taking(args).roles(passwords=args.flag("passwords")),
        "server passwords",
        locks=False,
        light=True,
    ),
    "take_database": Verb(
        lambda args: _taking(args).database(args.text("name")),
        "server name",
        locks=False,
        light=True,
    ),
    "mirror": Verb(_mirror, "server"),
    "leave_mirror": Verb(_leave_mirror, "server"),
    "take_over": Verb(_take_over, "term superuser"),
    "complete": Verb(lambda args: prepare.complete()),
    **{
        f"upgrade_{name}": Verb(partial(_of_upgrade, name), takes, locks=locks, light=True)
        for name, takes, locks in (
            *(("export", "dump", False), ("analyze", "", False), ("tidy", "", False)),
            *(("stop", "mark lsn", True), ("swap", "image", True), ("open", "", True)),
            *(("done", "", True), ("back", "mark", True), ("pledge", "term heir", True)),
            ("release", "", True),
        )
    },
}
# These answer with something else than a report, and run where no node is yet.
RAW: Mapping[str, Callable[[Args], str]] = {
    **{
        name: partial(_of_backups, name)
        for name in ("backups", "repository", "stage", "swap", "retire", "ship_rest")
    },
    **{
        f"upgrade_{name}": partial(_of_upgrade, name)
        for name in ("facts", "rehearse", "convert", "pack", "unpack", "extensions", "undo", "lead")
    },
    "compare": _compare,
    "hand_out": _hand_out,
    "journal": lambda args: records.journal(),
    "look_at": _look_at,
    "notify": _notify,
    "ports": _ports,
    "rows": _rows,
    "prepare": lambda args: json.dumps({"ok": True, "did": _prepare(args)}) + "\n",
    "survey": _survey,
}


def run(name: str, values: Mapping[str, Any], *, report: bool = True) -> tuple[int, dict[str, Any]]:
    """Do a verb: (exit code, the answer). Raises nothing that a node can cause. report: what is
    true afterwards, which the node's own agent does not need."""
    verb = VERBS.get(name)
    if verb is None:
        return 1, {"ok": False, "code": "usage", "error": f"Unknown node operation {name}."}
    args = Args(values)
    by, why = args.text("by", ""), args.text("why", "")
    offline, reported = args.flag("offline"), args.text("report", "")
    light = verb.light and reported != "full"
    look = partial(probe.probe, offline=offline, light=light, limit_s=_seconds(reported))
    seen = look() if report and verb.report_first else None
    began = time.monotonic()
    answer: dict[str, Any]
    code = 0
    try:
        args.only(verb.takes.split())
        file = paths.DOOR_LOCK if verb.pgpool else paths.LOCK
        # An agent fences a primary that may have been replaced: it does not wait its turn for long.
        wait_s = SOON_S if (name, by) == ("fence", "agent") else LOCK_S
        lock = locked(name, wait_s, file) if verb.locks else contextlib.nullcontext()
        with hold.at_work(), lock:
            upgrade_mark.require_free(name)
            answer = {"ok": True, "did": verb.do(args)}
    except VerbError as error:
        code, answer = error.exit_code, {"ok": False, "code": error.code, "error": error.message}
    except OSError as error:
        code, answer = 1, of_the_system(error)
    if name not in ("probe", "hold", "release"):
        _note(name, by, why, values, answer, time.monotonic() - began)
    answer["seconds"] = round(time.monotonic() - began, 4)
    # Who only looks, while a node replays for hours, say, leaves the cluster to the agents.
    if name != "probe":
        hold.renew()
    if report and name not in ("hold", "release"):
        answer["report"] = to_json(seen or look())
    return code, answer


def of_the_system(error: OSError) -> dict[str, Any]:
    """Return the answer for a disk that is full or read-only, or the like."""
    where = f"{error.filename}: " if error.filename else ""
    return {"ok": False, "code": "system", "error": f"{where}{error.strerror}"}


def _seconds(reported: str) -> float:
    """How long each part of the report may take: `report=3.5`, from who can wait."""
    try:
        return max(float(reported), probe.PART_S)
    except ValueError:
        return probe.PART_S


def _note(
    name: str,
    by: str,
    why: str,
    values: Mapping[str, Any],
    answer: Mapping[str, Any],
    seconds: float,
) -> None:
    """A line in the journal; nothing that came on standard input stands in it."""
    public = (
        "term",
        "upstream",
        "source",
        "primary",
        "up",
        "node",
        "lsn",
        "reason",
        "to",
        "for",
        "voters",
    )
    state.journal(
        {
            "verb": name,
            "by": by,
            **({"why": why} if why else {}),
            "args": {key: values[key] for key in public if key in values},
            "result": answer.get("did") or f"{answer['code']}: {answer['error']}",
            "seconds": round(seconds, 3),
        }
    )
