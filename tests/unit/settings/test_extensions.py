"""Tests the variable EXTENSIONS."""

import pytest

from pgha.images.inputs import build_inputs, image_name
from pgha.messages.errors import Usage
from pgha.settings import server_settings
from pgha.settings.load import parse
from pgha.settings.server_settings import with_extension_settings


def settings(**values):
    return parse("", source="-", environ={"DOCKER_HUB_IMAGE": "false", **values})


@pytest.mark.parametrize(
    ("word", "advice"),
    [
        ("postgiss", "did you mean postgis"),
        ("pgcron", "did you mean pg_cron"),
        ("postgresql-17-cron", "did you mean pg_cron?"),
        ("postgresql-17-pgvector", "did you mean vector"),
        ("zombodb", "EXTRA_PACKAGES"),
    ],
)
def test_a_wrong_name_gets_a_suggestion(word, advice):
    with pytest.raises(Usage) as error:
        settings(EXTENSIONS=f"vector,{word}")
    assert advice in " ".join((error.value.message, *error.value.details))


@pytest.mark.parametrize("version", ["17", "18"])
def test_the_packages_follow_the_major_version(version):
    chosen = settings(EXTENSIONS="PostGIS, pg_cron", POSTGRES_VERSION=version)
    dockerfile = build_inputs(chosen, {}).dockerfile
    assert f"postgresql-{version}-cron postgresql-{version}-postgis-3;" in dockerfile
    assert "trusted = true" not in dockerfile


def test_only_extensions_that_change_the_image_change_its_name():
    names = [image_name(settings(EXTENSIONS=each)) for each in ("", "pg_trgm,dblink", "vector")]
    assert names[0] == names[1] != names[2]


def test_libraries_are_added_once_to_those_that_the_user_preloads():
    own = server_settings.parse(
        "shared_preload_libraries = 'auto_explain'\ncron.use_background_workers = off", "file"
    )
    merged = with_extension_settings(own, ("pg_cron", "postgis"))
    assert merged.values["shared_preload_libraries"] == "auto_explain, pg_cron"
    assert merged.values["cron.use_background_workers"] == "off"
    assert with_extension_settings(merged, ("pg_cron",)) == merged
