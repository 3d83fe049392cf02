"""The Arm64 image, emulated. It needs qemu-user 10 in binfmt_misc, and its build takes hours.

No node can run in it: /proc shows QEMU's command line instead of PostgreSQL's process titles.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.client.engine import docker
from tests.extent import soak
from tests.integration.image import PREFIX
from tests.integration.images import arm64
from tests.integration.queries import query_cluster
from tests.integration.real_cluster import ONE_NODE, ROOT, RealCluster

pytestmark = [
    soak,
    pytest.mark.skipif(not arm64.IS_EMULATED, reason="needs qemu-aarch64 in binfmt_misc"),
]
WORDS = """CREATE EXTENSION pg_trgm;
CREATE TABLE words AS SELECT translate(md5(n::text), 'abcdef', 'äöüжяé') AS w
 FROM generate_series(1, 3000) n;
CREATE INDEX ON words USING gist (w gist_trgm_ops);"""
SEARCH = """SET enable_seqscan = off;
SELECT count(*) FROM words, unnest('{äöü,жяé,1ä2,я00,éé7,123}'::text[]) p
 WHERE w LIKE '%'||p||'%'"""


@pytest.fixture(scope="module", autouse=True)
def image():
    arm64.build()
    assert docker("run", "--rm", "--entrypoint=uname", arm64.IMAGE, "-m") == "aarch64\n"


def test_the_tests_of_the_c_code_pass():
    tests = (
        "failover/test_commit_module.py",
        "pgbouncer/test_pgbouncer_reload.py",
        "images/test_compiled.py::test_each_pcp_program_acts_on_its_own_name",
        "images/test_compiled.py"
        "::test_pgbouncer_releases_no_server_connection_in_the_middle_of_a_clients_packet",
    )
    emulated = {"PGHA_TEST_IMAGE": arm64.NAME, "PGHA_TEST_PREFIX": f"{PREFIX}-arm"}
    words = (sys.executable, "-m", "pytest", *(f"tests/integration/{each}" for each in tests))
    subprocess.run(words, cwd=ROOT, env=os.environ | emulated, check=True)


def search_on_arm64(directory):
    script = "rm -f postmaster.pid; postgres --single -j -D . -c config_file=/dev/null postgres"
    container = ("run", "--rm", "-i", "-upostgres", f"-v={directory}:/data", "-w=/data")
    said = docker(*container, "--entrypoint=sh", arm64.IMAGE, "-c", script, stdin=SEARCH)
    return int(re.search(r'count = "(\d+)"', said)[1])


def test_a_trigram_index_finds_its_rows_after_a_restore_onto_arm64(tmp_path):
    cluster = RealCluster("cross", tmp_path, BACKUP_REPO=str(tmp_path / "repository"), **ONE_NODE)
    try:
        cluster.inv("init")
        expected = int(query_cluster(cluster, WORDS + SEARCH))
        cluster.inv("backup")
        # The data is restored by a helper container of the env file's image.
        cluster.change(**arm64.SETTINGS)
        done = cluster.inv("restore", "--to", "latest", "--in-place", "--yes")
        assert "words_w_idx is from x86_64, and was rebuilt" in done.stdout + done.stderr
        cluster.inv("stop")
        volume = Path(cluster.client.topology.nodes[0].volumes.postgres_data)
        (original,) = volume.glob("aside/*/pgdata")
        (original / "standby.signal").unlink(missing_ok=True)
        assert search_on_arm64(original) < search_on_arm64(volume / "pgdata") == expected
    finally:
        cluster.tear_down()
