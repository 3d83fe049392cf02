"""PostgreSQL streaming replication with Pgpool-II on a few Docker hosts.

Scripts use `from pgha import Cluster`. The package also exports the types that `Cluster` takes and
returns, and the errors that it raises. Invoke and Fabric use `from pgha.tasks import namespace`.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

# pip checks this too, but not when `git pull` updates a checkout that it installed earlier.
if sys.version_info < (3, 15):
    raise SystemExit(
        f"pgha needs Python 3.15 or later, but {sys.executable} is {sys.version.split()[0]}.\n"
        "Install it again, in its checkout: "
        "python3.15 -m venv --clear .venv && .venv/bin/pip install -e ."
    )

from pgha import excepthook, released

__version__ = "0.7.0"

if find_spec("termios") is None:
    raise SystemExit("pgha does not run on native Windows: install it in WSL (wsl --install).")

released.install_import_hook()
if "invoke" in sys.modules:
    excepthook.install()

if TYPE_CHECKING:
    from pgha.api import *  # noqa: F403
else:
    # Type checkers must not see this `__getattr__`, or they would accept any attribute name. It
    # imports the API only on first use, so that a task's `--help` stays fast.
    def __getattr__(name: str) -> Any:
        # Skip lowercase names: `from pgha import limits` calls this before it imports the
        # submodule.
        if name[:1].isupper() or name == "__all__":
            from pgha import api

            names = [each for each in vars(api) if each[0].isupper()]
            if name in (*names, "__all__"):
                return getattr(api, name, names)
        # `pgha.errors.Refused` works after a mere `import pgha`.
        if f"{__name__}.{name}" in released.RENAMED:
            return import_module(f"{__name__}.{name}")
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
