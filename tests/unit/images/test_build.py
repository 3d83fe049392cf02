"""`build` against fake Docker engines: every host gets the same image, despite failures."""

from __future__ import annotations

import pytest

from pgha.images import on_host as image
from pgha.images.base import require_same_architecture
from pgha.images.build import build
from pgha.images.inputs import BASE_LABEL, BUILD_LABEL, build_inputs, node_files
from pgha.messages.errors import Failed, PghaError, Refused
from pgha.operations.execute import Listener, Outcome, StepDone
from pgha.operations.plan import Step
from pgha.settings.load import Settings, parse
from pgha.settings.topology import topology
from tests.unit.engines import Engine, Image, Registry

NAMES = ("node-0", "node-1", "node-2")
NAME = "pgha/postgres-cluster:built-17"
BASE = Image("sha256:base")


def settings(**values: str) -> Settings:
    ours = {
        "MODE": "ha",
        "WITNESS_NODE": "node-2",
        "DOCKER_HUB_IMAGE": "false",
        "DOCKER_REGISTRY_HOST": "registry",
        **values,
    }
    return parse("", source="-", environ=ours)


def up_to_date_image(image_id: str = "sha256:built") -> Image:
    digest = build_inputs(settings(), node_files()).digest
    return Image(image_id, {BUILD_LABEL: digest, BASE_LABEL: BASE.id})


class RecordingListener(Listener):
    """A listener that records the events it receives."""

    def __init__(self) -> None:
        self.finished_steps: list[str] = []
        self.failed_steps: list[str] = []
        self.sent: dict[str, int] = {}

    def finished(self, done: StepDone) -> None:
        self.finished_steps.append(done.step.title)

    def failed(self, step: Step) -> None:
        self.failed_steps.append(step.title)

    def moved(self, name: str, sent_bytes: int, total_bytes: int | None) -> None:
        self.sent[name] = sent_bytes


class Site:
    """Three fake hosts and a registry, on which a test runs `build`."""

    def __init__(self, **values: str) -> None:
        self.settings = settings(**values)
        self.registry = Registry()
        self.engines = {name: Engine(name, self.registry) for name in NAMES}
        self.engines["node-0"].images["pgha-base:trixie"] = BASE
        self.heard = RecordingListener()

    def host(self, node: str) -> Engine:
        return self.engines[node]

    def build(self, *, fresh: bool = False, dry_run: bool = False) -> Outcome:
        nodes = topology(self.settings)
        return build(self, self.settings, nodes, self.heard, dry_run, fresh=fresh)

    def failure(self) -> PghaError:
        with pytest.raises(PghaError) as caught:
            self.build()
        return caught.value

    @property
    def ids(self) -> dict[str, str]:
        """The ID of each host's image with the node image's name."""
        return {n: e.images[NAME].id for n, e in self.engines.items() if NAME in e.images}

    @property
    def ran(self) -> int:
        return sum(len(engine.ran) for engine in self.engines.values())


EACH_DISTRIBUTION = pytest.mark.parametrize("way", ["registry", "ssh"])


@EACH_DISTRIBUTION
def test_image_is_built_once_and_every_host_gets_the_same_one(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    outcome = site.build()
    assert site.ids == dict.fromkeys(NAMES, "sha256:made-on-node-0")
    assert sum("docker build" in line for e in site.engines.values() for line in e.ran) == 1
    assert set(site.heard.finished_steps) == set(outcome.plan.titles)


def test_build_warns_of_a_fix_that_it_could_not_get() -> None:
    site = Site()
    site.engines["node-0"].programs = "pgvector 0.8.0-1\npgha_commit 0.6.0"
    (note,) = site.build().plan.notes
    assert "CVE-2026-103484" in note


@EACH_DISTRIBUTION
def test_second_build_changes_nothing(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    site.build()
    before = site.ran
    outcome = site.build()
    assert outcome.plan.title == f"The image {NAME} is up to date."
    assert site.ran == before


@EACH_DISTRIBUTION
def test_image_is_sent_only_to_the_host_that_lacks_it(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    for name in ("node-0", "node-1"):
        site.engines[name].images[NAME] = up_to_date_image()
    site.build()
    assert site.ids == dict.fromkeys(NAMES, "sha256:built")
    assert site.engines["node-1"].ran == []
    assert not any("docker build" in line for e in site.engines.values() for line in e.ran)


@EACH_DISTRIBUTION
def test_separately_built_images_are_replaced_by_the_first_hosts_image(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    for name in NAMES:
        site.engines[name].images[NAME] = up_to_date_image(f"sha256:{name}")
    site.build()
    assert set(site.ids.values()) == {"sha256:node-0"}


@EACH_DISTRIBUTION
def test_host_that_has_the_image_under_another_name_only_tags_it(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    for name, tag in (("node-0", NAME), ("node-1", NAME), ("node-2", "another:1")):
        site.engines[name].images[tag] = up_to_date_image()
    outcome = site.build()
    assert outcome.plan.titles == ("Tag the image on node-2",)
    assert site.ids == dict.fromkeys(NAMES, "sha256:built")


def test_fresh_build_runs_even_if_every_host_has_the_image() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    for name in NAMES:
        site.engines[name].images[NAME] = up_to_date_image()
    assert site.build().plan.stages == ()
    made = site.build(fresh=True, dry_run=True).plan
    assert made.titles[0] == "Build the image pgha/postgres-cluster:built-17 on node-0"
    assert "--no-cache" in made.stages[0][0].commands()[-1].words


@pytest.mark.parametrize("published", ["false", "true"])
def test_compiled_programs_are_reused_unless_the_image_may_have_been_pulled(published) -> None:
    site = Site(DOCKER_HUB_IMAGE=published, DOCKER_HUB_IMAGE_VERSION="built-17")

    def words():
        return site.build(fresh=True, dry_run=True).plan.stages[0][0].commands()[-1].words

    assert "--build-arg" not in words()
    site.engines["node-0"].images[NAME] = up_to_date_image()
    assert (f"PREVIOUS={NAME}" in words()) == (published == "false")


def test_image_built_from_other_files_is_rebuilt() -> None:
    site = Site()
    older = Image("sha256:older", {BUILD_LABEL: "of other files", BASE_LABEL: BASE.id})
    for name in NAMES:
        site.engines[name].images[NAME] = older
    site.build()
    assert site.ids == dict.fromkeys(NAMES, "sha256:made-on-node-0")


def test_image_on_an_older_base_is_rebuilt() -> None:
    """A base image that was downloaded again has newer packages."""
    site = Site()
    for engine in site.engines.values():
        engine.images[NAME] = up_to_date_image()
    site.engines["node-0"].images["pgha-base:trixie"] = Image("sha256:newer-base")
    site.build()
    assert set(site.ids.values()) == {"sha256:made-on-node-0"}


def test_image_is_built_on_the_host_that_has_the_base() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    site.engines["node-1"].images["pgha-base:trixie"] = site.engines["node-0"].images.popitem()[1]
    site.build()
    assert set(site.ids.values()) == {"sha256:made-on-node-1"}


@EACH_DISTRIBUTION
def test_unreachable_host_does_not_block_the_others_and_is_reported(way: str) -> None:
    site = Site(IMAGE_DISTRIBUTION=way)
    site.engines["node-0"].silent = True
    site.engines["node-1"].images["pgha-base:trixie"] = BASE
    failure = site.failure()
    assert isinstance(failure, Failed)
    assert "node-0 did not answer" in failure.message
    assert f"{NAME} is present on node-1 and node-2." in failure.details
    assert site.ids == dict.fromkeys(("node-1", "node-2"), "sha256:made-on-node-1")


def test_build_is_refused_if_one_host_is_unreachable_and_the_rest_are_up_to_date() -> None:
    site = Site()
    for name in ("node-0", "node-1"):
        site.engines[name].images[NAME] = up_to_date_image()
    site.engines["node-2"].silent = True
    failure = site.failure()
    assert isinstance(failure, Refused)
    assert (failure.exit_code, site.ran) == (3, 0)


def test_build_is_refused_if_no_host_responds() -> None:
    site = Site()
    for engine in site.engines.values():
        engine.silent = True
    failure = site.failure()
    assert isinstance(failure, Refused)
    assert "node-2 did not answer within 20 s." in failure.details


def test_push_from_an_https_only_engine_suggests_insecure_registries() -> None:
    site = Site()
    for engine in site.engines.values():
        engine.insecure = []
    failure = site.failure()
    assert failure.message == "node-0 could not push to registry:5000."
    assert failure.next == "IMAGE_DISTRIBUTION=ssh inv build"
    told = " ".join(failure.details)
    assert '{"insecure-registries": ["registry:5000"]} in /etc/docker/daemon.json' in told
    assert "no luck" in failure.details
    assert failure.details[-1] == f"Already done: Build the image {NAME} on node-0."


def test_host_that_cannot_pull_is_reported_and_the_others_get_the_image() -> None:
    site = Site()
    site.engines["node-2"].insecure = []
    failure = site.failure()
    assert failure.message == "node-2 could not pull from registry:5000."
    assert site.heard.failed_steps == ["Pull the image on node-2"]
    assert site.ids == dict.fromkeys(("node-0", "node-1"), "sha256:made-on-node-0")


def test_failed_push_with_http_allowed_suggests_checking_the_registry() -> None:
    site = Site()
    site.engines["node-0"].broken = {"push"}
    told = " ".join(site.failure().details)
    assert "curl http://registry:5000/v2/" in told
    assert "daemon.json" not in told


def test_stalled_transfer_times_out_and_the_other_host_gets_the_image() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh", COMPOSE_HTTP_TIMEOUT="1")
    site.engines["node-1"].stalls_after = 2000
    failure = site.failure()
    assert failure.message == "node-1 timed out after 1 s without accepting data."
    assert site.ids == dict.fromkeys(("node-0", "node-2"), "sha256:made-on-node-0")
    assert "Load the image on node-2" in site.heard.finished_steps


def test_failed_image_load_reports_dockers_error() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    site.engines["node-2"].broken = {"load"}
    failure = site.failure()
    assert "On node-2, `docker image load" in failure.message
    assert "unexpected EOF" in failure.details


def test_failed_export_leaves_no_host_with_a_partial_image() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    site.engines["node-0"].broken = {"save"}
    failure = site.failure()
    assert "On node-0" in failure.message
    assert set(site.ids) == {"node-0"}


def test_two_failed_hosts_give_one_message_with_a_detail_line_each() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    for name in ("node-1", "node-2"):
        site.engines[name].broken = {"load"}
    failure = site.failure()
    assert failure.message == f"The image {NAME} could not be delivered to node-1 and node-2."
    assert sum("exited with code 1" in line for line in failure.details) == 2


def test_a_dry_run_shows_every_command_and_runs_none() -> None:
    site = Site(IMAGE_DISTRIBUTION="ssh")
    outcome = site.build(dry_run=True)
    assert site.ran == 0
    shown = [c.shown for step in outcome.plan.steps for c in step.commands()]
    assert shown[0].startswith("docker build")
    assert shown[1:] == [
        f"sh -c '{{ \"$@\" || kill $$; }} | gzip -1' sh docker image save {NAME}",
        "docker image load --quiet < stdin",
        "docker image load --quiet < stdin",
    ]


def without_a_base(monkeypatch: pytest.MonkeyPatch, ours: str) -> Site:
    """Return a site in which no host has a base image and this machine has architecture `ours`."""
    monkeypatch.setattr("platform.machine", lambda: ours)
    site = Site()
    site.engines["node-0"].images.clear()
    return site


def test_plan_notes_that_the_base_image_is_built_on_this_machine(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    site = without_a_base(monkeypatch, "x86_64")
    plan = site.build(dry_run=True).plan
    assert plan.notes == ("This machine will build the base image and send it to node-0.",)
    assert next(plan.steps).commands()[0].words[0] == "mmdebstrap"


@pytest.mark.parametrize("dry_run", [False, True])
def test_building_a_base_for_a_host_with_another_architecture_is_refused(
    monkeypatch: pytest.MonkeyPatch, dry_run: bool
) -> None:
    site = without_a_base(monkeypatch, "aarch64")
    with pytest.raises(Refused, match="node-0 is x86_64 and this machine is aarch64") as refusal:
        site.build(dry_run=dry_run)
    assert "BASE_IMAGE" in refusal.value.message
    assert refusal.value.next == "add BASE_IMAGE=debian:trixie to the env file, then inv build"
    assert site.ran == 0


def test_host_with_mmdebstrap_builds_its_own_base_image(monkeypatch: pytest.MonkeyPatch) -> None:
    site = without_a_base(monkeypatch, "aarch64")
    site.engines["node-0"].has_mmdebstrap = True
    plan = site.build(dry_run=True).plan
    assert "mmdebstrap" in next(plan.steps).commands()[0].words[1:]
    assert plan.notes == ()


def test_ensure_base_imports_nothing_if_the_architectures_differ(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    engine = without_a_base(monkeypatch, "arm64").engines["node-0"]
    with pytest.raises(Refused, match="BASE_IMAGE"):
        image.ensure_base(engine, settings(), print, local=engine)
    assert engine.ran == []


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [("x86_64", "amd64"), ("AMD64", "x86_64"), ("arm64", "aarch64"), ("armv7l", "armhf")],
)
def test_aliases_of_one_cpu_architecture_are_treated_as_equal(
    monkeypatch: pytest.MonkeyPatch, ours: str, theirs: str
) -> None:
    monkeypatch.setattr("platform.machine", lambda: ours)
    require_same_architecture("node-0", theirs, "trixie")


def test_explicit_base_image_skips_the_architecture_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    site = Site(BASE_IMAGE="debian:trixie")
    assert site.build(dry_run=True).plan.titles


@pytest.mark.parametrize("values", [{}, {"DOCKER_HUB_IMAGE_NAME": "pgha/postgres-cluster"}])
def test_image_with_the_default_name_is_built_and_never_pulled(values: dict[str, str]) -> None:
    site, name = Site(DOCKER_HUB_IMAGE="true", **values), "pgha/postgres-cluster:latest"
    site.registry.images[name] = Image("sha256:of-a-stranger")
    (note,) = site.build().plan.notes
    assert {e.images[name].id for e in site.engines.values()} == {"sha256:made-on-node-0"}
    assert "builds the image because" in note
    assert "DOCKER_HUB_IMAGE_NAME" in note
    assert Site().build().plan.notes == ()


def site_with_published_image() -> Site:
    site = Site(DOCKER_HUB_IMAGE="true", DOCKER_HUB_IMAGE_NAME="ours/cluster")
    site.registry.images["ours/cluster:latest"] = Image("sha256:published")
    return site


def test_a_published_image_is_pulled_on_every_host() -> None:
    site = site_with_published_image()
    site.build()
    tags = {n: e.images["ours/cluster:latest"].id for n, e in site.engines.items()}
    assert tags == dict.fromkeys(NAMES, "sha256:published")


def test_hosts_that_pulled_different_images_for_one_tag_are_reported() -> None:
    site = site_with_published_image()
    other = Registry({"ours/cluster:latest": Image("sha256:newer")})
    site.engines["node-2"].registry = other
    failure = site.failure()
    assert "differs between hosts" in failure.message
    assert "sha256:newer on node-2" in failure.details
    assert "sha256:published on node-0 and node-1" in failure.details


def test_failed_pull_suggests_setting_docker_hub_image_to_false() -> None:
    site = site_with_published_image()
    site.engines["node-1"].broken = {"pull"}
    failure = site.failure()
    assert "could not be pulled on node-1" in failure.message
    assert failure.next == "DOCKER_HUB_IMAGE=false inv build"


def test_error_says_that_no_host_has_the_image_if_every_pull_fails() -> None:
    site = site_with_published_image()
    site.registry.images.clear()
    failure = site.failure()
    assert failure.message.startswith("The image ")
    assert failure.details[-1] == "No host has the image."


def test_hosts_with_different_cpu_architectures_are_refused() -> None:
    site = Site()
    site.engines["node-1"].architecture = "aarch64"
    failure = site.failure()
    assert isinstance(failure, Refused)
    assert "aarch64" in failure.message


def test_single_mode_builds_the_image_without_transferring_it() -> None:
    site = Site(MODE="single", IMAGE_DISTRIBUTION="ssh")
    site.engines = dict.fromkeys(NAMES, site.engines["node-0"])
    outcome = site.build()
    assert outcome.plan.titles == (f"Build the image {NAME} on localhost",)
