"""The tutorial's `setup` from an installed wheel, on hosts that have no Docker yet."""

from tests.extent import soak
from tests.integration.wheel import build_and_install
from tests.lab.reader import run_tutorial


@soak
def test_the_tutorial_works_from_a_wheel_on_hosts_without_docker(bare, tmp_path):
    (tmp_path / "shop").mkdir()
    run_tutorial(bare, tmp_path / "shop", build_and_install(tmp_path))
