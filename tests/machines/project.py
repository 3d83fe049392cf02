"""Types pgha's commands as an operator does, in a project folder, for guests reached by SSH."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pgha.settings.load import VARIABLES
from pgha.time_scale import VARIABLE
from tests.machines.disks import IMAGE_NAME, IMAGE_TAG
from tests.machines.guest import PRIVATE_SUBNET, Guest

# An emulated CPU is 10 to 20 times slower than the real one.
SCALE = os.environ.get(VARIABLE, "20")
COMMAND_S = 3600.0


@dataclass(frozen=True)
class Project:
    """An operator's project, with the cluster `prod`.

    folder: an empty one outside the checkout, which pgha would take for the project.
    transcript: the file that gets every command with its output.
    """

    folder: Path
    transcript: Path

    def new(self, *guests: Guest, **settings: str) -> None:
        """Run `pgha new`, and edit the env file for these guests."""
        (config := self.folder / "ssh_config").write_text(
            "".join(guest.ssh_config.read_text() for guest in guests)
        )
        self.pgha("new", "prod", *(guest.name for guest in guests))
        settings = {
            "SSH_CONFIG": str(config),
            "MACHINE_STORAGE_PATH": str(self.folder / "no-machines"),
            "SWARM_INTERFACE": PRIVATE_SUBNET,
            "DOCKER_HUB_IMAGE": "true",
            "DOCKER_HUB_IMAGE_NAME": IMAGE_NAME,
            "DOCKER_HUB_IMAGE_VERSION": IMAGE_TAG,
            "UPDATE_CHECK": "off",
            # The scale leaves the limits that have a variable of their own.
            "SSH_CONNECT_TIMEOUT": "120",
            "ELECTION_TIMEOUT": "20",
            **settings,
        }
        file = self.folder / "env/prod.env"
        kept = re.sub(rf"(?m)^({'|'.join(settings)})=.*\n", "", file.read_text())
        file.write_text(kept + "".join(f"{name}={value}\n" for name, value in settings.items()))

    def pgha(
        self, *words: str, stdin: str = "", check: int | None = 0
    ) -> subprocess.CompletedProcess:
        """Run a command, and return its result.

        check: the expected exit code; None accepts any.
        """
        others = {k: v for k, v in os.environ.items() if k not in {v.name for v in VARIABLES}}
        began = time.monotonic()
        done = subprocess.run(
            (Path(sys.executable).with_name("pgha"), *words),
            cwd=self.folder,
            env={**others, "PGHA_ENV": "prod", VARIABLE: SCALE},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
        ending = f"[exit code {done.returncode} after {time.monotonic() - began:.0f} s]"
        said = f"$ pgha {shlex.join(words)}\n{done.stderr}{done.stdout}{ending}\n"
        print(said)
        with self.transcript.open("a") as transcript:
            transcript.write(said)
        assert check in (None, done.returncode), said
        return done

    def document(self, *words: str, check: int | None = 0) -> Any:
        return json.loads(self.pgha(*words, "--json", check=check).stdout)

    def sql(self, database: str, text: str) -> str:
        """Run SQL as the database's owner, and return the last line of its output."""
        script = f"\\pset format unaligned\n\\pset tuples_only on\n{text}"
        return self.pgha("psql", database, "--user", database, stdin=script).stdout.splitlines()[-1]
