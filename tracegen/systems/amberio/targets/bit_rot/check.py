"""Starts the real store on a damaged database, uses it, restarts it, and compares all that it says with what it had."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import Final

import apsw

from impl.errors import AmberioError, Damaged, DiskFailed, NotReady, RegisterLost
from impl.model import UNPROMISED, slot_of
from impl.storage.digests import digest_of
from impl.storage.layout import DATABASE
from impl.storage.store import Store
from tracegen.systems.amberio.targets.bit_rot.contents import Contents, started, writing
from tracegen.systems.amberio.targets.bit_rot.damage import Damage

KEPT: Final = f"{DATABASE}.corrupt"
PAGE_ROWS: Final = 400
SCRUB_PAGES: Final = 64
WRITES: Final = 5
TIMEOUT_S: Final = 60.0


class Broken(Exception):
    """A promise is broken; the message says which."""


async def fault(directory: Path, contents: Contents, damage: Damage, rng: Random, is_only_copy: bool) -> str | None:
    """What the store in this directory gets wrong after the damage, which is inflicted here; None if nothing."""
    damage.inflict(directory / DATABASE)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await _Trial(directory, contents, damage, is_only_copy).run(rng)
    except (Damaged, DiskFailed) as error:
        return None if damage.page.lost_max is None else f"the whole disk is given up: {error}"
    except (AmberioError, Broken) as error:
        return str(error)
    except TimeoutError:
        return "a request is not answered, or the digests of slots do not become those of the registers"
    return None


class _Trial:
    """Two lives of a store: the first meets the damage, and the second must agree with it."""

    def __init__(self, directory: Path, contents: Contents, damage: Damage, is_only_copy: bool) -> None:
        self._directory = directory
        self._registers = dict(contents.registers)
        self._rounds = contents.rounds
        self._damage = damage
        self._is_only_copy = is_only_copy
        self._reported: set[str] = set()
        self._store: Store

    async def run(self, rng: Random) -> None:
        """Raises Broken, AmberioError."""
        uses: tuple[Callable[[], Awaitable[object]], ...] = (self._read, self._list, self._write, self._scrub)
        async with started(self._directory, is_only_copy=self._is_only_copy) as self._store:
            self._store.registers.report_lost(self._reported.add)
            for use in rng.sample(uses, len(uses)):  # any of them may be the first to meet the page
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
                raise Broken("other registers are lost after a restart")
            if self._backlog() != backlog:
                raise Broken(f"the archive's backlog was {backlog}, and is {self._backlog()} after a restart")
            if (first := await self._store.records.reserve_rounds(1)) <= self._rounds:
                raise Broken(f"round {first} is given out again, after {self._rounds}")

    async def _read(self) -> set[str]:
        """Read all registers; returns the paths of those that are lost."""
        expected = self._registers | {"never written": UNPROMISED}
        found = await asyncio.gather(*map(self._store.registers.read, expected), return_exceptions=True)
        lost = set()
        for (path, register), read in zip(expected.items(), found, strict=True):
            if isinstance(read, RegisterLost):
                lost.add(path)
            elif isinstance(read, BaseException):
                raise read
            elif read != register:
                raise Broken(f"{path!r} is read as something else than was written")
        return lost

    async def _list(self) -> None:
        """A list has all registers, or is refused. The only copy may leave out those that are lost."""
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
            raise Broken(f"a list has {len(listed)} of {len(self._registers)} registers; it may lack {len(spared)}")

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
                raise Broken(f"the scrub was to read {SCRUB_PAGES} pages, and read {count}")
            first += count

    def _check_loss(self, lost: set[str]) -> None:
        if len(lost) > (self._damage.page.lost_max or 0):
            raise Broken(f"{len(lost)} registers are lost, but the page held {self._damage.page.lost_max or 0}")
        if lost != self._reported:
            raise Broken(f"{len(lost)} registers are lost, and the recovery of {len(self._reported)} is asked for")

    async def _await_digests(self, lost: set[str]) -> None:
        """Healing compares digests, which must be those of the registers that are left once they are counted again."""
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
            raise Broken("the page is still damaged after a scrub")
        names = {file.name for file in self._directory.iterdir()} - {f"{DATABASE}-wal", f"{DATABASE}-shm"}
        if names != ({DATABASE, KEPT} if lost and self._is_only_copy else {DATABASE}):
            raise Broken(f"{len(lost)} registers are lost, and the directory holds {sorted(names)}")
        if KEPT in names:
            with closing(apsw.Connection(str(self._directory / KEPT))) as kept:
                if kept.pragma("page_count") < self._damage.page.number:
                    raise Broken("the database that is kept lacks the damaged page")
