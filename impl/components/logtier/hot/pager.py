"""Transactions on the bytes of pages, and their recovery by ARIES (Mohan et al., TODS 1992). Spec: Recovery.tla.

Recovery has three passes. *Analysis* rebuilds the tables of dirty pages and open transactions from the last checkpoint.
*Redo* repeats history, that of losers too. *Undo* rolls the losers back, and logs each step as a compensation record,
which is redone but never undone: so a crash during recovery only shortens the next one.

ARIES assumes that a page is written atomically. Here, as in PostgreSQL, the first change to a clean page logs its whole
image, from which a torn page is rebuilt.
"""

from typing import Final

import msgspec

from impl.components.logtier.hot import checkpoints
from impl.components.logtier.hot.checkpoints import Active, Checkpoint
from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.pool import Pool, PoolFrame
from impl.components.logtier.hot.wal import Wal


class PageLayout(msgspec.Struct, frozen=True):
    """Sizes of the engine's files and memory. With `syncs_commits`, a commit waits for the disk."""

    page_bytes: int = 16 * 1024
    file_pages: int = 512
    pool_bytes: int = 64 * 1024 * 1024
    segment_bytes: int = 16 * 1024 * 1024
    compresses: bool = True
    syncs_commits: bool = False


class Image(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """All of a page, without the zeros at its end."""

    page: int
    content: bytes


class Update(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Bytes of a page are replaced. `before` lacks the zeros at its end; `previous` is the transaction's last LSN."""

    transaction: int
    previous: int
    page: int
    offset: int
    before: bytes
    after: bytes


class Compensation(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """An update was undone; `undo_next` is the one before it."""

    transaction: int
    undo_next: int
    page: int
    offset: int
    after: bytes


class End(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The transaction has committed, or all its updates are compensated."""

    transaction: int


Record = Image | Update | Compensation | End
_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[Record]] = msgspec.msgpack.Decoder(Record)


class Pager:
    """Opens the pages in `files`, and recovers them. Raises Corrupt, OSError; after either, it must be opened again.

    Open transactions must not change the same bytes. Pages keep the size that they were created with.
    """

    def __init__(self, files: LogFiles, layout: PageLayout) -> None:
        self.wal = Wal(files, layout.segment_bytes, compresses=layout.compresses)
        found = checkpoints.load(files)
        self._last = found or Checkpoint(0, 0, {}, {}, layout.page_bytes, layout.file_pages)
        self.file_pages = self._last.file_pages
        self.pool = Pool(files, self.wal, self._last.page_bytes, self.file_pages, layout.pool_bytes)
        self._files = files
        self._syncs_commits = layout.syncs_commits
        self._active: dict[int, Active] = dict(self._last.active)
        self._needed = self._last.needs
        self._redo(self._analyse())
        self._undo()
        self._last_transaction = self.wal.end  # each takes a byte or more, so no id in the WAL is used again
        if found is None:
            self.checkpoint()

    @property
    def since_checkpoint_bytes(self) -> int:
        return self.wal.end - self._last.lsn

    def read(self, page: int, offset: int, size_bytes: int) -> bytes:
        """Bytes of a page, or as many as it has from this offset."""
        return bytes(memoryview(self.pool.frame(page).content)[offset : offset + size_bytes])

    def allocate(self, page: int) -> None:
        """Begin a page, with zeros. This is not undone."""
        image = Image(page, b"")
        frame = self.pool.blank(page)
        self._change(frame, image, self.wal.append(_encode(image)))

    def begin(self) -> int:
        """The id of a new transaction."""
        self._last_transaction += 1
        return self._last_transaction

    def write(self, transaction: int, page: int, offset: int, content: bytes) -> None:
        """Replace bytes of a page (spec: Update)."""
        assert offset + len(content) <= self.pool.content_bytes, "an update stays within its page"
        frame, active = self._changeable(page), self._active.get(transaction)
        before = _trimmed(frame.content[offset : offset + len(content)])
        update = Update(transaction, active.undo_next if active else 0, page, offset, before, content)
        lsn = self.wal.append(_encode(update))
        self._active[transaction] = Active(active.first if active else lsn, lsn)
        self._change(frame, update, lsn)

    def commit(self, transaction: int) -> None:
        """From now on, a recovery has all of the transaction or none; all, once the WAL is forced (spec: Commit)."""
        self.wal.append(_encode(End(transaction)))
        self._active.pop(transaction, None)
        if self._syncs_commits:
            self.wal.force()
        else:
            self.wal.write()

    def checkpoint(self) -> None:
        """Make all commits durable, and delete the WAL that neither slot needs (spec: Checkpoint).

        Only those pages are written that have been dirty since before the last checkpoint.
        """
        self.wal.force()
        for page in sorted(page for page, lsn in self.pool.dirty.items() if lsn < self._last.lsn):
            self.pool.flush(page)
        self.pool.sync()
        self._last = msgspec.structs.replace(
            self._last,
            number=self._last.number + 1,
            lsn=self.wal.end,
            dirty=dict(self.pool.dirty),
            active=dict(self._active),
        )
        checkpoints.save(self._files, self._last)
        self.wal.drop_before(self._needed)
        self._needed = self._last.needs

    def drop(self, below: int) -> None:
        """Give up the pages from 1 to just below this one, which no committed or open transaction needs any more."""
        self.pool.forget(below)
        self.checkpoint()  # first, or a recovery might return to a state that needs them
        self.pool.remove_files(below)

    def _changeable(self, page: int) -> PoolFrame:
        frame = self.pool.frame(page)
        if page not in self.pool.dirty:
            self.pool.dirty[page] = self.wal.append(_encode(Image(page, _trimmed(frame.content))))
        return frame

    def _change(self, frame: PoolFrame, record: Image | Update | Compensation, lsn: int) -> None:
        if isinstance(record, Image):
            frame.content[:] = record.content.ljust(len(frame.content), b"\0")
        else:
            frame.content[record.offset : record.offset + len(record.after)] = record.after
        frame.lsn = lsn
        self.pool.dirty.setdefault(record.page, lsn)

    def _analyse(self) -> dict[int, int]:
        """Find the losers; returns the pages that may have been dirty, each with the LSN of its image."""
        dirty = dict(self._last.dirty)
        for lsn, encoded in self.wal.records(self._last.lsn):
            record = _decoder.decode(encoded)
            if isinstance(record, End):
                self._active.pop(record.transaction, None)
                continue
            dirty.setdefault(record.page, lsn)
            if not isinstance(record, Image):
                first = self._active.get(record.transaction, Active(lsn, 0)).first
                undo_next = lsn if isinstance(record, Update) else record.undo_next
                self._active[record.transaction] = Active(first, undo_next)
        return dirty

    def _redo(self, dirty: dict[int, int]) -> None:
        for lsn, encoded in self.wal.records(min(dirty.values(), default=self.wal.end)):
            record = _decoder.decode(encoded)
            if isinstance(record, End) or lsn < dirty.get(record.page, self.wal.end):
                continue
            try:
                frame = self.pool.frame(record.page)
            except Corrupt:
                if not isinstance(record, Image):
                    raise
                frame = self.pool.blank(record.page)  # torn, or never written
            if frame.lsn < lsn:
                self.pool.dirty.setdefault(record.page, dirty[record.page])  # from its image: it may be torn yet
                self._change(frame, record, lsn)

    def _undo(self) -> None:
        while self._active:
            transaction, active = max(self._active.items(), key=lambda each: each[1].undo_next)
            if active.undo_next == 0:
                self.wal.append(_encode(End(transaction)))
                del self._active[transaction]
                continue
            update = _decoder.decode(self.wal.read(active.undo_next))
            assert isinstance(update, Update), "only updates are undone"
            frame, restored = self._changeable(update.page), update.before.ljust(len(update.after), b"\0")
            compensation = Compensation(transaction, update.previous, update.page, update.offset, restored)
            self._change(frame, compensation, self.wal.append(_encode(compensation)))
            self._active[transaction] = Active(active.first, update.previous)


def _trimmed(content: bytearray) -> bytes:
    return b"" if content == bytes(len(content)) else bytes(content.rstrip(b"\0"))
