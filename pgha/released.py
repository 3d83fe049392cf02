"""Keeps the import paths of earlier releases working, by mapping them to the current modules.

Those releases promised stability only for the types that `Cluster` takes and returns.
"""

from __future__ import annotations

import importlib
import sys
import warnings
from collections.abc import Callable, Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any

# Whole modules that have another path now. Both paths give the same module, without a warning.
RENAMED = {
    "pgha.layout": "pgha.protocol.topology",
    **{
        f"pgha.{name}": f"pgha.messages.{name}"
        for name in (
            *("advice", "causes", "errors", "plain_text", "problem", "problem_codes"),
            *("program_output", "shown"),
        )
    },
}

MOVED: dict[str, tuple[str, ...]] = {
    "pgha.changing": ("pgha.cluster.changing",),
    "pgha.cluster": ("pgha.cluster.cluster",),
    "pgha.conditions": ("pgha.operations.conditions",),
    "pgha.credentials": ("pgha.hosts.credentials",),
    "pgha.doctor": (),
    "pgha.doctor.facts": ("pgha.checks.facts",),
    "pgha.doctor.findings": ("pgha.checks.findings",),
    "pgha.events": ("pgha.history.events",),
    "pgha.execute": ("pgha.operations.execute",),
    "pgha.history": ("pgha.history.history",),
    "pgha.hosts": ("pgha.hosts.host",),
    "pgha.journal": ("pgha.history.journal",),
    "pgha.keys": ("pgha.provision.keys",),
    "pgha.kinds": ("pgha.settings.kinds",),
    "pgha.leadership": ("pgha.history.leadership",),
    "pgha.plan": ("pgha.operations.plan",),
    "pgha.quorum": ("pgha.status.problems",),
    "pgha.site": ("pgha.checks.site",),
    "pgha.state": ("pgha.status.state",),
    "pgha.status": ("pgha.status.document",),
    "pgha.topology": ("pgha.settings.topology",),
    "pgha.variables": ("pgha.settings.variables",),
    "pgha.verdict": ("pgha.status.verdict", "pgha.status.problems", "pgha.status.disks"),
    "pgha.cluster.backups": ("pgha.cluster.procedures.backup.backups",),
    "pgha.cluster.certificates": ("pgha.cluster.procedures.configuration.certificates",),
    "pgha.cluster.elsewhere": ("pgha.cluster.procedures.migration.migrate",),
    "pgha.cluster.members": ("pgha.cluster.procedures.configuration.members",),
    "pgha.cluster.restoring": ("pgha.cluster.procedures.backup.restore",),
    "pgha.node.paths": ("pgha.protocol.paths",),
    "pgha.node.report": ("pgha.protocol.report",),
    "pgha.operations.create.recovery_target": ("pgha.operations.restore.recovery_target",),
    "pgha.operations.create.restore": ("pgha.operations.restore.staging",),
    "pgha.operations.apply": ("pgha.operations.apply.changes", "pgha.operations.apply.pair"),
    "pgha.operations.differences": ("pgha.operations.apply.differences",),
    "pgha.operations.election": ("pgha.operations.failover.election",),
    "pgha.operations.electorate": ("pgha.operations.apply.electorate",),
    "pgha.operations.elsewhere": ("pgha.operations.create.dump",),
    "pgha.operations.failover": ("pgha.operations.failover.switchover",),
    "pgha.operations.in_place": ("pgha.operations.restore.in_place",),
    "pgha.operations.init": ("pgha.operations.create.init",),
    "pgha.operations.leaving": ("pgha.operations.apply.remove_node",),
    "pgha.operations.members": ("pgha.operations.apply.members",),
    "pgha.operations.mirroring": ("pgha.operations.create.follow_server",),
    "pgha.operations.moment": ("pgha.operations.restore.recovery_target",),
    "pgha.operations.promotion": ("pgha.operations.failover.promotion",),
    "pgha.operations.recovery": ("pgha.operations.recovery.rejoin",),
    "pgha.operations.renewing": ("pgha.operations.apply.reload",),
    "pgha.operations.replacing": ("pgha.operations.recovery.replace",),
    "pgha.operations.restore": ("pgha.operations.restore.staging",),
    "pgha.operations.rolling": ("pgha.operations.apply.rolling",),
    "pgha.operations.wanted": ("pgha.operations.apply.wanted",),
}

# The modules that moved from `pgha.cluster.procedures` into its folders. New ones need no entry.
_PROCEDURES = {
    "access": "dsn fabfiles proxy psql sql tunnel",
    "backup": (
        "backups disaster_recovery expire recover_env recover_repository restore restore_into"
    ),
    "configuration": "apply certificates config image_check import_env members new",
    "databases": "users",
    "diagnostics": "doctor history logs monitoring report status top",
    "maintenance": (
        "drain failover lifecycle pause reboot recovery restart upgrade upgrade_rehearsal"
    ),
    "migration": "migrate move source_preview source_server",
    "provision": "create decommission destroy grow hosts new_hosts prune replace setup swarm",
}
MOVED |= {
    f"pgha.cluster.procedures.{name}": (f"pgha.cluster.procedures.{folder}.{name}",)
    for folder, names in _PROCEDURES.items()
    for name in names.split()
}

# The modules that moved from `pgha.tasks` to `pgha.tasks.commands`, each with the tasks that
# `pgha.tasks` itself exported. New commands need no entry.
TASK_MODULES = {
    "apply": ("apply", "restart"),
    "backup": ("backup", "backups", "restore"),
    "certificates": ("certificates",),
    "doctor": ("doctor",),
    "dsn": ("dsn",),
    "history": ("history",),
    "import_env": ("import_env",),
    "lifecycle": ("build", "init", "start", "stop"),
    "own_passwords": (),
    "roles": ("failback", "failover", "recovery"),
    "status": ("status",),
    "units": ("units",),
    "user": ("create", "delete", "password"),
}


def add_task_aliases(package: dict[str, Any]) -> None:
    """Give `pgha.tasks` the submodules and tasks that it had in earlier releases.

    `pgha.tasks.status` is both a module and a task. If Python had to load that module, the module
    would replace the task as the package's attribute. So each module is put into `sys.modules` at
    once.

    package: the globals of `pgha.tasks`.
    """
    for name, tasks in TASK_MODULES.items():
        module = importlib.import_module(f"pgha.tasks.commands.{name}")
        sys.modules[f"pgha.tasks.{name}"] = package[name] = module
        package.update({task: getattr(module, task) for task in tasks})


def moved_names_getattr(module: str) -> Callable[[str], Any]:
    """Return a `__getattr__` for a module that finds its former names in their new modules."""

    def find(name: str) -> Any:
        # Skip real submodules: `from pgha.status import view` calls this before it imports one.
        inside = name.startswith("__") or find_spec(f"{module}.{name}") is not None
        for home in () if inside else MOVED[module]:
            found = importlib.import_module(home)
            if hasattr(found, name):
                moved = f"{module}.{name} has moved to {home}.{name}"
                warnings.warn(moved, DeprecationWarning, stacklevel=2)
                return getattr(found, name)
        raise AttributeError(f"module {module!r} has no attribute {name!r}")

    return find


class _MovedModuleFinder(MetaPathFinder, Loader):
    """Provides the modules in `MOVED` and `RENAMED`; the last finder that Python asks."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        is_known = fullname in MOVED or fullname in RENAMED
        return ModuleSpec(fullname, self, is_package=True) if is_known else None

    def exec_module(self, module: ModuleType) -> None:
        if module.__name__ in RENAMED:
            # The import returns what is in `sys.modules` afterwards.
            sys.modules[module.__name__] = importlib.import_module(RENAMED[module.__name__])
        else:
            setattr(module, "__getattr__", moved_names_getattr(module.__name__))  # noqa: B010


def install_import_hook() -> None:
    """Install the import hook that makes the old module paths importable."""
    if not any(isinstance(each, _MovedModuleFinder) for each in sys.meta_path):
        sys.meta_path.append(_MovedModuleFinder())
