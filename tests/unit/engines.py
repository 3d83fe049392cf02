"""Fake Docker engines that store images, respond to the CLI's commands, and can fail."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field

from pgha.commands.base import Command
from pgha.hosts.host import Host, Result, null_observer
from pgha.hosts.locking import Note
from pgha.hosts.processes import OnLine
from pgha.messages.errors import Unreachable
from pgha.waiting import Deadline

# The chunks that `docker save` outputs for any image.
ARCHIVE = [b"a" * 1000] * 5


@dataclass(frozen=True)
class Image:
    """A fake image, whose ID stands for its whole content."""

    id: str
    labels: dict[str, str] = field(default_factory=dict, hash=False)


@dataclass
class Registry:
    """A fake registry.

    images: the images, keyed by name.
    http: it uses plain HTTP, so only engines that list it as insecure can use it.
    """

    images: dict[str, Image] = field(default_factory=dict)
    http: bool = True


class Engine(Host):
    """A fake host with a Docker engine.

    insecure: the registries that the engine uses without TLS.
    silent: the host does not respond.
    broken: a command fails if it has any of these arguments.
    stalls_after: the number of bytes after which `docker load` hangs.
    ran: the command lines that changed something.
    """

    def __init__(self, name: str, registry: Registry, **images: Image) -> None:
        self.name, self.observer = name, null_observer
        self.registry = registry
        self.images = {tag.replace("__", ":"): image for tag, image in images.items()}
        self.insecure = ["registry:5000"]
        self.architecture = "x86_64"
        self.silent = False
        self.has_mmdebstrap = False
        self.broken: set[str] = set()
        self.stalls_after: int | None = None
        self.ran: list[str] = []
        self.arrived: Image | None = None
        self.programs = "pgvector 0.8.7-1\npgha_commit 0.6.0\n"

    def answer(self, command: Command, deadline: Deadline, on_line: OnLine | None = None) -> Result:
        if self.silent:
            raise Unreachable(f"{self.name} did not answer within {deadline}.")
        status, said = self._answer(command.words)
        return Result(status, said, "" if status == 0 else "no luck", 0.0)

    def _answer(self, words: tuple[str, ...]) -> tuple[int, str]:
        match words:
            case ("mmdebstrap", "--version"):
                return (0 if self.has_mmdebstrap else 127), ""
            case ("docker", "run", *_, "pgha-versions"):
                return 0, self.programs
            case ("id", "-u"):
                return 0, "0"
            case ("docker", "info", *_):
                return 0, json.dumps(self._info())
            case ("docker", "image", "inspect", *_, name):
                by_id = (i for i in self.images.values() if i.id == name)
                image = self.images.get(name) or next(by_id, None)
                return (1, "") if image is None else (0, json.dumps(_inspected(name, image)))
        self.ran.append(" ".join(words))
        if self.broken & set(words):
            return 1, ""
        match words:
            case ("docker", "image", "tag", name, other):
                by_id = (i for i in self.images.values() if i.id == name)
                self.images[other] = self.images.get(name) or next(by_id)
            case ("docker", "image", "push", name):
                if self._refused(name):
                    return 1, ""
                self.registry.images[name] = self.images[name]
            case ("docker", "image", "pull", name):
                if self._refused(name) or name not in self.registry.images:
                    return 1, ""
                self.images[name] = self.registry.images[name]
            case ("docker", "build", *options, "--tag", name, "-"):
                labels = dict(option.split("=", 1) for option in options if "=" in option)
                self.images[name] = Image(f"sha256:made-on-{self.name}", labels)
        return 0, ""

    def _refused(self, name: str) -> bool:
        where = name.partition("/")[0]
        return self.registry.http and ":" in where and where not in self.insecure

    def _info(self) -> dict[str, object]:
        return {
            "Name": self.name,
            "ServerVersion": "26.1.5",
            "OperatingSystem": "Debian",
            "Architecture": self.architecture,
            "NCPU": 2,
            "MemTotal": 1 << 32,
            "Driver": "overlay2",
            "DockerRootDir": "/var/lib/docker",
            "RegistryConfig": {
                "InsecureRegistryCIDRs": ["127.0.0.0/8"],
                "IndexConfigs": {name: {"Secure": False} for name in self.insecure},
            },
        }

    def stream(self, command: Command, deadline: Deadline) -> ModelStream:
        if self.silent:
            raise Unreachable(f"{self.name} did not answer within {deadline}.")
        self.ran.append(" ".join(command.words))
        return ModelStream(self, command)

    @contextlib.contextmanager
    def lock(self, cluster: str, note: Note) -> Iterator[None]:
        yield

    def close(self) -> None:
        pass


def _inspected(name: str, image: Image) -> dict[str, object]:
    # Docker 29 omits `Labels` if an image has none.
    config = {"Labels": image.labels} if image.labels else {}
    return {"Id": image.id, "RepoTags": [name], "Config": config, "Size": 5000}


class ModelStream:
    """A fake stream: `docker save` outputs a header and filler, and `docker load` reads them."""

    def __init__(self, engine: Engine, command: Command) -> None:
        self._engine = engine
        self._over = threading.Event()
        self._got = b""
        self._name = ""
        self._left: list[bytes] = []
        if command.words[0] == "sh":
            self._name = command.words[-1]
            image = engine.images[self._name]
            head = json.dumps([self._name, image.id, image.labels]).encode() + b"\n"
            self._left = [head, *ARCHIVE]

    def read(self) -> bytes:
        if self._name and len(self._left) < 3 and "save" in self._engine.broken:
            self._left.clear()
        return self._left.pop(0) if self._left else b""

    def write(self, data: bytes) -> None:
        self._got += data
        limit = self._engine.stalls_after
        if limit is not None and len(self._got) > limit:
            self._over.wait()
            raise Unreachable(f"{self._engine.name}'s program has ended.")

    def eof(self) -> None:
        pass

    def end(self) -> Result:
        if self._name:
            return Result(-15 if "save" in self._engine.broken else 0, "", "", 0.1)
        head, _, rest = self._got.partition(b"\n")
        name, image_id, labels = json.loads(head)
        if rest != b"".join(ARCHIVE) or "load" in self._engine.broken:
            return Result(1, "", "unexpected EOF", 0.1)
        self._engine.images[name] = Image(image_id, labels)
        return Result(0, "", "", 0.1)

    def close(self) -> None:
        self._over.set()
