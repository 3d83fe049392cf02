"""Has the nodes try old secrets."""

from __future__ import annotations

import time
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.verbs import parse_verb_result
from pgha.commands import docker
from pgha.operations.rotate.result import OldSecret, are_all_rejected, summarize
from pgha.protocol.calls import Call
from pgha.protocol.rotation import AttemptResult
from pgha.time_scale import scaled
from pgha.waiting import Deadline, run_all_or_raise

# Standbys and poolers learn of a change shortly after the primary.
SPREADS_S, ROUND_S, PAUSE_S = scaled(30.0), scaled(300.0), 1.0


def try_on_all_nodes(access: ClusterAccess, call: Call[list[AttemptResult]]) -> list[OldSecret]:
    """Run a verb's attempts on every node. Raises Failed unless all old values are rejected."""

    def on(name: str) -> list[AttemptResult]:
        command = docker.exec_in(access.topology.node(name).container, call.command("root"))
        limit = Deadline(SPREADS_S)
        while True:
            done = access.reach.host(name).run(command, timeout_s=ROUND_S, check=False)
            if are_all_rejected(found := parse_verb_result(call, name, done)) or limit.passed:
                return found
            time.sleep(PAUSE_S)

    jobs = {name: partial(on, name) for name in access.topology.names}
    answers = run_all_or_raise(jobs, timeout_s=SPREADS_S + ROUND_S)
    return list(summarize([each for found in answers.values() for each in found]))
