"""The open engine of one disk: its identity, the node's incarnation and life, and whether it is in service."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final

import msgspec
import structlog

from impl.errors import AmberioError, Damaged, DiskFailed, InternalError
from impl.protocol.marks import first_mark
from impl.storage import disk_generations as lives
from impl.storage import marks
from impl.storage.engine import Batch, Engine, RottenPages, Waiting, unless_rotten
from impl.storage.layout import replacement
from impl.storage.membership import Claim, Disk
from impl.storage.workers import ROUNDS

INCARNATION: Final = "incarnation"
ALL_EVENTS: Final = 2**63 - 1

log = structlog.get_logger(__name__)


class OpenedDisk:
    """A disk of a node: the part of `face.Store` that touches no register. `disk` is its number.

    Once it has failed it answers nothing, and `when_failed` is called.
    """

    is_only_copy = False
    """True if no other node has a replica of any slot. Then a rotten row is gone for good, and lists leave it out."""

    def __init__(self, engine: Engine, slot_of: Callable[[str], int]) -> None:
        self.engine = engine
        self._slot_of = slot_of
        try:
            self._state = state = engine.state()  # the writer takes it over at the start
        except AmberioError as error:
            engine.abandon()
            if isinstance(error, RottenPages):
                raise Damaged(f"{engine.place}: is damaged: {error}; {replacement(engine.place.parent)}") from error
            raise
        self.counted = state.number(INCARNATION)
        self.rounds = state.number(ROUNDS)
        self.life = state.number(lives.LIFE)
        self.lives = state.lives
        self.behind = state.behind
        self.restored = state.number(lives.RESTORED)
        self.mark = state.number(marks.OWN)
        self.known_marks: Mapping[str, int] = marks.known_marks(state)
        self.disk = 1
        self.incarnation = lives.next_incarnation(self.counted, self.life)
        self.failed = asyncio.Event()
        self.when_failed: Callable[[], None] = self.failed.set
        self._broken: AmberioError | None = None
        self._refusal: AmberioError | None = None
        """What every step and query fails with, once the disk has failed or is closed."""

    def claim(self) -> Claim:
        """What the disk records about itself."""
        number = self._state.number
        is_used = number(INCARNATION) > 0 or number(lives.LIFE) > 0
        return Claim(number("disk"), number("is_settled") == 1, is_used, self._state.disks)

    def be(self, disk: int, listed: Sequence[Disk], *, is_settled: bool) -> None:
        """Record durably which of these disks this is (membership.py)."""
        self.disk = disk
        self._write(self._claiming(listed, is_settled=is_settled))

    def _claiming(self, listed: Sequence[Disk], *, is_settled: bool) -> Batch:
        return Batch(numbers={"disk": self.disk, "is_settled": int(is_settled)}, disks=tuple(listed))

    @property
    def is_initialised(self) -> bool:
        return self.life > 0

    def is_lost(self, slot: int) -> bool:
        return not self.is_initialised

    def initialise(self, life: int, behind: Collection[int], listed: Sequence[Disk] | None = None) -> None:
        """See `face.LifeRecord`. With `listed`, the disk also records these disks, in the same transaction."""

        # a disk with data keeps its mark, which may yet show that it is an old copy
        mark = self.mark if self.is_initialised else first_mark(life)
        claim = Batch() if listed is None else self._claiming(listed, is_settled=True)
        numbers = {**claim.numbers, lives.LIFE: life, marks.OWN: mark}
        self._write(msgspec.structs.replace(claim, numbers=numbers, behind=self._state.behind.union(behind)))
        self.life, self.mark = life, mark
        self.behind |= frozenset(behind)
        self.incarnation = lives.next_incarnation(self.counted, life)

    @property
    def is_restored(self) -> bool:
        return 0 < self.restored == self.life

    def be_restored(self, life: int) -> None:
        numbers = {lives.LIFE: life, lives.RESTORED: life, **marks.forget_marks(self._state, first_mark(life))}
        self._write(Batch(numbers=numbers, lives={}))
        self.life = self.restored = life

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
        unless_rotten(lambda: self.engine.commit(batch), self._rebuild)
        self._state = self._state.after(batch)

    def _rebuild(self) -> tuple[list[str], Waiting]:
        """Rebuild a database in which pages have rotted; runs in the writing thread.

        Returns the paths whose registers are lost, and by how much the archive backlog shrank. Raises RottenPages if
        nobody can know what is missing, DiskFull.
        """
        file = str(self.engine.place)
        log.error("pages of the database have rotted; the others are written anew", file=file)
        try:
            before = self.engine.waiting()
        except RottenPages:
            before = None  # an index has rotted, so no row has, or the next line fails
        lost = self.engine.repair(self._slot_of, keep=self.is_only_copy)
        after = self.engine.waiting()
        with contextlib.suppress(AmberioError):  # the log has everything; this clears rotten pages sooner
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
