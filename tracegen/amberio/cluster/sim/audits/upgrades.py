"""The invariants of spec/upgrade/Upgrade.tla, on the nodes of a simulated cluster that begins at an older version."""

from collections.abc import Collection, Iterator

from impl.cluster.wire import FrameKind
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.cluster.upgrades import AmberioUpgrades


class VersionAudit:
    """An audit that checks the invariants of Upgrade.tla on the nodes of a cluster during an upgrade.

    Args:
        first: The initial cluster version, which must stay in use until `upgrades` is asked to finalize.
    """

    def __init__(self, first: int, upgrades: AmberioUpgrades) -> None:
        self._first = first
        self._upgrades = upgrades
        self._versions: dict[str, int] = {}
        self._absent: set[str] = set()
        """The nodes that have been down since before the first request to finalize."""
        self._outsiders: set[str] = set()
        """The nodes that have been spare, dead or removed at some time. Finalizing need not have waited for them."""
        self._reported: set[str] = set()

    def check(self, nodes: Collection[SimNode]) -> list[str]:
        """Return a message for each current violation of the upgrade's invariants that no earlier call has returned."""
        found = [line for line in self._violations(nodes) if line not in self._reported]
        self._reported.update(found)
        return found

    def _violations(self, nodes: Collection[SimNode]) -> Iterator[str]:
        down = {node.name for node in nodes if node.owner is None}
        self._absent = self._absent & down if self._upgrades.is_finalize_requested else down
        running = [(node, inside.running.context) for node in nodes if (inside := node.inside())]
        for node, context in running:
            self._outsiders |= {each.name for each in nodes}.difference(context.epochs.current.serving)
            version, formats = context.version.current, [disk.state.version for disk in context.store.disks.serving]
            has_sent = context.endpoint.counters.sent[FrameKind.VERSION]
            if not self._upgrades.is_finalize_requested and (max(version, *formats) > self._first or has_sent):
                yield f"{node.name} uses a format of a later version, and nobody has finalized the upgrade"
            if min(formats) < version:
                yield f"{node.name} has entered version {version}, and the previous release could open its disks"
            if version < self._versions.get(node.name, 0) and not node.disk.is_replaced:
                yield f"{node.name} has gone back to version {version}"
            if version > self._first and (absent := sorted(self._absent - self._outsiders)):
                yield f"{node.name} has entered a version without {', '.join(absent)}, which could still go back"
            self._versions[node.name] = version
        if any(context.version.current > self._first for _, context in running):
            for node, context in running:
                is_exempt = node.disk.is_replaced or node.name in self._outsiders
                if context.version.prepared == self._first and not is_exempt:
                    yield f"a node has entered a version that {node.name} has not prepared"
