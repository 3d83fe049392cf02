"""The verb of `update`."""

from pgha.node.errors import Failed
from pgha.node.state import state_lock, write_durably
from pgha.node.verbs.handlers import on
from pgha.protocol import paths, verbs
from pgha.protocol.report import parse_json, read_json
from pgha.protocol.updates import UpdateRecord


def _record(c: verbs.RecordUpdate) -> str:
    try:
        new = parse_json(c.document, UpdateRecord)
    except ValueError as error:
        raise Failed("usage", f"Internal error: invalid data from `update`: {error}.") from error
    with state_lock():
        if new.serial >= (read_json(paths.UPDATE, UpdateRecord) or UpdateRecord()).serial:
            write_durably(paths.UPDATE, c.document.encode())
    return "recorded"


on(verbs.RecordUpdate, _record, lock=None)
