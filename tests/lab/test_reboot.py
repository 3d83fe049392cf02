"""`inv reboot` on three hosts, with 200 pooled clients and one direct writer."""

import json
import signal
import subprocess
from contextlib import contextmanager

from tests.client.sessions import CLIENTS, LIMIT_S, PROGRAM, pooler_conninfo
from tests.completion import completes
from tests.lab.cluster import NODES
from tests.lab.reboots import recording_reboots

SERVER = "SELECT pg_postmaster_start_time()::text"


@contextmanager
def moving_clients(cluster):
    client, seen = cluster.client, {}
    client.psql("DROP TABLE IF EXISTS sessions; CREATE TABLE sessions (who int, n int)", door=False)
    program = PROGRAM.with_name("moving_clients.py").read_text()
    poolers = (f"{pooler_conninfo(cluster, node)} connect_timeout=10" for node in NODES[:2])
    words = client.docker.words("exec", "-i", client.name, "python3", "-c", program, str(CLIENTS))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([*words, *poolers], **pipes) as run:
        try:
            assert run.stdout.readline() == "ready\n"
            yield seen
            seen.update(json.loads(run.communicate(timeout=LIMIT_S)[0]))
        finally:
            run.kill()


@completes("reboot")
def test_each_host_reboots_once_and_only_the_sessions_of_its_pooler_end(cluster):
    term = cluster.wait_until_healthy().term
    assert "node-1, then node-2, then node-0" in cluster.inv("reboot", "--dry-run").stdout
    cluster.inv("reboot", check=3)
    old = cluster.client.psql(SERVER, door=False)
    with (
        recording_reboots(cluster.lab) as booted,
        moving_clients(cluster) as seen,
        cluster.client.writing(door=False) as writer,
    ):
        cluster.interrupt_with_signal("reboot", "--yes", at="systemctl reboot", by=signal.SIGKILL)
        status = cluster.status()
        assert status["verdict"] == "healthy", status["problems"]
        assert {"drained", "rebooting"} <= {each["code"] for each in status["problems"]}
        print(cluster.inv("reboot", "--yes").stderr)
    assert booted == ["node-1", "node-2", "node-0"]
    status = cluster.status()
    assert (status["verdict"], status["primary"]) == ("healthy", "node-1")
    assert not {"drained", "rebooting"} & {each["code"] for each in status["problems"]}
    assert {node["postgres"]["timeline"] for node in status["nodes"]} == {term + 1}
    assert not cluster.client.lost(writer.written)
    lines = cluster.client.psql("SELECT who, n FROM sessions", door=False).split()
    assert set(map(tuple, seen["written"])) <= {tuple(map(int, x.split("|"))) for x in lines}

    # node-1's pooler stopped while node-0 was the primary. node-0's pooler stopped after the
    # switchover, which its sessions had survived.
    new = cluster.client.psql(SERVER, door=False)
    assert {tuple(each[1:3]) for each in seen["ended"]} == {(1, old), (0, new)}, seen["ended"]
    assert len(seen["ended"]) == CLIENTS // 2 + CLIENTS


def test_doctor_finds_an_inactive_unit_and_units_starts_it(production):
    unit = f"pgha-{production.container('node-2')}.service"
    production.lab.on("node-2", "systemctl", "stop", unit)
    production.follow_advice()
    assert "systemd unit is inactive" in production.inv("doctor", check=None).stdout
    production.inv("units")
    assert "systemd unit is inactive" not in production.inv("doctor", check=None).stdout
