"""The open engine of one disk: its identity, the node's incarnation and life, and whether it is in service."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final

import msgspec
import structlog

from impl.errors import AmberioError, Damaged, DiskFailed, InternalError
from impl.protocol.marks import first_mark
from impl.storage import disk_generations as disk_generations
from impl.storage import marks
from impl.storage.engine import Batch, CorruptPages, Engine, Waiting, unless_corrupt
from impl.storage.layout import replacement
from impl.storage.membership import Claim, Disk
from impl.storage.workers import ROUNDS

INCARNATION: Final = "incarnation"
ALL_EVENTS: Final = 2**63 - 1

log = structlog.get_logger(__name__)


class OpenedDisk:
    """A disk of a node: the part of `interface.Store` that touches no register. `disk` is its number.

    Once it has failed it answers nothing, and `when_failed` is called.
    """

    is_only_copy = False
    """True if no other node has a replica of any slot. Then a corrupt row is gone for good, and lists leave it out."""

    def __init__(self, engine: Engine, slot_of: Callable[[str], int]) -> None:
        self.engine = engine
        self._slot_of = slot_of
        try:
            self._state = state = engine.state()  # the writer takes it over at the start
        except AmberioError as error:
            engine.abandon()
            if isinstance(error, CorruptPages):
                raise Damaged(f"{engine.place}: is damaged: {error}; {replacement(engine.place.parent)}") from error
            raise
        self.counted = state.number(INCARNATION)
        self.rounds = state.number(ROUNDS)
        self.disk_generation = state.number(disk_generations.DISK_GENERATION)
        self.disk_generations = state.disk_generations
        self.behind = state.behind
        self.restored = state.number(disk_generations.RESTORED)
        self.mark = state.number(marks.OWN)
        self.known_marks: Mapping[str, int] = marks.known_marks(state)
        self.disk = 1
        self.incarnation = disk_generations.next_incarnation(self.counted, self.disk_generation)
        self.failed = asyncio.Event()
        self.when_failed: Callable[[], None] = self.failed.set
        self._broken: AmberioError | None = None
        self._refusal: AmberioError | None = None
        """What every step and query fails with, once the disk has failed or is closed."""

    def claim(self) -> Claim:
        """What the disk records about itself."""
        number = self._state.number
        is_used = number(INCARNATION) > 0 or number(disk_generations.DISK_GENERATION) > 0
        return Claim(number("disk"), number("is_finalized") == 1, is_used, self._state.disks)

    def be(self, disk: int, listed: Sequence[Disk], *, is_finalized: bool) -> None:
        """Record durably which of these disks this is (membership.py)."""
        self.disk = disk
        self._write(self._claiming(listed, is_finalized=is_finalized))

    def _claiming(self, listed: Sequence[Disk], *, is_finalized: bool) -> Batch:
        return Batch(numbers={"disk": self.disk, "is_finalized": int(is_finalized)}, disks=tuple(listed))

    @property
    def is_initialised(self) -> bool:
        return self.disk_generation > 0

    def is_lost(self, slot: int) -> bool:
        return not self.is_initialised

    def initialise(self, disk_generation: int, behind: Collection[int], listed: Sequence[Disk] | None = None) -> None:
        """See `DiskGenerationRecord`. With `listed`, the disk also records these disks, in the same transaction."""

        # a disk with data keeps its mark, which may yet show that it is an old copy
        mark = self.mark if self.is_initialised else first_mark(disk_generation)
        claim = Batch() if listed is None else self._claiming(listed, is_finalized=True)
        numbers = {**claim.numbers, disk_generations.DISK_GENERATION: disk_generation, marks.OWN: mark}
        self._write(msgspec.structs.replace(claim, numbers=numbers, behind=self._state.behind.union(behind)))
        self.disk_generation, self.mark = disk_generation, mark
        self.behind |= frozenset(behind)
        self.incarnation = disk_generations.next_incarnation(self.counted, disk_generation)

    @property
    def is_restored(self) -> bool:
        return 0 < self.restored == self.disk_generation

    def be_restored(self, disk_generation: int) -> None:
        numbers = {
            disk_generations.DISK_GENERATION: disk_generation,
            disk_generations.RESTORED: disk_generation,
            **marks.forget_marks(self._state, first_mark(disk_generation)),
        }
        self._write(Batch(numbers=numbers, disk_generations={}))
        self.disk_generation = self.restored = disk_generation

    @property
    def is_failed(self) -> bool:
        """Is it out of service?"""
        return self._broken is not None

    @property
    def health(self) -> Mapping[int, bool]:
        return {self.disk: self._broken is None}

    def is_serving(self, slot: int) -> bool:
        return self._broken is None

    @property
    def marks(self) -> Mapping[int, int]:
        return {self.disk: self.mark}

    def leave(self, disks: Collection[int], reason: str) -> None:
        if self.disk in disks:
            self._stop_if_unknowable(InternalError(reason))

    def events_left(self) -> Iterator[tuple[int, list[tuple[int, bytes]]]]:
        yield self.disk, self.durable_events()

    def durable_events(self) -> list[tuple[int, bytes]]:
        """The events, by number, that the last incarnation committed and may not have written to its trace.

        Raises ConfigError if the database is damaged.
        """
        return self.engine.events()

    def begin(self) -> None:
        self._write(Batch(prune=ALL_EVENTS, numbers={INCARNATION: self.incarnation}))

    def abandon(self) -> None:
        self.engine.abandon()

    def _write(self, batch: Batch) -> None:
        """Commit a batch before the node serves; raises DiskFull, InternalError."""
        unless_corrupt(lambda: self.engine.commit(batch), self._rebuild)
        self._state = self._state.after(batch)

    def _rebuild(self) -> tuple[list[str], Waiting]:
        """Rebuild a database in which pages have rotted; runs in the writing thread.

        Returns the paths whose registers are lost, and by how much the archive backlog shrank. Raises CorruptPages if
        nobody can know what is missing, DiskFull.
        """
        file = str(self.engine.place)
        log.error("pages of the database have rotted; the others are written anew", file=file)
        try:
            before = self.engine.waiting()
        except CorruptPages:
            before = None  # an index has rotted, so no row has, or the next line fails
        lost = self.engine.repair(self._slot_of, keep=self.is_only_copy)
        after = self.engine.waiting()
        with contextlib.suppress(AmberioError):  # the log has everything; this clears corrupt pages sooner
            self.engine.checkpoint()
        before = before or after
        log.warning("the database is whole again", file=file, lost_registers=len(lost))
        return lost, (before[0] - after[0], before[1] - after[1], before[2] - after[2])

    def _stop_if_unknowable(self, error: AmberioError) -> None:
        """After a failed fsync the disk's contents are unknown, so nothing may be answered from memory any more."""
        if isinstance(error, InternalError) and self._broken is None:
            log.critical("the disk failed; it is out of service", file=str(self.engine.place), error=str(error))
            self._broken = self._refusal = DiskFailed(f"{error}; it is out of service here, ask another node")
            self.when_failed()
