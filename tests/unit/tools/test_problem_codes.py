"""The manual's table has exactly the codes that `status` reports."""

import re
from pathlib import Path

from pgha.problem import Problem
from pgha.status.margin import needs_a_person
from tools.problem_codes import rows

PACKAGE = Path(__file__).parents[3] / "pgha"
ELSEWHERE = ("checks/verdict", "checks/managers", "cluster/running", "cluster/env_source")


def test_every_code_is_in_the_table_and_no_other():
    files = (*PACKAGE.glob("status/*.py"), *(PACKAGE / f"{name}.py" for name in ELSEWHERE))
    source = "".join(file.read_text() for file in files)
    listed = {row[0] for row in rows()}
    assert {*re.findall(r'(?:Problem\(\s*|\bcode = )"([a-z-]+)"', source)} - listed == set()
    whole = "".join(file.read_text() for file in PACKAGE.rglob("*.py"))
    assert {code for code in listed if f'"{code}"' not in whole} == set()


def test_notices_are_the_codes_that_need_no_attention():
    for code, effect, _, _ in rows():
        assert needs_a_person(Problem(code, None, "")) == (effect != "notice"), code
