"""`dsn`: how applications connect."""

from __future__ import annotations

from invoke.context import Context

from pgha.errors import Usage
from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "dsn",
    group=Group.CONNECT,
    examples={
        "dsn --user shop --database shop -e prod": "Print a URI for libpq.",
        "dsn --for django --pooler -e prod": "Print Django's settings for PgBouncer.",
    },
    help={
        "for FORMAT": "uri (for libpq; the default), service (for pg_service.conf), jdbc, "
        "sqlalchemy, django, rails or env.",
        "user ROLE": "The role. Default: POSTGRES_USER.",
        "database NAME": "The database. Default: postgres.",
        "direct": "Connect to the primary itself, not through Pgpool-II.",
        "pooler": "Connect through PgBouncer, at POOLER_PORT.",
        "inside": "Print it for a container on the cluster's network, even if PUBLISH is set.",
    },
)
def dsn(
    c: Context,
    for_: str = "uri",
    user: str | None = None,
    database: str = "postgres",
    direct: bool = False,
    pooler: bool = False,
    inside: bool = False,
    env: str | None = None,
    json: bool = False,
) -> Work:
    """Print a connection string for applications.

    It has the timeouts that a failover needs, and no password. --json prints every format.
    """

    def work(session: Session) -> int:
        from pgha.settings.dsn import Door, forms

        with session.cluster() as cluster:
            role = user or cluster.settings.postgres_user
            outside = bool(cluster.settings.publish) and not inside
            authority = str(cluster.authority_file()) if outside else ""
            if pooler and (direct or not cluster.settings.pooler_port):
                why = "--direct is another way" if direct else "POOLER_PORT=0: there is no pooler"
                raise Usage(f"--pooler: {why}.")
            topology = cluster.published() if outside else cluster.topology
            door = Door(topology, cluster.settings, role, database, direct, authority, pooler)
            found = forms(door)
            if for_ not in found:
                raise Usage(f"--for takes one of {', '.join(found)}; {for_!r} is none of them.")
            if session.printer.caller.as_json:
                session.printer.document(found)
                return 0
            session.printer.text(for_, found[for_])
            if not outside:
                network = cluster.topology.frontend_network
                session.printer.say(f"This works for containers on the network {network}.")
        return 0

    return work
