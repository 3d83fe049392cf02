"""The advice of `status` for a cluster that has a repository, but no containers."""

from types import SimpleNamespace

import pytest

from pgha.cluster.procedures.diagnostics.status import _remedy_for_missing_containers
from pgha.messages.errors import Failed
from tests.unit.builders import provision_of
from tests.unit.engines import Engine, Image, Registry


@pytest.mark.parametrize(
    ("has_image", "advice"), [(False, "inv build, then inv status"), (True, "inv restore --to ")]
)
def test_a_restore_is_advised_only_if_an_image_could_read_the_volumes(
    monkeypatch, has_image, advice
):
    """A reinstallation of Docker removes the image, and leaves the data."""

    def list_repository(_):
        raise Failed("The repository is unreadable.")

    monkeypatch.setattr("pgha.cluster.repository.list_repository", list_repository)
    provision, engine = provision_of(""), Engine("db1", Registry())
    if has_image:
        engine.images[provision.image] = Image("sha256:a")
    access = SimpleNamespace(
        settings=SimpleNamespace(backup_repo="/backups"),
        provision=provision,
        topology=provision.topology,
        reach=SimpleNamespace(host=lambda _: engine),
        whole=lambda rest: SimpleNamespace(nodes=[SimpleNamespace(has_data=False)]),
    )
    assert _remedy_for_missing_containers(access, "inv start").startswith(advice)
