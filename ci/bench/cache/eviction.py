"""A benchmark of the cache's miss ratio, compared with the policies S3-FIFO and LRU in libcachesim.

Install libcachesim, and run `python -m ci.bench eviction`. The requests follow Zipf's law, except that a quarter of
them are scans. All caches get the same number of bytes, but ours must also store its metadata in them.
"""

import random
from collections import Counter
from collections.abc import Iterator
from importlib.util import find_spec
from itertools import count, islice
from pathlib import Path
from typing import Final

import apsw

from impl.config.limits import ADVANCED_DEFAULTS
from impl.origin.cache.disk.extents import ExtentFiles
from impl.origin.cache.disk.file import CacheFile, Name
from impl.origin.cache.disk.pins import ChangeLog
from impl.storage.memory import MemoryDisk, MemoryQuota

PAGES, CACHED_PAGES, ROUNDS = 20_000, 1000, 20
PAGE: Final = bytes(ADVANCED_DEFAULTS.cache_page_bytes)


def main() -> None:
    """Print the miss ratios of our cache, S3-FIFO and LRU, for three skews of the Zipf distribution."""
    if find_spec("libcachesim") is None:
        print("not measured: pip install libcachesim")
        return
    print("| skew | ours | S3-FIFO | LRU | ours / S3-FIFO |\n|---|---|---|---|---|")
    for skew in (0.8, 1.0, 1.2):
        trace = list(_trace(skew))
        ours, reference, lru = _ours(trace), _simulated("S3FIFO", trace), _simulated("LRU", trace)
        print(f"| {skew} | {ours:.3f} | {reference:.3f} | {lru:.3f} | {ours / reference:.3f} |")


def _trace(skew: float) -> Iterator[int]:
    rng, scanned = random.Random(1), count(PAGES)
    weights = [1 / (rank + 1) ** skew for rank in range(PAGES)]
    for _ in range(ROUNDS):
        yield from rng.choices(range(PAGES), weights, k=3 * CACHED_PAGES)
        yield from islice(scanned, CACHED_PAGES)


def _ours(trace: list[int]) -> float:
    no_files = ExtentFiles(Path(), MemoryDisk(MemoryQuota(0)))
    file = CacheFile(apsw.Connection(":memory:"), no_files, len(PAGE), ChangeLog(1))
    hits, misses = Counter[Name](), 0
    for page in trace:
        if file.read(name := Name("origin", b"key", "etag", page * len(PAGE)), name.start + len(PAGE)):
            hits[name] += len(PAGE)
        else:
            file.change({name: PAGE}, hits, CACHED_PAGES * len(PAGE))
            hits.clear()
            misses += 1
    return misses / len(trace)


def _simulated(algorithm: str, trace: list[int]) -> float:
    import libcachesim

    cache = getattr(libcachesim, algorithm)(CACHED_PAGES * len(PAGE))
    return sum(not cache.get(libcachesim.Request(obj_id=page + 1, obj_size=len(PAGE))) for page in trace) / len(trace)
