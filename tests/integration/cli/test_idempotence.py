"""Commands are idempotent: a second run changes nothing, and says so.

tests/unit/operations/test_simulation.py runs each command twice after any history.
"""

from __future__ import annotations

from pgha.settings.topology import topology
from tests.extent import first_line
from tests.integration.real_cluster import RealCluster


def assert_no_op(cluster: RealCluster, *words: str, says: str) -> None:
    """Check that a command succeeds, prints `says` and changes nothing."""
    before = cluster.fingerprint()
    done = cluster.inv(*words)
    heading, _, rest = done.stderr.partition("\n")
    assert heading.startswith(f"Cluster {cluster.name} (")
    said = done.stdout + rest
    assert says in said
    assert said.splitlines()[0].endswith(".")
    assert "Done in" not in said
    assert cluster.fingerprint() == before


@first_line
def test_second_init_is_refused_and_changes_nothing(cluster: RealCluster) -> None:
    before = cluster.fingerprint()
    done = cluster.inv("init", check=3)
    assert "Nothing was changed." in done.stderr
    # In the lab, the host has the name of its node, which is not repeated.
    host = topology(cluster.settings).node("node-0").host
    subject = {"localhost": "node-0 on localhost", "node-0": "node-0"}[host]
    assert f"{subject} already has data" in done.stderr
    assert cluster.fingerprint() == before


@first_line
def test_second_build_changes_nothing(cluster: RealCluster) -> None:
    cluster.inv("build")
    assert_no_op(cluster, "build", says="is up to date.")


def test_start_of_a_running_cluster_changes_nothing(cluster: RealCluster) -> None:
    for extra in ((), ("--dry-run",)):
        assert_no_op(
            cluster, "start", *extra, says="The cluster is running; node-0 is the primary."
        )
    document = cluster.inv("start", "--json").json
    assert (document["ok"], document["steps"]) == (True, [])


def test_second_failback_changes_nothing(cluster: RealCluster) -> None:
    assert_no_op(cluster, "failback", says="node-0 is already the primary.")


def test_failover_to_the_current_primary_changes_nothing(cluster: RealCluster) -> None:
    assert_no_op(cluster, "failover", "--to", "node-0", says="node-0 is already the primary.")


def test_second_recovery_changes_nothing(cluster: RealCluster) -> None:
    says = "Every node is replicating from node-0. Nothing to recover."
    assert_no_op(cluster, "recovery", says=says)


def test_second_stop_changes_nothing(cluster: RealCluster) -> None:
    cluster.inv("stop")
    assert_no_op(cluster, "stop", says="The cluster is stopped.")
