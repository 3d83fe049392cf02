"""The oldest supported Python is the same everywhere, and an older one gets advice."""

import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
OLDEST = (ROOT / ".python-version").read_text().strip()


def test_pip_and_the_manual_ask_for_the_version_that_is_tested():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={OLDEST}"
    for page in ("README.md", "docs/tutorial.md", "docs/production.md"):
        assert f"Python {OLDEST} or later" in (ROOT / page).read_text(), page


def test_a_checkout_that_was_installed_with_an_older_python_says_what_to_do():
    older = (3, int(OLDEST.partition(".")[2]) - 1, 0)
    script = f"import sys; sys.version_info = {older}; import pgha"
    done = subprocess.run((sys.executable, "-c", script), cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 1
    assert done.stderr.startswith(f"pgha needs Python {OLDEST} or later")
    assert f"python{OLDEST} -m venv" in done.stderr
