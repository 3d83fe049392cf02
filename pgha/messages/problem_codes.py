"""Declares each problem code of `status`, with its severity, meaning and usual remedy.

The verdict, the alerts, `pgha help` and the manual's tables all come from these declarations.
A meaning or a remedy may contain Markdown links, whose targets are relative to docs/.
"""

from __future__ import annotations

import re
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
    meaning: full sentences for `pgha help` and the manual.
    remedy: the usual remedy, without the last full stop. The problem's rule gives the exact one.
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


# Each section of the manual, with the codes that it explains.
BY_SECTION = {
    "guides/failures.md#status-cannot-reach-the-cluster": (
        ProblemCode(
            "unknown", DEGRADED, "No node has responded yet.", "Run `pgha status --watch`, and wait"
        ),
        ProblemCode(
            "unreachable",
            DOWN,
            "Your machine reaches no node. The cluster may still be serving.",
            "Run the printed `docker info` command, which tests [SSH](reference/networks.md#ssh) "
            "and Docker on the host",
        ),
        ProblemCode(
            "primary-unseen",
            DEGRADED,
            "The other nodes reach the primary, but your machine does not.",
            "Repair your connection to that host. The primary does not need to be replaced",
        ),
    ),
    "guides/failures.md#the-cluster-is-stopped": (
        ProblemCode(
            "stopped",
            DOWN,
            "The cluster was shut down, for example by `pgha stop`.",
            "Run `pgha start`",
        ),
        ProblemCode(
            "not-initialised",
            DOWN,
            "No node has a container.",
            "If you expected a running cluster, check that `-e` selects the right env file. For a "
            "new cluster, run `pgha setup`. If the containers were removed but their data still "
            "exists, run `pgha start`. If Docker was reinstalled, the image is gone too, so run "
            "`pgha build` first",
        ),
    ),
    "guides/failures.md#the-primary-is-down": (
        ProblemCode(
            "no-primary",
            DOWN,
            "No node is the primary.",
            "The nodes normally elect one by themselves. If they do not, run the printed command, "
            "which is `pgha failover` or `pgha start`",
        ),
        ProblemCode(
            "overtaken",
            DEGRADED,
            "An election began but did not finish, and some nodes have stopped replicating from "
            "the primary.",
            "Run `pgha failover`, which finishes it",
        ),
        ProblemCode(
            "set-back",
            DEGRADED,
            "The primary's disk was rolled back to a snapshot. pgha can detect this only while a "
            "reachable node has more WAL.",
            "Run `pgha failover`, so that a node with the newer data takes over",
        ),
        ProblemCode(
            "wal-hole",
            DOWN,
            "WAL is missing or damaged, and commits may lie behind it.",
            "Bring back any node that is down, above all the old primary; the nodes then continue "
            "by themselves. If that is impossible, `pgha failover --force` promotes a standby with "
            "all WAL [before the hole](safety.md#wal-with-a-hole)",
            varies=True,
        ),
    ),
    "guides/failures.md#two-nodes-run-as-the-primary": (
        ProblemCode(
            "split-brain",
            DOWN,
            "PostgreSQL runs as a primary on more than one node.",
            "Run `pgha recovery --node NODE` for the older primary, which `status` names. If "
            "`status` cannot tell which one is older, it advises `pgha stop` instead",
        ),
        ProblemCode(
            "promoted-by-hand",
            WARNING,
            "Someone promoted a standby outside pgha, for example with `pg_promote()`. pgha has "
            "fenced that node, so it rejects clients.",
            "`pgha history` shows when it happened. To move the primary, always use `pgha "
            "failover`",
        ),
    ),
    "guides/failures.md#a-node-is-down": (
        ProblemCode(
            "host-unreachable",
            DEGRADED,
            "The host or its Docker engine does not respond to your machine.",
            "Check that the host is up, and run the printed `docker info` command",
        ),
        ProblemCode(
            "host-lost",
            UNMONITORED,
            "Neither your machine nor any other node reaches the host. The alert for its node has "
            "another code.",
            "If it will not come back, [replace it](guides/nodes.md#replace-a-host) with `pgha "
            "replace`",
        ),
        ProblemCode(
            "container-missing",
            DEGRADED,
            "The host is up, but the node's container was removed.",
            "Run `pgha start`, which creates it again",
        ),
        ProblemCode(
            "container-stopped",
            DEGRADED,
            "The container exists, but is not running.",
            "Run `pgha recovery`",
        ),
        ProblemCode(
            "container-paused",
            DEGRADED,
            "The container was frozen with `docker pause`.",
            "Run the printed `docker unpause` command on its host",
        ),
        ProblemCode(
            "node-silent",
            DEGRADED,
            "The node does not answer status checks.",
            "If it has just started, wait. Otherwise run `pgha recovery`",
        ),
        ProblemCode(
            "agent-down",
            DEGRADED,
            "The container runs without its agent, so the node cannot take part in a failover.",
            "Run the printed `docker restart` command on its host",
            concerns=_SERVER,
        ),
        ProblemCode(
            "down",
            DEGRADED,
            "PostgreSQL is not running, or the witness is not receiving WAL. The message includes "
            "the last error.",
            "Remove that cause, and run `pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "not-accepting",
            DEGRADED,
            "PostgreSQL runs, but does not accept connections yet, or answered too late. This is "
            "normal during crash recovery.",
            "Wait, with `pgha status --watch`",
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#a-standby-rejects-logins": (
        ProblemCode(
            "standby-rejects-logins",
            DEGRADED,
            "Somebody has edited a standby's `pg_hba.conf`, so that it rejects an application's "
            "role.",
            "Run `pgha apply`, which restores the file. To restrict logins, use "
            "[`ALLOW`](reference/security.md#allow-who-may-connect-from-outside) instead",
        ),
    ),
    "guides/failures.md#a-node-does-not-replicate": (
        ProblemCode(
            "fenced",
            DEGRADED,
            "A former primary rejects clients until it has rejoined as a standby.",
            "If it stays fenced, run `pgha recovery`",
            concerns=_SERVER,
        ),
        ProblemCode(
            "copying",
            NOTICE,
            "The node is being rewound or copied. The message shows the progress.",
            "Wait",
        ),
        ProblemCode(
            "catching-up",
            DEGRADED,
            "The node is connected again, and fetches the WAL that it missed.",
            "Wait",
            concerns=_SERVER,
        ),
        ProblemCode(
            "not-streaming",
            DEGRADED,
            "The node is not connected to the primary.",
            "Run `pgha recovery`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "not-counted",
            DEGRADED,
            "A forced failover excluded the node, so it cannot vote.",
            "Run `pgha recovery` to readmit it",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "agent-says",
            DEGRADED,
            "The node's agent cannot bring it back, and the message gives the agent's reason.",
            "Remove that cause, and run the printed command",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "cluster-role",
            DEGRADED,
            "Someone changed or dropped the replication role or the database `postgres`. "
            "Replication would break after the next failover.",
            "Run `pgha recovery`, which [repairs "
            "both](reference/guarantees.md#roles-and-databases-that-the-cluster-needs)",
        ),
    ),
    "guides/failures.md#the-nodes-cannot-reach-each-other": (
        ProblemCode(
            "unheard",
            DEGRADED,
            "A node gets no heartbeats from another one.",
            "Check the link and [the firewall](reference/networks.md#the-firewall). If both hosts "
            "are up and the heartbeats do not resume within a minute, restart Docker on the node's "
            "host. If the message says that the host [has left the "
            "Swarm](reference/networks.md#a-host-has-left-the-swarm), run `pgha start`",
        ),
        ProblemCode(
            "packet-loss",
            WARNING,
            "Heartbeats keep getting lost. Such a link delays commits, and can cause a failover.",
            "Check the link between the two hosts",
        ),
        ProblemCode(
            "standby-unreachable",
            WARNING,
            "No other node can connect to a standby's PostgreSQL, so it could not serve as the "
            "primary.",
            "Check the firewall of its host, and read `pgha logs --node NODE`",
            concerns=_SERVER,
        ),
        ProblemCode(
            "swarm-managers",
            DEGRADED,
            "The Swarm would lose its majority with one more manager, or has already lost it. "
            "Without that majority, running nodes continue, but no container can start.",
            "Run `pgha apply`, which promotes more hosts to managers. If the majority is already "
            "lost, see [Swarm problems](reference/networks.md#swarm-problems)",
        ),
        ProblemCode(
            "swarm-unknown",
            NOTICE,
            "`docker node ls` timed out, so pgha could not count the managers.",
            "Run `pgha status` again. If the notice stays, run `pgha doctor`",
        ),
    ),
    "guides/failures.md#the-proxy-is-down-or-outdated": (
        ProblemCode(
            "proxy-down",
            DEGRADED,
            "A host's proxy or gateway is not running, was never started, or reaches no node. "
            "Applications that depend on it cannot connect.",
            "Run the printed command. `pgha recovery` starts a stopped proxy, and `pgha apply` "
            "creates a missing one",
        ),
        ProblemCode(
            "proxy-cut-off",
            DEGRADED,
            "The proxy does not reach one of the data nodes. If that node is or becomes the "
            "primary, this host's applications cannot write.",
            "Check the network and [the firewalls](guides/stacks.md#application-servers) between "
            "the two hosts",
        ),
        ProblemCode(
            "proxy-name-taken",
            DEGRADED,
            "Another container has the proxy's name, usually `db`. Applications may write to it "
            "instead of the cluster.",
            "Stop or rename that container. Then look in it for rows that belong in the cluster",
        ),
        ProblemCode(
            "proxy-outdated",
            UNMONITORED,
            "The proxy does not match the env file, or no host has a network that "
            "`LOCAL_PROXY_NETWORK` names.",
            "Create the network if it is missing, and run `pgha apply`",
        ),
        ProblemCode(
            "proxy-unchecked",
            UNMONITORED,
            "Your machine could not check an application server. Its proxy may still work.",
            "Check SSH to that host and its entry in `APP_HOSTS`, and run `pgha apply`",
        ),
    ),
    "guides/failures.md#pgpool-ii-or-the-pooler-fails": (
        ProblemCode(
            "door-down",
            DEGRADED,
            "Pgpool-II is not running on a node.",
            "Run `pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "door-silent",
            DEGRADED,
            "Pgpool-II runs, but did not answer the query for its state.",
            "Run the printed command, usually `pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "door-astray",
            DEGRADED,
            "Pgpool-II routes to a node that is not the primary, or to no node.",
            "Run `pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "door-view",
            DEGRADED,
            "Pgpool-II has a standby marked as up although it should be down, or the reverse.",
            "Run `pgha recovery`",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "pgpool-failing",
            DEGRADED,
            "[Test queries](guides/monitoring.md#probes-and-automatic-restarts) through a "
            "Pgpool-II fail or time out.",
            "Run `pgha restart --node NODE`. If direct queries time out too, look for the load "
            "with `pgha top` instead",
            concerns=_PGPOOL,
        ),
        ProblemCode(
            "unknown-role",
            NOTICE,
            "A role got its password by SQL. If that is an MD5 password, the role cannot log in at "
            "any address. Otherwise only Pgpool-II [does not know "
            "it](reference/security.md#passwords-at-pgpool-ii), and the role needs TLS there.",
            "Set the password with `pgha user.password ROLE`",
        ),
        ProblemCode(
            "pooler-down",
            WARNING,
            "One node's pooler does not respond. Its clients use the other poolers.",
            "Run `pgha start`",
            stops_heartbeat=True,
            concerns=_POOLER,
        ),
        ProblemCode("no-pooler", DEGRADED, "No pooler is running on any node.", "Run `pgha start`"),
        ProblemCode(
            "pooler-failing",
            DEGRADED,
            "Test queries through a pooler fail or time out.",
            "Run the printed `docker restart` command",
            concerns=_POOLER,
        ),
        ProblemCode(
            "pooler-full",
            WARNING,
            "A pooler has reached its limit of client connections.",
            "Look for an application that opens connections and never closes them",
        ),
    ),
    "guides/failures.md#commits-hang": (
        ProblemCode(
            "no-quorum",
            DOWN,
            "Too few nodes are replicating, so commits wait. The message names the nodes that must "
            "come back.",
            "Start their hosts, and run `pgha recovery`",
        ),
        ProblemCode(
            "drained-needed",
            DOWN,
            "Commits wait, and a drained node would restore the majority.",
            "Run `pgha drain NODE --end`",
        ),
        ProblemCode(
            "not-open",
            DEGRADED,
            "A new primary is waiting for a majority before it accepts any client.",
            "Wait until enough nodes replicate from it",
            concerns=_SERVER,
        ),
        ProblemCode(
            "primary-failing",
            DOWN,
            "The primary runs, but its commits or new logins fail.",
            "It normally [gives way to a "
            "standby](reference/guarantees.md#a-primary-that-cannot-serve) automatically. If it "
            "does not, run `pgha failover` when `status` advises it, or repair what the message "
            "names",
            varies=True,
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#commits-are-slow": (
        ProblemCode(
            "commits-slow",
            WARNING,
            "A disk or a link delays commits, and the message says which one. If the primary's "
            "disk is slow and a standby's is fast, the verdict is `degraded`.",
            "pgha never moves a slow primary itself, so run `pgha failover --to NODE` if `status` "
            "advises it. Otherwise look for unusual load with `pgha top`. If the load is usual, "
            "check that disk or link",
            varies=True,
        ),
        ProblemCode(
            "server-errors",
            WARNING,
            "PostgreSQL keeps logging that a resource has run out, or that its background work "
            "fails.",
            "Look the quoted error up under [errors of "
            "PostgreSQL](guides/failures.md#errors-of-postgresql), and read its context with `pgha "
            "logs --node NODE`",
        ),
    ),
    "guides/failures.md#a-database-is-read-only": (
        ProblemCode(
            "database-read-only",
            WARNING,
            "`default_transaction_read_only` is on for a database or for all of them, so writes "
            "fail even on the primary.",
            "Run the printed command, which resets it. If you meant to keep certain clients from "
            "writing, set it for their role instead",
        ),
    ),
    "guides/failures.md#connections-run-out": (
        ProblemCode(
            "connections-low",
            WARNING,
            "80 % of `max_connections` are in use.",
            "Find the application that holds them with `pgha top`",
        ),
    ),
    "guides/failures.md#a-disk-is-filling": (
        ProblemCode(
            "disk-filling",
            WARNING,
            "80 % of a disk's bytes or inodes are used.",
            "Free the space that the message names, or enlarge the disk",
        ),
        ProblemCode(
            "disk-low",
            DEGRADED,
            "The free space is below both 10 % and 1 GiB, or the free inodes are below both 10 % "
            "and 10,000. Below 64 MB or 100 inodes, the disk counts as full.",
            "Free space at once. A node with a full disk cannot become the primary, so a failover "
            "does not help if all disks are full",
            grows_from="disk-filling",
        ),
        ProblemCode(
            "disk-low",
            WARNING,
            "Less than 10 % of a disk's bytes or inodes is free, or less than 1 GiB.",
            "Free the space that the message names, or enlarge the disk",
            grows_from="disk-filling",
        ),
    ),
    "guides/failures.md#the-wal-archive-fails-or-wal-is-not-kept": (
        ProblemCode(
            "wal-room",
            WARNING,
            "The primary's disk is so full that it can keep little WAL for a node that is down.",
            "[Free space](guides/failures.md#a-disk-is-filling) on its data disk",
        ),
        ProblemCode(
            "archive-stuck",
            WARNING,
            "The node cannot write to its local archive. The message includes the error.",
            "Free space for `CLUSTER_ARCHIVE`, or make that directory writable",
            concerns=_SERVER,
        ),
        ProblemCode(
            "archive-gap",
            NOTICE,
            "Archiving could not keep up in the last hour, and skipped some WAL. A rewind that "
            "needs this WAL becomes a full copy.",
            "If it happens often, put `CLUSTER_ARCHIVE` on a faster disk",
        ),
    ),
    "guides/failures.md#a-disk-or-a-host-is-faulty": (
        ProblemCode(
            "disk-hangs",
            DEGRADED,
            "Writes to the data disk neither finish nor fail.",
            "Read `dmesg` on the host, and check the disk or its network storage",
            concerns=_SERVER,
        ),
        ProblemCode(
            "disk-read-only",
            DEGRADED,
            "A file system of the node has become read-only, or returns I/O errors.",
            "Read `dmesg`, repair or remount the file system, and run `pgha recovery`",
            concerns=_SERVER,
        ),
        ProblemCode(
            "signals-blocked",
            DEGRADED,
            "The container's processes cannot signal each other, so PostgreSQL cannot be stopped, "
            "fenced or reloaded. Docker's AppArmor profile causes that on recent Ubuntu kernels.",
            "Install the Docker version that the message names, and reboot the host. Leave "
            "AppArmor on",
        ),
        ProblemCode(
            "limit-low",
            WARNING,
            "The container may open too few files or start too few processes, which limits the "
            "number of clients.",
            "Raise `nofile` or `nproc` under `default-ulimits` in `/etc/docker/daemon.json`. For "
            "processes, also raise systemd's `DefaultTasksMax`",
            varies=True,
        ),
    ),
    "guides/failures.md#replication-slots": (
        ProblemCode(
            "slot-abandoned",
            WARNING,
            "A slot has had no consumer for 30 minutes, and retains WAL.",
            "Start its consumer, or run `SELECT pg_drop_replication_slot('NAME')`",
        ),
        ProblemCode(
            "slot-behind",
            WARNING,
            "A logical slot retains nine tenths of the WAL limit. Beyond that limit, PostgreSQL "
            "invalidates it.",
            "Let its subscriber catch up, or raise `WAL_KEEP_MAX_MB` and run `pgha apply`",
        ),
        ProblemCode(
            "slot-lost",
            DEGRADED,
            "The primary no longer has the WAL that this node needs.",
            "[Copy the node again](guides/failures.md#a-node-does-not-rejoin) with `pgha recovery "
            "--node NODE --force`",
            concerns=_FOLLOWER,
        ),
        ProblemCode(
            "slot-lost",
            WARNING,
            "PostgreSQL has invalidated the slot, so its subscriber cannot continue.",
            "Drop the slot, and synchronize the subscriber again from the start",
        ),
        ProblemCode(
            "slots-lacking",
            NOTICE,
            "A standby has no usable copy of a logical slot yet. A failover to it would lose that "
            "slot, and a switchover to it is refused.",
            "Wait. The standby copies the slot once its subscriber reads from it",
        ),
        ProblemCode(
            "slots-full",
            WARNING,
            "A standby cannot become the primary, because it has too few free slots for the nodes "
            "that would follow it.",
            "Drop unused slots on that standby, or raise `max_replication_slots` and run `pgha "
            "apply`",
        ),
        ProblemCode(
            "senders-full",
            WARNING,
            "Your replication clients use all the WAL senders that [are not reserved for the "
            "nodes](reference/guarantees.md#what-is-reserved-for-the-nodes). Further clients are "
            "disconnected.",
            "Stop some of them, or raise `max_wal_senders` and run `pgha apply`",
        ),
        ProblemCode(
            "false-follower",
            DEGRADED,
            "A replication client uses a node's name as its `application_name`. Without the commit "
            "module, PostgreSQL counts it for the quorum, so a failover can lose acknowledged "
            "writes.",
            "Stop that client, or give it another `application_name`",
        ),
    ),
    "guides/failures.md#backup-warnings": (
        ProblemCode(
            "no-repository",
            WARNING,
            "A cluster on real hosts has no backups, so data that is deleted by mistake cannot be "
            "restored.",
            "[Set up backups](guides/backups.md#set-up-backups)",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "no-backup",
            WARNING,
            "There is a repository, but no backup in it yet.",
            "Run `pgha backup`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-failed",
            WARNING,
            "The last attempt failed. The message includes the error.",
            "Remove the cause, which `pgha logs` shows in full, and run `pgha backup`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-old",
            WARNING,
            "The last backup is 8 days old, or 26 hours if you have set `BACKUP_SCHEDULE`.",
            "Run `pgha backup`, and look in `pgha logs` for why the scheduled one did not run",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-stuck",
            WARNING,
            "The repository cannot be used, for example because it is unreachable or its mount is "
            "missing.",
            "Check its credentials, [its mount](reference/backups.md#a-mount-is-missing), and [its "
            "`archive.info` and "
            "`backup.info`](reference/backups.md#archiveinfo-or-backupinfo-is-missing). If it is "
            "lost, set `BACKUP_REPO` to another location, and run `pgha apply`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-behind",
            WARNING,
            "At least 1 GB of WAL is waiting for upload. If all hosts were lost now, those commits "
            "would be lost too.",
            "Repair the connection to the repository [before the nodes must drop "
            "WAL](reference/backups.md#the-repository-is-unreachable)",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-gap",
            WARNING,
            "WAL is missing or damaged in the repository, and no node has it. You cannot restore "
            "to a time after the gap.",
            "Run `pgha backup --full`, which makes later times restorable again. You can still "
            "[restore up to the gap](reference/backups.md#wal-or-a-backup-is-damaged)",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-incomplete",
            WARNING,
            "Files that the last backup needs are gone from the repository.",
            "Run `pgha backup --full`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-damaged",
            WARNING,
            "The last backup contains corrupt pages, and so does the node that it was taken from.",
            "Find that node with `pgha verify`, [repair it](guides/failures.md#corrupt-data), and "
            "run `pgha backup --full`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "backup-future",
            WARNING,
            "A wrong clock has dated a backup in the future. No backup can be taken before that "
            "time.",
            "Correct the hosts' clocks, and run `pgha backup --expire`, which deletes that backup",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "rehearsal-failed",
            WARNING,
            "The last [test restore](guides/backups.md#test-backups) failed, or one of your SQL "
            "checks failed on it.",
            "Read the error in the message, or `/etc/pgpool2/pgha/rehearsal.log` in the container "
            "that ran the test. If the backup is at fault, run `pgha backup --full`. Then run "
            "`pgha restore --rehearse`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "retention-lowered",
            WARNING,
            "The env file keeps fewer backups than before. [After a "
            "week](guides/backups.md#lower-the-retention), the others are deleted.",
            "Raise the value again and run `pgha apply`, or confirm it with `pgha backup --expire`",
        ),
        ProblemCode(
            "cluster-duplicate",
            WARNING,
            "Two clusters of the same name write to the repository, such as the old hosts after a "
            "disaster recovery. Applications may be writing to either.",
            "Shut down the hosts of the one that you do not use. `pgha backups` lists both",
        ),
    ),
    "guides/failures.md#certificates-and-passwords": (
        ProblemCode(
            "certificate-ends",
            WARNING,
            "A certificate expires within 30 days, has expired, or cannot be read. If the "
            "primary's has expired, the cluster counts as down.",
            "The nodes [renew their own certificates](reference/security.md#tls), so run `pgha "
            "certificates` to see why that failed. If you use `TLS_FILES`, replace those files, "
            "and run `pgha apply`",
            varies=True,
        ),
        ProblemCode(
            "default-passwords",
            UNMONITORED,
            "One of the cluster's own passwords has its publicly known default.",
            "Run [`pgha passwords`](guides/connections.md#the-clusters-own-passwords), which "
            "replaces the defaults with random passwords",
        ),
        ProblemCode(
            "other-password",
            UNMONITORED,
            "A password in the env file differs from the one that the role has in the cluster.",
            "If your env file is outdated, correct it. If you meant to change the password, run "
            "`pgha apply`",
        ),
        ProblemCode(
            "env-file-open",
            UNMONITORED,
            "Other users of your machine can read the env file, which contains passwords.",
            "Run `chmod 600 env/prod.env`",
        ),
    ),
    "guides/failures.md#a-move-from-another-server-does-not-finish": (
        ProblemCode(
            "move-following",
            NOTICE,
            "A database is being copied, or follows the source by logical replication. This is the "
            "normal state of a move.",
            "When it has caught up, take over with `pgha move.finish`",
        ),
        ProblemCode(
            "following-server",
            DOWN,
            "The nodes are physical standbys of the source. This is normal too, but the cluster "
            "counts as down, because it serves no clients yet.",
            "When they have caught up, take over with `pgha move.finish`",
        ),
        ProblemCode(
            "not-following-server",
            DOWN,
            "A node that should be a standby of the source receives no WAL. Its slot can fill the "
            "source's disk.",
            "Check that the node can connect to the source. If the source has failed over, run "
            "`pgha move.start --physical` again",
        ),
        ProblemCode(
            "move-failing",
            WARNING,
            "A database receives no changes, its copy was interrupted, or the source has lost its "
            "slot.",
            "Remove the cause that the message names, and run the printed command. `pgha "
            "move.cancel` gives up the move",
        ),
        ProblemCode(
            "move-drift",
            WARNING,
            "The schema has changed on the source, and logical replication does not copy DDL. "
            "`pgha move.finish` refuses until both match.",
            "Run the same statements here with `pgha psql`, as the same owner",
        ),
        ProblemCode(
            "move-retaining",
            WARNING,
            "The source keeps more than 1 GiB of WAL for the move, which may fill its disk.",
            "Let the move catch up, or run `pgha move.cancel`",
        ),
        ProblemCode(
            "move-interrupted",
            WARNING,
            "A take-over began but did not finish.",
            "Run `pgha move.finish` again",
        ),
    ),
    "guides/failures.md#it-keeps-failing-over": (
        ProblemCode(
            "crash-loop",
            WARNING,
            "PostgreSQL or another process of the node has crashed three times in 10 minutes.",
            'Read `pgha logs`. If the log says "signal 9", the cause is usually [lack of '
            "memory](guides/failures.md#postgresql-runs-out-of-memory). Otherwise stop running the "
            "statement that the log names, and run `pgha update`",
            stops_heartbeat=True,
            concerns=_SERVER,
        ),
    ),
    "guides/failures.md#wraparound-is-near": (
        ProblemCode(
            "wraparound",
            WARNING,
            "A transaction or multixact ID is 500 million old.",
            "Release what holds the oldest ID with the printed command. Then run `pgha psql NAME "
            "-c VACUUM` for each database that `status` names",
        ),
        ProblemCode(
            "wraparound-near",
            WARNING,
            "A transaction or multixact ID is 1,500 million old. At about 2,100 million PostgreSQL "
            "refuses writes.",
            "Release what holds the oldest ID with the printed command. Then run `pgha psql NAME "
            "-c VACUUM` for each database that `status` names",
            grows_from="wraparound",
        ),
    ),
    "guides/failures.md#a-node-does-not-rejoin": (
        ProblemCode(
            "wal-unreadable",
            DEGRADED,
            "The witness cannot read its own WAL, so the next failover may fail.",
            "If its files are damaged, run `pgha recovery`. If `pg_waldump` does not run at all, "
            "remove the container and run `pgha start`. If its image has a newer major version "
            "than the cluster, run `pgha build` and `pgha apply`",
            concerns=_FOLLOWER,
        ),
    ),
    "guides/failures.md#a-command-did-not-finish": (
        ProblemCode(
            "command-running",
            NOTICE,
            "Another operator's command holds the cluster's lock. The message says whose it is.",
            "Wait until it ends",
        ),
        ProblemCode(
            "init-unfinished",
            DEGRADED,
            "Creating the cluster or a node was interrupted, and that node cannot take part in a "
            "failover yet.",
            "Run the printed command, which finishes the work",
            concerns=_SERVER,
        ),
        ProblemCode(
            "upgrading", DEGRADED, "A major upgrade is running.", "Wait, with `pgha status --watch`"
        ),
        ProblemCode(
            "upgrade-unfinished",
            DEGRADED,
            "A major upgrade [was interrupted](guides/major-upgrade.md#if-it-fails). The cluster "
            "may stay stopped until you act.",
            "Run `pgha upgrade` to finish it, or `pgha upgrade --back` to return to the old "
            "version",
        ),
    ),
    "guides/failures.md#corrupt-data": (
        ProblemCode(
            "checksum-failure",
            DEGRADED,
            "PostgreSQL has read a damaged page on the node. This is reported until the node is "
            "rebuilt or passes `pgha verify`.",
            "Run `pgha recovery --node NODE --force`. If the node is the primary, first verify a "
            "standby, and switch over to it",
        ),
        ProblemCode(
            "files-missing",
            DEGRADED,
            "A database or a table has lost a file on the node. This is reported until the node is "
            "rebuilt, or until you drop the table or rebuild the index, even if [the file "
            "reappears](guides/contents.md#missing-files).",
            "Run `pgha recovery --node NODE --force`. If the node is the primary, first verify a "
            "standby, and switch over to it",
            concerns=_SERVER,
        ),
    ),
    "guides/switchover.md#which-standby-takes-over": (
        ProblemCode(
            "never-primary",
            WARNING,
            "The primary is listed in `NEVER_PRIMARY`.",
            "Run `pgha failover`",
        ),
    ),
    "guides/monitoring.md#health-checks-and-alerts": (
        ProblemCode(
            "notify-failing",
            WARNING,
            "Alerts have been undeliverable for 30 s.",
            "Run `pgha notify --test` to see the error. Then correct the URL, or let the hosts "
            "connect to that service",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "heartbeat-failing",
            WARNING,
            "Requests to `HEARTBEAT_URL` have failed for 30 s.",
            "Run `pgha notify --test` to see the error. Then correct the URL, or let the hosts "
            "connect to that service",
        ),
    ),
    "guides/monitoring.md#probes-and-automatic-restarts": (
        ProblemCode(
            "process-hung",
            WARNING,
            "The node has restarted or resumed a process in the last 10 minutes.",
            "Nothing, if it happens once. Otherwise look for the cause with `pgha logs --node "
            "NODE`",
        ),
        ProblemCode(
            "check-stale",
            WARNING,
            "The probes or the monitor have had no result for 90 s, so a fault could go unnoticed.",
            "Run `pgha restart --node NODE`",
            stops_heartbeat=True,
        ),
        ProblemCode(
            "check-blocked",
            WARNING,
            "PostgreSQL has refused the probes' login for a minute. The message gives the reason.",
            "Run `pgha doctor`",
            stops_heartbeat=True,
        ),
    ),
    "guides/monitoring.md#slow-and-blocked-queries": (
        ProblemCode(
            "blocked",
            WARNING,
            "A session has waited for a lock for 5 minutes.",
            "Find the session that holds the lock with `pgha top`, and end it with `pgha cancel "
            "PID --terminate`",
        ),
        ProblemCode(
            "old-transaction",
            WARNING,
            "A transaction has been open for 15 minutes. Until it ends, `VACUUM` cannot remove the "
            "rows that it can still see.",
            "Find it with `pgha top`, and end it unless you need it",
        ),
    ),
    "guides/monitoring.md#replication-lag": (
        ProblemCode(
            "lagging",
            DEGRADED,
            "The node is streaming, but needs more than 10 s to receive and replay the rest.",
            "Wait. If it keeps lagging, check its disk and its link to the primary",
            concerns=_SERVER,
        ),
        ProblemCode(
            "replay-lag",
            WARNING,
            "A standby's replay is 30 s behind, however little WAL that is. The message gives the "
            "cause if the node knows it.",
            "If replay waits for a query on the standby, find it with `pgha top --node NODE`, and "
            "cancel it. If replay is paused or stuck, run the printed command, which resumes it or "
            "restarts the node",
            concerns=_SERVER,
        ),
    ),
    "guides/changes.md#changes-that-are-not-applied-yet": (
        ProblemCode(
            "unapplied",
            NOTICE,
            "The env file has settings that the nodes do not have yet.",
            "Run `pgha apply`",
        ),
        ProblemCode(
            "other-nodes",
            DEGRADED,
            "The env file lists different nodes from those that the cluster has.",
            "Run `pgha apply` to [add or remove "
            "them](guides/nodes.md#add-remove-or-replace-a-node), or revert the list in the env "
            "file",
        ),
        ProblemCode(
            "image",
            NOTICE,
            "A container runs an older image than its host has, or a different one from the other "
            "nodes.",
            "Run `pgha apply`. If the message advises `pgha build`, run that first",
        ),
    ),
    "guides/changes.md#edits-by-hand": (
        ProblemCode(
            "edited-by-hand",
            WARNING,
            "A node has settings or access rules that pgha did not write.",
            "Run `pgha apply`",
        ),
    ),
    "guides/updates.md#if-it-goes-back": (
        ProblemCode(
            "update-reverted",
            WARNING,
            "The last update was rejected or undone.",
            "Run `pgha update` later, or `pgha update --retry`",
        ),
    ),
    "guides/updates.md#if-it-is-interrupted": (
        ProblemCode(
            "update-unfinished",
            UNMONITORED,
            "An update is running, or was interrupted.",
            "Run the same `pgha update` again",
        ),
    ),
    "guides/secrets.md#if-it-is-interrupted": (
        ProblemCode(
            "rotation-unfinished",
            UNMONITORED,
            "A rotation of secrets is running, or was interrupted.",
            "Run `pgha rotate`",
        ),
        ProblemCode(
            "ca-changing",
            UNMONITORED,
            "The first step of a change of the CA is done, and the second is not.",
            "Give the clients the new CA file, and then run `pgha rotate --ca --finish`",
        ),
    ),
    "guides/updates.md#when-to-update": (
        ProblemCode(
            "image-old",
            WARNING,
            "The image's packages were downloaded more than 60 days ago.",
            "Run `pgha update`",
        ),
        ProblemCode(
            "image-vulnerable",
            WARNING,
            "A running program has a [published "
            "vulnerability](reference/security.md#published-vulnerabilities).",
            "Run `pgha update`, which says so if the mirror has no fix yet",
        ),
        ProblemCode(
            "pooler-vulnerable",
            WARNING,
            "PgBouncer is missing a security fix.",
            "Run `pgha update`. If untrusted clients could reach PgBouncer, change all passwords "
            "afterwards",
        ),
        ProblemCode(
            "commits-unprotected",
            WARNING,
            "PostgreSQL runs without pgha's commit module, so a failover can lose [a commit that a "
            "client has cancelled](reference/guarantees.md#cancelled-commits).",
            "[Upgrade pgha's image](guides/upgrading.md) with `pgha build` and `pgha apply`",
        ),
    ),
    "guides/changes.md#take-a-host-out-for-maintenance": (
        ProblemCode(
            "drained", NOTICE, "A node is down for maintenance.", "Run `pgha drain NODE --end`"
        ),
        ProblemCode(
            "drain-unfinished",
            WARNING,
            "Starting or ending a drain was interrupted.",
            "Run that command again",
        ),
    ),
    "guides/changes.md#reboot-all-hosts": (
        ProblemCode(
            "rebooting", NOTICE, "`pgha reboot` has hosts left to reboot.", "Run `pgha reboot`"
        ),
    ),
    "guides/changes.md#pause-automatic-failover": (
        ProblemCode("paused", NOTICE, "Automatic failover is paused.", "Run `pgha resume`"),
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
            "Add its extension to `EXTENSIONS`, or its package to `EXTRA_PACKAGES`, and run `pgha "
            "build` and `pgha apply`",
        ),
    ),
    "guides/contents.md#vacuum-while-a-standby-is-away": (
        ProblemCode(
            "vacuum-held",
            WARNING,
            "After a minute, an absent standby's slot still keeps `VACUUM` from removing dead "
            "rows, so tables grow. Either the primary runs an older image, which does not release "
            "them, or `pgha logs` shows why it failed to.",
            "Bring the standby back, or remove it from the cluster",
        ),
        ProblemCode(
            "catalog-vacuum-held",
            NOTICE,
            "An absent standby has [logical slots](reference/postgresql.md#logical-replication), "
            "which would be lost without the old rows of the system catalogs. Only the catalogs "
            "grow.",
            "Bring the standby back, or remove it from the cluster",
        ),
    ),
    "guides/contents.md#sequences-that-are-running-out": (
        ProblemCode(
            "sequence-low",
            WARNING,
            "A sequence has used 80 % of its range, or of the range of a column that stores its "
            "values. Inserts fail once the range is used up.",
            "Run the printed `ALTER` statements, which raise the limit",
        ),
    ),
    "guides/contents.md#failing-subscriptions": (
        ProblemCode(
            "subscription-failing",
            WARNING,
            "For about 30 s, a subscription has had continuous errors, no connection to its "
            "publisher, or no worker for its initial copy.",
            "Find the error with `pgha logs`, and remove its cause",
        ),
    ),
    "guides/contents.md#temporary-files": (
        ProblemCode(
            "temp-files",
            WARNING,
            "Temporary files nearly filled the disk in the last 10 minutes, so the node terminated "
            "a session.",
            "Find its statement with `pgha logs --node NODE --since 15m`",
        ),
    ),
    "guides/sizing.md#the-lock-table": (
        ProblemCode(
            "locks-low",
            WARNING,
            "A database's tables and sequences would fill 80 % of the lock table in a dump.",
            "Set `max_locks_per_transaction` to the value that the message names, and run `pgha "
            "apply`",
        ),
    ),
    "reference/images.md#which-pgbouncer-is-in-it": (
        ProblemCode(
            "pooler-unpatched",
            WARNING,
            "PgBouncer is running without pgha's patch.",
            "Update pgha, and run `pgha build`",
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
DECLARED = tuple(each for section in BY_SECTION.values() for each in section)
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
    """Return code, severity, meaning and remedy, as text for a terminal, sorted by code."""
    return sorted(
        (each.code, each.severity.value, _plain(each.meaning), _plain(each.remedy))
        for each in DECLARED
    )


def _plain(markdown: str) -> str:
    return re.sub(r"\[([^\]]+)\]\(([^)]+)\)", r"\1 (docs/\2)", markdown)


def guide(code: str) -> str:
    """Return the section that explains a code, as `page#anchor` relative to docs/.

    Raises KeyError for an unknown code.
    """
    return {each.code: link for link, section in BY_SECTION.items() for each in section}[code]
