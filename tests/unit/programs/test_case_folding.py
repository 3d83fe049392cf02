"""PostgreSQL 18 folds the case of non-ASCII letters in the C locale, but splits words wrongly."""

import os
import subprocess

from pgha.programs.sending import program

# With the character type C, version 18 fails only a search for a word beside non-ASCII punctuation.
PSQL_18 = """#!/bin/sh
case $* in
    *pg_database*) echo shop ;;
    *"to_tsvector('simple', '«"*) echo "$PGDATABASE" ;;
esac
"""


def test_a_database_with_the_character_type_c_is_listed_on_postgresql_18(tmp_path):
    (tmp_path / "psql").write_text(PSQL_18, encoding="utf-8")
    (tmp_path / "psql").chmod(0o755)
    words = (*program("case_folding.sh"), "5432", "postgres")
    environ = {"PATH": f"{tmp_path}:{os.defpath}"}
    assert subprocess.check_output(words, env=environ, text=True) == "shop\n"
