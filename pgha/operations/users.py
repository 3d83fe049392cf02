"""Plans `user.create`, `user.password`, `user.passwords`, `user.delete` and `passwords`.

Each changes a role on the primary and its password in every node's Pgpool-II; `passwords` does so
for the cluster's own roles. The steps are ordered so that repeating the command finishes an
interrupted run, and so that no mistake harms an existing role. Does no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence

from pgha.commands import docker, pgpool
from pgha.commands.base import Command, Secret
from pgha.history.sentences import join_names
from pgha.limits import SQL_S
from pgha.messages.advice import inv
from pgha.messages.errors import Refused, Usage
from pgha.operations import own_passwords
from pgha.operations.conditions import is_serving
from pgha.operations.plan import Plan, Run, Stage, Step, Verb, stages, step_on_running_node, verb
from pgha.operations.poolers import wait_for_login_steps
from pgha.operations.primary import require_primary
from pgha.programs.sending import program
from pgha.protocol import paths, verbs
from pgha.provision.files import File, password_files
from pgha.settings.load import Settings
from pgha.settings.topology import Node
from pgha.status.state import ClusterState, ContainerStatus, NodeState
from pgha.time_scale import scaled

# The time allowed per password. Computing or checking a verifier takes 4096 rounds of a hash: 0.03
# s if ten programs share two cores.
EACH_PASSWORD_S = scaled(0.2)

Operation = Callable[[ClusterState], Plan]


def user_create(settings: Settings, name: str, password: Secret) -> Operation:
    """Return the planner for a new role that can log in directly and through every Pgpool-II.

    Every Pgpool-II gets the password first. As long as PostgreSQL has no such role, the password
    grants nothing, and a command that was interrupted in between can simply be repeated.

    Raises Usage for an invalid name or password.
    """
    check(settings, name, password)

    def plan(state: ClusterState) -> Plan:
        primary = _require_primary(state)
        absent = verb(verbs.SqlUserCheck(name, "absent"), SQL_S)
        create = verb(verbs.SqlUserCreate(name, password))
        return Plan(
            f"Create the role {name}",
            stages(
                _primary_step(primary, f"Check that there is no role {name}", absent),
                set_pgpool_password_steps(state, name, password),
                _primary_step(primary, f"Create the role {name} on {primary.name}", create),
                wait_for_login_steps(state, name),
            ),
            notes=unreachable_pgpool_notes(state),
        )

    return plan


def user_password(settings: Settings, name: str, password: Secret) -> Operation:
    """Return the planner that changes a role's password on the primary and in every Pgpool-II.

    Raises Usage like `user_create`.
    """
    check(settings, name, password)

    def plan(state: ClusterState) -> Plan:
        primary = _require_primary(state)
        change = verb(verbs.SqlUserPassword(name, password))
        return Plan(
            f"Change the password of {name}",
            stages(
                _primary_step(primary, f"Change the password on {primary.name}", change),
                set_pgpool_password_steps(state, name, password),
            ),
            notes=unreachable_pgpool_notes(state),
        )

    return plan


def user_passwords(settings: Settings, passwords: Mapping[str, Secret]) -> Operation:
    """Return the planner that sets the passwords of many existing roles, as after a restore.

    One step sets those that differ on the primary, and one step per node updates Pgpool-II. Raises
    Usage like `user_create`.
    """
    for name, password in passwords.items():
        check(settings, name, password)
    count = f"{len(passwords)} role{'s' if len(passwords) > 1 else ''}"
    listed = Secret(json.dumps({name: each.reveal() for name, each in passwords.items()}))
    limit_s = SQL_S + EACH_PASSWORD_S * len(passwords)

    def plan(state: ClusterState) -> Plan:
        primary = _require_primary(state)
        change = verb(verbs.SqlUserPasswords(listed), limit_s)
        tell = verb(verbs.DoorUsersSet(listed), limit_s)
        return Plan(
            f"Set the passwords of {count}",
            stages(
                _primary_step(primary, f"Set the passwords that differ on {primary.name}", change),
                _pgpool_steps(state, f"Update {count} in Pgpool-II on {{}}", tell),
            ),
            notes=unreachable_pgpool_notes(state),
        )

    return plan


def user_delete(settings: Settings, name: str) -> Operation:
    """Return the planner that drops a role which owns nothing.

    Raises Usage for a bad name.
    """
    check(settings, name, None)

    def plan(state: ClusterState) -> Plan:
        primary = _require_primary(state)
        free = verb(verbs.SqlUserCheck(name, "free"), SQL_S)
        forget, drop = verb(verbs.DoorUserDrop(name)), verb(verbs.SqlUserDelete(name))
        return Plan(
            f"Delete the role {name}",
            stages(
                _primary_step(primary, f"Check that {name} owns nothing", free),
                _pgpool_steps(state, f"Remove role {name} from Pgpool-II on {{}}", forget),
                _primary_step(primary, f"Drop the role on {primary.name}", drop),
            ),
            notes=unreachable_pgpool_notes(state),
        )

    return plan


def _runs_version_0_1(node: NodeState) -> bool:
    """Tell whether the node runs an image of version 0.1, which reports no WAL limits."""
    return node.report is not None and node.report.wal_keep_max_bytes is None


def cluster_passwords(
    settings: Settings, variables: Sequence[str] = own_passwords.VARIABLES
) -> Operation:
    """Return the planner that applies these of the superuser, replication and PCP passwords.

    The files are written first: a follower that connects before the primary has the new password
    tries again. A run that is interrupted in between leaves a marker, and the same command finishes
    it. Until then, any node that becomes the primary gives the role the password from its own file,
    and a node whose password it rejects copies its files.
    """
    wanted, own = own_passwords.passwords_of(settings), own_passwords.roles_of(settings)
    roles = [(role, wanted[variable]) for variable, role in own.items() if variable in variables]
    # Nodes that return copy the password files when Pgpool-II's roles have a new version.
    stored = roles or [(settings.replication_user, settings.replication_password)]
    is_for_clients = own_passwords.SUPERUSER in variables

    def plan(state: ClusterState) -> Plan:
        if all(node.container is ContainerStatus.MISSING for node in state.nodes):
            return Plan("There is no cluster yet. `init` will create it with these passwords")
        away = [node.name for node in state.nodes if not node.answers]
        if away and any(_runs_version_0_1(node) for node in state.answering):
            raise Refused(
                f"{' and '.join(away)} {'are' if len(away) > 1 else 'is'} unreachable and would "
                "miss the new passwords. (With a newer image, nodes fetch them when they return.)",
                next=inv("status"),
                unchanged=True,
            )
        primary, topology = _require_primary(state), state.topology
        return Plan(
            f"Change {join_names(variables)}",
            stages(
                tuple(
                    _write_password_files_step(settings, topology.node(n.name))
                    for n in state.answering
                ),
                *(
                    _primary_step(
                        primary,
                        f"Change the password of {name} on {primary.name}",
                        verb(verbs.SqlUserPassword(name, password)),
                    )
                    for name, password in roles
                ),
                *(set_pgpool_password_steps(state, name, password) for name, password in stored),
                tuple(
                    _finish_password_change_step(settings, topology.node(n.name))
                    for n in state.answering
                ),
            ),
            notes=(
                *[f"Clients that log in as {settings.postgres_user} need the new password."]
                * is_for_clients,
                *(
                    f"{name} is not responding. It will get the new passwords when it is back."
                    for name in away
                ),
            ),
        )

    return plan


def _write_lines_command(node: Node, files: tuple[File, ...]) -> Command:
    lines = Secret("".join(file.content.reveal() for file in files))
    command = Command((*program("write_lines.sh"), *(f.path for f in files)), lines, "postgres")
    return docker.exec_in(node.container, command)


def _write_password_files_step(settings: Settings, node: Node) -> Step:
    """Return the step that writes the passwords which a node uses for replication and PCP."""
    files = (File(str(paths.PASSWORDS_BEGUN), Secret("yes\n")), *password_files(settings))
    return step_on_running_node(
        f"Update password files on {node.name}",
        node.name,
        Run((_write_lines_command(node, files),)),
    )


def _finish_password_change_step(settings: Settings, node: Node) -> Step:
    """Return the step that writes the password files again and removes the marker.

    An agent that had missed a role change copies the files from another node, which may still have
    had the old ones.
    """
    durably = ("sh", "-c", '"$@" && sync "$0"', str(paths.CONFIG))
    command = Command((*durably, "rm", "-f", str(paths.PASSWORDS_BEGUN)), user="postgres")
    return step_on_running_node(
        f"Finish the password change on {node.name}",
        node.name,
        Run(
            (
                _write_lines_command(node, password_files(settings)),
                docker.exec_in(node.container, command),
            )
        ),
    )


def check(settings: Settings, name: str, password: Secret | None) -> None:
    """Raise Usage for an invalid name or password, and Refused for one of pgha's own roles."""
    problem = pgpool.name_problem(name)
    if name.startswith("-"):
        problem = "A role name cannot begin with `-`, because it would be parsed as a flag."
    if not problem and password is not None:
        problem = pgpool.password_problem(password)
    # PostgreSQL 17, "CREATE ROLE". Check this before any Pgpool-II is changed.
    if name.startswith("pg_") or name in ("public", "none"):
        problem = f"PostgreSQL reserves the name {name}."
    if problem:
        raise Usage(problem)
    own = {settings.postgres_user: "POSTGRES_USER", settings.replication_user: "REPLICATION_USER"}
    if name in own:
        raise Refused(
            f"The role {name} is managed through the settings ({own[name]}) and cannot be changed "
            "with this command."
        )


def _require_primary(state: ClusterState) -> NodeState:
    return require_primary(state, "No role was changed.")


def set_pgpool_password_steps(state: ClusterState, name: str, password: Secret) -> Stage:
    """Return the steps that give a role's password to Pgpool-II on each responding node."""
    action = verb(verbs.DoorUserSet(name, password))
    return _pgpool_steps(state, "Update Pgpool-II on {} with role " + name, action)


def _primary_step(primary: NodeState, title: str, action: Verb) -> Step:
    # The verb itself verifies the change in the catalog, and fails if it is not there.
    return Step(title, primary.name, is_serving(primary.name), action, is_serving(primary.name))


def _pgpool_steps(state: ClusterState, title: str, action: Verb) -> Stage:
    return tuple(
        step_on_running_node(title.replace("{}", n.name, 1), n.name, action)
        for n in state.answering
    )


def unreachable_pgpool_notes(state: ClusterState) -> tuple[str, ...]:
    """Return a note for each node whose Pgpool-II could not be updated."""
    away = [n.name for n in state.nodes if not n.answers]
    return tuple(
        f"{name} is not responding. Its Pgpool-II configuration will be updated when the node is "
        "back."
        for name in away
    )
