"""What `build` says about a finished image."""

from pgha.images.review import image_warnings
from pgha.protocol.versions import parse_programs
from pgha.settings.load import parse


def warnings(programs, env=""):
    return [*image_warnings(parse_programs(programs), parse(env, source="-", environ={}))]


def test_a_complete_image_with_all_fixes_causes_no_warning():
    assert warnings("PostgreSQL 17.12-0+deb13u1\npgvector 0.8.7-1\npgha_commit 0.6.0") == []


def test_pgdg_is_advised_only_if_it_is_off_and_could_help():
    old = "pgvector 0.8.0-1\npgha_commit 0.6.0"
    (warning,) = warnings(old)
    assert "pgvector 0.8.0-1" in warning
    assert "set PGDG=on" in warning
    assert "PGDG" not in warnings(old, "PGDG=on")[0]
    assert "PGDG" not in warnings("OpenSSH 1:10.0p1-7")[0]


def test_nothing_is_omitted_silently():
    assert [each.split()[4] for each in warnings("PostgreSQL 19.0-1")] == ["pgvector,", "commit"]
    assert len(warnings("PostgreSQL 19.0-1", "COMMIT_MODULE=off")) == 1
