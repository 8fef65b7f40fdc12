"""Views that wrap another view, and the engine of a missing disk. impl/storage/engine.py documents the methods."""

from collections.abc import Callable, Collection, Iterator, Sequence
from operator import attrgetter, itemgetter
from pathlib import Path
from typing import Final, NoReturn, TypeVar

from msgspec.structs import replace

from impl.base.errors import DiskFailed
from impl.base.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.storage.engine import Batch, CorruptRow, DiskScan, DiskState, Loaded, View, Waiting
from impl.storage.listing import unpacked

K = TypeVar("K")
T = TypeVar("T")
TOTALS_PAGE_ROWS: Final = 1000
_FIRST: Final = itemgetter(0)
_PATH: Final = attrgetter("path")


class ViewProxy:
    """A base class that implements every query of `View` by passing it to `run`, which a subclass must override."""

    def run(self, query: Callable[[View], T]) -> T:
        """Call `query` with the underlying view, and return its result."""
        raise NotImplementedError

    def read_all(self, paths: Sequence[str]) -> dict[str, Register]:
        return self.run(lambda view: view.read_all(paths))

    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        return self.run(lambda view: view.page(after, limit, with_bodies=with_bodies))

    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        return self.run(lambda view: view.tombstones(after, limit))

    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        return self.run(lambda view: view.of_slot(slot))

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        return self.run(lambda view: view.scan(scan))

    def accepted(self) -> Iterator[tuple[int, str]]:
        return self.run(lambda view: view.accepted())

    def waiting(self) -> Waiting:
        return self.run(lambda view: view.waiting())

    def at(self, paths: Sequence[str], bytes_max: int) -> Rows:
        return self.run(lambda view: view.at(paths, bytes_max))

    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        return self.run(lambda view: view.fresh_deletions(after, limit))

    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        return self.run(lambda view: view.lacking(deletions))

    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return self.run(lambda view: view.accepted_page(slots, after, limit))

    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return self.run(lambda view: view.unshipped(after, limit))

    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        return self.run(lambda view: view.unfinalized(after, limit))

    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        return self.run(lambda view: view.quarantined(after, limit))

    def close(self) -> None:
        return None


class OwnedView(ViewProxy):
    """A view that shows only the rows of the given slots.

    A database contains rows of other slots while those slots are moving to it, and after they have left. Queries for
    specific paths or one slot are not filtered, because they are already routed to the disk that owns those.
    """

    def __init__(self, view: View, slots: frozenset[int], slot_of: Callable[[str], int]) -> None:
        self._view = view
        self._slots = slots
        self._slot_of = slot_of

    def run(self, query: Callable[[View], T]) -> T:
        return query(self._view)

    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        return self._filled(lambda at, count: self._view.page(at, count, with_bodies=with_bodies), after, limit, _PATH)

    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        return self._filled(self._view.tombstones, after, limit, _PATH)

    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        return self._filled(self._view.fresh_deletions, after, limit, _FIRST)

    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        return self._filled(self._view.unfinalized, after, limit, _FIRST)

    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        return self._filled(self._view.quarantined, after, limit, _FIRST)

    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return self._filled(self._view.unshipped, after, limit, attrgetter("stamp", "path"), _PATH)

    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return self._view.accepted_page(self._slots.intersection(slots), after, limit)

    def accepted(self) -> Iterator[tuple[int, str]]:
        return (row for row in self._view.accepted() if row[0] in self._slots)

    def waiting(self) -> Waiting:
        count = size_bytes = refused = 0
        after, path = (-1, ""), ""
        while rows := self.unshipped(after, TOTALS_PAGE_ROWS):
            count, size_bytes = count + len(rows), size_bytes + sum(row.size_bytes for row in rows)
            after = rows[-1].stamp, rows[-1].path
        while found := self.quarantined(path, TOTALS_PAGE_ROWS):
            refused, path = refused + len(found), found[-1][0]
        return count, size_bytes, refused

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        """Return a page of the owned slots' registers, and the number of the last trace event in the same commit.

        A page must come from a single commit, and must not be empty if more rows follow. If filtering leaves it empty,
        the scan is therefore repeated with doubled limits.
        """
        limit = scan.limit
        while True:
            found, last = self._view.scan(scan)
            rows = unpacked(found)
            registers = [row for row in rows.registers if self._owns(row[0])]
            deletions = [row for row in rows.deletions if self._owns(row[0])]
            if len(registers) > limit:
                del registers[limit:]
                return Rows(registers, True, [row for row in deletions if row[0] <= registers[-1][0]]), last
            if registers or deletions or not rows.has_more or not self._slots:
                return Rows(registers, rows.has_more and bool(self._slots), deletions), last
            advanced = replace(scan.advanced, scan_deletions_max=2 * scan.advanced.scan_deletions_max)
            scan = replace(scan, limit=2 * scan.limit, bytes_max=2 * scan.bytes_max + 1, advanced=advanced)

    def _owns(self, path: str) -> bool:
        return self._slot_of(path) in self._slots

    def _filled(
        self,
        read: Callable[[K, int], list[T]],
        after: K,
        limit: int,
        key_of: Callable[[T], K],
        path_of: Callable[[T], str] | None = None,
    ) -> list[T]:
        """Call `read` until there are `limit` owned rows, because callers treat a shorter page as the last one."""
        rows: list[T] = []
        while self._slots and len(rows) < limit:
            page = read(after, limit)
            rows += (row for row in page if _is_unknown(row) or self._owns(str((path_of or key_of)(row))))
            if len(page) < limit:
                break
            after = key_of(page[-1])
        return rows[:limit]


def _is_unknown(row: object) -> bool:
    """Return whether a row's path is corrupt, so that the row may belong to any slot."""
    return isinstance(row, CorruptRow) and not row.is_path_right


class AbsentEngine(ViewProxy):
    """The placeholder engine of a disk that could not be opened at startup. Queries and commits raise DiskFailed."""

    has_snapshots = needs_structure_check = False

    def __init__(self, place: Path, reason: str) -> None:
        self.place = place
        self.reason = reason

    def run(self, query: object) -> NoReturn:
        raise DiskFailed(f"{self.place.parent}: {self.reason}")

    def state(self) -> DiskState:
        return DiskState()

    def events(self) -> list[tuple[int, bytes]]:
        return []

    def commit(self, batch: Batch) -> float:
        self.run(batch)

    def open_view(self) -> View:
        return self

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        return None

    def check_file(self, first: int, count: int) -> tuple[int, bool]:
        return 0, True

    def check_structure(self, is_cancelled: Callable[[], bool]) -> bool:
        return True

    def repair(self, slot_of: Callable[[str], int], *, keep: bool) -> list[str]:
        return []

    def compact(self) -> bool:
        return False

    checkpoint = free_space = abandon = ViewProxy.close
