"""`build` and `setup` sync a new image, and replace one that a power cut has emptied."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgha.cluster.procedures.provision import hosts, setup
from pgha.images import durability, on_host
from pgha.messages.errors import Failed
from tests.unit.builders import provision_of


@pytest.fixture
def site(monkeypatch):
    """One host. empty: what the next checks find; log: what was done there."""
    site = SimpleNamespace(empty=[], log=[])

    def run(command, **_):
        line, found = " ".join(command.words), ""
        if "sync -f" in line:
            site.log.append("sync")
            found = f"/usr {site.empty.pop(0)}"
        elif "--force" in line:
            site.log.append("remove")
        return SimpleNamespace(stdout=found, stderr="", status=0)

    def build(*_, **__):
        site.log.append("deliver")
        return SimpleNamespace(done=("a step",))

    site.host, site.provision = Mock(run=run), (provision := provision_of(""))
    reach = SimpleNamespace(host=lambda _: site.host)
    site.context = Mock(
        access=Mock(reach=reach, settings=provision.settings, topology=provision.topology),
        changing=Mock(locked=lambda *_, **__: nullcontext()),
    )
    monkeypatch.setattr(durability, "find_image", lambda *_: SimpleNamespace(id="sha256:a"))
    monkeypatch.setattr(hosts, "build", build)
    return site


@pytest.mark.parametrize(
    ("empty", "done"),
    [
        (["", ""], "sync deliver sync"),
        (["/usr/bin/psql", ""], "sync remove deliver sync"),
        (["", "/usr/bin/psql", ""], "sync deliver sync remove deliver sync"),
    ],
    ids=["intact", "damaged before", "delivered onto damaged layers"],
)
def test_build_leaves_an_intact_image_on_the_disk(site, empty, done):
    site.empty += empty
    hosts.deliver_image(site.context, fresh=False, dry_run=False)
    assert site.log == done.split()


def test_setup_does_not_accept_a_damaged_image_that_the_host_lists(monkeypatch, site):
    site.empty.append("/usr/bin/psql")
    monkeypatch.setattr(setup, "_all_have_the_image", lambda _: "remove" not in site.log)
    found = Mock(plan=Mock(stages=()), site=Mock(hosts=()))
    phases = setup.host_preparation_phases(site.context, found)
    assert hosts.build_image in [phase.func for phase in phases]


@pytest.mark.parametrize(
    "failure",
    [
        SimpleNamespace(stdout="", stderr="Error response from daemon: no space", status=125),
        SimpleNamespace(stdout="/usr", stderr="sync: Input/output error", status=1),
    ],
    ids=["no container starts", "sync fails"],
)
def test_an_image_that_cannot_be_synced_is_kept_and_reported(site, failure):
    host = Mock(run=Mock(side_effect=[SimpleNamespace(stdout=""), failure]))
    with pytest.raises(Failed) as raised:
        durability.sync_or_discard_on_host(host, "shop", "image")
    assert raised.value.details == (failure.stderr,)
    assert not any("--force" in call.args[0].words for call in host.run.call_args_list)


@pytest.fixture
def copy(monkeypatch, site):
    """Copy the image to a host that lists the same one, until that is removed."""

    def find_image(host, _):
        is_removed = host is site.host and site.log[-1] == "remove"
        return None if is_removed else SimpleNamespace(content="the same")

    monkeypatch.setattr(on_host, "find_image", find_image)
    monkeypatch.setattr(on_host, "relay", lambda *_: site.log.append("deliver"))
    return lambda: on_host.copy_image(Mock(), site.host, site.provision, print)


@pytest.mark.parametrize(
    ("empty", "done"),
    [
        ([""], "sync"),
        (["/etc/passwd", ""], "sync remove deliver sync"),
        (["/etc/passwd", "/etc/passwd", ""], "sync remove deliver sync remove deliver sync"),
    ],
    ids=["intact", "damaged before", "delivered onto damaged layers"],
)
def test_a_copy_to_one_host_leaves_an_intact_image_on_the_disk(site, copy, empty, done):
    site.empty += empty
    copy()
    assert site.log == done.split()


def test_a_copy_that_is_damaged_every_time_fails(site, copy):
    site.empty += ["/etc/passwd"] * 3
    with pytest.raises(Failed, match="damaged again"):
        copy()
