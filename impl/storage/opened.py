"""The open database of one disk: its identity, the node's incarnation and life, and whether it is in service."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

import apsw
import structlog

from impl.errors import AmberioError, ConfigError, DiskFailed, InternalError
from impl.protocol.marks import first_mark
from impl.storage import database, lives, marks, mending
from impl.storage.layout import replacement
from impl.storage.membership import Claim, Disk, put_claim, read_claim
from impl.storage.pages import is_damage, unless_rotten

log = structlog.get_logger(__name__)


class OpenedDisk:
    """A disk of a node: the part of `face.Store` that touches no register. `disk` is its number.

    Once it has failed it answers nothing, and `when_failed` is called.
    """

    is_only_copy = False
    """True if no other node has a replica of any slot. Then a rotten row is gone for good, and lists leave it out."""

    def __init__(self, file: Path, vfs: str | None, slot_of: Callable[[str], int], *, may_migrate: bool) -> None:
        self._file = file
        self._slot_of = slot_of
        self._vfs = vfs
        self._connection = database.open_database(file, vfs=vfs, may_migrate=may_migrate)
        try:
            mending.check_other_tables(self._connection)
            self.counted = database.get_number(self._connection, "incarnation")
            self.rounds = database.get_number(self._connection, "rounds")
            self.life = lives.own_life(self._connection)
            self.lives: Mapping[str, int] = lives.known_lives(self._connection)
            self.behind = lives.slots_behind(self._connection)
            self.restored = database.get_number(self._connection, lives.RESTORED)
            self.mark = marks.own_mark(self._connection)
            self.known_marks: Mapping[str, int] = marks.known_marks(self._connection)
        except apsw.Error as error:
            self.abandon()
            raise (database.damaged(file, error) if is_damage(error) else database.as_error(error)) from error
        self.disk = 1
        self.incarnation = lives.next_incarnation(self.counted, self.life)
        self.failed = asyncio.Event()
        self.when_failed: Callable[[], None] = self.failed.set
        self._broken: AmberioError | None = None

    def claim(self) -> Claim:
        """What the disk records about itself."""
        try:
            return read_claim(self._connection)
        except apsw.Error as error:
            raise database.as_error(error) from error

    def be(self, disk: int, listed: Sequence[Disk], *, is_settled: bool) -> None:
        """Record durably which of these disks this is (membership.py)."""
        self.disk = disk
        self._write(lambda: put_claim(self._connection, disk, listed, is_settled=is_settled))

    @property
    def is_initialised(self) -> bool:
        return self.life > 0

    def is_lost(self, slot: int) -> bool:
        return not self.is_initialised

    def initialise(self, life: int, behind: Collection[int], listed: Sequence[Disk] | None = None) -> None:
        """See `face.LifeRecord`. With `listed`, the disk also records these disks, in the same transaction."""

        # a disk with data keeps its mark, which may yet show that it is an old copy
        mark = self.mark if self.is_initialised else first_mark(life)

        def write() -> None:
            lives.begin_life(self._connection, life, behind)
            database.set_number(self._connection, marks.OWN, mark)
            if listed is not None:
                put_claim(self._connection, self.disk, listed, is_settled=True)

        self._write(write)
        self.life, self.mark = life, mark
        self.behind |= frozenset(behind)
        self.incarnation = lives.next_incarnation(self.counted, life)

    @property
    def is_restored(self) -> bool:
        return 0 < self.restored == self.life

    def be_restored(self, life: int) -> None:
        def write() -> None:
            lives.be_restored(self._connection, life)
            marks.forget_marks(self._connection, first_mark(life))

        self._write(write)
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
        try:
            return list(database.read_events(self._connection))
        except (apsw.Error, TypeError) as error:
            raise ConfigError(f"{self._file}: is damaged: {error}; {replacement(self._file.parent)}") from None

    def begin(self) -> None:
        def write() -> None:
            self._connection.execute("DELETE FROM events")
            database.set_number(self._connection, "incarnation", self.incarnation)

        self._write(write)

    def abandon(self) -> None:
        database.abandon(self._connection)

    def _write(self, write: Callable[[], None]) -> None:
        """Run `write` in a durable transaction, before the node serves; raises DiskFull, InternalError."""
        try:
            unless_rotten(lambda: database.commit(self._connection, write), self._rebuild)
        except apsw.Error as error:
            raise database.as_error(error) from error

    def _rebuild(self) -> tuple[list[str], tuple[int, int, int]]:
        """Rebuild a database in which pages have rotted; runs in the writing thread.

        Returns the paths whose registers are lost, and by how much the archive backlog shrank (`database.waiting`).
        Raises apsw.Error if nobody can know what is missing, or there is no room.
        """
        log.error("pages of the database have rotted; the others are written anew", file=str(self._file))
        try:
            before = database.waiting(self._connection)
        except apsw.Error as error:
            if not is_damage(error):
                raise
            before = None  # an index has rotted, so no row has, or the next line fails
        lost = mending.rebuild(self._connection, self._file, self._vfs, self._slot_of, keep=self.is_only_copy)
        after = database.waiting(self._connection)
        with contextlib.suppress(apsw.Error):  # the log has everything; this clears rotten pages sooner
            database.copy_back(self._connection)
        before = before or after
        log.warning("the database is whole again", file=str(self._file), lost_registers=len(lost))
        return lost, (before[0] - after[0], before[1] - after[1], before[2] - after[2])

    def _stop_if_unknowable(self, error: AmberioError) -> None:
        """After a failed fsync the disk's contents are unknown, so nothing may be answered from memory any more."""
        if isinstance(error, InternalError) and self._broken is None:
            log.critical("the disk failed; it is out of service", file=str(self._file), error=str(error))
            self._broken = DiskFailed(f"{error}; it is out of service here, ask another node")
            self.when_failed()
