"""The age of the nodes' images, including those of releases that do not report it."""

from __future__ import annotations

import time
from datetime import datetime
from functools import partial

from pgha.commands.docker_answers import ImageInfo
from pgha.hosts.engine import image_of
from pgha.hosts.reach import Reach
from pgha.limits import ENGINE_S
from pgha.problem import Problem
from pgha.status.state import ClusterState
from pgha.status.updates import of_image_age, packages_dates
from pgha.waiting import at_once


def image_age(reach: Reach, state: ClusterState) -> tuple[Problem, ...]:
    """Report old images. For those of 0.2.0 and earlier, Docker's creation time counts."""
    dates = packages_dates(state)
    undated = (n for n in state.answering if n.image_id and n.name not in dates)
    jobs = {n.name: partial(image_of, reach.host(n.name), n.image_id) for n in undated}
    for name, image in at_once(jobs, timeout_s=ENGINE_S).items():
        if isinstance(image, ImageInfo) and image.created:
            dates[name] = datetime.fromisoformat(image.created).timestamp()
    return tuple(of_image_age(dates, time.time()))
