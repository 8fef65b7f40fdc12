"""The immutable objects of volumes: extents, which hold their bytes, and the pages of their maps."""

import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from impl.environment import Random
from impl.errors import ChecksumMismatch
from impl.model import VOLUMES_START
from impl.services.volumes.log.cache import Cache
from impl.services.volumes.log.runs import Run
from impl.services.volumes.log.store import Found, Store, each
from impl.services.volumes.log.trace import Trace

OBJECTS_START: Final = VOLUMES_START + "o/"
MIB: Final = 1024 * 1024
ENTRY_BYTES: Final = 320
"""The memory that one run or child of a decoded page takes."""


class Layout(msgspec.Struct, frozen=True, omit_defaults=True):
    """The sizes with which a volume is stored. The defaults are part of the format; only tests use smaller ones."""

    slots: int = 256
    """The journal is a ring of this many registers."""
    inline_bytes: int = 48 * 1024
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
    layout: Layout = Layout()


class Ref(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A page of a map, and the number of bytes that are mapped below it."""

    name: str = ""
    used_bytes: int = 0


EMPTY: Final = Ref()


class Page(msgspec.Struct, frozen=True, array_like=True):
    """A leaf has `runs`, all of them in extents. Other pages have `children`, by the start of their ranges."""

    runs: list[Run] = []
    children: dict[int, Ref] = {}


class Origin(NamedTuple):
    """What an object's name says: it was made for the state after record `seq` of `journal`."""

    journal: str
    seq: int
    size_bytes: int


def origin_of(name: str) -> Origin:
    """Parse the name of an object."""
    journal, seq, size_bytes, _ = name.split(".")
    return Origin(journal, int(seq), int(size_bytes))


class Backing:
    """What all volumes of one node share. The two read caches hold `cache_bytes` together."""

    def __init__(self, store: Store, random: Random, cache_bytes: int, trace: Trace | None = None) -> None:
        self.store = store
        self.trace = trace or Trace(None)
        self.extents = Cache[bytes](cache_bytes * 3 // 4, lambda extent: len(extent) + ENTRY_BYTES)
        self.pages = Cache[Page](cache_bytes // 4, lambda page: (len(page.runs or page.children) + 1) * ENTRY_BYTES)
        self.random = random

    def new_id(self) -> str:
        """64 random bits, in hex."""
        return self.random.token()[:16]


class Objects:
    """Reads the objects of a family, and writes those of one journal.

    Reads raise ChecksumMismatch if an object is gone.
    """

    def __init__(self, backing: Backing, home: Home) -> None:
        self.backing = backing
        self.home = home
        self._prefix = f"{OBJECTS_START}{home.family}/"

    async def get(self, name: str) -> bytes:
        """An object's body, from the cluster."""
        found = await self.backing.store.get(self._prefix + name)
        if found is None:
            raise ChecksumMismatch(f"the object {name} of a volume is gone; was the volume or its snapshot deleted?")
        return found.body

    async def put(self, seq: int, body: bytes) -> str:
        """Store an object for the state after this record, and return its name, which is never used again."""
        name = f"{self.home.journal}.{seq}.{len(body)}.{self.backing.new_id()}"
        await self.backing.store.put(self._prefix + name, Found(1, body))
        return name

    async def page(self, ref: Ref) -> Page:
        """A page of a map."""
        return await self.backing.pages.get(ref.name, self._load_page) if ref.name else Page()

    async def put_page(self, seq: int, page: Page) -> Ref:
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

    async def unpack(self, runs: Sequence[Run]) -> list[Run]:
        """The same runs in any order, each with its content instead of an extent."""
        by_extent: dict[str, list[Run]] = {}
        for run in runs:
            by_extent.setdefault(run.extent, []).append(run)

        async def of(name: str) -> list[Run]:
            extent = await self.extent(name)
            return [
                Run(run.start, run.end, extent[run.offset : run.offset + run.size_bytes], stamp=run.stamp)
                for run in by_extent[name]
            ]

        return by_extent.pop("", []) + [run for some in await each(of, list(by_extent)) for run in some]

    async def pack(self, seq: int, runs: Sequence[Run]) -> list[Run]:
        """The same ascending runs, with all content moved to new extents."""

        async def store(group: list[Run]) -> list[Run]:
            extent = b"".join(run.content for run in group)
            name = await self.put(seq, extent)
            self.backing.extents.add(name, extent)
            return _placed(group, name)

        groups = list(_groups((run for run in runs if run.content), self.home.layout.extent_bytes))
        packed = [run for group in await each(store, groups) for run in group]
        return sorted([*packed, *(run for run in runs if not run.content)], key=lambda run: run.start)

    async def _load_page(self, name: str) -> Page:
        return msgspec.msgpack.decode(zlib.decompress(await self.get(name)), type=Page)


def _groups(runs: Iterable[Run], extent_bytes: int) -> Iterator[list[Run]]:
    """Cut runs into groups that each fill an extent, except the last."""
    group: list[Run] = []
    room = extent_bytes
    for run in runs:
        start = run.start
        while start < run.end:
            group.append(run.cut(start, start + room))
            start, room = group[-1].end, room - group[-1].size_bytes
            if not room:
                yield group
                group, room = [], extent_bytes
    if group:
        yield group


def _placed(group: Sequence[Run], extent: str) -> list[Run]:
    """The runs of an extent that holds these contents in order. Neighbours from the same record become one."""
    placed: list[Run] = []
    offset = 0
    for run in group:
        if placed and (placed[-1].end, placed[-1].stamp) == (run.start, run.stamp):
            placed[-1] = msgspec.structs.replace(placed[-1], end=run.end)
        else:
            placed.append(Run(run.start, run.end, b"", extent, offset, run.stamp))
        offset += run.size_bytes
    return placed
