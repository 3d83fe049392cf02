"""`certificates`: by what clients know the cluster."""

from __future__ import annotations

from invoke.context import Context

from pgha.tasks.session import Session, Work
from pgha.tasks.task import Group, cluster_task


@cluster_task(
    "certificates",
    group=Group.CONNECT,
    examples={
        "certificates -e prod": "Show when each certificate expires.",
        "certificates --authority -e prod": "Print the certificate for a client's sslrootcert.",
    },
    help={
        "authority": "Print the certificate authority's certificate, with which clients verify the"
        " nodes."
    },
)
def certificates(
    c: Context, env: str | None = None, authority: bool = False, json: bool = False
) -> Work:
    """List the nodes' TLS certificates and when they expire.

    The nodes renew them by themselves. The certificate authority's certificate is also kept beside
    the env file, for clients that use sslmode=verify-full.
    """

    def work(session: Session) -> object:
        with session.cluster() as cluster:
            found = cluster.certificates()
            if authority:
                session.printer.text("authority", found.authority.rstrip("\n"))
            else:
                session.printer.certificates(found)
        return found

    return work
