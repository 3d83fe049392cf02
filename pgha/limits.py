"""All time limits on the operator's side, in seconds, each with its reason.

PGHA_TIMEOUT_SCALE multiplies those in `scaled`; pgha/time_scale.py says which to leave out.
"""

from __future__ import annotations

from pgha.time_scale import scaled

# One observation for `status`: Docker, the connection and the probe share this limit. `status` must
# end within 3 s, and its startup, disconnecting and output take 0.6 s on two busy cores.
OBSERVE_S = scaled(2.3)
# Commands that change something wait longer for a node whose container is running. On a busy
# machine the node is merely slow, and without its report the command would be refused.
PATIENT_S = scaled(5.0)
# Those commands retry once if no majority has responded, or if other nodes receive heartbeats from
# a primary or standby that has not. Without those reports a command could only refuse, or risk
# losing acknowledged writes.
FINAL_OBSERVE_S = scaled(10.0)
# Docker's response about its containers. If it takes longer, the daemon is hanging.
ENGINE_S = scaled(1.5)
# A probe ends this long before the observation that it is part of. The node's own limits on psql
# and pcp are shorter still.
SPARE_S = scaled(0.3)
# The part of an observation that is reserved for the round trip; the node may use the rest.
ROUND_TRIP_S = scaled(1.5)
# The session of a node that timed out is kept this long, so that the next observation can use it.
KEEP_SLOW_SESSION_S = scaled(10.0)
# An observation up to this old may be acted on, because the verbs check their own preconditions.
FRESH_S = 1.0
# A step waits this long for its precondition, since a standby may just be reconnecting.
PRECONDITION_S = scaled(5.0)
# The wait for a precondition if a node's role is unknown: on a busy machine PostgreSQL takes
# seconds to respond.
UNKNOWN_ROLE_S = scaled(60.0)
# The pause between two observations while waiting for a step's result.
VERIFY_PAUSE_S = 0.05
# Reading a stopped node's volumes with a helper container, which starts in about half a second.
STOPPED_NODE_S = scaled(15.0)
# One check of `doctor`, which inspects things that may be broken and must not wait long for any.
DOCTOR_S = scaled(10.0)
# `doctor` downloads about 10 MB of package lists.
MIRROR_S = scaled(90.0)
# `new` lists the local Docker networks, and continues without them after this long.
LOCAL_DOCKER_S = scaled(3.0)
# Before a command starts, it waits this long for the first word of a host's SSH server if another
# host is connected already. A lost host then delays no command for all of SSH_CONNECT_TIMEOUT.
GREETING_S = scaled(1.0)
# The first session after a login, unless SSH_CONNECT_TIMEOUT is longer. It starts systemd's user
# manager, for which pam_systemd waits up to 25 s. The login has shown that the host is alive.
FIRST_SESSION_S = scaled(30.0)
# An SSH agent may prompt the user before it signs. sshd allows 120 s for a whole login.
APPROVAL_S = 60.0
# `status` continues without Swarm's list of managers after this long.
MANAGERS_S = scaled(3.0)
# A change of managers may include an election, which takes Swarm 10 to 20 s.
SWARM_CHANGE_S = scaled(60.0)
# Reading a node's journal: two files of 1 MB each.
RECORD_S = scaled(10.0)
# Reading one container's log of up to LOG_MAX_MB, and saving it before the container is removed.
LOG_S, SAVE_LOG_S = scaled(60.0), scaled(15.0)
# The polling interval of `logs --follow`.
LOG_POLL_S = 1.0
# Collecting one section of `report`.
REPORT_PART_S = scaled(150.0)

# Limits for verbs. Those that move data, such as a base backup or a rewind, end on their own if
# they stall; their limit of a month only catches one that would never end. For the verbs in
# `verbs.GROW_WITH_DATA`, a limit counts only the time without progress.
PROMOTE_S = scaled(60.0)
FENCE_S = scaled(120.0)
# The node itself gives up after a minute, and its error message has to arrive in time.
FOLLOW_S = scaled(80.0)
VOTE_S = scaled(30.0)
# A commit that a majority acknowledges, which succeeds as soon as one follower streams.
CONFIRM_S = scaled(30.0)
# Taking or releasing the hold on the agents, which changes no data.
HOLD_S = scaled(3.0)
# The interval at which a command renews the lease of its hold, which lasts five times as long.
RENEW_LEASE_S = 1.0
# Gigabytes of WAL may have to be fetched and replayed before a promotion. The node gives up on its
# own after a minute without progress.
FETCH_S = 30 * 86_400.0
# Rerouting Pgpool-II: the node tries for 10 s, and allows 25 s for its last start of Pgpool-II.
ROUTE_S = scaled(45.0)
HALT_S = scaled(150.0)
# Starting a container, including a standby's replay of its last minutes until it is consistent.
START_S = scaled(120.0)
# A restarted standby streams again. If it has replayed nothing for this long, its new settings or
# image are assumed to be the cause.
REJOIN_S = scaled(300.0)
# A single node has no WAL to catch up on, and it is down until a failed change is rolled back.
SINGLE_NODE_RESTART_S = scaled(60.0)
# Stop waiting for recovering nodes after this long without progress. Each observation takes CPU
# time from them, hence the pause.
SETTLES_S = scaled(30.0)
SETTLES_PAUSE_S = 1.0
# A host's reboot, in which a server may test its memory and disks for minutes; and the polling
# interval.
REBOOT_S = scaled(1200.0)
REBOOT_PAUSE_S = 2.0
# Changing a node's list of voters. On a primary this includes a checkpoint while clients write.
CHANGE_VOTERS_S = scaled(900.0)
INITDB_S = scaled(600.0)
SQL_S = scaled(60.0)
# Other work that grows with the data. poll(2) cannot wait for more than 24 days.
DATA_S = 20 * 86_400.0
# Creating or dropping a database, with a checkpoint; or granting a privilege on all its tables.
DATABASE_S = DATA_S
# A dump or load may print nothing for hours while an index is built, so check this often that its
# host is still reachable.
HOST_CHECK_INTERVAL_S = 30.0
COPY_S = 30 * 86_400.0
BACKUP_S = 30 * 86_400.0
RESTORE_S = 30 * 86_400.0
# Listing the files of a remote backup repository.
BACKUPS_S = scaled(300.0)
# A backup worker that has been restarted takes its job up again; a restarted container does not.
JOB_RESUMES_S = scaled(20.0)

# For `setup`: apt's wait for a lock that another process took after pgha's check; one apt or
# systemd command; and the wait until a created or started cluster is healthy.
APT_LOCK_S = scaled(300.0)
INSTALL_S = scaled(1800.0)
HEALTHY_S = scaled(30.0)
# Measuring or deleting a host's directories, which may contain millions of files.
DIRECTORIES_S = DATA_S
# Swarm learns of a container's removal, and hosts of a network's removal, only after a delay.
REMOVAL_DELAY_S = scaled(20.0)

# One read-only docker command. Commands that create something use the setting COMPOSE_HTTP_TIMEOUT,
# whose default is the second value.
DOCKER_S = scaled(60.0)
COMPOSE_HTTP_TIMEOUT_S = 300.0
# Building, pulling, pushing or sending an image may take any time, as long as it prints output
# (within COMPOSE_HTTP_TIMEOUT) or transfers bytes (within STALLED_S).
IMAGE_S = 86_400.0
# How long a proxy that was just configured may take to reach the nodes.
PROXIES_CONNECT_S = scaled(20.0)
STALLED_S = scaled(60.0)
# Inspecting every host's Docker engine and images: three docker commands each, all hosts at once.
INSPECT_IMAGES_S = scaled(70.0)
# Retrying a container's start. It cannot join an overlay network while its host is not connected to
# the Swarm, as just after a boot. Each attempt takes Docker up to 20 s.
START_RETRY_S = scaled(90.0)
# The shorter retry limit if the host's Swarm is healthy, and the pause between two attempts.
SWARM_READY_RETRY_S = scaled(8.0)
RETRY_PAUSE_S = 0.5
# Retrying an update of a host's Swarm entry, which Swarm itself changes just after the host joins.
SWARM_RETRY_S = scaled(10.0)
# Querying Docker about its Swarm to explain a failure. The query may wait for a majority.
SWARM_S = scaled(5.0)
# The port check between hosts: how long to wait for a response before blaming a firewall, and how
# long the helper container may take to start.
PORTS_S = scaled(8.0)
HELPER_S = scaled(20.0)
# Inspecting a host's directories from a helper container.
SURVEY_S = scaled(30.0)
# A helper container tests BACKUP_KEY, or keeps a marker in BACKUP_REPO for other hosts to find.
REPOSITORY_S = scaled(60.0)
# An endpoint accepts a login after a change of settings. Pgpool-II and PgBouncer need 1 to 2 s.
LOGIN_S = scaled(15.0)
# Reading the inventory of all databases. A database not reached in this time gets a warning.
INVENTORY_S = scaled(30.0)
# A helper container starts each program of a new image, which takes about two seconds.
PROGRAMS_START_S = scaled(60.0)
# An updated standby replays new WAL, or the old primary becomes ready to take over again.
CATCH_UP_S = scaled(60.0)
# Updating a host's packages, which may include a kernel and its modules.
HOST_UPDATE_S = scaled(3600.0)
