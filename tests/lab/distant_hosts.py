"""Lab hosts at different providers: far apart, and linked by a lossy VPN that starts late."""

import contextlib
import threading

from pgha.messages.errors import PghaError
from tests.client.engine import docker

INTERFACE, MTU, LOSS = "vpn0", 1280, 0.01
_UNIT = """[Unit]
After=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStartPre=sleep 20
ExecStart=sh -e /etc/vpn.sh
[Install]
WantedBy=docker.service
"""
# Until the VPN is up, its packets would leave the lab by the default route.
_CONTAINMENT = """[Service]
ExecStartPre=iptables -t mangle -A POSTROUTING -o eth0 -d 100.64.0.0/24 -j DROP
"""
# One segment for each packet, so that the loss applies to packets of the MTU's size.
_TUNNEL = f"""ip link add {INTERFACE} mtu {MTU} gso_max_segs 1 address 02:00:00:00:00:{{number}} \\
    type vxlan id 7 dstport 4790
for peer in {{peers}}; do bridge fdb append 00:00:00:00:00:00 dev {INTERFACE} dst $peer; done
iptables -t raw -A PREROUTING -i {INTERFACE} -m statistic --mode random --probability {LOSS} -j DROP
ip address add 100.64.0.{{number}}/24 dev {INTERFACE}
ip link set {INTERFACE} up
"""


def install_vpn(lab):
    hosts = {each.host: each.address for each in lab.status() if each.host.startswith("node-")}
    for number, host in enumerate(hosts, 10):
        peers = " ".join(address for name, address in hosts.items() if name != host)
        lab.on(host, "tee", "/etc/vpn.sh", stdin=_TUNNEL.format(number=number, peers=peers))
        lab.on(host, "tee", "/etc/systemd/system/vpn.service", stdin=_UNIT)
        lab.on(host, "tee", "/etc/systemd/system/docker.service.d/vpn.conf", stdin=_CONTAINMENT)
        lab.on(host, "sh", "-ec", "systemctl enable vpn; sh -e /etc/vpn.sh")


@contextlib.contextmanager
def apart(lab, round_trip_ms):
    """Delay the hosts' packets, and do so again after each boot."""
    names, over = [f"{lab.name}-{each.host}" for each in lab.status()], threading.Event()

    def watch():
        delayed = ""
        while not over.wait(3):
            if (boots := docker("inspect", "-f", "{{.State.StartedAt}}", *names)) != delayed:
                with contextlib.suppress(PghaError):  # A host is down; try again.
                    lab.delay(round_trip_ms)
                    delayed = boots

    lab.delay(round_trip_ms)
    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
