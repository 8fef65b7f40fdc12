"""The immutable objects of volumes: extents, which hold their bytes, and the pages of their maps.

They are kept in a `VolumeStore`: registers with whole bodies, linearizable, with compare-and-set by tag. As objects
never change, their cache needs no invalidation.
"""

import asyncio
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
    """A register's value. The tag is a positive number that its writer chose."""

    tag: int
    body: bytes


class VolumeStore(Protocol):
    """All methods raise AmberioError if the cluster stays unavailable; a write may then still take effect."""

    async def get(self, path: str, known: TaggedValue | None = None) -> TaggedValue | None:
        """The value, or None if there is none; `known` itself if the tag is still the same."""

    async def put(self, path: str, value: TaggedValue, expected: int | None = None) -> bool:
        """Write durably. Returns False instead, unless the tag is `expected`: 0 for no value, None for any."""

    async def prepare(self, path: str) -> None:
        """Do now what would make this node's next `put` to the path take a second round trip. Changes no value."""

    async def delete(self, path: str) -> None:
        """Remove the value, if there is one."""

    def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        """The paths with this prefix and their tags, in order; at least as of every write that has taken effect."""


Value = TypeVar("Value")


class ReadCache(Generic[Value]):
    """Keeps the most recently used values. `weigh` estimates the memory of one, in bytes."""

    def __init__(self, bytes_max: int, weigh: Callable[[Value], int]) -> None:
        self._bytes_max = bytes_max
        self._weigh = weigh
        self._values: OrderedDict[str, Value] = OrderedDict()
        self._loading: dict[str, asyncio.Task[Value]] = {}
        self.size_bytes = self.hits = self.misses = 0

    async def get(self, name: str, load: Callable[[str], Coroutine[Any, Any, Value]]) -> Value:
        """The value of a name. All who miss it at the same time share one call of `load`, and its error."""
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
        """Keep a value that is not in the cache yet."""
        self._values[name] = value
        self.size_bytes += self._weigh(value)
        while self.size_bytes > self._bytes_max:
            self.size_bytes -= self._weigh(self._values.popitem(last=False)[1])

    def _loaded(self, name: str, task: asyncio.Task[Value]) -> None:
        del self._loading[name]
        if not task.cancelled() and task.exception() is None:
            self.add(name, task.result())


MIB: Final = 1024 * 1024
ENTRY_BYTES: Final = 320
"""The memory that one run or child of a decoded page takes."""


class VolumeLayout(msgspec.Struct, frozen=True, omit_defaults=True):
    """The sizes with which a volume is stored. The defaults are part of the format; only tests use smaller ones."""

    slots: int = 256
    """The journal is a ring of this many registers."""
    inline_bytes: int = 64 * 1024
    """A record holds up to this much content itself, and then takes one round trip."""
    extent_bytes: int = MIB
    chunk_bytes: int = 4 * MIB
    """The range of one leaf of the map."""
    fanout: int = 256
    height: int = 3
    """The number of levels above the leaves."""

    def span_bytes(self, level: int) -> int:
        """The range of one page of the map; leaves are level 0."""
        return int(self.chunk_bytes * self.fanout**level)


class Home(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where a volume is stored. It shares objects with its clones, as one `family`, and has its own `journal`."""

    family: str
    journal: str
    layout: VolumeLayout = VolumeLayout()


class Ref(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A page of a map, and the number of bytes that are mapped below it."""

    name: str = ""
    used_bytes: int = 0


EMPTY: Final = Ref()


class MapPage(msgspec.Struct, frozen=True, array_like=True):
    """A leaf has `runs`, all of them in extents. Other pages have `children`, by the start of their ranges."""

    runs: list[BlockRun] = []
    children: dict[int, Ref] = {}


class ObjectOrigin(NamedTuple):
    """What an object's name says: it was made for the state after record `seq` of `journal`."""

    journal: str
    seq: int
    size_bytes: int


def origin_of(name: str) -> ObjectOrigin:
    """Parse the name of an object."""
    journal, seq, size_bytes, _ = name.split(".")
    return ObjectOrigin(journal, int(seq), int(size_bytes))


class Backing:
    """What all volumes of one node share. The two read caches hold `cache_bytes` together."""

    def __init__(self, store: VolumeStore, random: Random, cache_bytes: int, trace: SharedTrace | None = None) -> None:
        self.store = store
        self.trace = trace or SharedTrace(None)
        self.extents = ReadCache[bytes](cache_bytes * 3 // 4, lambda extent: len(extent) + ENTRY_BYTES)
        self.pages = ReadCache[MapPage](
            cache_bytes // 4, lambda page: (len(page.runs or page.children) + 1) * ENTRY_BYTES
        )
        self.random = random

    def new_id(self) -> str:
        """64 random bits, in hex."""
        return self.random.token()[:16]


class VolumeObjects:
    """Reads the objects of a family, and writes those of one journal.

    Reads raise ChecksumMismatch if an object is gone.
    """

    def __init__(self, backing: Backing, home: Home) -> None:
        self.backing = backing
        self.home = home
        self._prefix = f"{VOLUME_OBJECTS_START}{home.family}/"

    async def get(self, name: str) -> bytes:
        """An object's body, from the cluster."""
        found = await self.backing.store.get(self._prefix + name)
        if found is None:
            raise ChecksumMismatch(f"the object {name} of a volume is gone; was the volume or its snapshot deleted?")
        return found.body

    async def put(self, seq: int, body: bytes) -> str:
        """Store an object for the state after this record, and return its name, which is never used again."""
        name = f"{self.home.journal}.{seq}.{len(body)}.{self.backing.new_id()}"
        await self.backing.store.put(self._prefix + name, TaggedValue(1, body))
        return name

    async def page(self, ref: Ref) -> MapPage:
        """A page of a map."""
        return await self.backing.pages.get(ref.name, self._load_page) if ref.name else MapPage()

    async def put_page(self, seq: int, page: MapPage) -> Ref:
        """Store a page, unless nothing is mapped below it."""
        used_bytes = sum(run.size_bytes for run in page.runs) + sum(ref.used_bytes for ref in page.children.values())
        if not used_bytes:
            return EMPTY
        name = await self.put(seq, zlib.compress(msgspec.msgpack.encode(page), 1))
        self.backing.pages.add(name, page)
        return Ref(name, used_bytes)

    async def extent(self, name: str) -> bytes:
        """All bytes of an extent."""
        return await self.backing.extents.get(name, self.get)

    async def unpack(self, runs: Sequence[BlockRun]) -> list[BlockRun]:
        """The same runs in any order, each with its content instead of an extent."""
        by_extent: dict[str, list[BlockRun]] = {}
        for run in runs:
            by_extent.setdefault(run.extent, []).append(run)

        async def of(name: str) -> list[BlockRun]:
            extent = await self.extent(name)
            return [
                BlockRun(run.start, run.end, extent[run.offset : run.offset + run.size_bytes], stamp=run.stamp)
                for run in by_extent[name]
            ]

        return by_extent.pop("", []) + [run for some in await each(of, list(by_extent)) for run in some]

    async def pack(self, seq: int, runs: Sequence[BlockRun]) -> list[BlockRun]:
        """The same ascending runs, with all content moved to new extents."""

        async def store(group: list[BlockRun]) -> list[BlockRun]:
            extent = b"".join(run.content for run in group)
            name = await self.put(seq, extent)
            self.backing.extents.add(name, extent)
            return _placed(group, name)

        groups = list(_groups((run for run in runs if run.content), self.home.layout.extent_bytes))
        packed = [run for group in await each(store, groups) for run in group]
        return sorted([*packed, *(run for run in runs if not run.content)], key=lambda run: run.start)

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
    """The runs of an extent that holds these contents in order. Neighbours from the same record become one."""
    placed: list[BlockRun] = []
    offset = 0
    for run in group:
        if placed and (placed[-1].end, placed[-1].stamp) == (run.start, run.stamp):
            placed[-1] = msgspec.structs.replace(placed[-1], end=run.end)
        else:
            placed.append(BlockRun(run.start, run.end, b"", extent, offset, run.stamp))
        offset += run.size_bytes
    return placed
