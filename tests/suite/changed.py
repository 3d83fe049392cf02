"""Prints the test files for the uncommitted or unmerged change, and how long they will take."""

import ast
import functools
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.suite import durations
from tests.suite.sources import EXAMPLES, FEATURES, FOLDERS, SIMULATIONS, TREES

ROOT = Path(__file__).parents[2]
# These files only select tests and record their results, and have unit tests.
RUNNER = "tests/suite/"
NAMED_FILES = 10


def git(*words: str, root: Path = ROOT, **variables: str) -> str:
    env = os.environ | variables
    return subprocess.run(
        ("git", *words), cwd=root, env=env, capture_output=True, text=True, check=True
    ).stdout


def default_base(root: Path = ROOT) -> str:
    refs = git("for-each-ref", "--format=%(refname:short)", root=root).split()
    return next((each for each in ("origin/main", "main") if each in refs), "HEAD")


def changed_files(base: str = "", root: Path = ROOT) -> set[str]:
    """Return the files that differ from `base`; by default, from the start of this branch."""
    base = base or default_base(root)
    differing = git("diff", "-z", "--name-only", "--no-renames", "--merge-base", base, root=root)
    new = git("ls-files", "-z", "--others", "--exclude-standard", root=root)
    return set(filter(None, (differing + new).split("\0")))


def expand(patterns: str) -> set[str]:
    """Return the test files that the patterns name. Raises LookupError for one that names none."""
    found = set[str]()
    for pattern in patterns.split():
        places = ROOT.glob("tests/" + re.sub("^i/", "integration/", pattern))
        files = [f for at in places for f in (at.rglob("test_*.py") if at.is_dir() else [at])]
        if not files:
            raise LookupError(f"tests/suite/sources.py: no test matches {pattern}")
        found.update(file.relative_to(ROOT).as_posix() for file in files)
    return found


def patterns_for(source: str) -> str:
    """Return the patterns for a file outside tests/. Raises KeyError if its folder has no entry."""
    if source.endswith(".md"):
        return f"{TREES['docs']} {EXAMPLES.get(source, '')}"
    for folder, patterns in TREES.items():
        if source.startswith(f"{folder}/"):
            return patterns
    is_product = source.startswith(("pgha/", "templates/"))
    named = (tests for words, tests in FEATURES.items() if is_product and re.search(words, source))
    return " ".join((FOLDERS[Path(source).parent.as_posix()], *named))


def users_of(helpers: set[str]) -> set[str]:
    """Return the test files that are among these files of tests/, or depend on one of them."""
    imports = _imports()
    found = set(helpers)
    while more := {name for name in imports.keys() - found if imports[name] & found}:
        found |= more
    # A conftest.py applies to its folder, and so does a file that is read rather than imported.
    unimported = (f for f in helpers if not any(f in each for each in imports.values()))
    for file in (*(f for f in found if f.endswith("/conftest.py")), *unimported):
        if not Path(file).name.startswith("test_"):
            folder = next(at for at in Path(file).parents if any((ROOT / at).glob("**/test_*.py")))
            found |= {name for name in imports if Path(name).is_relative_to(folder)}
    return {name for name in found & imports.keys() if Path(name).name.startswith("test_")}


def unaffected_by(changed: set[str]) -> set[str]:
    """Return the test files on containers that use none of these files.

    Unlike the map, this is no estimate: it is empty unless only tests and documents have changed.
    """
    imports = _imports()
    tests = {name for name in imports if Path(name).name.startswith("test_")}
    used = {file for file in changed if not file.endswith(".md")}
    if documents := changed - used:
        names = re.compile("|".join(re.escape(f'{Path(file).name}"') for file in documents))
        used |= expand(" ".join(map(patterns_for, documents)))
        used |= {name for name in imports if names.search((ROOT / name).read_text())}
    used = {file for file in used if not file.startswith(RUNNER)}
    if used - tests.union(*imports.values()):
        return set()
    return tests - expand("unit") - users_of(used)


@functools.cache
def _imports() -> dict[str, set[str]]:
    files = ROOT.glob("tests/**/[!.]*.py")  # An editor's lock file may be a dangling link.
    return {file.relative_to(ROOT).as_posix(): set(_imported_files(file)) for file in files}


def _imported_files(file: Path) -> Iterable[str]:
    for node in ast.parse(file.read_text(), file).body:
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("tests"):
            module = Path(*node.module.split("."))
            for each in (*module.parents[:-1], module, *(module / n.name for n in node.names)):
                yield from (f"{each}.py", f"{each}/__init__.py")


def select(changed: set[str]) -> set[str]:
    """Return the test files for these changed files: the quick unit tests, and those mapped."""
    helpers = {file for file in changed if file.startswith("tests/")}
    # The folder of a deleted file may be gone from the map.
    sources = (
        f for f in changed - helpers if (ROOT / f).exists() or f"{Path(f).parent}" in FOLDERS
    )
    helpers = {file for file in helpers if not file.startswith(RUNNER)}
    mapped = expand(" ".join(map(patterns_for, sources))) | (helpers and users_of(helpers))
    # Only `bin/test --part machines` runs these.
    mapped = {file for file in mapped if not file.startswith("tests/machines/")}
    return changed and mapped | (expand("unit") - expand(SIMULATIONS))


def main(workers: str, base: str = "") -> None:
    try:
        base = base or default_base()
        changed = changed_files(base)
        files = select(changed)
    except subprocess.CalledProcessError as error:
        sys.exit(error.stderr.strip())
    except KeyError as error:
        sys.exit(f"Add the folder {error} to tests/suite/sources.py, or have Git ignore it.")
    except LookupError as error:
        sys.exit(str(error))
    except SyntaxError as error:
        sys.exit(f"{error.filename}, line {error.lineno}: {error.msg}")
    if outside := sorted(file for file in files if file.split("/")[1] not in durations.PARTS):
        sys.exit(f"No tier runs {outside[0]}. Move it to one of: {', '.join(durations.PARTS)}.")
    names = ", ".join(sorted(changed)[:NAMED_FILES]) or "nothing"
    more = f" and {len(changed) - NAMED_FILES} more" * (len(changed) > NAMED_FILES)
    print(f"Changed since {base}: {names}{more}.", file=sys.stderr)
    print(durations.estimate(files, int(workers), durations.recorded()), file=sys.stderr)
    print("The selected files are listed in build/changed.", file=sys.stderr)
    print(*sorted(files), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
