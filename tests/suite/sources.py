"""Maps source files to the tests that can notice a fault in them, besides the quick unit tests.

A file gets the tests of its folder, and those of each feature that its path names. Patterns are
relative to tests/, and `i/` stands for `integration/`.
"""

_SMOKE = "i/provision/test_smoke.py"
# Any fault can depend on any part of how a node runs PostgreSQL.
_NODE = "i/failover i/verbs i/configuration/test_hold.py i/databases/test_subscriptions.py chaos"
_ELECTIONS = f"unit/node/election {_NODE}"
# `apply` changes every feature, and each is tested with its own.
_APPLY = (
    "i/configuration i/provision/test_one_node.py i/security/test_tls.py i/pgbouncer "
    "i/access/test_proxy_and_lockouts.py i/backup/test_repository_guard.py "
    "i/failover/test_stop_without_quorum.py i/images/test_image_contents.py "
    "i/backup/test_long_retention.py chaos/test_changes.py chaos/test_grey.py"
)
_DAMAGE = (
    "chaos/test_damage.py chaos/test_operator_mistakes.py chaos/test_grey.py chaos/test_reserves.py"
)
_BACKUPS = (
    f"i/backup {_SMOKE} i/images/test_image_contents.py stories lab/test_repository.py "
    "chaos/test_damage.py chaos/test_repository_outage.py chaos/test_*clock*.py "
    "chaos/test_wrong_boot.py"
)
_PLANS = "unit/operations/test_simulation.py i/failover/test_operations.py"
_PROCEDURES = f"{_PLANS} i/cli i/configuration chaos/test_commands.py chaos/test_grey.py"
_COMMANDS = f"{_SMOKE} i/cli/test_routine_commands.py i/cli/test_documents.py"
_IMAGE = "i/images/test_image.py i/images/test_compiled.py i/images/test_pgvector.py"
_CONTENTS = "i/diagnostics/test_contents_checks.py i/diagnostics/test_health.py"
# `doctor` checks a new cluster, the engine and the bucket too.
_DOCTOR = (
    "i/diagnostics/test_doctor.py i/failover/test_operations.py i/hosts/test_engine_defaults.py "
    "i/backup/test_erased_bucket.py"
)
_DRILL = "i/failover/test_drill*.py lab/test_drill.py"
_UPDATE = "i/images/test_*update*.py lab/test_update.py chaos/test_power_upkeep.py"
_ROTATE = "i/security/test_rotate*.py lab/test_rotate.py chaos/test_power_upkeep.py"
_SWARM = "lab/test_init.py lab/test_neighbours.py lab/test_rented.py"
_MANUAL = "i/cli/test_documents.py i/cli/test_examples.py i/cli/test_runbooks.py"

# A subfolder needs its own entry.
FOLDERS = {
    ".": "i/cli/test_packaging.py i/cli/test_fabfiles.py",
    ".ci": "",
    ".github/workflows": "",
    "bench": "",
    "bench/patroni": "",
    "bin": "i/provision/test_first_day.py",
    "env": "i/provision/test_first_day.py",
    "examples": _MANUAL,
    "lab": "lab/test_lab*.py lab/test_tutorial.py lab/test_host_faults.py",
    "tools": "",
    "pgha": f"{_COMMANDS} i/cli/test_refusals.py i/diagnostics/test_errors.py i/hosts",
    "pgha/checks": f"{_DOCTOR} i/provision {_SWARM} lab/test_bad_*.py",
    "pgha/cluster": f"{_PROCEDURES} i/hosts i/provision",
    "pgha/cluster/procedures": "",
    "pgha/cluster/procedures/access": f"i/access {_CONTENTS} chaos/test_grey.py",
    "pgha/cluster/procedures/backup": _BACKUPS,
    "pgha/cluster/procedures/configuration": f"{_APPLY} {_SWARM}",
    "pgha/cluster/procedures/databases": "i/databases",
    "pgha/cluster/procedures/diagnostics": f"i/diagnostics {_DAMAGE}",
    "pgha/cluster/procedures/drill": f"{_DRILL} {_UPDATE}",
    "pgha/cluster/procedures/rotate": f"{_ROTATE} i/databases/test_users.py",
    "pgha/cluster/procedures/update": _UPDATE,
    "pgha/cluster/procedures/maintenance": (
        f"{_PROCEDURES} i/maintenance/test_main*.py i/failover i/provision"
    ),
    "pgha/cluster/procedures/migration": "i/migration",
    "pgha/cluster/procedures/provision": (
        f"i/provision i/backup/test_long_retention.py {_SWARM} lab/test_tutorial.py "
        "lab/test_new_host.py lab/test_power.py"
    ),
    "pgha/cluster/procedures/undo": "i/undo",
    "pgha/commands": f"{_COMMANDS} {_NODE} i/security/test_tripwires.py lab/test_rented.py",
    "pgha/history": f"i/diagnostics/test_history.py i/diagnostics/test_monitor.py {_DAMAGE}",
    "pgha/hosts": "i/hosts i/access/test_sessions.py lab/test_every_command.py",
    "pgha/hosts/ssh": "i/hosts i/access/test_sessions.py lab/test_bad_hosts.py lab/test_secrets.py",
    "pgha/images": "i/images lab/test_image*.py lab/test_rented.py",
    "pgha/logs": "i/diagnostics/test_logs.py i/diagnostics/test_monitor.py",
    "pgha/messages": f"{_COMMANDS} i/cli/test_refusals.py i/diagnostics/test_errors.py i/hosts",
    "pgha/node": f"{_NODE} i/diagnostics/test_errors.py i/backup/test_backup_trouble.py",
    "pgha/node/agent": _ELECTIONS,
    "pgha/node/backup": f"unit/node/backup {_BACKUPS}",
    "pgha/node/contents": f"{_CONTENTS} {_DAMAGE} i/databases/test_subscriptions.py i/images",
    "pgha/node/election": _ELECTIONS,
    "pgha/node/health": f"i/diagnostics i/maintenance/test_vacuum_horizon.py {_DAMAGE}"
    " chaos/test_pooler.py",
    "pgha/node/monitor": "unit/node/monitor i/diagnostics chaos/test_wrong_boot.py",
    "pgha/node/pgpool": "i/pgpool i/databases",
    "pgha/node/pooler": "i/pgbouncer i/hosts/test_engine_defaults.py chaos/test_grey.py",
    "pgha/node/postgres": _NODE,
    "pgha/node/postgres/disk": f"{_NODE} {_CONTENTS} {_BACKUPS}",
    "pgha/node/postgres/migrate": "i/migration",
    "pgha/node/postgres/move": "i/migration/test_move*.py",
    "pgha/node/postgres/roles": _NODE,
    "pgha/node/postgres/server": f"{_NODE} i/configuration",
    "pgha/node/postgres/transfer": _NODE,
    "pgha/node/proxy": "i/access/test_*proxy*.py",
    "pgha/node/supervision": f"{_NODE} i/diagnostics/test_health.py",
    "pgha/node/undo": "i/undo",
    "pgha/node/upgrade": "i/maintenance/test_upgrade*.py",
    "pgha/node/verbs": f"{_NODE} i/diagnostics/test_errors.py i/backup/test_backup_trouble.py",
    "pgha/operations": f"{_PROCEDURES} i/failover i/provision chaos/test_power.py",
    "pgha/operations/apply": f"unit/operations/apply {_APPLY}",
    "pgha/operations/cleanup": "i/provision lab/test_neighbours.py",
    "pgha/operations/create": "unit/operations/create i/provision i/migration stories",
    "pgha/operations/databases": "i/databases",
    "pgha/operations/drill": _DRILL,
    "pgha/operations/rotate": _ROTATE,
    "pgha/operations/update": _UPDATE,
    "pgha/operations/failover": f"{_PLANS} {_NODE}",
    "pgha/operations/maintenance": "unit/operations/maintenance i/maintenance/test_maintenance.py",
    "pgha/operations/recovery": f"{_PLANS} i/failover i/configuration {_DAMAGE}",
    "pgha/operations/restore": _BACKUPS,
    "pgha/operations/upgrade": "unit/operations/upgrade i/maintenance/test_upgrade*.py",
    "pgha/programs": f"{_COMMANDS} {_DOCTOR} i/hosts/test_lock.py chaos/test_power.py",
    "pgha/programs/load": "i/databases i/migration",
    "pgha/protocol": f"{_COMMANDS} i/verbs i/compatibility/test_released.py",
    "pgha/protocol/certificates": "i/security chaos/test_wrong_boot.py",
    "pgha/provision": (f"{_NODE} i/provision i/configuration i/security i/hosts/test_engine_*.py"),
    "pgha/provision/monitoring": "lab/test_monitoring.py",
    "pgha/settings": f"{_COMMANDS} i/cli/test_bad_inputs.py i/provision/test_first_day.py",
    "pgha/status": f"{_PLANS} i/diagnostics i/failover i/cli/test_invoke_pitfalls.py {_DAMAGE}",
    "pgha/tasks": "i/cli",
    "pgha/tasks/commands": f"{_COMMANDS} i/cli/test_bad_inputs.py i/cli/test_refusals.py",
    "templates": f"{_SMOKE} {_IMAGE} {_NODE} i/configuration i/security/test_access_control.py",
    "templates/compile": _IMAGE,
    "templates/monitoring": "lab/test_monitoring.py",
    "templates/pgbouncer": f"{_IMAGE} i/pgbouncer",
    "templates/pgha_commit": f"{_IMAGE} {_NODE} applications/test_applications.py",
    "templates/pgpool": f"{_IMAGE} i/pgpool applications/test_applications.py",
    "templates/pgvector": "i/images/test_pgvector.py",
    "templates/proxy": "i/access/test_*proxy*.py",
}
# These folders are mapped with everything below them.
TREES = {"docs": _MANUAL, "lab/host": FOLDERS["lab"]}
# These pages have examples that further tests run.
EXAMPLES = {
    "README.md": "lab/test_rented.py applications/test_first_day.py",
    "docs/tutorial.md": "lab/test_tutorial.py",
    "docs/guides/applications.md": "i/failover/test_commit_module.py",
    "docs/reference/drivers.md": "applications/test_app*.py",
    "docs/guides/disaster-recovery.md": "lab/test_tutorial.py",
    "docs/guides/secrets.md": _ROTATE,
    "docs/guides/lab.md": "lab/test_lost_host.py",
    "docs/guides/prometheus.md": "lab/test_monitoring.py",
    "docs/reference/addresses.md": "lab/test_rented.py",
    "docs/reference/completion.md": "i/cli/test_invoke_pitfalls.py",
}

# A feature has the same word in every layer.
FEATURES = {
    "backup|backrest|restore|repositor|expiry|retention_record|bucket|lineage|listing": _BACKUPS,
    "recovered|lost_cluster|programs/inspection|Dockerfile": _BACKUPS,
    "drill|restore_checks|rehearsing|libpq": _DRILL,
    "image_guard|image_history|kept|examination|host_up|start_programs|image_packages": _UPDATE,
    "rotat|key_ring|key_change|old_secrets|own_passwords|long_run|signal_named|identity": _ROTATE,
    "undo|table_catalog|commands/changes": "i/undo",
    "pooler|pgbouncer": "i/pgbouncer i/access i/provision/test_one_node.py chaos/test_pooler.py",
    "pgpool|pool_hba|lobby": "i/pgpool i/access",
    "prox|gateway|role_feed|dsn|lockouts|clients|rejected_logins|publish|tunnel": "i/access",
    "upgrade|earlier": "i/maintenance/test_upgrade*.py i/databases/test_contents.py",
    r"\bmove|migrat|/source|logical|providers": "i/migration",
    r"commands/dump|locales|connect\.sh": "i/migration",
    "certificate|allow|password|keys|hba|peers|trusted|owner_code": "i/security",
    "monitor|smtp|webhook|receivers|health|server_errors": "i/diagnostics",
    "contents|effects": "i/databases/test_contents.py i/diagnostics/test_contents_checks.py",
    "completeness|backup_job": _CONTENTS,
    "node_files|networks": "i/configuration",
    "transaction_ids|rebuild": "i/migration/test_init_from.py i/databases/test_contents.py",
    "server_guards": _NODE,
    r"limits|/main\.py": "i/hosts/test_engine_defaults.py",
    r"dump|users|extensions|/db\.py|scram": "i/databases",
    "image|advisories|updates|Dockerfile|versions|collation": "i/images",
    "commit": "i/failover/test_commit_module.py chaos/test_cancelled_commits.py",
    "disk|space|temp_": "chaos/test_disks.py chaos/test_reserves.py",
    "dsn|compose|dotenv": "applications/test_compose.py applications/test_urls.py",
    "subscription": "i/databases/test_subscriptions.py i/backup/test_disabled_jobs.py",
    "renewal|pause|clock": "chaos/test_wrong_boot.py chaos/test_clock_and_load.py",
    "create/|durab|director": "chaos/test_power.py",
    "drain|pause": "i/maintenance/test_maintenance.py",
    "released|/api": "i/compatibility",
    "swarm|firewall|managers|members|neighbours|networks": _SWARM,
    r"setup|packages|bare_hosts|/system\.": "lab/test_setup.py lab/test_rented.py",
    "import_base|archive-keys|docker_rights|write_lines|new_file": "lab/test_rented.py",
    r"packages|/system\.|durability|grow": "lab/test_power.py",
    r"units|\.service": "i/provision/test_units.py lab/test_host_faults.py lab/test_rented.py",
    r"units|\.service|provision/container|commands/docker": "lab/test_repository.py",
    "dsn|publish|interfaces|connections|databases/create": "lab/test_outside.py",
    "local_prox|members": "lab/test_local_proxy.py",
    "reboot": "lab/test_reboot.py",
    "grow": "i/provision/test_one_node.py lab/test_grow.py",
    "replace|new_hosts|decommission": (
        "lab/test_*_host.py lab/test_rented.py lab/test_local_proxy.py"
    ),
}
# These take two thirds of the unit tests' time, so they run only if a pattern above names them.
SIMULATIONS = (
    "unit/node/election unit/node/backup/test_stories.py unit/node/monitor/test_alert_sequences.py "
    "unit/operations/test_*simulation.py unit/operations/*/test_*simulation.py"
)
