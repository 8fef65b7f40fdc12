"""The workload of a store's incarnation: rounds of concurrent calls, each with one kind of fault and an audit."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from impl.base.errors import DiskFull
from impl.base.model import UNPROMISED
from impl.storage.files import CHECKPOINT_S
from tracegen.amberio.targets.subsystems.store.audit import audit, audit_log, audit_while_corrupt, expect_refused
from tracegen.amberio.targets.subsystems.store.damage import corrupt_page, corrupt_table_rows
from tracegen.amberio.targets.subsystems.store.machine import StoreMachine, StoreProcess
from tracegen.amberio.targets.subsystems.store.model import PATHS
from tracegen.amberio.targets.subsystems.store.parts import PartCalls, PartModel
from tracegen.amberio.targets.subsystems.store.records import RecordCalls
from tracegen.amberio.targets.subsystems.store.registers import RegisterCalls, StepKind
from tracegen.amberio.targets.subsystems.store.watermarks import WatermarkCalls

CALLERS: Final = 4
CALLS: Final = 10
"""The number of calls that each caller makes in a round."""
PAUSE_S: Final = 0.002
ROUND_S: Final = 0.04
"""The approximate duration of a round."""
FREE_BYTES: Final = (0, 0, 5000, 40_000)
DELETES: Final = 30
"""The number of deletes and similar steps that are tried on a full disk. Together they write more than its reserve."""
FAILING_TICKS: Final = 200
"""The number of times that a failing disk is polled in a round, so that it can be healed after a single error."""
TAKEN_WHEN_FULL: Final[tuple[StepKind, ...]] = ("delete", "delete", "forget", "refuse", "promise")
SHORT_BYTES: Final = 3 * 1024 * 1024
"""The free space of a disk that is short of space. It suffices for a round only if the engine's log stays short."""
SCRUB_ROWS: Final = 5
SCRUB_PAGES: Final = 16


class StoreWorkload:
    """The driver that subjects one started store to concurrent calls and faults, and records anomalies in the model."""

    def __init__(self, machine: StoreMachine, process: StoreProcess, bodies: PartModel, rng: random.Random) -> None:
        self.process = process
        self._machine = machine
        self._model = process.model
        self._rng = rng
        self._marks = WatermarkCalls(process)
        self._registers = registers = RegisterCalls(process, self._marks, rng)
        self._records = records = RecordCalls(process, registers, rng)
        self._parts = PartCalls(machine, process, bodies, rng)
        self._ballast_bytes = 0
        self._calls: dict[Callable[[], Awaitable[None]], int] = {
            **{registers.step: 20, registers.burst: 5, registers.read: 10, registers.await_steps: 2},
            **{registers.fail_to_decide: 1, records.raise_floors: 2, records.catch_up: 2, records.agree: 2},
            **dict.fromkeys((records.learn, records.reserve_rounds), 1),
        }

    async def begin(self) -> None:
        """Resolve any full disk or corruption that the previous incarnation has left, and audit the store."""
        if self.process.full:
            await self._free_space()
        if self._model.corrupt or self._model.has_corrupt_page:
            await self._while_corrupt()
        await self._audit()

    async def play(self) -> bool:
        """Run one round of calls under a random fault, and audit the store.

        Returns:
            Whether another round can follow. False means that a disk has failed, so that the store must restart.
        """
        rounds = (self._keep_logs_short, self._delete_when_full, self._bit_rot, *[self._fill, self._fail] * 2)
        if self._rng.random() < 0.5:
            self._marks.fall_due()
        await self._rng.choice(rounds)()
        if not self.process.serving:
            self._model.expect(
                self.process.store.disks.failed.is_set(), "no disk is in service, but the store keeps running"
            )
            await expect_refused(self.process, self.process.store.registers.read(PATHS[0]), "a read")
            return False
        await self._audit()
        return not self.process.failing

    async def load(self) -> None:
        """Run one round's concurrent calls of all kinds, and wait for them.

        As in a real node, only one task persists the watermarks, and only one task writes the counter.
        """
        calls, weights = list(self._calls), list(self._calls.values())
        await asyncio.gather(
            *(self._keep_calling(lambda: self._rng.choices(calls, weights)[0](), CALLS) for _ in range(CALLERS)),
            self._keep_calling(self._registers.query, 2 * CALLS),
            self._keep_calling(self._parts.call, 3 * CALLS),
            self._keep_calling(lambda: self._rng.choice((self._marks.keep, self._records.remember))(), 2),
        )

    async def close(self) -> None:
        """Start a few steps, close the store, and check that it answered all of them before it closed."""
        for _ in range(self._rng.randrange(6)):
            self._registers.begin()
        await self._parts.store.close()
        async with self.process.may_fail():  # APSW propagates a simulated disk's error from the last checkpoint
            await self.process.store.close()
            self._model.expect(not self._registers.pending, "the store is closed, and steps have no answer")

    async def _keep_calling(self, call: Callable[[], Awaitable[None]], times: int) -> None:
        for _ in range(times):
            await asyncio.sleep(self._rng.choice((0, PAUSE_S * CALLS / times * self._rng.random())))
            if self.process.serving and not self._model.found:
                await call()

    async def _audit(self) -> None:
        if not self._model.corrupt:
            await audit(self.process, self._machine.cache_bytes, self._rng)
        await self._records.audit()
        await self._parts.audit()
        self._marks.audit()
        for path in self._rng.sample(PATHS, len(PATHS) // 2):  # the others stay cold
            await self._registers.read(path)
        if not self.process.failing and self._rng.random() < 0.3:
            await self._marks.stay_when_idle()

    # -- disks that are short of space, or full

    async def _keep_logs_short(self) -> None:
        """Run a round, and check that each engine's log stays within its bound, which is lower when space is short."""
        process, is_short = self.process, self._rng.random() < 0.5
        for directory in process.each if is_short else ():
            self._machine.disks[directory].leave_free_space(SHORT_BYTES)
        await process.free_space.measure()
        self._model.expect_equal("the full disks, while there is free space", process.free_space.full, set())
        await self.load()
        await self._records.remember()  # a checkpoint that has failed is tried again after the next commit
        await asyncio.sleep(2 * CHECKPOINT_S)
        for directory in process.each:
            audit_log(process, self._machine.disks[directory], directory, is_short=is_short)
            self._machine.disks[directory].leave_free_space(None)

    async def _fill(self) -> None:
        async def fill() -> None:
            await asyncio.sleep(self._rng.uniform(0, ROUND_S / 2))
            self.leave_free_space(self._rng.choice(list(self.process.each)), self._rng.choice(FREE_BYTES))

        await asyncio.gather(self.load(), fill())
        await self._free_space()

    async def _delete_when_full(self) -> None:
        """Fill all disks, and check that they are reported as full but accept deletes, even while they refuse puts."""
        process = self.process
        for directory in process.each:
            self.leave_free_space(directory, 0)
        await process.free_space.measure()
        self._model.expect_equal("the full disks", process.free_space.full, set(process.store.disks.health))
        for _ in range(DELETES):
            puts = [self._registers.begin(path, "put") for path in self._rng.choices(PATHS, k=2)]
            path = self._rng.choice([path for path, rows in self._model.history.items() if rows == [None]] or PATHS)
            kind = self._rng.choice(TAKEN_WHEN_FULL)
            if kind == "promise" and self._model.rows.get(path, UNPROMISED).head is None:
                kind = "delete"  # a promise would need a new row
            refusal, *_ = await asyncio.gather(self._registers.begin(path, kind), *puts)
            self._model.expect(not isinstance(refusal, DiskFull), f"a full disk refuses a step of the kind {kind}")
            for directory in process.each:
                has_free_space = process.free_space.has_space_for_parts(directory)
                is_short = self._machine.spaces[directory].is_short
                self._model.expect(not (has_free_space and is_short), "parts may take the space of the reserve")
        await self._free_space()

    def leave_free_space(self, directory: Path, free_bytes: int) -> None:
        """Fill a disk, as another program might, until only `free_bytes` are free."""
        self.process.full.add(directory)
        if self._machine.setup.engine == "memory":
            taken_bytes = self.process.budget.free_bytes() - free_bytes
            self.process.budget.take(taken_bytes)
            self._ballast_bytes += taken_bytes
        else:
            self._machine.disks[directory].leave_free_space(free_bytes)

    async def _free_space(self) -> None:
        process = self.process
        await process.store.registers.await_steps()
        process.budget.take(-self._ballast_bytes)
        self._ballast_bytes = 0
        for directory in process.full:
            self._machine.disks[directory].leave_free_space(None)
        process.full.clear()
        self._model.expect(
            all(map(process.free_space.has_space_for_parts, process.each)), "there is free space, but not for parts"
        )
        await process.free_space.measure()
        self._model.expect_equal("the full disks, once there is free space", process.free_space.full, set())
        is_short = any(self._machine.spaces[directory].is_short for directory in process.each)
        self._model.expect(not is_short, "the reserve is not restored once there is free space")

    # -- failing and corrupt disks

    async def _fail(self) -> None:
        directory = self._rng.choice(list(self.process.each))
        disk = self._machine.disks[directory]

        async def fail() -> None:
            await asyncio.sleep(self._rng.uniform(0, ROUND_S))
            self.process.failing.add(directory)
            disk.is_failing = self._machine.setup.engine != "memory"
            last = disk.refusals + self._rng.choice((1, 1, 5))
            for _ in range(FAILING_TICKS):
                await asyncio.sleep(ROUND_S / FAILING_TICKS)
                if disk.refusals >= last:
                    break
            disk.is_failing = False

        failed_syncs = disk.failed_syncs
        await asyncio.gather(self.load(), fail())
        if disk.failed_syncs > failed_syncs:
            await asyncio.sleep(ROUND_S)
            self._model.expect(directory not in self.process.serving, "a disk is in service after a failed sync")

    def corrupt(self) -> None:
        """Corrupt a few random rows or one database page. The store must be idle."""
        self._rng.choice((corrupt_table_rows, corrupt_table_rows, corrupt_page))(self._machine, self.process, self._rng)

    async def _bit_rot(self) -> None:
        self.corrupt()
        await self._while_corrupt()

    async def _walk_while_corrupt(self) -> None:
        """Check that each corrupt row that a scan finds is then either rewritten or reported as lost."""
        store = self.process.store
        walk = self._rng.choice((store.queries.registers_with_parts, store.queries.tombstones))
        detected = {row.path for row in (await walk("", len(PATHS))).corrupt}
        await asyncio.sleep(ROUND_S)
        left = (
            detected.intersection(row.path for row in (await walk("", len(PATHS))).corrupt) - self._registers.reported
        )
        self._model.expect(not left or self.process.may_shed, f"a scan has found the corrupt rows {left}, to no effect")

    async def _while_corrupt(self) -> None:
        """Audit and scrub a store with corrupt rows, and recover the rows that it reports as lost.

        After the scrub, each corrupt row must have been either rewritten from memory or reported.
        """
        await audit_while_corrupt(self.process, self._rng)
        await self._walk_while_corrupt()
        if self._rng.random() < 0.5:
            await self.load()
        first = 0
        while pages := await self.process.store.queries.check_file(first, SCRUB_PAGES):
            first += pages
        unread = [each.number for each in self.process.each.values() if each.engine.check_file(first, 1)[0]]
        self._model.expect_equal("the disks with pages that a scrub has not reached", unread, [])
        self._model.has_corrupt_page = False
        after: str | None = ""
        while after is not None:
            after = (await self.process.store.queries.check_page(after, SCRUB_ROWS)).next_after
            await self.process.store.registers.await_steps()
        for path in sorted(self._model.corrupt & self._registers.reported):
            await self._registers.begin(path, "put", recovers=True)
        self._model.expect(self._model.corrupt.isdisjoint(self._registers.reported), "a lost row cannot be recovered")
        self._model.corrupt.clear()
        self._registers.reported.clear()
        await asyncio.sleep(ROUND_S)  # after a rebuild, the digests are counted again
