"""Issues ballots that never repeat, even after a restart or the loss of a disk.

Rounds are reserved durably, in blocks, before they are used, so a restart cannot repeat one.

Each disk generation has rounds of its own. Disk generation n uses the numbers whose binary form ends in exactly n - 1
zeros: first 1, 3, 5..., then 2, 6, 10..., then 4, 12, 20... No disk generation therefore reuses a round of an earlier
one, even though the disk has forgotten them, and each has a round above any given number. A separate range for each
disk generation (`generation << 40`) would not work, because an early disk generation that must exceed another node's
ballot could end up in the range of a later one.
"""

from impl.base.model import Ballot
from impl.config.limits import AdvancedSettings
from impl.storage.records import NodeRecords


class Rounds:
    """Issues Paxos ballots that this node has never used, even before a restart or the loss of a disk.

    Round numbers are reserved on the disk in blocks. The rounds that a crash leaves unused are skipped.
    """

    def __init__(self, node_id: str, records: NodeRecords, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._node_id = node_id
        self._records = records
        self._disk_generation = records.disk_generation
        self._next = self._own(1)
        self._limit = 0

    async def open(self) -> None:
        """Reserve the first block of rounds on the disk. Call this before `fresh`."""
        assert self._disk_generation > 0, "a node that does not know its disk generation must propose nothing"
        count = self._block
        first = await self._records.reserve_rounds(count)
        self._next, self._limit = self._own(first), first + count

    async def fresh(self, above: Ballot) -> Ballot:
        """Return a ballot that this node has never used, and that is higher than `above`."""
        self._next = max(self._next, self._own(above.round + 1))
        while self._next >= self._limit:
            # concurrent calls may move both while this one waits, so only what was requested here counts
            count = self._next - self._limit + self._block
            first = await self._records.reserve_rounds(count)
            self._limit = max(self._limit, first + count)
            self._next = max(self._next, self._own(first))
        ballot = Ballot(self._next, self._node_id)
        self._next += self._step
        return ballot

    @property
    def _step(self) -> int:
        """The distance between two rounds of this disk generation."""
        return 1 << self._disk_generation

    @property
    def _block(self) -> int:
        return self._advanced.rounds_batch * self._step

    def _own(self, at_least: int) -> int:
        """Return the lowest round of this disk generation that is not below `at_least`."""
        return at_least + (self._step // 2 - at_least) % self._step
