"""The env file that the settings came from, and the PostgreSQL configuration file beside it.

This module checks whether the env file's passwords are still the defaults and whether other users
can read it, and writes new passwords into it.
"""

from __future__ import annotations

import os
import re
import secrets
import shlex
import stat
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from pgha.hosts.account import expand_home
from pgha.messages.advice import Remedy, inv
from pgha.messages.errors import Refused, Usage
from pgha.messages.plain_text import decode_text
from pgha.messages.problem import Problem
from pgha.settings.env_edit import set_variables
from pgha.settings.env_warnings import default_password_warning, public_passwords
from pgha.settings.envfile import Assignment, parse_assignments
from pgha.settings.load import exists, file_text, find, parse, project_directory
from pgha.settings.mistakes import usage_error
from pgha.settings.resolution import (
    Overrides,
    overridden_variables,
    process_environment,
    resolve_variables,
)
from pgha.settings.secrets_command import with_secrets
from pgha.settings.server_settings import NO_SERVER_SETTINGS, ServerSettings
from pgha.settings.topology import topology
from pgha.settings.variables import BY_NAME, Settings

READABLE_BY_OTHERS = stat.S_IRGRP | stat.S_IROTH
_PASSWORDS = ("POSTGRES_PASSWORD", "REPLICATION_PASSWORD", "PCP_PASSWORD")


@dataclass(frozen=True)
class Source:
    """The env file that a cluster's settings came from.

    path: the file's location.
    shown: the file's name as messages print it.
    own: the file to which changes are written: `path` itself, or the project's env/default.env if
        `path` is the default file inside the package.
    environ: the variables that override the file, including the output of SECRETS_COMMAND.
    cwd: the directory from which the file was looked up.
    """

    path: Path
    shown: str
    own: Path
    environ: Mapping[str, str] = field(repr=False)
    cwd: Path = Path()

    @classmethod
    def of(cls, env: str | None, *, environ: Mapping[str, str], cwd: Path) -> Source:
        """Find the env file that `settings.load` would read.

        env: a name in env/, or a file's path; None: PGHA_ENV, or else the default file.
        environ: the environment variables.
        cwd: the directory in which to look.
        Raises Usage if the file does not exist.
        """
        path, shown = find(env, environ=environ, cwd=cwd)
        own = path if path == cwd / shown else cwd / "env" / "default.env"
        return cls(path, shown, own, environ, cwd)

    def beside(self, name: str) -> Source:
        """Return the source for another env file in the same directory; it need not exist.

        name: the file's name without `.env`.
        """
        path = self.own.parent / f"{name}.env"
        return replace(
            self,
            path=path,
            shown=str(self._writable_file_display_path.parent / path.name),
            own=path,
        )

    def parsed(self, text: str) -> Settings:
        """Return the settings that this env file would yield if it contained `text`.

        text: the contents to parse. Its SECRETS_COMMAND runs only if it differs from the one that
            has already run.
        Raises Usage for invalid settings, or if SECRETS_COMMAND fails.
        """
        project = project_directory(self.path, self.cwd)
        environ = with_secrets(text, source=self.shown, environ=self.environ, cwd=project)
        return parse(text, source=self.shown, environ=environ)

    @property
    def flag(self) -> str:
        """The `-e` argument for this file: `prod` for env/prod.env, else a path with a slash."""
        shown = self._writable_file_display_path
        if shown.parent == Path("env") and shown.suffix == ".env":
            return shown.stem
        return str(shown) if "/" in str(shown) else f"./{shown}"

    def server_file(self, settings: Settings) -> Path | None:
        """Return the PostgreSQL configuration file, or None if it does not exist.

        The path is in the form that POSTGRESQL_CONF takes: absolute, or relative to the env file.
        settings: the cluster's settings, which may set POSTGRESQL_CONF.
        """
        named = settings.postgresql_conf
        file = expand_home(named) if named else Path(f"{self.own.stem}.postgresql.conf")
        return file if exists(self.own.parent / file) else None

    def with_values(self, values: Mapping[str, str]) -> bytes:
        """Return the env file's contents with some variables changed.

        Nothing is written.
        values: the new values, by variable name.
        Raises OSError if the file cannot be read.
        """
        return set_variables(self.path.read_bytes(), values)

    def server(self, settings: Settings) -> ServerSettings:
        """Read and check the PostgreSQL configuration file and the checks file.

        The first is named by POSTGRESQL_CONF, or else is the one beside the env file, if any.
        settings: the cluster's settings, against which the file is checked.
        Raises Usage listing all errors in it, or if POSTGRESQL_CONF names a missing file.
        """
        found, path = self._configuration(settings), self.own.with_suffix(".checks.sql")
        if not exists(path):
            return found
        from pgha.settings.restore_checks import parse as parse_checks

        shown = str(self._writable_file_display_path.with_name(path.name))
        try:
            return replace(found, restore_checks=parse_checks(file_text(path, shown), shown))
        except Usage as error:
            return replace(found, checks_error=error)

    def _configuration(self, settings: Settings) -> ServerSettings:
        from pgha.provision.server_limits import limit_violations
        from pgha.settings import server_settings

        named = settings.postgresql_conf
        file = expand_home(named) if named else Path(f"{self.own.stem}.postgresql.conf")
        path = self.own.parent / file
        shown = os.path.normpath(self._writable_file_display_path.parent / file)
        if not exists(path):
            if not named:
                return NO_SERVER_SETTINGS
            raise Usage(f"POSTGRESQL_CONF refers to {shown}, which does not exist.")
        found = server_settings.parse(file_text(path, shown), shown)
        if mistakes := tuple(limit_violations(found, settings, topology(settings))):
            raise usage_error(mistakes, shown)
        return found

    @property
    def overridden(self) -> tuple[str, ...]:
        """The variables whose value in the environment differs from the one in the file.

        Raises Usage if the file cannot be read.
        """
        return overridden_variables(self._assignments(), self.environ)

    @property
    def unset(self) -> tuple[str, ...]:
        """The variables that neither the file nor the environment sets.

        Raises Usage if the file cannot be read.
        """
        named = {each.name for each in self._assignments()}
        return tuple(name for name in BY_NAME if name not in named and name not in self.environ)

    def _assignments(self) -> tuple[Assignment, ...]:
        """Return the file's assignments; none for a pipe, which cannot be read a second time."""
        text = file_text(self.path, self.shown) if self.path.is_file() else ""
        return parse_assignments(text.removeprefix("\ufeff"))[0]

    @property
    def _writable_file_display_path(self) -> Path:
        return Path(self.shown) if self.own == self.path else Path("env", "default.env")

    @property
    def open_to_others(self) -> bool:
        """True if the file contains a non-default password and other users can read it."""
        try:
            if not self.path.stat().st_mode & READABLE_BY_OTHERS:
                return False
            assignments, _ = parse_assignments(file_text(self.path, self.shown))
        except OSError, Usage:
            return False  # The file was readable a moment ago, so another process is changing it.
        return any(_is_secret(each.name, each.value) for each in assignments)

    def renewed(
        self, settings: Settings, new: Callable[[], str] = lambda: secrets.token_hex(16)
    ) -> tuple[Settings, dict[str, str]]:
        """Generate replacements for the default passwords.

        Nothing is written.
        Returns the resulting settings, and the new passwords by variable name.
        settings: the current settings.
        new: generates one password.
        Raises Refused if the environment or SECRETS_COMMAND sets a default password, since both
        override the file, and Usage if the resulting settings are invalid.
        """
        names = public_passwords(settings)
        for name in names:
            if name in self.environ and name not in process_environment(self.environ):
                raise Refused(
                    f"SECRETS_COMMAND returns the default password for {name}, and pgha cannot "
                    "write to your secret store.",
                    next=Remedy("put a new password in the secret store").then(inv("passwords")),
                    unchanged=True,
                )
            if name in self.environ:
                raise Refused(
                    f"Your shell exports {name} with pgha's default password. That would override "
                    "a new password in the env file.",
                    next=f"unset {name}",
                    unchanged=True,
                )
        values = {name: new() for name in names}
        return self.settings_with(values), values

    def _edited(self, passwords: Mapping[str, str]) -> bytes:
        """Return the file's contents with new passwords.

        Another variable that refers to one of them, such as `BACKUP_KEY=${POSTGRES_PASSWORD}`, gets
        its present value instead. Otherwise the only copy of that value could be lost.
        """
        before = self.path.read_bytes()
        after = set_variables(before, passwords)
        old, new = (
            resolve_variables(parse_assignments(decode_text(each))[0], self.environ)[0]
            for each in (before, after)
        )
        others = (name for name in old if name not in _PASSWORDS)
        changed = {n: old[n].value for n in others if old[n].value != new[n].value}
        return set_variables(after, {n: value for n, value in changed.items() if value is not None})

    def settings_with(self, values: Mapping[str, str]) -> Settings:
        """Return the settings that the file would yield with some variables changed.

        values: the new values, by variable name.
        Raises Usage if the resulting settings are invalid.
        """
        # Parse the whole edited file, because other lines may refer to these variables.
        text = decode_text(self._edited(values))
        return parse(text, source=self.shown, environ=self.environ)

    def told(self, values: Mapping[str, str], *, dry_run: bool) -> str:
        """Return a sentence that describes what `write` does with these values.

        values: the new passwords, by variable name.
        dry_run: word the sentence as what would happen.
        """
        file = display_path(self.own)
        if not values:
            return f"{file} is unchanged: it has no default passwords to replace."
        verb = "would get" if dry_run else "has"
        return f"{file} {verb} new passwords: {', '.join(values)}."

    def write(self, values: Mapping[str, str]) -> None:
        """Set variables in the operator's env file, and make it unreadable to other users.

        values: the new values, by variable name. If there are none and SECRETS_COMMAND is in use,
            the file and its permissions are left alone.
        Raises Refused if the file cannot be written.
        """
        from pgha.settings.placing import rewrite

        # With SECRETS_COMMAND the file may be in git and deliberately world-readable.
        if values or not isinstance(self.environ, Overrides):
            rewrite(self.own, self._edited(values))


def password_exposure_problems(settings: Settings, source: Source | None) -> Iterator[Problem]:
    """Yield a problem for default passwords, and for an env file that other users can read.

    source: None if the settings did not come from a file.
    """
    if public := default_password_warning(settings):
        yield Problem("default-passwords", None, public, inv("passwords"))
    if source is not None and source.open_to_others:
        message = f"{source.shown} contains passwords and is readable by other local users."
        remedy = f"chmod 600 {shlex.quote(display_path(source.path))}"
        yield Problem("env-file-open", None, message, remedy)


def display_path(path: Path) -> str:
    """Return the path as a user would type it in the current directory."""
    relative = os.path.relpath(path)
    return os.path.abspath(path) if relative.startswith("..") else relative


def _is_secret(name: str, value: str | None) -> bool:
    known = BY_NAME.get(name)
    if known is None or not known.kind.hidden or not value:
        return False
    # `PCP_PASSWORD=${POSTGRES_PASSWORD}` contains no secret: the value may come from
    # SECRETS_COMMAND.
    return value != known.default and not re.fullmatch(r"\$\{\w+\}", value)
