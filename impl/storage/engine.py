"""The interface of a storage engine, which stores the registers of one disk (docs/internals/storage.md).

An engine contains no protocol rules. Group commit, the cache, the numbering of events, floors, disk generations and
watermarks are implemented once, above this interface. The store passes each transaction to the engine as a `Batch` of
plain values.

There are two ways to write an engine. `keyvalue/` builds an engine from any atomic, durable map from text to bytes,
which is how `memory` and `files` work. An engine that answers queries from its own indexes implements `Engine`
directly, as `sqlite` does.

All methods block. Unless stated otherwise, they raise only these errors:

| error | meaning | what the store does |
|---|---|---|
| DiskFull | nothing was written | frees space and tries again, or refuses the steps |
| CorruptRows | these registers have changed since they were written | recovers them from other replicas |
| CorruptPages | the engine's own structures are corrupt | calls `repair`, and tries once more |
| InternalError | the disk failed; after a write, what it holds is unknown | after a commit, takes it out of service |
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol, TypeVar

import msgspec
import structlog

from impl.base.errors import AmberioError, ConfigError, InternalError, NothingWritten
from impl.base.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.protocol.upgrade import OLDEST
from impl.storage.disk_labels import DiskEntry

T = TypeVar("T")
Waiting = tuple[int, int, int]
"""The totals of an origin backlog: (registers waiting to be shipped, their bytes, quarantined registers)."""

# Keys of `DiskState.numbers`
INCARNATION: Final = "incarnation"
"""The key of the counter that holds the number of the node's last start recorded on this disk."""
DISK_GENERATION: Final = "disk_generation"
RESTORED: Final = "restored"
"""The key of the counter that holds the disk generation begun by a restore of the whole cluster, or 0 if none."""
BACKFILLED: Final = "backfilled"
"""The key of a flag that is 1 once the versions of all shipped heads are also shipped or queued.

See impl/origin/exclusive/transfer/backfill.py.
"""
CLUSTER_VERSION: Final = "cluster_version"
"""The key of the counter that holds the node's cluster version. The counter is unset in version 1."""
WATERMARK: Final = "watermark"
ROUNDS: Final = "rounds"
"""The key of the counter that holds the last ballot round that the node has reserved."""
PROMISED: Final = "promised"
"""The key of the counter that holds an upper bound on all rounds ever promised on this disk.

The bound remains available if the row with a promise is lost.
"""
STAMPED: Final = "stamped"
"""The key of the counter that holds an upper bound on the stamps of all heads ever accepted on this disk."""
ALL_EVENTS: Final = 2**63 - 1
"""The value of `Batch.prune` that deletes all previously stored trace events."""

log = structlog.get_logger(__name__)


class Put(msgspec.Struct, frozen=True, gc=False):
    """A register to store."""

    path: str
    slot: int
    register: Register


class Batch(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that an engine commits atomically in one transaction. Each field defaults to no change."""

    puts: Sequence[Put] = ()
    """The registers to insert or replace.

    A deletion that was marked by `agreed` keeps the mark as long as its accepted ballot is unchanged.
    """
    gone: Sequence[str] = ()
    """The paths whose registers are removed. None of them may also be in `puts`."""
    agreed: Sequence[tuple[str, Ballot]] = ()
    """The deletions to mark as known to be on a write quorum, each as a path and a ballot.

    An entry is ignored unless the path has a deletion accepted at exactly that ballot.
    """
    events: Sequence[tuple[int, bytes]] = ()
    """The trace events to store, each as a number and a line of JSON. The numbers must be consecutive."""
    prune: int = 0
    """The event number up to which stored events are deleted, or 0 to delete none.

    The events of an earlier batch are deleted together, if the last of their numbers is at most this number.
    """
    numbers: Mapping[str, int | None] = {}
    """The new values of counters, by key. A value of None removes the counter."""
    floors: Mapping[int, Register] = {}
    """The new floors, by slot. A floor is the register that stands for every path without a row."""
    disk_generations: Mapping[str, int] | None = None
    """The complete new mapping from other nodes' ids to their disk generations, or None for no change."""
    behind: frozenset[int] | None = None
    """The complete new set of slots that have yet to catch up after a disk loss, or None for no change."""
    disks: tuple[DiskEntry, ...] | None = None
    """The complete new list of the node's disks, or None for no change."""
    version: int = OLDEST
    """The cluster version to whose format the disk is upgraded before the other changes. There is no downgrade."""


class DiskState(msgspec.Struct, frozen=True):
    """The small state that a disk records besides registers and events. It is read once, and then kept in memory."""

    numbers: Mapping[str, int] = {}
    floors: Mapping[int, Register] = {}
    disk_generations: Mapping[str, int] = {}
    behind: frozenset[int] = frozenset()
    disks: tuple[DiskEntry, ...] = ()
    version: int = OLDEST
    """The cluster version whose format the disk has. A new engine has the oldest."""

    def number(self, key: str) -> int:
        """Return the value of a counter, or 0 if it was never set."""
        return self.numbers.get(key, 0)

    @property
    def is_restored(self) -> bool:
        """Whether the current disk generation began with a restore of the whole cluster from backups."""
        return 0 < self.number(RESTORED) == self.number(DISK_GENERATION)

    def after(self, batch: Batch) -> "DiskState":
        """Return the state that results from committing a batch."""
        numbers = self.numbers
        if batch.numbers:
            numbers = {key: value for key, value in {**numbers, **batch.numbers}.items() if value is not None}
        return DiskState(
            numbers,
            {**self.floors, **batch.floors} if batch.floors else self.floors,
            self.disk_generations if batch.disk_generations is None else batch.disk_generations,
            self.behind if batch.behind is None else batch.behind,
            self.disks if batch.disks is None else batch.disks,
            version=max(self.version, batch.version),
        )


class DiskScan(msgspec.Struct, frozen=True):
    """A request for one page of a disk's registers, in path order.

    Attributes:
        prefix: The prefix that all paths must have.
        after: The path after which the page starts, or None for the first page.
        limit: The maximum number of registers.
        with_older: Whether heads include their older versions.
        with_tombstones: Whether deleted paths are returned as registers. See `Queries.scan`.
        with_heads: Whether heads are needed in addition to accepted ballots.
        bytes_max: The total size of encoded heads at which the page ends early.
        may_skip: Whether corrupt rows are omitted instead of raising CorruptRows.
        may_pack: Whether a page without deletions may be returned as `Rows.packed`, with summaries instead of heads.
        with_ballots: Whether a packed page with summaries must also have `Packed.ballots`.
    """

    prefix: str
    after: str | None
    limit: int
    with_older: bool
    with_tombstones: bool
    with_heads: bool
    bytes_max: int
    may_skip: bool
    may_pack: bool = False
    with_ballots: bool = True
    advanced: AdvancedSettings = ADVANCED_DEFAULTS


class Loaded(msgspec.Struct, frozen=True, gc=False):
    """A register that was read and verified; `size_bytes` is how much was read for it."""

    path: str
    slot: int
    register: Register
    size_bytes: int


class CorruptRow(msgspec.Struct, frozen=True):
    """A row that has failed its checksum.

    The fields may be wrong, and serve only to correct the slot digests and the backlog totals. If `is_path_right` is
    false, the path itself is corrupt, so it is unknown which register was damaged.
    """

    path: str
    is_path_right: bool
    accepted: Ballot
    unshipped_bytes: int | None
    is_quarantined: bool


class CorruptRows(Exception):
    """A read found rows that fail their checksums. The attribute `rows` lists them."""

    def __init__(self, rows: Sequence[CorruptRow]) -> None:
        super().__init__(f"{len(rows)} rows are corrupt, among them that of {rows[0].path!r}")
        self.rows = tuple(rows)


class UnsupportedFormat(ConfigError):
    """A database has a format that this start must not open. The node stops, because the disk has not failed."""


class FilesRemoved(InternalError):
    """A database file was deleted or replaced while it was open, so the next start would not find its data."""


class CorruptPages(InternalError):
    """The internal structures of a database are corrupt, not only individual rows.

    `Engine.repair` may be able to rebuild the database.
    """


class View(Protocol):
    """The read-only interface to the registers of one disk, for use by one thread.

    Each call must see every commit that has returned, and must never see only part of a commit. Paths are ordered by
    their UTF-8 bytes. An `after` argument is exclusive, and "" starts at the first path.
    """

    def read_all(self, paths: Sequence[str]) -> dict[str, Register]:
        """Return the registers of the given paths, by path and with inline bodies. Paths without a row are omitted.

        Raises:
            CorruptRows: One of the rows is corrupt.
        """
        ...

    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        """Return up to `limit` rows after the path `after`, in path order, with a `CorruptRow` for each corrupt one.

        If `with_bodies` is true, inline bodies are also read and verified, and the engine's cache is bypassed.
        """
        ...

    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        """Return up to `limit` tombstones after the path `after`, in path order, without reading any other row."""
        ...

    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        """Return the paths and registers of one slot, in path order and without bodies."""
        ...

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        """Return one page of a listing and the number of the last stored trace event, both as of the same commit.

        The number is 0 if no event is stored.
        """
        ...

    def accepted(self) -> Iterator[tuple[int, str]]:
        """Yield the slot and the text `"{round} {node} {path}"` for each register that has accepted a ballot.

        The slot digests are computed from these texts. The order does not matter.
        """
        ...

    def waiting(self) -> Waiting:
        """Return the origin backlog: (registers waiting to be shipped, their bytes, quarantined registers)."""

    def at(self, paths: Sequence[str], bytes_max: int) -> Rows:
        """Return the registers of those paths that have a row, without bodies. A tombstone has only its ballot.

        The result ends early, with `has_more` set, once its encoded heads reach `bytes_max`.
        """

    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        """Return the paths and ballots of the next `limit` deletions that are not known to be on a write quorum."""

    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        """Return the paths in `deletions` for which this disk has no deletion accepted at the given ballot."""

    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """Examine the next `limit` rows, and return the accepted ballots of the rows that belong to `slots`."""

    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        """Return up to `limit` registers that wait to be shipped to an origin, ordered by write time and path.

        `after` is the write time in milliseconds and the path of the previous page's last entry.
        """

    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        """Return the next `limit` paths whose shipped generation is not finalized, each with that generation."""

    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """Return the next `limit` paths whose heads the origin refuses, each with the reason."""

    def close(self) -> None: ...


class Engine(View, Protocol):
    """The interface to the durable, transactional storage of one disk's registers.

    Only one thread at a time calls an engine. Other threads read through `open_view`.

    Opening an engine must perform crash recovery and make the recovered data durable, because a killed process may have
    left data only in the page cache. Opening raises Damaged if data is missing and the engine cannot tell which, and
    may also raise ConfigError or DiskFull.
    """

    @property
    def place(self) -> Path:
        """The path of the engine's file or directory within the data directory."""
        ...

    @property
    def has_snapshots(self) -> bool:
        """Whether the iterator from `View.accepted` ignores all commits made after it yields its first item.

        If so, the store runs that scan and `check_structure` in the background, concurrently with commits.
        """
        ...

    def state(self) -> DiskState:
        """Return the stored counters, floors and other small state of the disk and its node."""
        ...

    def events(self) -> list[tuple[int, bytes]]:
        """Return the stored trace events in ascending order, each as its number and a line of JSON."""
        ...

    def commit(self, batch: Batch) -> float:
        """Store a batch atomically and durably, and return the duration of the sync in seconds.

        Readers must not see the batch before it is durable.

        Raises:
            DiskFull: There is no space, and nothing was written.
            InternalError: The disk failed, and the batch may or may not be stored.
        """
        ...

    def open_view(self) -> View:
        """Return a read-only view for another thread. Its reads must not wait for the sync of a commit."""
        ...

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        """Return the seconds until `checkpoint` should be called: 0 for now, or None if no checkpoint is needed.

        The store calls this method on the event loop after each commit, so it must not block.

        Args:
            log_bytes_max: The size limit of the engine's log while the disk is short of space, otherwise None.
        """
        ...

    def checkpoint(self) -> None:
        """Move committed data from the write-ahead log to the main storage. An error must not affect that data."""
        ...

    def free_space(self) -> None:
        """Try to release space on a full disk, for example by truncating the log. Never raises DiskFull."""
        ...

    def compact(self) -> bool:
        """Release a small amount of the space of deleted rows, and return whether another call can release more.

        The method must work on a disk that has almost no free space.
        """
        ...

    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        """Verify the checksums of up to `count` pages of the engine's file, starting at the zero-based page `first`.

        Any thread may call this method.

        Returns:
            The number of pages read, which is 0 beyond the end of the file, and whether all of them are valid.
        """
        ...

    @property
    def needs_structure_check(self) -> bool:
        """Whether `check_structure` must run, because `check_file` alone could not rule out corruption."""
        ...

    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        """Verify the engine's internal structures as a whole, and return whether they are intact.

        The store calls this method from any thread if `has_snapshots` is true, and otherwise between commits. A long
        check should poll `is_cancelled`, and stop if that returns true.
        """
        ...

    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        """Rebuild the database after CorruptPages, and return the paths of the registers that were lost.

        Args:
            slot_of: Returns the slot of a path.
            keep: Whether to keep a copy of the corrupt database if any register is lost.
        """
        ...

    def abandon(self) -> None:
        """Close the engine without writing anything, as if the process had been killed.

        The method may be called repeatedly, and after `close`.
        """
        ...


def unless_corrupt(ask: Callable[[], T], repair: Callable[[], object]) -> T:
    """Return the result of `ask`. If it raises CorruptPages, call `repair` and try once more."""
    try:
        return ask()
    except CorruptPages:
        repair()
    return ask()


def as_error(error: BaseException) -> AmberioError:
    """Convert an exception from one of the store's threads into an AmberioError.

    An AmberioError is returned unchanged. Any other exception indicates a bug that occurred before the write, so it is
    logged and returned as NothingWritten.
    """
    if isinstance(error, AmberioError):
        return error
    log.error("the registers' database could not be read or written", error=repr(error), exc_info=error)
    return NothingWritten(f"unexpected {type(error).__name__}: {error}")
