"""Builds commands for the `docker` client, without running them.

A sibling module parses their output.

An `inspect` exits with 1 if a requested object is missing, but still prints the others, so run it
without `check` and read the output. It also exits with 1 if no engine is running; `info` tells the
two cases apart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pgha.commands.base import Command, Stdin
from pgha.time_scale import scale_variables

# A template that names a key fails if the engine omits that key: since Docker 29, images without
# labels have no `Labels`. So request the whole JSON document, and parse it in Python.
_JSON_FORMAT = "{{json .}}"

# The label of short-lived helper containers. Its value is the cluster's name.
HELPER_LABEL = "io.pgha.helper"


@dataclass(frozen=True)
class Mount:
    """A bind mount of a host directory.

    source: the directory on the host.
    target: the path in the container.
    read_only: mount the directory read-only.
    must_exist: fail if `source` is missing. If false, the engine creates it, owned by root, which
        is how `init` creates directories on a host where it is not root.
    """

    source: str
    target: str
    read_only: bool = False
    must_exist: bool = True

    @property
    def words(self) -> tuple[str, str]:
        """The command-line option for this mount, for `docker create` and `docker run`."""
        if not self.must_exist:
            return "--volume", f"{self.source}:{self.target}" + (":ro" if self.read_only else "")
        fields = ["type=bind", f"source={self.source}", f"target={self.target}"]
        fields += ["readonly"] if self.read_only else []
        # The option is one line of CSV (Docker manual, "Bind mounts"), so a comma needs quoting.
        return "--mount", ",".join(map(_csv_field, fields))


@dataclass(frozen=True)
class Attachment:
    """A container's connection to a network.

    network: the network's name.
    ip: the container's fixed address; None to let the engine choose.
    aliases: the container's DNS names on the network.
    """

    network: str
    ip: str | None = None
    aliases: tuple[str, ...] = ()

    def words(self, alias_option: str) -> tuple[str, ...]:
        """Return the command-line options for the address and the aliases.

        alias_option: the option for an alias, which differs between `create` and `network connect`.
        """
        address = ("--ip", self.ip) if self.ip else ()
        return (*address, *_repeat_option(alias_option, self.aliases))


@dataclass(frozen=True)
class ContainerSpec:
    """The complete specification of a node's container.

    name: the container's name.
    image: the image to run.
    hostname: the host name inside the container.
    labels: the container's labels.
    attachment: the container's first network.
    mounts: the host directories to mount.
    shm_size_mb: the size of /dev/shm, which parallel queries use; 0 for half of the host's memory.
    stop_timeout_s: how long `docker stop` and a stopping engine wait before SIGKILL.
    log_max_mb: the most log output that the engine keeps for the container.
    sysctls: kernel parameters for the container's own network namespace.
    published: the published ports, each as (host address, host port, container port).
    """

    name: str
    image: str
    hostname: str
    labels: Mapping[str, str]
    attachment: Attachment
    mounts: tuple[Mount, ...]
    shm_size_mb: int = 256
    stop_timeout_s: int = 60
    log_max_mb: int = 20
    sysctls: Mapping[str, str] = field(default_factory=dict)
    published: tuple[tuple[str, int, int], ...] = ()


@dataclass(frozen=True)
class ServiceSpec:
    """The specification of a sidecar container that runs one program as the user postgres.

    The engine restarts the container if it exits, and when the host boots.

    words: the program and its arguments.

    The other fields are as in `ContainerSpec`.
    """

    name: str
    image: str
    words: tuple[str, ...]
    labels: Mapping[str, str]
    attachment: Attachment
    mounts: tuple[Mount, ...]
    log_max_mb: int
    sysctls: Mapping[str, str]
    published: tuple[tuple[str, int, int], ...] = ()


def info() -> Command:
    """Print information about the engine.

    If no engine responds, the command exits with 1 and prints a document without server fields. It
    may be slow on a Swarm manager that has no majority.
    """
    return _docker_command("info", "--format", _JSON_FORMAT)


def version() -> Command:
    """Print the engine's version, without querying Swarm.

    The command exits with 1 if no engine responds.
    """
    return _docker_command("version", "--format", _JSON_FORMAT)


def network_create(name: str, subnet: str, labels: Mapping[str, str]) -> Command:
    """Create a bridge network, which is local to this engine; with the subnet "", it chooses."""
    fixed = ("--subnet", subnet) if subnet else ()
    return _docker_command(
        "network", "create", "--driver", "bridge", *fixed, *_label_options(labels), name
    )


def network_connect(attachment: Attachment, container: str) -> Command:
    """Connect a container to another network."""
    return _docker_command(
        "network", "connect", *attachment.words("--alias"), attachment.network, container
    )


def network_disconnect(network: str, container: str) -> Command:
    return _docker_command("network", "disconnect", network, container)


def network_prune(labels: Mapping[str, str]) -> Command:
    """Remove the networks that have these labels and no running container."""
    filters = _repeat_option("--filter", [f"label={key}={value}" for key, value in labels.items()])
    return _docker_command("network", "prune", "--force", *filters)


def volume_remove(name: str) -> Command:
    """Remove a named volume, if it exists."""
    return _docker_command("volume", "rm", "--force", name)


def network_remove(*names: str) -> Command:
    """Remove networks that have no containers."""
    return _docker_command("network", "rm", *names)


def network_list() -> Command:
    """List the names of all of this engine's networks, one per line."""
    return _docker_command("network", "ls", "--no-trunc", "--format", "{{.Name}}")


def network_inspect(*names: str) -> Command:
    """Inspect networks, printing one JSON object per line.

    The command exits with 1 if a network is missing.
    """
    return _docker_command("network", "inspect", "--format", _JSON_FORMAT, *names)


# The capabilities(7) of root in a node's container. They let root hand files and processes to
# postgres, kill those processes, serve SSH logins, and raise the agent's priority on a busy
# machine.
CAPABILITIES = (
    *("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID"),
    *("NET_BIND_SERVICE", "SYS_CHROOT", "SYS_NICE"),
)


def _publish_options(ports: Sequence[tuple[str, int, int]]) -> tuple[str, ...]:
    return _repeat_option("--publish", [f"{ip}:{outer}:{inner}" for ip, outer, inner in ports])


def shm_options(size_mb: int) -> tuple[str, str]:
    """Return the options that limit /dev/shm; 0 gives Linux's default, half of the memory."""
    half = "--tmpfs", "/dev/shm:rw,nosuid,nodev,noexec,mode=1777,size=50%"
    return ("--shm-size", f"{size_mb}m") if size_mb else half


def container_create(spec: ContainerSpec) -> Command:
    """Create a node's container without starting it, and without pulling its image."""
    attachment = spec.attachment
    return _docker_command(
        *("container", "create", "--pull", "never"),
        *("--name", spec.name, "--hostname", spec.hostname, *_label_options(spec.labels)),
        *("--network", attachment.network, *attachment.words("--network-alias")),
        *("--publish", "127.0.0.1::22"),
        *_publish_options(spec.published),
        *("--security-opt", "no-new-privileges", "--cap-drop", "ALL"),
        *_repeat_option("--cap-add", CAPABILITIES),
        *_mount_options(spec.mounts),
        *(*shm_options(spec.shm_size_mb), "--stop-timeout", str(spec.stop_timeout_s)),
        # The image has its own init. pgha, not the engine, decides when a node starts.
        *("--init=false", "--restart", "no"),
        *_log_rotation_options(spec.log_max_mb),
        *_repeat_option("--sysctl", [f"{name}={value}" for name, value in spec.sysctls.items()]),
        *_time_scale_options(),
        spec.image,
    )


def hold_image(image: str, name: str, labels: Mapping[str, str]) -> Command:
    """Create a container that is never started, so that `docker image prune` keeps its image."""
    return _docker_command(
        *("create", "--pull", "never", "--name", name, *_label_options(labels)),
        *("--network", "none", "--entrypoint", "true", image),
    )


def is_container_create(command: Command) -> bool:
    """Tell whether a command creates a container, as `container_create` does."""
    return command.words[:3] == ("docker", "container", "create")


def is_container_start(command: Command) -> bool:
    return command.words[:3] == ("docker", "container", "start")


def run_service(spec: ServiceSpec) -> Command:
    """Create and start a sidecar container."""
    attachment = spec.attachment
    program, *words = spec.words
    return _docker_command(
        *("container", "run", "--detach", "--pull", "never", "--name", spec.name),
        *(
            *_label_options(spec.labels),
            "--network",
            attachment.network,
            *attachment.words("--network-alias"),
        ),
        *_publish_options(spec.published),
        *("--security-opt", "no-new-privileges", "--cap-drop", "ALL", "--user", "postgres"),
        *(*_mount_options(spec.mounts), "--restart", "unless-stopped"),
        *(*_log_rotation_options(spec.log_max_mb), "--stop-signal", "SIGQUIT"),
        *_repeat_option("--sysctl", [f"{name}={value}" for name, value in spec.sysctls.items()]),
        *_time_scale_options(),
        *("--entrypoint", program, spec.image, *words),
    )


def start(*names: str) -> Command:
    """Start containers.

    Running containers are unaffected.
    """
    return _docker_command("container", "start", *names)


def stop(*names: str, timeout_s: int) -> Command:
    """Stop containers with SIGTERM, then SIGKILL after `timeout_s`.

    Stopped containers are unaffected.
    """
    return _docker_command("container", "stop", "-t", str(timeout_s), *names)


def kill(*names: str, signal: str = "KILL") -> Command:
    """Send a signal to each container's main process.

    The command exits with 1 if a container is not running.
    """
    return _docker_command("container", "kill", "--signal", signal, *names)


def never_restart(name: str) -> Command:
    """Turn off a container's restart policy, so that it stays stopped once it exits."""
    return _docker_command("container", "update", "--restart", "no", name)


def wait(name: str) -> Command:
    """Wait until the container has exited."""
    return _docker_command("container", "wait", name)


def rename(name: str, new_name: str) -> Command:
    """Rename a container."""
    return _docker_command("container", "rename", name, new_name)


def remove(*names: str, force: bool = False) -> Command:
    """Remove stopped containers, or with `force` running ones too.

    Bind mounts are kept.
    """
    return _docker_command("container", "rm", *(("--force",) if force else ()), *names)


def logs(name: str, lines: int) -> Command:
    """Print the last lines of a container's log.

    The container's standard error goes to standard error.
    """
    return _docker_command("container", "logs", "--tail", str(lines), name)


def containers_removed_by(command: Command) -> tuple[str, ...]:
    """Return the containers that a `remove` command names; empty for any other command."""
    removes = command.words[:3] == remove().words
    return tuple(word for word in command.words[3:] if removes and word != "--force")


def timestamped_logs(name: str, since: str, lines: int | None) -> Command:
    """Print a container's log with Docker's timestamps.

    since: the start time, as RFC 3339.
    lines: print only this many of the last lines; None for all.
    """
    return _docker_command(
        "container", "logs", "--timestamps", "--since", since, "--tail", str(lines or "all"), name
    )


# The prefix of a command that pipes a container's whole log into another command on the host.
LOG_INTO = ("sh", "-c", 'docker container logs --timestamps "$0" 2>&1 | "$@"')


def pipe_log_into(name: str, reader: Command) -> Command:
    """Pipe a container's log, with Docker's timestamps, into the command `reader`."""
    return Command((*LOG_INTO, name, *reader.words))


def inspect(*names: str) -> Command:
    """Inspect containers, printing one JSON object per line.

    The command exits with 1 if a container is missing.
    """
    return _docker_command("container", "inspect", "--format", _JSON_FORMAT, *names)


def ps(labels: Mapping[str, str]) -> Command:
    """List the containers that have all of these labels, in any state.

    The command exits with 0 even if there are none.
    """
    filters = _repeat_option("--filter", [f"label={key}={value}" for key, value in labels.items()])
    # These keys are the client's own, and always exist. Requesting the whole document would make
    # the engine compute the size of each container's files.
    line = (
        '{"id":{{json .ID}},"name":{{json .Names}},"state":{{json .State}},'
        '"image":{{json .Image}},"ports":{{json .Ports}},"networks":{{json .Networks}},'
        '"status":{{json .Status}},'
        '"cluster":{{json (.Label "io.pgha.cluster")}},"node":{{json (.Label "io.pgha.node")}}}'
    )
    return _docker_command("container", "ls", "--all", "--no-trunc", *filters, "--format", line)


def exits(since_s: float) -> Command:
    """List the name and exit code of each container that has exited in the last seconds.

    The engine remembers only its last 256 events of any kind. Each line begins with a time.
    """
    line = "{{.TimeNano}} {{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}"
    period = ("--since", f"{since_s:.0f}s", "--until", "0s")
    return _docker_command("events", *period, "--filter", "event=die", "--format", line)


def containers_of(image: str) -> Command:
    """List the IDs of an image's containers, in any state."""
    return _docker_command("container", "ls", "--all", "--quiet", "--filter", f"ancestor={image}")


def image_inspect(*names: str) -> Command:
    """Inspect images, printing one JSON object per line.

    The command exits with 1 if an image is missing.
    """
    return _docker_command("image", "inspect", "--format", _JSON_FORMAT, *names)


def image_id(name: str) -> Command:
    """Print the ID of the image with this name and tag, or nothing, without reading its layers."""
    # The list matches only the short form of a name on Docker Hub.
    short = name.removeprefix("index.docker.io/").removeprefix("docker.io/")
    return _docker_command("image", "ls", "--quiet", "--no-trunc", short.removeprefix("library/"))


def image_ids(label: str) -> Command:
    """List the IDs of the images that have this label, tagged or not, one per line."""
    return _docker_command("image", "ls", "--quiet", "--no-trunc", "--filter", f"label={label}")


def image_tags(repository: str) -> Command:
    """List the full names of a repository's images, one per line."""
    return _docker_command("image", "ls", "--format", "{{.Repository}}:{{.Tag}}", repository)


def image_remove(*ids: str) -> Command:
    """Remove images.

    The engine refuses to remove an image that a container uses.
    """
    return _docker_command("image", "rm", *ids)


def image_tag(image: str, tag: str) -> Command:
    """Add a tag to an image."""
    return _docker_command("image", "tag", image, tag)


def pull(image: str) -> Command:
    """Fetch an image from its registry."""
    return _docker_command("image", "pull", image)


def push(image: str) -> Command:
    """Push an image to the registry in its name."""
    return _docker_command("image", "push", image)


# The prefix of a command whose output is compressed. Not every shell has `pipefail`, so a `save`
# that failed halfway would look like a complete archive. A failure therefore kills the shell.
COMPRESSED = ("sh", "-c", '{ "$@" || kill $$; } | gzip -1', "sh")


def save(image: str) -> Command:
    """Write an image and its name to standard output, as a compressed archive.

    It uses gzip, which every Debian has and every engine can read, at the fastest level, because
    links between hosts are fast.
    """
    return Command((*COMPRESSED, "docker", "image", "save", image))


def load() -> Command:
    """Load an image from standard input, as written by `save`."""
    return Command(("docker", "image", "load", "--quiet"), stdin=b"")


def import_image(archive: bytes, tag: str) -> Command:
    """Create a single-layer image from the tar archive of a root file system."""
    return Command(("docker", "image", "import", "-", tag), stdin=archive)


def build(
    context: bytes,
    tag: str,
    *,
    labels: Mapping[str, str] | None = None,
    cached: bool = True,
    arguments: Sequence[str] = (),
) -> Command:
    """Build an image from a tar archive that contains a Dockerfile.

    The container of a failed step is removed; engines without BuildKit would otherwise keep it.

    cached: if false, rerun every step, so that packages are downloaded again.
    arguments: NAME=VALUE pairs for the Dockerfile's ARG instructions.
    """
    fresh = () if cached else ("--no-cache",)
    options = (*fresh, *_label_options(labels or {}), *_repeat_option("--build-arg", arguments))
    words = ("docker", "build", *options, "--force-rm", "--tag", tag, "-")
    return Command(words, stdin=context)


def run_helper(
    image: str,
    arguments: Sequence[str],
    *,
    labels: Mapping[str, str],
    name: str | None = None,
    mounts: Sequence[Mount] = (),
    user: str = "root",
    network: str = "none",
    stdin: Stdin = None,
    bulk: bool = False,
    capabilities: Sequence[str] = (),
) -> Command:
    """Run a command in a short-lived helper container, which is removed afterwards.

    name: the container's name, which ensures that only one runs at a time, even if the previous one
        outlived its killed client. None allows several, which suits read-only helpers.
    bulk: give the container a low CPU priority, and do not log its output.
    """
    return Command(
        (
            *("docker", "run", "--rm", "--interactive", "--pull", "never"),
            *(("--name", name) if name else ()),
            *(("--cpu-shares", "256", "--log-driver", "none") if bulk else ()),
            *(*_label_options(labels), "--network", network, "--user", user),
            *_repeat_option("--cap-add", capabilities),
            *_time_scale_options(),
            # Run tini as process 1, because a program that is process 1 itself ignores SIGTERM.
            *(*_mount_options(mounts), "--init=false", "--entrypoint", "/usr/bin/tini"),
            *(image, "--", *arguments),
        ),
        stdin=stdin,
    )


def run_on_host(
    image: str, program: Sequence[str], arguments: Sequence[str], *, labels: Mapping[str, str]
) -> Command:
    """Run a Python program as root, with access to the host's files and processes.

    The program's first argument is the mount point of the host's root directory. It can also see
    the open files of the host's processes.
    """
    return Command(
        (
            *("docker", "run", "--rm", "--interactive", "--pull", "never"),
            *(*_label_options(labels), "--network", "none", "--user", "root"),
            *("--pid", "host", "--cap-add", "SYS_PTRACE", "--volume", "/:/host"),
            # AppArmor and SELinux profiles would block access to the host's files and processes.
            *("--security-opt", "apparmor=unconfined", "--security-opt", "label=disable"),
            *("--entrypoint", program[0], image, *program[1:], "/host", *arguments),
        )
    )


def exec_in(container: str, command: Command) -> Command:
    """Wrap a command so that it runs inside a running container, as its user or else as root."""
    words = (
        *("docker", "exec", "--interactive", "--user", command.user or "root"),
        *(container, *command.words),
    )
    return Command(words, stdin=command.stdin)


def exec_attached(
    container: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool
) -> Command:
    """Run a program interactively in a container, as `postgres` in that user's home directory.

    terminal: allocate a pseudo-terminal.
    """
    variables = _repeat_option("--env", [f"{name}={value}" for name, value in environment.items()])
    how = ("--interactive", *(("--tty",) if terminal else ()), "--user", "postgres")
    return _docker_command(
        "exec", *how, "--workdir", "/var/lib/postgresql", *variables, container, *arguments
    )


def exec_detached(container: str, command: Command) -> Command:
    """Start a command inside a running container, without input and without waiting for it."""
    return _docker_command(
        "exec", "--detach", "--user", command.user or "root", container, *command.words
    )


def _docker_command(*arguments: str) -> Command:
    return Command(("docker", *arguments))


def _repeat_option(option: str, values: Sequence[str]) -> tuple[str, ...]:
    return tuple(word for value in values for word in (option, value))


def _label_options(labels: Mapping[str, str]) -> tuple[str, ...]:
    return _repeat_option("--label", [f"{key}={value}" for key, value in labels.items()])


def _time_scale_options() -> tuple[str, ...]:
    variables = scale_variables().items()
    return _repeat_option("--env", [f"{name}={value}" for name, value in variables])


def _mount_options(mounts: Sequence[Mount]) -> tuple[str, ...]:
    return tuple(word for mount in mounts for word in mount.words)


def _log_rotation_options(log_max_mb: int) -> tuple[str, ...]:
    """Return the options that cap a container's log at `log_max_mb`, in four rotated files."""
    return (
        *("--log-driver", "local"),
        *("--log-opt", f"max-size={log_max_mb * 1024 // 4}k", "--log-opt", "max-file=4"),
    )


def _csv_field(field: str) -> str:
    if not any(sign in field for sign in ',"\n'):
        return field
    return '"' + field.replace('"', '""') + '"'


def container_names() -> Command:
    """List the names of all of this engine's containers, running or not, one per line."""
    return _docker_command("container", "ls", "--all", "--format", "{{.Names}}")
