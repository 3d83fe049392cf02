"""Templates: found in the checkout or in the installed package, rendered strictly."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import jinja2


def render(template: str, **values: object) -> str:
    """The text of `templates/<template>` with these values; a missing value is an error."""
    return _compiled(template).render(values)


@cache
def _compiled(template: str) -> jinja2.Template:
    import jinja2  # 30 ms that only build and init pay

    environment = jinja2.Environment(
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        autoescape=False,
    )
    return environment.from_string(text_of(template))


def text_of(name: str) -> str:
    """Read a file of templates/, which lies within an installed package and beside a checkout."""
    package = Path(__file__).parents[1]
    inside = package / "templates" / name
    place = inside if inside.is_file() else package.parent / "templates" / name
    return place.read_text(encoding="utf-8")
