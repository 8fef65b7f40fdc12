"""A benchmark of the CPU time to list 10,000 keys in one process, from SQLite to XML.

The benchmark compares the two ways to build a listing: packed pages and the general merge.
"""

import asyncio
import gc
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from ci.bench.scale.growth import fill
from impl.api.s3.wire.responses import contents_of
from impl.base.model import ReplicaSet
from impl.host.event_loop import YOUNG_OBJECTS_MAX
from impl.node.coordinator.lister import Lister, summarised
from impl.node.interface import ObjectListing
from impl.node.tests.rig import context_of, seen_by
from impl.storage.tests.rig import opened

KEYS = 10_000
PAGE = 1000
PAIRS = 30
Page = Callable[[str, int, str | None], Awaitable[ObjectListing]]


def main() -> None:
    """Print the best and median CPU time of a listing with packed pages and with merging, and their ratio."""
    with tempfile.TemporaryDirectory() as home:
        fill(Path(home) / "n1/registers.db", [f"bench/{number:06}" for number in range(KEYS)])
        pairs = asyncio.run(_pairs(Path(home) / "n1"))
    for name, times_ms in zip(("packed", "merged"), zip(*pairs, strict=True), strict=True):
        print(f"{name}: best {min(times_ms):.1f} ms, median {median(times_ms):.1f} ms")
    print(f"packed to merged: median {median(packed / merged for packed, merged in pairs):.2f}")


async def _pairs(directory: Path) -> list[tuple[float, float]]:
    unused: Any = None
    async with opened(directory) as store:
        lister = Lister(
            context_of(topology=seen_by("n1", ReplicaSet(("n1",), 1)), queries=store.queries, peers=unused), unused
        )
        gc.freeze()  # as a node does
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        merged = partial(_merged, lister)
        return [(await _cpu_ms(lister.objects), await _cpu_ms(merged)) for _ in range(PAIRS)]


async def _merged(lister: Lister, prefix: str, limit: int, after: str | None) -> ObjectListing:
    return summarised(await lister.page(prefix, limit, after, include_deleted=False))


async def _cpu_ms(page_after: Page) -> float:
    began_s, after = time.process_time(), None
    for _ in range(KEYS // PAGE):
        page = await page_after("bench/", PAGE, after)
        contents_of([(each.path[len("bench/") :], each) for each in page.items], None, None).encode()
        after = page.next_after
    assert after is None and len(page.items) == PAGE
    return 1000 * (time.process_time() - began_s)
