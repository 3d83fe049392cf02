"""What each problem code of `status` means, for `help` and the reference."""

from __future__ import annotations

EFFECTS = {
    "down": "The cluster counts as down.",
    "degraded": "The cluster counts as degraded.",
    "warning": "It causes an alert, and fails `status --strict`.",
    "unmonitored": "It fails `status --strict`, but causes no alert.",
    "notice": "It is only a notice.",
}
# Each section of the manual, with the codes that it explains. A test checks that it names them.
_SECTIONS = {
    "guides/failures.md#status-cannot-reach-the-cluster": "unknown unreachable primary-unseen",
    "guides/failures.md#the-cluster-is-stopped": "stopped not-initialised",
    "guides/failures.md#the-primary-is-down": "no-primary overtaken set-back wal-hole",
    "guides/failures.md#two-nodes-run-as-the-primary": "split-brain promoted-by-hand",
    "guides/failures.md#a-node-is-down": (
        "host-unreachable host-lost container-missing container-stopped container-paused "
        "node-silent agent-down down not-accepting"
    ),
    "guides/failures.md#a-node-does-not-replicate": (
        "fenced copying catching-up not-streaming not-counted agent-says cluster-role"
    ),
    "guides/failures.md#the-nodes-cannot-reach-each-other": (
        "unheard packet-loss standby-unreachable swarm-managers swarm-unknown"
    ),
    "guides/failures.md#the-proxy-is-down-or-outdated": (
        "proxy-down proxy-cut-off proxy-name-taken proxy-outdated proxy-unchecked"
    ),
    "guides/failures.md#pgpool-ii-or-the-pooler-fails": (
        "door-down door-silent door-astray door-view pgpool-failing unknown-role pooler-down "
        "no-pooler pooler-failing pooler-full"
    ),
    "guides/failures.md#commits-hang": "no-quorum drained-needed not-open primary-failing",
    "guides/failures.md#commits-are-slow": "commits-slow server-errors",
    "guides/failures.md#a-database-is-read-only": "database-read-only",
    "guides/failures.md#connections-run-out": "connections-low",
    "guides/failures.md#a-disk-is-filling": "disk-filling disk-low",
    "guides/failures.md#the-wal-archive-fails-or-wal-is-not-kept": (
        "wal-room archive-stuck archive-gap"
    ),
    "guides/failures.md#a-disk-or-a-host-is-faulty": (
        "disk-hangs disk-read-only signals-blocked limit-low"
    ),
    "guides/failures.md#replication-slots": (
        "slot-abandoned slot-behind slot-lost slots-lacking slots-full senders-full false-follower"
    ),
    "guides/failures.md#backup-warnings": (
        "no-repository no-backup backup-failed backup-old backup-stuck backup-behind backup-gap "
        "backup-incomplete backup-damaged backup-future rehearsal-failed retention-lowered "
        "cluster-duplicate"
    ),
    "guides/failures.md#certificates-and-passwords": (
        "certificate-ends default-passwords other-password env-file-open"
    ),
    "guides/failures.md#a-move-from-another-server-does-not-finish": (
        "move-following following-server not-following-server move-failing move-drift "
        "move-retaining move-interrupted"
    ),
    "guides/failures.md#it-keeps-failing-over": "crash-loop",
    "guides/failures.md#wraparound-is-near": "wraparound wraparound-near",
    "guides/failures.md#a-node-does-not-rejoin": "wal-unreadable",
    "guides/failures.md#a-command-did-not-finish": (
        "command-running init-unfinished upgrading upgrade-unfinished"
    ),
    "guides/failures.md#corrupt-data": "checksum-failure files-missing",
    "guides/switchover.md#which-standby-takes-over": "never-primary",
    "guides/monitoring.md#health-checks-and-alerts": "notify-failing heartbeat-failing",
    "guides/monitoring.md#probes-and-automatic-restarts": "process-hung check-stale check-blocked",
    "guides/monitoring.md#slow-and-blocked-queries": "blocked old-transaction",
    "guides/monitoring.md#replication-lag": "lagging replay-lag",
    "guides/changes.md#changes-that-are-not-applied-yet": "unapplied other-nodes image",
    "guides/changes.md#update-postgresql-and-the-image": (
        "image-old image-vulnerable pooler-vulnerable commits-unprotected"
    ),
    "guides/changes.md#take-a-host-out-for-maintenance": "drained drain-unfinished",
    "guides/changes.md#reboot-all-hosts": "rebooting",
    "guides/changes.md#pause-automatic-failover": "paused",
    "guides/changes.md#rejected-logins": "logins-rejected",
    "guides/changes.md#add-a-tablespace": "tablespace-outside",
    "guides/contents.md#extensions-and-new-images": "library-missing",
    "guides/contents.md#sequences-that-are-running-out": "sequence-low",
    "guides/contents.md#failing-subscriptions": "subscription-failing",
    "guides/contents.md#temporary-files": "temp-files",
    "guides/sizing.md#the-lock-table": "locks-low",
    "reference/images.md#which-pgbouncer-is-in-it": "pooler-unpatched",
    "reference/pgpool.md#number-of-clients": "door-full",
}

# Each line: code | meaning | usual remedy.
DOWN = """
not-initialised | No node has a container. | `pgha setup`, or `pgha start` if the data still exists
stopped | The cluster is stopped. | `pgha start`
no-primary | No node is the primary. | `pgha failover` or `pgha start`
wal-hole | Commits may lie behind missing or damaged WAL. | `pgha failover --force`
no-quorum | Commits are waiting until more nodes are back. | `pgha recovery`
primary-failing | The primary runs, but commits or logins fail. | `pgha failover`, if advised
drained-needed | A drained node would restore the majority. | `pgha drain NODE --end`
split-brain | Several nodes are running as the primary. | `pgha recovery --node` for the older one
unreachable | This machine reaches no node. The cluster may still be serving. | Check SSH
following-server | The nodes are standbys of another server. | `pgha init --from … --take-over`
not-following-server | A standby of another server receives no WAL. | `pgha init --from … --follow`
"""
DEGRADED = """
unknown | No node has responded yet. | Wait
primary-unseen | The nodes reach the primary, but this command does not. | Wait; check SSH
overtaken | A failover was interrupted. | `pgha failover`
set-back | Other nodes have newer data: the primary's disk was rolled back. | `pgha failover`
other-nodes | The env file lists different nodes from the cluster's. | `pgha apply`
init-unfinished | Creating the cluster or a node was interrupted. | Run that command again
upgrading | A major upgrade is in progress. | Wait
upgrade-unfinished | A major upgrade was interrupted. | `pgha upgrade`
swarm-managers | Swarm would lose its majority with one more manager. | `pgha apply`
host-unreachable | The host or its Docker engine is not responding. | Check the host
container-missing | The node has no container. | `pgha start`
container-stopped | The node's container is stopped. | `pgha recovery`
container-paused | The node's container is paused. | `docker unpause`
node-silent | The node is not responding. `status` also checks its container. | `pgha recovery`
fenced | A former primary is not a standby yet. | `pgha recovery`
down | PostgreSQL, or the witness's WAL receiver, is not running. | `pgha recovery`
not-accepting | PostgreSQL is not accepting connections, or not in time. | Wait
not-open | The primary is waiting for a majority before it accepts clients. | Wait
not-streaming | The node is not replicating from the primary. | `pgha recovery`
catching-up | The node is fetching WAL that it missed. | Wait
lagging | The node is streaming, but far behind the primary. | Wait; check its disk and network
slot-lost | The primary no longer has WAL that the node needs. | `pgha recovery --node NODE --force`
wal-unreadable | The witness cannot read its WAL, so a failover cannot use it. | `pgha recovery`
not-counted | The node has had no vote since a forced failover. | `pgha recovery`
false-follower | A client counts for the quorum under a node's name. | Rename or stop the client
cluster-role | The replication role or its database was changed. | `pgha recovery`
door-down | Pgpool-II is not running. | `pgha recovery`
door-silent | Pgpool-II does not report its state. | `pgha recovery`
door-astray | Pgpool-II routes to a node that is not the primary. | `pgha recovery`
door-view | Pgpool-II has the wrong status for a standby. | `pgha recovery`
pgpool-failing | Probes through a Pgpool-II fail or time out. | `pgha restart --node NODE`
pooler-failing | Probes through a pooler fail or time out. | `docker restart` of the pooler
no-pooler | No pooler is running. | `pgha start`
proxy-down | A host's proxy or gateway is not running, was never started, or does not reach the \
nodes. | `pgha recovery`, or `pgha apply`
proxy-cut-off | A host's proxy does not reach a data node. | Check the network and firewalls
proxy-name-taken | Another container has the proxy's name, and may get writes. | Stop or rename it
checksum-failure | The node has a corrupt page. | Rebuild the node from a sound one
files-missing | A database has lost a file. | Rebuild the node from a sound one
disk-low | Under 10 % and 1 GiB (10,000 inodes) are free, or under 64 MB (100). | Free disk space
disk-hangs | Writes to the data disk neither finish nor fail. | Check `dmesg` on the host
signals-blocked | A node's processes cannot signal each other. | Update Docker
disk-read-only | A file system is read-only, or returns I/O errors. | Repair it; `pgha recovery`
agent-down | The node's agent is not running. | `docker restart`
agent-says | The agent cannot bring its node back. | `pgha recovery`
unheard | The node gets no heartbeats from another one. | Check the network, or `pgha start`
"""
UNMONITORED = """
host-lost | Nothing reaches a host. The alert for its node has another code. | `pgha replace`
proxy-outdated | A host's proxy does not match the env file. | `pgha apply`
proxy-unchecked | An application host cannot be checked. Its proxy may still work. | Check SSH
default-passwords | A password has its public default. | Change it; `pgha apply`
other-password | A password in the env file differs from the role's. | Correct it, or `pgha apply`
env-file-open | Other users can read the env file. | `chmod 600`
"""
WARNING = """
limit-low | A container may have too few open files or processes. | Raise Docker's limit
promoted-by-hand | A standby was promoted outside pgha, and was fenced. | `pgha history`
process-hung | A process was restarted or resumed in the last 10 minutes. | `pgha logs`
crash-loop | A process has crashed three times in 10 minutes. | `pgha logs`; check the memory
commits-slow | A disk or a link delays commits. `degraded` if a standby's disk is fast. | As advised
standby-unreachable | No node can connect to a standby's PostgreSQL. | Check its firewall
packet-loss | Heartbeats between two nodes keep getting lost. | Check the network
server-errors | A resource keeps running out, or background work fails. | `pgha logs`
logins-rejected | An application's logins keep being rejected. | Correct its URL, or `ALLOW`
check-stale | Probes or the monitor have had no result for 90 s. | `pgha restart --node NODE`
check-blocked | PostgreSQL has refused the probes' login for a minute. | `pgha doctor`
database-read-only | A database has `default_transaction_read_only`. | Reset it, or set it per role
replay-lag | A standby's WAL replay is 30 s behind. | Resume or restart it if it is stuck
door-full | A Pgpool-II has no free client slot. | Raise `PGPOOL_CLIENTS`, or use the pooler
pooler-full | A pooler has reached its client limit. | Find the connection leak
pooler-down | A pooler is not running. | `pgha start`
connections-low | 80 % of `max_connections` are in use. | `pgha top`
locks-low | A dump would fill 80 % of the lock table. | Raise `max_locks_per_transaction`
old-transaction | A transaction has been open for 15 minutes. | `pgha top`
blocked | A session has waited for a lock for 5 minutes. | `pgha top`
wraparound | A transaction or multixact ID is 500 million old. | Release it if it is held; `VACUUM`
wraparound-near | The XID age is 1,500 million; writes stop at 2,100. | Release the XID; `VACUUM`
sequence-low | A sequence or its column has used 80 % of its range. | The printed `ALTER`
subscription-failing | A subscription has failed or been disconnected for 30 s. | `pgha logs`
move-failing | A database that is moving in receives no changes. | The message names the cause
move-drift | A moving database's schema differs from the source's. | Run the same DDL here
move-retaining | The source of a move retains over 1 GiB of WAL. | Wait, or `pgha move.cancel`
move-interrupted | A take-over was interrupted. | `pgha move.finish`
library-missing | The image cannot load a library that a database uses. | Add it to `EXTENSIONS`
temp-files | Temporary files nearly filled the disk in the last 10 minutes. | `pgha logs`
disk-filling | 80 % of a disk's bytes or inodes are used. | Free disk space
disk-low | Either under 10 % of the bytes or inodes, or under 1 GiB, is free. | Free disk space
wal-room | The primary can keep little WAL for a node that is down. | Free disk space
archive-stuck | WAL cannot be archived. | Free disk space for `CLUSTER_ARCHIVE`, or make it writable
tablespace-outside | A tablespace is lost when its container is removed. | Move it to the volume
slots-full | A standby has too few free replication slots to take over. | Drop slots there
senders-full | Further replication clients would be disconnected. | Raise `max_wal_senders`
slot-abandoned | A replication slot has been inactive for 30 minutes. | Use it or drop it
slot-behind | A logical slot is near the limit of retained WAL. | Raise `WAL_KEEP_MAX_MB`
slot-lost | PostgreSQL has invalidated a logical slot. | Drop it, and subscribe again
no-repository | A cluster on real hosts has no backups. | Set `BACKUP_REPO`
no-backup | There is no backup yet. | `pgha backup`
backup-failed | The last backup failed. | `pgha backup`
backup-old | The last backup is 8 days old; 26 hours with `BACKUP_SCHEDULE`. | `pgha backup`
backup-damaged | The last backup has corrupt pages. | `pgha verify`, then `pgha backup --full`
rehearsal-failed | The last backup could not be restored. | `pgha backup --full`; rehearse again
backup-stuck | The repository cannot be used. | Repair it, or change `BACKUP_REPO`
backup-behind | 1 GB of WAL is waiting for upload. | Check the connection to the repository
backup-gap | WAL since the last backup is lost. | `pgha backup --full`
backup-incomplete | Files that the last backup needs are gone. | `pgha backup --full`
backup-future | A wrong clock has dated a backup in the future. | `pgha backup --expire`
retention-lowered | A lower retention will delete backups. | Raise it, or `pgha backup --expire`
cluster-duplicate | Two clusters of one name write to the repository. | Shut one down
notify-failing | Alerts have been undeliverable for 30 s. | `pgha notify --test`
heartbeat-failing | Requests to `HEARTBEAT_URL` have failed for 30 s. | `pgha notify --test`
certificate-ends | A certificate expires within 30 days. Expired on the primary: `down`. | Renew it
image-vulnerable | A running program has a known vulnerability. | `pgha build --fresh`, `pgha apply`
image-old | The image's packages are 60 days old. | `pgha build --fresh`, `pgha apply`
commits-unprotected | PostgreSQL runs without the commit module. | `pgha build`, `pgha apply`
pooler-vulnerable | PgBouncer is missing a security fix. | `pgha build --fresh`, `pgha apply`
pooler-unpatched | PgBouncer is running without pgha's patch. | Update pgha; `pgha build`
never-primary | The primary is listed in `NEVER_PRIMARY`. | `pgha failover`
drain-unfinished | Starting or ending a drain was interrupted. | Run that command again
"""
NOTICE = """
move-following | A database follows a source server by logical replication. | `pgha move.finish`
command-running | Another operator's command holds the cluster's lock. | Wait
copying | A node is being copied or rewound. | Wait
paused | Automatic failover is paused. | `pgha resume`
drained | A node is down for maintenance. | `pgha drain NODE --end`
rebooting | `reboot` has hosts left. | `pgha reboot`
image | A container's image differs from its host's, or the other nodes'. | `pgha apply`
unapplied | The env file has changes that the nodes do not have. | `pgha apply`
unknown-role | A role created by SQL needs TLS at Pgpool-II, or has an MD5 password. | \
`pgha user.password`
slots-lacking | A standby has not synchronized a logical slot yet. | Wait
archive-gap | The local archive skipped WAL. | Use a faster disk for `CLUSTER_ARCHIVE`
swarm-unknown | Counting the Swarm's managers timed out. | Run `pgha status` again
"""


def rows() -> list[tuple[str, ...]]:
    """Return code, effect, meaning and remedy, sorted by code."""
    groups = {"down": DOWN, "degraded": DEGRADED, "warning": WARNING, "notice": NOTICE}
    groups["unmonitored"] = UNMONITORED
    lines = ((effect, line) for effect, text in groups.items() for line in text.strip().split("\n"))
    split = ((effect, *line.split(" | ")) for effect, line in lines)
    return sorted((code, effect, *rest) for effect, code, *rest in split)


def guide(code: str) -> str:
    """Return the section that explains a code, as `page#anchor` relative to docs/.

    Raises KeyError for an unknown code.
    """
    return {each: link for link, codes in _SECTIONS.items() for each in codes.split()}[code]
