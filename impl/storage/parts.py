"""The local storage of parts, the content-addressed pieces of large bodies, with one file for each part.

A part is durable before it is acknowledged, and is verified when it is read. Storing, reading or holding a part
protects it from garbage collection (`uses.py`), however old it is. Blocking work runs in a dedicated thread pool,
slightly larger than the number of cores, so that the event loop never waits for the disk.

Verifying even a few bytes against a part's SHA-256 requires reading all 8 MiB. That is done only once, when the part is
stored or first read after a start. Later reads fetch only the blocks that they need and compare their XXH3 checksums
(`BlockChecksums`), which is at least twenty times as fast. Only `check` always uses SHA-256. Byte ranges that are read
often stay in memory (`hot_pieces.py`).

The shards of stripes are stored in the same way (`ShardStore`). `slot_files.py` determines which disks hold a file.
"""

import asyncio
import errno
import hashlib
import re
import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
import xxhash
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Disk
from impl.base.errors import AmberioError, ChecksumMismatch, DigestMismatch, DiskFull, InternalError, NeverWritten
from impl.base.model import PART_BYTES
from impl.base.threads import CORES, Threads
from impl.bodies import shard
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.storage.hot_pieces import HotPieces
from impl.storage.layout import STRIPING
from impl.storage.multidisk.directories import Directories
from impl.storage.slot_files import Fits, SlotFiles
from impl.storage.uploaded import UploadedParts
from impl.storage.uses import Part, Uses

log = structlog.get_logger(__name__)


class PartStore(Collector):
    """A node's store of parts (pieces of large bodies), each addressed by its slot and its hexadecimal SHA-256."""

    is_name = re.compile(r"[0-9a-f]{64}").fullmatch
    """A function that matches the file name of a part, but not a temporary file left by an interrupted write."""

    def __init__(self, files: SlotFiles, advanced: AdvancedSettings = ADVANCED_DEFAULTS) -> None:
        self._files = files
        self._threads = Threads("parts", CORES + 4)
        self._stored = 0
        self._stored_bytes = 0
        self._slot_bytes: Counter[int] = Counter()
        self.used_bytes = 0
        """The total size of all parts. It is complete once `sizes` has listed every slot, and each call corrects it."""
        self._read = 0
        self._hot_read_bytes = 0
        self._corrupt = 0
        self._collected = 0
        self._collected_bytes = 0
        self.uses = Uses(advanced)
        self.uploaded = UploadedParts(advanced.parts_batch)
        self.verified = BlockChecksums(advanced)
        self._hot = HotPieces(advanced.hot_pieces_bytes_max)
        # how many writes of each part are in progress, or failed and left a name that a power cut may remove
        self._unfinalized: Counter[Part] = Counter()
        self._lock = threading.Lock()
        self._synced_slots: set[int] = set()

    async def put(self, slot: int, digest: str, chunks: Sequence[bytes], *, verified: bool = False) -> bool:
        """Durably store the part that consists of `chunks`, and return whether an intact copy was already stored.

        Args:
            digest: The hexadecimal SHA-256 of the part.
            verified: True to skip hashing, because the caller has just computed the digest from these bytes.

        Raises:
            DigestMismatch: The bytes do not have the given digest.
            DiskFull: There is no space for the part.
            InternalError: The disk failed.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._threads, self._put, slot, digest, chunks, verified
        )

    def mark_uploaded(self, digest: str) -> None:
        """Record that an unfinished multipart upload needs a part. Call this method before storing the part."""
        self.uploaded.mark(digest)

    async def get(self, slot: int, digest: str) -> bytes:
        """Read a whole part from the disk, verify it and return it.

        Raises:
            NeverWritten: The part is not on this node.
            ChecksumMismatch: The part is corrupt, and has been quarantined.
            InternalError: The disk failed.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._get, slot, digest)

    async def get_pieces(self, slot: int, digest: str, spans: Sequence[range]) -> dict[range, bytes] | None:
        """Read byte ranges of a part, verified by its cached block checksums, and return the bytes of each range.

        The result is None if the part has no checksums in `verified`, cannot be read, or fails the check. The caller
        should then use `get`. Each range is read into its own buffer, and is not copied if it consists of whole blocks.
        """
        pieces = await asyncio.get_running_loop().run_in_executor(self._threads, self._get_pieces, slot, digest, spans)
        for span, piece in (pieces or {}).items():
            self._hot.offer((digest, span), piece)
        return pieces

    async def get_range(self, slot: int, digest: str, span: range) -> bytes:
        """Read and verify one byte range of a part, by its block checksums if they are cached. Raises as `get` does."""
        if (piece := self.hot_piece(slot, digest, span)) is not None:
            return piece
        is_known = (slot, digest) in self.verified and 0 <= span.start < span.stop <= PART_BYTES
        if is_known and (pieces := await self.get_pieces(slot, digest, [span])):
            return pieces[span]
        return (await self.get(slot, digest))[span.start : span.stop]

    def hot_piece(self, slot: int, digest: str, span: range) -> bytes | None:
        """Return a byte range of a part from memory, or None unless `get_pieces` has cached exactly that range.

        A hit counts as a use of the part, which postpones its collection and eviction.
        """
        # once a part is deleted or found corrupt, a read must notice that, and store it again
        piece = self._hot.get((digest, span)) if (slot, digest) in self.verified else None
        if piece is not None:
            self.uses.used((slot, digest))
            self._hot_read_bytes += len(piece)
        return piece

    def locate(self, slot: int, digest: str) -> tuple[Path, bytes] | None:
        """Return a part's directory and block checksums, so that another process can read and verify the part.

        The result is None if the checksums are not cached in `verified`. Otherwise the call counts as a use of the
        part.
        """
        if (checksums := self.verified.of((slot, digest))) is None:
            return None
        self.uses.used((slot, digest))
        return self._files.directory(slot), checksums

    async def check(self, slot: int, digest: str) -> int | None:
        """Verify a part against its SHA-256, and return its size in bytes, or None if it is not on this node.

        Missing or corrupt copies on the node's other disks are rewritten. The call does not count as a use of the part.

        Raises:
            ChecksumMismatch: The part is corrupt, and has been quarantined.
            InternalError: The disk failed.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._check, slot, digest)

    def hold(self, slot: int, digests: Collection[str]) -> None:
        """Protect parts from collection and eviction until a matching `release`, even if they are not stored yet."""
        self.uses.hold((slot, digest) for digest in digests)

    async def missing(self, slot: int, digests: Collection[str]) -> list[str]:
        """Return the digests of those parts that are not durably stored on this node. Contents are not verified.

        Raises:
            InternalError: The disk failed.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._missing, slot, digests)

    def release(self, slot: int, digests: Collection[str]) -> None:
        """Undo one `hold` of each part. Call this method once a durable head refers to them, or none ever will."""
        self.uses.release((slot, digest) for digest in digests)

    async def names(self, slots: Sequence[int]) -> list[tuple[int, str]]:
        """Return the slot and name of every file in the part directories of the given slots.

        A name is a digest, except for the temporary file of an unfinished write. A slot that cannot be listed is logged
        and skipped, so that one bad directory does not stop the maintenance of the others.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._names, slots)

    async def sizes(self, slots: Sequence[int]) -> dict[Part, int]:
        """Return the size in bytes of each part in the given slots, by (slot, digest), and correct `used_bytes`.

        Parts that cannot be listed or measured are omitted.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._sizes, slots)

    @property
    def stored_bytes(self) -> int:
        """The total size of the parts written since the process started."""
        return self._stored_bytes

    async def discard(self, slot: int, digest: str) -> bool:
        """Delete a part that garbage collection found unused, and return whether it was deleted.

        The part is kept if it was stored, read or held after `Uses.seen` recorded it.
        """
        return await self._delete(slot, digest, self.uses.remove_unused)

    async def evict(self, slot: int, digest: str) -> bool:
        """Delete a part that is a candidate for eviction, and return whether it was deleted.

        The part is kept if it was stored, read or held after `Uses.consider_evicting` selected it.
        """
        return await self._delete(slot, digest, self.uses.remove_candidate)

    def fits(self, digest: str) -> Fits:
        """Return a function that tests whether some bytes are the correct content for the file named `digest`."""
        return lambda content: self._fits(digest, (content,))

    async def close(self) -> None:
        """Wait for pending disk operations, and shut down the thread pool."""
        await asyncio.to_thread(self._threads.shutdown)

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics for parts that were stored, read, found corrupt and collected."""
        yield metrics.PARTS_STORED.of(self._stored)
        yield metrics.PARTS_STORED_BYTES.of(self._stored_bytes)
        yield metrics.PARTS_READ.of(self._read)
        yield metrics.PARTS_HOT_READ_BYTES.of(self._hot_read_bytes)
        yield metrics.PARTS_CORRUPT.of(self._corrupt)
        yield metrics.PARTS_COLLECTED.of(self._collected)
        yield metrics.PARTS_COLLECTED_BYTES.of(self._collected_bytes)

    def _put(self, slot: int, digest: str, chunks: Sequence[bytes], verified: bool) -> bool:
        if not verified and not self._fits(digest, chunks):
            raise DigestMismatch(f"the bytes do not have the SHA-256 {digest}; the part was not stored")
        size_bytes = sum(map(len, chunks))
        self.uses.stored((slot, digest))
        self.uses.used((slot, digest))  # before looking for it, so that it is not collected meanwhile
        try:
            # the name alone proves nothing: a part that is corrupt is written again
            if self._is_whole(size_bytes, slot, digest) and self._is_durable(slot, digest):
                self._files.complete(slot, digest, self.fits(digest))
                return True
            if not self._files.has_free_space(slot):
                raise DiskFull(f"the disk is full; part {digest} was not stored here")
            self._write(slot, digest, chunks)
        except OSError as error:
            raise _as_error(error, digest) from error
        self.verified.learn((slot, digest), chunks)
        self._stored += 1
        self._stored_bytes += size_bytes
        self._count(slot, size_bytes)
        return False

    def _count(self, slot: int, more_bytes: int) -> None:
        with self._lock:
            self._slot_bytes[slot] += more_bytes
            self.used_bytes += more_bytes

    def _fits(self, digest: str, chunks: Sequence[bytes]) -> bool:
        return sha256(chunks) == digest

    def _is_whole(self, size_bytes: int, slot: int, digest: str) -> bool:
        if self._files.size_bytes(slot, digest) != size_bytes:
            return False
        try:
            part = self._files.read(slot, digest)
        except OSError:  # an unreadable sector, or the scrubber has just quarantined it: the new file replaces it
            return False
        return self.verified.confirm_whole((slot, digest), part) or self._fits(digest, (part,))

    def _write(self, slot: int, digest: str, chunks: Sequence[bytes]) -> None:
        part = slot, digest
        with self._lock:
            self._unfinalized[part] += 1
        try:
            self._files.write_durably(slot, digest, chunks)
        except OSError:
            if self._files.size_bytes(slot, digest) is None:
                with self._lock:
                    self._unfinalized -= Counter([part])
            raise
        self._synced_slots.add(slot)
        with self._lock:
            del self._unfinalized[part]

    def _get(self, slot: int, digest: str) -> bytes:
        part = self._read_file(slot, digest)
        if not self.verified.confirm_whole((slot, digest), part):
            part = self._right(slot, digest, part)
            self.verified.learn((slot, digest), (part,))
        self.uses.used((slot, digest))  # not before: attempts to repair unreadable garbage would keep it forever
        self._read += 1
        return part

    def _get_pieces(self, slot: int, digest: str, spans: Sequence[range]) -> dict[range, bytes] | None:
        covering = [self.verified.covering(span) for span in spans]
        try:
            contents = self._files.read_spans(slot, digest, covering)
        except OSError:
            self.verified.forget((slot, digest))
            return None
        pieces = {}
        for span, blocks, content in zip(spans, covering, contents, strict=True):
            if not self.verified.confirm((slot, digest), blocks, content):
                return None
            pieces[span] = content[span.start - blocks.start : span.stop - blocks.start]
        self.uses.used((slot, digest))
        self._read += 1
        return pieces

    def _check(self, slot: int, digest: str) -> int | None:
        try:
            size_bytes = len(self._right(slot, digest, self._read_file(slot, digest)))
        except NeverWritten:
            return None
        try:
            self._files.complete(slot, digest, self.fits(digest))
        except OSError as error:
            log.warning("a part lacks copies on this node's disks", slot=slot, digest=digest, reason=error.strerror)
        return size_bytes

    def _missing(self, slot: int, digests: Collection[str]) -> list[str]:
        try:
            return [
                digest
                for digest in digests
                if self._files.size_bytes(slot, digest) is None or not self._is_durable(slot, digest)
            ]
        except OSError as error:
            raise InternalError(f"the disk failed on the parts of slot {slot}: {error.strerror}") from error

    def _is_durable(self, slot: int, digest: str) -> bool:
        """Return whether an existing part file would survive a power cut.

        The result is false while another thread is writing the part, or if the sync of its directory failed. The first
        call for a slot syncs its directory, which makes the files of an earlier process durable.
        """
        if slot not in self._synced_slots:
            self._files.keep_names(slot)
            self._synced_slots.add(slot)
        return (slot, digest) not in self._unfinalized

    def _names(self, slots: Sequence[int]) -> list[tuple[int, str]]:
        found: list[tuple[int, str]] = []
        for slot in slots:
            try:
                found += [(slot, name) for name in self._files.names(slot)]
            except OSError as error:
                log.error("the parts of a slot cannot be listed", slot=slot, reason=error.strerror)
        return found

    def _sizes(self, slots: Sequence[int]) -> dict[Part, int]:
        sizes: dict[Part, int] = {}
        corrections = {slot: -self._slot_bytes[slot] for slot in slots}
        for slot, name in self._names(slots):
            try:
                size_bytes = self._files.size_bytes(slot, name)
            except OSError as error:
                log.error("the size of a part cannot be read", slot=slot, digest=name, reason=error.strerror)
                continue
            if size_bytes is not None:
                sizes[slot, name] = size_bytes
                corrections[slot] += size_bytes
        for slot, more_bytes in corrections.items():
            self._count(slot, more_bytes)
        return sizes

    async def _delete(self, slot: int, digest: str, unless_used: Callable[[Part, Callable[[], None]], bool]) -> bool:
        loop = asyncio.get_running_loop()
        if is_deleted := await loop.run_in_executor(self._threads, self._discard, slot, digest, unless_used):
            self._hot.forget(digest)
        return is_deleted

    def _discard(self, slot: int, digest: str, unless_used: Callable[[Part, Callable[[], None]], bool]) -> bool:
        try:
            size_bytes = self._files.size_bytes(slot, digest) or 0
            if not unless_used((slot, digest), lambda: self._files.remove(slot, digest)):
                return False
        except FileNotFoundError:
            return False
        except OSError as error:
            raise _as_error(error, digest) from error
        self.verified.forget((slot, digest))
        self._count(slot, -size_bytes)
        self._collected += 1
        self._collected_bytes += size_bytes
        return True

    def _read_file(self, slot: int, digest: str) -> bytes:
        """Return the unverified content of a part's file, or raise NeverWritten if there is no file."""
        try:
            return self._files.read(slot, digest)
        except FileNotFoundError:
            raise NeverWritten(f"there is no part {digest} here") from None
        except OSError as error:
            raise _as_error(error, digest) from error

    def _right(self, slot: int, digest: str, part: bytes) -> bytes:
        """Return the bytes just read if they match the digest, or else an intact copy from the node's disks.

        Raises:
            ChecksumMismatch: No copy is intact. The part has been quarantined.
        """
        if self._fits(digest, (part,)):
            return part
        self.verified.forget((slot, digest))
        try:
            if (intact := self._files.quarantine(slot, digest, self.fits(digest))) is not None:
                return intact
        except FileNotFoundError:
            raise NeverWritten(f"there is no part {digest} here any more") from None
        except OSError as error:
            raise _as_error(error, digest) from error
        self._corrupt += 1
        log.error("part does not match its digest; quarantined", digest=digest, slot=slot)
        raise ChecksumMismatch(f"part {digest} is corrupt on this disk")


def sha256(chunks: Sequence[bytes]) -> str:
    """Return the hexadecimal SHA-256 of the concatenated chunks, which is the name of a part with that content."""
    digest = hashlib.sha256()
    for chunk in chunks:
        digest.update(chunk)
    return digest.hexdigest()


def _as_error(error: OSError, digest: str) -> AmberioError:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return DiskFull(f"the disk is full; part {digest} was not stored here")
    return InternalError(f"the disk failed on part {digest}: {error.strerror}")


class ShardStore(PartStore):
    """A node's store of erasure-coded shards.

    Where an inherited method takes a digest, pass the name of a shard (impl/bodies/shard.py). `get` always verifies
    the SHA-256. Pieces of shards are not kept in memory, because a shard's name does not fix its content.
    """

    is_name = shard.NAME.fullmatch

    def __init__(self, files: SlotFiles, directories: Directories, disk: Disk, advanced: AdvancedSettings) -> None:
        super().__init__(files, advanced)
        self._directories = directories
        self._disk = disk
        self.is_used = any(disk.size_bytes(each.path / STRIPING) is not None for each in directories.serving.values())
        """Whether this node has ever used stripes (erasure-coded parts)."""

    async def get_piece(self, slot: int, name: str, span: range) -> shard.Piece:
        """Read and verify the bytes of a shard's content at the offsets in `span`. Raises as `get` does.

        Only the header and the blocks of the range are read, unless the shard has no checksums in `verified` or fails
        the check. The whole shard is then verified against its SHA-256.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._get_piece, slot, name, span)

    async def record_use(self) -> None:
        """Write a marker file to each disk saying that this node has used stripes, and set `is_used`.

        Disk errors are ignored, and `is_used` stays false if no disk could store the marker.
        """
        for directory in () if self.is_used else self._directories.serving.values():
            with suppress(OSError):
                marker = directory.path / STRIPING
                await asyncio.to_thread(self._disk.write_durably, marker, [b"This node has had stripes.\n"])
                self.is_used = True

    async def delete(self, slot: int, name: str) -> bool:
        """Delete a shard unconditionally, and return whether it existed.

        The caller must have established that the shard is not needed (impl/node/erasure).
        """

        def unconditionally(_: object, remove: Callable[[], None]) -> bool:
            remove()
            return True

        return await self._delete(slot, name, unconditionally)

    def _fits(self, name: str, chunks: Sequence[bytes]) -> bool:
        try:
            shard.parse(name, b"".join(chunks))
        except ChecksumMismatch:
            return False
        return True

    def _get(self, slot: int, name: str) -> bytes:
        file = self._right(slot, name, self._read_file(slot, name))
        self.verified.learn((slot, name), (file,))
        return file

    def _get_piece(self, slot: int, name: str, span: range) -> shard.Piece:
        first = shard.header_bytes(name)
        in_file = range(first + span.start, first + span.stop)
        if (slot, name) in self.verified and (pieces := self._get_pieces(slot, name, [in_file])):
            with suppress(OSError):  # the header has its own digest, so its whole block need not be read
                if digests := shard.digests_in(name, self._files.read_spans(slot, name, [range(first)])[0]):
                    return shard.Piece(digests, pieces[in_file])
        file = self._get(slot, name)
        digests = shard.digests_in(name, file[:first])
        assert digests is not None, "the whole file has just been verified"
        return shard.Piece(digests, file[in_file.start : in_file.stop])


_CHECKSUM_BYTES: Final = 8


class BlockChecksums:
    """A thread-safe LRU cache of the XXH3 checksums of each block of verified parts.

    The checksums let a read verify a byte range without hashing the whole part. Entries are keyed by both slot and
    digest, because a part that exists in one slot may be missing in another.
    """

    def __init__(self, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._block_bytes = advanced.checksum_block_bytes
        self._lock = threading.Lock()
        self._of_parts: OrderedDict[Part, bytes] = OrderedDict()

    def __contains__(self, part: Part) -> bool:
        return part in self._of_parts

    def learn(self, part: Part, chunks: Sequence[bytes]) -> None:
        """Compute and cache the block checksums of a part whose content is known to match its digest."""
        self.keep(part, self._checksums(chunks))

    def of(self, part: Part) -> bytes | None:
        """Return a part's concatenated block checksums and mark them as recently used, or None if they are not cached.

        Another process can pass the result to `keep`.
        """
        if (checksums := self._of_parts.get(part)) is not None:
            self.keep(part, checksums)
        return checksums

    def keep(self, part: Part, checksums: bytes) -> None:
        """Cache block checksums that were already computed from a verified part, such as a result of `of`."""
        with self._lock:
            self._of_parts[part] = checksums
            self._of_parts.move_to_end(part)
            if len(self._of_parts) > self._advanced.checksum_parts_max:
                self._of_parts.popitem(last=False)

    def forget(self, part: Part) -> None:
        """Drop the checksums of a part, if there are any."""
        with self._lock:
            self._of_parts.pop(part, None)

    def confirm_whole(self, part: Part, content: bytes) -> bool:
        """Return whether checksums are cached for a part and `content` is the whole part according to them."""
        known = self._of_parts.get(part)
        return known is not None and known == self._checksums((content,))

    def confirm(self, part: Part, blocks: range, content: bytes) -> bool:
        """Return whether `content` matches a part's cached checksums for `blocks`, a byte range from `covering`.

        On a mismatch the checksums are dropped, so the whole part must be verified again.
        """
        found = self._checksums((content,))
        first, end = (place // self._block_bytes * _CHECKSUM_BYTES for place in (blocks.start, blocks.stop))
        with self._lock:
            known = self._of_parts.pop(part, None)
            if known is None or known[first:end] != found:
                return False
            self._of_parts[part] = known
            return True

    def covering(self, span: range) -> range:
        """Return a byte range extended at both ends to the nearest block boundaries."""
        return range(span.start - span.start % self._block_bytes, span.stop + -span.stop % self._block_bytes)

    def _checksums(self, chunks: Sequence[bytes]) -> bytes:
        checksums = []
        block, missing_bytes = xxhash.xxh3_64(), self._block_bytes
        for chunk in chunks:
            view = memoryview(chunk)
            while len(view) >= missing_bytes:
                block.update(view[:missing_bytes])
                checksums.append(block.digest())
                block.reset()
                view, missing_bytes = view[missing_bytes:], self._block_bytes
            block.update(view)
            missing_bytes -= len(view)
        if missing_bytes < self._block_bytes:
            checksums.append(block.digest())
        return b"".join(checksums)
