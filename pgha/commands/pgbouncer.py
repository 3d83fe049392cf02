"""Commands for a pooler's container, on its host. They work with every image that has a pooler."""

from __future__ import annotations

from pathlib import Path

from pgha.commands import docker
from pgha.commands.base import Command

# How long clients may stay at a pooler that is to end; then, how long their transactions may last.
CLIENTS_S, TRANSACTIONS_S = 10, 60

# SHUTDOWN closes the console's socket too, so all is said in one session. Connection pools never
# leave by themselves. PgBouncer is process 1, and its end is that of this script.
_DRAIN = r"""
import os, signal, socket, struct, sys, time
sys.path.append("/usr/lib/pgha")
from pgha.node import talk
path, clients_s, transactions_s = sys.argv[1:]
def rows():
    kinds = []
    while (kind := next(answers)[0]) != b"Z":
        kinds.append(kind)
    return kinds.count(b"D")
def ask(text):
    session.sendall(b"Q" + struct.pack("!I", 5 + len(text)) + text + b"\0")
    return rows()
try:
    session = socket.socket(socket.AF_UNIX)
    session.settimeout(10)
    session.connect(path)
    session.sendall(talk.greeting("pgbouncer", "pgbouncer"))
    answers = talk.messages(session)
    rows()
    ask(b"SHUTDOWN WAIT_FOR_CLIENTS")
    end = time.monotonic() + float(clients_s)
    while ask(b"SHOW CLIENTS") > 1 and time.monotonic() < end:
        time.sleep(0.2)
    ask(b"SHUTDOWN WAIT_FOR_SERVERS")
    time.sleep(float(transactions_s))
finally:
    os.kill(1, signal.SIGQUIT)
"""

# In the node's container, which shares the directory of the console's socket.
RELOAD = r"""
import os, sys
directory, port = sys.argv[1:]
os.environ.pop("PGOPTIONS", None)  # They are for PostgreSQL; PgBouncer refuses them.
os.execvp("psql", ["psql", "-Xqw", "-h", directory, "-p", port, "-U", "pgbouncer", "-d",
                   "pgbouncer", "-c", "RELOAD"])
"""


def drain(container: str, console: Path) -> tuple[Command, ...]:
    """PgBouncer takes no more clients, lets its own finish, and ends. console: its socket."""
    limits = str(CLIENTS_S), str(TRANSACTIONS_S)
    script = Command(("python3", "-IS", "-c", _DRAIN, str(console), *limits), user="postgres")
    return (
        docker.never_restart(container),
        docker.exec_detached(container, script),
        docker.wait(container),
    )
