"""A key-value store on the ordered log, with linearizable updates and exact reads at any sequence number."""

import asyncio
import sys
import zlib
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import Final, Literal, TypeVar
from weakref import WeakValueDictionary

import msgspec

from impl.base.environment import Clock, Random
from impl.base.errors import InvalidArgument, NotReady, Overloaded
from impl.components.logtier import heads
from impl.components.logtier.appender import Appender
from impl.components.logtier.applier import Applier, HotTier, LogEntry, LogMeter
from impl.components.logtier.claim import OriginClaim
from impl.components.logtier.cold.compaction import newest
from impl.components.logtier.cold.reader import CACHE_BYTES, ColdTier
from impl.components.logtier.cold.runs import size_of
from impl.components.logtier.errors import HistoryExpired
from impl.components.logtier.hot.engine import HotEngine, LogRow
from impl.components.logtier.hot.files import LogFiles
from impl.components.logtier.hot.pager import PageLayout
from impl.components.logtier.log.interface import BLIND, CONFLICT, FULL, STRIPES, AppendRequest, OrderedLog
from impl.components.logtier.settings import LogSettings
from impl.origin.remote.bucket.interface import OriginBucket
from impl.tracing.tracer import SharedTrace

ATTEMPTS_MAX: Final = 32
BACKOFF_S: Final = 0.002
FULL_RETRY_S: Final = 0.1
WAIT_S: Final = 1.0
"""The longest time that a node waits for a new entry before it fetches from the log again."""
T = TypeVar("T")

View = Literal["present", "past", "recent"]
"""The state that a reader asks for: the newest, that at a sequence number, or any that a follower has since then."""


@dataclass(frozen=True)
class LogSizes:
    """The internal sizes of the log tier, which have no settings. The simulator uses smaller values."""

    page_bytes: int = PageLayout().page_bytes
    file_pages: int = PageLayout().file_pages
    block_bytes: int = 64 * 1024
    cache_bytes: int = CACHE_BYTES
    scan_bytes: int = 4 * 1024 * 1024
    part_bytes: int = 1024 * 1024
    run_bytes_max: int = 16 * 1024**3


@dataclass(frozen=True)
class LogEnvironment:
    """The external dependencies of one node's log tier: the log, the origin, local files, time and randomness.

    `files` holds the node's hot tier. `prefix` is the key prefix of the tier's objects in `origin_bucket`.
    """

    log: OrderedLog
    origin_bucket: OriginBucket
    prefix: str
    files: LogFiles
    clock: Clock
    random: Random
    trace: SharedTrace = field(default_factory=SharedTrace)
    sizes: LogSizes = LogSizes()
    claim: OriginClaim | None = None
    """The check that the origin belongs to this log, or None. It is needed if nodes do not compare log addresses."""


class Scanned(msgspec.Struct, frozen=True):
    """A page of rows in key order. If `has_more` is true, more keys may follow the last row."""

    rows: list[LogRow]
    has_more: bool


class LogTier:
    """A node's key-value interface to the ordered log, with atomic updates and reads at any sequence number.

    Reads use the node's hot tier (its local copy of recent entries), and then the origin. The methods raise NotReady if
    the log or the hot tier cannot be used, and pass on the errors of the origin.
    """

    def __init__(self, settings: LogSettings, around: LogEnvironment) -> None:
        sizes, wal = around.sizes, settings.wal
        layout = PageLayout(
            sizes.page_bytes,
            sizes.file_pages,
            settings.pool_bytes,
            wal.segment_bytes,
            wal.compression,
            wal.sync != "none",
        )
        self.settings = settings
        self.around = around
        self.meter = LogMeter()
        self.hot = HotTier(around.files, layout, around.clock, self.meter, around.trace)
        self.cold = ColdTier(around.origin_bucket, around.prefix, around.trace, sizes.cache_bytes)
        self.applier = Applier(around.log, self.hot, self.cold, around.clock, self.meter, around.trace, around.claim)
        self._appender = Appender(around.log, settings.bytes_max)
        self._key_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._appended = 0
        around.trace.emit("Configure", followers=settings.followers, is_manual=not settings.releases)

    @contextmanager
    def request(self, view: View = "present", seq: int = 0) -> Iterator[str]:
        """Trace what a reader asks for (`Begin` in LogTiering.tla), and yield the request's id for `read`.

        `seq` is the lowest sequence number that the reader accepts. Enter the block before choosing the one to read at.
        """
        trace = self.around.trace
        request = self.around.random.token() if trace.is_on else ""
        trace.emit("Begin", request=request, view=view, seq=seq)
        try:
            yield request
        finally:
            trace.emit("End", request=request)

    async def now(self) -> int:
        """Catch up with the log, and return a sequence number that covers every write acknowledged before this call."""
        with self.request() as request:
            async with self._in_time():
                await self.applier.catch_up()
            seq = self.hot.state.applied
            if seq < self.applier.caught_up:
                raise NotReady("the hot tier is being rebuilt")
            self.around.trace.emit("Respond", request=request, seq=seq)
        return seq

    async def at_least(self, seq: int, lag_s: float | None = None) -> int:
        """Return the sequence number that this node has applied, first catching up with the log if it is below `seq`.

        If `lag_s` is given, also catch up if the node has not done so within that many seconds. Raises InvalidArgument
        if the log itself has not reached `seq`.
        """
        applied = self.hot.state.applied
        is_fresh = lag_s is None or self.around.clock.monotonic_s() - self.applier.fresh_s <= lag_s
        if not is_fresh or applied < max(seq, self.applier.caught_up):
            applied = await self.now()
        if applied < seq:
            raise InvalidArgument(f"there is no sequence number {seq} yet; the log ends at {applied}")
        return applied

    async def read(self, key: str, at: int, request: str = "", write: str = "") -> LogRow | None:
        """Return a key's newest version up to the sequence number `at`, or None if there is none.

        This node must have applied `at` already; see `now` and `at_least`. A read for a client names its `request`.
        A read on which a write is decided names that write's token in `write`. Both serve only the trace.
        Raises HistoryExpired if the origin is needed and no longer has the history at `at`.
        """
        row, purged = await self._from_hot(at, lambda engine: engine.read(key, at))
        if row is None and purged:
            row = await self.cold.consult(purged, at, lambda runs: self.cold.find(runs, key, at))
            self.meter.cold_reads += 1
            if row is not None and at >= purged:
                await self._keep([row], purged)
        else:
            self.meter.hot_reads += 1
        fields = {"key": key, "at": at, "found": row.seq if row else 0}
        if write:
            self.around.trace.emit("ReadForWrite", write=write, **fields)
        else:
            self.around.trace.emit("Read" if request else "Consult", request=request, **fields)
        return row

    async def scan(self, prefix: str, after: str, at: int, limit: int) -> Scanned:
        """Return a page of the keys with `prefix` that follow `after`, each as of the sequence number `at`.

        The page has at most `limit` rows, and ends earlier if the rows are large.
        """
        return (await self._scan(prefix, after, at, limit))[0]

    async def rehydrate(self, prefix: str, after: str, limit: int) -> Scanned:
        """Return a page of current rows as `scan` does, and cache those from the origin in the node's hot tier."""
        page, purged = await self._scan(prefix, after, await self.now(), limit)
        await self._keep(page.rows, purged)
        return page

    async def update(self, key: str, decide: Callable[[LogRow | None], tuple[bytes | None, T]]) -> tuple[int, T]:
        """Read, modify and write a key atomically, retrying after conflicts.

        Args:
            decide: Takes the key's current row, or None if it has none. Returns the new value (None to write nothing)
                and a result for the caller. It may be called several times.

        Returns:
            The sequence number at which the last decision took effect, and the result of that decision.

        Raises:
            Overloaded: The log is full, or the key changes too often.
            OutcomeUnknown: The write may have taken effect, or may still do so. No other error leaves that doubt.
        """
        turn = self._key_locks.setdefault(key, asyncio.Lock())
        async with self._in_time():
            await turn.acquire()
        try:
            with self.request() as request:
                for attempt in range(ATTEMPTS_MAX):
                    at = await self.now() if attempt else await self._guess()
                    token = self._new_token()
                    try:
                        value, response = decide(await self.read(key, at, write=str(token)))
                    except HistoryExpired:
                        continue
                    if value is None and attempt:  # a refusal on a guess does not count, as no log has checked it
                        self.around.trace.emit("Respond", request=request, seq=at)
                        return at, response
                    if value is not None and (seq := await self._append(token, key, at, value)) != CONFLICT:
                        return seq, response
                    await self.around.clock.sleep(attempt * BACKOFF_S * self.around.random.uniform())
        finally:
            turn.release()
        raise Overloaded(f"{key!r} is changing too often; slow down")

    async def put(self, key: str, value: bytes) -> int:
        """Write a key unconditionally, and return the sequence number of the write. Raises the errors of `update`.

        Never use both `put` and `update` on one key, because `update` does not detect a conflict with `put`.
        """
        return await self._append(self._new_token(), key, BLIND, value)

    async def follow(self) -> None:
        """Apply all new log entries, and then wait briefly for another. A background task calls this repeatedly."""
        await self.applier.catch_up()
        await self.around.log.wait(self.hot.state.applied, min(WAIT_S, self.settings.follower_lag_s / 2))

    async def purge(self) -> None:
        """Shrink the node's hot tier towards `log.hot_bytes`, dropping only entries that the origin has.

        The indexes of the origin's runs are read first, so that new keys can be written while the origin is down.
        """

        def shrink(engine: HotEngine) -> None:
            began_s = self.around.clock.monotonic_s()
            if engine.purge(archived, self.settings.hot_bytes, heads.stays_hot):
                self.meter.checkpoint.add(self.around.clock.monotonic_s() - began_s)
                self.around.trace.emit("Checkpoint")
            self.around.trace.emit("Purge", seq=engine.state.purged)

        if self.applier.marks.lwm > self.cold.manifest.hwm:
            await self.cold.refresh()
        is_over = self.hot.state.size_bytes > self.settings.hot_bytes
        archived = self.cold.manifest.hwm if is_over else self.hot.state.purged
        await self.cold.consult(archived, sys.maxsize, self.cold.load_indexes)
        if is_over:
            await self.hot.run(shrink)

    async def close(self) -> None:
        self._appender.close()
        await self.hot.close()

    async def _guess(self) -> int:
        """Return a recent sequence number that covers this node's own writes, if possible without asking the log."""
        if self.around.clock.monotonic_s() - self.applier.fresh_s > 2 * WAIT_S:
            return await self.now()
        async with self._in_time():
            await self.applier.reach(self._appended)
        return self.hot.state.applied

    def _new_token(self) -> int:
        return int(self.around.random.token()[:15], 16)

    async def _append(self, token: int, key: str, read_at: int, value: bytes) -> int:
        stripe = zlib.crc32(key.encode()) % STRIPES
        proposal = AppendRequest(token, stripe, read_at, msgspec.msgpack.encode(LogEntry(key, read_at, value)))
        until_s = self.around.clock.monotonic_s() + self.settings.timeout_s / 2
        while (seq := await self._appender.append(proposal)) == FULL:
            if self.around.clock.monotonic_s() >= until_s:
                self.meter.appends["full"] += 1
                raise Overloaded(f"the log holds log.bytes_max, {self.settings.bytes_max} bytes, until it is shipped")
            await self.around.clock.sleep(FULL_RETRY_S)
        self.meter.appends["conflict" if seq == CONFLICT else "appended"] += 1
        if seq != CONFLICT:
            self._appended = max(self._appended, seq)
            self.around.trace.emit("Acknowledge", seq=seq, write=str(token))
        return seq

    async def _scan(self, prefix: str, after: str, at: int, limit: int) -> tuple[Scanned, int]:
        bytes_max = self.around.sizes.scan_bytes
        hot, purged = await self._from_hot(at, lambda engine: _page(engine.scan(prefix, after, at), limit, bytes_max))
        if not purged:
            return hot, purged

        async def page_of(rows: AsyncIterator[LogRow]) -> Scanned:
            page, size_bytes = [], 0
            async for row in rows:
                page.append(row)
                size_bytes += size_of(row)
                if len(page) == limit or size_bytes >= bytes_max:
                    return Scanned(page, True)
            return Scanned(page, False)

        start, end = max(prefix, after + "\0"), _above(prefix)
        cold = await self.cold.consult(
            purged, at, lambda runs: page_of(newest(self.cold.merged(runs, start, end, at), at))
        )
        ends = [page.rows[-1].key for page in (hot, cold) if page.has_more]
        merged = {row.key: row for row in (*cold.rows, *hot.rows) if not ends or row.key <= min(ends)}
        rows = [merged[key] for key in sorted(merged)]
        return Scanned(rows[:limit], bool(ends) or len(rows) > limit), purged

    async def _from_hot(self, at: int, query: Callable[[HotEngine], T]) -> tuple[T, int]:
        """Run `query` on the hot tier, and return its result with the last purged sequence number at that instant."""
        found, state = await self.hot.run(lambda engine: (query(engine), engine.state))
        if state.applied < at:
            raise NotReady("the hot tier is being rebuilt")
        return found, state.purged

    async def _keep(self, rows: list[LogRow], purged: int) -> None:
        def keep(engine: HotEngine) -> None:
            for row in engine.keep(rows, purged):
                self.meter.rehydrated_bytes += len(row.value)
                self.around.trace.emit("Keep", seq=row.seq)

        if self.hot.state.size_bytes <= 2 * self.settings.hot_bytes:  # else it cannot be purged at present
            await self.hot.run(keep)

    @asynccontextmanager
    async def _in_time(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(2 * self.settings.timeout_s):
                yield
        except TimeoutError:
            raise NotReady("this node has not caught up with the log in time") from None


def _above(prefix: str) -> str | None:
    """Return the smallest string that sorts after all strings with this prefix, or None if there is none."""
    prefix = prefix.rstrip("\U0010ffff")
    return prefix[:-1] + chr(ord(prefix[-1]) + 1) if prefix else None


def _page(rows: Iterable[LogRow], limit: int, bytes_max: int) -> Scanned:
    page, size_bytes = [], 0
    for row in rows:
        page.append(row)
        size_bytes += size_of(row)
        if len(page) == limit or size_bytes >= bytes_max:
            return Scanned(page, True)
    return Scanned(page, False)
