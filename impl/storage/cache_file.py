"""The SQLite file with a node's clean pages and cache entries, and their eviction. Blocking; for one thread only.

Eviction is S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP 2023). New items enter a small
queue, and most leave the cache from there, so a scan does not displace the main queue. Those that are used again, or
that come back while a ghost queue remembers them, enter the main one. The queues are an index, so neither eviction nor
a start reads more than it needs. The limit applies to the file's pages in use, with all of SQLite's overhead.
"""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import msgspec
import xxhash

FILE_PAGE_BYTES: Final = 8192
LOG_BYTES: Final = 8 * 1024 * 1024
"""The size at which SQLite's log is copied back. One transaction may exceed it."""
SMALL_SHARE: Final = 0.1
PROMOTION_HITS: Final = 2
HITS_MAX: Final = 3
ROW_BYTES: Final = 128
"""An estimate of what an item needs besides its key and value."""
_ABOVE: Final = b"\xff"
"""Sorts after all UTF-8."""
_SCHEMA: Final = """
create table if not exists items(
    id integer primary key, origin text, key blob, version text, number integer,
    queue integer, position integer, hits integer, size integer, unique(origin, key, version, number));
create index if not exists queues on items(queue, position);
create table if not exists contents(id integer primary key, checksum integer, value blob);
create table if not exists ghosts(position integer primary key, digest integer unique);
create table if not exists pins(origin text primary key, prefixes blob);
create table if not exists totals(origin text, queue integer, items integer, size integer, primary key(origin, queue))
    without rowid;
create trigger if not exists added after insert on items begin
    insert into totals values(new.origin, new.queue, 1, new.size)
        on conflict do update set items = items + 1, size = size + new.size;
end;
create trigger if not exists changed after update of queue, size on items begin
    update totals set items = items - 1, size = size - old.size where origin = old.origin and queue = old.queue;
    insert into totals values(new.origin, new.queue, 1, new.size)
        on conflict do update set items = items + 1, size = size + new.size;
end;
create trigger if not exists removed after delete on items begin
    update totals set items = items - 1, size = size - old.size where origin = old.origin and queue = old.queue;
    delete from contents where id = old.id;
end;
"""
_NAMED: Final = "origin = ? and key = ? and version = ? and number = ?"
_BELOW: Final = "origin = ? and key >= ? and key < ?"


class Name(NamedTuple):
    """Names page `number` of one version of a key, in UTF-8, at an origin. The defaults name the key's entry."""

    origin: str
    key: bytes
    version: str = ""
    number: int = -1


class Usage(msgspec.Struct, frozen=True):
    """What a node has cached of one origin."""

    cached_bytes: int = 0
    pinned_bytes: int = 0


class _Queue(IntEnum):
    SMALL = 0
    MAIN = 1
    PINNED = 2


class CacheFile:
    """The open file. Every method may raise apsw.Error, after which the file must be deleted."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._execute = connection.execute
        connection.pragma("locking_mode", "exclusive")
        connection.pragma("page_size", FILE_PAGE_BYTES)
        connection.pragma("auto_vacuum", "incremental")
        connection.pragma("journal_mode", "wal")
        connection.pragma("synchronous", "normal")  # a power cut may undo the last transactions, and no more
        connection.pragma("temp_store", "memory")
        connection.pragma("wal_autocheckpoint", LOG_BYTES // FILE_PAGE_BYTES)
        connection.pragma("journal_size_limit", 2 * LOG_BYTES)
        with connection:
            self._execute(_SCHEMA)
        last = "select coalesce(max(position), 0) from items where queue = ?"
        self._position = max(self._value(last, queue) for queue in _Queue)
        self._pins = {
            origin: msgspec.msgpack.decode(prefixes, type=tuple[bytes, ...])
            for origin, prefixes in self._execute("select origin, prefixes from pins")
        }
        self.evicted_bytes = 0

    def used_bytes(self) -> int:
        """The size of the file without its free pages."""
        return int(self._value("pragma page_count") - self._value("pragma freelist_count")) * FILE_PAGE_BYTES

    def usage(self, origin: str) -> Usage:
        """What is cached of an origin."""
        sizes = dict(self._execute("select queue, size from totals where origin = ?", (origin,)))
        return Usage(sum(sizes.values()), sizes.get(_Queue.PINNED, 0))

    def get(self, names: Iterable[Name]) -> dict[Name, bytes]:
        """The values of those items that are here and match their checksums."""
        found = {}
        for name in names:
            row = self._value(f"select checksum, value from items join contents using(id) where {_NAMED}", *name)
            if row is not None and isinstance(row[1], bytes) and row[0] == _checksum(name, row[1]):
                found[name] = row[1]
        return found

    def change(
        self, values: Mapping[Name, bytes | None], hits: Mapping[Name, int], limit_bytes: int, is_durable: bool
    ) -> list[Name]:
        """Record hits, store these values or for None delete the item, and evict. Returns what was evicted."""
        if is_durable:
            self._connection.pragma("synchronous", "full")
        with self._connection:
            counted = ((count, *name) for name, count in hits.items())
            self._connection.executemany(f"update items set hits = min(hits + ?, {HITS_MAX}) where {_NAMED}", counted)
            for name, value in values.items():
                self._put(name, value)
            evicted = self._evict(limit_bytes)
            if shrinks := self._value("pragma page_count") * FILE_PAGE_BYTES > limit_bytes + LOG_BYTES:
                self._execute("pragma incremental_vacuum").fetchall()
            if is_durable:  # an empty transaction would not sync an earlier eviction of the same item
                self._execute("pragma user_version = 1")
        if is_durable:
            self._connection.pragma("synchronous", "normal")
        if shrinks:  # only this shortens the files
            self._execute("pragma wal_checkpoint(truncate)").fetchall()
        return evicted

    def drop(self, origin: str, prefix: bytes, start: bytes, with_pages: bool, limit: int) -> tuple[int, bytes | None]:
        """Delete up to `limit` entries, or unpinned items of both kinds, with a prefix and a key from `start` on.

        Returns their bytes, and the next `start` if there may be more.
        """
        wanted = f"queue != {_Queue.PINNED:d}" if with_pages else "number < 0"
        chosen = f"select id from items where {_BELOW} and {wanted} order by key limit ?"
        bounds = (origin, start, prefix + _ABOVE, limit)
        rows: list[Any] = self._execute(
            f"delete from items where id in ({chosen}) returning key, size", bounds
        ).fetchall()
        return sum(size for _, size in rows), max(rows)[0] if len(rows) == limit else None

    def pin(self, origin: str, prefixes: tuple[bytes, ...]) -> None:
        """Replace the prefixes of an origin's keys that are evicted only if nothing else is left."""
        if prefixes == (before := self._pins.get(origin, ())):
            return
        with self._connection:
            for queue, moved in ((_Queue.MAIN, sorted({*before} - {*prefixes})), (_Queue.PINNED, prefixes)):
                bounds = ((queue, queue, origin, prefix, prefix + _ABOVE) for prefix in moved)
                self._connection.executemany(f"update items set queue = ? where queue != ? and {_BELOW}", bounds)
            self._execute("replace into pins values(?, ?)", (origin, msgspec.msgpack.encode(prefixes)))
        self._pins[origin] = prefixes

    def _put(self, name: Name, value: bytes | None) -> None:
        if value is None:
            self._execute(f"delete from items where {_NAMED}", name)
            return
        was_ghost = self._value("delete from ghosts where digest = ? returning 1", _checksum(name))
        is_pinned = name.key.startswith(self._pins.get(name.origin, ()))
        queue = _Queue.PINNED if is_pinned else _Queue.MAIN if was_ghost else _Queue.SMALL
        self._position += 1
        item = self._value(
            "insert into items values(null, ?, ?, ?, ?, ?, ?, 0, ?) "
            "on conflict do update set size = excluded.size returning id",
            *(*name, queue, self._position, len(value) + 2 * len(name.key) + ROW_BYTES),
        )
        self._execute("replace into contents values(?, ?, ?)", (item, _checksum(name, value), value))

    def _evict(self, limit_bytes: int) -> list[Name]:
        evicted = []
        while self.used_bytes() > limit_bytes and (queue := self._queue_to_shorten()) is not None:
            oldest = "select id, hits, size, origin, key, version, number from items where queue = ? order by position"
            item, hits, size_bytes, *name = self._value(f"{oldest} limit 1", queue)
            if (queue is _Queue.SMALL and hits >= PROMOTION_HITS) or (queue is _Queue.MAIN and hits):
                self._position += 1
                requeued = (_Queue.MAIN, self._position, hits - 1 if queue is _Queue.MAIN else 0, item)
                self._execute("update items set queue = ?, position = ?, hits = ? where id = ?", requeued)
                continue
            self._execute("delete from items where id = ?", (item,))
            self.evicted_bytes += size_bytes
            evicted.append(Name(*name))
            if queue is _Queue.SMALL:
                self._remember(evicted[-1])
        return evicted

    def _queue_to_shorten(self) -> _Queue | None:
        sizes = dict(self._execute("select queue, sum(size) from totals group by queue"))
        small_bytes, main_bytes, pinned_bytes = (sizes.get(queue, 0) for queue in _Queue)
        if small_bytes > SMALL_SHARE * (small_bytes + main_bytes):
            return _Queue.SMALL
        return _Queue.MAIN if main_bytes else _Queue.PINNED if pinned_bytes else None

    def _remember(self, name: Name) -> None:
        """Add a ghost, and keep as many of them as there are items."""
        position = self._value("replace into ghosts values(null, ?) returning position", _checksum(name))
        self._execute("delete from ghosts where position <= ? - (select sum(items) from totals)", (position,))

    def _value(self, query: str, *bindings: int | str | bytes) -> Any:
        """The only row of a query, or its only column; None if there is no row."""
        return self._execute(query, bindings).get


def files_of(database: Path) -> Sequence[Path]:
    """A database and its logs."""
    return [Path(f"{database}{end}") for end in ("", "-wal", "-journal")]


def _checksum(name: Name, value: bytes = b"") -> int:
    """63 bits, which also cover the name: a damaged index must not lead to another item's bytes."""
    return xxhash.xxh3_64_intdigest(value, xxhash.xxh3_64_intdigest(msgspec.msgpack.encode(name))) >> 1
