"""Replaces the keys of the hosts' proxies and gateways."""

from __future__ import annotations

from functools import partial

from pgha.cluster.local_proxies import with_proxies
from pgha.cluster.long_run import LongRun
from pgha.cluster.proxy_survey import survey_proxies
from pgha.limits import DOCKER_S
from pgha.messages.advice import AGAIN
from pgha.messages.errors import Failed
from pgha.operations.execute import Outcome
from pgha.operations.local_proxies import Use
from pgha.operations.plan import Plan
from pgha.operations.rotate.result import REPLACED, OldSecret
from pgha.protocol.proxy import CREATE_KEY, RETIRE_KEY, SWITCH_KEY, ProxyState
from pgha.protocol.report import parse_json
from pgha.protocol.rotation import REJECTED
from pgha.provision.local_proxy import container_name, control_command
from pgha.waiting import run_all_or_raise


def rotate_proxies(run: LongRun) -> OldSecret:
    """Give every proxy and gateway a new key.

    The last update of the gateways closes the sessions that were opened with an old key.
    """
    found = survey_proxies(run.access).hosts
    old = {
        (host.name, kind): each.certificate for host in found for kind, each in host.states.items()
    }

    def ask(host: str, kind: str, request: str) -> ProxyState:
        command = control_command(container_name(run.access.provision, kind), request)
        said = run.access.host(host).run(command, timeout_s=DOCKER_S).stdout
        try:
            state = parse_json(said, ProxyState)
        except ValueError:
            raise Failed(f"The {kind} on {host} did not reply.", next=AGAIN) from None
        if state.error or (request == RETIRE_KEY and state.certificate == old[host, kind]):
            why = state.error or "It still has its old key."
            raise Failed(f"Could not replace the key of the {kind} on {host}. {why}", next=AGAIN)
        return state

    for request in (CREATE_KEY, SWITCH_KEY, RETIRE_KEY):
        run_all_or_raise({at: partial(ask, *at, request) for at in old}, timeout_s=2 * DOCKER_S)
        if request != RETIRE_KEY:
            nothing = Outcome(Plan(""), (), run.state, 0.0)
            with_proxies(run.context, nothing, dry_run=False, required=True)
    # Only the proxies of application hosts have peers at which a key could be tried.
    is_tried = any(host.use is Use.APPLICATION for host in found)
    places = tuple(f"the {kind} on {host}" for host, kind in old)
    return OldSecret("the proxies' keys", REJECTED if is_tried else REPLACED, places)
