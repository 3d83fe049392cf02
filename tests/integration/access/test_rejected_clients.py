"""`logins-rejected` names the client, on each way to the database."""

import contextlib
import json
import subprocess
from dataclasses import replace

from pgha import Cluster
from pgha.commands import docker as commands
from pgha.protocol.proxy import GATEWAY_PORT, Peer, ProxyConfig
from pgha.provision import local_proxy
from pgha.provision.container import Provision
from pgha.waiting import wait_until
from tests.client.client import docker
from tests.integration.image import IMAGE
from tests.integration.outsiders import client_on
from tests.integration.ports import free_base_port
from tests.integration.real_cluster import ONE_NODE, RealCluster
from tests.integration.receiver import URL, Receiver

PASSWORD = "a password"


def keep_connecting(container, way, password="wrong", pause_s=4):
    line = f"while :; do psql 'dbname=postgres {way}' -c ''; sleep {pause_s}; done"
    docker("exec", "-d", "-e", f"PGPASSWORD={password}", container, "sh", "-c", line)


def address_of(container):
    addresses = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
    return docker("inspect", "-f", addresses, container).split()[0]


def run(command):
    return subprocess.run(
        command.words, input=command.stdin, capture_output=True, check=True
    ).stdout


def start_application_host(cluster, stack):
    """Start a gateway, and the proxy of the host web1 behind it. Return that proxy's address."""
    provision = Provision(cluster.settings, cluster.client.topology, IMAGE)
    spec = local_proxy.container_spec(provision, local_proxy.GATEWAY, "127.0.0.1")
    names, certificates = [f"{cluster.name}-test-{each}" for each in ("gateway", "proxy")], []

    def state(name, config=""):
        with contextlib.suppress(subprocess.CalledProcessError, ValueError):  # It is starting.
            return json.loads(run(local_proxy.control_command(name, config)))

    for name in names:
        run(commands.run_service(replace(spec, published=(), name=name, mounts=())))
        stack.callback(docker, "rm", "-f", name)
        started = wait_until(lambda name=name: state(name), timeout_s=60, what="it starts")
        certificates.append(started["certificate"])
    clients = (Peer("web1", certificate=certificates[1]),)
    nodes = (Peer("node-0", address_of(names[0]), GATEWAY_PORT, certificates[0]),)
    configs = (
        local_proxy.gateway_config(provision, "node-0", clients, ProxyConfig()),
        replace(local_proxy.proxy_config(provision, nodes), host="web1"),
    )
    for name, config in zip(names, configs, strict=True):
        assert state(name, config)["error"] == ""
    return address_of(names[1])


def test_status_and_the_alert_name_each_rejected_client_and_no_other(tmp_path):
    port = free_base_port()
    ports = {"PGPOOL_PORT": str(port), "PGPORT": str(port + 1), "POOLER_PORT": str(port + 2)}
    more = {"LOCAL_PROXY": "on", "MONITOR_PORT": "9630", "NOTIFY_URL": URL, **ONE_NODE}
    cluster = RealCluster("rejected", tmp_path, **ports, **more)
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.tear_down)
        cluster.inv("init")
        receiver = Receiver(cluster)
        stack.callback(receiver.remove)
        old, gone, good, near = (
            stack.enter_context(client_on(f"{cluster.name}-{name}", f"{cluster.name}-{network}"))
            for name, network in (
                *((n, "apps") for n in ("old", "gone", "good")),
                ("near", "frontend"),
            )
        )
        web1 = start_application_host(cluster, stack)
        named = {each: f"{each} ({address_of(each)})" for each in (old, gone, near)}
        ways = {
            "proxied": (old, f"host=db port={port}", " on localhost"),
            "proxypooled": (old, f"host=db port={port + 2}", " on localhost"),
            "absent": (old, f"host=db port={port} dbname=dropped", " on localhost"),
            "direct": (near, f"host=node-0 port={port + 1}", ""),
            "pooled": (near, f"host=db-pooler port={port + 2}", ""),
            "pgpooled": (near, f"host=node-0 port={port}", ""),
            "remote": (near, f"host={web1} port={port}", " on web1"),
            "remotepooled": (near, f"host={web1} port={port + 2}", " on web1"),
        }
        with Cluster.load(str(cluster.env), environ={}) as opened:
            for role in ways:
                opened.user_create(role, PASSWORD)
        for role, (client, way, _) in ways.items():
            keep_connecting(client, f"user={role} {way}", PASSWORD if role == "absent" else "wrong")
        keep_connecting(gone, f"user=proxied host=db port={port}")
        keep_connecting(good, f"user=proxied host=db port={port}", PASSWORD, pause_s=0.5)
        expected = [f"role {r} from {named[c]}{on} keep" for r, (c, _, on) in ways.items()]
        expected[0] = f"proxied from {named[gone]} on localhost, {named[old]} on localhost keep"

        def missing():
            found = [p["message"] for p in cluster.status()["problems"]]
            print(*found, sep="\n")
            return [each for each in expected if each not in "\n".join(found)]

        wait_until(lambda: not missing(), timeout_s=130, what="status names them", pause_s=10)
        docker("kill", gone)
        assert missing() == []
        assert "keeps reporting" not in str(cluster.status()["problems"])
        # An alert lists only its first few problems.
        first = f"role absent from {named[old]} on localhost keep"
        wait_until(
            lambda: first in str(receiver.calls()), timeout_s=120, what="an alert", pause_s=2
        )
        assert "new connection received" not in cluster.said()
        assert address_of(good) not in docker("logs", f"{cluster.name}-proxy")
