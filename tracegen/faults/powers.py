"""Abilities that only some backends offer to nemeses, and how a nemesis gets them.

An ability is a method of the cluster. A nemesis that needs a missing one raises HarnessError. `backend/choice.py` lists
what each backend supports.
"""

from collections.abc import Collection
from typing import Final, Protocol, cast

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultContext


class FillableDisk(Protocol):
    """A node's disk that can be filled up."""

    def leave_free_space(self, free_bytes: int | None) -> None:
        """Leave this much free space; None restores all of it."""

    def refused(self) -> int:
        """The number of writes refused so far for lack of space. The call may try a write itself to find out."""
        ...


class SlowableDisk(Protocol):
    """A node's disk that can be slowed down."""

    delays_only_syncs: bool
    delay_s: float
    jitter_s: float

    @property
    def slowed(self) -> int:
        """Operations that took longer because the disk was slow."""
        ...


class Disk(FillableDisk, SlowableDisk, Protocol):
    """A node's disk, which the harness controls. `refusals` and `slowed` count the effects on the node so far."""

    is_failing: bool

    @property
    def refusals(self) -> int:
        """Calls that failed because the disk was full or failing."""
        ...

    def rot(self) -> str | None:
        """Flip a bit in a part. Returns its digest, or None if there is no part."""
        ...

    def is_corrupt(self, digest: str) -> bool:
        """Does the content of this part no longer match its name?"""
        ...


class Frames(Protocol):
    """The link from one node to another, with faults of frames and of single ends of connections."""

    @property
    def mangled_frames(self) -> int: ...
    @property
    def vanished_bytes(self) -> int:
        """The number of bytes sent so far to ends that no longer exist."""
        ...

    def mangle(self, drop: float, double: float, overtake: float, alter: float) -> None:
        """Drop, duplicate, reorder or alter these shares of the frames."""

    def halve(self) -> int:
        """Break one end of each connection from the first node, without notice to the other. Returns how many."""
        ...


class Glitching(Protocol):
    """Faults at the places in the code where tasks of these `nodes` wait. Each place is drawn once in `period_s`."""

    async def run(self, nodes: Collection[str], period_s: float, longest_s: float, end_s: float, seed: str) -> int:
        """Cause glitches of up to `longest_s` until `end_s` on the loop's clock. Returns how many hit a call."""
        ...

    async def wait_point(self, nodes: Collection[str], period_s: float, seed: str) -> None:
        """Returns at the instant at which a place is drawn."""


class WithFillableDisks(Cluster, Protocol):
    """A cluster whose disks can be filled up."""

    def disk(self, node: str) -> FillableDisk: ...


class WithSlowDisks(Cluster, Protocol):
    """A cluster whose disks can be slowed down."""

    def disk(self, node: str) -> SlowableDisk: ...


class WithClocks(Cluster, Protocol):
    """A cluster whose nodes' wall clocks can be set wrong."""

    def set_skew_ms(self, node: str, skew_ms: float) -> None:
        """Set the error of a node's wall clock."""

    async def stamped_skew_ms(self, node: str) -> float | None:
        """The error of the last time that the node recorded, at that moment; None if it has recorded none."""
        ...


class WithPower(Cluster, Protocol):
    """A cluster whose machines can lose power."""

    async def cut_power(self, node: str) -> int:
        """Cut a machine's power, so that its disk loses unsynced data. Returns the number of writes lost."""
        ...


class WithBadSectors(Cluster, Protocol):
    """A cluster whose disks can have bad sectors."""

    async def spoil_part(self, node: str) -> bool:
        """Make the newest part on a node's disk unreadable, until it is written again. False if there is none."""
        ...


class WithMemory(Cluster, Protocol):
    """A cluster whose nodes' memory can be limited."""

    async def limit_memory(self, node: str, free_bytes: int) -> None:
        """Limit the node to this much more than it uses now."""

    async def memory_refusals(self, node: str) -> int:
        """How often the node has hit its limit, or been killed for it, since it was limited."""
        ...

    async def unlimit_memory(self, node: str) -> None: ...


class WithLossyLinks(Cluster, Protocol):
    """A cluster whose links can lose packets."""

    def lose(self, source: str, target: str, share: float) -> None:
        """Drop this share of the packets from the first node to the second, until the wire is opened."""

    def lost_packets(self, source: str, target: str) -> int:
        """The number of packets dropped since then."""
        ...


class SimulatedCluster(WithClocks, WithPower, WithBadSectors, Protocol):
    """A simulated cluster, which offers everything."""

    @property
    def glitching(self) -> Glitching: ...

    def disk(self, node: str) -> Disk: ...

    def frames(self, source: str, target: str) -> Frames: ...

    async def settle(self, node: str) -> None:
        """Wait until a node that is stopping because its disk has failed has stopped.

        A node that goes on without that disk is stopped, as it uses the disk again only after a restart.
        """


_NEEDED: Final = "{}: this cluster cannot suffer that; use another --backend"


def simulated(context: FaultContext) -> SimulatedCluster:
    """The scene's cluster, which must be simulated. Raises HarnessError otherwise."""
    return cast(SimulatedCluster, _able(context, "frames"))


def with_fillable_disks(context: FaultContext) -> WithFillableDisks:
    """The scene's cluster, if its disks can be filled up. Raises HarnessError otherwise."""
    return cast(WithFillableDisks, _able(context, "disk"))


def with_slow_disks(context: FaultContext) -> WithSlowDisks:
    """The scene's cluster, if its disks can be slowed down. Raises HarnessError otherwise."""
    return cast(WithSlowDisks, _able(context, "disk"))


def with_clocks(context: FaultContext) -> WithClocks:
    """The scene's cluster, if its clocks can be set. Raises HarnessError otherwise."""
    return cast(WithClocks, _able(context, "set_skew_ms"))


def with_power(context: FaultContext) -> WithPower:
    """The scene's cluster, if its machines can lose power. Raises HarnessError otherwise."""
    return cast(WithPower, _able(context, "cut_power"))


def with_bad_sectors(context: FaultContext) -> WithBadSectors:
    """The scene's cluster, if its disks can have bad sectors. Raises HarnessError otherwise."""
    return cast(WithBadSectors, _able(context, "spoil_part"))


def with_memory(context: FaultContext) -> WithMemory:
    """The scene's cluster, if its memory can be limited. Raises HarnessError otherwise."""
    return cast(WithMemory, _able(context, "limit_memory"))


def with_lossy_links(context: FaultContext) -> WithLossyLinks:
    """The scene's cluster, if its links can lose packets. Raises HarnessError otherwise."""
    return cast(WithLossyLinks, _able(context, "lose"))


def _able(context: FaultContext, method: str) -> Cluster:
    if not hasattr(context.cluster, method):
        raise HarnessError(_NEEDED.format(context.spec.nemesis))
    return context.cluster
