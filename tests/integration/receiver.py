"""A container on a cluster's frontend network that receives webhooks and queries monitors."""

from __future__ import annotations

import json
from functools import partial

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.integration.image import IMAGE
from tests.integration.real_cluster import VERDICT_WAIT_S, RealCluster

URL = "http://receiver:8080"
_SERVER = """
import http.server, json, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        away = os.path.exists("/tmp/away")
        print(json.dumps({"path": self.path, "away": away, **json.loads(body or "{}")}), flush=True)
        self.send_response(503 if away else 200)
        self.end_headers()
    do_GET = do_POST
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""
_GET = """
import http.client, json, sys
asked = http.client.HTTPConnection(sys.argv[1], timeout=30)
try:
    asked.request("GET", sys.argv[2])
    answer = asked.getresponse()
    print(json.dumps([answer.status, answer.read().decode()]))
except OSError:
    print('[0, ""]')
"""


class Receiver:
    def __init__(self, cluster: RealCluster) -> None:
        self.name = f"{cluster.name}-receiver"
        where = ("--network", f"{cluster.name}-frontend", "--network-alias", "receiver")
        docker(
            "run",
            "-d",
            "--name",
            self.name,
            *where,
            "--entrypoint",
            "python3",
            IMAGE,
            "-c",
            _SERVER,
        )

    def calls(self, **wanted):
        found = map(json.loads, docker("logs", self.name).splitlines())
        return [each for each in found if wanted.items() <= each.items()]

    def wait_for_call(self, **wanted):
        """Wait for a webhook call with these fields, and return the first one."""
        what = f"the receiver gets {wanted}"
        calls = partial(self.calls, **wanted)
        return wait_until(calls, timeout_s=VERDICT_WAIT_S, what=what, pause_s=0.5)[0]

    def set_unavailable(self, away):
        docker("exec", self.name, *(("touch",) if away else ("rm", "-f")), "/tmp/away")

    def get(self, address, path):
        """Return the HTTP status (0 if there is no response) and the body of a GET request."""
        return json.loads(docker("exec", self.name, "python3", "-IS", "-c", _GET, address, path))

    def remove(self):
        docker("rm", "-f", self.name, check=False)
