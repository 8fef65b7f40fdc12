"""What an engine is: the part of a disk's store that keeps bytes, and knows no rules (docs/internals/engines.md).

Group commit, the cache, the numbering of events, floors, disk generations and watermarks are above this interface, once
for all engines. They hand an engine each transaction as a `Batch` of plain values.

There are two ways to write one. `keyvalue/` builds an engine from any atomic, durable map from text to bytes; `memory`
and `files` are such maps. An engine that answers queries from indexes of its own implements `Engine`, as `sqlite` does.

All methods block. Unless stated otherwise they raise only these:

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

from impl.base.errors import AmberioError, InternalError, NothingWritten
from impl.base.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.protocol.upgrade import OLDEST
from impl.storage.disk_labels import DiskEntry

T = TypeVar("T")
Waiting = tuple[int, int, int]
"""The number of registers that wait to be shipped, their size in bytes, and the number of those quarantined."""

# Keys of `DiskState.numbers`
INCARNATION: Final = "incarnation"
"""The last start that the disk has recorded."""
DISK_GENERATION: Final = "disk_generation"
RESTORED: Final = "restored"
"""The disk generation that began when the whole cluster was restored from backups; 0 if it never was."""
BACKFILLED: Final = "backfilled"
"""1 if the versions of all shipped heads are shipped or queued, too (impl/origin/exclusive/backfill.py)."""
CLUSTER_VERSION: Final = "cluster_version"
"""The cluster version that the node has entered, if it is not the first."""
WATERMARK: Final = "watermark"
ROUNDS: Final = "rounds"
"""The last ballot round that was reserved."""
PROMISED: Final = "promised"
"""An upper bound of the rounds ever promised on this disk. It outlives the rows with the promises."""
ALL_EVENTS: Final = 2**63 - 1
"""As `Batch.prune`."""

log = structlog.get_logger(__name__)


class Put(msgspec.Struct, frozen=True, gc=False):
    """A register to store."""

    path: str
    slot: int
    register: Register


class Batch(msgspec.Struct, frozen=True, kw_only=True):
    """One transaction."""

    puts: Sequence[Put] = ()
    """A deletion that is agreed on stays so while its accepted ballot is the same."""
    gone: Sequence[str] = ()
    """Paths whose registers are removed; none of them is in `puts`."""
    agreed: Sequence[tuple[str, Ballot]] = ()
    """Deletions that are on a write quorum. Those that are not accepted here at this ballot are ignored."""
    events: Sequence[tuple[int, bytes]] = ()
    """Trace events with consecutive numbers, each a line of JSON."""
    prune: int = 0
    """Remove the events of each earlier batch whose last number is at most this."""
    numbers: Mapping[str, int | None] = {}
    """Counters to set; None removes one."""
    floors: Mapping[int, Register] = {}
    """Floors to set, by slot."""
    disk_generations: Mapping[str, int] | None = None
    """This and the following replace their part of `DiskState` as a whole, unless they are None."""
    behind: frozenset[int] | None = None
    disks: tuple[DiskEntry, ...] | None = None
    version: int = OLDEST
    """First take the format of this cluster version, unless the disk has it or a later one."""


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
        """A counter; 0 if it was never set."""
        return self.numbers.get(key, 0)

    @property
    def is_restored(self) -> bool:
        """Did the current disk generation begin with a restore?"""
        return 0 < self.number(RESTORED) == self.number(DISK_GENERATION)

    def after(self, batch: Batch) -> "DiskState":
        """The state once this batch is committed."""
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
    """The arguments of `Queries.scan`, and what bounds its response.

    The response ends early when its encoded heads reach `bytes_max`. With `may_skip`, corrupt rows are left out. With
    `may_pack`, a page that has only objects may be `Rows.packed`, with summaries in place of heads; those need
    `Packed.ballots` beside them only `with_ballots`.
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
    """A row that has changed since it was written. Its contents may be wrong, and only serve to correct the totals.

    `is_path_right` is False if this path was never written here, so that the original path is unknown.
    """

    path: str
    is_path_right: bool
    accepted: Ballot
    unshipped_bytes: int | None
    is_quarantined: bool


class CorruptRows(Exception):
    """Rows that were read are corrupt."""

    def __init__(self, rows: Sequence[CorruptRow]) -> None:
        super().__init__(f"{len(rows)} rows are corrupt, among them that of {rows[0].path!r}")
        self.rows = tuple(rows)


class FilesRemoved(InternalError):
    """An open file was deleted or replaced. It can still be read and written, but the next start would not find it."""


class CorruptPages(InternalError):
    """Something other than single rows is corrupt; `Engine.repair` may help."""


class View(Protocol):
    """Reads, for one thread. Each call sees all of a commit or nothing of it, and every commit that has returned.

    Paths are in byte order of their UTF-8. Methods without a docstring answer as those of `Queries` do.
    """

    def read_all(self, paths: Sequence[str]) -> dict[str, Register]:
        """The registers of those paths that have one, with bodies."""
        ...

    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        """The next `limit` rows after a path. With bodies, they are verified, and read past the engine's cache."""
        ...

    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        """Like `page`, but only tombstones. No other row is read."""
        ...

    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        """The registers of one slot, without bodies, in order."""
        ...

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        """A page for a list, and the number of the last event of the same commit; 0 if no event is stored."""
        ...

    def accepted(self) -> Iterator[tuple[int, str]]:
        """For each register that has accepted something, its slot and the text `"{round} {node} {path}"`."""
        ...

    def waiting(self) -> Waiting: ...
    def at(self, paths: Sequence[str], bytes_max: int) -> Rows: ...
    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]: ...
    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]: ...
    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage: ...
    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]: ...
    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]: ...
    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]: ...
    def close(self) -> None: ...


class Engine(View, Protocol):
    """The registers of one disk. One thread at a time calls it, and others read through `open_view`.

    Opening one recovers it, and makes what it finds durable: a killed process may have left it in the page cache.
    That raises Damaged if it is unknown what is missing, ConfigError, or DiskFull.
    """

    @property
    def place(self) -> Path:
        """Its file or directory, within the data directory."""
        ...

    @property
    def has_snapshots(self) -> bool:
        """Does a view's `accepted`, once it has yielded, ignore later commits? Then it runs in the background."""
        ...

    def state(self) -> DiskState:
        """Read what the disk records about itself and its node."""
        ...

    def events(self) -> list[tuple[int, bytes]]:
        """The stored events, in order of their numbers."""
        ...

    def commit(self, batch: Batch) -> float:
        """Store all of the batch or nothing, durably, and only then show it; returns the seconds that the sync took."""
        ...

    def open_view(self) -> View:
        """A view for another thread, which does not wait for the sync of a commit."""
        ...

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        """After a commit: in how many seconds `checkpoint` is due, or None. It must not block.

        `log_bytes_max` bounds the engine's log while the disk is short of space.
        """
        ...

    def checkpoint(self) -> None:
        """Move what is in the log to its final place. An error changes nothing that was committed."""
        ...

    def free_space(self) -> None:
        """The disk is full: give back what space can be given back. Does not raise DiskFull."""
        ...

    def compact(self) -> bool:
        """Give back a little of the space of removed rows, with hardly any free space; True if there is more."""
        ...

    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        """Verify `count` pages of its own structures, from any thread: how many there were, and if all are valid."""
        ...

    @property
    def needs_structure_check(self) -> bool:
        """Whether `check_file` has left something that only `check_structure` can decide."""
        ...

    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        """Verify its own structures as a whole. From any thread if it `has_snapshots`, else between commits."""
        ...

    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        """Rebuild after CorruptPages; returns the paths of lost registers. With `keep`, what is corrupt is kept."""
        ...

    def abandon(self) -> None:
        """Close without writing anything, as a kill would. It may be called again, and after `close`."""
        ...


def unless_corrupt(ask: Callable[[], T], repair: Callable[[], object]) -> T:
    """Return the result of `ask`. If it needs a corrupt page, call `repair` and try once more."""
    try:
        return ask()
    except CorruptPages:
        repair()
    return ask()


def as_error(error: BaseException) -> AmberioError:
    """Translate an error from a thread of the store. Any but an engine's own is a bug before the write."""
    if isinstance(error, AmberioError):
        return error
    log.error("the registers' database could not be read or written", error=repr(error), exc_info=error)
    return NothingWritten(f"unexpected {type(error).__name__}: {error}")
