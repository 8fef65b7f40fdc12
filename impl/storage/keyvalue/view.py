"""The implementation of `View` for a key-value engine. `impl/storage/engine.py` documents the methods."""

import threading
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice, takewhile

import msgspec

from impl.base.model import AcceptedPage, Ballot, Quarantine, Register, Rows, Unshipped
from impl.storage.engine import CorruptRow, CorruptRows, DiskScan, Loaded, Waiting
from impl.storage.keyvalue import records
from impl.storage.keyvalue.backend import KeyValueBackend
from impl.storage.keyvalue.index import LOST, RegisterIndex, SortedPaths
from impl.storage.keyvalue.records import REGISTERS, BadRecord, RegisterRecord, Value
from impl.storage.listing import TOMBSTONE, accepted_nothing, merged, without_older


class KeyValueContents:
    """A backend with its in-memory indexes and checksums, shared by an engine and its views.

    Only the engine's thread makes changes, and holds `lock` while it does. Other threads must hold `lock` to read.
    """

    def __init__(self, backend: KeyValueBackend) -> None:
        self.backend = backend
        self.lock = threading.Lock()
        self.index = RegisterIndex()
        self.checksums: dict[str, int] = {}
        """The checksum of the value last written under each key, or 0 if it is unknown."""
        self.events: list[int] = []
        """The numbers of the stored `events/<number>` records, in ascending order."""

    def get(self, key: str, kind: type[Value]) -> tuple[Value, bytes]:
        """Read a record that must exist, and return its fields, decoded as `kind`, and the bytes that follow them.

        Raises:
            BadRecord: The record is missing or corrupt, or is not the value that was last written.
        """
        value = self.backend.get(key)
        found = records.unpack(key, value, kind)
        if value is None or records.checksum_of(value) != self.checksums[key]:
            raise BadRecord(f"{key} is not what was written last")
        return found


class KeyValueView:
    """A `View` that selects paths from the in-memory indexes, and reads their records from the backend."""

    def __init__(self, contents: KeyValueContents) -> None:
        self._contents = contents
        self._index = contents.index
        self._lock = contents.lock

    def read_all(self, paths: Sequence[str]) -> dict[str, Register]:
        with self._lock:
            rows = [self._load(path, with_body=True) for path in paths if path in self._index.entries]
        return dict(_intact(rows))

    def page(self, after: str, limit: int, *, with_bodies: bool) -> list[Loaded | CorruptRow]:
        with self._lock:
            return [self._load(path, with_body=with_bodies) for path in islice(self._index.all.after(after), limit)]

    def tombstones(self, after: str, limit: int) -> list[Loaded | CorruptRow]:
        with self._lock:
            return [self._load(path) for path in islice(self._index.tombstones.after(after), limit)]

    def of_slot(self, slot: int) -> list[tuple[str, Register]]:
        with self._lock:
            paths = sorted(path for path, entry in self._index.entries.items() if entry.slot in (slot, LOST.slot))
            return _intact(map(self._load, paths))

    def scan(self, scan: DiskScan) -> tuple[Rows, int]:
        with self._lock:
            rows = self._rows(self._index.all, scan) if scan.with_tombstones else self._listed(scan)
            return rows, self._contents.events[-1] if self._contents.events else 0

    def accepted(self) -> Iterator[tuple[int, str]]:
        with self._lock:
            entries = list(self._index.entries.items())
        return ((at.slot, f"{at.accepted.round} {at.accepted.node} {path}") for path, at in entries if at.accepted)

    def waiting(self) -> Waiting:
        with self._lock:
            return self._index.waiting

    def at(self, paths: Sequence[str], bytes_max: int) -> Rows:
        found: list[tuple[str, Register]] = []
        size_bytes = 0
        with self._lock:
            for path in paths:
                if size_bytes >= bytes_max:
                    return Rows(found, has_more=True)
                entry = self._index.entries.get(path)
                if entry is not None and entry.deletion == TOMBSTONE:
                    found.append((path, accepted_nothing(entry.accepted)))
                elif entry is not None:
                    row = self._load(path)
                    found += _intact([row])
                    size_bytes += row.size_bytes if isinstance(row, Loaded) else 0
        return Rows(found, has_more=False)

    def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        with self._lock:
            return self._ballots(islice(self._index.fresh.after(after), limit))

    def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        with self._lock:
            entries = [self._index.entries.get(path, LOST) for path, _ in deletions]
        return [
            path
            for (path, ballot), entry in zip(deletions, entries, strict=True)
            if not entry.deletion or entry.accepted != ballot
        ]

    def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        wanted = frozenset(slots)
        with self._lock:
            rows = [(path, self._index.entries[path]) for path in islice(self._index.all.after(after or ""), limit)]
        ballots = [(path, entry.accepted) for path, entry in rows if entry.slot in wanted and entry.accepted]
        return AcceptedPage(ballots, rows[-1][0] if len(rows) == limit else None)

    def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        with self._lock:
            waiting = islice(self._index.unshipped.irange(tuple(after), inclusive=(False, True)), limit)
            rows = [(path, self._index.entries[path]) for _, path in waiting]
        return [Unshipped(at.unshipped[0], path, at.slot, at.unshipped[1]) for path, at in rows if at.unshipped]

    def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        with self._lock:
            paths = islice(self._index.unfinalized.after(after), limit)
            return [(path, self._index.entries[path].unfinalized) for path in paths]

    def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        with self._lock:
            found = _intact(map(self._load, islice(self._index.quarantined.after(after), limit)))
        return [(path, register.quarantined) for path, register in found if register.quarantined is not None]

    def close(self) -> None:
        return None

    def _load(self, path: str, *, with_body: bool = False) -> Loaded | CorruptRow:
        try:
            stored, body = self._contents.get(REGISTERS + path, RegisterRecord)
        except BadRecord:
            entry = self._index.entries[path]
            return CorruptRow(path, True, entry.accepted, entry.unshipped and entry.unshipped[1], entry.is_quarantined)
        register = stored.register
        if with_body and stored.has_body and register.head is not None:
            register = msgspec.structs.replace(register, head=msgspec.structs.replace(register.head, body=body))
        return Loaded(path, stored.slot, register, len(msgspec.msgpack.encode(register.head)))

    def _listed(self, scan: DiskScan) -> Rows:
        """Return a page of objects, which includes delete markers if older versions are requested.

        Other deletions appear only as ballots, and only if they are not known to be on a write quorum.
        """
        index = self._index
        pages = [self._rows(index.objects, scan) if scan.with_heads else self._without_heads(scan)]
        if scan.with_older:
            pages.append(self._rows(index.markers, scan))
        found = merged(pages, scan.limit)
        fresh, until = index.fresh.after(scan.after, scan.prefix), found.end
        if found.has_more:
            fresh = takewhile(lambda path: path <= until, fresh)
        if scan.with_older:
            fresh = (path for path in fresh if index.entries[path].deletion == TOMBSTONE)
        deletions = self._ballots(islice(fresh, scan.advanced.scan_deletions_max))
        return merged([found, Rows([], len(deletions) >= scan.advanced.scan_deletions_max, deletions)], scan.limit)

    def _without_heads(self, scan: DiskScan) -> Rows:
        ballots = self._ballots(islice(self._index.objects.after(scan.after, scan.prefix), scan.limit))
        if not all(ballot for _, ballot in ballots):  # nothing is accepted, or it is lost: only its record says which
            return self._rows(self._index.objects, scan)
        return Rows([(path, Register(at, at)) for path, at in ballots], len(ballots) >= scan.limit)

    def _rows(self, paths: SortedPaths, scan: DiskScan) -> Rows:
        found: list[tuple[str, Register]] = []
        corrupt: list[CorruptRow] = []
        size_bytes = 0
        is_full = False
        for row in map(self._load, paths.after(scan.after, scan.prefix)):
            if isinstance(row, Loaded):
                found.append((row.path, row.register if scan.with_older else without_older(row.register)))
                size_bytes += row.size_bytes
            elif not scan.may_skip:
                corrupt.append(row)
            if is_full := size_bytes >= scan.bytes_max or len(found) + len(corrupt) >= scan.limit:
                break
        if corrupt:
            raise CorruptRows(corrupt)
        return Rows(found, is_full)

    def _ballots(self, paths: Iterable[str]) -> list[tuple[str, Ballot]]:
        entries = self._index.entries
        return [(path, entries[path].accepted) for path in paths]


def _intact(rows: Iterable[Loaded | CorruptRow]) -> list[tuple[str, Register]]:
    """Return the path and register of each row, or raise CorruptRows with all rows that are corrupt."""
    rows = list(rows)
    if corrupt := [row for row in rows if isinstance(row, CorruptRow)]:
        raise CorruptRows(corrupt)
    return [(row.path, row.register) for row in rows if isinstance(row, Loaded)]
