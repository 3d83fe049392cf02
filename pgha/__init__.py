"""PostgreSQL streaming replication with Pgpool-II on a few Docker hosts.

`from pgha import Cluster` for scripts, with the types that it takes and returns and the errors that
it raises; `from pgha.tasks import namespace` for Invoke and Fabric.
"""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from pgha import released

__version__ = "0.4.0"

if find_spec("termios") is None:
    raise SystemExit("pgha does not run on native Windows: install it in WSL (wsl --install).")

released.know()

if TYPE_CHECKING:
    from pgha.api import *  # noqa: F403
else:
    # Hidden from type checkers, which would take any name for right. Nothing is imported before it
    # is used: a task's `--help` should not pay for it.
    def __getattr__(name: str) -> Any:
        # `from pgha import limits` asks for a module this way first.
        if name[:1].isupper() or name == "__all__":
            from pgha import api

            names = [each for each in vars(api) if each[0].isupper()]
            if name in (*names, "__all__"):
                return getattr(api, name, names)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
