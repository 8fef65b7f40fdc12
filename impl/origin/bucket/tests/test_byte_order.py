"""Listings of an origin are paged in byte order, even if the origin sorts its keys differently."""

import asyncio
import random
from collections.abc import Callable

import pytest

from impl.origin.bucket.byte_order import page_in_byte_order
from impl.origin.bucket.interface import OriginEntry, OriginPage


@pytest.mark.parametrize("order", [list, lambda key: key.split("/")], ids=["bytes", "tree"])
def test_pages_are_in_byte_order_and_skip_no_key(order: Callable[[str], list[str]]) -> None:
    def draw() -> str:
        return "/".join(rng.choices(("a", "a-", "a.", "a-a", "a0", "b"), k=rng.randint(1, 3)))

    async def list_objects(prefix: str, after: str | None, limit: int) -> OriginPage:
        left = sorted((key for key in keys if key.startswith(prefix) and order(key) > order(after or "")), key=order)
        objects = tuple(OriginEntry(key, 0, "", 0) for key in left[:limit])
        return OriginPage(objects, objects[-1].key if len(left) > limit else None)

    rng = random.Random(1)
    for _ in range(500):
        keys, after = {draw() for _ in range(30)}, rng.choice(("", draw(), draw() + "/\U0010ffff"))
        prefix = (after or draw())[: rng.randrange(4)]
        page = asyncio.run(page_in_byte_order(list_objects, prefix, after, rng.randint(1, 5)))
        wanted = sorted(key for key in keys if key.startswith(prefix) and after < key <= (page.next_token or key))
        assert [each.key for each in page.objects] == wanted
