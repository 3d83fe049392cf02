"""The verbs that check a host and prepare a node."""

from pgha.node.state import read_node
from pgha.node.verbs import prepare
from pgha.node.verbs.handlers import on
from pgha.node.verbs.survey import survey
from pgha.programs.ports import ports
from pgha.protocol import verbs


def _notify(_: verbs.Notify) -> str:
    from pgha.node import webhook  # It imports ssl, which is slow.

    return webhook.ask_monitor_to_test(read_node())


on(verbs.Survey, lambda c: survey(c.root, list(c.paths), c.locale, c.doors))
on(verbs.Ports, lambda c: ports(c.name, c.listen, c.peers, c.limit_s))
on(verbs.Prepare, lambda c: prepare.prepare(vars(c)))
on(verbs.Complete, lambda c: prepare.complete(), full=True)
on(verbs.Notify, _notify)
