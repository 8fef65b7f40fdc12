"""Reading and writing of the objects that make up a checkpoint at an origin (see layout.py).

Every method that contacts the origin can raise `OriginError`.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.errors import BadSeal, CheckpointDamaged, NotAtOrigin, OriginCorrupted, OriginRefused
from impl.origin.remote.bucket.interface import PAGE_MAX, OriginBucket
from impl.services.recovery import layout
from impl.services.recovery.layout import MANIFEST, CheckpointManifest, Chunk, SavedRegister, Section

MANIFEST_BYTES_MAX: Final = 64 * 1024 * 1024
CHUNKS_MAX: Final = 2_000_000
MANIFESTS_KEPT: Final = 10
INLINE_BODY_BYTES_MAX: Final = 4096
INLINE_SECTION_BYTES_MAX: Final = 32 * 1024


@dataclass(frozen=True)
class SiteStore:
    """Access to a checkpoint's objects at an origin. All keys in arguments and results are relative to `prefix`."""

    origin_bucket: OriginBucket
    prefix: str

    async def get(self, key: str, bytes_max: int) -> tuple[bytes, str]:
        """Return an object's bytes and its ETag. Raise OriginCorrupted if it has more than `bytes_max` bytes."""
        fetched = await self.origin_bucket.get(self.prefix + key)
        return await fetched.read(bytes_max), fetched.about.etag

    async def manifest(self) -> tuple[bytes, str | None]:
        """Return the stored bytes of the checkpoint's manifest, and their etag.

        The result is (b"", None) if there is no manifest, and (b"", etag) if the object is corrupt or too large.
        """
        try:
            return await self.get(MANIFEST, MANIFEST_BYTES_MAX)
        except NotAtOrigin:
            return b"", None
        except OriginCorrupted:
            return b"", (await self.origin_bucket.head(self.prefix + MANIFEST)).etag

    async def replace_manifest(self, stored: bytes, etag: str | None) -> str:
        """Write the manifest if the stored one still has `etag` (None: if there is none), and return the new etag.

        Raises:
            OriginChanged: The condition does not hold, because the manifest was changed in the meantime.
        """
        return await self.origin_bucket.put(self.prefix + MANIFEST, stored, if_match=etag, if_absent=etag is None)

    async def sizes(self, start: str) -> dict[str, int]:
        """Return the size in bytes of each object whose key begins with `start`, by key."""
        found: dict[str, int] = {}
        token = None
        for _ in range(CHUNKS_MAX // PAGE_MAX):
            page = await self.origin_bucket.list(self.prefix + start, token)
            found |= {entry.key.removeprefix(self.prefix): entry.size_bytes for entry in page.objects}
            if (token := page.next_token) is None:
                return found
        raise OriginCorrupted(f"the list of {self.prefix}{start} does not end after {len(found)} objects")

    async def delete(self, keys: Iterable[str]) -> None:
        """Delete the objects with these keys from the origin.

        If the origin has versioning and permits it, all versions of these objects are deleted, and so are all but the
        newest `MANIFESTS_KEPT` versions of the manifest.
        """
        is_versioned = await self._delete_versions(MANIFEST, MANIFESTS_KEPT) > 0

        async def delete(key: str) -> None:
            if not (is_versioned and await self._delete_versions(key, 0)):
                await self.origin_bucket.delete(self.prefix + key)

        await each(delete, list(keys))

    async def _delete_versions(self, key: str, kept: int) -> int:
        """Delete all but the newest `kept` of the origin's own versions of an object.

        Returns:
            The number of versions before the deletion, or 0 if the origin has no versioning or refuses a request.
        """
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
    """A reader for one section of a checkpoint. After `load`, `registers` holds the section's entries by path.

    Reads raise `CheckpointDamaged` if a chunk is missing or altered, and `OriginError` if the origin fails.
    """

    def __init__(self, store: SiteStore, manifest: CheckpointManifest, name: str) -> None:
        self.store = store
        self.name = name
        self.salt = manifest.salt
        self.section = manifest.section(name)
        self.prefix = manifest.prefix_of(name)
        self.pages: dict[Chunk, Sequence[SavedRegister]] = {}
        self.registers: dict[str, SavedRegister] = {}

    async def load(self, known: dict[Chunk, Sequence[SavedRegister]]) -> "SectionReader":
        """Download the section's pages of entries, fill `registers`, and return this reader.

        Pages that are in `known` are taken from there instead of being downloaded.
        """

        async def page(chunk: Chunk) -> Sequence[SavedRegister]:
            return known.get(chunk) or msgspec.msgpack.decode(await self.content(chunk), type=list[SavedRegister])

        self.pages = dict(zip(self.section.pages, await each(page, self.section.pages), strict=True))
        self.registers = {one.path: one for some in (self.section.registers, *self.pages.values()) for one in some}
        return self

    def chunks(self) -> dict[str, Chunk]:
        """Return all chunks to which the loaded section refers, by their object keys."""
        bodies = (register.body for register in self.registers.values() if isinstance(register.body, Chunk))
        return {self.prefix + layout.name_of(chunk): chunk for chunk in (*self.pages, *bodies)}

    async def content(self, body: bytes | Chunk) -> bytes:
        """Return a body's bytes, downloading and decrypting them if `body` refers to a chunk.

        Raises:
            CheckpointDamaged: The chunk is missing or was altered.
        """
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
        """Return the error for the damaged chunk at `key`. `what` describes the damage, such as "is missing"."""
        return CheckpointDamaged(
            f"the saved {self.name} are damaged: {self.store.prefix}{key} {what}; restore that object at the origin",
            self.name,
        )


class SectionWriter:
    """A writer that uploads the next version of the checkpoint section that `base` has read.

    Call `add` for each register, and then `finish`. Chunks that the base or an earlier attempt already has are not
    uploaded again. `page_rows` is the average number of entries in a page.
    """

    def __init__(self, base: SectionReader, page_rows: int) -> None:
        self.base = base
        self.pages: dict[Chunk, Sequence[SavedRegister]] = {}
        self._number = base.section.number + 1
        self._page_rows = page_rows
        self._registers = dict(base.registers)
        self._chunks = {chunk.key: chunk for chunk in base.chunks().values()}
        self.uploaded: dict[str, int] = {}
        """The size in bytes of each new chunk that is known to have reached the origin, by object key."""

    async def resume(self) -> None:
        """Find the chunks that another process has uploaded for this section, so that they are not sent again."""
        self.uploaded |= await self.base.store.sizes(f"{self.base.prefix}{self._number}-")

    async def add(self, path: str, revision: str, read: Callable[[], Awaitable[SavedRegister]]) -> SavedRegister:
        """Return the checkpoint entry for a register, to be passed to `finish`.

        If this revision is already saved, its entry is reused. Otherwise `read` is called for the register's value, and
        a large body is uploaded.
        """
        if (known := self._registers.get(path)) is None or known.revision != revision:
            known = await self.stored(await read())
            self._registers[path] = known
        return known

    async def stored(self, register: SavedRegister) -> SavedRegister:
        """Upload an entry's body as a chunk if it is large, and return the entry with a reference in its place.

        An entry whose body has at most `INLINE_BODY_BYTES_MAX` is returned unchanged.
        """
        if isinstance(register.body, bytes) and len(register.body) > INLINE_BODY_BYTES_MAX:
            return replace(register, body=await self._put(register.body))
        return register

    async def finish(self, registers: Iterable[SavedRegister], digest: str, taken_ms: int) -> Section:
        """Return the new section with exactly these entries, uploading them in pages if they do not fit inline.

        All chunks of the result are at the origin, but the section is not yet published in a manifest.
        """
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
