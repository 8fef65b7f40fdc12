"""Reads and writes the objects of a checkpoint (layout.py). All methods raise OriginError."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.errors import BadSeal, CheckpointDamaged, NotAtOrigin, OriginCorrupted, OriginRefused
from impl.origin.bucket.interface import PAGE_MAX, OriginBucket
from impl.services.recovery import layout
from impl.services.recovery.layout import MANIFEST, Chunk, Manifest, SavedRegister, Section

MANIFEST_BYTES_MAX: Final = 64 * 1024 * 1024
CHUNKS_MAX: Final = 2_000_000
MANIFESTS_KEPT: Final = 10
INLINE_BODY_BYTES_MAX: Final = 4096
INLINE_SECTION_BYTES_MAX: Final = 32 * 1024


@dataclass(frozen=True)
class SiteStore:
    """An origin, whose keys begin with `prefix`."""

    origin_bucket: OriginBucket
    prefix: str

    async def get(self, key: str, bytes_max: int) -> tuple[bytes, str]:
        """Return an object's bytes and its ETag. Raise OriginCorrupted if it has more than `bytes_max` bytes."""
        fetched = await self.origin_bucket.get(self.prefix + key)
        return await fetched.read(bytes_max), fetched.about.etag

    async def manifest(self) -> tuple[bytes, str | None]:
        """The stored manifest (empty if it is damaged) and its etag (None if there is no manifest)."""
        try:
            return await self.get(MANIFEST, MANIFEST_BYTES_MAX)
        except NotAtOrigin:
            return b"", None
        except OriginCorrupted:
            return b"", (await self.origin_bucket.head(self.prefix + MANIFEST)).etag

    async def replace_manifest(self, stored: bytes, etag: str | None) -> str:
        """Returns the new etag. Raises OriginChanged unless it still has this one."""
        return await self.origin_bucket.put(self.prefix + MANIFEST, stored, if_match=etag, if_absent=etag is None)

    async def sizes(self, start: str) -> dict[str, int]:
        """The size of each object whose key begins with `start`, by key."""
        found: dict[str, int] = {}
        token = None
        for _ in range(CHUNKS_MAX // PAGE_MAX):
            page = await self.origin_bucket.list(self.prefix + start, token)
            found |= {entry.key.removeprefix(self.prefix): entry.size_bytes for entry in page.objects}
            if (token := page.next_token) is None:
                return found
        raise OriginCorrupted(f"the list of {self.prefix}{start} does not end after {len(found)} objects")

    async def delete(self, keys: Iterable[str]) -> None:
        """Delete objects. An origin with versioning also loses their versions and old manifests, if it allows that."""
        is_versioned = await self._delete_versions(MANIFEST, MANIFESTS_KEPT) > 0

        async def delete(key: str) -> None:
            if not (is_versioned and await self._delete_versions(key, 0)):
                await self.origin_bucket.delete(self.prefix + key)

        await each(delete, list(keys))

    async def _delete_versions(self, key: str, kept: int) -> int:
        """Delete all native versions but the newest few. Returns how many there were; 0 if that is refused."""
        if (native := self.origin_bucket.native) is None:
            return 0
        try:
            listed = await native.list_versions(self.prefix + key)
            found = [one for one in listed if one.key == self.prefix + key and one.id != "null"]
            old = sorted(found, key=lambda one: not one.is_latest)[kept:]
            await each(lambda one: native.delete_version(one.key, one.id), old[::-1])
        except OriginRefused:
            return 0
        return len(found)


class SectionReader:
    """One section of a manifest; after `load`, `registers` has its entries by path. Raises CheckpointDamaged, too."""

    def __init__(self, store: SiteStore, manifest: Manifest, name: str) -> None:
        self.store = store
        self.name = name
        self.salt = manifest.salt
        self.section = manifest.section(name)
        self.prefix = manifest.prefix_of(name)
        self.pages: dict[Chunk, Sequence[SavedRegister]] = {}
        self.registers: dict[str, SavedRegister] = {}

    async def load(self, known: dict[Chunk, Sequence[SavedRegister]]) -> "SectionReader":
        """Read the pages, except those that are `known`."""

        async def page(chunk: Chunk) -> Sequence[SavedRegister]:
            return known.get(chunk) or msgspec.msgpack.decode(await self.content(chunk), type=list[SavedRegister])

        self.pages = dict(zip(self.section.pages, await each(page, self.section.pages), strict=True))
        self.registers = {one.path: one for some in (self.section.registers, *self.pages.values()) for one in some}
        return self

    def chunks(self) -> dict[str, Chunk]:
        """All chunks that the section needs, by key."""
        bodies = (register.body for register in self.registers.values() if isinstance(register.body, Chunk))
        return {self.prefix + layout.name_of(chunk): chunk for chunk in (*self.pages, *bodies)}

    async def content(self, body: bytes | Chunk) -> bytes:
        """The verified bytes of a body."""
        if isinstance(body, bytes):
            return body
        key = self.prefix + layout.name_of(body)
        try:
            return layout.open_chunk(body, (await self.store.get(key, body.size_bytes))[0])
        except NotAtOrigin:
            raise self.damage(key, "is missing") from None
        except (OriginCorrupted, BadSeal):
            raise self.damage(key, "was altered") from None

    def damage(self, key: str, what: str) -> CheckpointDamaged:
        """The error for a chunk."""
        return CheckpointDamaged(
            f"the saved {self.name} are damaged: {self.store.prefix}{key} {what}; restore that object at the origin",
            self.name,
        )


class SectionWriter:
    """Uploads the successor of the section `base`. A repeated attempt uploads nothing twice."""

    def __init__(self, base: SectionReader, page_rows: int) -> None:
        self.base = base
        self.pages: dict[Chunk, Sequence[SavedRegister]] = {}
        self._number = base.section.number + 1
        self._page_rows = page_rows
        self._registers = dict(base.registers)
        self._chunks = {chunk.key: chunk for chunk in base.chunks().values()}
        self.uploaded: dict[str, int] = {}
        """The size of each new chunk that the origin is known to have had, by key."""

    async def resume(self) -> None:
        """Find what another process has uploaded for this section."""
        self.uploaded |= await self.base.store.sizes(f"{self.base.prefix}{self._number}-")

    async def add(self, path: str, revision: str, read: Callable[[], Awaitable[SavedRegister]]) -> SavedRegister:
        """The entry for a register. It is read, and its body uploaded, unless this revision of it is saved."""
        if (known := self._registers.get(path)) is None or known.revision != revision:
            known = await self.stored(await read())
            self._registers[path] = known
        return known

    async def stored(self, register: SavedRegister) -> SavedRegister:
        """The entry with its body in a chunk, if that is large."""
        if isinstance(register.body, bytes) and len(register.body) > INLINE_BODY_BYTES_MAX:
            return replace(register, body=await self._put(register.body))
        return register

    async def finish(self, registers: Iterable[SavedRegister], digest: str, taken_ms: int) -> Section:
        """The section with these entries. All that it names is at the origin."""
        ordered = tuple(sorted(registers, key=lambda register: register.path))
        if len(ordered) <= self._page_rows and len(msgspec.msgpack.encode(ordered)) <= INLINE_SECTION_BYTES_MAX:
            return Section(self._number, digest, taken_ms, registers=ordered)
        pages = list(layout.paginated(ordered, self._page_rows))
        chunks = await each(lambda page: self._put(msgspec.msgpack.encode(page)), pages)
        self.pages = dict(zip(chunks, pages, strict=True))
        return Section(self._number, digest, taken_ms, pages=tuple(chunks))

    async def _put(self, content: bytes) -> Chunk:
        if (key := layout.chunk_key(self.base.salt, content)) not in self._chunks:
            store, sealed = self.base.store, layout.seal_chunk(key, content)
            chunk = Chunk(self._number, key, len(sealed))
            if self.uploaded.get(name := self.base.prefix + layout.name_of(chunk)) != len(sealed):
                await store.origin_bucket.put(store.prefix + name, sealed)
                self.uploaded[name] = len(sealed)
            self._chunks[key] = chunk
        return self._chunks[key]
