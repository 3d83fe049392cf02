"""Maps source files to the tests that can notice a fault in them, besides the quick unit tests.

A file gets the tests of its folder, and those of each feature that its path names. Patterns are
relative to tests/, and `i/` stands for `integration/`.
"""

_ELECTIONS = "unit/node/election i/failover i/verbs"
_FAULTS = "chaos/test_hosts.py chaos/test_network.py chaos/test_processes.py chaos/test_grey.py"
_PLANS = "unit/operations/test_simulation.py i/failover/test_operations.py"
_SMOKE = "i/provision/test_smoke.py"
_COMMANDS = f"{_SMOKE} i/cli/test_routine_commands.py i/cli/test_documents.py"
_IMAGE = "i/images/test_image.py i/images/test_compiled.py"
_CONTENTS = "i/diagnostics/test_contents_checks.py i/diagnostics/test_health.py"
_MANUAL = "i/cli/test_documents.py i/cli/test_examples.py"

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
    "lab": "lab/test_lab*.py lab/test_tutorial.py",
    "tools": "",
    "pgha": f"{_COMMANDS} i/cli/test_refusals.py i/diagnostics/test_errors.py",
    "pgha/checks": "i/diagnostics/test_doctor.py i/provision lab/test_init.py lab/test_bad_*.py",
    "pgha/cluster": f"{_PLANS} i/cli i/configuration chaos/test_commands.py",
    "pgha/cluster/procedures": "",
    "pgha/cluster/procedures/access": "i/access",
    "pgha/cluster/procedures/backup": "i/backup stories",
    "pgha/cluster/procedures/configuration": "i/configuration",
    "pgha/cluster/procedures/databases": "i/databases",
    "pgha/cluster/procedures/diagnostics": "i/diagnostics",
    "pgha/cluster/procedures/maintenance": "i/maintenance/test_maintenance.py i/failover",
    "pgha/cluster/procedures/migration": "i/migration",
    "pgha/cluster/procedures/provision": "i/provision lab/test_tutorial.py lab/test_new_host.py",
    "pgha/cluster/procedures/undo": "i/undo",
    "pgha/commands": f"{_COMMANDS} i/verbs i/security/test_tripwires.py",
    "pgha/history": "i/diagnostics/test_history.py i/diagnostics/test_monitor.py",
    "pgha/hosts": "i/hosts",
    "pgha/hosts/ssh": "i/hosts lab/test_bad_hosts.py lab/test_secrets.py",
    "pgha/images": "i/images lab/test_image*.py",
    "pgha/logs": "i/diagnostics/test_logs.py i/diagnostics/test_monitor.py",
    "pgha/node": "i/verbs i/diagnostics/test_errors.py chaos/test_commands.py chaos/test_grey.py",
    "pgha/node/agent": f"{_ELECTIONS} chaos",
    "pgha/node/backup": "unit/node/backup i/backup stories chaos/test_repository_outage.py",
    "pgha/node/contents": f"{_CONTENTS} i/databases/test_subscriptions.py",
    "pgha/node/election": f"{_ELECTIONS} {_FAULTS} chaos/test_modes.py",
    "pgha/node/health": "i/diagnostics",
    "pgha/node/monitor": "unit/node/monitor i/diagnostics",
    "pgha/node/pgpool": "i/pgpool",
    "pgha/node/pooler": "i/pgbouncer",
    "pgha/node/postgres": "i/verbs i/failover/test_operations.py",
    "pgha/node/postgres/disk": "i/verbs chaos/test_damage.py i/failover/test_wal_retention.py",
    "pgha/node/postgres/migrate": "i/migration",
    "pgha/node/postgres/move": "i/migration/test_move*.py",
    "pgha/node/postgres/roles": f"i/failover i/verbs {_FAULTS} chaos/test_power.py",
    "pgha/node/postgres/server": "i/failover i/verbs i/configuration/test_server_settings.py",
    "pgha/node/postgres/transfer": "i/verbs chaos/test_hosts.py chaos/test_incomplete_record.py",
    "pgha/node/proxy": "i/access/test_*proxy*.py",
    "pgha/node/supervision": "i/diagnostics/test_health.py chaos/test_processes.py",
    "pgha/node/undo": "i/undo",
    "pgha/node/upgrade": "i/maintenance/test_upgrade*.py",
    "pgha/node/verbs": "i/verbs i/failover/test_operations.py i/diagnostics/test_errors.py",
    "pgha/operations": f"{_PLANS} i/failover i/cli/test_idempotence.py i/cli/test_effects.py",
    "pgha/operations/apply": "unit/operations/apply i/configuration chaos/test_changes.py",
    "pgha/operations/cleanup": "i/provision/test_cleanup.py",
    "pgha/operations/create": "unit/operations/create i/provision i/migration/test_init_from.py",
    "pgha/operations/databases": "i/databases",
    "pgha/operations/failover": f"{_PLANS} i/failover chaos/test_commands.py",
    "pgha/operations/maintenance": "unit/operations/maintenance i/maintenance/test_maintenance.py",
    "pgha/operations/recovery": f"{_PLANS} i/failover",
    "pgha/operations/restore": "i/backup stories",
    "pgha/operations/upgrade": "unit/operations/upgrade i/maintenance/test_upgrade*.py",
    "pgha/programs": f"{_COMMANDS} i/hosts/test_lock.py i/diagnostics/test_doctor.py",
    "pgha/programs/load": "i/databases",
    "pgha/protocol": f"{_COMMANDS} i/verbs i/compatibility/test_released.py",
    "pgha/protocol/certificates": "i/security",
    "pgha/provision": "i/provision i/configuration i/hosts/test_engine_*.py i/test_shapes.py",
    "pgha/provision/monitoring": "lab/test_monitoring.py",
    "pgha/settings": f"{_COMMANDS} i/cli/test_bad_inputs.py i/provision/test_first_day.py",
    "pgha/status": f"{_PLANS} i/diagnostics/test_contents_checks.py chaos/test_grey.py",
    "pgha/tasks": "i/cli",
    "pgha/tasks/commands": f"{_COMMANDS} i/cli/test_bad_inputs.py i/cli/test_refusals.py",
    "templates": f"{_SMOKE} {_IMAGE} i/configuration i/security/test_access_control.py",
    "templates/compile": _IMAGE,
    "templates/monitoring": "lab/test_monitoring.py",
    "templates/pgbouncer": f"{_IMAGE} i/pgbouncer",
    "templates/pgha_commit": "i/failover/test_commit_module.py applications/test_applications.py",
    "templates/pgpool": f"{_IMAGE} i/pgpool applications/test_applications.py",
    "templates/pgvector": "i/images/test_pgvector.py",
    "templates/proxy": "i/access/test_*proxy*.py",
}
# These folders are mapped with everything below them.
TREES = {"docs": _MANUAL, "lab/host": FOLDERS["lab"]}

# A feature has the same word in every layer.
FEATURES = {
    "backup|backrest|restore|repositor|expiry|retention_record|bucket|lineage|listing": "i/backup",
    "undo|table_catalog": "i/undo",
    "pooler|pgbouncer": "i/pgbouncer chaos/test_pooler.py i/access/test_waiting_connections.py",
    "pgpool|pool_hba|lobby": "i/pgpool",
    "prox|gateway|role_feed|dsn|lockouts|clients|rejected_logins|publish|tunnel": "i/access",
    "upgrade|earlier": "i/maintenance/test_upgrade*.py",
    r"\bmove|migrat|/source|logical|providers": "i/migration",
    "certificate|allow|password|keys|hba|trusted|owner_code": "i/security",
    "monitor|smtp|webhook|receivers|health|server_errors": "i/diagnostics",
    "contents|effects": "i/databases/test_contents.py i/diagnostics/test_contents_checks.py",
    "completeness|backup_job": _CONTENTS,
    "node_files": "i/configuration",
    r"dump|users|extensions|/db\.py|scram": "i/databases",
    "image|advisories|updates|Dockerfile|versions|collation": "i/images",
    "commit": "i/failover/test_commit_module.py chaos/test_cancelled_commits.py",
    "disk|space|temp_": "chaos/test_disks.py chaos/test_reserves.py",
    "drain|pause": "i/maintenance/test_maintenance.py",
    "released|/api": "i/compatibility",
    "swarm|firewall|managers|neighbours|networks": "lab/test_init.py lab/test_neighbours.py",
    r"setup|packages|bare_hosts|/system\.": "lab/test_setup.py lab/test_rented.py",
    "firewall|import_base|images/base|docker_rights": "lab/test_rented.py",
    "packages|durability|grow": "lab/test_power.py",
    "repository_mounts": "lab/test_repository.py",
    r"units|\.service": "i/provision/test_units.py lab/test_host_faults.py",
    "reboot": "lab/test_reboot.py",
    "grow": "i/provision/test_one_node.py lab/test_grow.py",
    "replace|new_hosts|decommission": "lab/test_*_host.py lab/test_rented.py",
}
# These take two thirds of the unit tests' time, so they run only if a pattern above names them.
SIMULATIONS = (
    "unit/node/election unit/node/backup/test_stories.py unit/node/monitor/test_alert_sequences.py "
    "unit/operations/test_*simulation.py unit/operations/*/test_*simulation.py"
)
