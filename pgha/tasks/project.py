"""Reads the `pgha:` section of invoke.yaml or fabric.yaml, for `inv`, `fab` and `pgha` alike."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from invoke.config import Config
from invoke.util import yaml  # type: ignore[attr-defined]

from pgha.messages.errors import Usage

_FILES = tuple(f"{name}.{end}" for name in ("invoke", "fabric") for end in ("yaml", "yml", "json"))
_KEYS = {"env": str, "require_env": bool}


@dataclass(frozen=True)
class Project:
    """The project's `pgha:` settings.

    file: where the settings came from, for error messages.
    env: the environment of commands without `-e`.
    require_env: commands must not fall back to the default environment.
    """

    file: str = ""
    env: str | None = None
    require_env: bool = False


def read_project(config: Config, root: Path) -> Project:
    """Read the settings from Invoke's configuration, or else the project's files.

    Raises Usage.
    """
    if "pgha" in config:
        return _parse_section("The configuration", config["pgha"])
    for name in _FILES:
        if os.path.isfile(root / name):
            try:
                whole = yaml.safe_load((root / name).read_bytes())  # type: ignore[no-untyped-call]
            except (OSError, yaml.YAMLError) as error:
                why = error.strerror if isinstance(error, OSError) else "invalid YAML"
                raise Usage(f"{root / name} cannot be read: {why}.") from None
            if isinstance(whole, dict) and "pgha" in whole:
                return _parse_section(name, whole["pgha"])
    return Project()


def _parse_section(file: str, section: Any) -> Project:
    given = dict(section) if hasattr(section, "keys") else {"": section}
    if section is not None and not all(isinstance(v, _KEYS.get(k, ())) for k, v in given.items()):
        raise Usage(
            f"{file}: the `pgha:` section has an invalid key or value. It accepts only `env: "
            "NAME` and `require_env: true`."
        )
    return Project(file, given.get("env"), given.get("require_env", False))
