"""Creates databases, and uses them as an application does: by their URLs."""

import subprocess

from pgha import Cluster
from pgha.commands.postgres import conninfo
from tests.integration import queries


def psql(db, url, *statements):
    """Run statements with psql in the client container, and return its output and errors."""
    words = ("exec", db.client.name, "psql", "-XAtq", url, *(f"-c{each}" for each in statements))
    done = subprocess.run(db.client.docker.words(*words), capture_output=True, text=True)
    return (done.stdout + done.stderr).strip()


def create_database(db, name, *flags):
    return db.inv("db.create", name, "--json", *flags).json["url"]


def url_of(db, name, user, password="secret", **way):
    with Cluster.load(str(db.env), environ={}) as cluster:
        return f"{cluster.dsn(user=user, database=name, tell=print, **way)}&password={password}"


def password_in(url):
    return url.split(":")[2].partition("@")[0]


def sql_as_superuser(db, database, text):
    # psql takes a name with `=` for a connection string.
    return queries.psql(db.container("node-0"), text, conninfo({"dbname": database}))


def database_names(db):
    return sql_as_superuser(db, "postgres", "SELECT datname FROM pg_database ORDER BY 1").split(
        "\n"
    )
