"""The asynchronous store for a node's cached pages and entries. Recent pages are in memory, and all is in `file.py`.

Each operation sees the effect of all earlier calls (`steps.py`), and never fails. Any item that no pin holds may be
lost at any time, because the origin has it. But a replaced value must never come back, so any error deletes the file.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import apsw
import structlog

from impl.base.environment import Disk
from impl.base.errors import NotReady
from impl.config.limits import AdvancedSettings
from impl.origin.cache.disk.extents import ExtentFiles
from impl.origin.cache.disk.file import STEP_FILES_MAX, CacheFile, Extent, Name, Usage
from impl.origin.cache.disk.pins import BLOCKS_SHARE, ENTRIES_SHARE, ChangeLog, PinSpace, Reservation
from impl.origin.cache.disk.steps import Steps
from impl.protocol.key_ranges import only
from impl.storage.layout import delete_cache, files_of
from impl.storage.sqlite import log_end

UNRECORDED_HITS_MAX: Final = 4096
"""The number of items with unrecorded hits at which the hits are written without waiting for the next change."""
PUTS_BEHIND_MAX: Final = 8
OFFERS_PER_COPY: Final = 10
"""The number of offered copies of which a full cache stores one. Popular bodies soon get in, and scans write little."""
ITEM_MEMORY_BYTES: Final = 400
SHRINK_BYTES: Final = 16 * 1024 * 1024
"""The maximum amount by which one change shrinks the cache, if the limit has fallen or the disk is nearly full."""
_FAILED: Final = "its cache has failed"

T = TypeVar("T")
log = structlog.get_logger(__name__)


class _Put(NamedTuple):
    values: Mapping[Name, bytes]
    hit_bytes: Counter[Name]
    are_copies: bool


class CacheStore:
    """A node's size-limited store for cached pages and entries, on disk and for recent items also in memory.

    The file is opened at its first use. The attribute `reserved_bytes` is the part of the limit that is left to data
    stored elsewhere.

    `free_bytes` is a blocking function that returns how much more of its disk the cache may take. A negative result is
    the amount that the cache must give back.
    """

    def __init__(
        self, file: Path, disk: Disk, limit_bytes: int, free_bytes: Callable[[], int], advanced: AdvancedSettings
    ) -> None:
        self.limit_bytes = limit_bytes
        self.reserved_bytes = 0
        self.dirty_bytes = 0
        """The size of the node's unshipped writes, into whose space pins must not grow."""
        self.pins = PinSpace()
        """The space of the pins after the last operation. It has no pins until the file has been opened."""
        self.changes = ChangeLog(advanced.cache_generations_max)
        self.used_bytes = self.copies_bytes = 0
        self.evicted_bytes = 0
        self.trouble: str | None = None
        """The reason why the last operation on the file failed, or None."""
        self.has_outdated_file = False
        """Whether a file that has missed changes could not be deleted, so that the next process may read it."""
        self._path = file
        self._disk = disk
        self._extents = ExtentFiles(file.with_suffix(""), disk)
        self._free_bytes = free_bytes
        self._advanced = advanced
        self._steps = Steps()
        self._connection: apsw.Connection | None = None
        self._file: CacheFile | None = None
        self._is_used = self._has_more_to_free = self._is_closed = False
        self._recent: OrderedDict[Name, bytes] = OrderedDict()
        self._recent_bytes = self._puts = self._offers = 0
        self._wanted_bytes = limit_bytes
        """The limit at the last change, which allows for `reserved_bytes` and for the free space of the disk."""
        self._reading: dict[Name, object] = {}
        self._hit_bytes: Counter[Name] = Counter()

    @property
    def steps(self) -> Steps:
        """The queue of the cache's thread, whose jobs may call `with_file`. Raises NotReady if the store is closed."""
        if self._is_closed:
            raise NotReady("this node is stopping")
        if not self._is_used:
            self._is_used = True
            self.put({})  # The limit may have fallen since the last process.
        return self._steps

    def count_use(self, entry: Name) -> None:
        """Record for eviction that an entry of the index has been used."""
        self._count_hit(entry, ITEM_MEMORY_BYTES)

    async def has_pages(self, origin: str, key: str) -> bool:
        """Return whether any bytes of any version of a key are cached."""
        return await self._query(lambda file: file.has_pages(origin, key.encode()), False)

    async def read(self, name: Name, stop: int, *, is_hit: bool = True) -> dict[Name, bytes]:
        """Return the cached pages of a body from the offset `name.start` up to `stop` (exclusive).

        The range must consist of whole pages. Each returned piece is keyed by the name of its first byte, and may span
        several pages. If `is_hit` is true, eviction counts the read as a use of the pages.
        """
        if stop - name.start > self._advanced.cache_page_bytes:
            found = await self._read_file(name, stop)
        elif (page := self._recent.get(name)) is not None and len(page) == stop - name.start:  # Small pages form runs.
            self._recent.move_to_end(name)
            found = {name: page}
        else:
            found = await self._load_page(name, stop)
        for each, piece in found.items() if is_hit else ():
            self._count_hit(each, len(piece))
        return found

    async def read_spans(self, name: Name, spans: Sequence[range], *, is_hit: bool) -> list[bytes]:
        """Return adjacent ranges of a body as `CacheFile.read_spans` does. `is_hit` is as for `read`."""
        size_bytes = spans[-1].stop - name.start
        pieces = await self._query(lambda file: file.read_spans(name, spans), list[bytes](), size_bytes)
        if pieces and is_hit:
            self._count_hit(name, size_bytes)
        return pieces

    def put(self, values: Mapping[Name, bytes], *, are_copies: bool = False) -> Awaitable[object]:
        """Store runs of whole pages, and evict as needed. `file.py` says how copies are treated.

        Later calls see the change at once. Once the result has been awaited, it survives the end of the process.
        """
        self._forget(list(values))
        for name, value in values.items():
            if len(value) <= self._advanced.cache_page_bytes:
                self._remember(name, value)
        if self._is_closed:
            return _done(None)
        hit_bytes, self._hit_bytes = self._hit_bytes, Counter()
        changed = self.steps.change(self._put_all, _Put(values, hit_bytes, are_copies), sum(map(len, values.values())))
        changed.add_done_callback(self._changed)
        self._puts += 1
        return changed

    async def put_behind(self, values: Mapping[Name, bytes]) -> None:
        """Store pages as `put` does, but wait for the disk only if more than PUTS_BEHIND_MAX changes are queued."""
        stored = self.put(values)
        if self._puts > PUTS_BEHIND_MAX:
            await stored

    def offer_copy(self, name: Name, content: bytes) -> None:
        """Store a copy of pages that another node caches, in the background.

        The copy is ignored if the disk is busy, and usually also if the cache is full (OFFERS_PER_COPY).
        """
        self._offers += 1
        fits = self.used_bytes + len(content) <= self._wanted_bytes
        if self._puts < PUTS_BEHIND_MAX and (fits or self._offers % OFFERS_PER_COPY == 0):
            self.put({name: content}, are_copies=True)

    async def take(self, name: Name, stop: int) -> bytes:
        """Delete the extent that begins at a name, and return its bytes up to `stop`, or b"" if there is none."""
        self._forget([name])
        return await self._run(lambda file: file.take(name, stop), b"")

    async def rename(self, name: Name, to: Name, stop: int) -> bool:
        """Give an extent another name without copying it, and return whether that was done; see `CacheFile.rename`."""
        self._forget([name])
        return await self._run(lambda file: file.rename(name, to, stop), False)

    async def drop(self, origin: str, prefix: str, *, with_pages: bool) -> int:
        """Durably delete an origin's cached items below a key prefix, and return the bytes freed.

        If `with_pages` is true, all unpinned entries and pages are deleted. Otherwise only entries are, even if they
        are pinned.
        """
        start: bytes | None = prefix.encode()
        dropped_bytes, limit = 0, min(self._advanced.job_page_rows, STEP_FILES_MAX)
        nothing: tuple[int, bytes | None] = (0, None)
        while start is not None:
            drop = partial(CacheFile.drop, origin=origin, prefix=prefix.encode(), with_pages=with_pages, limit=limit)
            size_bytes, start = await self._run(partial(drop, start=start), nothing)
            dropped_bytes += size_bytes
        self._forget([name for name in (*self._recent, *self._reading) if name.origin == origin])
        await self._run(CacheFile.sync_removals, None)
        await self.put({})
        return dropped_bytes

    def is_pinned(self, origin: str, key: str) -> bool:
        """Return whether a pin that this node knows covers a key."""
        return any(pin.covers(origin, only(key)) for pin in self.pins.held_bytes)

    async def reserve(self, bucket: str, pins: Set[Reservation]) -> None:
        """Replace the pins of a bucket, durably. What a removed pin has held may then be evicted."""
        if self._file is None:
            await self.measure_pins()
        if pins != {pin for pin in self.pins.held_bytes if pin.bucket == bucket}:
            await self._run(lambda file: file.reserve(bucket, pins), None)
            await self.put({})

    async def measure_pins(self) -> PinSpace:
        """Return the space of the pins after all earlier operations, given the free space of the disk."""
        await self._run(self._limit_pins, 0)
        return self.pins

    async def hold(self, name: Name, content: bytes) -> str:
        """Store a whole block durably, and protect it from eviction. Return the reason for a refusal, or ""."""
        if self._is_closed:
            return _FAILED
        file, held = self._file, self.steps.change(self._hold_all, (name, content), len(content))
        self.put({})
        refusal = await held
        # The sync is a job of its own, so that even blocks which fill a step share one.
        await self._query(CacheFile.sync_held, None)
        return refusal if self._file is file else _FAILED

    async def release(self, origin: str, blocks: Sequence[Extent]) -> None:
        """Allow the eviction of some held blocks."""
        await self._run(lambda file: file.release(origin, blocks), None)

    async def usage(self, origin: str) -> Usage:
        """Return the cached and the pinned bytes of the origin with this id."""
        return await self._run(lambda file: file.usage(origin), Usage())

    async def move_to(self, directory: Path, disk: Disk) -> None:
        """Continue with an empty cache in another directory. Delete the old cache, unless its disk has failed."""
        file = directory / self._path.name

        def move() -> None:
            self._close_file()
            with suppress(OSError):
                delete_cache(self._path, self._disk)
            self._path, self._disk, self._extents = file, disk, ExtentFiles(file.with_suffix(""), disk)
            self.used_bytes, self.trouble = 0, None
            delete_cache(file, disk)

        if file != self._path and not self._is_closed:
            self._forget([*self._recent, *self._reading])
            await self._steps.alone(move)

    async def close(self) -> None:
        """Finish all queued operations, and close the file. Later operations find nothing on disk."""
        self._is_closed = True
        if self._is_used:
            await self._steps.alone(self._close_file)
        self._steps.close()

    def abandon(self) -> None:
        """Close the file without writing anything, to simulate a killed process."""
        self._is_closed = True
        if self._connection is not None:
            self._connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        self._close_file()

    async def _load_page(self, name: Name, stop: int) -> dict[Name, bytes]:
        read = self._reading.setdefault(name, object())
        try:
            found = await self._read_file(name, stop)
        finally:
            if is_current := self._reading.get(name) is read:
                del self._reading[name]
        if name in found and is_current:
            self._remember(name, found[name])
        return found

    def _count_hit(self, name: Name, size_bytes: int) -> None:
        self._hit_bytes[name] += size_bytes
        if len(self._hit_bytes) >= UNRECORDED_HITS_MAX:
            self.put({})

    def _changed(self, evicted: asyncio.Future[list[Name]]) -> None:
        self._puts -= 1
        self._forget([] if evicted.cancelled() else evicted.result())
        if self._has_more_to_free and not self._puts:
            self._has_more_to_free = False
            self.put({})

    def _remember(self, name: Name, value: bytes) -> None:
        self._recent[name] = value
        self._recent_bytes += _memory_bytes(name, value)
        while self._recent_bytes > self._advanced.cache_memory_bytes:
            self._recent_bytes -= _memory_bytes(*self._recent.popitem(last=False))

    def _forget(self, names: Sequence[Name]) -> None:
        for name in names:
            self._reading.pop(name, None)
            if name in self._recent:
                self._recent_bytes -= _memory_bytes(name, self._recent.pop(name))

    def _run(self, operation: Callable[[CacheFile], T], if_lost: T) -> asyncio.Future[T]:
        """Queue an operation on the file, and return a future of its result, or of `if_lost` if the file fails."""
        return _done(if_lost) if self._is_closed else self.steps.alone(partial(self.with_file, operation, if_lost))

    def _query(self, operation: Callable[[CacheFile], T], if_lost: T, size_bytes: int = 0) -> asyncio.Future[T]:
        """Queue an operation as `_run` does, but let it share a step."""
        job = partial(self.with_file, operation, if_lost)
        return _done(if_lost) if self._is_closed else self.steps.query(job, size_bytes)

    def _read_file(self, name: Name, stop: int) -> asyncio.Future[dict[Name, bytes]]:
        return self._query(partial(CacheFile.read, name=name, stop=stop), dict[Name, bytes](), stop - name.start)

    # -- on the thread

    def with_file(self, operation: Callable[[CacheFile], T], if_lost: T) -> T:
        """Run an operation on the file, and return its result. If the file fails, delete it and return `if_lost`."""
        try:
            file = self._file or self._open()
            result = operation(file)
            self.used_bytes, self.trouble, self.pins = file.used_bytes, file.trouble, file.pins
            self.copies_bytes = file.copies_bytes
            self.evicted_bytes, file.evicted_bytes = self.evicted_bytes + file.evicted_bytes, 0
            return result
        except (apsw.Error, OSError, ValueError, TypeError) as error:  # the last two come from damaged rows
            reason = str(_root_cause(error))
            if self.trouble is None:
                log.error("the cache's file has failed, and is emptied", file=str(self._path), reason=reason)
            self.used_bytes, self.trouble = 0, f"{self._path}: {reason}"
            if self.pins.held_bytes:
                self.changes.add_everything()
            self._close_file()
            with suppress(OSError):  # `_open` tries again
                self._delete_file()
            return if_lost

    def _put_all(self, puts: Sequence[_Put]) -> list[list[Name]]:
        """Execute some calls of `put` in one transaction. The result of the last one has the evicted names."""
        values, hit_bytes = dict[Name, bytes](), Counter[Name]()
        for some, hits, _ in puts:
            values |= {name: max(values.get(name, b""), value, key=len) for name, value in some.items()}
            hit_bytes.update(hits)
        copies = values.keys() - {name for put in puts if not put.are_copies for name in put.values}

        def change(file: CacheFile) -> list[Name]:
            fitting_bytes = self._limit_pins(file)
            self._wanted_bytes = wanted_bytes = max(min(self.limit_bytes - self.reserved_bytes, fitting_bytes), 0)
            step_bytes = max(wanted_bytes, file.used_bytes - SHRINK_BYTES)
            evicted = file.change(values, hit_bytes, step_bytes, self.reserved_bytes, copies)
            self._has_more_to_free = (bool(evicted) and step_bytes > wanted_bytes) or not file.is_swept
            return evicted

        return [*([] for _ in puts[1:]), self.with_file(change, list[Name]())]

    def _hold_all(self, blocks: Sequence[tuple[Name, bytes]]) -> list[str]:
        return self.with_file(lambda file: file.hold(blocks), [_FAILED] * len(blocks))

    def _limit_pins(self, file: CacheFile) -> int:
        """Set the limits of the file's pins, and return the size of the cache that fits on the disk."""
        fitting_bytes = file.used_bytes + file.spare_bytes + self._free_bytes()
        most_bytes = min(int(ENTRIES_SHARE * self.limit_bytes), fitting_bytes)
        blocks_bytes = min(int(BLOCKS_SHARE * self.limit_bytes), self.limit_bytes - self.dirty_bytes, most_bytes)
        file.pins = file.pins._replace(blocks_bytes_max=blocks_bytes, bytes_max=most_bytes)
        return fitting_bytes

    def _open(self) -> CacheFile:
        if self.trouble is not None:
            self._delete_file()
        log_end.write_again(Path(f"{self._path}-wal"), self._disk.vfs)
        self._connection = apsw.Connection(str(self._path), vfs=self._disk.vfs)
        self._file = file = CacheFile(self._connection, self._extents, self._advanced.cache_row_bytes_max, self.changes)
        if file.pins.held_bytes:  # The last process may have lost something without recording it.
            self.changes.add_everything()
        return file

    def _close_file(self) -> None:
        connection, self._connection, self._file = self._connection, None, None
        self.pins, self.copies_bytes = PinSpace(), 0
        if connection is not None:
            with suppress(apsw.Error):
                connection.close(True)

    def _delete_file(self) -> None:
        self.has_outdated_file = True
        for file in files_of(self._path):
            with suppress(FileNotFoundError):
                self._disk.remove(file)
        self._disk.keep_names(self._path.parent)
        self.has_outdated_file = False
        for item in islice(self._extents.items(), STEP_FILES_MAX):  # makes space for a new index, which sweeps the rest
            self._extents.remove(item)


def _done(result: T) -> asyncio.Future[T]:
    (future := asyncio.get_running_loop().create_future()).set_result(result)
    return future


def _root_cause(error: BaseException) -> BaseException:
    """Return the original exception that has led to `error`, or `error` itself if there is none.

    For example, a disk error fails a commit, and the rollback then fails too. Only the first error names the disk.
    """
    return _root_cause(error.__context__) if error.__context__ else error


def _memory_bytes(name: Name, value: bytes) -> int:
    return len(name.key) + len(value) + ITEM_MEMORY_BYTES
