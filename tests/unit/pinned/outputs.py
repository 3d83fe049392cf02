"""The outputs that no redesign may change, each as the text of a file in this folder.

After a deliberate change, run `python -m tests.unit.pinned.outputs`, and read the difference.
"""

import hashlib
import json
import random
from dataclasses import replace
from pathlib import Path

from pgha.cluster.procedures.configuration.members import electorate_of
from pgha.operations.apply import differences
from pgha.operations.apply.changes import all_changes
from pgha.operations.apply.members import membership_changes
from pgha.operations.apply.rounds import node_diffs
from pgha.protocol.report import Disk
from pgha.settings.as_text import public_variables, secret_names
from pgha.status.document import status_of
from pgha.status.view import status_lines
from pgha.tasks.invocation import Invocation
from tests.unit import builders, simulation
from tests.unit.model import Model
from tests.unit.operations.apply.test_changes import HEALTHY, actual_nodes
from tests.unit.operations.apply.test_tradeoffs import given_up
from tests.unit.operations.test_simulation import CLUSTERS, COMMANDS, MODES

FOLDER = Path(__file__).parent
FAB = Invocation("status", {"env": "prod"}, "fab", "db.status")
PASSWORDS = "POSTGRES_PASSWORD=Kx9-a REPLICATION_PASSWORD=Kx9-b PCP_PASSWORD=Kx9-c"
OPEN = f"PUBLISH=127.0.0.1 {PASSWORDS}"
REPO = "BACKUP_REPO=/backups"
TWO = f"{REPO} BACKUP_2_REPO=/vault"
S3 = "{0}REPO=s3://bucket/{0} {0}KEY=k {0}S3_ENDPOINT=a.test"
LOGIN = "{0}S3_KEY=id {0}S3_SECRET=word"
# The lines that some variables need → each of those variables, with another value than its default.
SAMPLES = {
    "": """
        COMPOSE_PROJECT_NAME=shop MASTER_NODE=db1 STANDBY_2_NODE=node-3 WITNESS_NODE=
        MASTER_SSH=ann@db1 LEAVING_SSH=old=ann@old POSTGRES_USER=boss POSTGRES_PASSWORD=Kx9-a
        REPLICATION_USER=copier REPLICATION_PASSWORD=Kx9-b PCP_USER=pcp PCP_PASSWORD=Kx9-c
        PGPORT=6433 PGPOOL_PORT=6543 POOLER_PORT=6432 PGPOOL_ALIAS=postgres LOCAL_PROXY=on
        POSTGRES_BACKEND_SUBNET=10.9.0.0/24 POSTGRES_FRONTEND_SUBNET=10.9.1.0/24 MASTER_IP=10.0.0.21
        TLS=off TLS=required TLS_NAMES=db.test TLS_FILES=tls BACKEND_ENCRYPTION=on
        SWARM_INTERFACE=eth1 SWARM_FIREWALL=on SWARM_ALLOW=10.7.0.0/16 SYNCHRONOUS_MODE=off
        SYNCHRONOUS_SUBSCRIPTIONS=off COMMIT_MODULE=off AUTO_FAILOVER=off PREFER=node-1
        AUTO_RECOVERY=off ELECTION_TIMEOUT=4 READ_BALANCE=on PGPOOL_CLIENTS=20 POSTGRES_VERSION=18
        PGDATA=/var/lib/postgresql/main CLUSTER_ARCHIVE=/var/lib/postgresql/wal ARCHIVE_MAX_MB=64
        WAL_KEEP_MAX_MB=64 POSTGRES_LOCALE_PROVIDER=libc POSTGRES_LOCALE=C MEMORY_MB=1024
        SHM_SIZE_MB=128 TEMP_FILE_LIMIT_PERCENT=20 BACKUP_REPO=/backups BACKUP_KEEP=7
        NOTIFY_URL=https://hooks.test/a HEARTBEAT_URL=https://hooks.test/b NOTIFY=off
        MONITOR_PORT=9187 DOCKER_HUB_IMAGE=false DOCKER_HUB_IMAGE_NAME=shop/db
        DOCKER_HUB_IMAGE_VERSION=1 UPDATE_CHECK=off IMAGE_DISTRIBUTION=ssh
        DOCKER_REGISTRY_HOST=r.test
        DOCKER_REGISTRY_PORT=5001 BASE_IMAGE=debian:13 PGDG=on PGPOOL_SUITE=forky
        LOCALES=de_DE.UTF-8 EXTENSIONS=vector EXTRA_PACKAGES=less COMPOSE_HTTP_TIMEOUT=9
        STOP_TIMEOUT=60 LOG_MAX_MB=7 MACHINE_STORAGE_PATH=m SSH_CONFIG=c SSH_KNOWN_HOSTS=k
        SSH_CONNECT_TIMEOUT=9 SSH_PASSPHRASE=p SUDO_PASSWORD=s DEBUG=1 INSPECT_ONLY=on
        POSTGRESQL_CONF=own.conf VOLUME_ROOT=/srv/db MASTER_VOLUME_POSTGRES_DATA=/fast
        ALLOW=10.1.0.0/16
        """,
    "STANDBY_2_NODE=node-3": "NEVER_PRIMARY=node-3 STANDBY_2_VOLUME_ETC_SSH=/keys",
    "WITNESS_NODE=": "STANDBY_NODE= SYNCHRONOUS_MODE=on",
    "POOLER_PORT=6432": "POOLER_SERVER_LIFETIME=60",
    "LOCAL_PROXY=on": "LOCAL_PROXY_NETWORK=kamal LOCAL_PROXY_PORT=7432 APP_GATEWAY_PORT=7440",
    "MODE=ha LOCAL_PROXY=on": "APP_HOSTS=app1 MASTER_SSH=ann@db1.test",
    PASSWORDS: "PUBLISH=127.0.0.1",
    OPEN: "ALLOW=10.1.0.0/16",
    f"MODE=ha PUBLISH=10.5.0.1,10.5.0.2,10.5.0.3 {PASSWORDS}": "PUBLIC_NAME=db.test",
    f"{OPEN} MONITOR_PORT=9187": "MONITOR_PUBLISH=on",
    REPO: """
        BACKUP_REPO=/other BACKUP_KEEP=7 BACKUP_KEEP_MONTHLY=3 BACKUP_KEEP_YEARLY=2
        BACKUP_EXPIRE_LIVES=on BACKUP_SCHEDULE=02:30 BACKUP_REHEARSE=7 BACKUP_KEY=k
        BACKUP_2_REPO=/vault BACKUP_2_KEEP=7
        """,
    TWO: """
        BACKUP_2_REPO=/other BACKUP_2_KEEP=7 BACKUP_2_KEEP_MONTHLY=3 BACKUP_2_KEEP_YEARLY=2
        BACKUP_2_EXPIRE_LIVES=on BACKUP_2_KEY=k
        """,
    f"{S3} {LOGIN}".format("BACKUP_"): """
        BACKUP_S3_ENDPOINT=b.test BACKUP_S3_REGION=fsn1 BACKUP_S3_VERIFY=off BACKUP_S3_KEY=other
        """,
    f"{REPO} {S3} {LOGIN}".format("BACKUP_2_"): """
        BACKUP_2_S3_ENDPOINT=b.test BACKUP_2_S3_REGION=fsn1 BACKUP_2_S3_VERIFY=off
        """,
    f"{S3} BACKUP_S3_IAM_ROLE=on".format("BACKUP_"): "BACKUP_KEEP=30",
    f"{REPO} {S3} BACKUP_2_S3_IAM_ROLE=on".format("BACKUP_2_"): "BACKUP_KEEP=30",
}
SERVER_SETTINGS = """
    wal_level=logical track_commit_timestamp=on summarize_wal=on max_prepared_transactions=5
    max_logical_replication_workers=0 autovacuum=off track_counts=off track_activities=off
    pg_stat_statements.track=none compute_query_id=off hot_standby_feedback=off
    default_transaction_read_only=on max_locks_per_transaction=256 shared_preload_libraries=pg_cron
    """


def env_file(*lines):
    """Return an env file with these lines, of which a later one replaces an earlier one."""
    values = dict(line.split("=", 1) for line in " ".join(("WITNESS_NODE=node-2", *lines)).split())
    return "".join(f"{name}={value}\n" for name, value in values.items())


def samples():
    """Yield each sample line, with the env files without and with it."""
    for base, lines in SAMPLES.items():
        for line in lines.split():
            yield line, env_file(base), env_file(base, line)


def apply_output():
    """Return what `apply` makes of setting each variable, and of removing it again."""
    lines = []
    for line, without, having in samples():
        provision = builders.provision_of(having)
        name = line.partition("=")[0]
        copied = name in (*public_variables(provision.settings), *secret_names(provision.settings))
        lines.append(f"{line}: fingerprint {provision.fingerprint}, copied to the nodes: {copied}")
        for title, now, will_be in (("set", without, having), ("removed", having, without)):
            lines += (f"  {title}: {each}" for each in sorted(_consequences(now, will_be)))
    for line in SERVER_SETTINGS.split():
        for title, settings in (("set", ("", line)), ("removed", (line, ""))):
            lines += (f"{line} {title}: {each}" for each in _losses("", "", settings))
    return "".join(f"{line}\n" for line in lines)


def _consequences(now, will_be):
    made = builders.provision_of(will_be)
    nodes = {name: a for name, a in actual_nodes(now).items() if name in made.topology.names}
    members = (electorate_of(each.topology) for each in (builders.provision_of(now), made))
    if len(nodes) < len(made.topology.names):
        yield from (f"{c.name}: {c.now} -> {c.will_be}" for c in membership_changes(*members))
        return
    pairs = node_diffs(made, nodes, {})
    first = next(iter(pairs.values()))
    changes = (
        *all_changes(HEALTHY, made, pairs),
        *differences.cluster_wide_changes(first.now, first.wanted),
    )
    yield from {f"{c.name}: {c.now} -> {c.will_be}, {c.cost.name}" for c in changes}
    yield from differences.immutable_setting_errors(first.now, first.wanted, 17)
    yield from ["the agent restarts"] * differences.agent_needs_restart(first.now, first.wanted)
    yield from _losses(now, will_be, ("", ""))


def _losses(now, will_be, settings):
    for effect, asks in given_up(now, will_be, settings).values():
        yield effect.message + " (loses data)" * effect.loses_data + " (needs --yes)" * asks


def simulated_states():
    """Yield the states of seeded histories with faults and interrupted commands."""
    for topology in CLUSTERS.values():
        for seed in range(12):
            draw, model = random.Random(seed), Model.healthy(topology, seed)
            for _ in range(6):
                if draw.random() < 0.6:
                    fault = simulation.FAULTS[draw.choice(sorted(simulation.FAULTS))]
                    fault(model, draw.choice(topology.names))
                else:
                    model.cut_at, model.mode = draw.randrange(30), draw.choice(MODES)
                    simulation.run(model, draw.choice(COMMANDS))
                    model.cut_at = None
                yield model.whole(rest=False)


def built_states():
    """Yield a state for each kind of failure of the primary, the standby and the witness."""
    kinds = (
        "fenced",
        "crashed",
        "hung",
        "down",
        "stopped",
        "missing",
        "paused",
        "unknown",
        "silent",
    )
    sound = (builders.primary("node-0"), builders.standby("node-1"), builders.witness("node-2"))
    full = (Disk("/var/lib/pgha/volume", 1 << 20, 1 << 34),)
    for topology in (builders.two_and_a_witness(), builders.three_hosts()):
        for index, node in enumerate(sound):
            broken = [replace(getattr(builders, kind)(node.name), kind=node.kind) for kind in kinds]
            broken += (replace(node, disks=full), replace(node, initialising=True))
            for each in broken:
                yield builders.cluster(*sound[:index], each, *sound[index + 1 :], of=topology)


def status_output():
    """Return each distinct output of `fab db.status -e prod`, with a digest of its JSON."""
    blocks = {}
    for state in (*built_states(), *simulated_states()):
        status = status_of(state)
        lines = status_lines(status, FAB.typed, columns=100, wraps=False)
        text = "\n".join("".join(part for part, _ in line).rstrip() for line in lines)
        digest = hashlib.sha256(json.dumps(status.as_dict()).encode()).hexdigest()[:16]
        blocks[f"{text}\nJSON {digest}\n"] = None
    return "\n".join(blocks)


OUTPUTS = {"apply.txt": apply_output, "status.txt": status_output}

if __name__ == "__main__":
    for name, output in OUTPUTS.items():
        (FOLDER / name).write_text(output())
