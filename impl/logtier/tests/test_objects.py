"""Objects, on a tier that only counts what it is asked."""

import asyncio
from typing import cast

from impl.logtier import heads
from impl.logtier.objects import Objects
from impl.logtier.tier import Scanned, Tier
from impl.model import head_of
from impl.storage.log.engine import Row


class Tombstones:
    def __init__(self, count: int) -> None:
        self.rows = [Row(f"logged/{seq:05}", seq, 0, heads.encode(head_of(2, (), ()))) for seq in range(count)]
        self.limits: list[int] = []

    async def scan(self, prefix: str, after: str, at: int, limit: int) -> Scanned:
        self.limits.append(limit)
        rows = [row for row in self.rows if row.key > after]
        return Scanned(rows[:limit], len(rows) > limit)


def test_a_short_list_passes_over_many_deleted_keys_in_few_scans() -> None:
    tier = Tombstones(3000)

    async def paths() -> list[str]:
        return [path async for path, _ in Objects(cast(Tier, tier), 0).heads("logged/", None, 3000, 2)]

    assert asyncio.run(paths()) == [row.key for row in tier.rows]
    assert tier.limits[0] == 2 and len(tier.limits) < 10
