"""Corruption of single files in a real node's data directory, as by Jepsen's file corruption nemesis.

A node may repair the damage, or refuse to start: see `RealCluster.start_node`. It must not serve wrong data.
"""

from typing import Final, Protocol

from tracegen.core.cluster import Cluster
from tracegen.core.nemesis import Capability, Effect, Nemesis


class WithFiles(Cluster, Protocol):
    """A cluster of real nodes, in whose data directories single files can be damaged."""

    async def damage_file(self, node: str, how: str, pattern: str, seed: str) -> str:
        """Damage one file of a stopped node, and return a description of the file and the damage.

        Args:
            how: The kind of damage: "bit_flip", "truncate" or "rollback".
            pattern: The glob pattern of the candidate files, or "" for `System.data_files`.

        Raises:
            NoEffect: No suitable file matches.
        """


class _FileDamage(Nemesis[WithFiles]):
    """The base class of faults that kill their targets, damage a file of each, and restart them at the end."""

    needs = Capability.FILES
    parameters = ("files", "when")
    is_one_shot = stops_nodes = loses_copies = needs_data = True

    async def inject(self) -> None:
        self._done = []
        for node in self.nodes:
            await self.cluster.kill(node)
            done = await self.cluster.damage_file(node, self.name, self.spec.files, f"{self.seed}/{node}")
            self._done.append(f"{node} {done}")

    async def hold(self) -> Effect:
        await self.wait_out()
        return Effect(True, ", ".join(self._done))

    async def heal(self) -> None:
        await self.start_stopped()


class BitFlip(_FileDamage):
    """A fault that kills a node, flips one bit in one of its data files, and restarts it."""

    name = "bit_flip"
    predicate = "is killed and has a bit of a file flipped"


class Truncate(_FileDamage):
    """A fault that kills a node, cuts off the end of one of its data files, and restarts it."""

    name = "truncate"
    predicate = "is killed and has a file truncated"


class Rollback(_FileDamage):
    """A fault that rolls one data file back, as if the disk had lost writes.

    At the fault's end the node is killed, and restarted with the content that the file had at the fault's beginning.
    """

    name = "rollback"
    predicate = "is killed and has a file rolled back"
    needs_writes = True

    async def inject(self) -> None:
        for node in self.nodes:
            await self.cluster.copy_disk(node)

    async def hold(self) -> Effect:
        await self.wait_out()
        await super().inject()
        return await super().hold()


NEMESES: Final = (BitFlip, Truncate, Rollback)
