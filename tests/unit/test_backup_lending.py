"""Which pgBackRest another node may start on this one."""

from __future__ import annotations

import pytest

from pgha.node.backup import lending

# As pgBackRest 2.55 writes it.
ASKED = (
    "--config=/etc/pgpool2/pgha/pgbackrest.conf --exec-id=231-b9732718 --lock=db-backup-1.lock"
    " --log-level-console=off --log-level-file=off --log-level-stderr=error"
    " --pg1-path=/var/lib/pgha/volume/pgdata --pg1-port=5433"
    " --pg1-socket-path=/var/run/postgresql --pg1-user=postgres --process=0 --remote-type=pg"
    " --stanza=db backup:remote"
)


def test_another_node_may_ask_for_the_remote_end_of_a_backup():
    words = tuple(ASKED.split())
    assert lending.lent(words) == ("/usr/bin/pgbackrest", *words)


@pytest.mark.parametrize(
    "other",
    [
        "",
        "from=0/0 timeline=1",
        "--stanza=db restore",
        "x backup:remote",
        ASKED.replace("remote-type=pg", "remote-type=repo"),
        ASKED.replace("--remote-type=pg ", ""),
        ASKED.replace("/var/lib/pgha/volume/pgdata", "/root"),
        ASKED.replace("db-backup-1.lock", "../x"),
        f"--repo1-path=/tmp/x {ASKED}",
        f"--log-path=/tmp/x {ASKED}",
        f"--cmd=/tmp/x {ASKED}",
    ],
)
def test_another_node_may_ask_pgbackrest_for_nothing_else(other):
    assert lending.lent(tuple(other.split())) is None
