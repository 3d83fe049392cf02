"""An operator's shell, in which `pgha` runs as installed, and what it completes is recorded."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.completion import PIPE_IN, PIPE_OUT, record_command
from tests.integration.real_cluster import LIMIT_S, environment

_PRELUDE = f"""
set -eu -o pipefail
recorded_pgha() {{
    local pipes=
    [ ! -p /dev/stdin ] || pipes+=' {PIPE_IN}'
    [ ! -p /dev/stdout ] || pipes+=' {PIPE_OUT}'
    command pgha "$@" || return
    echo "$*$pipes" >> "$COMPLETED"
}}
pgha() {{ recorded_pgha "$@"; }}
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
"""


def run_in_shell(
    folder: Path,
    script: str,
    variables: Mapping[str, str] | None = None,
    programs: Path = Path(sys.executable).parent,
) -> str:
    """Run a Bash script that must succeed, and return both of its outputs.

    programs: the directory that has `pgha`.
    """
    with NamedTemporaryFile("r") as completed, NamedTemporaryFile("w+") as output:
        path = f"{programs}{os.pathsep}{os.environ['PATH']}"
        environ = environment({"PATH": path, "COMPLETED": completed.name, **(variables or {})})
        done = subprocess.run(
            ("bash", "-c", _PRELUDE + script),
            cwd=folder,
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            timeout=2 * LIMIT_S,
        )
        print(said := Path(output.name).read_text())
        assert done.returncode == 0
        for line in filter(str.strip, completed):
            record_command(line.split(), 0, environ)
    return said
