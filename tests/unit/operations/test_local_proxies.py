"""What `status` and `apply` conclude about application hosts that they cannot read."""

from pgha.messages.errors import Unreachable
from pgha.operations.local_proxies import Proxies, ProxyHost, Use
from pgha.protocol.proxy import Peer, ProxyConfig, ProxyState
from pgha.provision.container import Provision
from pgha.provision.local_proxy import GATEWAY, PROXY
from pgha.settings.load import parse
from pgha.settings.topology import topology
from pgha.status.document import ProxyStatus

SETTINGS = parse("MODE=ha\nLOCAL_PROXY=on\nAPP_HOSTS=web", source="-", environ={})
AWAY = Unreachable("It did not respond.")


def proxies(web, *, admitted=(), database_error=None):
    config = ProxyConfig(clients=tuple(map(Peer, admitted)))
    states = {
        GATEWAY: ProxyState(config, "", ""),
        PROXY: ProxyState(ProxyConfig(), "", "", "node-0"),
    }
    database = ProxyHost(
        "node-0", Use.DATABASE, database_error, states={} if database_error else states
    )
    return Proxies(Provision(SETTINGS, topology(SETTINGS), "image"), [database, web])


def codes(found):
    return [each.code for each in (*found.unserved(), *found.skipped())]


def test_a_host_whose_docker_is_stopped_has_no_proxy_and_is_not_also_skipped():
    found = proxies(ProxyHost("web", Use.APPLICATION, AWAY, lacks_docker=True), admitted=["web"])
    assert codes(found) == ["proxy-down"]
    assert [*found.statuses()] == [ProxyStatus("node-0", True, "node-0"), ProxyStatus("web", False)]


def test_an_unreachable_host_is_a_fault_only_if_it_has_never_had_a_proxy():
    web = ProxyHost("web", Use.APPLICATION, AWAY)
    assert codes(proxies(web)) == ["proxy-down"]
    assert codes(proxies(web, admitted=["web"])) == ["proxy-unchecked"]
    assert codes(proxies(web, database_error=AWAY)) == ["proxy-unchecked"]
    assert [*proxies(web, admitted=["web"]).statuses()][1].running is None
