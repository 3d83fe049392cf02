"""How a plan's side effects are announced: at a terminal, and in a script."""

from pgha.waiting import wait_until
from tests.client.engine import docker
from tests.extent import first_line
from tests.integration.queries import primary, psql
from tests.integration.real_cluster import INVOKE, ROOT, environment
from tests.integration.terminal import at_a_terminal, read_until


@first_line
def test_loss_of_unlogged_rows_prompts_at_a_terminal_and_warns_in_a_script(cluster):
    create = "CREATE UNLOGGED TABLE baskets AS SELECT 1; CREATE UNLOGGED TABLE empty ()"
    psql(primary(cluster), create, "postgres")
    warning = "Unlogged tables will be emptied: public.baskets in postgres."
    try:
        for words in (("failover",), ("restart",), ("drain", "node-0")):
            assert warning in cluster.inv(*words, "--dry-run").stdout
        words = (*INVOKE, "failover", "-e", str(cluster.env))
        with at_a_terminal(words, ROOT, environment()) as (terminal, process):
            assert b"public.baskets" in read_until(terminal, b"[y/N]")
            with open(terminal, "wb", closefd=False) as keyboard:
                keyboard.write(b"n\n")
            read_until(terminal, b"")
            assert process.wait() == 3
        assert psql(primary(cluster), "TABLE baskets", "postgres") == "1"
        assert warning in cluster.inv("failover").stderr
        assert cluster.inv("failback", "--json").json["effects"] == []
    finally:
        psql(primary(cluster), "DROP TABLE baskets, empty", "postgres")


def test_locks_neither_hide_a_table_nor_block_a_switchover(cluster):
    node = primary(cluster)
    psql(node, "CREATE DATABASE shop; CREATE DATABASE locked", "postgres")
    psql(node, "CREATE UNLOGGED TABLE baskets AS SELECT 1")
    for database, table in (("shop", "baskets"), ("locked", "pg_class")):
        session = f"BEGIN; LOCK {table}; SELECT pg_sleep(900)"
        docker("exec", "-d", "-u", "postgres", node, "psql", "-p", "5433", database, "-c", session)
    asleep = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    wait_until(lambda: psql(node, asleep) == "2", timeout_s=120, what="both hold their locks")
    effects = cluster.inv("failover", "--json").json["effects"]
    assert {each["code"]: each["objects"] for each in effects} == {
        "unlogged-tables": ["public.baskets in shop"],
        "uninspected": ["locked"],
    }
