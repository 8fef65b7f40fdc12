"""Tests whether the real storage code keeps the promises of docs/internals/storage.md when pages are corrupt.

Simulated databases are tiny, and their pages have no checksums. Here a real one is filled, and a page of each kind is
damaged in a copy of it. The store is started on each copy, used and restarted, and its results are compared.
"""

import asyncio
import math
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, Literal, get_args

import apsw

from impl.base.environment import RealDisk
from impl.base.errors import AmberioError, Damaged, DiskFailed, NotReady, RegisterLost
from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Head, Register, slot_of
from impl.protocol.acceptor import on_accept, on_prepare
from impl.protocol.messages import Accept, Prepare
from impl.storage.digests import digest_of
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.layout import DATABASE
from impl.storage.memory import MemoryQuota
from impl.storage.sqlite.pages import PAGE_BYTES
from impl.storage.steps import Decide
from impl.storage.store import Store
from impl.tracing.tracer import NoTrace
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim.simulation import quiet_logs
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.subsystems.crash.origin import anomalies_after_damage
from tracegen.core.run_paths import RunPaths


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Damage pages of a real database, then files of a directory origin, and check how the code handles each damage.

    The case's seed chooses the damage. The run stops at the first page that the store handles incorrectly.
    """
    quiet_logs()
    return asyncio.run(_try(run_paths.root, case.seed))


async def _try(directory: Path, seed: int) -> RunResult:
    rng, whole, copy = Random(seed), directory / "whole", directory / "copy"
    whole.mkdir(parents=True)
    contents = await fill(whole, rng)
    counts = {"database bytes": (whole / DATABASE).stat().st_size, "damaged pages": 0}
    for damage in damages(whole / DATABASE, rng):
        counts["damaged pages"] += 1
        is_only_copy = (seed + counts["damaged pages"]) % 2 == 0
        shutil.copytree(whole, copy)
        if (anomaly := await _anomaly_after(copy, contents, damage, rng, is_only_copy)) is not None:
            return RunResult.of([f"{damage}{', in the only copy' if is_only_copy else ''}: {anomaly}"], counts)
        shutil.rmtree(copy)
    return RunResult.of([anomaly async for anomaly in anomalies_after_damage(directory / "origin", rng)], counts)


# -- a store with more than SQLite's cache holds

REGISTERS: Final = 1500
SIZES: Final = (0, 10, 300, 2000, 9000)
"""The sizes of the bodies that are written, in bytes. The largest bodies overflow their database page."""
TIERED: Final = "tiered/"
CACHE_BYTES: Final = 64 << 10


@dataclass(frozen=True)
class StoreContents:
    """The state that a store has acknowledged: its registers by path, and the last ballot round that it issued."""

    registers: dict[str, Register]
    rounds: int


@asynccontextmanager
async def started(directory: Path, *, is_only_copy: bool = False) -> AsyncIterator[Store]:
    """Open or create a SQLite store in a directory, yield it started, and close it afterwards.

    Args:
        is_only_copy: Whether the store is to assume that no other replica has its registers.

    Raises:
        AmberioError: The store cannot be opened or started.
    """
    engine = open_engine("sqlite", directory, EngineOptions(RealDisk(), MemoryQuota(0)))
    options = StoreOptions("n1", CACHE_BYTES, is_only_copy=lambda: is_only_copy)
    store = Store([DataDisk(engine, options)], options)
    try:
        if not store.records.is_initialised:
            store.records.initialise(1, ())
        store.records.begin()
        store.start(asyncio.get_running_loop(), NoTrace())
    except BaseException:
        store.abandon()
        raise
    try:
        yield store
    finally:
        await store.close()


async def fill(directory: Path, rng: Random) -> StoreContents:
    """Fill a new store with objects, tombstones and promises, and return what it has acknowledged.

    Some objects are then overwritten with empty ones, so that the database has free pages.
    """
    paths = [f"{rng.choice((TIERED, 'local/'))}{rng.randbytes(12).hex()}" for _ in range(REGISTERS)]
    registers: dict[str, Register] = {}
    async with started(directory) as store:
        for round, some, sizes in ((1, paths, SIZES), (2, paths[::10], SIZES[:1])):
            steps = [store.registers.apply(path, slot_of(path), _step(path, round, sizes, rng)) for path in some]
            registers |= {path: done.register for path, done in zip(some, await asyncio.gather(*steps), strict=True)}
        return StoreContents(registers, await store.records.reserve_rounds(10) + 9)


def writing(path: str, round: int, body: bytes | None) -> Decide:
    """Return an acceptor's step that accepts `body` for a path in the given ballot round. None deletes the object."""
    etag = None if body is None else f"etag{round}"
    origin = "o" if path.startswith(TIERED) else ""
    head = Head(
        round, body is None, etag, len(body or b""), "text/plain", 1_700_000_000_000, body, (), (), origin=origin
    )
    return partial(on_accept, request=Accept(path, Ballot(round, "n1"), head, NO_BALLOT))


def _step(path: str, round: int, sizes: tuple[int, ...], rng: Random) -> Decide:
    (kind,) = rng.choices(("put", "delete", "promise"), (8, 2, 1))
    if kind == "promise":
        return partial(on_prepare, request=Prepare(path, Ballot(round, "n1")))
    return writing(path, round, rng.randbytes(rng.choice(sizes)) if kind == "put" else None)


# -- the kinds of pages, and what damage to each may cost

How = Literal["a flipped bit", "zeros", "noise"]
ROWS: Final = "registers"


@dataclass(frozen=True)
class DatabasePage:
    """A page of a SQLite database, with the loss that is tolerated if the page is corrupted.

    Attributes:
        number: The page's position in the file, counted from 1.
        kind: The page's role, such as "leaf of registers" or "free".
        lost_max: The number of registers that may be lost. None means that the whole disk may be given up.
    """

    number: int
    kind: str
    lost_max: float | None


@dataclass(frozen=True)
class PageDamage:
    """The corruption of one database page, whose bytes are replaced by `content`."""

    page: DatabasePage
    how: How
    content: bytes

    def __str__(self) -> str:
        return f"{self.how} in page {self.page.number} ({self.page.kind})"

    def inflict(self, file: Path) -> None:
        with file.open("r+b") as opened:
            opened.seek((self.page.number - 1) * PAGE_BYTES)
            opened.write(self.content)

    def is_left_in(self, file: Path) -> bool:
        """Return whether the page in this database file has the corrupted content."""
        return _content(file, self.page) == self.content


def damages(file: Path, rng: Random) -> Iterator[PageDamage]:
    """Yield corruptions of random pages that cover every kind of page in a database. The file is not changed.

    Each kind of page that holds registers gets a flipped bit, zeros and noise. Every other kind gets one of the three.
    """
    by_kind: dict[str, list[DatabasePage]] = {}
    for page in _pages(file):
        by_kind.setdefault(page.kind, []).append(page)
    for pages in by_kind.values():
        for how in get_args(How) if pages[0].lost_max else [rng.choice(get_args(How))]:
            page = rng.choice(pages)
            damage = PageDamage(page, how, _damaged(_content(file, page), how, rng))
            if not damage.is_left_in(file):  # a free page may hold zeros already
                yield damage


def _pages(file: Path) -> Iterator[DatabasePage]:
    with closing(apsw.Connection(str(file))) as connection:
        indexes = connection.execute("SELECT name FROM pragma_index_list(?)", (ROWS,)).fetchall()
        used: list[Any] = connection.execute("SELECT pageno, name, pagetype, ncell FROM dbstat").fetchall()
        count = connection.pragma("page_count")
    for number, name, level, cells in used:
        lost_max: float | None = 0 if (name,) in indexes else None
        if name == ROWS:
            lost_max = {"leaf": cells, "overflow": 1, "internal": math.inf}[level]
        yield DatabasePage(number, f"{level} of {name}", lost_max)
    for number in sorted(set(range(1, count + 1)) - {number for number, *_ in used}):
        yield DatabasePage(number, "free", 0)


def _content(file: Path, page: DatabasePage) -> bytes:
    with file.open("rb") as opened:
        opened.seek((page.number - 1) * PAGE_BYTES)
        return opened.read(PAGE_BYTES)


def _damaged(content: bytes, how: How, rng: Random) -> bytes:
    if how == "a flipped bit":
        return (int.from_bytes(content) ^ 1 << rng.randrange(8 * PAGE_BYTES)).to_bytes(PAGE_BYTES)
    return bytes(PAGE_BYTES) if how == "zeros" else rng.randbytes(PAGE_BYTES)


# -- the store on a damaged database

KEPT: Final = f"{DATABASE}.corrupt"
PAGE_ROWS: Final = 400
SCRUB_PAGES: Final = 64
WRITES: Final = 5
TIMEOUT_S: Final = 60.0


async def _anomaly_after(
    directory: Path, contents: StoreContents, damage: PageDamage, rng: Random, is_only_copy: bool
) -> str | None:
    """Corrupt the database in a directory, run a store on it, and describe its first mistake, or return None."""
    damage.inflict(directory / DATABASE)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await _Trial(directory, contents, damage, is_only_copy).run(rng)
    except (Damaged, DiskFailed) as error:
        return None if damage.page.lost_max is None else f"the whole disk is given up: {error}"
    except (AmberioError, BrokenPromise) as error:
        return str(error)
    except TimeoutError:
        return "a request is not answered, or the digests of slots do not become those of the registers"
    return None


class _Trial:
    """A test that starts a store twice on a damaged database.

    The first incarnation finds the damage, and the second must agree with the first about what was lost.
    """

    def __init__(self, directory: Path, contents: StoreContents, damage: PageDamage, is_only_copy: bool) -> None:
        self._directory = directory
        self._registers = dict(contents.registers)
        self._rounds = contents.rounds
        self._damage = damage
        self._is_only_copy = is_only_copy
        self._reported: set[str] = set()
        self._store: Store

    async def run(self, rng: Random) -> None:
        """Read, list, write and scrub in a random order, then restart the store and compare its state.

        Raises:
            BrokenPromise: The store gave a wrong result, or lost more than the damaged page held.
            AmberioError: The store failed.
        """
        uses: tuple[Callable[[], Awaitable[object]], ...] = (self._read, self._list, self._write, self._scrub)
        async with started(self._directory, is_only_copy=self._is_only_copy) as self._store:
            self._store.registers.report_lost(self._reported.add)
            for use in rng.sample(uses, len(uses)):  # any of them may be the first to read the page
                await use()
            lost = await self._read()
            self._check_loss(lost)
            await self._list()
            await self._await_digests(lost)
            backlog = self._backlog()
        if self._damage.how != "zeros":  # whose checksum is right, so that only a use of the page finds them
            self._check_files(lost)
        async with started(self._directory, is_only_copy=self._is_only_copy) as self._store:
            if await self._read() != lost:
                raise BrokenPromise("other registers are lost after a restart")
            if self._backlog() != backlog:
                raise BrokenPromise(f"the origin's backlog was {backlog}, and is {self._backlog()} after a restart")
            if (first := await self._store.records.reserve_rounds(1)) <= self._rounds:
                raise BrokenPromise(f"round {first} is issued again, after {self._rounds}")

    async def _read(self) -> set[str]:
        """Check that each register reads back as written or is reported as lost, and return the lost paths."""
        expected = self._registers | {"never written": UNPROMISED}
        found = await asyncio.gather(*map(self._store.registers.read, expected), return_exceptions=True)
        lost = set()
        for (path, register), read in zip(expected.items(), found, strict=True):
            if isinstance(read, RegisterLost):
                lost.add(path)
            elif isinstance(read, BaseException):
                raise read
            elif read != register:
                raise BrokenPromise(f"{path!r} does not read back as written")
        return lost

    async def _list(self) -> None:
        """Check that a list returns all registers, or is refused because some are lost.

        A store that is the only copy must not refuse the list, but may leave out the lost registers.
        """
        listed: list[str] = []
        try:
            while True:
                page = await self._store.queries.scan("", listed[-1] if listed else None, PAGE_ROWS)
                listed += [path for path, _ in page.registers]
                if not page.has_more:
                    break
        except NotReady:
            if self._is_only_copy or not await self._read():
                raise
            return
        spared = await self._read() - set(listed) if self._is_only_copy else set()
        if listed != sorted(self._registers.keys() - spared):
            raise BrokenPromise(
                f"a list has {len(listed)} of {len(self._registers)} registers; it may lack {len(spared)}"
            )

    async def _write(self) -> None:
        for path in list(self._registers)[:WRITES]:
            new = f"{path}/new"
            self._registers[new] = (
                await self._store.registers.apply(new, slot_of(new), writing(new, 3, b"new"))
            ).register

    async def _scrub(self) -> None:
        first = 0
        while count := await self._store.queries.check_file(first, SCRUB_PAGES):
            if count > SCRUB_PAGES:
                raise BrokenPromise(f"the scrub was to read {SCRUB_PAGES} pages, and read {count}")
            first += count

    def _check_loss(self, lost: set[str]) -> None:
        if len(lost) > (self._damage.page.lost_max or 0):
            raise BrokenPromise(f"{len(lost)} registers are lost, but the page held {self._damage.page.lost_max or 0}")
        if lost != self._reported:
            raise BrokenPromise(
                f"{len(lost)} registers are lost, and the recovery of {len(self._reported)} is asked for"
            )

    async def _await_digests(self, lost: set[str]) -> None:
        """Wait until the slots' digests, which healing compares, are recomputed from the surviving registers."""
        expected: dict[int, int] = {}
        for path, register in self._registers.items():
            if register.accepted and path not in lost:
                expected[slot_of(path)] = expected.get(slot_of(path), 0) ^ digest_of([(path, register.accepted)])
        while True:
            with suppress(NotReady):
                if self._store.registers.digests.all() == expected:
                    return
            await asyncio.sleep(0.05)

    def _backlog(self) -> tuple[int, int]:
        return self._store.registers.backlog.registers, self._store.registers.backlog.size_bytes

    def _check_files(self, lost: set[str]) -> None:
        if self._damage.is_left_in(self._directory / DATABASE):
            raise BrokenPromise("the page is still damaged after a scrub")
        names = {file.name for file in self._directory.iterdir()} - {f"{DATABASE}-wal", f"{DATABASE}-shm"}
        if names != ({DATABASE, KEPT} if lost and self._is_only_copy else {DATABASE}):
            raise BrokenPromise(f"{len(lost)} registers are lost, and the directory holds {sorted(names)}")
        if KEPT in names:
            with closing(apsw.Connection(str(self._directory / KEPT))) as kept:
                if kept.pragma("page_count") < self._damage.page.number:
                    raise BrokenPromise("the database that is kept lacks the damaged page")
