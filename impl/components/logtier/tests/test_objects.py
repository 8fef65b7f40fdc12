"""Tests of the log tier's object operations, with a fake tier."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from impl.base.errors import RequestTimeout
from impl.base.model import Head, head_of
from impl.components.logtier import heads
from impl.components.logtier.hot.engine import LogRow
from impl.components.logtier.objects import LogObjects
from impl.components.logtier.restoring import in_head, outcome_of
from impl.components.logtier.settings import LogSettings
from impl.components.logtier.tier import LogTier, Scanned
from impl.protocol.retention import ObjectLock, with_lock


class Tombstones:
    def __init__(self, count: int) -> None:
        self.rows = [LogRow(f"logged/{seq:05}", seq, 0, heads.encode(head_of(2, (), ()))) for seq in range(count)]
        self.limits: list[int] = []

    async def scan(self, prefix: str, after: str, at: int, limit: int) -> Scanned:
        self.limits.append(limit)
        rows = [row for row in self.rows if row.key > after]
        return Scanned(rows[:limit], len(rows) > limit)


def test_a_short_list_passes_over_many_deleted_keys_in_few_scans() -> None:
    tier = Tombstones(3000)

    async def paths() -> list[str]:
        return [path async for path, _ in LogObjects(cast(LogTier, tier), 0, Mock()).heads("logged/", None, 3000, 2)]

    assert asyncio.run(paths()) == [row.key for row in tier.rows]
    assert tier.limits[0] == 2 and len(tier.limits) < 10


def test_a_body_is_refused_if_its_first_part_may_have_expired_before_the_last_came() -> None:
    def store(takes_s: float) -> int:
        async def read() -> bytes:
            return next(pieces, b"")

        async def put(key: str, value: bytes) -> int:
            return 1

        pieces, clock = iter([b"first", b"last"]), SimpleNamespace(monotonic_s=iter((0, takes_s)).__next__)
        around = SimpleNamespace(clock=clock, sizes=SimpleNamespace(part_bytes=5))
        tier: Any = SimpleNamespace(around=around, settings=LogSettings(retention_s=10), put=put)
        body: Any = SimpleNamespace(read=read, size_bytes=None)
        return len(asyncio.run(LogObjects(tier, 100, Mock()).store(body, 1)).parts)

    assert store(takes_s=9) == 2
    with pytest.raises(RequestTimeout, match=r"log\.retention_s"):
        store(takes_s=10)


@pytest.mark.parametrize(
    ("lock", "outcome"),
    [(ObjectLock(hold="OFF"), "deleted"), (ObjectLock(hold="ON"), "locked"), (ObjectLock("GOVERNANCE", 1), "locked")],
)
def test_a_restore_does_not_delete_a_version_with_retention_or_a_legal_hold(lock: ObjectLock, outcome: str) -> None:
    head = Head(1, False, "etag", 0, "", 0, b"", (), (), with_lock((), lock))
    assert outcome_of(in_head(None), in_head(head)) == outcome
