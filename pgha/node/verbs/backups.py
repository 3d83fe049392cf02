"""The verbs of backups and restores that answer with a document, and with no report.

`backups` runs on a node. The others run in helper containers.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from pgha.node import paths, state
from pgha.node.backup import audit, lineage, listing, restoring, survey
from pgha.node.backup.finding import Question
from pgha.node.backup.replay import Wanted
from pgha.node.backup.shipping import Shipping
from pgha.node.report import to_json
from pgha.node.verbs.arguments import Args


def _backups(args: Args) -> dict[str, Any]:
    """Ship what is finished here, and repair what is known to be damaged. verify: first read back
    all WAL that a restore could need."""
    node = state.read_node()
    shipping = Shipping(node)
    shipping.ship_all()
    if args.flag("verify") and (found := shipping.shipped_range(inherited=True)):
        audit.verify(node, found[0][-1].stanza, lineage.segments(*found))
    paths.BACKUP_CHANGED.touch()
    return {"row": to_json(shipping.told)}


def _repository(args: Args) -> dict[str, Any]:
    listing.configure(args.text("config"), args.text("login", ""))
    end = _end(args)
    asked = Question(
        kind=args.text("kind", ""),
        value=args.text("value", ""),
        present=args.text("present", ""),
        current=args.flag("current"),
        chosen=args.text("chosen", ""),
    )
    return listing.document(args.text("cluster"), asked, end, args.flag("finds"))


def _end(args: Args) -> survey.End | None:
    lsn = args.lsn("end")
    return (int(args.number("timeline")), lsn) if lsn else None


def _stage(args: Args) -> str:
    wanted = Wanted(
        stanza=args.text("stanza"),
        end=_end(args),
        kind=args.text("kind", ""),
        value=args.text("value", ""),
        term=args.term(),
        accepts_loss=args.flag("accepts_loss"),
    )
    silences = args.flag("quiet")
    return restoring.stage(state.read_node(), wanted, args.text("superuser"), silences=silences)


def _swap(args: Args) -> str:
    mark = lineage.Mark(
        before=args.text("before", ""), ended=args.flag("ended"), whole=not args.flag("cut")
    )
    return restoring.swap(state.read_node(), args.term(), None if args.flag("unmarked") else mark)


def _retire(args: Args) -> str:
    return restoring.retire(state.read_node(), deletes=args.flag("deletes"))


def _noted(name: str, do: Callable[[Args], str]) -> Callable[[Args], dict[str, Any]]:
    """Have the node's journal say what was done."""

    def noted(args: Args) -> dict[str, Any]:
        began, did = time.monotonic(), do(args)
        seconds = round(time.monotonic() - began, 3)
        by = args.text("by", "")
        target = {"target": args.text("target", "")} if name == "stage" else {}
        state.journal({"verb": name, "by": by, "args": target, "result": did, "seconds": seconds})
        return {"did": did}

    return noted


VERBS: Mapping[str, Callable[[Args], dict[str, Any]]] = {
    "backups": _backups,
    "repository": _repository,
    "stage": _noted("stage", _stage),
    "swap": _noted("restore", _swap),
    "retire": _noted("retire", _retire),
    "ship_rest": _noted("ship_rest", lambda args: restoring.ship_rest()),
}
