"""Tries secrets at a node's servers, and prints each way in which one works. Runs in the node.

It shares no code with the node's own attempts.
"""

import hmac
import json
import os
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

asked, node = json.load(sys.stdin), json.loads(Path("/etc/pgpool2/pgha/node.json").read_text())
backend = next(each["address"] for each in node["nodes"] if each["name"] == node["node"])
with socket.socket(type=socket.SOCK_DGRAM) as route:
    route.connect((node["frontend_subnet"].replace("0/24", "1"), 9))
    frontend = route.getsockname()[0]


def succeeds(*words, **env):
    return not subprocess.run(words, env=os.environ | env, capture_output=True).returncode


def as_password(secret):
    servers = ((frontend, node["pgport"]), (frontend, node["pgpool_port"]))
    servers += ((asked["pooler"], asked["port"]),) * bool(asked["pooler"])
    logins = [(role, *server) for role in asked["roles"] for server in servers]
    for role, host, port in (*logins, (node["replication_user"], backend, node["pgport"])):
        target = f"host={host} port={port} user={role} dbname=postgres"
        if succeeds("psql", "-Xw", target, "-c", r"\q", PGPASSWORD=secret):
            yield f"password of {role}"


def as_agent_key(secret):
    fields = {
        "cluster": node["cluster"],
        "to": node["node"],
        "timeline": 0,
        "lsn": 0,
        "nonce": "00",
    }
    with socket.create_connection((backend, 5439), 10) as agent:
        signed = agent.recv(32) + b"\0" + json.dumps([*fields.values(), "roles"]).encode()
        proof = hmac.digest(secret.encode(), signed, "sha256").hex()
        request = {**fields, "wants": "roles", "mac": proof}
        request |= {"encrypted": True} if node.get("tls") == "required" else {}
        agent.sendall(json.dumps(request).encode() + b"\n")
        if agent.recv(1):
            yield "agent's key"


def as_ssh_key(secret):
    with tempfile.NamedTemporaryFile("w") as key:
        print(secret, file=key, flush=True)
        options = (
            "-oBatchMode=yes",
            "-oStrictHostKeyChecking=no",
            "-oUserKnownHostsFile=/dev/null",
        )
        for user in ("root", "postgres"):
            ssh = ("ssh", "-v", "-oIdentitiesOnly=yes", *options, "-i", key.name, "-l", user)
            said = subprocess.run((*ssh, backend, "true"), capture_output=True, text=True).stderr
            if "Authenticated to" in said:
                yield f"SSH key of {user}"


def attempts(secret):
    if "OPENSSH PRIVATE" in secret:
        return list(as_ssh_key(secret))
    is_token = not secret.startswith(("-----", "AES", "SCRAM-"))
    return [*as_password(secret), *as_agent_key(secret)] if is_token else []


with ThreadPoolExecutor(2) as pool:
    print(*{way for ways in pool.map(attempts, asked["secrets"]) for way in ways}, sep="\n", end="")
