"""Reads what the checks have recorded. Every verb imports this, so it imports none of them."""

from __future__ import annotations

import json
from dataclasses import replace

from pgha.protocol import paths
from pgha.protocol.contents import Findings, MissingFile
from pgha.protocol.report import from_json, read_json


def missing_files() -> tuple[MissingFile, ...]:
    """Return what is known to be missing from the current data."""
    try:
        document = json.loads(paths.MISSING_FILES.read_bytes())
        found: tuple[MissingFile, ...] = from_json(document, tuple[MissingFile, ...])
    except (OSError, ValueError):  # Nothing was recorded, or the next scan records it again.
        return ()
    return found


def findings() -> Findings:
    """Return the latest results, for the node's report."""
    return replace(read_json(paths.FINDINGS, Findings) or Findings(), missing_files=missing_files())
