"""Declares each problem code of `status`, with its severity, meaning and usual remedy.

The verdict, the alerts, `pgha help` and the manual's table all come from these declarations.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Severity(StrEnum):
    """What a problem does to the verdict and the alerts; EFFECTS explains each."""

    DOWN = "down"
    DEGRADED = "degraded"
    WARNING = "warning"
    UNMONITORED = "unmonitored"
    NOTICE = "notice"


DOWN, DEGRADED, WARNING, UNMONITORED, NOTICE = Severity
EFFECTS: dict[str, str] = {
    DOWN: "The cluster counts as down.",
    DEGRADED: "The cluster counts as degraded.",
    WARNING: "It causes an alert, and fails `status --strict`.",
    UNMONITORED: "It fails `status --strict`, but causes no alert.",
    NOTICE: "It is only a notice.",
}


class Process(StrEnum):
    """A process of a node whose last error can explain a problem.

    REPLICATION: the WAL receiver of a standby or the witness.
    VERB: pgha's own operations on the node.
    """

    POSTGRES = "postgres"
    REPLICATION = "replication"
    PGPOOL = "pgpool"
    POOLER = "pooler"
    VERB = "verb"


_SERVER = (Process.POSTGRES, Process.VERB)
_FOLLOWER = (Process.REPLICATION, *_SERVER)
_PGPOOL = (Process.PGPOOL, Process.VERB)
_POOLER = (Process.POOLER,)


@dataclass(frozen=True)
class ProblemCode:
    """A kind of problem. A code with two meanings is declared once for each.

    code: its stable name.
    severity: what it does to the verdict and the alerts.
    meaning: a sentence for `pgha help` and the manual.
    remedy: the usual remedy. The rule that finds the problem gives the exact one.
    varies: in some states its rule gives it another severity.
    stops_heartbeat: the cluster is not safe with this warning, so it sends no heartbeat.
    grows_from: the milder code that this one replaces, whose alert therefore is not resolved.
    concerns: the processes whose last error is the problem's evidence.
    """

    code: str
    severity: Severity
    meaning: str
    remedy: str
    varies: bool = False
    stops_heartbeat: bool = False
    grows_from: str | None = None
    concerns: tuple[Process, ...] = ()


# Each section of the manual, with the codes that it explains. A test checks that it names them.
_BY_SECTION = {
    "guides/failures.md#status-cannot-reach-the-cluster": (
        ProblemCode("unknown", DEGRADED, "No node has responded yet.", "Wait"),
        ProblemCode(
            "unreachable",
            DOWN,
            "This machine reaches no node. The cluster may still be serving.",
            "Check SSH",
        ),
        ProblemCode(
            "primary-unseen",
            DEGRADED,
            "The nodes reach the primary, but this command does not.",
            "Wait; check SSH",
        ),
    ),
    "guides/failures.md#the-cluster-is-stopped": (
        ProblemCode("stopped", DOWN, "The cluster is stopped.", "`pgha start`"),
        ProblemCode(
            "not-initialised",
            DOWN,
            "No node has a container.",
            "`pgha setup`, or `pgha start` if the data still exists",
        ),
    ),
    "guides/failures.md#the-primary-is-down": (
        ProblemCode(
            "no-primary", DOWN, "No node is the primary.", "`pgha failover` or `pgha start`"
        ),
        ProblemCode("overtaken", DEGRADED, "A failover was interrupted.", "`pgha failover`"),
        ProblemCode(
            "set-back",
            DEGRADED,
            "Other nodes have newer data: the primary's disk was rolled back.",
            "`pgha failover`",
        ),
        ProblemCode(
            "wal-hole",
            DOWN,
            "Commits may lie behind missing or damaged WAL.",
            "`pgha failover --force`",
            varies=True,
        ),
    ),
    "guides/failures.md#two-nodes-run-as-the-primary": (
        ProblemCode(
            "split-brain",
            DOWN,
            "Several nodes are running as the primary.",
            "`pgha recovery --node` for the older one",
        ),
        ProblemCode(
            "promoted-by-hand",
            WARNING,
            "A standby was promoted outside pgha, and was fenced.",
            "`pgha history`",
        ),
    ),
    "guides/failures.md#a-node-is-down": (
        ProblemCode(
            "host-unreachable",
            DEGRADED,
            "The host or its Docker engine is not responding.",
            "Check the host",
        ),
        ProblemCode(
            "host-lost",
            UNMONITORED,
            "Nothing reaches a host. The alert for its node has another code.",
            "`pgha replace`",
        ),
        ProblemCode("container-missing", DEGRADED, "The node has no container.", "`pgha start`"),
        ProblemCode(
            "container-stopped", DEGRADED, "The node's container is stopped.", "`pgha recovery`"
        ),
        ProblemCode(
            "container-paused", DEGRADED, "The node's container is paused.", "`docker unpause`"
        ),
        ProblemCode(
            "node-silent",
            DEGRADED,
            "The node is not responding. `status` also checks its container.",
            "`pgha recovery`",
        ),
        ProblemCode(
            "agent-down",
            DEGRADED,
            "The node's agent is not running.",
            "`docker restart`",
            concerns=_SERVER,
        ),
        ProblemCode(
            "down",
            DEGRADED,
            "PostgreSQL, or the witness's WAL receiver, is not running.",
            "`pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "not-accepting",
            DEGRADED,
            "PostgreSQL is not accepting connections, or not in time.",
            "Wait",
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#a-standby-rejects-logins": (
        ProblemCode(
            "standby-rejects-logins",
            DEGRADED,
            "A standby's access rules were edited, so it gets no readers.",
            "`pgha apply`",
        ),
    ),
    "guides/failures.md#a-node-does-not-replicate": (
        ProblemCode(
            "fenced",
            DEGRADED,
            "A former primary is not a standby yet.",
            "`pgha recovery`",
            concerns=_SERVER,
        ),
        ProblemCode("copying", NOTICE, "A node is being copied or rewound.", "Wait"),
        ProblemCode(
            "catching-up",
            DEGRADED,
            "The node is fetching WAL that it missed.",
            "Wait",
            concerns=_SERVER,
        ),
        ProblemCode(
            "not-streaming",
            DEGRADED,
            "The node is not replicating from the primary.",
            "`pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "not-counted",
            DEGRADED,
            "The node has had no vote since a forced failover.",
            "`pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "agent-says",
            DEGRADED,
            "The agent cannot bring its node back.",
            "`pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "cluster-role",
            DEGRADED,
            "The replication role or its database was changed.",
            "`pgha recovery`",
        ),
    ),
    "guides/failures.md#the-nodes-cannot-reach-each-other": (
        ProblemCode(
            "unheard",
            DEGRADED,
            "The node gets no heartbeats from another one.",
            "Check the network, or `pgha start`",
        ),
        ProblemCode(
            "packet-loss",
            WARNING,
            "Heartbeats between two nodes keep getting lost.",
            "Check the network",
        ),
        ProblemCode(
            "standby-unreachable",
            WARNING,
            "No node can connect to a standby's PostgreSQL.",
            "Check its firewall",
            concerns=_SERVER,
        ),
        ProblemCode(
            "swarm-managers",
            DEGRADED,
            "Swarm would lose its majority with one more manager.",
            "`pgha apply`",
        ),
        ProblemCode(
            "swarm-unknown",
            NOTICE,
            "Counting the Swarm's managers timed out.",
            "Run `pgha status` again",
        ),
    ),
    "guides/failures.md#the-proxy-is-down-or-outdated": (
        ProblemCode(
            "proxy-down",
            DEGRADED,
            "A host's proxy or gateway is not running, was never started, or does not reach the "
            "nodes.",
            "`pgha recovery`, or `pgha apply`",
        ),
        ProblemCode(
            "proxy-cut-off",
            DEGRADED,
            "A host's proxy does not reach a data node.",
            "Check the network and firewalls",
        ),
        ProblemCode(
            "proxy-name-taken",
            DEGRADED,
            "Another container has the proxy's name, and may get writes.",
            "Stop or rename it",
        ),
        ProblemCode(
            "proxy-outdated",
            UNMONITORED,
            "A host's proxy does not match the env file.",
            "`pgha apply`",
        ),
        ProblemCode(
            "proxy-unchecked",
            UNMONITORED,
            "An application host cannot be checked. Its proxy may still work.",
            "Check SSH",
        ),
    ),
    "guides/failures.md#pgpool-ii-or-the-pooler-fails": (
        ProblemCode(
            "door-down", DEGRADED, "Pgpool-II is not running.", "`pgha recovery`", concerns=_PGPOOL
        ),
        ProblemCode(
            "door-silent",
            DEGRADED,
            "Pgpool-II does not report its state.",
            "`pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "door-astray",
            DEGRADED,
            "Pgpool-II routes to a node that is not the primary.",
            "`pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "door-view",
            DEGRADED,
            "Pgpool-II has the wrong status for a standby.",
            "`pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "pgpool-failing",
            DEGRADED,
            "Probes through a Pgpool-II fail or time out.",
            "`pgha restart --node NODE`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "unknown-role",
            NOTICE,
            "A role created by SQL needs TLS at Pgpool-II, or has an MD5 password.",
            "`pgha user.password`",
        ),
        ProblemCode(
            "pooler-down",
            WARNING,
            "A pooler is not running.",
            "`pgha start`",
            stops_heartbeat=True,
            concerns=_POOLER,
        ),
        ProblemCode("no-pooler", DEGRADED, "No pooler is running.", "`pgha start`"),
        ProblemCode(
            "pooler-failing",
            DEGRADED,
            "Probes through a pooler fail or time out.",
            "`docker restart` of the pooler",
            concerns=_POOLER,
        ),
        ProblemCode(
            "pooler-full",
            WARNING,
            "A pooler has reached its client limit.",
            "Find the connection leak",
        ),
    ),
    "guides/failures.md#commits-hang": (
        ProblemCode(
            "no-quorum", DOWN, "Commits are waiting until more nodes are back.", "`pgha recovery`"
        ),
        ProblemCode(
            "drained-needed",
            DOWN,
            "A drained node would restore the majority.",
            "`pgha drain NODE --end`",
        ),
        ProblemCode(
            "not-open",
            DEGRADED,
            "The primary is waiting for a majority before it accepts clients.",
            "Wait",
            concerns=_SERVER,
        ),
        ProblemCode(
            "primary-failing",
            DOWN,
            "The primary runs, but commits or logins fail.",
            "`pgha failover`, if advised",
            varies=True,
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#commits-are-slow": (
        ProblemCode(
            "commits-slow",
            WARNING,
            "A disk or a link delays commits. `degraded` if a standby's disk is fast.",
            "As advised",
            varies=True,
        ),
        ProblemCode(
            "server-errors",
            WARNING,
            "A resource keeps running out, or background work fails.",
            "`pgha logs`",
        ),
    ),
    "guides/failures.md#a-database-is-read-only": (
        ProblemCode(
            "database-read-only",
            WARNING,
            "A database has `default_transaction_read_only`.",
            "Reset it, or set it per role",
        ),
    ),
    "guides/failures.md#connections-run-out": (
        ProblemCode(
            "connections-low", WARNING, "80 % of `max_connections` are in use.", "`pgha top`"
        ),
    ),
    "guides/failures.md#a-disk-is-filling": (
        ProblemCode(
            "disk-filling", WARNING, "80 % of a disk's bytes or inodes are used.", "Free disk space"
        ),
        ProblemCode(
            "disk-low",
            DEGRADED,
            "Under 10 % and 1 GiB (10,000 inodes) are free, or under 64 MB (100).",
            "Free disk space",
            grows_from="disk-filling",
        ),
        ProblemCode(
            "disk-low",
            WARNING,
            "Either under 10 % of the bytes or inodes, or under 1 GiB, is free.",
            "Free disk space",
            grows_from="disk-filling",
        ),
    ),
    "guides/failures.md#the-wal-archive-fails-or-wal-is-not-kept": (
        ProblemCode(
            "wal-room",
            WARNING,
            "The primary can keep little WAL for a node that is down.",
            "Free disk space",
        ),
        ProblemCode(
            "archive-stuck",
            WARNING,
            "WAL cannot be archived.",
            "Free disk space for `CLUSTER_ARCHIVE`, or make it writable",
            concerns=_SERVER,
        ),
        ProblemCode(
            "archive-gap",
            NOTICE,
            "The local archive skipped WAL.",
            "Use a faster disk for `CLUSTER_ARCHIVE`",
        ),
    ),
    "guides/failures.md#a-disk-or-a-host-is-faulty": (
        ProblemCode(
            "disk-hangs",
            DEGRADED,
            "Writes to the data disk neither finish nor fail.",
            "Check `dmesg` on the host",
            concerns=_SERVER,
        ),
        ProblemCode(
            "disk-read-only",
            DEGRADED,
            "A file system is read-only, or returns I/O errors.",
            "Repair it; `pgha recovery`",
            concerns=_SERVER,
        ),
        ProblemCode(
            "signals-blocked",
            DEGRADED,
            "A node's processes cannot signal each other.",
            "Update Docker",
        ),
        ProblemCode(
            "limit-low",
            WARNING,
            "A container may have too few open files or processes.",
            "Raise Docker's limit",
            varies=True,
        ),
    ),
    "guides/failures.md#replication-slots": (
        ProblemCode(
            "slot-abandoned",
            WARNING,
            "A replication slot has been inactive for 30 minutes.",
            "Use it or drop it",
        ),
        ProblemCode(
            "slot-behind",
            WARNING,
            "A logical slot is near the limit of retained WAL.",
            "Raise `WAL_KEEP_MAX_MB`",
        ),
        ProblemCode(
            "slot-lost",
            DEGRADED,
            "The primary no longer has WAL that the node needs.",
            "`pgha recovery --node NODE --force`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "slot-lost",
            WARNING,
            "PostgreSQL has invalidated a logical slot.",
            "Drop it, and subscribe again",
        ),
        ProblemCode(
            "slots-lacking", NOTICE, "A standby has not synchronized a logical slot yet.", "Wait"
        ),
        ProblemCode(
            "slots-full",
            WARNING,
            "A standby has too few free replication slots to take over.",
            "Drop slots there",
        ),
        ProblemCode(
            "senders-full",
            WARNING,
            "Further replication clients would be disconnected.",
            "Raise `max_wal_senders`",
        ),
        ProblemCode(
            "false-follower",
            DEGRADED,
            "A client counts for the quorum under a node's name.",
            "Rename or stop the client",
        ),
    ),
    "guides/failures.md#backup-warnings": (
        ProblemCode(
            "no-repository",
            WARNING,
            "A cluster on real hosts has no backups.",
            "Set `BACKUP_REPO`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "no-backup", WARNING, "There is no backup yet.", "`pgha backup`", stops_heartbeat=True
        ),
        ProblemCode(
            "backup-failed",
            WARNING,
            "The last backup failed.",
            "`pgha backup`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-old",
            WARNING,
            "The last backup is 8 days old; 26 hours with `BACKUP_SCHEDULE`.",
            "`pgha backup`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-stuck",
            WARNING,
            "The repository cannot be used.",
            "Repair it, or change `BACKUP_REPO`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-behind",
            WARNING,
            "1 GB of WAL is waiting for upload.",
            "Check the connection to the repository",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-gap",
            WARNING,
            "WAL since the last backup is lost.",
            "`pgha backup --full`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-incomplete",
            WARNING,
            "Files that the last backup needs are gone.",
            "`pgha backup --full`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-damaged",
            WARNING,
            "The last backup has corrupt pages.",
            "`pgha verify`, then `pgha backup --full`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-future",
            WARNING,
            "A wrong clock has dated a backup in the future.",
            "`pgha backup --expire`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "rehearsal-failed",
            WARNING,
            "The last backup could not be restored.",
            "`pgha backup --full`; rehearse again",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "retention-lowered",
            WARNING,
            "A lower retention will delete backups.",
            "Raise it, or `pgha backup --expire`",
        ),
        ProblemCode(
            "cluster-duplicate",
            WARNING,
            "Two clusters of one name write to the repository.",
            "Shut one down",
        ),
    ),
    "guides/failures.md#certificates-and-passwords": (
        ProblemCode(
            "certificate-ends",
            WARNING,
            "A certificate expires within 30 days. Expired on the primary: `down`.",
            "Renew it",
            varies=True,
        ),
        ProblemCode(
            "default-passwords",
            UNMONITORED,
            "A password has its public default.",
            "Change it; `pgha apply`",
        ),
        ProblemCode(
            "other-password",
            UNMONITORED,
            "A password in the env file differs from the role's.",
            "Correct it, or `pgha apply`",
        ),
        ProblemCode(
            "env-file-open", UNMONITORED, "Other users can read the env file.", "`chmod 600`"
        ),
    ),
    "guides/failures.md#a-move-from-another-server-does-not-finish": (
        ProblemCode(
            "move-following",
            NOTICE,
            "A database follows a source server by logical replication.",
            "`pgha move.finish`",
        ),
        ProblemCode(
            "following-server",
            DOWN,
            "The nodes are standbys of another server.",
            "`pgha init --from … --take-over`",
        ),
        ProblemCode(
            "not-following-server",
            DOWN,
            "A standby of another server receives no WAL.",
            "`pgha init --from … --follow`",
        ),
        ProblemCode(
            "move-failing",
            WARNING,
            "A database that is moving in receives no changes.",
            "The message names the cause",
        ),
        ProblemCode(
            "move-drift",
            WARNING,
            "A moving database's schema differs from the source's.",
            "Run the same DDL here",
        ),
        ProblemCode(
            "move-retaining",
            WARNING,
            "The source of a move retains over 1 GiB of WAL.",
            "Wait, or `pgha move.cancel`",
        ),
        ProblemCode(
            "move-interrupted", WARNING, "A take-over was interrupted.", "`pgha move.finish`"
        ),
    ),
    "guides/failures.md#it-keeps-failing-over": (
        ProblemCode(
            "crash-loop",
            WARNING,
            "A process has crashed three times in 10 minutes.",
            "`pgha logs`; check the memory",
            stops_heartbeat=True,
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#wraparound-is-near": (
        ProblemCode(
            "wraparound",
            WARNING,
            "A transaction or multixact ID is 500 million old.",
            "Release it if it is held; `VACUUM`",
        ),
        ProblemCode(
            "wraparound-near",
            WARNING,
            "The XID age is 1,500 million; writes stop at 2,100.",
            "Release the XID; `VACUUM`",
            grows_from="wraparound",
        ),
    ),
    "guides/failures.md#a-node-does-not-rejoin": (
        ProblemCode(
            "wal-unreadable",
            DEGRADED,
            "The witness cannot read its WAL, so a failover cannot use it.",
            "`pgha recovery`",
            concerns=_FOLLOWER,
        ),
    ),
    "guides/failures.md#a-command-did-not-finish": (
        ProblemCode(
            "command-running",
            NOTICE,
            "Another operator's command holds the cluster's lock.",
            "Wait",
        ),
        ProblemCode(
            "init-unfinished",
            DEGRADED,
            "Creating the cluster or a node was interrupted.",
            "Run that command again",
            concerns=_SERVER,
        ),
        ProblemCode("upgrading", DEGRADED, "A major upgrade is in progress.", "Wait"),
        ProblemCode(
            "upgrade-unfinished", DEGRADED, "A major upgrade was interrupted.", "`pgha upgrade`"
        ),
    ),
    "guides/failures.md#corrupt-data": (
        ProblemCode(
            "checksum-failure",
            DEGRADED,
            "The node has a corrupt page.",
            "Rebuild the node from a sound one",
        ),
        ProblemCode(
            "files-missing",
            DEGRADED,
            "A database has lost a file.",
            "Rebuild the node from a sound one",
            concerns=_SERVER,
        ),
    ),
    "guides/switchover.md#which-standby-takes-over": (
        ProblemCode(
            "never-primary", WARNING, "The primary is listed in `NEVER_PRIMARY`.", "`pgha failover`"
        ),
    ),
    "guides/monitoring.md#health-checks-and-alerts": (
        ProblemCode(
            "notify-failing",
            WARNING,
            "Alerts have been undeliverable for 30 s.",
            "`pgha notify --test`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "heartbeat-failing",
            WARNING,
            "Requests to `HEARTBEAT_URL` have failed for 30 s.",
            "`pgha notify --test`",
        ),
    ),
    "guides/monitoring.md#probes-and-automatic-restarts": (
        ProblemCode(
            "process-hung",
            WARNING,
            "A process was restarted or resumed in the last 10 minutes.",
            "`pgha logs`",
        ),
        ProblemCode(
            "check-stale",
            WARNING,
            "Probes or the monitor have had no result for 90 s.",
            "`pgha restart --node NODE`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "check-blocked",
            WARNING,
            "PostgreSQL has refused the probes' login for a minute.",
            "`pgha doctor`",
            stops_heartbeat=True,
        ),
    ),
    "guides/monitoring.md#slow-and-blocked-queries": (
        ProblemCode(
            "blocked", WARNING, "A session has waited for a lock for 5 minutes.", "`pgha top`"
        ),
        ProblemCode(
            "old-transaction", WARNING, "A transaction has been open for 15 minutes.", "`pgha top`"
        ),
    ),
    "guides/monitoring.md#replication-lag": (
        ProblemCode(
            "lagging",
            DEGRADED,
            "The node is streaming, but far behind the primary.",
            "Wait; check its disk and network",
            concerns=_SERVER,
        ),
        ProblemCode(
            "replay-lag",
            WARNING,
            "A standby's WAL replay is 30 s behind.",
            "Resume or restart it if it is stuck",
            concerns=_SERVER,
        ),
    ),
    "guides/changes.md#changes-that-are-not-applied-yet": (
        ProblemCode(
            "unapplied",
            NOTICE,
            "The env file has changes that the nodes do not have.",
            "`pgha apply`",
        ),
        ProblemCode(
            "other-nodes",
            DEGRADED,
            "The env file lists different nodes from the cluster's.",
            "`pgha apply`",
        ),
        ProblemCode(
            "image",
            NOTICE,
            "A container's image differs from its host's, or the other nodes'.",
            "`pgha apply`",
        ),
    ),
    "guides/changes.md#edits-by-hand": (
        ProblemCode(
            "edited-by-hand",
            WARNING,
            "A node has settings or access rules that pgha did not write.",
            "`pgha apply`",
        ),
    ),
    "guides/updates.md#if-it-goes-back": (
        ProblemCode(
            "update-reverted",
            WARNING,
            "The last update was rejected or undone.",
            "`pgha update` later, or `pgha update --retry`",
        ),
    ),
    "guides/updates.md#if-it-is-interrupted": (
        ProblemCode(
            "update-unfinished",
            UNMONITORED,
            "An update is running, or was interrupted.",
            "The same `pgha update` again",
        ),
    ),
    "guides/secrets.md#if-it-is-interrupted": (
        ProblemCode(
            "rotation-unfinished",
            UNMONITORED,
            "A rotation of secrets is running, or was interrupted.",
            "`pgha rotate`",
        ),
        ProblemCode(
            "ca-changing",
            UNMONITORED,
            "The first step of a change of the CA is done, and the second is not.",
            "Give clients the new CA file, then `pgha rotate --ca --finish`",
        ),
    ),
    "guides/updates.md#when-to-update": (
        ProblemCode(
            "image-old",
            WARNING,
            "The image's packages are 60 days old.",
            "`pgha update`",
        ),
        ProblemCode(
            "image-vulnerable",
            WARNING,
            "A running program has a known vulnerability.",
            "`pgha update`",
        ),
        ProblemCode(
            "pooler-vulnerable",
            WARNING,
            "PgBouncer is missing a security fix.",
            "`pgha update`",
        ),
        ProblemCode(
            "commits-unprotected",
            WARNING,
            "PostgreSQL runs without the commit module.",
            "`pgha build`, `pgha apply`",
        ),
    ),
    "guides/changes.md#take-a-host-out-for-maintenance": (
        ProblemCode(
            "drained", NOTICE, "A node is down for maintenance.", "`pgha drain NODE --end`"
        ),
        ProblemCode(
            "drain-unfinished",
            WARNING,
            "Starting or ending a drain was interrupted.",
            "Run that command again",
        ),
    ),
    "guides/changes.md#reboot-all-hosts": (
        ProblemCode("rebooting", NOTICE, "`reboot` has hosts left.", "`pgha reboot`"),
    ),
    "guides/changes.md#pause-automatic-failover": (
        ProblemCode("paused", NOTICE, "Automatic failover is paused.", "`pgha resume`"),
    ),
    "guides/changes.md#rejected-logins": (
        ProblemCode(
            "logins-rejected",
            WARNING,
            "An application's logins keep being rejected.",
            "Correct its URL, or `ALLOW`",
        ),
    ),
    "guides/changes.md#add-a-tablespace": (
        ProblemCode(
            "tablespace-outside",
            WARNING,
            "A tablespace is lost when its container is removed.",
            "Move it to the volume",
        ),
    ),
    "guides/contents.md#extensions-and-new-images": (
        ProblemCode(
            "library-missing",
            WARNING,
            "The image cannot load a library that a database uses.",
            "Add it to `EXTENSIONS`",
        ),
    ),
    "guides/contents.md#vacuum-while-a-standby-is-away": (
        ProblemCode(
            "vacuum-held",
            WARNING,
            "An absent standby's slot keeps `VACUUM` from removing dead rows.",
            "Bring the standby back",
        ),
        ProblemCode(
            "catalog-vacuum-held",
            NOTICE,
            "An absent standby's logical slots keep `VACUUM` from cleaning the system catalogs.",
            "Bring the standby back",
        ),
    ),
    "guides/contents.md#sequences-that-are-running-out": (
        ProblemCode(
            "sequence-low",
            WARNING,
            "A sequence or its column has used 80 % of its range.",
            "The printed `ALTER`",
        ),
    ),
    "guides/contents.md#failing-subscriptions": (
        ProblemCode(
            "subscription-failing",
            WARNING,
            "A subscription has failed or been disconnected for 30 s.",
            "`pgha logs`",
        ),
    ),
    "guides/contents.md#temporary-files": (
        ProblemCode(
            "temp-files",
            WARNING,
            "Temporary files nearly filled the disk in the last 10 minutes.",
            "`pgha logs`",
        ),
    ),
    "guides/sizing.md#the-lock-table": (
        ProblemCode(
            "locks-low",
            WARNING,
            "A dump would fill 80 % of the lock table.",
            "Raise `max_locks_per_transaction`",
        ),
    ),
    "reference/images.md#which-pgbouncer-is-in-it": (
        ProblemCode(
            "pooler-unpatched",
            WARNING,
            "PgBouncer is running without pgha's patch.",
            "Update pgha; `pgha build`",
        ),
    ),
    "reference/pgpool.md#number-of-clients": (
        ProblemCode(
            "door-full",
            WARNING,
            "A Pgpool-II has no free client slot.",
            "Raise `PGPOOL_CLIENTS`, or use the pooler",
        ),
    ),
}
DECLARED = tuple(each for section in _BY_SECTION.values() for each in section)
_BY_CODE = {each.code: tuple(d for d in DECLARED if d.code == each.code) for each in DECLARED}


def declarations(code: str) -> tuple[ProblemCode, ...]:
    """Return the declarations of a code; none for one that only `doctor` reports."""
    return _BY_CODE.get(code, ())


def severity_of(code: str) -> Severity | None:
    """Return the severity of a code; None if only the rule that reports it can tell."""
    match declarations(code):
        case (only,) if not only.varies:
            return only.severity
    return None


def concerned_processes(code: str) -> tuple[Process, ...]:
    """Return the processes whose last error is evidence for a problem with this code."""
    return next((each.concerns for each in declarations(code)), ())


def rows() -> list[tuple[str, ...]]:
    """Return code, severity, meaning and remedy, sorted by code."""
    return sorted((each.code, each.severity.value, each.meaning, each.remedy) for each in DECLARED)


def guide(code: str) -> str:
    """Return the section that explains a code, as `page#anchor` relative to docs/.

    Raises KeyError for an unknown code.
    """
    return {each.code: link for link, section in _BY_SECTION.items() for each in section}[code]
