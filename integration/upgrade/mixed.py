"""A cluster whose nodes run different releases."""

from dataclasses import dataclass, field
from pathlib import Path

from integration.support.cluster import Nodes
from tracegen.amberio.cluster.upgrades import running_from


@dataclass
class Mixed(Nodes):
    """A test cluster in which each node in `releases` runs the release in that directory, and the rest this one."""

    releases: dict[str, Path] = field(default_factory=dict)

    def command(self, node: str) -> list[str]:
        command = super().command(node)
        return list(running_from(self.releases[node], command)) if node in self.releases else command

    def restart(self, node: str, release: Path | None, *, is_emptied: bool = False) -> None:
        """Restart a node with another release, or with this one for None, and wait until it reports a healthy cluster.

        If `is_emptied` is true, the node comes back with an empty disk.
        """
        assert self.stop(node) == 0
        if is_emptied:
            self.disk(node).rename(self.root / f"lost-{node}")
        self.releases.pop(node, None)
        self.releases |= {node: release} if release else {}
        self.start(node)
        self.wait_for("healthy", at=node)
