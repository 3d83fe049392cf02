"""Runs Prometheus, ntfy and HAProxy on a lab host without a node, outside Docker's networks."""

from __future__ import annotations

import json
import re
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from lab import Lab
from pgha.images.inputs import base_name
from pgha.messages.errors import Unreachable
from pgha.settings.load import Settings
from tests.applications.writers import blocks
from tests.client.engine import docker
from tests.lab.cluster import CLIENTS_HOST

HERE = Path(__file__).parent
GUIDE = HERE.parents[1] / "docs" / "guides" / "prometheus.md"
IMAGE = "pgha-test-watchers"
BUILD_S, ANSWERS_S = 900.0, 30.0
NTFY_PORT, PROMETHEUS_PORT, TOPIC = 2586, 9090, "alarms"
# The paths at which the guide's configuration blocks are installed.
PROMETHEUS, HAPROXY = "/etc/prometheus/prometheus.yml", "/etc/haproxy/haproxy.cfg"
_ADDRESS = re.compile(r"(?<=server )(\S+) 192\.168\.56\.\d+")


def guide_block_containing(word: str) -> str:
    """Return the guide's only code block that contains this word."""
    (block,) = (each for each in blocks(GUIDE.read_text()) if word in each)
    return block


class Watchers:
    """One container that runs the monitoring programs.

    It shares a lab host's network, but runs on this machine's engine, because copying its 1.4 GB
    image to the lab would take minutes.
    """

    def __init__(self, lab: Lab) -> None:
        self.name = f"{lab.name}-watchers"
        self.network = ("--network", f"container:{lab.name}-{CLIENTS_HOST}")
        self.addresses = {each.host: each.address for each in lab.status()}
        self.address = self.addresses[CLIENTS_HOST]
        # The template makes ntfy show only the JSON body's `text` field.
        self.notify_url = f"http://{self.address}:{NTFY_PORT}/{TOPIC}?tpl=1&m={{{{.text}}}}"

    def start(self, settings: Settings) -> None:
        """Start the container, and ntfy in it."""
        base = f"BASE={base_name(settings)}"
        docker("build", "-q", "-t", IMAGE, "--build-arg", base, str(HERE), timeout_s=BUILD_S)
        self.remove()
        docker("run", "-d", "--name", self.name, *self.network, IMAGE, "sleep", "inf")
        self._start_in_background("ntfy", "serve", "--listen-http", f":{NTFY_PORT}")

    def remove(self) -> None:
        docker("rm", "-f", self.name, check=False)

    def start_prometheus(self, files: Mapping[str, str]) -> None:
        """Start Prometheus with the guide's configuration.

        files: the contents of the files from `inv monitoring`, by file name.
        """
        for name, text in files.items():
            self._write(f"/etc/prometheus/monitoring/{name}", text)
        self._write(PROMETHEUS, guide_block_containing("rule_files"))
        self._start_in_background("prometheus", f"--config.file={PROMETHEUS}")

    def start_haproxy(self) -> None:
        """Start HAProxy with the guide's configuration and the lab's addresses."""
        text = _ADDRESS.sub(
            lambda m: f"{m[1]} {self.addresses[m[1]]}", guide_block_containing("httpchk")
        )
        self._write(HAPROXY, text)
        self.run("haproxy", "-D", "-f", HAPROXY)

    def run(self, *words: str, stdin: str = "") -> str:
        """Run a program in the container and return its output.

        Raises AssertionError.
        """
        return docker("exec", "-i", self.name, *words, stdin=stdin)

    def messages(self) -> list[dict[str, Any]]:
        """Return what ntfy shows its subscribers, oldest first."""
        lines = self._get(NTFY_PORT, f"/{TOPIC}/json?poll=1").splitlines()
        return [json.loads(line) for line in lines]

    def query(self, expression: str) -> list[Any]:
        return self.prometheus(f"query?{urlencode({'query': expression})}")["result"]

    def firing(self) -> dict[str, dict[str, str]]:
        """Return the annotations of the firing alerts, by alert name."""
        alerts = self.prometheus("alerts")["alerts"]
        return {
            a["labels"]["alertname"]: a["annotations"] for a in alerts if a["state"] == "firing"
        }

    def prometheus(self, path: str) -> Any:
        return json.loads(self._get(PROMETHEUS_PORT, f"/api/v1/{path}"))["data"]

    def _get(self, port: int, path: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"http://{self.address}:{port}{path}", timeout=ANSWERS_S) as answer:
                return answer.read().decode()
        except OSError as error:
            raise Unreachable(f"{path}: {error}") from None

    def _write(self, path: str, text: str) -> None:
        self.run("sh", "-c", 'mkdir -p "$(dirname "$1")"; cat > "$1"', "sh", path, stdin=text)

    def _start_in_background(self, *words: str) -> None:
        """Start a program in the background, with its output in the container's log."""
        logged = 'exec "$@" >/proc/1/fd/1 2>&1'
        docker("exec", "-d", self.name, "sh", "-c", logged, "sh", *words)
