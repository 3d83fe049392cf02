"""Wraps Docker commands in sudo if the host's user is not in the docker group.

No I/O.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field

from pgha.commands.base import Command, Secret
from pgha.commands.docker import COMPRESSED, LOG_INTO
from pgha.commands.swarm import ARGUMENT_FROM_STDIN
from pgha.protocol.topology import Rights

# The shell's exit code for a program that may not be executed (POSIX, "Exit Status for Commands").
FORBIDDEN = 126
# Tests whether Docker can be used without sudo. A user with an engine other than the host's default
# (rootless, or a Docker context) is assumed to have arranged access to it.
_IF_DIRECT_ACCESS = (
    's=/var/run/docker.sock; if [ -w "$s" ] || [ ! -e "$s" ] || [ -n "$DOCKER_HOST$DOCKER_CONTEXT"'
    ' ] || [ -d "$HOME/.docker/contexts" ]; then'
)
# Tests for passwordless sudo, which may be granted for all commands or for Docker only.
_IF_PASSWORDLESS_SUDO = (
    "if sudo -n true 2>/dev/null || sudo -n -l 2>/dev/null"
    " | grep -Eq 'NOPASSWD:[^:]*/docker( [*])?(,|$)'; then"
)
_FAIL_PASSWORD_NEEDED = (
    'echo "user $(id -un) cannot use Docker: not in the docker group, and sudo needs a password'
    f' (SUDO_PASSWORD)" >&2; exit {FORBIDDEN}'
)
_FAIL_PASSWORD_REJECTED = (
    'echo "user $(id -un) cannot use Docker: not in the docker group, and sudo rejected the'
    f' password (SUDO_PASSWORD)" >&2; exit {FORBIDDEN}'
)
_SUDO_WITH_PASSWORD = 'printf "%s\\n" "$p" | sudo -k -S -p ""'


def _append_argument_unless(may_run_anything: str) -> str:
    """Return a script that does the work of ARGUMENT_FROM_STDIN if sudo allows only Docker.

    Otherwise `xargs` runs under sudo, so that sudo does not log the argument.
    """
    return (
        f'[ "$1" != {ARGUMENT_FROM_STDIN[0]} ] || {may_run_anything} 2>/dev/null'
        ' || { shift; set -- "$@" "$(cat)"; };'
    )


_TRY_WITHOUT_PASSWORD = (
    f'{_IF_DIRECT_ACCESS} exec "$@"; fi; {_IF_PASSWORDLESS_SUDO}'
    f' {_append_argument_unless("sudo -n true")} exec sudo -n "$@"; fi;'
)
_SCRIPT_WITHOUT_PASSWORD = f"{_TRY_WITHOUT_PASSWORD} {_FAIL_PASSWORD_NEEDED}"
# `read` and `printf` are shell builtins, so the password appears in no process list, and `read`
# consumes only the first line of stdin. `-k` makes sudo read the password even if it has cached
# credentials. `cat` runs in the background: the shell would otherwise wait for it, and the output
# of a program that has exited would not end until its input did.
_SCRIPT_WITH_PASSWORD = (
    f"IFS= read -r p; {_TRY_WITHOUT_PASSWORD}"
    f" {_SUDO_WITH_PASSWORD} -v 2>/dev/null || {{ {_FAIL_PASSWORD_REJECTED}; }};"
    f" {_append_argument_unless(f'{_SUDO_WITH_PASSWORD} true')}"
    ' { printf "%s\\n" "$p"; cat <&3 2>/dev/null & } 3<&0 | sudo -k -S -p "" "$@"'
)


@dataclass(frozen=True)
class SudoFallbackCommand(Command):
    """A command that runs under sudo if the host's user has no direct access to Docker.

    Observers see the plain command, such as `docker ps`, without the wrapper script.

    password: the sudo password; empty if unknown.
    before: a command prefix that runs without sudo, such as a shell that compresses the output.
    """

    password: Secret = field(default_factory=lambda: Secret(""))
    before: tuple[str, ...] = ()

    @property
    def when_late(self) -> str:
        """The hint to show if the command times out.

        PAM waits several seconds after a wrong password (pam_unix(8), `nodelay`).
        """
        late = "The host is busy, or SUDO_PASSWORD is wrong (sudo is slow to reject a password)."
        return late if self.password else ""

    @property
    def quoted(self) -> str:
        script = _SCRIPT_WITH_PASSWORD if self.password else _SCRIPT_WITHOUT_PASSWORD
        return shlex.join((*self.before, "sh", "-c", script, "docker", *self.words))

    @property
    def shown(self) -> str:
        return Command((*self.before, *self.words), self.stdin, self.user).shown

    @property
    def password_line(self) -> bytes:
        """The line that precedes the command's own standard input; empty without a password."""
        return self.password.reveal().encode() + b"\n" if self.password else b""

    @property
    def stdin_bytes(self) -> bytes:
        return self.password_line + super().stdin_bytes


# Exits with FORBIDDEN if Docker cannot be used without a valid sudo password, otherwise with 0.
MAY_USE_DOCKER = SudoFallbackCommand(("true",))

READ_RIGHTS = Command(
    (
        "sh",
        "-c",
        f'[ "$(id -u)" != 0 ] || exec echo {Rights.ROOT}; {_IF_DIRECT_ACCESS} echo {Rights.DOCKER};'
        f" else echo {Rights.NONE}; fi",
    )
)


def parse_rights(output: str) -> Rights:
    """Parse the output of READ_RIGHTS. Without any, assume no rights: sudo suits every user."""
    return next((each for each in Rights if each == output.strip()), Rights.NONE)


def with_rights_of(original: Command, command: Command) -> Command:
    """Wrap a command so that it uses sudo if `original` does, and so may signal its processes."""
    if not isinstance(original, SudoFallbackCommand):
        return command
    return SudoFallbackCommand(command.words, command.stdin, password=original.password)


# Prints the path of a private named pipe, and writes the first line of stdin to whoever opens it.
# The pipe is removed at the end of stdin.
OFFER_PASSWORD = Command(
    (
        "sh",
        "-c",
        'IFS= read -r p; d=$(mktemp -d) && mkfifo "$d/password" || exit; echo "$d/password";'
        ' printf "%s\\n" "$p" 2>/dev/null > "$d/password" & trap : TERM;'
        ' read -r _; kill $! 2>/dev/null; rm -r "$d"',
    ),
    b"",
)


def with_interactive_sudo(command: Command, password_pipe: str) -> Command:
    """Wrap a Docker command for an interactive terminal, where sudo can prompt the user.

    password_pipe: the path that OFFER_PASSWORD printed; "" if the password is unknown. sudo then
        prompts only if it is configured to cache no credentials.
    """
    script = (
        f'{_IF_DIRECT_ACCESS} exec "$@"; fi;'
        ' [ ! -p "$0" ] || sudo -S -p "" -v < "$0" 2>/dev/null; exec sudo "$@"'
    )
    return Command(("sh", "-c", script, password_pipe, *command.words))


def with_sudo_fallback(command: Command, password: Secret) -> Command:
    """Wrap a Docker command so that it uses sudo if needed; return other commands unchanged.

    password: the sudo password; empty if unknown.
    """
    before = COMPRESSED if command.words[: len(COMPRESSED)] == COMPRESSED else ()
    words = command.words[len(before) :]
    if (
        words[0] != "docker"
        and words[: len(ARGUMENT_FROM_STDIN)] != ARGUMENT_FROM_STDIN
        and words[:3] != LOG_INTO
    ):
        return command
    return SudoFallbackCommand(words, command.stdin, command.user, password, before)
