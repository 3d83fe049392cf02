"""The manual's tables have exactly the codes that `status` reports, and explain each."""

import re
from pathlib import Path

import pytest

from pgha.messages.problem import Problem
from pgha.messages.problem_codes import guide, rows
from pgha.status.fault_tolerance import needs_operator
from pgha.status.verdict import assess_cluster
from pgha.tasks.topics import explain, wrapped
from tests.unit.builders import cluster, primary, standby, witness

PACKAGE = Path(__file__).parents[3] / "pgha"
DOCS = PACKAGE.parent / "docs"
CODES = sorted({row[0] for row in rows()})
OTHER_MODULES = (
    "checks/verdict",
    "checks/managers",
    "cluster/running_command",
    "cluster/env_source",
)


def test_table_lists_exactly_the_problem_codes_in_the_source():
    files = (*PACKAGE.glob("status/*.py"), *(PACKAGE / f"{name}.py" for name in OTHER_MODULES))
    source = "".join(file.read_text() for file in files)
    listed = {row[0] for row in rows()}
    assert {*re.findall(r'(?:Problem\(\s*|\bcode = )"([a-z-]+)"', source)} - listed == set()
    whole = "".join(
        file.read_text() for file in PACKAGE.rglob("*.py") if file.stem != "problem_codes"
    )
    assert {code for code in listed if f'"{code}"' not in whole} == set()


def test_notices_are_the_codes_that_need_no_attention():
    for code, effect, _, _ in rows():
        assert needs_operator(Problem(code, None, "")) == (effect != "notice"), code


@pytest.mark.parametrize(
    ("code", "verdict"),
    [("no-quorum", "down"), ("lagging", "degraded"), ("blocked", "healthy"), ("paused", "healthy")],
)
def test_the_declared_severity_decides_the_verdict_whichever_rule_reports_the_code(
    monkeypatch, code, verdict
):
    state = cluster(primary("node-0"), standby("node-1"), witness("node-2"))
    for rule in ("all_notices", "all_node_problems"):
        with monkeypatch.context() as patch:
            patch.setattr(f"pgha.status.verdict.{rule}", lambda _: [Problem(code, None, "")])
            assert assess_cluster(state)[0] == verdict


def test_problems_that_only_commands_find_promise_no_alert():
    found = {code for code, effect, _, _ in rows() if effect == "unmonitored"}
    of_the_env_file = {"default-passwords", "other-password", "env-file-open"}
    others = {"host-lost", "proxy-outdated", "proxy-unchecked", "update-unfinished"}
    others |= {"rotation-unfinished", "ca-changing"}
    assert found == others | of_the_env_file


def sections(page):
    """Return the text below each heading, without code blocks, by GitHub's anchor."""
    prose = re.sub(r"(?ms)^ *```.*?^ *```$", "", (DOCS / page).read_text())
    _, *parts = re.split(r"(?m)^#+ (.*)$", prose)
    anchors = (re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in parts[::2])
    return dict(zip(anchors, parts[1::2], strict=True))


@pytest.mark.parametrize("code", CODES)
def test_each_code_links_to_an_existing_section_that_names_it_or_links_to_its_table(code):
    page, _, anchor = guide(code).partition("#")
    assert anchor, f"{code} links to the whole of {page}"
    found = sections(page)
    assert anchor in found, f"{page} has no heading #{anchor}"
    tables = sections("reference/problems.md")
    linked = (tables[each] for each in re.findall(r"problems\.md#([\w-]+)", found[anchor]))
    assert f"`{code}`" in "".join((found[anchor], *linked)), f"{page}#{anchor} omits {code}"


def lists_problem_codes(table):
    """Tell whether most rows begin with a code. A few codes are also names of other things."""
    cells = [line.split("|")[1] for line in table.splitlines()[2:]]
    named = [cell for cell in cells if (it := re.match(r" \[?`([\w-]+)`", cell)) and it[1] in CODES]
    return len(named) > len(cells) / 2


def test_only_the_generated_page_has_tables_of_problem_codes():
    found = {
        page.name
        for page in (DOCS.parent / "README.md", *DOCS.rglob("*.md"))
        if any(map(lists_problem_codes, re.findall(r"(?m)(?:^\|.*\n)+", page.read_text())))
    }
    assert found == {"problems.md"}


def test_help_prints_the_whole_remedy_with_links_as_paths():
    said = " ".join(explain("backup-stuck"))
    assert "its mount (docs/reference/backups.md#a-mount-is-missing)" in said
    assert "set `BACKUP_REPO` to another location, and run `pgha apply`." in said
    assert [code for code in CODES if re.search(r"\]\(|\.\.", " ".join(explain(code)))] == []


def test_help_and_the_reference_page_show_each_link_unbroken():
    reference = (DOCS / "reference" / "problems.md").read_text()
    for code in CODES:
        assert f"docs/{guide(code)}" in wrapped(explain(code))
        assert f"[`{code}`](../{guide(code)})" in reference
