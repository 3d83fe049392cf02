"""`update` on three nodes with a proxy, poolers, required TLS, backups and alerts."""

import contextlib
import re
import shlex
import signal

import pytest

from pgha.images.inputs import image_name
from pgha.waiting import wait_until
from tests.client.client import client_image, docker
from tests.completion import completes
from tests.extent import first_line
from tests.integration.image import IMAGE, PREFIX
from tests.integration.images import candidates
from tests.integration.images.candidates import image_id, offer, running_images
from tests.integration.real_cluster import RealCluster
from tests.integration.receiver import URL, Receiver

URI = "host=db user=postgres dbname=postgres"


class Shop(RealCluster):
    def update(self, *words, check=0):
        short = () if "--for" in words else ("--for", "1s")
        done = self.inv("update", *short, *words, check=check)
        print(done.stdout, done.stderr)
        return done

    def offer(self, *lines):
        return offer(docker, self.image, *lines)

    def problems(self):
        return {each["code"]: each for each in self.wait_for_verdict("healthy")["problems"]}

    def assert_all_run(self, image, *, proxy=True):
        found = running_images(self)
        assert {found[name] for name in found if proxy or name != "proxy"} == {image}, found
        assert len(found) == (6 if self.settings.pooler_port else 4), found
        assert image_id(docker, self.image) == image
        assert "pgha_drill" not in self.inv("db.list").stdout

    @contextlib.contextmanager
    def losing_no_row(self):
        with self.client.writing(uri=URI) as writer:
            yield writer
        assert not self.client.lost(writer.written)


@pytest.fixture(scope="module")
def made(request, tmp_path_factory):
    tests = [each for each in request.session.items if each.path == request.path]
    only_first_line = all(each.get_closest_marker("first_line") for each in tests)
    directory = tmp_path_factory.mktemp("update")
    settings = {"LOCAL_PROXY": "on", "TLS": "required", "NOTIFY_URL": URL}
    settings |= {"BACKUP_REPO": f"{directory}/backups", "ELECTION_TIMEOUT": "4"}
    # Each pooler takes 10 s to drain, so the first tier has none.
    settings["POOLER_PORT"] = "0" if only_first_line else "6432"
    shop = Shop("update", directory, **settings)
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: docker("image", "rm", "--no-prune", shop.image, check=False))
        stack.callback(shop.tear_down)
        shop.image = image_name(shop.change(DOCKER_HUB_IMAGE_NAME=f"{PREFIX}-update"))
        docker("tag", IMAGE, shop.image)
        shop.inv("init")
        shop.receiver = Receiver(shop)
        stack.callback(shop.receiver.remove)
        shop.url = url = re.search(
            r"DATABASE_URL='?([^\s']+)", shop.inv("db.create", "shop").stdout
        )[1]
        shop.inv("backup")
        shop.client.start()
        shop.client.where = "host=db"
        docker("network", "connect", f"{shop.name}-apps", shop.client.name)
        docker("network", "disconnect", f"{shop.name}-frontend", shop.client.name)
        shop.check = shlex.join(
            ("docker", "exec", shop.client.name, "psql", url, "-c", candidates.SEARCH)
        )
        yield shop


@pytest.fixture
def shop(made):
    made.reset_to_healthy()
    made.old = running_images(made)["node-0"]
    docker("tag", made.old, made.image)
    return made


@first_line
@completes("update --back")
def test_an_update_is_recorded_and_can_be_undone_later(shop):
    assert "No previous image" in shop.inv("update", "--back", check=3).stderr
    new = shop.offer(candidates.SOUND, candidates.OTHER_PROXY)
    assert "Restore that backup with the new image" in shop.update("--dry-run").stdout
    found = shop.update("--json").json
    assert [(p["name"], p["new"] == p["old"] + "+1") for p in found["packages"]] == [
        ("socat", True)
    ]
    assert found["gap_s"] > 0
    shop.assert_all_run(new)
    assert (shop.problems(), shop.status()["primary"]) == ({}, "node-1")
    assert "Update the image: socat" in shop.inv("history").stdout

    shop.inv("update", "--back")
    shop.assert_all_run(shop.old)
    assert set(shop.problems()) == {"update-reverted"}
    assert "already gone back" in shop.inv("update", "--back").stderr
    docker("tag", new, shop.image)
    assert "was rejected on" in shop.inv("apply", "--yes", check=3).stderr
    shop.assert_all_run(shop.old)


@pytest.mark.parametrize(
    ("fault", "said", "restarts"),
    [
        ("CANNOT_START", "PostgreSQL does not start in the new image: .*libxml2", False),
        ("CANNOT_RESTORE", "has rejected the new image", False),
        ("CANNOT_READ_DATA", "node-1 did not come back up with the new image", True),
        ("CRASHES_IN_REPLAY", "node-1", True),
        ("HANGS_IN_REPLAY", "WAL replay has been stuck", True),
    ],
)
def test_a_broken_postgres_never_becomes_the_primary(shop, fault, said, restarts):
    term, containers = shop.status()["nodes"][0]["agent"]["term"], shop._containers()
    shop.offer(getattr(candidates, fault))
    with shop.losing_no_row():
        assert re.search(said, " ".join(shop.update(check=1).stderr.split()))
    shop.assert_all_run(shop.old, proxy=False)
    assert set(shop.problems()) == {"update-reverted"}
    assert shop.status()["nodes"][0]["agent"]["term"] == term
    assert (shop._containers() != containers) == restarts


def test_an_image_that_only_the_check_rejects_is_undone_remembered_and_alerted(shop):
    new = shop.offer(candidates.BREAKS_SEARCH, candidates.OTHER_PROXY)
    old_primary = docker("inspect", "--format={{.Id}}", shop.container("node-0"))
    with shop.losing_no_row():
        said = " ".join(shop.update("--check", shop.check, check=1).stderr.split())
    assert "went back to the old image" in said
    assert "Writes resumed, but the check did not pass" in said
    assert "could not open stop-word file" in said
    assert "update --retry --check 'docker exec" in said
    assert "The check passes with the old image" in said
    shop.assert_all_run(shop.old)
    assert shop.status()["primary"] == "node-0"
    assert docker("inspect", "--format={{.Id}}", shop.container("node-0")) == old_primary
    assert "Go back to the old image" in shop.inv("history").stdout

    def is_alerted():
        return any("[update-reverted]" in each["text"] for each in shop.receiver.calls())

    wait_until(is_alerted, timeout_s=120, what="the alert has arrived", pause_s=1)
    docker("tag", new, shop.image)
    assert "was rejected on" in shop.update(check=3).stderr
    shop.assert_all_run(shop.old)
    shop.update("--retry")
    shop.assert_all_run(new)
    assert shop.problems() == {}
    shop.inv("update", "--back")


# Both poll five times a second. One survives its errors, and the other dies of its rare job.
# A session reports its transactions to pg_stat_database only when it has used a table.
WORKER = """
import sys, time, psycopg
every, survives = int(sys.argv[2]), sys.argv[3] == "survives"
while True:
    try:
        with psycopg.connect(sys.argv[1], autocommit=True) as session:
            for turn in range(1, 10**9):
                try:
                    what = "relname" if turn % every else "to_tsvector('english', relname)"
                    session.execute("SELECT " + what + " FROM pg_class LIMIT 1")
                except psycopg.errors.ConfigFileError:
                    survives or sys.exit(1)
                time.sleep(0.2)
    except psycopg.OperationalError:
        time.sleep(0.2)
"""


@pytest.mark.parametrize(
    ("port", "habit", "said"),
    [
        ("5432", ("1", "survives"), "of the transactions failed"),
        ("5432", ("30", "dies"), "has exited 2 times"),
        ("5434", ("1", "survives"), "of the transactions failed"),
    ],
    ids=["errors", "crashes", "reader"],
)
def test_without_a_check_it_goes_back_if_a_connected_client_fails(shop, port, habit, said):
    name, image = f"{shop.name}-worker", client_image(shop.settings)
    url = shop.url.replace("db:5432", f"db:{port}")
    options = ("--name", name, "--restart=always", "--network", f"{shop.name}-apps")
    docker("run", "-d", *options, image, "python3", "-c", WORKER, url, *habit)
    try:
        shop.offer(candidates.BREAKS_SEARCH)
        assert said in " ".join(shop.update("--for", "2m", check=1).stderr.split())
    finally:
        docker("rm", "-f", name)
    shop.assert_all_run(shop.old, proxy=False)


def test_an_update_that_is_killed_at_each_step_leaves_a_cluster_that_serves(shop):
    new, words = shop.offer(candidates.SOUND), ("update", "--for", "1s", "--check", shop.check)
    steps = (
        "image tag",
        "pgha-start_programs",
        "-rehearsal",
        f"container create --pull never --name {shop.container('node-1')}",
        f"container start {shop.container('node-2')}",
        "pgha-node promote",
        f"container wait {shop.container('node-0')}-pooler",
        f"rename {shop.container('node-0')}",
    )
    with shop.losing_no_row():
        for at in steps:
            print(shop.interrupt_with_signal(*words, at=at, by=signal.SIGKILL).stderr[-600:])
            shop.wait_for_verdict("healthy", "degraded")
            wait_until(lambda: shop.client.psql("SELECT 1"), timeout_s=60, what="it serves")
            if at == "pgha-node promote":
                assert "update-unfinished" in {p["code"] for p in shop.status()["problems"]}
                assert "had a --check" in shop.update(check=3).stderr
                assert "update is unfinished" in shop.inv("apply", check=3).stderr
                shop.offer(candidates.CANNOT_START)  # The image that was tested must be installed.
        shop.update("--check", shop.check)
    shop.assert_all_run(new, proxy=False)
    assert shop.problems() == {}


def test_apply_refuses_a_broken_image_and_rejects_one_that_fails_on_a_node(shop):
    shop.offer(candidates.CANNOT_START)
    assert "PostgreSQL does not start" in shop.inv("apply", "--yes", check=3).stderr
    shop.assert_all_run(shop.old, proxy=False)
    failing = shop.offer(candidates.CANNOT_READ_DATA)
    said = " ".join(shop.inv("apply", "--yes", check=1).stderr.split())
    assert int(re.search(r"after (\d+) s", said)[1]) < 60, said
    shop.assert_all_run(shop.old, proxy=False)
    assert "image" not in shop.problems()
    docker("tag", failing, shop.image)
    assert "inv build --retry" in shop.inv("apply", "--yes", check=3).stderr


def test_apply_keeps_the_image_that_it_replaces(shop):
    new = shop.offer("RUN true")
    shop.inv("apply", "--yes")
    shop.assert_all_run(new, proxy=False)
    docker("rm", *docker("ps", "-aq", "--filter", f"label=io.pgha.kept={shop.name}").split())
    shop.inv("update", "--back")
    shop.assert_all_run(shop.old, proxy=False)


def test_status_reports_a_pooler_and_a_proxy_that_an_interrupted_apply_has_left_behind(shop):
    shop.offer("RUN echo third > /etc/pgha-proxy-version")
    shop.interrupt_with_signal("apply", "--yes", at="container wait", by=signal.SIGKILL)
    said = " ".join(each["message"] for each in shop.status()["problems"])
    assert "The proxy on localhost uses another image than the nodes" in said
    assert "pooler uses another image than its node" in said
    shop.inv("apply", "--yes")
    assert not {"image", "proxy-outdated"} & set(shop.problems())


def test_an_unready_cluster_is_refused(shop):
    shop.offer("RUN true")
    assert "even before the update" in shop.update("--check", "false", check=3).stderr
    shop.change(LOG_MAX_MB="24")
    assert "inv apply" in shop.update(check=3).stderr
    shop.change(LOG_MAX_MB="50", EXTRA_PACKAGES="jq")
    assert "which is not the nodes' image" in " ".join(shop.update(check=3).stderr.split())
    shop.change(EXTRA_PACKAGES="")
    for node in ("node-0", "node-1"):
        docker("exec", "-u", "postgres", shop.container(node), "mkdir", "/tmp/space")
    shop.inv("psql", "-c", "CREATE TABLESPACE outside LOCATION '/tmp/space'")
    assert "/tmp/space" in shop.update(check=3).stderr
    shop.inv("psql", "-c", "DROP TABLESPACE outside")
    docker("stop", shop.container("node-2"))
    assert "The cluster is degraded" in shop.update(check=3).stderr
