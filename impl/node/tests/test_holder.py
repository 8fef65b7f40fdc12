"""What a node tells others of its shards."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

from impl.node.erasure.holder import ShardHolder, StripeTotals
from impl.node.tests.rig import context_of


def test_an_unreadable_shard_is_missing_for_every_pass_of_repair_and_there_for_the_collector() -> None:
    files = Mock(names=AsyncMock(return_value=[(0, "bad"), (0, "good")]))
    others: dict[str, Any] = {name: Mock() for name in ("topology", "disks", "directories", "epochs")}
    holder = ShardHolder(context_of(shards=files, shard_files=Mock(is_spread=False), **others), StripeTotals())
    holder.is_corrupt(0, "bad")
    assert asyncio.run(holder.readable([0])).names == [(0, "good")]
    assert asyncio.run(holder.listed([0])).names == [(0, "bad"), (0, "good")]
