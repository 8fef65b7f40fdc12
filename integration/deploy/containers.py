"""Test clusters whose nodes run in containers of the release image."""

import os
from contextlib import closing
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from integration.support.cluster import PROGRAM, Nodes
from tracegen.amberio.cluster.images.build import release_image
from tracegen.backends.docker import engine
from tracegen.backends.tests.engine import need_docker

IMAGE_USER = 10001


@cache
def need_image() -> str:
    """Build the release image from this checkout and return its name, or skip the test if Docker is unavailable."""
    need_docker()
    with closing(engine.connect()) as client:
        return release_image(client, lambda _: None)


@dataclass
class Containers(Nodes):
    """A test cluster in which each node is a container on the host's network.

    A node's disk is inside its container, so `close` removes the disks together with the containers.
    """

    label: engine.RunLabel = field(default_factory=engine.RunLabel)

    def disk(self, node: str) -> Path:
        return Path("/disk", node)

    def command(self, node: str) -> list[str]:
        arguments = super().command(node)[len(PROGRAM) :]
        for file in (self.root, *self.root.iterdir()):
            os.chown(file, IMAGE_USER, IMAGE_USER)
        options = ["--network=host", f"--name={self.label.name(node)}", f"--volume={self.root}:{self.root}"]
        options += [f"--label={name}={value}" for name, value in self.label.labels.items()]
        variables = {"AMBERIO_HEALTH_URL": f"{self.url(node)}/_ready", **self.environment}
        options += [f"--env={name}={value}" for name, value in variables.items()]
        return ["docker", "run", *options, need_image(), *arguments]

    def close(self) -> None:
        with closing(engine.connect()) as client:
            engine.remove(client, self.label.run)
        super().close()
