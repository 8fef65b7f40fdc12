"""The one writer of a volume: its write-back cache, group commit and checkpoints. Spec: a gateway of Volume.tla.

All changes that wait go into the next record together, and one record is in flight at a time. So after a crash, the
volume has exactly the changes up to some point. A writer that fails to append a record stays failed: it cannot know
whether the record will still land, and its clients must learn that their unflushed writes may be lost.

A record takes one round trip if this node holds the promises of its slot. Each record leaves them for the record a lap
later. For its first lap, a writer gets them in the background, a few slots ahead.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final

import structlog

from impl.base.errors import AmberioError
from impl.components.volumes.errors import VolumeLost
from impl.components.volumes.log.journal import BLOCK_BYTES, LOADS_MAX, Journal, JournalRecord, sampled
from impl.components.volumes.log.objects import MIB
from impl.components.volumes.log.runs import BlockRun, BlockRuns

DIRTY_BYTES_MAX: Final = 8 * MIB
"""The amount of unsent changes at which further writes wait. A journal record is sent at half of this amount.

Each change counts as at least one block.
"""
TAIL_RUNS_MAX: Final = 65_536
"""The number of runs since the last checkpoint at which new journal records wait for another checkpoint.

Records also wait if the journal's ring is full. A checkpoint begins at half of either limit.
"""
PREPARED_SLOTS: Final = 8
"""The number of journal slots that are prepared together, so that they share commits.

The next group is prepared when no more than this number of slots are ready.
"""

log = structlog.get_logger(__name__)


class VolumeWriter:
    """The only writer of a volume during one epoch (one attachment). It buffers changes and journals them in batches.

    The methods may be cancelled, and raise VolumeLost once the writer has failed. A caller must hold the lock `turn` to
    call `write`, and may hold it longer to keep others from writing. `changed_bytes` is the total size of all changes
    so far.
    """

    def __init__(self, journal: Journal, epoch: int) -> None:
        self.journal = journal
        self.epoch = epoch
        self.turn = asyncio.Lock()
        self.failure = ""
        self.changed_bytes = 0
        self._objects = journal.tree.objects
        self._dirty = BlockRuns()
        self._dirty_bytes = 0
        self._sending: BlockRuns | None = None
        self._wanted = 0
        self._progress = asyncio.Event()
        self._folding = asyncio.Lock()
        self._committer: asyncio.Task[None] | None = None
        self._checkpointer: asyncio.Task[None] | None = None
        self._preparer: asyncio.Task[None] | None = None
        self._unprepared = range(0)

    async def take_over(self) -> None:
        """Load the volume's journal, and fence its former writer by appending an empty record (`Load` in Volume.tla).

        Raises VolumeLost if another node has attached the volume at the same time.
        """
        for _ in range(LOADS_MAX):
            await self.journal.load()
            if self.journal.epoch > self.epoch:
                break
            self.journal.trace.emit("Load", epoch=self.epoch, number=self.journal.seq)
            if await self._commit():
                self._unprepared = range(self.journal.seq + 1, self.journal.seq + self.journal.home.layout.slots)
                self._prepare_ahead()
                return
        raise VolumeLost("another node has attached the volume at the same time")

    async def write(self, run: BlockRun) -> None:
        """Add a change to the write-back cache, waiting while the cache is full (`Write` in Volume.tla).

        The caller must hold `turn`. Call `flush` to make the change durable.
        """
        while self._dirty_bytes >= DIRTY_BYTES_MAX:
            await self._reach(self.journal.seq + 1)
        self.require_alive()
        self._dirty.overlay((run,))
        self._dirty_bytes += max(len(run.content), BLOCK_BYTES)
        self.changed_bytes += run.size_bytes
        trace = self.journal.trace
        trace.emit("Write", epoch=self.epoch, values=sampled(trace, run.start, run.end, run.content))
        if 2 * self._dirty_bytes >= DIRTY_BYTES_MAX:
            self.begin_flush()

    async def flush(self, start: int = 0, end: int = 1 << 63) -> None:
        """Wait until all earlier changes to the bytes [start, end) are durable (`Needed` in Volume.tla)."""
        self.require_alive()
        if self._dirty.overlaps(start, end):
            await self._reach(self._next_seq)
        elif self._sending is not None and self._sending.overlaps(start, end):
            await self._reach(self.journal.seq + 1)

    def begin_flush(self) -> None:
        """Start writing all buffered changes to the journal in the background, and return at once."""
        if self._dirty and not self.failure:
            self._want(self._next_seq)

    async def checkpoint(self, moved: Sequence[BlockRun] = ()) -> None:
        """Flush all changes, merge them into a new extent map, and append a journal record that names this map.

        The current data of the ranges in `moved` is also copied to new extents.
        """
        await self.flush()
        while not await self._fold(moved):
            await self._reach(self._next_seq)
        await self._reach(self._next_seq)

    def fail(self, reason: str) -> None:
        """Stop the writer permanently, so that later calls raise VolumeLost. Unflushed changes may be lost."""
        self.failure = self.failure or reason
        self._progress.set()
        for task in (self._committer, self._checkpointer, self._preparer):
            if task is not None:
                task.cancel()

    def require_alive(self) -> None:
        """Raise VolumeLost if the writer has failed."""
        if self.failure:
            raise VolumeLost(f"{self.failure}; connect again")

    @property
    def _next_seq(self) -> int:
        """The number of the journal record that will carry the changes that are unsent now."""
        return self.journal.seq + (1 if self._sending is None else 2)

    @property
    def _fullness(self) -> float:
        journal = self.journal
        return max((journal.seq - journal.base) / journal.home.layout.slots, len(journal.tail) / TAIL_RUNS_MAX)

    async def _reach(self, seq: int) -> None:
        while self.journal.seq < seq:
            self.require_alive()
            self._want(seq)
            await self._progress.wait()

    def _want(self, seq: int) -> None:
        self._wanted = max(self._wanted, seq)
        if self._committer is None or self._committer.done():
            self._committer = asyncio.create_task(self._commit_wanted())

    async def _commit_wanted(self) -> None:
        try:
            while self.journal.seq < self._wanted:
                if not await self._commit():
                    raise VolumeLost("another node has taken the volume over")
                self._progress.set()
                self._progress.clear()
                self._prepare_ahead()
                if self._fullness >= 0.5 and (self._checkpointer is None or self._checkpointer.done()):
                    self._checkpointer = asyncio.create_task(self._fold_early())
        except AmberioError as error:
            log.error("this node lost ownership of a volume", journal=self.journal.home.journal, reason=str(error))
            self.fail(str(error))
        except Exception:
            self.fail("an unexpected error; see the log for the traceback")
            raise

    async def _commit(self) -> bool:
        """Append all unsent changes as one record, and return False if another writer has taken its number.

        This is `Send` and `Acknowledge` in Volume.tla.
        """
        journal = self.journal
        if self._fullness >= 1:
            await self._fold()
        seq, base, root = journal.seq + 1, journal.base, journal.root
        self._sending, self._dirty, self._dirty_bytes = self._dirty, BlockRuns(), 0
        journal.trace.emit("Send", epoch=self.epoch, number=seq, base=base)
        stamp = int(self._objects.backing.new_id(), 16)
        runs = [BlockRun(run.start, run.end, run.content, stamp=stamp) for run in self._sending]
        if sum(len(run.content) for run in runs) > journal.home.layout.inline_bytes:
            runs = await self._objects.pack(seq, runs)
        if not await journal.append(JournalRecord(seq, self.epoch, base, root, runs)):
            return False
        self._sending = None
        journal.trace.emit("Acknowledge", epoch=self.epoch)
        return True

    def _prepare_ahead(self) -> None:
        seq, unprepared = self.journal.seq, self._unprepared
        if unprepared and unprepared.start <= seq + PREPARED_SLOTS and (not self._preparer or self._preparer.done()):
            ahead = range(max(unprepared.start, seq + 1), unprepared.stop)
            self._unprepared = ahead[PREPARED_SLOTS:]
            self._preparer = asyncio.create_task(self._prepare(ahead[:PREPARED_SLOTS]))

    async def _prepare(self, numbers: range) -> None:
        with contextlib.suppress(AmberioError):  # a record prepares its own slot then, and reports what fails
            await self.journal.prepare(numbers)

    async def _fold_early(self) -> None:
        try:
            await self._fold()
        except AmberioError as error:  # the next record tries again
            log.warning("a checkpoint failed", journal=self.journal.home.journal, reason=str(error))

    async def _fold(self, moved: Sequence[BlockRun] = ()) -> bool:
        """Store a checkpoint, which the next record will name, and return True.

        Returns False if a checkpoint for the last record exists already, because the collector would take the objects
        of a second one for garbage.
        """
        journal = self.journal
        async with self._folding:
            seq, root, tail = journal.seq, journal.root, list(journal.tail)
            if seq == journal.base:
                return False
            current = [run for old in moved for run in await journal.tree.runs(root, old.start, old.end)]
            changes = BlockRuns().overlay(await self._objects.unpack(current)).overlay(tail)
            root = await journal.tree.fold(root, changes, seq)
            journal.trace.emit("StoreMap", epoch=self.epoch, number=seq)
            journal.rebase(seq, root)
            return True
