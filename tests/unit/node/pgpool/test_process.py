"""The order in which Pgpool-II's processes are killed."""

from pgha.node.pgpool import process as pgpool

MAIN, IDLE, BUSY = 9, 8, 7


def test_the_main_process_is_gone_before_it_can_replace_a_child(monkeypatch, tmp_path):
    alive, rounds = {MAIN, IDLE, BUSY}, []

    def kill(pids, timeout_s):
        rounds.append(alive & pids)
        alive.difference_update(pids)

    (tmp_path / "pid").write_text(str(MAIN))
    titles = (IDLE, "pgpool: wait for connection request"), (BUSY, "pgpool: app app idle")
    monkeypatch.setattr(pgpool.commands, "PID_FILE", tmp_path / "pid")
    monkeypatch.setattr(pgpool.process, "kill", kill)
    monkeypatch.setattr(pgpool, "_processes", lambda: frozenset(alive))
    monkeypatch.setattr(pgpool, "_titles", lambda: titles if MAIN in alive else ())
    monkeypatch.setattr(pgpool, "_forget_memory", lambda creator: None)
    pgpool.stop((), lambda: None)
    assert rounds[:3] == [{MAIN}, {IDLE}, {BUSY}]
