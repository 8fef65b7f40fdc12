"""Runs a workload on a recording disk, and starts the store on each state that a crash may have left."""

import asyncio
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Final

import msgspec

from impl.storage.engines import ENGINES
from tracegen.backends.disk.power import MountedDisk
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.systems.amberio.sim.crash_states import Crash, crashes, describe
from tracegen.systems.amberio.sim.recorder import Operation
from tracegen.systems.amberio.sim.simulation import quiet_logs
from tracegen.systems.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.systems.amberio.targets.crash import log_files
from tracegen.systems.amberio.targets.crash.check import faults
from tracegen.systems.amberio.targets.crash.log_engine import SUBJECTS, Subject
from tracegen.systems.amberio.targets.crash.witness import Witness
from tracegen.systems.amberio.targets.crash.workload import Workload, make_old

NODE: Final = "n1"
"""The name of the data directory, which the server creates itself."""
STEPS: Final = 12
STEPS_AFTER_MIGRATION: Final = 2
SEEDS: Final = range(1, 4)
SCENARIOS: Final = {
    **{
        name: TargetScenario(f"A new disk of the engine {name}.", SEEDS)
        for name, kind in ENGINES.items()
        if kind.is_durable
    },
    "migration": TargetScenario("A disk in an older format, which is migrated first.", SEEDS),
    "log-tier": TargetScenario("The pager, the engine and the log of the log tier.", SEEDS),
}

Check = Callable[[Path, int], Awaitable[list[str]]]
"""What is wrong with the disk in this directory, after a workload got this many answers."""


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run a workload, and check what crashes may leave of it. Raises HarnessError without FUSE."""
    quiet_logs()
    counts = Counter[str]()
    if case.scenario == "log-tier":
        results = (asyncio.run(_try_log_tier(subject, case.seed, counts)) for subject in SUBJECTS)
        return RunResult.of(next(filter(None, results), []), counts)
    return RunResult.of(asyncio.run(_try_store(str(case.scenario), case.seed, counts)), counts)


async def _try_store(scenario: str, seed: int, counts: Counter[str]) -> list[str]:
    """Run the workload of a store, on a new disk or one in an old format, and try its crashes."""
    is_migration = scenario == "migration"
    engine = "sqlite" if is_migration else scenario
    async with recorded_disk() as (mountpoint, operations):
        witness = Witness(mountpoint)
        if is_migration:
            make_old(mountpoint / NODE, witness)
        witness.begin()
        workload = Workload(mountpoint / NODE, witness, Random(seed), engine)
        await workload.run(STEPS_AFTER_MIGRATION if is_migration else STEPS)

    async def check(directory: Path, answers: int) -> list[str]:
        return await faults(directory / NODE, engine, witness, witness.owed(answers))

    return await _try_crashes(operations, check, counts)


async def _try_log_tier(subject: Subject, seed: int, counts: Counter[str]) -> list[str]:
    async with recorded_disk() as (mountpoint, operations):
        expected, wrong = log_files.work(subject, mountpoint, seed)

    async def check(directory: Path, answers: int) -> list[str]:
        return log_files.faults(subject, directory, expected[answers:])

    return wrong or await _try_crashes(operations, check, counts)


@asynccontextmanager
async def recorded_disk() -> AsyncIterator[tuple[Path, list[Operation]]]:
    """The mount point of a new disk, and a list that has the disk's operations once the context is left."""
    operations: list[Operation] = []
    with tempfile.TemporaryDirectory(prefix="amberio-crash-") as name:
        backing_store, mountpoint, log, file = (Path(name, each) for each in ("backing", "mount", "log", "operations"))
        disk = MountedDisk(
            "tracegen.systems.amberio.targets.crash.recording", backing_store, mountpoint, log, (str(file),)
        )
        await disk.mount()
        try:
            yield mountpoint, operations
        finally:
            await disk.unmount()
        operations += msgspec.msgpack.decode(file.read_bytes(), type=list[Operation])


async def _try_crashes(operations: Sequence[Operation], check: Check, counts: Counter[str]) -> list[str]:
    """Check each distinct state that a crash may leave of these operations, up to the first that is wrong."""
    counts["calls"] += len(operations)
    states: dict[object, Crash] = {}
    for crash in crashes(operations):
        counts["crashes"] += 1
        states[crash.image.contents()] = crash  # the last such crash, as most must be durable by then
    for crash in states.values():
        counts["states"] += 1
        with tempfile.TemporaryDirectory(prefix="amberio-crash-", dir=IN_MEMORY) as directory:
            crash.image.write_to(Path(directory))
            found = await check(Path(directory), crash.answers)
        if found:
            before = describe(operations[crash.after]) if crash.after < len(operations) else "the end"
            return [*found, f"after a crash before call {crash.after}, {before}, which left {crash.left}"]
    return []
