"""Changes that `apply` cannot make in one pass over the nodes, and the stop on the way. Pure."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from pgha.commands.limits_of_standbys import NOT_LESS
from pgha.operations.apply import Pair
from pgha.operations.change import Cost
from pgha.operations.differences import differences, node_values, server_values
from pgha.provision.container import Provision
from pgha.settings import server_settings
from pgha.settings.variables import Tls


def first_round(provision: Provision, pairs: Collection[Pair]) -> Provision | None:
    """Return the settings that running nodes get before those of the files; None: none.

    They differ only in TLS, which is `on`, and in limits that are to fall, which stay.
    """
    settings, server = provision.settings, provision.server
    if _passes_tls_on(settings.tls, pairs):
        settings = replace(settings, tls=Tls.ON)
    if kept := _kept_limits(pairs):
        lines = "".join(f"{name} = {value}\n" for name, value in kept.items())
        server = server_settings.parse(server.text + lines, server.name)
    first = replace(provision, settings=settings, server=server)
    return None if first == provision else first


def _passes_tls_on(wanted: Tls, pairs: Collection[Pair]) -> bool:
    """Tell whether a node that insists on TLS would meet one that does not use it.

    A reload changes all nodes at once; nodes that restart change one at a time.
    """
    now = {Tls(node_values(pair.now.files).get("tls", "off")) for pair in pairs}
    costs = (change.cost for pair in pairs for change in differences(pair.now, pair.wanted))
    restarts = Cost.RESTART in costs or not all(pair.now.runs for pair in pairs)
    if wanted is Tls.REQUIRED:
        return Tls.OFF in now or (restarts and Tls.ON in now)
    return wanted is Tls.OFF and restarts and Tls.REQUIRED in now


def _kept_limits(pairs: Collection[Pair]) -> dict[str, int]:
    """Return the limits that are to fall, with their present values, if others are to rise.

    Standbys need the one before the primary, and the other after it.
    """
    values = [(server_values(p.now.files), server_values(p.wanted.files)) for p in pairs]
    kept, rises = dict[str, int](), False
    for name, default in NOT_LESS.items():
        for now, after in (
            (int(a.get(name, default)), int(b.get(name, default))) for a, b in values
        ):
            rises = rises or after > now
            if after < now:
                kept[name] = max(now, kept.get(name, 0))
    return kept if rises else {}
