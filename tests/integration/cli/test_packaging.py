"""The wheel has everything that a checkout has, and works without a checkout."""

from __future__ import annotations

import shutil
import venv
import zipfile
from pathlib import Path

import pytest

from pgha.images.inputs import node_files
from tests.extent import first_line
from tests.integration.wheel import build_wheel, copy_of_source, install, run

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    source = copy_of_source(tmp_path_factory.mktemp("source"))
    # A user's own env file, whose passwords must not end up in the wheel.
    (source / "env" / "mine.env").write_text("POSTGRES_PASSWORD=mine\n")
    return source


@pytest.fixture(scope="module")
def wheel(source: Path) -> Path:
    return build_wheel(source)


def test_the_wheel_has_every_template_every_environment_and_the_types_marker(
    wheel: Path, source: Path
) -> None:
    names = set(zipfile.ZipFile(wheel).namelist())
    wanted = {f"pgha/templates/{path.name}" for path in (source / "templates").glob("*.j2")}
    wanted |= {f"pgha/templates/pgpool/{p.name}" for p in (source / "templates/pgpool").iterdir()}
    wanted |= {"pgha/env/default.env", "pgha/env/ha.env"}
    assert "pgha/templates/Dockerfile.j2" in wanted
    assert wanted | {"pgha/py.typed"} <= names
    assert "pgha/env/mine.env" not in names


@first_line
def test_the_wheel_has_every_module(wheel: Path, source: Path) -> None:
    names = set(zipfile.ZipFile(wheel).namelist())
    modules = {path.relative_to(source).as_posix() for path in (source / "pgha").rglob("*.py")}
    assert modules <= names


def test_installed_wheel_works_in_a_tasks_file_without_a_checkout(
    wheel: Path, tmp_path: Path
) -> None:
    python = str(install(wheel, tmp_path / "venv") / "python")
    (tmp_path / "tasks.py").write_text("from pgha.tasks import namespace\n")

    listed = run(str(tmp_path / "venv/bin/inv"), "--list", cwd=tmp_path)
    assert {"failover", "init", "status"} <= set(listed.split())

    script = (
        "from pgha.settings import parse\n"
        "from pgha.images.inputs import build_inputs, node_files\n"
        "settings = parse('', source='-', environ={'DOCKER_HUB_IMAGE': 'false'})\n"
        "print(*sorted(node_files()), build_inputs(settings, node_files()).tag)\n"
    )
    *files, tag = run(python, "-c", script, cwd=tmp_path).split()
    assert (files, tag) == (sorted(node_files()), "pgha/postgres-cluster:built-17")
    assert "commands/__init__.py" in files


def test_virtualenv_interrupted_before_pip_was_installed_is_completed(
    source: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(source, tmp_path / "checkout")
    (tmp_path / "checkout/bin").mkdir()
    shutil.copy(ROOT / "bin/have-venv", tmp_path / "checkout/bin")
    shutil.copy(ROOT / ".python-version", tmp_path / "checkout")
    venv.create(tmp_path / "checkout/.venv", symlinks=True)
    (tmp_path / "checkout/.venv/bin/activate").unlink()
    # Installing the dependencies would take half a minute, and test nothing new.
    monkeypatch.setenv("PIP_NO_DEPS", "1")
    run("bin/have-venv", cwd=tmp_path / "checkout")
    assert "pgha" in run(".venv/bin/pip", "list", cwd=tmp_path / "checkout")
