"""Faults of a node's disk."""

import asyncio
from typing import ClassVar, Final, Protocol, TypeVar

from tracegen.core.cluster import Cluster, all_started
from tracegen.core.nemesis import C, Capability, Effect, Nemesis, per_node
from tracegen.faults.process import NodeOutage

DAMAGE_EVERY_S: Final = 0.05
D_co = TypeVar("D_co", covariant=True)


class FillableDisk(Protocol):
    """A disk that can be filled up."""

    def leave_free_space(self, free_bytes: int | None) -> None:
        """Fill the disk so that only `free_bytes` remain free. None gives all the space back."""

    def refused(self) -> int:
        """Return the number of writes refused so far for lack of space. The call may try a write to find out."""


class SlowableDisk(Protocol):
    """A disk that can be slowed down. `slowed` counts the operations that took longer."""

    delays_only_syncs: bool
    delay_s: float
    jitter_s: float
    slowed: int


class SimulatedDisk(Protocol):
    """A disk in the simulator, which can be made to fail, and whose parts (pieces of bodies) can be corrupted.

    `refusals` counts the calls that failed because the disk was full or failing.
    """

    is_failing: bool
    refusals: int

    def flip_bit(self) -> str | None:
        """Flip a bit in one stored part, and return the digest that names it, or None if the disk has no parts."""

    def is_corrupt(self, digest: str) -> bool:
        """Return whether the content of the part with this digest no longer matches the digest."""


class WithDisks(Cluster, Protocol[D_co]):
    """A cluster whose disks the harness controls."""

    def disk(self, node: str) -> D_co: ...


class WithFailingDisks(WithDisks[SimulatedDisk], Protocol):
    """A simulated cluster whose disks can be made to return I/O errors."""

    async def await_disk_failure(self, node: str) -> None:
        """Wait until a node that is stopping because its disk has failed has stopped.

        A node that continues without that disk is stopped, as it uses the disk again only after a restart.
        """


class WithVolatileDisks(Cluster, Protocol):
    """A cluster whose disks can lose power, and can have bad sectors."""

    async def cut_power(self, node: str) -> int:
        """Cut a machine's power, so that its disk loses unsynced data, and return the number of writes lost."""

    async def make_part_unreadable(self, node: str) -> bool:
        """Make the newest part on a node's disk unreadable until it is rewritten. Return False if there is no part."""


class PowerCut(NodeOutage[WithVolatileDisks]):
    """A machine loses power: unsynced data on its disk is lost or torn, and its peers get no notice."""

    name = "power_cut"
    predicate = "loses its power"
    needs = Capability.VOLATILE_DISK
    evidence = "{} writes unsynced"

    async def stop(self, node: str) -> int:
        return await self.cluster.cut_power(node)

    def is_effective(self, result: int) -> bool:
        return True


class DiskLost(NodeOutage[Cluster]):
    """A disk is replaced by an empty one: everything that the node stored and promised is lost."""

    name = "disk_lost"
    predicate = "is killed and loses its disk"
    loses_copies = True
    evidence = "{} files lost"

    async def stop(self, node: str) -> int:
        await self.cluster.kill(node)
        return await self.cluster.lose_disk(node)


class DiskRestored(NodeOutage[Cluster]):
    """A fault that rolls a node's disk back, so that the node forgets what happened while the fault lasted.

    The disk is copied when the fault begins. At the end, the node is killed and restarted from the copy.
    """

    name = "disk_restored"
    predicate = "is killed and has its disk rolled back"
    parameters = ()
    needs_writes = True
    evidence = "restored, {} files differ"

    async def inject(self) -> None:
        for node in self.nodes:
            await self.cluster.copy_disk(node)

    async def stop(self, node: str) -> int:
        await self.cluster.kill(node)
        return await self.cluster.restore_disk(node)

    async def hold(self) -> Effect:
        await self.wait_out()
        await super().inject()
        return self.probe()


class CorruptRows(NodeOutage[Cluster]):
    """Bit rot in a node's database: the node is killed, and bits flip in some rows before it is restarted.

    No client may get the content of such a row, and the node must not vote on it until it has recovered it from other
    replicas. If events are corrupt that its trace may still lack, the node must treat the disk as lost.
    """

    name = "corrupt_rows"
    predicate = "is killed and has bits of its database flipped"
    parameters = ("when", "table")
    loses_copies = needs_data = needs_layout = True
    evidence = "{} bits flipped"

    async def stop(self, node: str) -> int:
        await self.cluster.kill(node)
        return await self.cluster.corrupt_table_rows(node, f"{self.seed}/{node}", self.spec.table)


class DiskFull(Nemesis[WithDisks[FillableDisk]]):
    """A disk fills up: existing data stays readable, but no new data fits."""

    name = "disk_full"
    predicate = "has a full disk"
    needs = Capability.FILLABLE_DISK
    parameters = ("free_bytes", "when")
    needs_writes = may_end_nodes = True

    async def inject(self) -> None:
        for node in self.nodes:
            self.cluster.disk(node).leave_free_space(self.spec.free_bytes)

    async def hold(self) -> Effect:
        refused = await self.count_until_end(lambda node: self.cluster.disk(node).refused())
        return Effect(all(refused.values()), per_node("refused {} writes", refused))

    async def heal(self) -> None:
        for node in self.nodes:
            self.cluster.disk(node).leave_free_space(None)


class DiskError(Nemesis[WithFailingDisks]):
    """A failing disk (EIO): the node must stop rather than respond from memory. It is restarted afterwards.

    Data that a failed sync should have made durable may be there or not.
    """

    name = "disk_error"
    predicate = "has a disk that fails"
    needs = Capability.SIMULATION
    parameters = ("when",)

    async def inject(self) -> None:
        for node in self.nodes:
            self.cluster.disk(node).is_failing = True

    async def hold(self) -> Effect:
        failed = await self.count_until_end(lambda node: self.cluster.disk(node).refusals)
        details = (f"{node} had {count} errors, {self.cluster.state(node)}" for node, count in failed.items())
        return Effect(all(failed.values()), ", ".join(details))

    async def heal(self) -> None:
        for node in self.nodes:
            self.cluster.disk(node).is_failing = False
        await all_started(map(self._restart, self.nodes))

    async def _restart(self, node: str) -> None:
        """Restart a node that its disk's failure stopped, unless another fault has made the disk fail again."""
        await self.cluster.await_disk_failure(node)
        if self.cluster.state(node) == "gone" and not self.cluster.disk(node).is_failing:
            await self.cluster.start_node(node)


class SlowDisk(Nemesis[WithDisks[SlowableDisk]]):
    """A fault that delays each operation on a disk, one after another, or only syncs if `slows` is "syncs"."""

    name = "slow_disk"
    predicate = "has a slow disk"
    needs = Capability.SLOW_DISK
    parameters = ("delay_ms", "delay_jitter_ms", "slows", "when")
    may_hit_all = needs_writes = True

    async def inject(self) -> None:
        for disk in map(self.cluster.disk, self.nodes):
            disk.delays_only_syncs = self.spec.slows == "syncs"
            disk.delay_s, disk.jitter_s = self.spec.delay_ms / 1000, self.spec.delay_jitter_ms / 1000

    async def hold(self) -> Effect:
        slowed = await self.count_until_end(lambda node: self.cluster.disk(node).slowed)
        return Effect(all(slowed.values()), per_node("waited {} times", slowed))

    async def heal(self) -> None:
        for disk in map(self.cluster.disk, self.nodes):
            disk.delay_s = disk.jitter_s = 0.0


class _PartDamage(Nemesis[C]):
    """The base class of faults that repeatedly damage stored parts, the files that hold pieces of bodies.

    The damage is repeated because a node may have no parts yet, or may get newer ones, which are more likely to be
    read. The harness repairs nothing: the node must detect the damage, and fetch the parts from other replicas.
    """

    loses_copies = needs_layout = True
    evidence: ClassVar[str]

    async def damage(self, node: str) -> bool:
        """Damage one part on the node's disk, and return whether there was one to damage."""
        raise NotImplementedError

    async def hold(self) -> Effect:
        damaged = dict.fromkeys(self.nodes, 0)
        while True:
            for node in self.nodes:
                damaged[node] += await self.damage(node)
            if self.now_s + DAMAGE_EVERY_S >= self.end_s:
                break
            await asyncio.sleep(DAMAGE_EVERY_S)
        await self.wait_out()
        return Effect(all(damaged.values()), f"{self.evidence}: {per_node('{}', damaged)}")


class BitRot(_PartDamage[WithDisks[SimulatedDisk]]):
    """A fault that flips bits in the stored parts of bodies. The node must never serve the corrupt bytes."""

    name = "bit_rot"
    predicate = "has a bit of its disk flipped"
    needs = Capability.SIMULATION
    evidence = "parts in which a bit flipped"

    async def damage(self, node: str) -> bool:
        disk = self.cluster.disk(node)
        digest = disk.flip_bit()
        return digest is not None and disk.is_corrupt(digest)


class BadSectors(_PartDamage[WithVolatileDisks]):
    """A disk reports errors (EIO) for some parts, until the node has written them again."""

    name = "bad_sectors"
    predicate = "has a disk with bad sectors"
    needs = Capability.VOLATILE_DISK
    evidence = "parts that became unreadable"

    async def damage(self, node: str) -> bool:
        return await self.cluster.make_part_unreadable(node)


NEMESES: Final = (DiskLost, DiskRestored, CorruptRows, PowerCut, DiskFull, DiskError, SlowDisk, BitRot, BadSectors)
