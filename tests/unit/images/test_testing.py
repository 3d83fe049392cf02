from __future__ import annotations

import pytest

from pgha.images.inputs import about_testing, base_name, image_name
from pgha.settings.load import parse


def settings(text):
    return parse(f"DOCKER_HUB_IMAGE=false\n{text}", source="-", environ={})


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        ("", False),
        ("POSTGRES_VERSION=18", True),
        ("POSTGRES_VERSION=18\nPGDG=on", False),
        ("BASE_IMAGE=debian:testing-slim", True),
    ],
)
def test_debian_testing_gets_a_warning(text, warns):
    assert bool(about_testing(settings(text))) == warns


def test_an_existing_image_keeps_its_suite_and_its_name():
    before, after = settings("POSTGRES_VERSION=18"), settings("POSTGRES_VERSION=18\nPGDG=on")
    assert (base_name(before), base_name(after)) == ("pgha-base:forky", "pgha-base:trixie")
    assert image_name(before) == "pgha/postgres-cluster:built-18" != image_name(after)
