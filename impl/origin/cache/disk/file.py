"""The SQLite file that indexes a node's cache, and its eviction. All calls block, and must come from one thread.

An *item* is an index entry, or an *extent*: consecutive bytes of a body that arrived together. A small item is kept in
its row. A large item is stored in a file (`extents.py`), and its row has the checksums. That file is written after its
row is committed, and removed before the row's deletion is committed, so a killed process leaves no file that the limit
does not count. A power cut may leave such files, and the first changes after each start sweep them away.

Eviction is S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP 2023). New items enter a small
queue, and most leave the cache from there, so a scan does not displace the main queue. Items enter the main queue if
they are used again, or if they come back while a ghost queue remembers them. Reading a part of an item counts as that
fraction of a use. So a scan by small ranges is one use, and a page in occasional use does not keep a whole extent. The
queues are an index, so eviction reads no more than it needs. The limit includes all of SQLite's overhead.

The entries of the index have a queue of their own, because the loss of one entry sends a whole list to the origin.
They are evicted only beyond their share of the limit. The share does not shrink when unshipped writes take the space,
because an outage is when the index is needed most.

*Copies* of bodies that other nodes cache are in a further queue. They may use all free space, but are evicted before
anything else until they have only a small share.

Each pin has a queue too, with the items that it *holds*. Those are never evicted, and survive a power cut. An entry
below a pin is held at the latest when it would be evicted. An absence is merged into the entry before it instead, so
that requests for missing keys take none of the pin's space. Every other loss below a pin is recorded in a `ChangeLog`.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from enum import IntEnum
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import msgspec
import xxhash

from impl.base.environment import Disk
from impl.origin.cache.disk.extents import ExtentFiles, checksums_of, disk_bytes
from impl.origin.cache.disk.pins import ChangeLog, PinSpace, Reservation
from impl.protocol.cache import Entry
from impl.protocol.key_ranges import KeyRange, below, only
from impl.protocol.pins import keys_of, merged

FORMAT: Final = 4
"""The file's `user_version`. The schema and the constructor also convert the formats 0 to 2.

The entries of the formats 0 to 3 have no installer, and need no conversion.
"""
FILE_PAGE_BYTES: Final = 8192
LOG_BYTES: Final = 8 * 1024 * 1024
"""The size at which SQLite's write-ahead log is checkpointed. A single transaction may exceed it."""
SPARE_BYTES_MAX: Final = 8 * 1024 * 1024
"""The amount by which SQLite's free pages may take the cache above its limit before the file is vacuumed."""
SMALL_SHARE: Final = 0.1
INDEX_SHARE: Final = 0.25
COPIES_SHARE: Final = 0.05
PROMOTION_HITS: Final = 2
HITS_MAX: Final = 3
ROW_BYTES: Final = 128
"""The estimated space that an item takes in addition to its key and value."""
STEP_FILES_MAX: Final = 128
"""The maximum number of files that one step of a sweep or a drop removes. Reads wait during a step."""
ENTRIES_BATCH_MAX: Final = 512
ENTRY: Final = "entry"
FOLDER: Final = "folder"
"""ENTRY and FOLDER are the values of `Name.version` for the two kinds of entries (impl/origin/cache/index/table.py)."""
_ABOVE: Final = b"\xff"
"""A byte that sorts after all UTF-8 text."""
_SCHEMA: Final = """
create table if not exists items(
    id integer primary key, origin text, key blob, version text, start integer, length integer,
    queue integer, position integer, hit_bytes integer, size integer, file_size integer,
    unique(origin, key, version, start));
create index if not exists queues on items(queue, position);
create index if not exists entries on items(origin, version, key) where start < 0;
create table if not exists contents(id integer primary key, checksum integer, value blob);
create table if not exists ghosts(position integer primary key, digest integer unique);
create table if not exists reservations(queue integer primary key, bucket text, origin text, prefix blob, size integer);
create table if not exists totals(
    origin text, queue integer, items integer, size integer, file_size integer, primary key(origin, queue))
    without rowid;
create trigger if not exists added after insert on items begin
    insert into totals values(new.origin, new.queue, 1, new.size, new.file_size)
        on conflict do update set items = items + 1, size = size + new.size, file_size = file_size + new.file_size;
end;
create trigger if not exists changed after update of queue, size on items begin
    update totals set items = items - 1, size = size - old.size, file_size = file_size - old.file_size
        where origin = old.origin and queue = old.queue;
    insert into totals values(new.origin, new.queue, 1, new.size, new.file_size)
        on conflict do update set items = items + 1, size = size + new.size, file_size = file_size + new.file_size;
end;
create trigger if not exists removed after delete on items begin
    update totals set items = items - 1, size = size - old.size, file_size = file_size - old.file_size
        where origin = old.origin and queue = old.queue;
    delete from contents where id = old.id;
end;
"""
_OF_BODY: Final = "origin = ?1 and key = ?2 and version = ?3"
_NAMED: Final = f"{_OF_BODY} and start = ?4"
_OVERLAPPING: Final = f"""{_OF_BODY} and start < ?5 and start + length > ?4
    and start >= (select coalesce(max(start), ?4) from items where {_OF_BODY} and start <= ?4)"""
"""The SQL condition for the items that overlap the bytes from a name's `start` up to a fifth parameter.

It relies on the fact that items never overlap each other.
"""
_ENTRIES: Final = "items indexed by entries join contents using(id) where origin = ? and version = ? and start < 0"
_OR_UPDATE: Final = """on conflict do update
    set length = excluded.length, size = excluded.size, position = excluded.position"""
_BELOW: Final = "origin = ? and key >= ? and key < ?"


class Name(NamedTuple):
    """The address of cached data: an origin's id, a key in UTF-8, a version of its body, and a byte offset.

    The version of a body begins with its ETag and a space.

    The defaults of `version` and `start` address the entry of the index whose range begins with the key.
    """

    origin: str
    key: bytes
    version: str = ENTRY
    start: int = -1

    def at(self, start: int) -> "Name":
        """Return the name of another byte offset in the same body."""
        return Name(self.origin, self.key, self.version, start)


class Usage(msgspec.Struct, frozen=True):
    """The bytes that a node has cached of one origin, and how many of them are pinned."""

    cached_bytes: int = 0
    pinned_bytes: int = 0


class Extent(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Consecutive cached bytes of one `Name.version` of a key. If a pin holds them, they are a whole block."""

    key: str
    version: str
    start: int
    length: int
    is_held: bool


class _Row(NamedTuple):
    """An extent's row. If `file_bytes` is not 0, then `value` has the checksums of its file instead of its bytes."""

    item: int
    start: int
    stop: int
    file_bytes: int
    checksum: int
    value: bytes


class _Queue(IntEnum):
    SMALL = 0
    MAIN = 1
    COPIES = 2
    INDEX = 3
    FIRST_PIN = 5


_FORMER_QUEUES: Final = "2, 4"
"""The queues in which files of earlier formats may keep pinned items, without syncing them."""
_UNHELD: Final = f"iif(start < 0, {_Queue.INDEX:d}, {_Queue.MAIN:d})"
_NO_COPY: Final = f"queue != {_Queue.COPIES:d}"
_decode_entry: Final = msgspec.msgpack.Decoder(Entry).decode


def format_of(file: Path, disk: Disk) -> int:
    """Return the format of a cache's file, or 0 if there is no such database. Raises OSError.

    The number is read from SQLite's header, because opening a database can change it.
    """
    header = disk.read(file, range(64)) if disk.size_bytes(file) else b""
    return int.from_bytes(header[60:]) if header.startswith(b"SQLite format 3\0") else 0


def held_size_bytes(key: str, length: int) -> int:
    """Return the space that a pin is charged for a block. It allows for the unused rest of a page of the disk."""
    return length + min(length, FILE_PAGE_BYTES // 2) + 2 * (len(key.encode()) + ROW_BYTES)


class CacheFile:
    """The open SQLite database that stores a node's cache entries and extents (ranges of bodies), and evicts them.

    Extents of more than `row_bytes_max` are stored in `files`. Every method blocks and may raise apsw.Error or OSError,
    after which the caller must delete the database.
    """

    def __init__(self, connection: apsw.Connection, files: ExtentFiles, row_bytes_max: int, changes: ChangeLog) -> None:
        self._changes = changes
        self._files = files
        self._row_bytes_max = row_bytes_max
        self._unswept = files.items()
        self._connection = connection
        self._execute = connection.execute
        connection.pragma("locking_mode", "exclusive")
        connection.pragma("page_size", FILE_PAGE_BYTES)
        connection.pragma("auto_vacuum", "incremental")
        connection.pragma("journal_mode", "wal")
        connection.pragma("synchronous", "normal")  # a power cut may undo the last transactions, and no more
        connection.pragma("temp_store", "memory")
        connection.set_wal_hook(_checkpoint_long_log)
        connection.pragma("journal_size_limit", 2 * LOG_BYTES)
        with connection:
            self._execute(_SCHEMA)
            if is_earlier := connection.pragma("user_version") < FORMAT:
                self._execute(f"update items set queue = {_UNHELD} where queue in ({_FORMER_QUEUES})")
        connection.create_scalar_function("is_pinned", self._is_pinned_row)
        last = "select coalesce(max(position), 0) from items where queue = ?"
        self._position = max(self._value(last, queue) for queue in _Queue)
        self._queues = {
            Reservation(bucket, origin, prefix.decode(), size_bytes): queue
            for queue, bucket, origin, prefix, size_bytes in self._execute("select * from reservations")
        }
        self.pins = PinSpace()
        """The space of the pins. The file counts what they hold, and its user sets their limits."""
        self._has_unsynced_hold = False
        self.evicted_bytes = 0
        self.is_swept = False
        self.trouble: str | None = None
        """The reason why the last extent could not be written to its file, or None."""
        self.used_bytes = self.spare_bytes = 0
        """The disk space that all items take (`used_bytes`), and that of SQLite's free pages (`spare_bytes`)."""
        self.copies_bytes = 0
        """The part of `used_bytes` that copies take."""
        self._measure()
        self._has_unsynced_removal = True  # The last process may have been killed before it could sync.
        self.sync_removals()
        if is_earlier:  # `format_of` does not read the log.
            connection.wal_checkpoint()

    def usage(self, origin: str) -> Usage:
        """Return the cached and the pinned bytes of the origin with this id. Copies are left out."""
        sizes = dict(self._execute(f"select queue, size from totals where origin = ? and {_NO_COPY}", (origin,)))
        return Usage(sum(sizes.values()), sum(sizes.get(queue, 0) for queue in self._queues.values()))

    def entry_up_to(self, name: Name) -> bytes | None:
        """Return the value of the last entry of a name's origin and kind whose key is not greater, or None."""
        query = f"select key, checksum, value from {_ENTRIES} and key <= ? order by key desc limit 1"
        row = self._value(query, name.origin, name.version, name.key)
        return self._checked(name, *row) if row else None

    def entries(self, first: Name, stop: bytes) -> Iterator[bytes]:
        """Yield the values of the entries of one origin and kind, from the key of `first` up to `stop` (exclusive).

        The entries are read in growing batches, so the caller may stop early, or change those that it has got.
        """
        query = f"select key, checksum, value from {_ENTRIES} and key >= ? and key < ? order by key limit ?"
        start, limit = first.key, 2
        while start < stop:
            rows: list[Any] = self._execute(query, (first.origin, first.version, start, stop, limit)).fetchall()
            yield from (self._checked(first, *row) for row in rows)
            start, limit = rows[-1][0] + b"\0" if len(rows) == limit else stop, min(4 * limit, ENTRIES_BATCH_MAX)

    @contextmanager
    def changing_entries(self) -> Iterator[None]:
        """Return a context that is one transaction, at whose end `sync_removals` is called. It evicts nothing."""
        with self._connection:
            yield
        self._measure()
        self.sync_removals()

    def put_entries(self, values: Mapping[Name, bytes]) -> None:
        """Store some entries. One that replaces a held entry is held too.

        Each statement inserts many rows, because a statement with a trigger costs as much to begin as to insert a row.
        """
        rows = [
            (*name, position, _size_bytes(name, value), _checksum(name, value), value)
            for position, (name, value) in enumerate(values.items(), self._position + 1)
        ]
        self._position += len(rows)
        items = f"select null, origin, key, version, start, length(value), {_Queue.INDEX:d}, position, 0, size, 0"
        contents = "select id, checksum, value from batch cross join items using(origin, key, version, start)"
        for first in range(0, len(rows), ENTRIES_BATCH_MAX):
            some = rows[first : first + ENTRIES_BATCH_MAX]
            marks, bindings = ",".join(["(?,?,?,?,?,?,?,?)"] * len(some)), [*chain.from_iterable(some)]
            batch = f"with batch(origin, key, version, start, position, size, checksum, value) as (values {marks})"
            self._execute(f"{batch} insert into items {items} from batch where true {_OR_UPDATE}", bindings)
            self._execute(f"{batch} replace into contents {contents}", bindings)
            self._has_unsynced_hold = bool(self._queues)

    def delete_entry(self, name: Name, keys: KeyRange) -> None:
        """Delete the entry for these keys."""
        self._execute(f"delete from items where {_NAMED}", name)
        self._has_unsynced_removal = True
        if name.version == ENTRY:
            self._log_change(name.origin, keys)

    def sync_removals(self) -> None:
        """Sync the file if a power cut could bring back a deleted or evicted entry (MustSync in Cache.tla)."""
        if self._has_unsynced_removal:
            self._connection.pragma("synchronous", "full")
            self._execute(f"pragma user_version = {FORMAT}")  # An empty transaction would sync nothing.
            self._connection.pragma("synchronous", "normal")
            self._has_unsynced_removal = self._has_unsynced_hold = False

    def sync_held(self) -> None:
        """Sync the file if a power cut could lose an entry or a held block of a pin."""
        self._has_unsynced_removal |= self._has_unsynced_hold
        self.sync_removals()

    def has_pages(self, origin: str, key: bytes) -> bool:
        """Return whether any bytes of any version of a key are cached."""
        return bool(self._value("select 1 from items where origin = ? and key = ? and start >= 0 limit 1", origin, key))

    def read(self, name: Name, stop: int) -> dict[Name, bytes]:
        """Return the cached pieces of a body from the offset `name.start` up to `stop` (exclusive).

        Each piece is keyed by the name of its first byte, and there may be gaps. Corrupt extents are deleted.
        """
        pieces = {}
        for row in self._overlapping(name, stop):
            span = range(max(name.start, row.start), min(stop, row.stop))
            for piece in self._read_row(name, row, [span]):
                pieces[name.at(span.start)] = piece
        return pieces

    def read_spans(self, name: Name, spans: Sequence[range]) -> list[bytes]:
        """Return adjacent ranges of a body, which begin at `name.start`, or [] unless an intact extent has all."""
        rows = self._overlapping(name, name.start + 1)
        return self._read_row(name, rows[0], spans) if rows and spans[-1].stop <= rows[0].stop else []

    def take(self, name: Name, stop: int) -> bytes:
        """Delete the extent that begins at a name, and return its bytes up to `stop`, or b"" if there is none."""
        if content := self.read(name, stop).get(name, b""):
            self._delete(_NAMED, *name)
        return content

    def rename(self, name: Name, to: Name, stop: int) -> bool:
        """Make the extent at `name` the newest one, with the bytes from `to` up to `stop`. Its file is not touched.

        Return False, and change nothing, if the extent is missing or damaged, or if any of those bytes are cached.
        """
        query = f"select id, checksum, value from items join contents using(id) where {_NAMED} and length = ?5"
        item, checksum, value = self._value(query, *name, stop - to.start) or (0, None, b"")
        if checksum != _checksum(name, value) or [*self._gaps(to, stop)] != [range(to.start, stop)]:
            return False
        self._position += 1
        renamed = "origin = ?, key = ?, version = ?, start = ?, position = ?, size = file_size + ?"
        with self._connection:
            self._execute(
                f"update items set {renamed} where id = ?", (*to, self._position, _size_bytes(to, value), item)
            )
            self._execute("update contents set checksum = ? where id = ?", (_checksum(to, value), item))
        self._measure()
        return True

    def change(
        self,
        values: Mapping[Name, bytes],
        hit_bytes: Mapping[Name, int],
        limit_bytes: int,
        reserved_bytes: int = 0,
        copies: Collection[Name] = (),
    ) -> list[Name]:
        """Record hits, store extents, and evict down to `limit_bytes`. Return the evicted names.

        Args:
            values: The bytes that begin at each name. Bodies never change, so only the missing bytes are stored.
            hit_bytes: The number of bytes that were read at each name since the last change.
            reserved_bytes: The amount by which registers and parts have lowered the limit, but not the index's share.
            copies: The names of those `values` that are copies.
        """
        self._sweep()
        with self._connection:
            self._connection.executemany(
                f"update items set hit_bytes = min(hit_bytes + ?6, {HITS_MAX} * length) where {_OVERLAPPING}",
                ((*name, name.start + 1, size_bytes) for name, size_bytes in hit_bytes.items()),
            )
            unwritten = [file for name, value in values.items() for file in self._put(name, value, name in copies)]
            evicted = self._evict(limit_bytes, limit_bytes + reserved_bytes)
            if shrinks := self.used_bytes + self.spare_bytes > limit_bytes + SPARE_BYTES_MAX:
                self._execute("pragma incremental_vacuum").fetchall()
                self._measure()
        if shrinks:  # only this shortens the files
            self._execute("pragma wal_checkpoint(truncate)").fetchall()
        for item, content in unwritten:
            if self._has_file(item):  # else it is evicted already
                self._write(item, content)
        return evicted

    def drop(self, origin: str, prefix: bytes, start: bytes, with_pages: bool, limit: int) -> tuple[int, bytes | None]:
        """Delete up to `limit` items of an origin whose keys have `prefix`, beginning at the key `start`.

        If `with_pages` is true, all unpinned entries and extents are deleted. Otherwise only entries are, even if they
        are pinned.

        Returns:
            The bytes freed, and the `start` for the next call, which is None if nothing is left.
        """
        entry = f"(select value from contents where contents.id = items.id and version = '{ENTRY}')"
        wanted = f"queue < {_Queue.FIRST_PIN:d} and not is_pinned(origin, key, {entry})" if with_pages else "start < 0"
        if not with_pages:
            self._log_change(origin, below(prefix.decode()))
        chosen = f"select id from items where {_BELOW} and {wanted} order by key limit ?"
        rows = self._delete(f"id in ({chosen})", origin, start, prefix + _ABOVE, limit)
        return sum(size for _, size in rows), max(rows)[0] if len(rows) == limit else None

    def reserve(self, bucket: str, pins: Collection[Reservation]) -> None:
        """Replace a bucket's pins. The items of a removed pin go to the pin that covers it, or may be evicted again."""
        removed = [pin for pin in self._queues if pin.bucket == bucket and pin not in pins]
        with self._connection:
            for pin in sorted({*pins} - self._queues.keys()):
                self._queues[pin] = queue = max((_Queue.FIRST_PIN - 1, *self._queues.values())) + 1
                row = (queue, bucket, pin.origin, pin.prefix.encode(), pin.size_bytes)
                self._execute("insert into reservations values(?, ?, ?, ?, ?)", row)
                for keys in keys_of(pin.prefix):  # Their losses have not been recorded so far.
                    self._changes.add(pin.origin, keys)
            for old in removed:
                heirs = (
                    self._queues[pin] for pin in pins if pin.origin == old.origin and old.prefix.startswith(pin.prefix)
                )
                queue = self._queues.pop(old)
                self._execute(f"update items set queue = {next(heirs, _UNHELD)} where queue = ?", (queue,))
                self._execute("delete from reservations where queue = ?", (queue,))
        self._has_unsynced_removal = True
        self.sync_removals()
        self._measure()

    def hold(self, blocks: Sequence[tuple[Name, bytes]]) -> list[str]:
        """Store whole blocks for their pins, in one transaction. Call `sync_held` afterwards.

        Returns, for each block, "" or the reason for a refusal.
        """
        with self._connection:
            refusals = [self._hold_block(name, content) for name, content in blocks]
        self._measure()
        return refusals

    def hold_entries(self, origin: str, keys: Sequence[str]) -> list[str]:
        """Protect the index entry of each pinned key in the sorted `keys`. Return the keys that do not fit."""
        if not keys or not self._queues:
            return []
        query = "select key, id, size from items indexed by entries where origin = ? and version = ? and start < 0"
        query += f" and key between ? and ? and queue = {_Queue.INDEX:d} order by key"
        rows: list[Any] = self._execute(query, (origin, ENTRY, keys[0].encode(), keys[-1].encode())).fetchall()
        wanted, unheld, held = {*keys}, [], defaultdict[Reservation, list[int]](list)
        for key, item, size_bytes in ((key.decode(), *rest) for key, *rest in rows):
            if key in wanted and (pin := self._pin_of(origin, only(key))):
                if size_bytes > self.pins.free_bytes(pin, for_entry=True):
                    unheld.append(key)
                else:
                    held[pin].append(item)
                    self._charge(pin, size_bytes)
        for pin, items in held.items():
            self._execute(
                "update items set queue = ? where id in (select value from json_each(?))",
                (self._queues[pin], str(items)),
            )
        return unheld

    def release(self, origin: str, blocks: Sequence[Extent]) -> None:
        """Make held blocks the next items to be evicted. Until then, readers of a replaced object can finish."""
        with self._connection:
            for block in blocks:
                name = Name(origin, block.key.encode(), block.version, block.start)
                self._execute(
                    f"update items set queue = {_Queue.SMALL:d}, position = 0, hit_bytes = 0 where {_NAMED}", name
                )
                self._log_change(origin, only(block.key))
        self._has_unsynced_hold = True  # A held row must not come back after its file has been reused.
        self.sync_held()
        self._measure()

    def extents(self, origin: str, keys: KeyRange, limit: int) -> tuple[list[Extent], str]:
        """Return the extents of up to `limit` keys of a range, and the key before which the result is complete.

        An extent whose file has disappeared is deleted, and left out. Copies are left out too.
        """
        of_range, start, stop = f"from items where {_BELOW} and start >= 0", keys.start.encode(), keys.stop.encode()
        stop = (
            self._value(f"select distinct key {of_range} order by key limit 1 offset ?", origin, start, stop, limit)
            or stop
        )
        query = f"select id, file_size, key, version, start, length, queue {of_range} and {_NO_COPY}"
        rows: list[Any] = self._execute(query, (origin, start, stop)).fetchall()
        found = []
        for item, has_file, key, version, at, length, queue in rows:
            if has_file and self._files.size_bytes(item) != length:
                self._delete("id = ?", item)
            else:
                found.append(Extent(key.decode(), version, at, length, queue >= _Queue.FIRST_PIN))
        return found, stop.decode()

    def _overlapping(self, name: Name, stop: int) -> list[_Row]:
        query = "select id, start, start + length, file_size, checksum, value from items join contents using(id)"
        return [*map(_Row._make, self._execute(f"{query} where {_OVERLAPPING}", (*name, stop)))]

    def _read_row(self, body: Name, row: _Row, spans: Sequence[range]) -> list[bytes]:
        """Return some ranges of a body from one of its extents. If the extent is corrupt, delete it and return []."""
        within = [range(span.start - row.start, span.stop - row.start) for span in spans]
        if row.checksum != _checksum(body.at(row.start), row.value):
            pieces = []
        elif row.file_bytes:
            pieces = self._files.read(row.item, within, row.value)
        else:
            pieces = [row.value[span.start : span.stop] for span in within]
        if [*map(len, pieces)] == [*map(len, spans)]:
            return pieces
        self._delete("id = ?", row.item)
        return []

    def _pin_of(self, origin: str, keys: KeyRange) -> Reservation | None:
        return next((pin for pin in self._queues if pin.covers(origin, keys)), None)

    def _is_pinned_row(self, *row: Any) -> bool:
        origin, key, entry = row
        return bool(self._queues and self._pin_of(origin, _decode_entry(entry) if entry else only(key.decode())))

    def _log_change(self, origin: str, keys: KeyRange) -> None:
        if self._queues and self._pin_of(origin, keys):
            self._changes.add(origin, keys)

    def _hold_block(self, name: Name, content: bytes) -> str:
        key, block = name.key.decode(), (*name, name.start + len(content))
        if (pin := self._pin_of(name.origin, only(key))) is None:
            return "the key is not pinned"
        query = f"select id, start, queue, checksum, value from items left join contents using(id) where {_OVERLAPPING}"
        rows: list[Any] = self._execute(query, block).fetchall()
        if any(row[1:3] == (name.start, self._queues[pin]) for row in rows):
            return ""
        if (size_bytes := held_size_bytes(key, len(content))) > self.pins.free_bytes(pin):
            return "the pin has no space left"
        if rows and rows[0][2] < _Queue.FIRST_PIN and rows[0][3:] == (_checksum(name, content), content):
            item = rows[0][0]  # The row that the fetch has stored is intact.
        else:
            if rows:
                self._delete(_OVERLAPPING, *block)
            try:
                item = self._insert_durably(name, content)
            except OSError as error:
                return f"its disk has failed: {error.strerror}"
        self._execute("update items set queue = ?, size = ? where id = ?", (self._queues[pin], size_bytes, item))
        self._charge(pin, size_bytes)
        return ""

    def _insert_durably(self, name: Name, content: bytes) -> int:
        """Insert an extent whose file, if it needs one, is synced. Raises OSError if that file cannot be written."""
        if len(content) <= self._row_bytes_max:
            return self._insert(name, len(content), content, 0, _Queue.MAIN)
        with self._connection:
            item = self._insert(name, len(content), checksums_of(content), disk_bytes(content), _Queue.MAIN)
            self._files.write_durably(item, content)
        return item

    def _charge(self, pin: Reservation, size_bytes: int) -> None:
        """Count an item that a pin has begun to hold, without a query."""
        held_bytes = self.pins.held_bytes
        self.pins = self.pins._replace(held_bytes={**held_bytes, pin: held_bytes[pin] + size_bytes})
        self._has_unsynced_hold = True

    def _hold_entry(self, pin: Reservation, name: Name, *, must_fit: bool = True) -> bool:
        item, queue, size_bytes = self._value(f"select id, queue, size from items where {_NAMED}", *name)
        if queue == _Queue.INDEX:
            if must_fit and size_bytes > self.pins.free_bytes(pin, for_entry=True):
                return False
            self._execute("update items set queue = ? where id = ?", (self._queues[pin], item))
            self._charge(pin, size_bytes)
        return True

    def _spares_entry(self, name: Name) -> bool:
        """Merge or hold an entry that is about to be evicted if a pin needs it, and return whether that was done."""
        if not self._queues or name.version != ENTRY or not (value := self.entry_up_to(name)):
            return False
        if (pin := self._pin_of(name.origin, entry := _decode_entry(value))) is None:
            return False
        if entry.start <= pin.prefix:  # A pin has at most two such entries.
            return self._hold_entry(pin, name, must_fit=False)
        before = f"select key, checksum, value from {_ENTRIES} and key < ? order by key desc limit 1"
        row = self._value(before, name.origin, ENTRY, name.key)
        if row and (both := merged(_decode_entry(self._checked(name, *row)), entry)):
            self.put_entries({Name(name.origin, row[0]): msgspec.msgpack.encode(both)})
            self._delete(_NAMED, *name)
        elif not self._hold_entry(pin, name):
            self._changes.add(name.origin, entry)
            return False
        return True

    def _checked(self, name: Name, key: bytes, checksum: int, value: bytes) -> bytes:
        """Return an entry's value, or raise ValueError if it is damaged. An update must not overlook an entry."""
        if checksum != _checksum(Name(name.origin, key, name.version), value):
            raise ValueError("an entry of the index fails its checksum")
        return value

    def _put(self, name: Name, value: bytes, is_copy: bool) -> Iterator[tuple[int, bytes]]:
        """Store the rows for one extent, and yield (item id, content) for each file still to be written."""
        queue = _Queue.COPIES if is_copy else None
        for gap in self._gaps(name, name.start + len(value)):
            part, content = name.at(gap.start), value[gap.start - name.start : gap.stop - name.start]
            if len(gap) <= self._row_bytes_max:
                self._insert(part, len(gap), content, 0, queue)
            else:
                yield self._insert(part, len(gap), checksums_of(content), disk_bytes(content), queue), content

    def _gaps(self, name: Name, stop: int) -> Iterator[range]:
        at, query = name.start, f"select start, start + length from items where {_OVERLAPPING} order by start"
        for start, end in [*self._execute(query, (*name, stop)), (stop, stop)]:
            if at < start:
                yield range(at, start)
            at = end

    def _insert(self, name: Name, length: int, value: bytes, file_bytes: int = 0, queue: int | None = None) -> int:
        if queue is None:
            was_ghost = self._value("delete from ghosts where digest = ? returning 1", _checksum(name))
            queue = _Queue.MAIN if was_ghost else _Queue.SMALL
        self._position += 1
        row = (*name, length, queue, self._position, file_bytes + _size_bytes(name, value), file_bytes)
        insert = "insert into items values(null, ?, ?, ?, ?, max(?, 1), ?, ?, 0, ?, ?)"
        item: int = self._value(f"{insert} {_OR_UPDATE} returning id", *row)
        self._execute("replace into contents values(?, ?, ?)", (item, _checksum(name, value), value))
        return item

    def _write(self, item: int, content: bytes) -> None:
        try:
            self._files.write(item, content)
            self.trouble = None
        except OSError as error:
            self.trouble = f"pages cannot be stored: {error}"
            self._delete("id = ?", item)

    def _delete(self, condition: str, *bindings: int | str | bytes) -> list[tuple[bytes, int]]:
        """Delete items with their files. Returns their keys and sizes."""
        with self._connection:
            query = f"delete from items where {condition} returning id, file_size, start < 0, queue, origin, key, size"
            rows: list[Any] = self._execute(query, bindings).fetchall()
            for item, has_file, is_entry, queue, origin, key, _ in rows:
                if queue >= _Queue.FIRST_PIN and not is_entry:
                    self._log_change(origin, only(key.decode()))
                    self._has_unsynced_hold = True
                self._has_unsynced_removal |= bool(is_entry)
                if has_file:
                    self._files.remove(item)
        self._measure()
        return [row[5:] for row in rows]

    def _sweep(self) -> None:
        items = list(islice(self._unswept, STEP_FILES_MAX))
        self.is_swept = len(items) < STEP_FILES_MAX
        for item in items:
            if not self._has_file(item):
                self._files.remove(item)

    def _has_file(self, item: int) -> bool:
        return bool(self._value("select file_size from items where id = ?", item))

    def _measure(self) -> None:
        self.spare_bytes = self._value("pragma freelist_count") * FILE_PAGE_BYTES
        rows_bytes = self._value("pragma page_count") * FILE_PAGE_BYTES - self.spare_bytes
        sums = f"select coalesce(sum(file_size), 0), coalesce(sum(iif({_NO_COPY}, 0, size)), 0) from totals"
        files_bytes, self.copies_bytes = self._value(sums)
        self.used_bytes = rows_bytes + files_bytes
        self._measure_pins()

    def _measure_pins(self) -> None:
        if self._queues or self.pins.held_bytes:
            sizes = self._queue_sizes()
            self.pins = self.pins._replace(held_bytes={pin: sizes.get(queue, 0) for pin, queue in self._queues.items()})

    def _queue_sizes(self) -> dict[int, int]:
        return dict(self._execute("select queue, sum(size) from totals group by queue"))

    def _evict(self, limit_bytes: int, whole_bytes: int) -> list[Name]:
        evicted = []
        self._measure()
        while self.used_bytes > limit_bytes and (queue := self._queue_to_shorten(whole_bytes)) is not None:
            queued = "select id, hit_bytes / length, size, origin, key, version, start from items where queue = ?"
            item, hits, size_bytes, *name = self._value(f"{queued} order by position limit 1", queue)
            if hits >= (PROMOTION_HITS if queue is _Queue.SMALL else 1):
                self._position += 1
                target, hits = (_Queue.MAIN, 0) if queue is _Queue.SMALL else (queue, hits - 1)
                requeued = (target, self._position, hits, item)
                self._execute("update items set queue = ?, position = ?, hit_bytes = ? * length where id = ?", requeued)
                continue
            if self._spares_entry(Name(*name)):
                continue
            self.evicted_bytes += size_bytes
            evicted.append(Name(*name))
            if queue is _Queue.SMALL:
                self._remember(evicted[-1])
            self._delete("id = ?", item)
        return evicted

    def _queue_to_shorten(self, whole_bytes: int) -> _Queue | None:
        sizes = self._queue_sizes()
        small_bytes, main_bytes, copies_bytes, index_bytes = (
            sizes.get(each, 0) for each in (_Queue.SMALL, _Queue.MAIN, _Queue.COPIES, _Queue.INDEX)
        )
        if copies_bytes > COPIES_SHARE * (small_bytes + main_bytes + copies_bytes):
            return _Queue.COPIES
        if index_bytes > INDEX_SHARE * max(whole_bytes - sum(self.pins.held_bytes.values()), 0):
            return _Queue.INDEX
        if small_bytes > SMALL_SHARE * (small_bytes + main_bytes):
            return _Queue.SMALL
        return _Queue.MAIN if main_bytes else None

    def _remember(self, name: Name) -> None:
        """Add an evicted name to the ghost queue, and trim that queue to the number of cached items."""
        position = self._value("replace into ghosts values(null, ?) returning position", _checksum(name))
        self._execute("delete from ghosts where position <= ? - (select sum(items) from totals)", (position,))

    def _value(self, query: str, *bindings: int | str | bytes) -> Any:
        """Return the only row of a query, or its value if it has one column. Return None if there is no row."""
        return self._execute(query, bindings).get


def _checkpoint_long_log(connection: apsw.Connection, _database: str, log_pages: int) -> int:
    """Copy SQLite's write-ahead log into the database if the log has grown to LOG_BYTES or more.

    SQLite calls this function after each commit.

    A full disk postpones the copy, and any other failure raises apsw.Error. SQLite's automatic checkpoint is not used,
    because it would ignore a failed sync, which may have lost pages of the log.
    """
    if log_pages * FILE_PAGE_BYTES >= LOG_BYTES:
        with suppress(apsw.FullError):
            connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
    return apsw.SQLITE_OK


def _size_bytes(name: Name, value: bytes) -> int:
    return len(value) + 2 * len(name.key) + ROW_BYTES


def _checksum(name: Name, value: bytes = b"") -> int:
    """Return a 63-bit checksum of a name and a value, so that a damaged index cannot yield another item's bytes."""
    return xxhash.xxh3_64_intdigest(value, xxhash.xxh3_64_intdigest(msgspec.msgpack.encode(name))) >> 1
