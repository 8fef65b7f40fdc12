"""Test support for storage: a store on a real disk, acceptor steps, an in-memory tracer, and bad sectors."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import apsw
import msgspec

from impl.base.environment import RealDisk
from impl.base.model import NO_BALLOT, Applied, Ballot, Head, Register, Rows
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.protocol import events
from impl.protocol.acceptor import on_accept, on_prepare
from impl.protocol.messages import Accept, Prepare
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engine import DiskScan, Engine
from impl.storage.reserve import Reserve
from impl.storage.sqlite import scans
from impl.storage.sqlite.engine import Sqlite, SqliteView
from impl.storage.steps import Decide
from impl.storage.store import Store
from impl.tracing.tracer import Tracer

CACHE_BYTES = 1 << 20
WAIT_S = 60.0


class Remembering:
    """An in-memory tracer that numbers all events, and keeps the durable ones with their commit numbers."""

    enabled = is_complete = True

    def __init__(self) -> None:
        self.durable: list[tuple[int, dict[str, object]]] = []
        self.touched: list[tuple[str, Register | None]] = []
        self._count = 0

    def traces(self, path: str) -> bool:
        return True

    def rotate(self) -> None:
        return None

    def emit(self, event: events.TraceEvent) -> str:
        self._count += 1
        return f"n1.1.{self._count}"

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        self.durable.append((commit, msgspec.json.decode(encoded)))
        self._count += 1
        return f"n1.1.{self._count}"

    def touch(self, path: str, found: Register | None) -> None:
        self.touched.append((path, found))

    def new_id(self) -> str:
        return ""

    def touch_without_disk(self, path: str) -> None:
        self.touched.append((path, None))

    def flush(self) -> None:
        return None

    def close(self) -> None:
        return None

    def abandon(self) -> None:
        return None


class BadSectors(RealDisk):
    """A disk that cannot read the files and directories in `unreadable`; a file can be read once written again."""

    def __init__(self) -> None:
        self.unreadable: set[Path] = set()

    def read(self, file: Path, span: range | None = None) -> bytes:
        self._check(file)
        return super().read(file, span)

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        self._check(file)
        return super().read_spans(file, spans)

    def names(self, directory: Path) -> list[str]:
        self._check(directory)
        return super().names(directory)

    def _check(self, name: Path) -> None:
        if name in self.unreadable:
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(name))

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        super().write_durably(file, chunks)
        self.unreadable.discard(file)


def store_on(engine: Engine, cache_bytes: int) -> Store:
    """Return a store with one disk, which is not started yet."""
    options = StoreOptions("n1", cache_bytes)
    return Store([DataDisk(engine, options)], options)


def view_of(connection: apsw.Connection) -> SqliteView:
    return SqliteView(connection, {}, is_borrowed=True)


def scan_of(
    connection: apsw.Connection, prefix: str, after: str | None, limit: int, with_older: bool = False, **more: int
) -> Rows:
    """Scan a database directly, without a store. `more` overrides fields of `DiskScan`."""
    request = DiskScan(prefix, after, limit, with_older, True, True, ADVANCED_DEFAULTS.scan_bytes_max, False)
    return scans.scan(connection, msgspec.structs.replace(request, **more))


def only_disk(store: Store) -> DataDisk:
    (disk,) = store.disks.all
    return disk


@asynccontextmanager
async def opened(
    directory: Path,
    tracer: Tracer | None = None,
    cache_bytes: int = CACHE_BYTES,
    reserve: Reserve | None = None,
    engine: Engine | None = None,
    *,
    is_only_copy: bool = False,
    advanced: AdvancedSettings = ADVANCED_DEFAULTS,
) -> AsyncIterator[Store]:
    """Open and start the store in a directory, yield it, and close it cleanly afterwards."""
    options = StoreOptions("n1", cache_bytes, is_only_copy=lambda: is_only_copy, advanced=advanced)
    store = Store([DataDisk(engine or Sqlite(directory / "registers.db"), options, reserve=reserve)], options)
    store.records.begin()
    store.start(asyncio.get_running_loop(), tracer or Remembering())
    try:
        yield store
    finally:
        await store.close()


@contextmanager
def disk_stalled(directory: Path) -> Iterator[None]:
    """Hold the database's write lock, so that the store's commits block until the context ends."""
    other = apsw.Connection(str(directory / "registers.db"))  # `open_database` writes the log, as only one process may
    other.execute("BEGIN IMMEDIATE")
    try:
        yield
    finally:
        other.execute("ROLLBACK")
        other.close()


def head(generation: int, body: bytes | None = b"x", deleted: bool = False) -> Head:
    """Return a sample head whose ETag and write id depend on its generation."""
    etag = None if deleted else f"etag{generation}"
    size_bytes = len(body) if body is not None else 0
    applied = Applied(f"w{generation}", generation, etag, size_bytes, deleted)
    origin = "" if deleted else "o"
    return Head(
        generation, deleted, etag, size_bytes, "text/plain", 1_700_000_000_000, body, (), (applied,), origin=origin
    )


def accepting(path: str, round: int, body: bytes | None = b"x") -> Decide:
    """Return an acceptor step that accepts a head of generation `round` at that round."""
    return partial(on_accept, request=Accept(path, Ballot(round, "n1"), head(round, body), NO_BALLOT))


def preparing(path: str, round: int) -> Decide:
    """Return an acceptor step that promises a round."""
    return partial(on_prepare, request=Prepare(path, Ballot(round, "n1")))


def limit_pages(disk: DataDisk, more: int) -> None:
    """Simulate a full disk by letting the SQLite database grow by only `more` pages."""
    assert isinstance(disk.engine, Sqlite)
    connection = disk.engine.connection
    used = int(connection.pragma("page_count"))
    connection.pragma("max_page_count", used + more)
