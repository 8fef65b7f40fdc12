"""Merges runs, so that a read has few to consult, and drops the history that is older than the retention.

A merge of `fanout` runs of one level makes one of the next, and keeps every version. Expiry merges the oldest runs into
a new base, which has only the newest version of each key, and raises the floor to its end.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from itertools import groupby, takewhile
from typing import Final

from impl.components.logtier.cold.manifest import LogManifest, SortedRun
from impl.components.logtier.cold.runs import size_of
from impl.components.logtier.hot.engine import LogRow

BASE_LEVEL: Final = 9
BATCH_BYTES: Final = 1024 * 1024
BASE_SHARE: Final = 4
"""The base run is rewritten only when the expired runs amount to at least 1/BASE_SHARE of its size.

This rule bounds the cost of compaction per byte.
"""


def to_merge(manifest: LogManifest, fanout: int, run_bytes_max: int) -> Sequence[SortedRun]:
    """Return the sorted runs to merge next, or an empty sequence if no merge is due.

    These are the oldest `fanout` adjacent runs of one level that together have at most `run_bytes_max` bytes.
    """
    for level, adjacent in groupby(manifest.runs, key=lambda run: run.level):
        runs = list(adjacent)
        for first in range(len(runs) - fanout + 1 if level + 1 < BASE_LEVEL else 0):
            if sum(run.size_bytes for run in runs[first : first + fanout]) <= run_bytes_max:
                return runs[first : first + fanout]
    return ()


def to_expire(manifest: LogManifest, before_ms: int) -> Sequence[SortedRun]:
    """Return the oldest runs, sealed before `before_ms`, that should be merged into a new base run without history.

    The result includes the current base run. It is empty if too little has expired to justify rewriting the base.
    """
    old = list(takewhile(lambda run: run.sealed_ms < before_ms, manifest.runs))
    base_bytes = sum(run.size_bytes for run in old if run.last <= manifest.floor)
    expired = [run for run in old if run.last > manifest.floor]
    return old if expired and BASE_SHARE * sum(run.size_bytes for run in expired) >= base_bytes else ()


async def newest(rows: AsyncIterator[LogRow], at: int) -> AsyncIterator[LogRow]:
    """Yield each key's newest row whose sequence number is at most `at`, from rows sorted by key and number."""
    held: LogRow | None = None
    async for row in rows:
        if held is not None and held.key != row.key:
            yield held
            held = None
        if row.seq <= at:
            held = row
    if held is not None:
        yield held


async def batched(rows: AsyncIterator[LogRow], keeps: Callable[[LogRow], bool]) -> AsyncIterator[list[LogRow]]:
    """Yield the rows for which `keeps` returns true, in batches of about BATCH_BYTES."""
    batch, size_bytes = [], 0
    async for row in rows:
        if keeps(row):
            batch.append(row)
            size_bytes += size_of(row)
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch
