"""The result of `status`: the cluster's state, verdict and problems, also as JSON.

Pure.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from typing import Any

from pgha.commands.lsn import format_lsn
from pgha.messages.problem import Problem
from pgha.status import backups
from pgha.status.fault_tolerance import failures_tolerated, needs_operator
from pgha.status.state import ClusterState, NodeState
from pgha.status.verdict import Verdict, assess_cluster


@dataclass(frozen=True)
class ProxyStatus:
    """The proxy of one host.

    host: the name of a database host, or an entry of APP_HOSTS.
    running: whether the proxy responds; None if its host could not be checked.
    primary: the node to which it sends new connections; None if they wait or fail.
    """

    host: str
    running: bool | None
    primary: str | None = None


@dataclass(frozen=True)
class Status:
    """The status of a cluster at one point in time.

    state: the observed state of every node.
    verdict: the overall result: healthy, degraded, down or split-brain.
    problems: every problem that was found, the most severe first.
    proxies: the proxy of each host; empty without LOCAL_PROXY.
    """

    state: ClusterState
    verdict: Verdict
    problems: tuple[Problem, ...]
    proxies: tuple[ProxyStatus, ...] = ()

    def __str__(self) -> str:
        codes = ", ".join(dict.fromkeys(each.code for each in self.problems))
        about = f"primary: {self.primary or 'none'}" + f"; problems: {codes}" * bool(codes)
        return f"{self.state.topology.cluster}: {self.verdict.value} ({about})."

    @property
    def exit_code(self) -> int:
        """The exit code of `pgha status`: 0 if healthy, 4 if degraded, 5 if down or split-brain."""
        return self.verdict.exit_code

    @property
    def primary(self) -> str | None:
        """The primary's name, or None if no single node is the primary of the newest timeline."""
        return self.state.primary.name if self.state.primary else None

    @property
    def nodes(self) -> tuple[NodeState, ...]:
        """The observed state of every node, in the topology's order."""
        return self.state.nodes

    @property
    def needs_a_person(self) -> bool:
        """True if the cluster is unhealthy, or has a problem that an operator must resolve."""
        return self.verdict is not Verdict.HEALTHY or any(map(needs_operator, self.problems))

    def as_dict(self, shown: Callable[[str], str] = str) -> dict[str, Any]:
        """Return the JSON document of `status --json` (docs/reference/json.md).

        shown: converts each message and remedy; by default to a plain string.
        """
        return {
            "cluster": self.state.topology.cluster,
            "verdict": self.verdict.value,
            "problems": [
                {
                    "code": p.code,
                    "node": p.node,
                    "message": shown(p.message),
                    "remedy": shown(p.remedy),
                }
                for p in self.problems
            ],
            "primary": self.primary,
            "failures_tolerated": failures_tolerated(self.state),
            "needs_a_person": self.needs_a_person,
            "backups": backups.backups_as_dict(backups.repository_status(self.state)),
            "backups_2": backups.backups_as_dict(backups.second_repository_status(self.state)),
            "running_backups": backups.running_backups_as_dicts(self.state),
            "nodes": [_node_as_dict(self.state, node) for node in self.state.nodes],
            "proxies": [asdict(each) for each in self.proxies],
        }


def status_of(state: ClusterState) -> Status:
    """Return the status of an observed cluster, with its verdict and problems."""
    verdict, problems = assess_cluster(state)
    return Status(state, verdict, problems)


def with_proxy_faults(status: Status, faults: tuple[Problem, ...]) -> Status:
    """Add the faults of proxies. They degrade a healthy cluster, and otherwise come last."""
    if faults and status.verdict is Verdict.HEALTHY:
        return replace(status, verdict=Verdict.DEGRADED, problems=(*faults, *status.problems))
    return replace(status, problems=(*status.problems, *faults))


def _node_as_dict(state: ClusterState, node: NodeState) -> dict[str, Any]:
    report = node.report
    postgres = report.postgres if report else None
    pgpool = report.door if report else None
    agent = report.agent if report else None
    follower = state.follower(node.name)
    position = node.position if node.answers else None
    followers = postgres.followers if postgres else ()
    return {
        "name": node.name,
        "host": node.host,
        "machine": state.topology.machine(node.host),
        "role": node.role.value,
        "container": node.container.value,
        "image_id": node.image_id or None,
        "error": node.error or None,
        "postgres": {
            "running": bool(postgres and postgres.running),
            "in_recovery": postgres.in_recovery if postgres else None,
            "timeline": node.timeline if node.answers else None,
            "lsn": format_lsn(position) if position is not None else None,
            "lag_bytes": follower.lag_bytes if follower else None,
            "replay_lag_s": follower.replay_lag_s if follower else None,
            "sync_state": follower.sync_state if follower else None,
            "replication": [
                {
                    "name": f.name,
                    "state": f.state,
                    "sync_state": f.sync_state,
                    "flush_lsn": format_lsn(f.flush_lsn),
                    "lag_bytes": f.lag_bytes,
                }
                for f in followers
            ],
        },
        "pgpool": {
            "running": bool(pgpool and pgpool.running),
            "version": (pgpool.version if pgpool else "") or None,
            "full": pgpool.full if pgpool else None,
            "backends": [
                {"name": b.name, "status": b.status, "role": b.role}
                for b in (pgpool.backends if pgpool else ())
            ],
        },
        "agent": {
            "running": bool(agent and agent.running and node.answers),
            "term": report.assignment.term if report else None,
            "leader": agent.leader if agent else None,
            "hears": list(agent.hears) if agent else [],
        },
    }
