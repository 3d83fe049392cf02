"""Every verb of a node, with its arguments and its result.

Names and defaults are part of the wire format: older images and older versions of pgha use them.
`since` is the first release whose image has the verb.
"""

from __future__ import annotations

from typing import Any, cast

from pgha.commands.base import Secret
from pgha.commands.selection import EVERYTHING, Selection
from pgha.protocol import results
from pgha.protocol.calls import Call, Job, Json, Lsn, Names, Operation, Term
from pgha.protocol.recovery import LATEST, RecoveryTarget
from pgha.protocol.releases import FIRST, V0_1, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7
from pgha.protocol.report import Upgrade, from_json
from pgha.protocol.rotation import AttemptResult
from pgha.protocol.undo import Changes
from pgha.protocol.upgrade import Facts


# Observing a node, and suspending its agent
class Probe(Operation, since=FIRST):
    """Report the node's state, without changing anything.

    offline: read the volumes of a stopped node from a helper container.
    report: the time limit for each part of the report in seconds, or `full`; "" for the default.
    """

    offline: bool = False
    report: str = ""


class Hold(Operation, since=FIRST):
    """Suspend the agent's part in elections for the rest of this session.

    reason: why the agent is suspended, for messages.
    """

    reason: str = ""


class Lease(Operation, since=V0_5):
    """Limit this session's hold to a few seconds from now, or renew that limit.

    token: identifies the hold, in all of the command's sessions.
    firm: the command is stopping the primary, so the hold must outlast that.
    """

    token: str
    firm: bool = False


class Release(Operation, since=FIRST):
    """End this session's hold on the agent."""


class Journal(Call[str], since=FIRST):
    """Write the node's journal to standard output."""


class Notify(Call[results.AlertTest], since=V0_2):
    """Make the monitor send a test alert and a heartbeat."""


class Verify(Operation, since=V0_3):
    """Compare the data files with the catalog, and verify all page checksums."""


class CheckFiles(Operation, since=V0_4):
    """Refuse if a database has lost a file. Nothing is changed."""


class RevertEdits(Operation, since=V0_7):
    """Undo the edits by hand in the node's configuration, and reload. The edited files are kept."""


# Hosts and new nodes
class Survey(Call[results.HostSurvey], since=FIRST):
    """Inspect a Docker host from a helper container before `init`.

    root: the path at which the host's root directory is mounted.
    paths: the host directories to inspect.
    locale: a locale that the image must have.
    doors: the `address:port` pairs on which nodes will listen.
    """

    root: str
    paths: Json = ()
    locale: str = ""
    doors: Json = ()


class Ports(Call[results.PortCheck], since=FIRST):
    """Test which ports are reachable between this host and its peers.

    name: the name by which the peers know this host.
    limit_s: the time limit for the test.
    listen: the local ports to listen on.
    peers: the other hosts, each with the ports to connect to.
    """

    name: str
    limit_s: float
    listen: Json = ()
    peers: Json = ()


class Prepare(Job, since=FIRST):
    """Create a node's directories and files, with their owners and modes.

    stamp: if set, first move the directories' contents to `aside/<stamp>`.
    directories: the path, mode and owner of each directory.
    files: the path, mode, owner and content of each file.
    """

    stamp: Json = None
    directories: Json = ()
    files: Json = ()


class Initdb(Operation, since=FIRST):
    """Create a new database cluster in an empty data directory.

    superuser: the superuser's password.
    replication: the replication role's password.
    past_xid: start the transaction IDs above this value.
    """

    superuser: Secret
    replication: Secret
    past_xid: int = 0


class Complete(Operation, since=FIRST):
    """Remove the mark of an unfinished `init`."""


# Roles of nodes
class Serve(Operation, since=FIRST):
    """Run PostgreSQL as the primary, with the gate closed.

    term: the term of which this node is the primary.
    voters: the nodes that count for the quorum; empty for every node.
    """

    term: Term
    voters: Names = ()


class Revive(Operation, since=FIRST):
    """Restart a primary that exited because one of its processes died, with the gate closed.

    term: the term of which this node is the primary.
    """

    term: Term


class Confirm(Operation, since=FIRST):
    """Open the gate once a majority has a commit from the primary's own term.

    term: the primary's term.
    wait_s: how long to wait for the majority.
    """

    term: Term
    wait_s: float = 0.5


class Fence(Operation, since=FIRST):
    """Stop PostgreSQL so that it can start only as a standby.

    to: in a switchover, the node that will be the new primary.
    reason: why the node is fenced, for messages.
    checkpoint_s: the time limit for the checkpoint before the shutdown.
    kill_after_s: the time limit for a fast shutdown, after which it is forced.
    written: a checkpoint has just been completed.
    """

    to: str = ""
    reason: str = "fenced"
    checkpoint_s: float = 60.0
    kill_after_s: float = 10.0
    written: bool = False


class Vote(Operation, since=FIRST):
    """Record this node's vote durably, and stop receiving WAL from older terms.

    term: the term of the election.
    for_: the candidate that gets the vote.
    """

    term: Term
    for_: str


class StandAside(Operation, since=FIRST):
    """Exclude this node from elections after a forced promotion, or end that exclusion.

    term: the term of the forced promotion.
    primary: the node that was promoted without this one; "" ends the exclusion.
    """

    term: Term
    primary: str = ""


class StandBy(Operation, since=FIRST):
    """Start a stopped node as a standby that follows no primary."""


class Fetch(Operation, since=FIRST):
    """Copy the WAL that another node has on disk and this node is missing.

    source: the node to copy from.
    up_to_hole: if that WAL has a hole, keep what lies before it, and succeed.
    """

    source: str
    up_to_hole: bool = False


class HandOut(Call[str], since=FIRST):
    """Write WAL segments to standard output, for another node's `fetch`.

    timeline: the timeline of the requested WAL.
    from_: the LSN to start from.
    """

    timeline: int
    from_: Lsn = None


class Replay(Operation, since=V0_4):
    """Make a standby replay all received WAL, terminating sessions that block the replay."""


class Promote(Operation, since=FIRST):
    """Promote a standby to primary, with the gate closed.

    term: the new term, which is also the new timeline.
    lsn: the LSN up to which the standby must have all WAL.
    voters: the nodes that count for the quorum; empty for every node.
    """

    term: Term
    lsn: Lsn = None
    voters: Names = ()


class Follow(Operation, since=FIRST):
    """Make a standby or the witness stream WAL from the primary.

    upstream: the primary to follow.
    term: the primary's term.
    timeout_s: how long to wait for streaming to start.
    replays: also succeed if the standby is still replaying its local WAL.
    anew: a witness first moves damaged WAL aside.
    """

    upstream: str
    term: Term
    timeout_s: float = 50.0
    replays: bool = False
    anew: bool = False


class Rewind(Operation, since=FIRST):
    """Rewind a fenced node's data so that it can follow the primary.

    upstream: the primary whose history the data must match.
    check: only check, without changing anything.
    """

    upstream: str
    check: bool = False


class Copy(Operation, since=FIRST):
    """Replace the data directory with a new base backup, and move the old one aside.

    upstream: the node to copy from.
    """

    upstream: str


class Admit(Operation, since=FIRST):
    """On the primary, give a node its replication slot.

    node: the node's name.
    voice: also count the node as a voter for the quorum.
    """

    node: str
    voice: bool = True


class Expect(Operation, since=V0_1):
    """On the primary, retain WAL for a new node that is not a voter yet.

    node: the new member, as JSON.
    """

    node: str


class Members(Operation, since=V0_1):
    """Change the cluster's member list on this node, by at most one member.

    nodes: the new member list, as JSON.
    quorum_commit: commits wait for a majority.
    joining: the new nodes that are not voters yet.
    """

    nodes: str
    quorum_commit: bool = False
    joining: Names = ()


# Services and maintenance
class Steer(Operation, since=FIRST):
    """Make this node's Pgpool-II run with exactly the given backends attached.

    primary: the node to route writes to.
    up: the nodes to attach.
    """

    primary: str
    up: Names = ()


class Close(Operation, since=FIRST):
    """Stop Pgpool-II until `steer` is called, or the agent finds a primary.

    queue: keep its port open, so that new connections wait. Open sessions continue.
    """

    queue: bool = False


# After a `halt` for this reason, the node starts again by itself if the command's hold ends.
RESTART_REASON = "new settings"


class Halt(Operation, since=FIRST):
    """Stop services, and keep them stopped even if the container restarts.

    services: `doors` for Pgpool-II only; `all` for PostgreSQL or pg_receivewal too.
    reason: why the services are stopped, for messages.
    """

    services: str
    reason: str = "stopped by an operator"


class Tend(Operation, since=FIRST):
    """Restart the node's processes that have died."""


class Shutdown(Operation, since=FIRST):
    """Stop all of the node's processes."""


class Checkpoint(Operation, since=V0_1):
    """Run a checkpoint, so that the following shutdown is quicker.

    timeout_s: the time limit for the checkpoint.
    standby: the node to be shut down is a standby.
    """

    timeout_s: float = 60.0
    standby: bool = False


class PauseClients(Operation, since=V0_1):
    """Make the pooler's clients wait before their next transaction.

    wait_s: how long to wait for running transactions to end.
    leaves: the primary that is about to be demoted; "" if it is only restarting.
    """

    wait_s: float = 1.0
    leaves: str = ""


class Pause(Operation, since=V0_2):
    """Pause automatic failover: the agent neither votes nor becomes a candidate.

    for_s: the duration of the pause.
    who: the operator who requested the pause.
    reason: the reason that the operator gave.
    """

    for_s: float
    who: str
    reason: str = ""


class Resume(Operation, since=V0_2):
    """End a pause of automatic failover."""


class Drill(Operation, since=V0_6):
    """Record that a drill begins a fault, has finished one, or has ended.

    victim: the node that is about to be broken; "" if none is.
    for_s: for how long that explains its problems.
    reason: what the drill does, or its result.
    """

    victim: str = ""
    for_s: float = 0.0
    reason: str = ""


class Crash(Operation, since=V0_6):
    """Kill all of PostgreSQL's processes, for a drill."""


class RecordUpdate(Operation, since=V0_7):
    """Store the record of updates, unless the node already has a newer one.

    document: an `updates.UpdateRecord`, as JSON.
    """

    document: str


class EndSessions(Operation, since=V0_7):
    """End the sessions that have logged in to PostgreSQL or the pooler with a role's password.

    spared: the addresses whose sessions continue.
    """

    role: str
    spared: Names = ()


class TryOldSecrets(Call[list[AttemptResult]], since=V0_7):
    """Try this node's old secrets, and its new ones for comparison. Runs as root."""

    primary: str


class TryRoots(Call[list[AttemptResult]], since=V0_7):
    """Try whether this node's servers can be verified with an old root certificate, and the new.

    old, new: the certificates, as PEM.
    """

    old: Json
    new: Json


class Drains(Operation, since=V0_2):
    """Store the list of drained nodes, unless the node already has a newer one.

    document: a `report.Drains`, as JSON.
    """

    document: str


class Wake(Operation, since=V0_2):
    """Resume the agent after a `halt`, even without a primary to follow."""


class Keep(Operation, since=V0_1):
    """Change the node's WAL limits without a restart.

    wal_keep_max_mb: the most WAL to retain; 0 for as much as fits on the disk.
    archive_max_mb: the maximum size of the WAL archive.
    """

    wal_keep_max_mb: int
    archive_max_mb: int


class PutRight(Operation, since=V0_1):
    """On the primary, repair the replication role and the database `postgres`."""


# Database roles
class SqlUserCreate(Operation, since=FIRST):
    """On the primary, create a role.

    name: the role's name.
    password: the role's password.
    """

    name: str
    password: Secret


class SqlUserPassword(Operation, since=FIRST):
    """On the primary, change a role's password.

    name: the role's name.
    password: the new password.
    """

    name: str
    password: Secret


class SqlUserPasswords(Operation, since=V0_1):
    """On the primary, change the passwords of several roles.

    roles: a JSON object of role names and passwords.
    """

    roles: Secret


class SqlUserCheck(Operation, since=FIRST):
    """Check that a role could be created or dropped, without changing anything.

    name: the role's name.
    expect: `absent` if the role is to be created; `free` if it is to be dropped.
    """

    name: str
    expect: str


class SqlUserDelete(Operation, since=FIRST):
    """On the primary, drop a role.

    name: the role's name.
    """

    name: str


class DoorUserSet(Operation, since=FIRST):
    """Store a role's password in this node's Pgpool-II.

    name: the role's name.
    password: the role's password.
    """

    name: str
    password: Secret


class DoorUsersSet(Operation, since=V0_1):
    """Store the passwords of several roles in this node's Pgpool-II.

    roles: a JSON object of role names and passwords.
    """

    roles: Secret


class DoorUserDrop(Operation, since=FIRST):
    """Remove a role's password from this node's Pgpool-II.

    name: the role's name.
    """

    name: str


# Backups and restores
class Backup(Operation, since=V0_1):
    """Ask this node's backup worker to take a backup.

    request: an ID by which the caller recognises the run in later reports.
    kind: `full`, `incr`, `due` for whichever is due, `keep` for a full backup that
        does not expire, `release` to let it expire, or `rehearsal` for a test restore.
    label: with `release`, the backup to release.
    repository: the number of the repository.
    confirm: the retention that the operator has confirmed, as text.
    """

    request: str
    kind: str = "due"
    label: str = ""
    repository: int = 1
    confirm: str = ""


class CancelBackup(Operation, since=V0_4):
    """Make the backup worker cancel its running backup.

    repository: the number of the repository.
    """

    repository: int = 1


class FinishSegment(Operation, since=V0_1):
    """On the primary, switch to a new WAL segment, so that all WAL so far can be archived.

    report: as for `Probe`.
    """

    report: str = ""


class ShipLast(Operation, since=V0_1):
    """Upload the last, incomplete WAL segment while there is no primary.

    repository: the number of the repository.
    """

    repository: int = 1


class Backups(Call[results.WalUploadResult], since=V0_1):
    """Upload this node's completed WAL to the repository, and repair known damage there.

    verify: also read back all WAL that a restore could need.
    repository: the number of the repository.
    """

    verify: bool = False
    repository: int = 1


class Repository(Call[results.RepositoryResult], since=V0_2):
    """List the repository's backups, or locate a recovery target, from a helper container.

    cluster: the name of the cluster whose backups to read.
    until: the recovery target.
    present: the stanza of the running nodes.
    current: the running nodes have just uploaded all their WAL.
    finds: locate `until` instead of listing the backups.
    timeline: the timeline on which the WAL ends, if known.
    end: the LSN at which the WAL ends, if known.
    config: pgBackRest's configuration.
    login: the key for an SFTP repository.
    describes: return the cluster's description, and each backup history's last activity.
    """

    cluster: str
    until: RecoveryTarget = LATEST
    present: str = ""
    current: bool = False
    finds: bool = False
    timeline: int = 0
    end: Lsn = None
    config: Secret = Secret("")
    login: Secret = Secret("")

    def with_login(self, config: Secret, login: Secret) -> Repository:
        return Repository(**{**vars(self), "config": config, "login": login})

    describes: bool = False


class Rehearse(Job, since=V0_3):
    """Restore the newest backup as a test, and check the result.

    stanza: the stanza that has the backup.
    repository: the number of the repository.
    """

    stanza: str
    repository: int = 1


class Stage(Job, since=V0_2):
    """Restore a backup into `restoring/`, as the data of a primary that is shut down.

    stanza: the stanza to restore from.
    until: the recovery target.
    term: the term of the restored primary.
    superuser: the superuser's password.
    timeline: the timeline on which the WAL ends, if known.
    end: the LSN at which the WAL ends, if known.
    quiet: disable subscriptions and scheduled jobs in the restored data.
    target: the recovery target as the operator gave it, for the journal.
    repository: the number of the repository.
    """

    stanza: str
    until: RecoveryTarget
    term: Term
    superuser: Secret
    timeline: int = 0
    end: Lsn = None
    quiet: bool = False
    target: str = ""
    repository: int = 1


class Swap(Job, since=V0_2):
    """Put the staged data in place and start a new life.

    The old data is moved aside.
    term: the term of the restored primary.
    before: the stanza of the cluster's previous life; "" for a copy.
    ended: the restore ends that previous life.
    cut: some of that life's WAL was accepted as lost.
    unmarked: write no life mark, because the nodes' image predates lives.
    """

    term: Term
    before: str = ""
    ended: bool = False
    cut: bool = False
    unmarked: bool = False


class Retire(Job, since=V0_2):
    """Move the WAL archive aside, because its file names could clash with the new life's.

    deletes: also delete the data directory, to free disk space.
    """

    deletes: bool = False


class Describe(Call[results.JsonObject], since=V0_4):
    """Return the variables and secrets from which `recover-env` rebuilds the env file."""


class ShipRest(Job, since=V0_2):
    """Upload a stopped primary's remaining WAL before a restore."""


# Copying from a source server, for `init --from`
class LookAt(Call[results.SourceServer], since=V0_1):
    """Describe the source server's contents, and what this image is missing to hold them.

    server: the source server's connection URI.
    follows: the server will be followed (`--follow`) instead of only dumped.
    selection: the databases and schemas to copy.
    direct: makes an image fail that does not check for a transaction pooler yet.
    """

    server: Secret
    follows: bool = False
    selection: Selection = EVERYTHING
    direct: bool = False


class TakeRoles(Operation, since=V0_1):
    """Copy the source server's roles.

    server: the source server's connection URI.
    passwords: also copy the roles' passwords.
    selection: only the roles that these databases need.
    """

    server: Secret
    passwords: bool = False
    selection: Selection = EVERYTHING


class TakeDatabase(Operation, since=V0_1):
    """Copy one database from the source server.

    server: the source server's connection URI.
    name: the database's name.
    selection: the schemas to copy.
    jobs: how many tables or indexes to copy at once; 0 for the default.
    trial: mark the copy, so that the next one replaces it.
    """

    server: Secret
    name: str
    selection: Selection = EVERYTHING
    jobs: int = 0
    trial: bool = False


class CopyProgress(Call[results.CopyProgress], since=V0_4):
    """Report how far the running copy of a database has come."""


class Subscribe(Operation, since=V0_4):
    """Copy one database from the source server, and follow it by logical replication.

    server, name, selection, jobs: as for `take_database`.
    """

    server: Secret
    name: str
    selection: Selection = EVERYTHING
    jobs: int = 0


class RehearseMove(Operation, since=V0_5):
    """Go through a take-over without closing the source, and record its downtime.

    server: the source server's connection URI.
    """

    server: Secret


class PrepareMove(Operation, since=V0_4):
    """Compare the followed databases with the source.

    server: the source server's connection URI.
    """

    server: Secret


class SwitchMove(Operation, since=V0_4):
    """Close the source's databases, wait for the last change, copy the rest, and admit clients.

    server: the source server's connection URI.
    """

    server: Secret


class FinishMove(Operation, since=V0_4):
    """Remove what a `switch_move` that was interrupted after it had admitted clients has left.

    server: the source server's connection URI.
    """

    server: Secret


class AbandonMove(Operation, since=V0_4):
    """Stop following the source server, and remove the publications and slots there.

    server: the source server's connection URI.
    """

    server: Secret


class CleanSource(Job, since=V0_4):
    """Remove a cluster's publications and slots from the source server; needs no local server.

    server: the source server's connection URI.
    cluster: the cluster's name.
    """

    server: Secret
    cluster: str


class Rows(Call[results.RowCounts], since=V0_1):
    """Count the rows of databases on this node and on the source server.

    server: the source server's connection URI.
    names: the databases to count.
    """

    server: Secret
    names: list[str]


class Compare(Call[results.Comparison], since=V0_2):
    """Compare the copied contents, definitions and roles with the source server's.

    server: the source server's connection URI.
    names: the databases to compare.
    selection: what was selected for the copy.
    """

    server: Secret
    names: list[str]
    selection: Selection = EVERYTHING


class Mirror(Operation, since=V0_1):
    """Make this node a standby of the source server.

    server: the source server's connection URI.
    """

    server: Secret


class LeaveMirror(Operation, since=V0_1):
    """Receive the source server's last WAL, then stop PostgreSQL.

    server: the source server's connection URI.
    """

    server: Secret


class TakeOver(Operation, since=V0_1):
    """Turn the data of a standby of the source server into a primary's data.

    term: the new term, which is also the new timeline.
    superuser: the superuser's password.
    """

    term: Term
    superuser: Secret


# Major upgrades. docs/internals/upgrade.md describes the order of these verbs.
class UpgradeFacts(Call[Facts], since=V0_2):
    """On the primary, report the properties that affect a major upgrade."""

    def result(self, document: Any) -> Facts:
        return cast(Facts, from_json(document, Facts))


class UpgradeExport(Operation, since=V0_2):
    """On the primary, copy the old programs and the schema into `upgrading/`.

    dump: export all data too, for an upgrade by dump.
    """

    dump: bool = False


class UpgradeRehearse(Job, since=V0_2):
    """Upgrade the exported copy as a test, and record the duration or the error.

    old: the current major version.
    new: the target major version.
    dump: upgrade by dump instead of with pg_upgrade.
    """

    old: int
    new: int
    dump: bool = False


class UpgradeStop(Operation, since=V0_2):
    """Record the upgrade on this node, and stop all services.

    mark: the upgrade mark to store.
    lsn: the LSN up to which a standby first replays.
    """

    mark: Upgrade
    lsn: Lsn = None


class UpgradeConvert(Job, since=V0_2):
    """Create the upgraded data in `upgrading/next`."""


class UpgradePack(Call[results.UpgradeSeed], since=V0_2):
    """On the primary, return the input that standbys need for `upgrade_unpack`."""


class UpgradeUnpack(Job, since=V0_2):
    """Build a stopped standby's new data from the primary's upgraded data.

    seed: the result of `upgrade_pack`.
    """

    seed: Json = None


class UpgradeSwap(Operation, since=V0_2):
    """Move the old data and WAL aside, and put any new data in place.

    image: the name of the new image.
    """

    image: str


class UpgradeOpen(Operation, since=V0_2):
    """Let the node take part in the cluster with the new version."""


class UpgradeAnalyze(Operation, since=V0_2):
    """On the primary, collect planner statistics for the upgraded tables."""


class UpgradeExtensions(Call[results.Notes], since=V0_2):
    """On the primary, list the extensions that should be updated."""


class UpgradeDone(Operation, since=V0_2):
    """Mark the upgrade as complete on this node."""


class UpgradeTidy(Operation, since=V0_2):
    """Remove the upgrade's working directory."""


class UpgradeBack(Operation, since=V0_2):
    """Start rolling back the upgrade on this node.

    mark: the upgrade mark of the rollback.
    """

    mark: Upgrade


class UpgradeUndo(Job, since=V0_2):
    """Put the node's old data back in place.

    mark: the upgrade mark of the rollback.
    """

    mark: Upgrade


class UpgradePledge(Operation, since=V0_2):
    """During a rollback, vote for the node whose old data becomes the primary's.

    term: the new term.
    heir: the node that gets the vote.
    """

    term: Term
    heir: str


class UpgradeLead(Job, since=V0_2):
    """During a rollback, turn this node's old data into a primary's data.

    term: the new term.
    """

    term: Term


class UpgradeRelease(Operation, since=V0_2):
    """Remove the node's upgrade mark."""


# Reading past data from the repository, in a helper container
class DumpAt(Call[results.Notes], since=V0_3):
    """Dump a database as it was at an earlier point.

    backups: a `pgha.protocol.undo.Backups`, as JSON.
    database: the database's name.
    stop: the LSN at which the replay stops.
    tables: the tables to dump; empty for the whole database.
    plain: write SQL instead of pg_dump's custom format.
    """

    backups: Secret
    database: str
    stop: int
    tables: list[str]
    plain: bool


class ListChanges(Call[Changes], since=V0_3):
    """List the transactions that changed a database in a time range.

    backups: a `pgha.protocol.undo.Backups`, as JSON.
    catalog: the live database's catalog, for naming tables.
    since: the start of the range, in seconds since 1970.
    until: the end of the range, in seconds since 1970.
    table: list only changes to this table; "" for all tables.
    limit: the maximum number of results.
    action: list only this kind of change; "" for all kinds.
    """

    backups: Secret
    catalog: Json
    since: float
    until: float
    table: str
    limit: int
    action: str = ""

    def result(self, document: Any) -> Changes:
        return cast(Changes, from_json(document, Changes))


class FindRows(Call[Changes], since=V0_4):
    """Find the changes to the rows that match a condition.

    backups: a `pgha.protocol.undo.Backups`, as JSON.
    catalog: as for `UndoChanges`.
    selection: a `Selection` that has `where`, as JSON.
    limit: the maximum number of results.
    """

    backups: Secret
    catalog: Json
    selection: Json
    limit: int

    def result(self, document: Any) -> Changes:
        return cast(Changes, from_json(document, Changes))


class UndoChanges(Call[results.UndoSummary], since=V0_4):
    """Write the SQL file that undoes the selected changes.

    backups: a `pgha.protocol.undo.Backups`, as JSON.
    catalog: the result of `CATALOG`, with the tables' descriptions from `table_catalog` under
        `tables`.
    selection: a `Selection` of the changes to undo, as JSON.
    triggers: `on`, `off`, or "" to leave the choice to whoever runs the file.
    """

    backups: Secret
    catalog: Json
    selection: Json
    triggers: str


class Undo(Call[results.UndoSummary], since=V0_3):
    """Write the SQL file that undoes one transaction, on an image without `UndoChanges`.

    backups: a `pgha.protocol.undo.Backups`, as JSON.
    database: the database's OID.
    xid: the transaction's ID.
    commit: the LSN of the transaction's commit record.
    triggers: as for `UndoChanges`.
    """

    backups: Secret
    database: int
    xid: int
    commit: int
    triggers: str


# The verbs that are quick on a small database, but may take hours on a large one.
GROW_WITH_DATA = (
    *(CheckFiles, Checkpoint, Fence, Follow, Halt, Members),
    *(Promote, Replay, Serve, ShipLast, StandBy),
)


BY_NAME: dict[str, type[Call[Any]]] = {
    each.verb: each
    for each in tuple(globals().values())
    if isinstance(each, type) and issubclass(each, Call) and each.__module__ == __name__
}
