"""The Invoke tasks as a Collection: `from pgha.tasks import namespace` mounts them anywhere.

Importing it costs Invoke and nothing more: Fabric, Paramiko and Rich are loaded by the task that
needs them, so that `--list`, `--help` and a wrong configuration do not pay for them.
"""

from __future__ import annotations

from invoke.collection import Collection

from pgha.tasks import own_passwords, user
from pgha.tasks.apply import apply, restart
from pgha.tasks.backup import backup, backups, restore
from pgha.tasks.certificates import certificates
from pgha.tasks.doctor import doctor
from pgha.tasks.dsn import dsn
from pgha.tasks.grammar import declare
from pgha.tasks.history import history
from pgha.tasks.import_env import import_env
from pgha.tasks.lifecycle import build, init, start, stop
from pgha.tasks.parsing import mind_our_contexts
from pgha.tasks.roles import failback, failover, recovery
from pgha.tasks.status import status
from pgha.tasks.units import units

mind_our_contexts()

namespace = Collection(
    "pgha",
    build,
    init,
    start,
    stop,
    status,
    doctor,
    history,
    failover,
    failback,
    recovery,
    apply,
    restart,
    backup,
    backups,
    restore,
    dsn,
    certificates,
    units,
    own_passwords.passwords,
    import_env,
    Collection("user", user.create, user.delete, user.password, user.passwords),
)
declare(namespace)

__all__ = ["namespace"]
