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
from impl.components.logtier.hot.checkpoints import Active, WalCheckpoint
from impl.components.logtier.hot.files import Corrupt, LogFiles
from impl.components.logtier.hot.pool import Pool, PoolFrame
from impl.components.logtier.hot.wal import Wal


class PageLayout(msgspec.Struct, frozen=True):
    """The sizes of the hot tier's pages, files, buffer pool and WAL segments, and the options of its WAL.

    If `syncs_commits` is true, each commit waits until the WAL is synced.
    """

    page_bytes: int = 16 * 1024
    file_pages: int = 512
    pool_bytes: int = 64 * 1024 * 1024
    segment_bytes: int = 16 * 1024 * 1024
    compresses: bool = True
    syncs_commits: bool = False


class Image(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A WAL record with the full content of a page, without its trailing zeros."""

    page: int
    content: bytes


class Update(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A WAL record of a transaction's change to a byte range of a page.

    `before` holds the old bytes without trailing zeros. `previous` is the LSN of the transaction's previous update, or
    0 if there is none.
    """

    transaction: int
    previous: int
    page: int
    offset: int
    before: bytes
    after: bytes


class Compensation(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A WAL record of the undoing of an update. `undo_next` is the LSN of the next update to undo, or 0."""

    transaction: int
    undo_next: int
    page: int
    offset: int
    after: bytes


class End(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A WAL record that ends a transaction, which has either committed or been rolled back completely."""

    transaction: int


Record = Image | Update | Compensation | End
_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final[msgspec.msgpack.Decoder[Record]] = msgspec.msgpack.Decoder(Record)


class Pager:
    """A store of fixed-size pages with atomic transactions, which recovers by ARIES when it is opened.

    Open transactions must not change the same bytes. Existing files keep the page size with which they were created,
    whatever `layout` says. Any call may raise Corrupt or OSError, after which the pager must be opened again.
    """

    def __init__(self, files: LogFiles, layout: PageLayout) -> None:
        self.wal = Wal(files, layout.segment_bytes, compresses=layout.compresses)
        found = checkpoints.load(files)
        self._last = found or WalCheckpoint(0, 0, {}, {}, layout.page_bytes, layout.file_pages)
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
        """Return `size_bytes` of a page from `offset`, or fewer if the page ends first."""
        return bytes(memoryview(self.pool.frame(page).content)[offset : offset + size_bytes])

    def allocate(self, page: int) -> None:
        """Initialize a page with zeros. This change belongs to no transaction, and is never undone."""
        image = Image(page, b"")
        frame = self.pool.blank(page)
        self._change(frame, image, self.wal.append(_encode(image)))

    def begin(self) -> int:
        """Start a transaction, and return its id for `write` and `commit`."""
        self._last_transaction += 1
        return self._last_transaction

    def write(self, transaction: int, page: int, offset: int, content: bytes) -> None:
        """Overwrite bytes of a page within a transaction (`Update` in Recovery.tla). The bytes must fit in the page."""
        assert offset + len(content) <= self.pool.content_bytes, "an update stays within its page"
        frame, active = self._changeable(page), self._active.get(transaction)
        before = _trimmed(frame.content[offset : offset + len(content)])
        update = Update(transaction, active.undo_next if active else 0, page, offset, before, content)
        lsn = self.wal.append(_encode(update))
        self._active[transaction] = Active(active.first if active else lsn, lsn)
        self._change(frame, update, lsn)

    def commit(self, transaction: int) -> None:
        """Commit a transaction, so that a recovery restores all of it or none of it (`Commit` in Recovery.tla).

        The commit is durable once the WAL is synced. This call syncs it only if `PageLayout.syncs_commits` is true.
        """
        self.wal.append(_encode(End(transaction)))
        self._active.pop(transaction, None)
        if self._syncs_commits:
            self.wal.force()
        else:
            self.wal.write()

    def checkpoint(self) -> None:
        """Take a checkpoint, which makes all commits durable (`Checkpoint` in Recovery.tla).

        Only the pages that have been dirty since before the previous checkpoint are written. WAL segments that neither
        of the last two checkpoints needs are deleted.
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
        """Discard the pages from 1 to `below` - 1, take a checkpoint, and delete the files that hold only such pages.

        No committed or open transaction may still need those pages.
        """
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
        """Run the analysis pass of ARIES, which finds the transactions that were open at the crash.

        Returns the LSN of the image of each page that may have been dirty, by page number.
        """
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
