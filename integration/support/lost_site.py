"""Test clusters that replace a lost cluster by running `amberio recover` on its origin."""

from dataclasses import dataclass
from pathlib import Path

from integration.support.amberio_command import CommandResult
from integration.support.cluster import PROGRAM, Nodes
from integration.support.presets import ADMINISTERED, Preset

MASTER_KEY = "the master key of the site"
RECOVERABLE = ADMINISTERED.plus(recovery={"lease_s": 2}, encryption={"keys": [{"secret": MASTER_KEY}]})
"""The preset of both the lost cluster and its successor, with which a recovery waits 3 s for the origin's fence."""
ORIGIN_KEY = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}


@dataclass
class Successor(Nodes):
    """A test cluster whose nodes start with `amberio recover`, to restore a lost cluster from its origin.

    `origin` is a directory, or the URL of a bucket at `endpoint`. If `is_plain` is true, nodes start normally instead.
    """

    preset: Preset = RECOVERABLE
    origin: str | Path = ""
    endpoint: str = ""
    is_plain: bool = False

    def config(self, node: str) -> Path:
        """Return the path of a node's configuration file, writing it only once because `recover` adds to it."""
        file = self.root / f"{node}.yaml"
        return file if file.exists() else super().config(node)

    def command(self, node: str) -> list[str]:
        self.environment = ORIGIN_KEY | dict(self.environment)
        return super().command(node) if self.is_plain else [*PROGRAM, *self._arguments(node)]

    def attempt(self, *options: str) -> CommandResult:
        """Run `amberio recover` for n1 in this process, and return its exit code and output.

        Use this only if the command is expected to exit instead of serving.
        """
        return self.amberio(*self._arguments("n1"), *options)

    def _arguments(self, node: str) -> list[str]:
        endpoint = ["--endpoint-url", self.endpoint] if self.endpoint else []
        return ["recover", str(self.origin), *endpoint, "--conf", str(self.config(node)), "--node", node]
