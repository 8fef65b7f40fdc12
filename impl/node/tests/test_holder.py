"""A node reports its corrupt shards to the garbage collector, but not as usable for repair."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

from impl.node.erasure.holder import ShardHolder, StripeTotals
from impl.node.tests.rig import context_of


def test_a_corrupt_shard_is_hidden_from_repair_but_listed_for_garbage_collection() -> None:
    files = Mock(names=AsyncMock(return_value=[(0, "bad"), (0, "good")]))
    others: dict[str, Any] = {name: Mock() for name in ("topology", "disks", "directories", "epochs")}
    holder = ShardHolder(context_of(shards=files, shard_files=Mock(is_spread=False), **others), StripeTotals())
    holder.is_corrupt(0, "bad")
    assert asyncio.run(holder.readable([0])).names == [(0, "good")]
    assert asyncio.run(holder.listed([0])).names == [(0, "bad"), (0, "good")]
