"""Every time limit of the operator's side, in seconds, by name and with its reason."""

from __future__ import annotations

# One look of `status` takes no longer than 3 s: engine, connection and probe share this. The
# rest is for the process's start, the connections' end and the table, 0.6 s on two busy cores.
OBSERVE_S = 2.3
# Commands that change something wait longer for a node whose container runs. On a busy machine it
# is only late, and without its answer the command would be refused.
PATIENT_S = 5.0
# They ask once more if no majority has answered, or if other nodes hear a primary or a standby
# that has not: without those answers a command can only refuse, or risk acknowledged writes.
LAST_LOOK_S = 10.0
# An engine's answer about its containers; more means that it hangs.
ENGINE_S = 1.5
# A probe ends so long before the look that it is a part of; the node's own limits on psql and pcp
# end it before that.
SPARE_S = 0.3
# What of a look is left for the way to a node and back, where the node may take the rest.
NODE_S = 1.5
# A node whose answer is late for one look is ready for the next one: its session is kept this long.
LATE_S = 10.0
# What was seen this long ago may be acted on without looking again: the verbs check for themselves.
FRESH_S = 1.0
# A step whose condition does not hold waits this long for it: a standby may just be reconnecting.
NEEDED_S = 5.0
# The same where a node has not told: on a busy machine PostgreSQL answers after seconds.
UNTOLD_S = 60.0
# Between two looks while a step's result is awaited.
VERIFY_PAUSE_S = 0.05
# A stopped node's volumes are read by a helper container, whose start takes about half a second.
AT_REST_S = 15.0
# One question of `doctor`: it looks at what may be broken, and waits for no one for long.
DOCTOR_S = 10.0
# `doctor` downloads about 10 MB of package lists.
MIRROR_S = 90.0
# `new` asks this machine's Docker for its networks, and does without them after that.
GLANCE_S = 3.0
# An SSH agent may ask a person before it signs. sshd allows 120 s for a whole login.
APPROVAL_S = 60.0
# `status` does without Swarm's list of managers after this.
MANAGERS_S = 3.0
# A change of managers may include an election, which takes Swarm 10 to 20 s.
SWARM_CHANGE_S = 60.0
# A node's journal: two files of a megabyte.
RECORD_S = 10.0
# One container's log, of up to LOG_MAX_MB: to read it, and to save it before the container goes.
LOG_S, SAVE_LOG_S = 60.0, 15.0
# Between two looks of `logs --follow`.
LOG_POLL_S = 1.0
# One part of `report`.
REPORT_PART_S = 150.0

# Verbs. A base backup and a rewind move data: they end when they are done, or do not get on. The
# limit here, a month, is for what would never end.
PROMOTE_S = 60.0
FENCE_S = 120.0
# The node itself gives up after a minute, and says why: that has to arrive.
FOLLOW_S = 80.0
VOTE_S = 30.0
# A commit that a majority has: as soon as one follower streams.
CONFIRM_S = 30.0
# A word to the agents, which changes nothing.
HOLD_S = 3.0
# Gigabytes of WAL may have to come, and to be replayed before a promotion. The node ends it by
# itself once that does not get on for a minute.
FETCH_S = 30 * 86_400.0
# The node tries for 10 s, and gives its last start of Pgpool-II 25 s.
STEER_S = 45.0
HALT_S = 150.0
# A container starts, and in it a standby that replays its last minutes until it is consistent.
START_S = 120.0
# The same until it streams again. Once it has replayed nothing for so long, its new settings or its
# image are taken for the fault.
RETURN_S = 300.0
# The only node has nothing to catch up with, and is down until a failed change is rolled back.
ONLY_NODE_RETURN_S = 60.0
# Nodes on their way back, which show no progress for so long. Each look takes processor time from
# them, hence the pause.
SETTLES_S = 30.0
SETTLES_PAUSE_S = 1.0
# A host reboots: a server may test its memory and check its disks for minutes. Between two looks.
REBOOT_S = 1200.0
REBOOT_PAUSE_S = 2.0
# A node counts other nodes: on a primary with a checkpoint, beside clients that write.
COUNT_S = 900.0
INITDB_S = 600.0
SQL_S = 60.0
# A database is made or dropped, with a checkpoint; or every table of one gets a privilege.
DATABASE_S = 900.0
# A dump or a load may be silent for hours, while an index is built. Its host is asked this often
# whether it is still there.
ALIVE_S = 30.0
COPY_S = 30 * 86_400.0
BACKUP_S = 30 * 86_400.0
RESTORE_S = 30 * 86_400.0
# What storage far away takes to tell its files.
BACKUPS_S = 300.0

# `setup`: apt waits so long for a lock that somebody took after our look; one command of apt or
# systemd; and a cluster that was made or started, until `status` calls it healthy.
APT_LOCK_S = 300.0
INSTALL_S = 1800.0
HEALTHY_S = 30.0
# A host's directories are measured, or deleted: millions of files may be in them.
DIRECTORIES_S = 3600.0
# A Swarm hears of a container's end, and hosts of a network's, a moment later.
GONE_S = 20.0

# One docker command that asks something. For those that make something: COMPOSE_HTTP_TIMEOUT, which
# has this as its default.
DOCKER_S = 60.0
COMPOSE_HTTP_TIMEOUT_S = 300.0
# An image that is built, pulled, pushed or sent takes as long as it takes, while something is said
# (COMPOSE_HTTP_TIMEOUT again), or bytes move.
IMAGE_S = 86_400.0
STALLED_S = 60.0
# What engine and images every host has: three docker commands on each, all hosts at once.
LOOK_AT_IMAGES_S = 70.0
# A container on an overlay cannot start while its host's Swarm is not heard, as just after a boot.
# Each try takes Docker up to 20 s.
START_AGAIN_S = 90.0
# Where the host's Swarm is in order, and between two tries.
READY_AGAIN_S = 8.0
AGAIN_PAUSE_S = 0.5
# The Swarm itself changes a host's entry for a moment after that has joined.
SWARM_AGAIN_S = 10.0
# What an engine is asked about its Swarm to explain a failure; it may wait for a majority.
SWARM_S = 5.0
# Ports between hosts: how long to wait for an answer before a firewall is blamed, and how long the
# helper container may take to start.
PORTS_S = 8.0
HELPER_S = 20.0
# Looking at a host's directories from a helper container.
SURVEY_S = 30.0
# A helper container tries BACKUP_KEY, or keeps a marker in BACKUP_REPO while other hosts look.
REPOSITORY_S = 60.0
# A way in lets a client log in, after new settings. Pgpool-II and poolers need a second or two.
LOGIN_S = 15.0
# Reading the inventory of all databases. Those that are not reached in this time get a warning.
INVENTORY_S = 30.0
