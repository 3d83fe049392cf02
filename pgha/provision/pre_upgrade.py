"""Names the image that a cluster used before a major upgrade.

No I/O.
"""

from __future__ import annotations

from pgha.settings.variables import Settings

# The labels of the container that holds the image: its major version, and the upgrade's stamp.
ROLLBACK_MAJOR_LABEL, ROLLBACK_STAMP_LABEL = "io.pgha.rollback.major", "io.pgha.rollback.stamp"


def holder_name(container: str) -> str:
    """Return the name of the container that keeps a node's old image in use. It never runs."""
    return f"{container}-rollback"


def pre_upgrade_image(cluster: str, major: int) -> str:
    """Return the pre-upgrade image's name, such as `localhost/pgha-earlier/shop:17`.

    The `localhost` prefix ensures that the name never refers to a third party's registry.
    """
    return f"localhost/pgha-earlier/{as_repository_name(cluster)}:{major}"


def as_repository_name(cluster: str) -> str:
    """Return a cluster's name in a form that Docker accepts in the name of an image."""
    return "-".join(filter(None, cluster.lower().replace("_", "-").replace(".", "-").split("-")))


def pre_upgrade_variables(settings: Settings, major: int) -> dict[str, str]:
    """Return the variables to override so that a cluster runs the pre-upgrade image."""
    now, then = f"postgresql-{settings.postgres_version}-", f"postgresql-{major}-"
    packages = " ".join(name.replace(now, then) for name in settings.extra_packages)
    return {
        "POSTGRES_VERSION": str(major),
        "DOCKER_HUB_IMAGE": "true",
        "DOCKER_HUB_IMAGE_NAME": pre_upgrade_image(settings.compose_project_name, major).split(":")[
            0
        ],
        "DOCKER_HUB_IMAGE_VERSION": str(major),
        **({"EXTRA_PACKAGES": packages} if packages else {}),
    }
