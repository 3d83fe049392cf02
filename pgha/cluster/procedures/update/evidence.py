"""Reads what shows whether the clients' statements succeed, without any help from the user."""

from __future__ import annotations

import json
import time
from collections.abc import Collection
from functools import partial

from pgha.cluster.connections import ClusterAccess
from pgha.cluster.context import Context
from pgha.cluster.procedures.databases.catalog import psql_on_primary, query_value
from pgha.commands import docker
from pgha.limits import DOCKER_S
from pgha.operations.databases.psql import Psql
from pgha.operations.drill.clients import container_origin
from pgha.operations.drill.reliability import Tally
from pgha.waiting import run_all_or_raise

_TRANSACTIONS = (
    "SELECT json_object_agg(datname, ARRAY[xact_commit + xact_rollback, xact_rollback])::jsonb "
    "FROM pg_stat_database WHERE datname IS NOT NULL"
)


def read_transactions(context: Context, node: str = "") -> dict[str, Tally]:
    """Return each database's transactions, with those that were rolled back as failures.

    node: the node to ask; "" for the primary.
    """
    topology = context.access.topology
    psql = Psql(context.settings, topology.node(node)) if node else psql_on_primary(context)
    found = json.loads(query_value(context, psql, _TRANSACTIONS))
    return {name: Tally(*counts) for name, counts in found.items()}


class Exits:
    """Collects the exits of containers on some hosts, from the moment of its creation."""

    def __init__(self, access: ClusterAccess, hosts: Collection[str]) -> None:
        self._access, self._hosts, self._begun = access, hosts, time.monotonic()
        self._found = dict[tuple[str, str], tuple[str, int]]()

    def read(self) -> list[tuple[str, int]]:
        """Return the origin and the exit code of each exit so far. Raises Failed."""
        command = docker.exits(time.monotonic() - self._begun)
        jobs = {
            h: partial(self._access.host(h).run, command, timeout_s=DOCKER_S) for h in self._hosts
        }
        for host, done in run_all_or_raise(jobs, timeout_s=DOCKER_S).items():
            for at, name, code in map(str.split, done.stdout.splitlines()):
                self._found[host, at] = container_origin(name, host), int(code)
        return [*self._found.values()]
