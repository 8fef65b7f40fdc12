"""Watermarks, which reveal a disk that was rolled back to a backup or a snapshot.

A disk's *watermark* is a number that rises with what is written there, at most once in a short interval
(impl/cluster/watermarks.py). The other nodes record the highest watermark that they have seen of each disk. A disk that
comes back with a lower one was rolled back: it has forgotten what it promised and accepted since.

The watermark rises in the transaction of a commit, and is reported before any vote that depends on that commit. So a
crash never makes a disk appear rolled back, and the receiver of a vote knows the watermark. A disk is named by its node
and its number there: `n2/1`.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final, Protocol

from impl.base.errors import AmberioError
from impl.storage.disks import DataDisk, DiskSet
from impl.storage.engine import WATERMARK, Batch, DiskState

WATERMARKS_PER_DISK: Final = 2**40
OF_OTHERS: Final = f"{WATERMARK}/"


class WatermarkSchedule(Protocol):
    """The policy that decides when to increment a disk's watermark, the counter that reveals a rollback."""

    def is_due(self, disk: int) -> bool:
        """Return whether the next commit on the disk with this number should increment its watermark."""

    def has_risen(self, disk: int) -> None:
        """Handle a durable increase of a disk's watermark.

        The store calls this method before it acknowledges any step of the same commit.
        """


class StoredWatermarks:
    """The stored watermarks (rollback counters) of a node's own disks, and the last seen of other nodes' disks.

    Commits do not raise any watermark until `follow` has set a schedule.
    """

    def __init__(self, disks: DiskSet) -> None:
        self._disks = disks
        self._schedule: WatermarkSchedule | None = None
        # for each disk: has it committed steps since its watermark last rose?
        self._is_dirty = defaultdict[DataDisk, bool](bool)

    @property
    def own(self) -> Mapping[int, int]:
        """The watermark of each of this node's disks, by number, except for disks that were missing at startup."""
        opened = (disk for disk in self._disks.all if disk.disk_generation or not disk.is_failed)
        return {disk.number: disk.state.number(WATERMARK) for disk in opened}

    @property
    def known(self) -> Mapping[str, int]:
        """The highest recorded watermark of each disk of the other nodes, keyed by node and disk, as in `n2/1`."""
        return highest(known_watermarks(disk.state) for disk in self._disks.all)

    @property
    def restored_at(self) -> int:
        """The first watermark of this disk generation, if it began with a restore of the whole cluster; otherwise 0."""
        return min(first_watermark(at.disk_generation) if at.state.is_restored else 0 for at in self._disks.serving)

    def follow(self, schedule: WatermarkSchedule) -> None:
        """Set the schedule that decides which commits raise the watermark of a disk."""
        self._schedule = schedule

    def next_of(self, disk: DataDisk) -> int:
        """Return the new watermark that the next commit on a disk should write, or 0 if no increase is due."""
        is_due = self._schedule is not None and self._schedule.is_due(disk.number)
        return disk.state.number(WATERMARK) + 1 if is_due else 0

    def committed(self, disk: DataDisk, watermark: int) -> None:
        """Record that steps were committed on a disk, and notify the schedule if the commit raised the watermark.

        `watermark` is the value that `next_of` returned for the commit.
        """
        self._is_dirty[disk] = not watermark
        if watermark and self._schedule is not None:
            self._schedule.has_risen(disk.number)

    async def raise_now(self, disk: DataDisk) -> None:
        """Durably increment a disk's watermark, and notify the schedule. No step may be committing on the disk."""
        await disk.commit(lambda state: Batch(numbers={WATERMARK: state.number(WATERMARK) + 1}))
        if self._schedule is not None:
            self._schedule.has_risen(disk.number)

    async def persist(self, known: Mapping[str, int]) -> None:
        """Durably store the watermarks of other nodes' disks, keyed as in `n2/1`, on each disk in service.

        A disk's own watermark is also raised, if an increase is due and the disk has committed steps since the last
        one.
        """
        await self._disks.gather(self._persist(disk, known) for disk in self._disks.serving)

    async def _persist(self, disk: DataDisk, known: Mapping[str, int]) -> None:
        own = self.next_of(disk) if self._is_dirty[disk] else 0
        if not own and known == known_watermarks(disk.state):
            return
        others = {f"{OF_OTHERS}{name}": watermark for name, watermark in known.items()}

        def change(state: DiskState) -> Batch:
            return Batch(numbers=others | ({WATERMARK: own} if own > state.number(WATERMARK) else {}))

        self._is_dirty[disk] &= not own  # before the commit, as others may follow at once
        try:
            await disk.commit(change)
        except AmberioError:
            self._is_dirty[disk] |= own > 0
            raise
        if own and self._schedule is not None:
            self._schedule.has_risen(disk.number)


def first_watermark(disk_generation: int) -> int:
    """Return the initial watermark of a disk generation, which exceeds all watermarks of earlier generations."""
    return (disk_generation - 1) * WATERMARKS_PER_DISK


def known_watermarks(state: DiskState) -> dict[str, int]:
    """Return the watermarks of other nodes' disks that one disk has recorded, keyed as in `n2/1`."""
    return {key.removeprefix(OF_OTHERS): value for key, value in state.numbers.items() if key.startswith(OF_OTHERS)}


def reset_watermarks(state: DiskState, disk_generation: int) -> dict[str, int | None]:
    """Return the `Batch.numbers` that restart a disk's watermark in a disk generation, and erase other nodes' ones."""
    others = {f"{OF_OTHERS}{name}": None for name in known_watermarks(state)}
    return {WATERMARK: first_watermark(disk_generation), **others}


def highest(mappings: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Merge mappings into one that has the highest value for each key."""
    return dict(sorted(item for mapping in mappings for item in mapping.items()))
