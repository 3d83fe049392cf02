"""What a pooler's container runs: PgBouncer, and beside it its name server and the stand-in."""

from __future__ import annotations

import os
import sys
import threading
from typing import NoReturn

from pgha.node.pooler import logins, names, pooler, program, stand_in


def main(port: int) -> NoReturn:
    """PgBouncer becomes the main process, and gets the container's signals."""
    desk = names.listen()
    logins.forget_barred()
    try:
        program.record()
    except OSError as error:  # A full disk must not keep clients out.
        print(f"pgha: could not record PgBouncer's version: {error}", file=sys.stderr)
    if os.fork():
        binary = program.PATCHED if program.PATCHED.exists() else program.PACKAGED
        if binary == program.PACKAGED:
            print("pgha: PgBouncer lacks pgha's patch: a failure ends sessions", file=sys.stderr)
        os.execv(binary, (binary, pooler.CONFIG))
    threading.Thread(target=stand_in.run, args=(port,), daemon=True).start()
    names.serve(desk)
