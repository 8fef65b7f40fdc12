"""An ordered log in the files of one machine. It is as durable as that disk, and not replicated."""

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import OutcomeUnknown
from impl.components.logtier.errors import LogUnavailable
from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.wal import Wal
from impl.components.logtier.log.interface import BLIND, CONFLICT, FULL, AppendRequest, FetchedEntries, LogWatermarks

SEGMENT_BYTES: Final = 16 * 1024 * 1024
T = TypeVar("T")


class _Batch(msgspec.Struct, frozen=True, array_like=True, tag=1):
    first: int
    proposals: list[AppendRequest]


class _Marked(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A record of new watermarks, with the token of the last trimmed entry."""

    marks: LogWatermarks
    token: int


class _Kept(NamedTuple):
    """An entry in memory: the LSN of its batch, and the size of all payloads up to and including its own."""

    lsn: int
    token: int
    total_bytes: int


_decoder: Final[msgspec.msgpack.Decoder[_Batch | _Marked]] = msgspec.msgpack.Decoder(_Batch | _Marked)


class LogContents:
    """The blocking core of `FileLog`, which keeps an ordered log in WAL files. Its methods mirror `OrderedLog`.

    Each call syncs at most one record, and may raise Corrupt or OSError.
    """

    def __init__(self, files: LogFiles, segment_bytes: int) -> None:
        self.marks = LogWatermarks()
        self._wal = Wal(files, segment_bytes, compresses=False, is_only_copy=True)
        self._stripes: dict[int, int] = {}
        marked, batches = _Marked(LogWatermarks(), 0), []
        for lsn, encoded in self._wal.records(self._wal.start):
            if isinstance(record := _decoder.decode(encoded), _Marked):
                marked = record
            else:
                batches.append((lsn, record.first))
        self._kept = [_Kept(0, marked.token, 0)]  # the last trimmed entry, and all after it
        self.marks = replace(marked.marks, last=marked.marks.trimmed, size_bytes=0)
        start = bisect_right(batches, self.marks.trimmed + 1, key=lambda each: each[1])
        for lsn, _ in batches[max(start - 1, 0) :]:
            self._admit(lsn, self._batch(lsn))
        if self.marks.last < marked.marks.last:
            raise Corrupt(f"the log ends at {self.marks.last}, but had reached {marked.marks.last}")

    def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        marks, responses, taken = self.marks, [], []
        written: set[int] = set()
        for each in proposals:
            is_stale = each.stripe in written or self._stripes.get(each.stripe, 0) > each.read_at
            if marks.size_bytes >= bytes_max:
                responses.append(FULL)
            elif each.read_at != BLIND and (is_stale or not marks.trimmed <= each.read_at <= marks.last):
                responses.append(CONFLICT)
            else:
                taken.append(each)
                responses.append(marks.last + len(taken))
                written |= set() if each.read_at == BLIND else {each.stripe}
        if taken:
            batch = _Batch(marks.last + 1, taken)
            self._admit(self._save(batch), batch)
        return responses

    def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        marks, entries = self.marks, list[tuple[int, bytes]]()
        if not marks.trimmed <= after <= marks.last:
            return FetchedEntries(marks, 0, entries)
        at = begin = after - marks.trimmed
        while at + 1 < len(self._kept) and self._kept[at].total_bytes - self._kept[begin].total_bytes < bytes_max:
            batch = self._batch(self._kept[at + 1].lsn)
            entries += [(each.token, each.payload) for each in batch.proposals[marks.trimmed + at + 1 - batch.first :]]
            at = begin + len(entries)
        return FetchedEntries(marks, self._kept[begin].token, entries)

    def next_term(self) -> int:
        return self._mark(replace(self.marks, term=self.marks.term + 1), self._kept[0].token).term

    def release(self, seq: int) -> LogWatermarks:
        lwm = max(self.marks.lwm, min(seq, self.marks.last))
        return self._mark(replace(self.marks, lwm=lwm), self._kept[0].token)

    def trim(self, seq: int) -> LogWatermarks:
        count = min(seq, self.marks.lwm) - self.marks.trimmed
        if count > 0:
            self._kept = kept = self._kept[count:]
            size_bytes, end = kept[-1].total_bytes - kept[0].total_bytes, self._wal.end
            self._mark(replace(self.marks, trimmed=self.marks.trimmed + count, size_bytes=size_bytes), kept[0].token)
            self._wal.drop_before(kept[1].lsn if len(kept) > 1 else end)
        return self.marks

    def seed(self, seq: int, token: int, term: int) -> bool:
        if self.marks.last:
            return False
        self._kept = [_Kept(0, token, 0)]
        self._mark(LogWatermarks(seq, seq, seq, max(term, self.marks.term)), token)
        return True

    def missing_files(self) -> list[str]:
        return self._wal.missing_files()

    def _mark(self, marks: LogWatermarks, token: int) -> LogWatermarks:
        if marks != self.marks:
            self._save(_Marked(marks, token))
            self.marks = marks
        return marks

    def _save(self, record: _Batch | _Marked) -> int:
        lsn = self._wal.append(msgspec.msgpack.encode(record))
        self._wal.force()
        return lsn

    def _batch(self, lsn: int) -> _Batch:
        return msgspec.msgpack.decode(self._wal.read(lsn), type=_Batch)

    def _admit(self, lsn: int, batch: _Batch) -> None:
        last = self.marks.last
        if batch.first > last + 1:
            raise Corrupt(f"the log lacks the entries {last + 1} to {batch.first - 1}")
        for each in batch.proposals[last + 1 - batch.first :]:
            last += 1
            self._kept.append(_Kept(lsn, each.token, self._kept[-1].total_bytes + len(each.payload)))
            if each.read_at != BLIND:
                self._stripes[each.stripe] = last
        self.marks = replace(self.marks, last=last, size_bytes=self._kept[-1].total_bytes - self._kept[0].total_bytes)


class FileLog:
    """An `OrderedLog` in local files, which is not replicated and which only one process may use.

    After a disk error, the next call loads the log from its files again.
    """

    def __init__(self, files: LogFiles, clock: Clock, segment_bytes: int = SEGMENT_BYTES) -> None:
        self._files = files
        self._clock = clock
        self._segment_bytes = segment_bytes
        self._thread = ThreadPoolExecutor(1, "log")
        self._contents: LogContents | None = None
        self._last = 0
        self._grown = asyncio.Event()
        self._lease = ("", 0.0)
        self._is_closed = False

    async def append(self, proposals: Sequence[AppendRequest], bytes_max: int) -> list[int]:
        return await self._run(lambda contents: contents.append(proposals, bytes_max))

    async def fetch(self, after: int, bytes_max: int) -> FetchedEntries:
        return await self._run(lambda contents: contents.fetch(after, bytes_max))

    async def wait(self, after: int, timeout_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._last <= after:
                    await self._grown.wait()

    async def elect(self, candidate: str, lease_s: float) -> int:
        def decide(contents: LogContents) -> int:
            (holder, until_s), now_s = self._lease, self._clock.monotonic_s()
            if holder not in ("", candidate) and now_s < until_s:
                return 0
            term = contents.marks.term if holder == candidate else contents.next_term()
            self._lease = (candidate, now_s + lease_s)
            return term

        return await self._run(decide)

    async def release(self, seq: int) -> LogWatermarks:
        return await self._run(lambda contents: contents.release(seq))

    async def trim(self, seq: int) -> LogWatermarks:
        return await self._run(lambda contents: contents.trim(seq))

    async def seed(self, seq: int, token: int, term: int) -> bool:
        def begin(contents: LogContents) -> bool:
            self._lease = self._lease if contents.marks.last else ("", 0.0)
            return contents.seed(seq, token, term)

        return await self._run(begin)

    async def missing_files(self) -> list[str]:
        return await self._run(LogContents.missing_files)

    async def close(self) -> None:
        self._is_closed = True
        await asyncio.get_running_loop().run_in_executor(self._thread, self._files.close)
        self._thread.shutdown(wait=False)

    async def _run(self, call: Callable[[LogContents], T]) -> T:
        if self._is_closed:
            raise LogUnavailable("this node is stopping")
        response, last = await asyncio.get_running_loop().run_in_executor(self._thread, self._on_thread, call)
        if last > self._last:
            self._last = last
            self._grown.set()
            self._grown = asyncio.Event()
        return response

    def _on_thread(self, call: Callable[[LogContents], T]) -> tuple[T, int]:
        try:
            contents = self._contents = self._contents or LogContents(self._files, self._segment_bytes)
        except Corrupt as error:
            remedy = "see 'The log is lost or corrupt' in docs/use/log-tier.md"
            raise LogUnavailable(f"the log's files are corrupt: {error}; {remedy}") from None
        except OSError as error:
            raise LogUnavailable(f"the log's files cannot be used: {error}") from None
        try:
            return call(contents), contents.marks.last
        except (Corrupt, OSError) as error:
            self._contents, self._lease = None, ("", 0.0)
            raise OutcomeUnknown(f"the log's disk has failed: {error}") from None
