"""Generates a cluster's Prometheus scrape configuration and alert rules.

The nodes evaluate their health by the rules of `status`; an alert only sets how long a condition
may last. The only I/O is reading the templates.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from pgha.messages.advice import inv, with_env_flag
from pgha.provision.templating import render
from pgha.settings.topology import Topology

# These problem codes raise a critical alert; all others raise a warning.
_URGENT = "disk-low|wraparound-near|backup-gap"
_PROBLEM_SUMMARY = "{{ $labels.code }}{{ with $labels.of }} on {{ . }}{{ end }}"


@dataclass(frozen=True)
class Alert:
    """A Prometheus alert rule.

    query: the PromQL expression, with `$` in place of the cluster label.
    lasts: how long the condition must hold before the alert fires.
    remedy: the command that the alert suggests.
    """

    name: str
    query: str
    lasts: str
    severity: str
    summary: str
    remedy: str


def _problem_query(codes: str) -> str:
    return f'max by (cluster, code, of, remedy) (pgha_problem{{$, person="yes", {codes}}})'


_ALERTS = (
    Alert(
        "PghaNoWrites",
        # Prometheus may be cut off from only the primary, while the other nodes see it as healthy.
        "max by (cluster) (pgha_accepts_writes{$}) == 0"
        ' unless on (cluster) pgha_verdict{$, verdict="healthy"} == 1',
        *("30s", "critical", "no node is accepting writes", inv("status")),
    ),
    Alert(
        "PghaSplitBrain",
        'max by (cluster) (pgha_verdict{$, verdict="split-brain"}) == 1',
        *("30s", "critical", "two nodes are running as primary", inv("status")),
    ),
    Alert(
        "PghaSilent",
        "absent(pgha_look_timestamp_seconds{$} > time() - 120)",
        *("1m", "critical", "no node is reporting its status", inv("doctor")),
    ),
    Alert(
        "PghaNoSpare",
        "max by (cluster) (pgha_failures_tolerated{$}) == 0"
        ' unless on (cluster) pgha_problem{$, code=~"paused|drained"}',
        *("5m", "critical", "writes will stop if one more node is lost", inv("recovery")),
    ),
    Alert(
        "PghaFailover",
        "time() - max by (cluster) (pgha_failover_last_timestamp_seconds{$}) < 600",
        *("0s", "warning", "a failover has elected a new primary", inv("history")),
    ),
    Alert(
        "PghaUrgentProblem",
        _problem_query(f'code=~"{_URGENT}"'),
        *("1m", "critical", _PROBLEM_SUMMARY, "{{ $labels.remedy }}"),
    ),
    Alert(
        "PghaProblem",
        _problem_query(f'code!~"{_URGENT}"'),
        *("5m", "warning", _PROBLEM_SUMMARY, "{{ $labels.remedy }}"),
    ),
)


def scrape_file(topology: Topology, targets: Sequence[tuple[str, str]]) -> str:
    """Return the Prometheus scrape configuration.

    targets: each node's name and `host:port`.
    """
    cluster = topology.cluster
    return render(
        "monitoring/scrape.yml.j2", job=f"pgha-{cluster}", cluster=cluster, targets=targets
    )


def alerts_file(topology: Topology, env: str, *, auto_failover: bool) -> str:
    """Return the Prometheus alert rules.

    env: the value of `-e` in the suggested commands.
    """
    alerts, cluster = list(_cluster_alerts(topology, env, auto_failover)), topology.cluster
    return render("monitoring/alerts.yml.j2", job=f"pgha-{cluster}", cluster=cluster, alerts=alerts)


def _cluster_alerts(topology: Topology, env: str, auto_failover: bool) -> Iterator[Alert]:
    for alert in _ALERTS:
        # With two nodes or without automatic failover, the cluster never tolerates a failure.
        if alert.name != "PghaNoSpare" or (len(topology.nodes) > 2 and auto_failover):
            yield replace(
                alert,
                query=alert.query.replace("{$", f'{{cluster="{topology.cluster}"'),
                summary=f"{topology.cluster}: {alert.summary}",
                remedy=with_env_flag(alert.remedy, env or None, program="pgha"),
            )
