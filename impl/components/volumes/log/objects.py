"""The immutable objects of volumes: extents, which hold their bytes, and the pages of their maps.

They are kept in a `VolumeStore`: registers with whole bodies, linearizable, with compare-and-set by tag. As objects
never change, their cache needs no invalidation.
"""

import asyncio
import sys
import zlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar

import msgspec

from impl.base.concurrency import each
from impl.base.environment import Random
from impl.base.errors import ChecksumMismatch
from impl.base.model import VOLUME_OBJECTS_START
from impl.components.volumes.log.runs import BlockRun
from impl.tracing.tracer import SharedTrace


class TaggedValue(NamedTuple):
    """A value in a `VolumeStore`. `tag` is a positive number, chosen by the writer, that compare-and-set tests."""

    tag: int
    body: bytes


class VolumeStore(Protocol):
    """The linearizable key-value store, with compare-and-set by tag, in which volumes keep all their data.

    Every method raises AmberioError if the cluster stays unavailable. A write may then still take effect.
    """

    async def get(self, path: str, known: TaggedValue | None = None) -> TaggedValue | None:
        """Return the current value of a path, or None if it has none.

        If the value still has the tag of `known`, return the object `known` itself.
        """

    async def read(self, path: str, span: range) -> bytes | None:
        """Return a range of a path's current value, cut off at the value's end, or None if the path has no value."""

    async def put(self, path: str, value: TaggedValue, expected: int | None = None) -> bool:
        """Write a value durably if the path's current tag is `expected`, and return whether the value was written.

        An `expected` of 0 requires that the path has no value. None makes the write unconditional.
        """

    async def prepare(self, path: str) -> None:
        """Prepare a path in advance, so that this node's next `put` to it needs one round trip. No value is changed."""

    async def delete(self, path: str) -> None:
        """Delete the value of a path. A path without a value is not an error."""

    def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        """Yield each path with this prefix and its tag, in order, reflecting at least every write that took effect."""


Value = TypeVar("Value")


class ReadCache(Generic[Value]):
    """An LRU cache of immutable values, limited to `bytes_max`. `weigh` estimates a value's memory in bytes."""

    def __init__(self, bytes_max: int, weigh: Callable[[Value], int]) -> None:
        self._bytes_max = bytes_max
        self._weigh = weigh
        self._values: OrderedDict[str, Value] = OrderedDict()
        self._loading: dict[str, asyncio.Task[Value]] = {}
        self.size_bytes = self.hits = self.misses = 0

    def __contains__(self, name: str) -> bool:
        """Return whether the value of a name is cached, or is being loaded."""
        return name in self._values or name in self._loading

    async def get(self, name: str, load: Callable[[str], Coroutine[Any, Any, Value]]) -> Value:
        """Return the cached value of a name, or else load it with `load(name)` and cache it.

        Concurrent misses of one name share a single call of `load`, including any error that it raises.
        """
        if name in self._values:
            self.hits += 1
            self._values.move_to_end(name)
            return self._values[name]
        self.misses += 1
        if name not in self._loading:
            self._loading[name] = asyncio.create_task(load(name))
            self._loading[name].add_done_callback(partial(self._loaded, name))
        return await asyncio.shield(self._loading[name])

    def add(self, name: str, value: Value) -> None:
        """Add a value whose name is not in the cache yet, evicting the least recently used values as needed."""
        self._values[name] = value
        self.size_bytes += self._weigh(value)
        while self.size_bytes > self._bytes_max:
            self.size_bytes -= self._weigh(self._values.popitem(last=False)[1])

    def _loaded(self, name: str, task: asyncio.Task[Value]) -> None:
        del self._loading[name]
        if not task.cancelled() and task.exception() is None:
            self.add(name, task.result())


MIB: Final = 1024 * 1024
PIECE_BYTES: Final = 64 * 1024
"""The unit in which extents are read. The node verifies blocks of this size, so less would cost as much."""
ENTRY_BYTES: Final = 320
"""The memory that one run or child of a decoded page takes."""


class VolumeLayout(msgspec.Struct, frozen=True, omit_defaults=True):
    """The sizes with which a volume is stored. The defaults are part of the format; only tests use smaller ones."""

    slots: int = 256
    """The number of registers in the ring that holds the journal's records."""
    inline_bytes: int = 64 * 1024
    """The maximum amount of data that a journal record holds inline. Such a record is written in one round trip."""
    extent_bytes: int = MIB
    chunk_bytes: int = 4 * MIB
    """The size of the range of the volume that one leaf of the extent map covers."""
    fanout: int = 256
    height: int = 3
    """The number of levels of the extent map above its leaves."""

    def span_bytes(self, level: int) -> int:
        """Return how many bytes of the volume one page of the extent map covers at a level. Leaves are level 0."""
        return int(self.chunk_bytes * self.fanout**level)


class Home(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ids under which a volume's data is stored, and its layout.

    `family` identifies the set of objects that a volume shares with its clones. `journal` identifies the volume's own
    journal of writes.
    """

    family: str
    journal: str
    layout: VolumeLayout = VolumeLayout()


class Ref(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A reference to a page of an extent map: its object name ("" if empty), and the bytes mapped below it."""

    name: str = ""
    used_bytes: int = 0


EMPTY: Final = Ref()


class MapPage(msgspec.Struct, frozen=True, array_like=True):
    """A node of the radix tree that maps a volume's byte ranges to extents (immutable data objects).

    A leaf has `runs`, all of which point into extents. An inner page has `children`, keyed by the volume offset at
    which each child's range starts.
    """

    runs: list[BlockRun] = []
    children: dict[int, Ref] = {}


class ObjectOrigin(NamedTuple):
    """The facts in a volume object's name: its size, and the journal and record number for which it was written."""

    journal: str
    seq: int
    size_bytes: int


def origin_of(name: str) -> ObjectOrigin:
    """Parse the name of a volume object, which has the form JOURNAL.SEQ.SIZE.RANDOM."""
    journal, seq, size_bytes, _ = name.split(".")
    return ObjectOrigin(journal, int(seq), int(size_bytes))


class Backing:
    """The store, read caches, trace and random source that all volumes of one node share.

    The cache of extents and the cache of map pages together hold at most `cache_bytes`.
    """

    def __init__(self, store: VolumeStore, random: Random, cache_bytes: int, trace: SharedTrace | None = None) -> None:
        self.store = store
        self.trace = trace or SharedTrace(None)
        self.extents = ReadCache[bytes](cache_bytes * 3 // 4, lambda extent: len(extent) + ENTRY_BYTES)
        self.pages = ReadCache[MapPage](
            cache_bytes // 4, lambda page: (len(page.runs or page.children) + 1) * ENTRY_BYTES
        )
        self.random = random

    def new_id(self) -> str:
        """Return a random 64-bit id as 16 hexadecimal digits."""
        return self.random.token()[:16]


class VolumeObjects:
    """Reads and writes the immutable objects of a volume: extents, which hold its data, and the pages of its map.

    Reads can reach all objects that the volume shares with its clones, and raise ChecksumMismatch if an object is
    missing. New objects are named after the volume's own journal.
    """

    def __init__(self, backing: Backing, home: Home) -> None:
        self.backing = backing
        self.home = home
        self._prefix = f"{VOLUME_OBJECTS_START}{home.family}/"

    async def get(self, name: str, span: range = range(sys.maxsize)) -> bytes:
        """Read an object or a range of it, bypassing the cache. Raises ChecksumMismatch if the object is missing."""
        found = await self.backing.store.read(self._prefix + name, span)
        if found is None:
            raise ChecksumMismatch(f"the object {name} of a volume is gone; was the volume or its snapshot deleted?")
        return found

    async def put(self, seq: int, body: bytes) -> str:
        """Store a new object for the volume's state after the journal record `seq`, and return its unique name."""
        name = f"{self.home.journal}.{seq}.{len(body)}.{self.backing.new_id()}"
        await self.backing.store.put(self._prefix + name, TaggedValue(1, body))
        return name

    async def page(self, ref: Ref) -> MapPage:
        """Return a page of an extent map, from the cache if possible. The reference EMPTY gives an empty page."""
        return await self.backing.pages.get(ref.name, self._load_page) if ref.name else MapPage()

    async def put_page(self, seq: int, page: MapPage) -> Ref:
        """Store a map page for the state after the journal record `seq`, and return a reference to it.

        If the page maps no bytes, nothing is stored and the result is EMPTY.
        """
        used_bytes = sum(run.size_bytes for run in page.runs) + sum(ref.used_bytes for ref in page.children.values())
        if not used_bytes:
            return EMPTY
        name = await self.put(seq, zlib.compress(msgspec.msgpack.encode(page), 1))
        self.backing.pages.add(name, page)
        return Ref(name, used_bytes)

    async def extent(self, name: str) -> bytes:
        """Return the whole content of an extent (an immutable data object), from the cache if possible."""
        return await self.backing.extents.get(name, self.get)

    async def unpack(self, runs: Sequence[BlockRun]) -> list[BlockRun]:
        """Return the runs with their bytes read from their extents into `content`. The order is not preserved."""
        by_extent: dict[str, list[BlockRun]] = {}
        for run in runs:
            by_extent.setdefault(run.extent, []).append(run)

        async def of(name: str) -> list[BlockRun]:
            own = by_extent[name]
            at, content = await self._pieces(
                name, min(run.offset for run in own), max(run.offset + run.size_bytes for run in own)
            )
            return [
                BlockRun(
                    run.start, run.end, content[run.offset - at : run.offset - at + run.size_bytes], stamp=run.stamp
                )
                for run in own
            ]

        return by_extent.pop("", []) + [run for some in await each(of, list(by_extent)) for run in some]

    async def pack(self, seq: int, runs: Sequence[BlockRun]) -> list[BlockRun]:
        """Store the inline content of ascending runs in new extents, and return ascending runs that point to those.

        Runs without inline content are returned unchanged. The extents are named after the journal record `seq`.
        """

        async def store(group: list[BlockRun]) -> list[BlockRun]:
            extent = b"".join(run.content for run in group)
            name = await self.put(seq, extent)
            self.backing.extents.add(name, extent)
            return _placed(group, name)

        groups = list(_groups((run for run in runs if run.content), self.home.layout.extent_bytes))
        packed = [run for group in await each(store, groups) for run in group]
        return sorted([*packed, *(run for run in runs if not run.content)], key=lambda run: run.start)

    async def _pieces(self, name: str, start: int, stop: int) -> tuple[int, bytes]:
        """Return a range of an extent that includes [start, stop), and its offset, from the cache if possible."""
        size_bytes, cache = origin_of(name).size_bytes, self.backing.extents
        span = range(start - start % PIECE_BYTES, min(stop + -stop % PIECE_BYTES, size_bytes))
        if name in cache or 2 * len(span) > size_bytes:
            return 0, await self.extent(name)
        return span.start, await cache.get(f"{name} {span.start} {span.stop}", lambda _: self.get(name, span))

    async def _load_page(self, name: str) -> MapPage:
        return msgspec.msgpack.decode(zlib.decompress(await self.get(name)), type=MapPage)


def _groups(runs: Iterable[BlockRun], extent_bytes: int) -> Iterator[list[BlockRun]]:
    """Cut runs into groups that each fill an extent, except the last."""
    group: list[BlockRun] = []
    left_bytes = extent_bytes
    for run in runs:
        start = run.start
        while start < run.end:
            group.append(run.cut(start, start + left_bytes))
            start, left_bytes = group[-1].end, left_bytes - group[-1].size_bytes
            if not left_bytes:
                yield group
                group, left_bytes = [], extent_bytes
    if group:
        yield group


def _placed(group: Sequence[BlockRun], extent: str) -> list[BlockRun]:
    """Return runs that point into `extent`, which holds the contents of `group` in order.

    Adjacent runs from the same journal record are merged.
    """
    placed: list[BlockRun] = []
    offset = 0
    for run in group:
        if placed and (placed[-1].end, placed[-1].stamp) == (run.start, run.stamp):
            placed[-1] = msgspec.structs.replace(placed[-1], end=run.end)
        else:
            placed.append(BlockRun(run.start, run.end, b"", extent, offset, run.stamp))
        offset += run.size_bytes
    return placed
