"""Which image the tests' containers are made of: what `inv build` makes in this checkout."""

from __future__ import annotations

import os

from pgha.images.inputs import image_name
from pgha.settings.load import parse

# `leftovers` knows by the number whether the run still lives.
PREFIX = os.environ.get("PGHA_TEST_PREFIX", f"pgha-test-{os.getpid()}")
# What the image of a cluster's env file says; several checkouts on one machine each have a name.
SOURCE = {
    "DOCKER_HUB_IMAGE": "false",
    "DOCKER_HUB_IMAGE_NAME": os.environ.get("PGHA_TEST_IMAGE", "pgha/postgres-cluster"),
    "POSTGRES_VERSION": os.environ.get("PGHA_TEST_POSTGRES_VERSION", "17"),
    "UPDATE_CHECK": "off",
}
VERSION = SOURCE["POSTGRES_VERSION"]
IMAGE = image_name(parse("", source="-", environ=SOURCE))
