"""The cache's file on a simulated disk whose syncs fail. It may lose entries, but never brings back a replaced one."""

import random
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from impl.config.limits import ADVANCED_DEFAULTS
from impl.config.schema import GIB
from impl.origin.cache.disk import file as cache_file
from impl.origin.cache.disk.file import CacheFile, Name
from impl.origin.cache.disk.store import CacheStore
from impl.protocol.key_ranges import only
from tracegen.amberio.cluster.sim.vfs import SimDisk

ENTRY = Name("origin", b"key")


def replace_entry(number: int, file: CacheFile) -> None:
    with file.changing_entries():
        file.delete_entry(ENTRY, only("key"))
        file.put_entries({ENTRY: b"%d" % number})


def add_page(number: int, file: CacheFile) -> None:
    file.change({Name("origin", b"%d" % number, "etag 5000", 0): bytes(5000)}, {}, GIB)


def outdated_reads(disk: SimDisk, rng: random.Random) -> Iterator[str]:
    """Change a cache under failed syncs, kills and power cuts, and yield a message for each outdated read."""
    start = partial(CacheStore, Path("/cache.db"), disk, GIB, lambda: GIB, ADVANCED_DEFAULTS)
    store, stored = start(), 0
    for number in range(1, 30):
        change = rng.choice((replace_entry, replace_entry, add_page))
        disk.is_failing = rng.random() < 0.2
        store.with_file(partial(change, number), None)
        disk.is_failing = False
        if change is replace_entry and not store.has_outdated_file:
            stored = number
        if rng.random() < 0.7:
            (disk.let_go if store.trouble else disk.cut_power)()
            store.abandon()
            store = start()
        if (found := store.with_file(lambda file: file.entry_up_to(ENTRY), None)) and int(found) < stored:
            yield f"step {number} reads entry {int(found)}, which entry {stored} has replaced"
    store.abandon()


@pytest.mark.deep
@pytest.mark.parametrize("log_pages", [10, 1000])
def test_a_replaced_entry_never_returns(log_pages: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache_file, "LOG_BYTES", log_pages * cache_file.FILE_PAGE_BYTES)
    found = []
    for seed in range(40):
        with closing(SimDisk("cache", rng := random.Random(seed))) as disk:
            found += [f"seed {seed}: {each}" for each in outdated_reads(disk, rng)]
    assert found == []
