"""Tests the README's quick start from a wheel: a Django project, a failover, and `destroy`."""

from __future__ import annotations

import http.client
import itertools
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from pgha.settings.load import load
from pgha.waiting import wait_until
from tests.applications.writers import IMAGE, build
from tests.client.engine import docker
from tests.integration.image import PREFIX, SOURCE
from tests.integration.real_cluster import LIMIT_S, VERDICT_WAIT_S, environment
from tests.integration.wheel import build_and_install


class ProjectFolder:
    """An empty project directory.

    Its name prefixes the cluster's name, which identifies leftovers.
    """

    def __init__(self, place):
        self._programs, self.path = build_and_install(place), place / PREFIX
        self.path.mkdir()

    def pgha(self, *words):
        done = subprocess.run(
            (self._programs / "pgha", *words),
            cwd=self.path,
            env=environment({**SOURCE, "MEMORY_MB": "1024"}),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
        )
        assert done.returncode == 0, done
        return done.stdout


@pytest.fixture
def folder(tmp_path):
    made = ProjectFolder(tmp_path)
    made.pgha("new", "prod")
    made.settings = load("prod", environ=SOURCE, cwd=made.path)
    made.name = made.settings.compose_project_name
    try:
        yield made
    finally:
        for name in cluster_object_names(made, "ps", "-a", "--format", "{{.Names}}"):
            docker("rm", "-f", name)
        for name in cluster_object_names(made, "network", "ls", "--format", "{{.Name}}"):
            docker("network", "rm", name)
        shutil.rmtree(made.settings.volume_root, ignore_errors=True)


def cluster_object_names(folder, *words):
    return [name for name in docker(*words).split() if name.startswith(f"{folder.name}-")]


def try_sign_up(address, name):
    connection = http.client.HTTPConnection(address, 8000, timeout=60)
    try:
        connection.request("GET", f"/{name}")
        return connection.getresponse().status == 200
    except OSError:
        return False  # The application is still starting.
    finally:
        connection.close()


def test_quick_start_yields_a_django_project_that_survives_a_failover(folder):
    folder.pgha("setup", "-e", "prod", "--yes")
    assert json.loads(folder.pgha("setup", "-e", "prod", "--json"))["steps"] == []
    (folder.path / "app.env").write_text(folder.pgha("db.create", "shop", "-e", "prod"))

    build(folder.settings)
    app = f"{folder.name}-app"
    how = ("--network", f"{folder.name}-frontend", "--env-file", str(folder.path / "app.env"))
    manage = (*how, IMAGE, "python3", "/shop/manage.py")
    assert "Applying auth.0001_initial... OK" in docker("run", "--rm", *manage, "migrate")
    docker("run", "-d", "--name", app, *manage, "runserver", "--noreload", "0.0.0.0:8000")
    address = docker(
        "inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", app
    )
    names, acknowledged = (f"user{n}" for n in itertools.count()), set()

    def serves():
        for name in itertools.islice(names, 5):
            wait_until(
                lambda n=name: try_sign_up(address.strip(), n), timeout_s=VERDICT_WAIT_S, what=name
            )
            acknowledged.add(name)

    serves()
    folder.pgha("failover", "-e", "prod")
    serves()
    docker("kill", f"{folder.name}-node-1")
    serves()
    users = folder.pgha("psql", "shop", "-e", "prod", "-c", "COPY auth_user (username) TO STDOUT")
    assert {*users.split()} == acknowledged

    docker("rm", "-f", app)
    folder.pgha("destroy", "--data", "--yes", "-e", "prod")
    assert cluster_object_names(folder, "ps", "-a", "--format", "{{.Names}}") == []
    assert cluster_object_names(folder, "network", "ls", "--format", "{{.Name}}") == []
    assert not Path(folder.settings.volume_root).exists()
