"""An image states its release; one that does not is recognized by what it lacks."""

import subprocess
from dataclasses import replace

import pytest

from pgha import __version__
from pgha.images.inputs import build_inputs
from pgha.node.verbs.verbs import run
from pgha.programs.sending import program
from pgha.protocol import old_images, paths, verbs
from pgha.protocol.calls import Operation
from pgha.protocol.releases import FIRST, V0_1, V0_2, V0_4, V0_5, V0_6, V0_7, parse_release
from pgha.protocol.report import Assignment, Report
from tests.unit.builders import provision
from tests.unit.pinned.releases import RELEASES

SILENT = Report("db1", Assignment())
CURRENT = replace(SILENT, release=__version__)


class FromTheFuture(Operation, since=V0_7._replace(minor=99)):
    """A verb that no image has."""


@pytest.mark.parametrize(
    ("commit", "release"),
    list(zip(RELEASES, (FIRST, V0_1, V0_2, V0_2, V0_4, V0_5, V0_6), strict=True)),
)
def test_the_image_of_an_earlier_release_is_recognized_by_its_files(commit, release):
    files = subprocess.check_output(("git", "ls-tree", "-r", "--name-only", commit), text=True)
    assert old_images.release_of([f"/usr/lib/pgha/{each}" for each in files.split()]) == release


def test_a_new_image_states_its_release_and_needs_no_marker(tmp_path):
    files = build_inputs(provision().settings, {}).files
    (stated,) = (each for each in files if each.path == f"rootfs{paths.RELEASE}")
    (tmp_path / "release").write_bytes(stated.content)
    words = (*program("image_release.sh"), str(tmp_path / "release"), "/no/marker")
    output = subprocess.check_output(words, text=True)
    assert old_images.release_of(output.split()) == parse_release(__version__)


def test_every_verb_declares_a_first_release_that_exists():
    assert len(verbs.BY_NAME) > 100
    for name, verb in verbs.BY_NAME.items():
        assert vars(verb)["first_release"] <= parse_release(__version__), name


@pytest.mark.parametrize("verb", [verbs.CancelBackup, verbs.Verify, verbs.Drill, verbs.Pause])
def test_a_stated_release_decides_whatever_else_the_report_lacks(verb):
    assert old_images.knows(CURRENT, verb)
    assert not old_images.knows(SILENT, verb)
    assert not old_images.knows(replace(CURRENT, release="0.1.0"), verb)


@pytest.mark.parametrize("report", [SILENT, CURRENT])
def test_a_verb_of_a_later_release_is_refused_before_it_is_sent(report):
    old_images.require_verbs([(report, verbs.Crash)])
    assert not old_images.knows(report, FromTheFuture)
    with pytest.raises(old_images.OldImage, match="image of db1 is too old") as refusal:
        old_images.require_verbs([(report, FromTheFuture)])
    assert refusal.value.details == ("It needs the image of pgha 0.99.0 or later.",)


@pytest.mark.parametrize(
    ("verb", "arguments", "is_unsupported"),
    [("levitate", {}, True), ("lease", {"token": "t", "height": "3"}, True), ("lease", {}, False)],
)
def test_a_node_says_whether_it_lacks_something_or_got_a_damaged_call(
    verb, arguments, is_unsupported
):
    _, reply = run(verb, arguments, report=False)
    assert old_images.is_unsupported(reply) == is_unsupported
    # Earlier versions of pgha read only the code and the text.
    del reply["unsupported"]
    assert old_images.is_unsupported(reply) == is_unsupported
