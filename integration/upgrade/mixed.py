"""A cluster whose nodes run this release or the previous one."""

from dataclasses import dataclass, field

from integration.support.cluster import Nodes
from tracegen.amberio.cluster.upgrades import running_from, unpacked


@dataclass
class Mixed(Nodes):
    """A test cluster in which the nodes named in `previous` run the previous release, and the others this checkout."""

    previous: set[str] = field(default_factory=set)

    def command(self, node: str) -> list[str]:
        command = super().command(node)
        return list(running_from(unpacked(), command)) if node in self.previous else command

    def restart(self, node: str, *, is_previous: bool, is_emptied: bool = False) -> None:
        """Restart a node on the previous or the current release, and wait until it reports a healthy cluster.

        If `is_emptied` is true, the node comes back with an empty disk.
        """
        assert self.stop(node) == 0
        if is_emptied:
            self.disk(node).rename(self.root / f"lost-{node}-{is_previous}")
        (self.previous.add if is_previous else self.previous.discard)(node)
        self.start(node)
        self.wait_for("healthy", at=node)
