"""What the tests of TLS share."""

from tests.client.engine import docker

SESSION_USES_TLS = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
FOLLOWERS_USE_TLS = (
    "SELECT count(*), bool_and(ssl) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)"
    " WHERE application_name LIKE 'node%'"
)


def trust(cluster, authority):
    """Save a CA certificate as /tmp/ca.crt in the cluster's client."""
    docker("exec", "-i", cluster.client.name, "sh", "-c", "cat > /tmp/ca.crt", stdin=authority)
