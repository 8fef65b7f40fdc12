"""Runs the target `store`: several incarnations on the same disks, each ended by a stop, a kill or a power cut."""

import asyncio
import contextvars
import random
from contextlib import suppress
from typing import Final

from impl.config.limits import AdvancedSettings
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.cluster.sim.small_limits import draw_advanced
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.subsystems.store.damage import try_damaged_files, try_damaged_table, try_wrong_disks
from tracegen.amberio.targets.subsystems.store.machine import Killed, StoreMachine
from tracegen.amberio.targets.subsystems.store.model import StoreModel
from tracegen.amberio.targets.subsystems.store.parts import PartModel
from tracegen.amberio.targets.subsystems.store.workload import ROUND_S, StoreWorkload
from tracegen.backends.sim.loop import OWNER, Owner, SimLoop
from tracegen.core.run_paths import RunPaths

INCARNATIONS: Final = 5
WORK_S: Final = 0.002
"""The maximum simulated duration of work on a thread, and also the maximum delay of its result."""
END_S: Final = 600.0
STEPS_MAX: Final = 500_000


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Test one node's store against the model, with the calls and faults of the case's seed. No files are written."""
    with simulation(seed := case.seed, END_S, STEPS_MAX) as sim:
        rng = sim.rng("store")
        sim.loop.latency = lambda _: WORK_S * rng.random() ** 2
        sim.loop.lateness = lambda _: rng.choice((0, 0, WORK_S * rng.random()))
        is_small = rng.random() < 0.5
        run = _Run(sim.loop, rng, draw_advanced(seed, is_small=is_small, has_few_keys=is_small))
        sim.at_exit(run.let_go)
        errors = sim.errors_of(run.execute())
        return RunResult.of([*run.model.found, *errors], run.model.counts)


class _Run:
    def __init__(self, loop: SimLoop, rng: random.Random, advanced: AdvancedSettings) -> None:
        self.model = StoreModel(rng.choice((3, 8)))
        self._loop = loop
        self._rng = rng
        self._machine = StoreMachine(rng, self.model, advanced)
        self._bodies = PartModel(rng)
        self._session: StoreWorkload | None = None
        self._earlier: dict[str, bytes] = {}

    async def execute(self) -> None:
        for left in reversed(range(INCARNATIONS)):
            owner = self._loop.new_owner("the store")
            context = contextvars.copy_context()
            context.run(OWNER.set, owner)
            await self._loop.create_task(self._live(is_last=not left), context=context)
            self._end(owner, context)
            if self.model.found or self._loop.errors:
                return
            self._meddle()

    def let_go(self) -> None:
        self._loop.let_go()  # first, as tasks may use the disks while they end
        for disk in self._machine.disks.values():
            disk.let_go()
        if self._session is not None:
            self._session.process.store.abandon()
        for disk in self._machine.disks.values():
            disk.close()

    async def _live(self, is_last: bool) -> None:
        """Start the store and run one incarnation's workload.

        Return when it is to end, perhaps with calls in progress.
        """
        rng, process = self._rng, None
        while process is None:
            with suppress(Killed):
                process = await self._machine.start(rng.randrange(8) if rng.random() < 0.3 else None)
        session = self._session = StoreWorkload(self._machine, process, self._bodies, rng)
        await session.begin()
        for _ in range(0 if is_last else rng.randint(1, 2)):
            if self.model.found or not await session.play():
                break
        if not process.failing and rng.random() < 0.2:
            session.corrupt()
        elif not process.failing and rng.random() < 0.2:
            session.leave_free_space(rng.choice(list(process.each)), 0)
        if is_last or rng.random() < 0.3:
            await session.close()
        else:
            await asyncio.wait([load := asyncio.ensure_future(session.load())], timeout=rng.uniform(0, ROUND_S))
            if load.done():
                load.result()

    def _end(self, owner: Owner, context: contextvars.Context) -> None:
        """Kill the store's process, and cut the power half of the time.

        Work that is pending on threads is completed, interrupted or never begun, at random.
        """
        assert self._session is not None
        disks = [self._machine.disks[directory] for directory in self._session.process.each]
        for work in list(owner.working):
            if self._rng.random() < 0.4:
                break
            if self._rng.random() < 0.3:
                for disk in disks:
                    disk.break_off_after(self._rng.randrange(8))
            context.run(work)
        self._loop.kill(owner)
        is_power_cut = self._rng.random() < 0.5
        for disk in disks:
            disk.let_go()
            if is_power_cut:
                disk.cut_power()
        self._session.process.store.abandon()
        self.model.counts["power cuts" if is_power_cut else "kills and stops"] += 1

    def _meddle(self) -> None:
        """While the store is down, try damaged and misconfigured disks, and perhaps replace or restore its own."""
        assert self._session is not None
        machine, rng, process = self._machine, self._rng, self._session.process
        if machine.setup.engine == "memory":
            self._bodies.lose(lambda slot: True)
            return
        if process.full or self.model.has_corrupt_page:
            return
        if machine.setup.engine == "files" and not self.model.corrupt:
            try_damaged_files(machine, self.model, self._earlier, rng)
            self._earlier = {name: content for at in process.each for name, content in machine.disks[at].files()}
        if machine.setup.engine == "sqlite" and rng.random() < 0.2:
            try_damaged_table(machine, self.model, rng)
        try_wrong_disks(machine, self.model, rng)
        machine.shuffle()
        if rng.random() < 0.3:
            old = rng.sample(list(process.each), rng.choice((1, rng.randint(1, len(process.each)))))
            machine.replace(old)
            self._bodies.lose(lambda slot: process.directories[slot] in old)
            self.model.counts["replaced disks"] += len(old)
        elif rng.random() < 0.15:
            machine.restore()
