"""What a pooler's container runs: PgBouncer, and beside it its name server and the stand-in."""

from __future__ import annotations

import os
import threading
from typing import NoReturn

from pgha.node.pooler import logins, names, pooler, stand_in

PGBOUNCER = "/usr/sbin/pgbouncer"


def main(port: int) -> NoReturn:
    """PgBouncer becomes the main process, and gets the container's signals."""
    desk = names.listen()
    logins.forget_barred()
    if os.fork():
        os.execv(PGBOUNCER, (PGBOUNCER, str(pooler.CONFIG)))
    threading.Thread(target=stand_in.run, args=(port,), daemon=True).start()
    names.serve(desk)
