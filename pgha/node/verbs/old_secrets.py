"""Tries old secrets in the ways in which they were used.

A failure proves nothing by itself, since the server may be down. So an old value counts as rejected
only if the new one works at the same place, before and after.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from pgha.commands import pgpool, probing, session
from pgha.commands.base import Secret
from pgha.commands.postgres import conninfo
from pgha.node import process
from pgha.node.backup.description import secret_values
from pgha.node.errors import Failed
from pgha.node.pgpool import passwords
from pgha.node.pooler import databases, login_service
from pgha.node.postgres.transfer import wal_client
from pgha.node.role_feed import own_address
from pgha.node.state import Node
from pgha.protocol import paths
from pgha.protocol.report import read_json
from pgha.protocol.rotation import ACCEPTED, REJECTED, UNTESTED, AttemptResult, OldSecrets
from pgha.time_scale import scaled

ATTEMPT_S = scaled(10.0)
_POSTGRES_SSH = Path("/var/lib/postgresql/.ssh")
# ssh(1), "EXIT STATUS": any other status is that of the remote command.
_SSH_ERROR = 255

Works = Callable[[str], bool]


def try_all(node: Node, primary: str) -> list[AttemptResult]:
    """Try every secret that this node had before the rotation. Raises Failed, OSError."""
    if (old := read_json(paths.OLD_SECRETS, OldSecrets)) is None:
        raise Failed("no-old-secrets", f"{node.node} has no record of its old secrets.")
    return [
        *_try_passwords(node, primary, old),
        *_try_agent_keys(node, primary, old),
        *_try_ssh_keys(node, old),
        _attempt(
            "pgpoolkey",
            f"Pgpool-II's passwords on {node.node}",
            partial(_decrypts, node),
            old.pgpool_keys,
            Path(pgpool.KEY_FILE).read_text(),
        ),
    ]


def try_roots(node: Node, old: Sequence[str], new: str) -> list[AttemptResult]:
    """Try to verify this node's servers with old root certificates. Raises Failed, OSError."""
    password = passwords.decrypted_password(node.postgres_user)

    def verifies(target: dict[str, str], root: str) -> bool:
        with _file_with(root) as file:
            return _logs_in({**target, "sslmode": "verify-ca", "sslrootcert": str(file)}, password)

    return [
        _attempt("the CA", where, partial(verifies, target), old, new)
        for where, target in _servers(node).items()
    ]


def _attempt(secret: str, where: str, works: Works, old: Sequence[str], new: str) -> AttemptResult:
    result = UNTESTED
    if works(new):
        result = ACCEPTED if any(map(works, old)) else REJECTED if works(new) else UNTESTED
    return {"secret": secret, "where": where, "result": result}


@contextlib.contextmanager
def _file_with(text: str) -> Iterator[Path]:
    """Yield a file in memory that only this user can read."""
    with tempfile.NamedTemporaryFile("w", dir="/dev/shm") as file:
        file.write(text)
        file.flush()
        yield Path(file.name)


def _servers(node: Node) -> dict[str, dict[str, str]]:
    """Return the superuser's connection parameters for each server of this node."""
    # A standby rejects the addresses of the backend network.
    own = {"host": own_address(node.frontend_subnet), "dbname": "postgres"}
    found = {"Pgpool-II": {**own, "port": str(node.pgpool_port)}}
    if node.kind != "witness":
        found["PostgreSQL"] = {**own, "port": str(node.pgport)}
    if node.pooler_port:
        host, port = f"{node.cluster}-{node.node}-pooler", str(node.pooler_port)
        found["the pooler"] = {"host": host, "port": port, "dbname": databases.HEALTH_CHECK}
    return {
        f"{name} on {node.node}": {**it, "user": node.postgres_user} for name, it in found.items()
    }


def _logs_in(target: dict[str, str], password: str, *, superuser: bool = True) -> bool:
    target = {**target, "application_name": probing.HEALTH_CHECK, "gssencmode": "disable"}
    env = {"PGPASSWORD": password}
    if target["dbname"] != databases.HEALTH_CHECK:  # A pooler rejects options.
        env["PGOPTIONS"] = session.options(superuser=superuser)
    words = ("psql", "-Xw", "-d", conninfo(target), "-c", r"\q")
    return process.run(words, timeout_s=ATTEMPT_S, env=env).status == 0


def _try_passwords(node: Node, primary: str, old: OldSecrets) -> Iterator[AttemptResult]:
    new = dict(secret_values(node))

    def attempt(variable: str, where: str, works: Works) -> AttemptResult:
        values = [value for name, value in old.passwords if name == variable]
        return _attempt(variable, where, works, values, new.get(variable, ""))

    for where, target in _servers(node).items():
        yield attempt("POSTGRES_PASSWORD", where, partial(_logs_in, target))
    target = {"host": node.member(primary).address, "port": str(node.pgport), "dbname": "postgres"}
    replicates = partial(_logs_in, {**target, "user": node.replication_user}, superuser=False)
    yield attempt("REPLICATION_PASSWORD", f"PostgreSQL on {primary}, from {node.node}", replicates)
    yield attempt("PCP_PASSWORD", f"Pgpool-II on {node.node}", _controls_pgpool)


def _controls_pgpool(password: str) -> bool:
    user = Path(pgpool.PCP_FILE).read_text().partition(":")[0]
    port = pgpool.parse_config(paths.PGPOOL_CONF.read_text()).get("pcp_port", pgpool.PCP_PORT)
    with _file_with(pgpool.pcppass(user, Secret(password)).reveal()) as file:
        words, env = pgpool.node_info(user, int(port)).words, {"PCPPASSFILE": str(file)}
        return process.run(words, timeout_s=ATTEMPT_S, env=env).status == 0


def _decrypts(node: Node, key: str) -> bool:
    with _file_with(key) as file, contextlib.suppress(Failed):
        found = passwords.decrypted_password(node.replication_user, file)
        return found == passwords.decrypted_password(node.replication_user)
    return False


def _try_agent_keys(node: Node, primary: str, old: OldSecrets) -> Iterator[AttemptResult]:
    def gets_roles(key: str) -> bool:
        with contextlib.suppress(Failed):
            with wal_client.ask(node, node.node, wants="roles", secret=key.encode()) as coming:
                coming.stream.readline()
                coming.verify()
            return True
        return False

    def gets_logins(key: str) -> bool:
        address = node.member(primary).address, login_service.service_port(node)
        with contextlib.closing(login_service.Client()) as client, contextlib.suppress(Failed):
            client.fetch(address, login_service.poolers_key(key.encode()), ())
            return True
        return False

    new = wal_client.key().decode()
    yield _attempt("agent.key", f"the agent on {node.node}", gets_roles, old.agent_keys, new)
    if node.pooler_port and node.node == primary:
        where = f"the agent on {primary}"
        yield _attempt("the poolers' key", where, gets_logins, old.agent_keys, new)


def _try_ssh_keys(node: Node, old: OldSecrets) -> Iterator[AttemptResult]:
    known, own = (_POSTGRES_SSH / "known_hosts").read_text(), node.me.address
    operator, peer = (Path(at, "id_ed25519").read_text() for at in ("/root/.ssh", _POSTGRES_SSH))
    for user in ("root", "postgres"):
        works = partial(_ssh_admits, f"{user}@{own}", known)
        where = f"{user} on {node.node}"
        yield _attempt("the operators' SSH keys", where, works, old.operator_keys, operator)
    for each in node.nodes:
        works = partial(_ssh_admits, f"postgres@{each.address}", known)
        where = f"{each.name}, from {node.node}"
        yield _attempt("the nodes' SSH keys", where, works, old.node_keys, peer)
    yield _attempt(
        "the SSH host keys",
        node.node,
        lambda key: key in known or _ssh_admits(f"root@{own}", f"{own} {key}\n", operator),
        old.host_keys,
        paths.OLD_SECRETS.with_name("ssh_host_ed25519_key.pub").read_text().strip(),
    )


def _ssh_admits(destination: str, known_hosts: str, key: str) -> bool:
    with _file_with(key) as identity, _file_with(known_hosts) as hosts:
        options = ("BatchMode=yes", "IdentitiesOnly=yes", f"UserKnownHostsFile={hosts}")
        words = ("ssh", "-F", "none", "-i", str(identity), *(f"-o{each}" for each in options))
        status = process.run((*words, destination, "true"), timeout_s=ATTEMPT_S).status
    return status not in (_SSH_ERROR, process.TIMED_OUT)
