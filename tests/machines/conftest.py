"""Keeps these tests out of every run but `bin/test --part machines`, or one that names the file."""

import os

collect_ignore_glob = [] if os.environ.get("PGHA_TEST_MACHINES") else ["test_*.py"]
