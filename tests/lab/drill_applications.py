"""Real applications for drills, each in its own container on the application server.

Their programs are in `drilled/`.
"""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.layout import SHARED
from pgha.waiting import wait_until
from tests.applications import writers
from tests.client.engine import copy_image
from tests.lab.cluster import engine_of
from tests.lab.production import WEB, Production

DATABASE = "store"
JOB_QUEUE = "procrastinate==3.12.0"
SITE, WORKER, API, JOBS = "django-site", "django-worker", "node-api", "job-queue"
# The applications that record their work, and that have a broken variant.
WRITERS = (WORKER, API, JOBS)
START_S = 120.0
_PROGRAMS = f"{SHARED}/drilled"
_PROCRASTINATE = (
    f"env PYTHONPATH={_PROGRAMS}:{_PROGRAMS}/packages python3 -m procrastinate -a job_queue.app"
)
_COMMANDS = {
    SITE: f"python3 {_PROGRAMS}/visitor.py http://127.0.0.1:8000/alice &"
    " exec python3 /shop/manage.py runserver --noreload --nothreading 0.0.0.0:8000",
    WORKER: "exec env PYTHONPATH=/shop DJANGO_SETTINGS_MODULE=shop.settings"
    f" python3 {_PROGRAMS}/django_worker.py",
    API: f"exec node {_PROGRAMS}/node_api.js",
    JOBS: f'exec {_PROCRASTINATE} worker --queues "$NAME"',
}
_PORTS = {SITE: 8000, API: 3000}
_GET = "import sys, urllib.request as r; [r.urlopen(url, timeout=5) for url in sys.argv[1:]]"


def client(name: str) -> str:
    """Return what a drill calls the client in a container."""
    return f"{name} on {WEB} (role {DATABASE} in {DATABASE})"


class Applications:
    """A Django site with a worker, an API on node-postgres, and a job queue.

    check: a command that makes both web servers write.
    """

    def __init__(self, cluster: Production) -> None:
        self.cluster, self.engine = cluster, engine_of(cluster.lab, WEB)
        # The shell's process ID makes each run sign up a new user.
        urls = (f"http://{cluster.addresses[WEB]}:{port}/user$$" for port in _PORTS.values())
        self.check = " ".join(("no_proxy='*'", shlex.join((sys.executable, "-Sc", _GET)), *urls))

    @contextmanager
    def running(self) -> Iterator[Applications]:
        """Run the applications on a new database, and remove their containers afterwards."""
        programs = self.cluster.lab.files.shared / "drilled"
        try:
            self._install(programs)
            self._create_database(programs)
            for name, command in _COMMANDS.items():
                ports = [f"--publish={_PORTS[name]}:{_PORTS[name]}"] if name in _PORTS else []
                self._run(name, command, "-d", "--restart=unless-stopped", *ports)
            self.wait_for_work(*WRITERS)
            wait_until(self._check_passes, timeout_s=START_S, what="the servers respond", pause_s=1)
            yield self
        finally:
            self.engine("rm", "-f", *_COMMANDS, check=False)
            self.engine("rmi", writers.IMAGE, check=False)
            shutil.rmtree(programs, ignore_errors=True)

    @contextmanager
    def broken_copies(self) -> Iterator[list[str]]:
        """Run a copy of each writer that does not reconnect, and yield the containers' names."""
        names = {f"broken-{each}": each for each in WRITERS}
        try:
            for name, original in names.items():
                self._run(name, _COMMANDS[original], "-d", "--env=BROKEN=1", "--restart=no")
            self.wait_for_work(*names)
            yield list(names)
        finally:
            self.engine("rm", "-f", *names, check=False)

    def wait_for_work(self, *names: str) -> set[str]:
        """Wait until these containers write again, and return all that have written meanwhile."""
        since = self._query("SELECT now()")
        query = f"SELECT DISTINCT application FROM work WHERE at > '{since}'"
        found = set[str]()

        def have_written() -> bool:
            found.update(self._query(query).split())
            return found.issuperset(names)

        try:
            wait_until(have_written, timeout_s=START_S, what=f"{names} write", pause_s=1)
        finally:
            print(*(self.log(each) for each in names if each not in found), sep="\n")
        return found

    def log(self, name: str) -> str:
        """Return a container's state and the end of its log."""
        state = self.engine("inspect", "-f", "{{.State.Status}}, {{.RestartCount}} restarts", name)
        words = self.engine.words("logs", "--timestamps", "--tail=20", name)
        done = subprocess.run(words, capture_output=True, text=True, timeout=START_S)
        return f"== {name}: {state}{done.stdout}{done.stderr}"

    def _install(self, programs: Path) -> None:
        writers.build(self.cluster.settings)
        copy_image(writers.IMAGE, self.engine)
        shutil.copytree(Path(__file__).with_name("drilled"), programs)
        # These packages are pure Python, so this machine's pip can install them for the image.
        pip = (sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", JOB_QUEUE)
        subprocess.run((*pip, "--target", programs / "packages"), check=True, timeout=START_S)

    def _create_database(self, programs: Path) -> None:
        # Another test file may have run the applications on this cluster before.
        if DATABASE in self.cluster.inv("db.list").stdout.split():
            self.cluster.inv("db.delete", DATABASE, "--yes")
        create = ("db.create", DATABASE, "--inside", "--write")
        self.cluster.inv(*create, str(programs / "python.env"), "--new-password")
        # With TLS=required, node-postgres needs its own URL, and the CA certificate.
        node_env = shutil.copy(programs / "python.env", programs / "node.env")
        self.cluster.inv(*create, str(node_env), "--for", "node")
        (programs / "ca.crt").write_text(self.cluster.inv("certificates", "--authority").stdout)
        table = "CREATE TABLE work (application text, at timestamptz DEFAULT now())"
        migrate = (
            f'psql "$DATABASE_URL" -c "{table}" && python3 /shop/manage.py migrate'
            f" && {_PROCRASTINATE} schema --apply"
        )
        self._run("migrate", migrate, "--rm")

    def _run(self, name: str, command: str, *options: str) -> None:
        language = "node" if name.endswith(API) else "python"
        self.engine(
            *("run", "--init", f"--name={name}", f"--net={self.cluster.name}-apps", *options),
            *(f"--env=NAME={name}", f"--env-file={_PROGRAMS}/{language}.env"),
            f"--volume={_PROGRAMS}/ca.crt:/etc/ssl/pgha-db.crt:ro",
            *(f"--volume={_PROGRAMS}:{_PROGRAMS}:ro", writers.IMAGE, "sh", "-c", command),
        )

    def _query(self, sql: str) -> str:
        return self.cluster.client.psql(f"\\connect {DATABASE}\n{sql}", door=False)

    def _check_passes(self) -> bool:
        return not subprocess.run(self.check, shell=True, capture_output=True).returncode
