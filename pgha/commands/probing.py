"""The application_name of the nodes' probes, which lists of sessions leave out."""

from __future__ import annotations

HEALTH_CHECK = "pgha health check"
