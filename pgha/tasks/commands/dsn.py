"""`dsn`: how applications connect."""

from __future__ import annotations

from invoke.context import Context

from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "dsn",
    group=Group.CONNECT,
    trailing="database",
    examples={
        "dsn shop --user shop -e prod": "Print a URI for libpq.",
        "dsn shop --user reports --read -e prod": "Print one for reads on a standby.",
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
        "read": "Connect directly to a standby, or to the primary if there is none.",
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
    read: bool = False,
) -> Work:
    """Print a connection string for applications.

    It has the timeouts that a failover needs, and no password. --json prints every format.
    """

    def work(session: Session) -> str:
        from pgha.cluster.procedures.dsn import one_form

        with session.cluster() as cluster:
            found = cluster.dsn_forms(
                user=user, database=database, direct=direct, pooler=pooler, inside=inside, read=read
            )
        chosen = one_form(found, for_)
        if json:
            session.printer.document(found)
            return chosen
        session.printer.text(for_, chosen)
        if user is None and database != "postgres":
            session.printer.say("This is for the superuser; --user names the application's role.")
        if inside or not cluster.settings.publish:
            network = cluster.topology.frontend_network
            session.printer.say(f"This works for containers on the network {network}.")
        return chosen

    return work
