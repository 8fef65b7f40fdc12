"""Fresh ballots that never repeat, neither after a restart nor in a later disk generation of a node that lost its disk.

*After a restart*: rounds are reserved durably, in blocks, before they are used. *In a later disk generation*: each disk
generation has rounds of its own. Those of disk generation n are the numbers whose binary form ends in exactly n - 1
zeros (1, 3, 5... then 2, 6, 10... then 4, 12, 20...). So no disk generation reuses a round of an earlier one, even
though the disk has forgotten them, and each disk generation has a round above any other. Giving each disk generation a
range of its own (`generation << 40`) would not do: an early disk generation that climbs above other ballots would end
up in the range of a later one.
"""

from impl.base.model import Ballot
from impl.config.limits import AdvancedSettings
from impl.storage.records import NodeRecords


class Rounds:
    """Issues the ballots of one disk generation of a node. Rounds of a block that a crash leaves unused are skipped."""

    def __init__(self, node_id: str, records: NodeRecords, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._node_id = node_id
        self._records = records
        self._disk_generation = records.disk_generation
        self._next = self._own(1)
        self._limit = 0

    async def open(self) -> None:
        assert self._disk_generation > 0, "a node that does not know its disk generation must propose nothing"
        count = self._block
        first = await self._records.reserve_rounds(count)
        self._next, self._limit = self._own(first), first + count

    async def fresh(self, above: Ballot) -> Ballot:
        """A ballot of this node that was never used, above `above`."""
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
        """The first round of this disk generation that is not below `at_least`."""
        return at_least + (self._step // 2 - at_least) % self._step
