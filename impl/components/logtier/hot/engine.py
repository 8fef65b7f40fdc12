"""The versions of keys that a node holds: it applies log entries, and reads a key as of any sequence number.

Versions are appended to a heap that runs through the pages, and are purged from its other end. Page 0 says where the
heap begins and ends; the index is in memory, and is rebuilt from the heap at the start.

The invariant: what is here of a key is a *suffix* of its history. So the newest version here up to a sequence number is
the exact answer, and if there is none, the answer is in what was purged. Spec: `hot` in LogTiering.tla.
"""

import struct
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec
from sortedcontainers import SortedDict

from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.pager import PageLayout, Pager
from impl.components.logtier.hot.wal import MAGIC

CHECKPOINT_SEGMENTS: Final = 2
"""A checkpoint is taken after this many segments of WAL. That bounds the WAL, and the time of redo."""
_STATE: Final = struct.Struct("<5Q")
_ROW: Final = struct.Struct("<QQHI")
_SEQ: Final = attrgetter("seq")


class LogRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value that a key got at a sequence number. `token` is the random id of that log entry."""

    key: str
    seq: int
    token: int
    value: bytes


class HotState(NamedTuple):
    """All entries above `purged` and up to `applied` are in the heap, which has the bytes from `start` to `end`."""

    applied: int
    token: int
    purged: int
    start: int
    end: int

    @property
    def size_bytes(self) -> int:
        return self.end - self.start


class _Place(msgspec.Struct, frozen=True, gc=False):
    key: str
    seq: int
    token: int
    start: int
    end: int


class HotEngine:
    """Opens the engine in `files`, and recovers it. Raises Corrupt, OSError; after either, it must be opened again."""

    def __init__(self, files: LogFiles, layout: PageLayout) -> None:
        self.pager = Pager(files, layout)
        self._checkpoint_bytes = CHECKPOINT_SEGMENTS * layout.segment_bytes
        self._page_bytes = self.pager.pool.content_bytes
        self._versions: SortedDict[str, list[_Place]] = SortedDict()
        self._heap: deque[_Place] = deque()
        self._by_seq: dict[int, _Place] = {}
        if self.pager.wal.end == len(MAGIC):  # nothing was ever logged
            self.pager.allocate(0)
        self.pager.pool.frame(0).pins += 1  # every transaction changes it
        self.state = HotState(*_STATE.unpack(self.pager.read(0, 0, _STATE.size)))
        self._index(list(self._walk()))
        if len(self._by_seq) != self.state.applied - self.state.purged:
            raise Corrupt(f"the heap has {len(self._by_seq)} entries, which does not fit {self.state}")

    def begin_at(self, seq: int, token: int) -> None:
        """Let an empty engine continue after this entry; all up to it count as purged (spec: Rehydrate)."""
        assert not self._heap and seq >= self.state.applied
        self._append([], self.state._replace(applied=seq, token=token, purged=seq))

    def apply(self, rows: Sequence[LogRow]) -> None:
        """Apply consecutive entries in one transaction, skipping those that were applied before (spec: Apply).

        Raises ValueError for a gap.
        """
        rows = [row for row in rows if row.seq > self.state.applied]
        for expected, row in enumerate(rows, self.state.applied + 1):
            if row.seq != expected:
                raise ValueError(f"a gap in the log: entry {row.seq} arrived instead of {expected}")
        if rows:
            self._append(rows, self.state._replace(applied=rows[-1].seq, token=rows[-1].token))

    def keep(self, rows: Sequence[LogRow], purged: int) -> list[LogRow]:
        """Take back the newest purged versions of keys, as looked up while `purged` was the watermark (spec: Keep).

        Returns those taken: none of a key that has a version here, nor if a newer one may have come and gone.
        """
        taken = [row for row in rows if row.key not in self._versions and row.seq <= purged == self.state.purged]
        if taken:
            self._append(taken, self.state)
        return taken

    def read(self, key: str, at: int) -> LogRow | None:
        """The newest version up to this sequence number; None if that was purged, or there is none."""
        places = self._versions.get(key, ())
        count = bisect_right(places, at, key=_SEQ)
        return self._row(places[count - 1]) if count else None

    def scan(self, prefix: str, after: str, at: int) -> Iterator[LogRow]:
        """What `read` finds for each key that begins with `prefix` and follows `after`, in order."""
        for key in self._versions.irange(max(prefix, after), inclusive=(prefix > after, True)):
            if not key.startswith(prefix):
                return
            if (row := self.read(key, at)) is not None:
                yield row

    def entries(self, after: int, last: int) -> Iterator[LogRow]:
        """The entries above `after` and up to `last`, which must be applied and not purged."""
        return (self._row(self._by_seq[seq]) for seq in range(after + 1, last + 1))

    def bytes_above(self, seq: int) -> int:
        """The size of the heap from the entry after this one."""
        place = self._by_seq.get(max(seq, self.state.purged) + 1)
        return 0 if place is None else self.state.end - place.start

    def purge(self, archived: int, bytes_max: int, stays: Callable[[str], bool]) -> bool:
        """Drop the oldest versions until `bytes_max` are left, but none above `archived` (spec: Purge).

        The last version of a key that `stays` moves to the other end of the heap instead. Returns whether a file was
        freed, which takes a checkpoint.
        """
        purged, start, kept = self.state.purged, self.state.start, []
        while self._heap and self.state.end - start > bytes_max and self._heap[0].seq <= archived:
            place = self._heap.popleft()
            purged, start = max(purged, place.seq), place.end
            self._by_seq.pop(place.seq, None)
            del self._versions[place.key][0]
            if not self._versions[place.key]:
                del self._versions[place.key]
                kept += [self._row(place)] if stays(place.key) else []
        file_bytes = self._page_bytes * self.pager.file_pages
        frees_a_file = start // file_bytes > self.state.start // file_bytes
        if start > self.state.start:
            self._append(kept, self.state._replace(purged=purged, start=start))
        if frees_a_file:
            self.pager.drop(1 + start // self._page_bytes)
        return frees_a_file

    @property
    def is_checkpoint_due(self) -> bool:
        return self.pager.since_checkpoint_bytes >= self._checkpoint_bytes

    def _append(self, rows: Sequence[LogRow], state: HotState) -> None:
        """One transaction: these rows at the end of the heap, and the new state."""
        pieces, places, end = [], [], state.end
        for row in rows:
            key = row.key.encode()
            pieces += [_ROW.pack(row.seq, row.token, len(key), len(row.value)), key, row.value]
            start = end + _ROW.size + len(key)
            end = start + len(row.value)
            places.append(_Place(row.key, row.seq, row.token, start, end))
        transaction, content, done = self.pager.begin(), b"".join(pieces), 0
        self.pager.write(transaction, 0, 0, _STATE.pack(*state._replace(end=end)))
        for page, offset, size_bytes in self._spans(state.end, end):
            if offset == 0:
                self.pager.allocate(page)
            self.pager.write(transaction, page, offset, content[done : done + size_bytes])
            done += size_bytes
        self.pager.commit(transaction)
        self.state = state._replace(end=end)
        self._index(places)

    def _index(self, places: Sequence[_Place]) -> None:
        new: dict[str, list[_Place]] = {}
        for place in places:
            (self._versions.get(place.key) or new.setdefault(place.key, [])).append(place)
            if place.seq > self.state.purged:
                self._by_seq[place.seq] = place
        self._versions.update(new)
        self._heap.extend(places)

    def _walk(self) -> Iterator[_Place]:
        """The places of all versions. It reads a page's worth at a time, and skips the rest of large values."""
        position, end = self.state.start, self.state.end
        window, window_start = b"", position
        while position < end:
            if position + _ROW.size > window_start + len(window):
                window, window_start = self._bytes(position, min(position + self._page_bytes, end)), position
            offset = position - window_start + _ROW.size
            seq, token, key_bytes, value_bytes = _ROW.unpack_from(window, offset - _ROW.size)
            start = position + _ROW.size + key_bytes
            if seq == 0 or start + value_bytes > end:
                raise Corrupt(f"the heap has no version at {position}")
            key = window[offset : offset + key_bytes]
            if len(key) < key_bytes:
                key = self._bytes(start - key_bytes, start)
            position = start + value_bytes
            yield _Place(key.decode(), seq, token, start, position)

    def _row(self, place: _Place) -> LogRow:
        return LogRow(place.key, place.seq, place.token, self._bytes(place.start, place.end))

    def _bytes(self, start: int, end: int) -> bytes:
        page, offset = divmod(start, self._page_bytes)
        if 0 < end - start <= self._page_bytes - offset:
            return self.pager.read(1 + page, offset, end - start)
        return b"".join([self.pager.read(*span) for span in self._spans(start, end)])

    def _spans(self, start: int, end: int) -> Iterator[tuple[int, int, int]]:
        """The page, offset and size of each piece of this range of the heap."""
        while start < end:
            page, offset = divmod(start, self._page_bytes)
            size_bytes = min(end - start, self._page_bytes - offset)
            yield 1 + page, offset, size_bytes
            start += size_bytes


def erase(files: LogFiles) -> None:
    """Delete an engine. If this is interrupted, what is left either opens as it was, or is found corrupt."""
    for name in files.names():
        if name.startswith(("checkpoint-", "pages-", "wal-")):
            files.remove(name)
            files.sync_names()
