"""A node's local store of log entries, which applies new entries and reads a key as of any sequence number.

Versions are appended to a heap that runs through the pages, and are purged from its other end. Page 0 records where the
heap begins and ends. The index is in memory, and is rebuilt from the heap at start-up.

The invariant is that the engine holds a *suffix* of each key's history. Therefore the newest stored version up to a
sequence number is the exact answer to a read. If there is no such version, the answer is among the purged entries. This
is the variable `hot` in LogTiering.tla.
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
"""The number of WAL segments after which a checkpoint is due. It bounds the WAL's size and the time of redo."""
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
    """The range of log entries that a node's hot tier holds: all above `purged`, up to and including `applied`.

    `token` is the random id of the entry `applied`. The entries occupy the bytes [start, end) of the engine's heap.
    """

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
    """A node's on-disk store of recent log entries, which reads a key as of any sequence number.

    The constructor opens `files` and recovers from any crash. All calls block, and may raise Corrupt or OSError. After
    either error, the engine must be opened again.
    """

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
        """Make an empty engine continue after the log entry `seq`, whose random id is `token`.

        All entries up to `seq` count as purged (`Rehydrate` in LogTiering.tla).
        """
        assert not self._heap and seq >= self.state.applied
        self._append([], self.state._replace(applied=seq, token=token, purged=seq))

    def apply(self, rows: Sequence[LogRow]) -> None:
        """Store consecutive log entries in one transaction, skipping those that were applied before.

        This is `Apply` in LogTiering.tla. Raises ValueError if the rows would leave a gap in the sequence numbers.
        """
        rows = [row for row in rows if row.seq > self.state.applied]
        for expected, row in enumerate(rows, self.state.applied + 1):
            if row.seq != expected:
                raise ValueError(f"a gap in the log: entry {row.seq} arrived instead of {expected}")
        if rows:
            self._append(rows, self.state._replace(applied=rows[-1].seq, token=rows[-1].token))

    def keep(self, rows: Sequence[LogRow], purged: int) -> list[LogRow]:
        """Cache rows that were read back from the origin, and return those that were stored.

        A row is skipped if the engine already has a version of its key. This is `Keep` in LogTiering.tla.

        Args:
            rows: The newest purged version of each key.
            purged: The value of `state.purged` when the rows were looked up. If it has changed, nothing is stored,
                because a newer version may have been purged since.
        """
        taken = [row for row in rows if row.key not in self._versions and row.seq <= purged == self.state.purged]
        if taken:
            self._append(taken, self.state)
        return taken

    def read(self, key: str, at: int) -> LogRow | None:
        """Return a key's newest version up to the sequence number `at`, or None if it was purged or never existed."""
        places = self._versions.get(key, ())
        count = bisect_right(places, at, key=_SEQ)
        return self._row(places[count - 1]) if count else None

    def scan(self, prefix: str, after: str, at: int) -> Iterator[LogRow]:
        """Yield, in key order, the newest stored version up to `at` of each key with `prefix` that follows `after`."""
        for key in self._versions.irange(max(prefix, after), inclusive=(prefix > after, True)):
            if not key.startswith(prefix):
                return
            if (row := self.read(key, at)) is not None:
                yield row

    def entries(self, after: int, last: int) -> Iterator[LogRow]:
        """Yield the log entries above `after` and up to `last`. All of them must be applied and not yet purged."""
        return (self._row(self._by_seq[seq]) for seq in range(after + 1, last + 1))

    def bytes_above(self, seq: int) -> int:
        """Return the approximate number of stored bytes that follow the log entry `seq`."""
        place = self._by_seq.get(max(seq, self.state.purged) + 1)
        return 0 if place is None else self.state.end - place.start

    def purge(self, archived: int, bytes_max: int, stays: Callable[[str], bool]) -> bool:
        """Drop the oldest versions until the engine's size is down to `bytes_max` (`Purge` in LogTiering.tla).

        Args:
            archived: The last sequence number that the origin has. No later entry is dropped.
            stays: Returns whether a key's last version must be kept. Such a version is moved to the end of the heap.

        Returns:
            Whether a page file was freed, in which case a checkpoint was taken.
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
        """Append rows to the heap and store the new state, in one transaction."""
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
        """Yield the position of every version in the heap, reading a page at a time and skipping large values."""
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
        """Yield the page, the offset and the size of each piece of the heap's byte range [start, end)."""
        while start < end:
            page, offset = divmod(start, self._page_bytes)
            size_bytes = min(end - start, self._page_bytes - offset)
            yield 1 + page, offset, size_bytes
            start += size_bytes


def erase(files: LogFiles) -> None:
    """Delete all files of a hot-tier engine.

    If the deletion is interrupted, the remaining files either open as the old engine or are detected as corrupt.
    """
    for name in files.names():
        if name.startswith(("checkpoint-", "pages-", "wal-")):
            files.remove(name)
            files.sync_names()
