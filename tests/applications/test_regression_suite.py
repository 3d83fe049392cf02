"""`db:5432`, with the commit module, gives the results that PostgreSQL's regression suite expects.

    .venv/bin/python -m pytest tests/applications -k regression_suite -rP

With PGHA_TEST_READ_BALANCE=on the cluster has READ_BALANCE=on. The test then fails, and shows what
that setting costs.
"""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from pgha.images.inputs import base_name, image_name
from pgha.protocol import paths
from pgha.settings.load import Settings
from tests.client.client import docker
from tests.extent import soak
from tests.integration.generated import Server, fingerprint
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import RealCluster

pytestmark = soak
HERE = Path(__file__).parent
SUITE = "/suite"
READ_BALANCE = os.environ.get("PGHA_TEST_READ_BALANCE", "off")
BUILD_S = 900.0
# The time limit for one run, which takes minutes. A session that is out of sync may wait forever.
RUNS_S = 1200
# PostgreSQL 17 has more than 220 tests.
FEWEST_TESTS = 200
# PostgreSQL 18's `numa` needs a system call that Docker forbids.
MAY_DIFFER = {"numa"}
# By default the suite opens 20 sessions at once, all to the first address of `db`.
SESSIONS = 8


@dataclass(frozen=True)
class Run:
    """The result of one run of pg_regress.

    said: its output, without the lines of passed tests.
    agrees: for each test that ended, whether its output is as expected.
    diffs: the diff of each failed test.
    """

    said: str
    agrees: dict[str, bool]
    diffs: dict[str, str]

    @property
    def differing(self) -> list[str]:
        return [test for test, agrees in self.agrees.items() if not agrees]

    def report(self, tests: list[str]) -> str:
        """Return pg_regress's output, followed by the diffs of these tests."""
        return "\n".join((self.said, *(self.diffs.get(t, f"{t}: no result") for t in tests)))


def parse_results(output: str) -> dict[str, bool]:
    """Read pg_regress's output: `not ok 7  + int4  52 ms` gives {"int4": False}."""
    found = re.findall(r"^(ok|not ok) +\d+ +[-+] (\S+)", output, re.MULTILINE)
    return {test: verdict == "ok" for verdict, test in found}


def parse_diffs(text: str) -> dict[str, str]:
    """Split regression.diffs by test. Each part begins `diff -U3 … …/results/int4.out`."""
    parts = re.split(r"^(diff .*/results/(\S+)\.out)$", text, flags=re.MULTILINE)[1:]
    heads, tests, bodies = parts[0::3], parts[1::3], parts[2::3]
    return {test: head + body for head, test, body in zip(heads, tests, bodies, strict=True)}


def build(settings: Settings) -> str:
    """Build the node's image with the regression suite of its exact PostgreSQL; return its name."""
    node, major = image_name(settings), settings.postgres_version
    query = ("-W", "-f", "${Version} ${source:Version}", f"postgresql-{major}")
    version, source = docker("run", "--rm", "--entrypoint", "dpkg-query", node, *query).split()
    arguments = (
        *(f"BASE={base_name(settings)}", f"NODE_IMAGE={node}"),
        *(f"MAJOR={major}", f"VERSION={version}", f"SOURCE_VERSION={source}"),
    )
    image = f"pgha-test-regression:{major}"
    options = (word for argument in arguments for word in ("--build-arg", argument))
    docker("build", "-q", "-t", image, *options, str(HERE / "regression"), timeout_s=BUILD_S)
    return image


class Suite:
    """A client container with pg_regress, which shares the suite's files with the servers."""

    def __init__(self, cluster: RealCluster) -> None:
        self.cluster = cluster
        self.name = f"{cluster.name}-suite"
        self.primary = cluster.client.topology.node(cluster.status()["primary"])
        # Some tests write a file on the server and read it in the client, so both have the results
        # directory at the same path, in the primary's volume.
        self._results = paths.VOLUME / "regression"
        self._results_here = Path(str(self.primary.volumes.postgres_data), "regression")

    def start(self, image: str) -> None:
        """Start the container, and give the servers the suite's data and modules."""
        cluster, settings = self.cluster, self.cluster.settings
        docker("exec", "-u", "postgres", self.primary.container, "mkdir", str(self._results))
        options = (
            *("--name", self.name, "--user", "postgres"),
            *("--network", cluster.client.topology.frontend_network),
            *("--volume", f"{self._results_here}:{self._results}"),
        )
        docker("run", "-d", *options, image, "sleep", "infinity")
        login = f"*:*:*:{settings.postgres_user}:{settings.postgres_password.reveal()}\n"
        docker("exec", "-i", self.name, "sh", "-c", "umask 077; cat > ~/.pgpass", stdin=login)
        copy = cluster.directory / "suite"
        docker("cp", f"{self.name}:{SUITE}", str(copy))
        for node in cluster.client.topology.data_nodes:
            docker("cp", str(copy), f"{node.container}:{SUITE}")

    def remove(self) -> None:
        docker("rm", "-f", self.name, check=False)

    def scheduled_tests(self) -> set[str]:
        """Return the names of all tests."""
        schedule = docker("exec", self.name, "cat", f"{SUITE}/parallel_schedule")
        return set(" ".join(re.findall(r"^test:(.*)", schedule, re.MULTILINE)).split())

    def run(self, host: str, port: int) -> Run:
        """Run all tests at this address, in a new database."""
        output = self._results / host
        words = (
            *("timeout", "--verbose", str(RUNS_S), "pg_regress", "--bindir=/usr/local/bin"),
            *(f"--host={host}", f"--port={port}", f"--user={self.cluster.settings.postgres_user}"),
            *(f"--inputdir={SUITE}", f"--expecteddir={SUITE}", f"--dlpath={SUITE}"),
            *(f"--schedule={SUITE}/parallel_schedule", f"--max-connections={SESSIONS}"),
            f"--outputdir={output}",
        )
        begun = time.monotonic()
        # Keep stdout and stderr separate. In one stream, Docker could put part of a warning before
        # a result.
        running = docker.words("exec", self.name, *words)
        done = subprocess.run(running, capture_output=True, text=True, timeout=RUNS_S + 60)
        # The file does not exist if all tests pass. Some tests print encodings other than UTF-8.
        reading = docker.words("exec", self.name, "cat", str(output / "regression.diffs"))
        diffs = subprocess.run(reading, capture_output=True, timeout=60.0).stdout
        said = re.sub(r"^(ok |# parallel group).*\n", "", done.stdout, flags=re.MULTILINE)
        by_test = parse_diffs(diffs.decode(errors="replace"))
        run = Run(said + done.stderr, parse_results(done.stdout), by_test)
        took_s = time.monotonic() - begun
        print(f"{host}:{port}: {len(run.agrees)} tests in {took_s:.0f} s; differ: {run.differing}")
        return run


@pytest.fixture(scope="module")
def suite(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Suite]:
    # The test `subscription` prints its subscriptions' settings, which the node would correct.
    settings = {"READ_BALANCE": READ_BALANCE, "SYNCHRONOUS_SUBSCRIPTIONS": "off"}
    # Two nodes are the fewest with which the commit module waits for a quorum.
    settings |= {"WITNESS_NODE": "", "SYNCHRONOUS_MODE": "on"}
    cluster = RealCluster("regression", tmp_path_factory.mktemp("regression"), **settings)
    with ExitStack() as stack:
        stack.callback(cluster.tear_down)
        image = build(cluster.settings)
        # Some tests expect VACUUM to leave no dead rows, but the standby's feedback keeps them
        # briefly, so their plans would differ at random.
        cluster.set_postgres_settings(hot_standby_feedback="off")
        # pg_stat_statements would add a query identifier to each EXPLAIN VERBOSE.
        cluster.set_postgres_settings(compute_query_id="regress")
        cluster.set_postgres_settings(max_prepared_transactions="10")
        cluster.inv("init")
        made = Suite(cluster)
        stack.callback(made.remove)
        made.start(image)
        yield made


@pytest.fixture(scope="module")
def through_pgpool(suite: Suite) -> Run:
    return suite.run(suite.cluster.client.topology.alias, suite.cluster.settings.pgpool_port)


def test_every_regression_test_passes_through_pgpool_and_with_the_commit_module(
    suite: Suite, through_pgpool: Run
) -> None:
    scheduled = suite.scheduled_tests()
    assert len(scheduled) >= FEWEST_TESTS
    assert "pgha_commit" in query_cluster(suite.cluster, "SHOW shared_preload_libraries")
    # A test that never ended counts as failed too.
    if failed := sorted(t for t in scheduled - MAY_DIFFER if not through_pgpool.agrees.get(t)):
        pytest.fail(f"These differ: {', '.join(failed)}\n{through_pgpool.report(failed)}", False)


@pytest.mark.usefixtures("through_pgpool")
def test_regression_database_survives_a_dump_and_a_load(suite, tmp_path):
    cluster = suite.cluster
    server = Server(suite.primary.container)
    server.sql("CREATE DATABASE stock TEMPLATE template0")
    cluster.inv("db.create", "loaded")
    cluster.inv("db.dump", "regression", str(tmp_path / "dump"))
    server.run("pg_restore", "-d", "stock", stdin=(tmp_path / "dump").read_bytes(), check=False)
    said = cluster.inv("db.load", "loaded", str(tmp_path / "dump")).stderr
    # As the load reports, the role `loaded` replaces the superuser, and so is subject to policies.
    ours, stock = (fingerprint(server, name, privileges=False) for name in ("loaded", "stock"))
    assert len(stock) > 2000
    disabled = re.findall(r"Event triggers disabled.*: (\w+)\.", said)
    assert ours == stock | {f"ALTER EVENT TRIGGER {name} DISABLE;" for name in disabled}
