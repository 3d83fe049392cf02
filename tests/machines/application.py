"""A Compose application on a guest, which writes rows and records those that were acknowledged."""

from __future__ import annotations

import json
from dataclasses import dataclass

from pgha.waiting import wait_until
from tests.machines.disks import IMAGE_NAME, IMAGE_TAG
from tests.machines.guest import BOOT_S, Guest

TABLE = "CREATE TABLE visits (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY);"
_FOLDER = "/srv/shop"
# It exits if it loses its session, and its restart policy then starts it again.
_WRITE = (
    "while echo 'INSERT INTO visits DEFAULT VALUES RETURNING id;'; do sleep 2; done"
    ' | psql -XAtq -v ON_ERROR_STOP=1 "$$DATABASE_URL" >> /shop/acknowledged'
)
_SERVICE = {
    "image": f"{IMAGE_NAME}:{IMAGE_TAG}",
    "entrypoint": ["sh", "-c", _WRITE],
    "init": True,
    "stop_signal": "SIGTERM",
    "volumes": [f"{_FOLDER}:/shop"],
}


@dataclass(frozen=True)
class Application:
    """The Compose project `shop`, whose own file knows nothing of the database's address."""

    guest: Guest

    def install(self, dotenv: str, override: str) -> None:
        """Copy the project to the guest, with the two files whose text `db.create` prints."""
        own = json.dumps({"services": {"app": _SERVICE}})
        files = {"compose.yaml": own, "compose.override.yaml": override, ".env": dotenv}
        for name, text in {**files, "acknowledged": ""}.items():
            self.guest.shell(f"mkdir -p {_FOLDER}; cat > {_FOLDER}/{name}", stdin=text)

    def up(self) -> None:
        self.guest.shell(f"cd {_FOLDER}; docker compose up --detach")

    def acknowledged(self) -> set[int]:
        return set(map(int, self.guest.shell(f"cat {_FOLDER}/acknowledged").split()))

    def wait_for_a_write(self) -> set[int]:
        """Return all acknowledged rows, once there is a new one."""
        before, what = self.acknowledged(), "the application writes"
        new = wait_until(
            lambda: self.acknowledged() - before, timeout_s=BOOT_S, what=what, pause_s=5.0
        )
        return before | new
