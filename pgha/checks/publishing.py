"""What speaks against PUBLISH: strangers could log in, or read along. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pgha.settings.remarks import public_passwords
from pgha.settings.topology import Node
from pgha.settings.variables import Settings, Tls


def exposed(settings: Settings) -> Iterator[str]:
    """Why no port may be published, each in a sentence."""
    if not settings.publish:
        return
    if public := public_passwords(settings):
        names = ", ".join(public)
        yield f"With PUBLISH strangers could log in, by the default of {names} (inv passwords)."
    if settings.tls is Tls.OFF:
        yield "PUBLISH needs encrypted connections: TLS=on, or required, in the env file."


def without_address(nodes: Iterable[Node]) -> tuple[str, ...]:
    """Interfaces that PUBLISH names for these nodes in vain, each in a sentence."""
    reasons = (node.outside.unknown for node in nodes if node.outside)
    return tuple(f"PUBLISH: {why}" for why in dict.fromkeys(reasons) if why)
