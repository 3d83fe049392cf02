"""Tests the manual: its commands run, the things it mentions exist, and its links resolve."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from pgha.settings.load import VARIABLES
from pgha.tasks import namespace
from pgha.tasks.topics import topic_names
from pgha.waiting import wait_until
from tests.extent import first_line
from tests.integration import forked
from tests.integration.cli.manual import DOCUMENTS, INSTALL_COMMANDS, TUTORIAL, blocks
from tests.integration.real_cluster import LIMIT_S, ROOT, VERDICT_WAIT_S, RealCluster, environment
from tests.unit.protocol.test_verbs import DECLARED

INDEX = ROOT / "docs" / "README.md"


# Global flags, which precede the command's name.
GLOBAL_FLAGS = ("--help", "--version", "--list", "--list-depth", "--dry", "-e", "-R")

# Variables that the manual mentions but that do not belong in an env file.
FOREIGN_VARIABLES = {
    *("NODE_EXTRA_CA_CERTS", "PGHA_PROXY_BIND", "PGHA_PROXY_DNS"),
    "PGHA_ENV",
    "PGHA_TIMEOUT_SCALE",
    "DATABASE_URL",
    "MINIO_BROWSER",
    "NO_COLOR",
    "PGHA_CHAOS_KEEP",
    "PGHA_SEED",
    "PGHA_TEST_IMAGE",
    "PGHA_TEST_POSTGRES_VERSION",
    "PGHA_TEST_FILE_SYSTEM",
    "PGHA_TEST_WORKERS",
    "PGHA_TEST_SSH_CONFIG",
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "CONFIG_INET_ESP",
}
# Benchmarks that take no `-e`: they create their own cluster, which they may break, or need none.
STANDALONE_BENCHMARKS = (
    "bench.commit_module",
    "bench.crowd",
    "bench.drill",
    "bench.soak",
    "bench.patroni",
    "bench.archiving",
    "bench.backups",
    "bench.shipping",
    "bench.second_repository",
    "bench.behind",
    "bench.changes",
    "bench.contents",
    "bench.faults",
    "bench.first_build",
    "bench.growth",
    "bench.heavy_writes",
    "bench.load",
    "bench.monitor",
    "bench.overload",
    "bench.undo_many",
    "bench.move",
    "bench.outside",
    "bench.upgrade",
    "bench.undo",
    "bench.receiving",
)


def code_spans() -> Iterator[tuple[Path, str, str]]:
    """Yield (document, code, line) for every inline code span outside fenced blocks."""
    for document in DOCUMENTS:
        text = re.sub(r"^```.*?^```$", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)
        for line in text.splitlines():
            for code in re.findall(r"`([^`]+)`", line):
                yield document, code, line


def mentioned_commands(program: str) -> list[str]:
    """Return the distinct command lines of a program in code spans and shell blocks."""
    lines = [code for _, code, _ in code_spans()]
    lines += [command for block in blocks("sh") for command in block.commands]
    return sorted({line for line in lines if line.startswith(f"{program} ")})


def flags_of(task: str) -> set[str]:
    """Return all long and short flags of a task."""
    names = (name for a in namespace[task].get_arguments() for name in a.names)
    return {f"-{name}" if len(name) == 1 else f"--{name}" for name in names} | {"--help"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    directory = tmp_path_factory.mktemp("docs")
    made = RealCluster("docs", directory, BACKUP_REPO=str(directory / "repository"))
    try:
        yield made
    finally:
        made.tear_down()


def succeeds(cluster: RealCluster, words: list[str]) -> bool:
    return cluster.inv(*words, check=None).code == 0


def test_shell_commands_in_the_manual_succeed_in_reading_order(cluster: RealCluster) -> None:
    # The commands of the tutorial and of the lab are run by tests/lab.
    here = (b for b in blocks("sh") if b.document != TUTORIAL and "bin/lab up" not in b.text)
    cluster.inv("setup", "--yes")
    for block in here:
        for command in block.commands:
            # `pgha` and `inv` have the same commands. The test's cluster replaces `-e prod`.
            program, *words = re.sub(r" -e prod(?!\S)", "", command).split()
            if program in ("inv", "pgha") and words[0] == "status":
                # Retry, because a node on a busy machine may miss the 3 s timeout of `status`.
                told = partial(succeeds, cluster, words)
                wait_until(
                    told, timeout_s=VERDICT_WAIT_S, what=f"«{command}» says that all is well"
                )
            elif program in ("inv", "pgha"):
                cluster.inv(*words)
            else:
                assert command in INSTALL_COMMANDS or program.startswith("bin/"), (
                    f"{block}: nobody runs {command!r}"
                )
    assert cluster.status()["verdict"] == "healthy"


def test_python_blocks_in_the_manual_run_unmodified(cluster: RealCluster, tmp_path: Path) -> None:
    if not cluster.status()["primary"]:
        cluster.inv("init")
    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "prod.env").write_text(cluster.env.read_text())
    for block in blocks("python"):
        source = block.text
        compile(source, str(block), "exec")
        name = "fabfile.py" if "namespace" in source else "script.py"
        (tmp_path / name).write_text(source)
        words = ("-m", "fabric", "--list") if name == "fabfile.py" else (name,)
        done = subprocess.run(
            (sys.executable, *words),
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=120,
            env=environment({"PYTHONPATH": str(ROOT)}),
        )
        assert (done.returncode, done.stderr) == (0, ""), block
        assert "pgha.failover" in done.stdout or done.stdout.startswith("jdbc:"), block


@first_line
@pytest.mark.parametrize("command", mentioned_commands("inv") + mentioned_commands("pgha"))
def test_every_command_in_the_manual_exists_with_its_flags(command: str) -> None:
    program, *words = command.split()
    tasks = [word for word in words if word in namespace.task_names]
    if words[0].startswith("-"):
        # A global flag of Invoke: `inv --help failover`, `inv --list`.
        assert words[0] in GLOBAL_FLAGS, command
        return
    if words[0] == "help":
        known = {"COMMAND", "CODE", "VARIABLE", *namespace.task_names, *topic_names()}
        assert {*words[1:]} <= known, command
        return
    if words[0] not in namespace.task_names:
        # A prefixed name, from the text on mounting pgha's tasks in a user's collection.
        assert words[0].rpartition(".")[2] in ("…", *namespace.task_names), command
        return
    flags = [word.split("=")[0] for word in words if re.match(r"--?[a-z]", word)]
    known = set().union(*(flags_of(task) for task in tasks))
    assert set(flags) <= known, f"{program}: {command}"


@first_line
def test_flags_in_a_command_table_row_belong_to_that_command() -> None:
    rows = 0
    for document, code, line in code_spans():
        row = re.match(r"\| `(?:inv|pgha) ([\w.-]+)", line)
        if row is None or not re.match(r"--?[a-z]", code):
            continue
        rows += 1
        assert code.split()[0] in flags_of(row[1]), f"{document.name}: {row[1]} {code}"
    assert rows


@first_line
@pytest.mark.parametrize("task", sorted(namespace.task_names))
def test_help_explains_every_flag(task: str) -> None:
    done = forked.inv(("--help", task), cwd=ROOT, limit_s=LIMIT_S, env=environment())
    assert done.code == 0
    for flag in flags_of(task) - {"--help"}:
        assert re.search(rf"{flag}\b", done.stdout), f"{task} {flag}"
    # Each flag must be followed by its description.
    for line in re.findall(r"^ +-.*$", done.stdout, re.MULTILINE):
        assert re.search(r"\S {2,}\S", line) or len(line) > 30, line


@first_line
def test_every_benchmark_in_the_manual_supports_the_help_flag() -> None:
    texts = "\n".join(document.read_text() for document in DOCUMENTS)
    modules = sorted(set(re.findall(r"python -m (bench\.\w+)", texts)))
    assert modules
    for module in modules:
        script = ROOT / f"{module.replace('.', '/')}.py"
        script = script if script.exists() else script.with_suffix("") / "__main__.py"
        done = forked.inv(("--help",), cwd=ROOT, limit_s=LIMIT_S, env=environment(), script=script)
        assert done.code == 0, f"{module}: {done.stderr}"
        assert ("-e" in done.stdout) is (module not in STANDALONE_BENCHMARKS), module


@first_line
def test_every_bin_script_in_the_manual_exists_and_is_executable() -> None:
    texts = "\n".join(document.read_text() for document in DOCUMENTS)
    programs = sorted(set(re.findall(r"(?<![\w/.])(bin/[\w-]+)(?: (--[a-z]+))?", texts)))
    assert programs
    for program, flag in programs:
        path = ROOT / program
        assert path.stat().st_mode & 0o111, program
        assert flag in path.read_text(), f"{program} {flag}"


@first_line
def test_every_variable_in_the_manual_exists() -> None:
    known = {variable.name for variable in VARIABLES} | FOREIGN_VARIABLES
    for document, code, _ in code_spans():
        for name in re.findall(r"^\*?(\w+)(?:=\S*)?$", code):
            if not re.fullmatch(r"_?[A-Z]+(_[A-Z0-9]+)+", name):
                continue
            fits = {each for each in known if each == name or each.endswith(name)}
            exact = name in known if not code.startswith("*") else bool(fits)
            assert exact, f"{document.name}: {code}"


@first_line
def test_verb_tables_in_the_manual_list_every_verb() -> None:
    texts = ((ROOT / "docs/internals" / page).read_text() for page in ("node.md", "upgrade.md"))
    tables = (text.split("| verb |")[1].split("\n\n")[0] for text in texts)
    cells = (line.split("|")[1] for table in tables for line in table.splitlines()[2:])
    named = {span.split()[0] for cell in cells for span in re.findall(r"`([^`]+)`", cell)}
    assert named == {*DECLARED}


@first_line
def test_every_source_file_in_the_manual_exists() -> None:
    for document, code, _ in code_spans():
        if re.fullmatch(r"\w+/[\w./]*(\.py|\.j2|/)", code) and (
            document.name == "architecture.md" or code.startswith(("pgha/", "tests/", "templates/"))
        ):
            # `pgha/` also names a directory in the backup repository and in a node's volume.
            if code == "pgha/":
                continue
            assert any((ROOT / base / code).exists() for base in ("", "pgha")), code


def prose(document: Path) -> str:
    return re.sub(r"^ *```.*?^ *```$", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)


def links(document: Path) -> Iterator[tuple[str, Path, str]]:
    """Yield (text, file, anchor) for each relative link in a document; the anchor may be ""."""
    for text, target in re.findall(r"\[([^\]]*)\]\(([^)]+)\)", prose(document)):
        if not target.startswith("http"):
            path, _, anchor = target.partition("#")
            yield text, (document.parent / path).resolve() if path else document, anchor


def anchors(document: Path) -> set[str]:
    """Return GitHub's anchors for the headings: "RTO and RPO" becomes `rto-and-rpo`."""
    headings = re.findall(r"^#+ (.*)$", prose(document), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@first_line
@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_link_points_to_an_existing_file_and_heading(document: Path) -> None:
    broken = [
        f"{path.name}#{anchor}"
        for _, path, anchor in links(document)
        if not path.exists() or (anchor and anchor not in anchors(path))
    ]
    assert broken == []


@first_line
def test_docs_index_leads_with_the_short_path_and_lists_the_rest_by_situation() -> None:
    first, *others = INDEX.read_text().split("\n## ")[1:]
    steps = re.findall(r"^\d\. \*\*(.*?)\.\*\*", first, re.MULTILINE)
    assert steps == ["Set up", "Connect", "Back up", "Be alerted", "Drill", "Update"]
    assert [section for section in others if not section.startswith("When ")] == []


@first_line
def test_docs_index_links_to_every_page() -> None:
    lists = (INDEX, ROOT / "docs" / "decisions" / "README.md")
    listed = {path for each in lists for _, path, _ in links(each)}
    assert {*(ROOT / "docs").rglob("*.md")} - listed == {INDEX}


@first_line
def test_every_docs_page_named_in_the_code_exists() -> None:
    folders = ("pgha", "templates", "env", "bin", "lab", "bench", "examples")
    files = (path for folder in folders for path in (ROOT / folder).rglob("*"))
    texts = (path.read_text() for path in files if path.is_file() and path.suffix != ".pyc")
    pages = {page for text in texts for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", text)}
    assert pages
    assert [page for page in pages if not (ROOT / page).exists()] == []


@first_line
def test_readme_chart_shows_the_same_medians_as_the_figures_page() -> None:
    first_table = (ROOT / "docs" / "reference" / "figures.md").read_text().split("| event |")[1]
    picture = (ROOT / "docs" / "failover.svg").read_text()
    drawn = re.findall(r">(\d+\.\d\d|over \d+) s<", picture)
    assert "](docs/failover.svg)" in (ROOT / "README.md").read_text()
    assert drawn
    assert drawn == re.findall(r"\| ([\d.]+|over \d+) \(", first_table)
