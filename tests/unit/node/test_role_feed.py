"""Which proxies a node reports as being in contact with it."""

import socket
import time

from pgha.node.role_feed import RoleFeed
from pgha.protocol import paths
from pgha.protocol.proxy import NAME_EVERY_S


def test_a_proxy_that_hangs_is_out_of_contact_although_its_connection_stays_open(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(paths, "PROXIES", tmp_path / "proxies")
    feed, now = RoleFeed(lambda: "127.0.0.1"), time.monotonic()

    def in_contact(after_s):
        monkeypatch.setattr(time, "monotonic", lambda: now + after_s)
        feed._record_names()
        return paths.PROXIES.read_text()

    proxy, session = socket.socketpair()
    with proxy, session:
        proxy.sendall(b"web1\n")
        feed._read_name(session)
        assert in_contact(after_s=2 * NAME_EVERY_S) == "web1"
        assert in_contact(after_s=4 * NAME_EVERY_S) == ""
