"""The verbs that read a cluster's past, in a helper container."""

from pgha.commands.lsn import SEGMENT_BYTES
from pgha.node.backup import route
from pgha.node.undo import changes, dump, rows, script
from pgha.node.undo.workspace import emit, send, workspace
from pgha.node.verbs.handlers import on
from pgha.protocol import lineage, verbs
from pgha.protocol.report import to_json
from pgha.protocol.undo import Changes
from pgha.status.backups import shown


def _dump_at(c: verbs.DumpAt) -> verbs.Document:
    with workspace(c.backups) as past:
        past.require_room(c.stop)
        with past.restore(c.stop) as server:
            notes = dump.prepare(server, c.database)
            send(dump.dump(server, c.database, c.tables, c.plain))
    return {"ok": True, "notes": notes}


def _list_changes(c: verbs.ListChanges) -> verbs.Document:
    with workspace(c.backups) as past:
        wal, life = past.wal, past.life
        since, notes = max(c.since, life.backups[0].ended), []
        start = route.bisect(past.log, wal.begin, wal.end - SEGMENT_BYTES, since)
        scan = changes.Scan(c.catalog, (since, c.until), c.limit)
        scan.read(wal, changes.first_needed(wal, start), lambda n, of: emit(done=n, total=of))
    if since > c.since:
        notes.append(f"Changes before the oldest backup ({shown(since)}) cannot be listed.")
    if scan.pg_class_moved:
        notes.append("This list may omit DDL that ran before a VACUUM FULL of pg_class.")
    gaps = tuple(lineage.segment_at(life.legs, start).name for start in sorted(scan.gaps))
    listed, omitted = scan.transactions(c.table, c.action), scan.omitted(c.table, c.action)
    return {"ok": True, **to_json(Changes(listed, gaps, tuple(notes), *omitted))}


def _undo(c: verbs.Undo) -> verbs.Document:
    with workspace(c.backups) as past:
        past.require_room(c.commit)
        accident = rows.read_accident(past.wal, past.restore, c.database, c.xid, c.commit)
        send(script.script(accident, c.triggers))
    return {"ok": True, "notes": script.summary(accident)}


on(verbs.DumpAt, _dump_at)
on(verbs.ListChanges, _list_changes)
on(verbs.Undo, _undo)
