"""`MODE=single` uses this machine's Docker directly. The other container tests go over SSH."""

import os

from pgha.hosts.locking import lock_file_path
from tests.extent import first_line, local_mode
from tests.integration.cli.tour import Project
from tests.integration.real_cluster import ONE_NODE, RealCluster


@first_line
@local_mode
def test_a_local_cluster_needs_no_ssh_server_on_its_host(tmp_path, accounts_server):
    log = accounts_server.folder / "sshd.log"
    logins = log.read_text().count("Accepted")
    cluster = RealCluster("local-mode", tmp_path, BACKUP_REPO=str(tmp_path / "repository"))
    try:
        project = Project(cluster, [])
        project.sh("""pgha init; pgha db.create shop; pgha backup
            pgha psql shop --user shop -c 'CREATE TABLE kept AS SELECT 7'; pgha failover
            pgha db.create spare; pgha db.dump shop --at latest | pgha db.load spare""")
        assert project.value("TABLE kept", "spare") == "7"
    finally:
        cluster.tear_down()
    assert log.read_text().count("Accepted") == logins


@first_line
def test_the_other_tests_log_in_as_a_user_whose_advice_needs_sudo(shapes):
    with shapes.fresh(ONE_NODE) as cluster:
        cluster.inv("user.create", "ann", "a password")
        assert os.stat(lock_file_path(cluster.name)).st_uid != os.getuid()
        cluster.engine("node-0")("pause", cluster.container("node-0"))
        (typed,) = cluster.follow_advice()
        assert (typed.startswith("ssh -t "), "'sudo docker unpause " in typed) == (True, True)
