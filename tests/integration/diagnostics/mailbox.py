"""A real SMTP server in a container on a cluster's frontend network."""

import json
from pathlib import Path

import aiosmtpd

from tests import mail_server
from tests.client.engine import docker
from tests.integration.image import IMAGE
from tests.mail import write_certificate

OPS = "ops@example.com"


class Mailbox:
    def __init__(self, cluster):
        self.name, pem = f"{cluster.name}-mail", cluster.directory / "server.pem"
        self.url = f"smtp://{mail_server.LOGIN}@mail?to={OPS}&ca={write_certificate(pem, 'mail')}"
        library = Path(aiosmtpd.__file__).parents[1]
        mounts = {library: "lib", mail_server.__file__: "run.py", pem: "pem"}
        docker(
            *("run", "-d", "--name", self.name, "-e", "PYTHONPATH=/mail/lib"),
            *("--network", f"{cluster.name}-frontend", "--network-alias", "mail"),
            *(f"--volume={source}:/mail/{name}:ro" for source, name in mounts.items()),
            *("--entrypoint", "python3", IMAGE, "/mail/run.py", "/mail/pem"),
        )

    def mails(self):
        return [json.loads(line) for line in docker("logs", self.name).splitlines()]

    def remove(self):
        docker("rm", "-f", self.name, check=False)
