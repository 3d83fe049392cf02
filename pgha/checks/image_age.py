"""Asks the hosts about the nodes' images: their age, their programs, and whether they are equal."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import datetime
from functools import partial

from pgha.commands.base import Command
from pgha.commands.docker_output import ImageInfo, canonical_image_ids
from pgha.hosts.engine import find_image
from pgha.hosts.reach import Reach
from pgha.limits import ENGINE_S, PATIENT_S
from pgha.messages.errors import PghaError
from pgha.messages.problem import Problem
from pgha.programs.sending import program
from pgha.protocol.versions import parse_programs
from pgha.status.state import ClusterState
from pgha.status.updates import (
    exposed_programs,
    image_age_problems,
    packages_dates,
    running_programs,
    update_remedy,
    vulnerability_problems,
)
from pgha.waiting import at_once


def with_common_image_ids(reach: Reach, state: ClusterState) -> ClusterState:
    """Return the state with one shared ID for images that have the same content.

    These IDs are for comparison only and must not be passed to Docker.
    """
    nodes = [node for node in state.nodes if node.image_id]
    if len({node.image_id for node in nodes}) < 2:
        return state
    jobs = {n.name: partial(find_image, reach.host(n.name), n.image_id) for n in nodes}
    answers = at_once(jobs, timeout_s=PATIENT_S)
    ids = canonical_image_ids({name: a for name, a in answers.items() if isinstance(a, ImageInfo)})
    return state.with_nodes(*(replace(n, image_id=ids.get(n.name, n.image_id)) for n in nodes))


def check_image_age(reach: Reach, state: ClusterState) -> tuple[Problem, ...]:
    """Report old images, using Docker's creation time for images of pgha 0.2.0 and earlier."""
    dates = packages_dates(state)
    undated = (n for n in state.answering if n.image_id and n.name not in dates)
    jobs = {n.name: partial(find_image, reach.host(n.name), n.image_id) for n in undated}
    for name, image in at_once(jobs, timeout_s=ENGINE_S).items():
        if isinstance(image, ImageInfo) and image.created:
            dates[name] = datetime.fromisoformat(image.created).timestamp()
    return tuple(image_age_problems(dates, time.time(), update_remedy(state)))


def check_vulnerabilities(reach: Reach, state: ClusterState) -> tuple[Problem, ...]:
    """Report known vulnerabilities, and read the versions that older images do not report."""
    programs = running_programs(state)
    older = {n.name: n.report for n in state.answering if n.report and n.name not in programs}
    command = Command(program("versions.sh"))
    jobs = {
        name: partial(reach.container(name).run, command, timeout_s=PATIENT_S) for name in older
    }
    for name, answer in at_once(jobs, timeout_s=PATIENT_S).items():
        # A node that has just stopped responding is a problem of its own.
        if not isinstance(answer, PghaError):
            programs[name] = exposed_programs(older[name], parse_programs(answer.stdout))
    return tuple(vulnerability_problems(dict(sorted(programs.items())), update_remedy(state)))
