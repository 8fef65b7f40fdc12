"""Runs a workload on a recording disk, and starts the store on each state that a crash may have left."""

import asyncio
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import msgspec

from tracegen.backends.disk.power import MountedDisk
from tracegen.mutants.process import call_with, mutants_here
from tracegen.systems.amberio.sim.crash_states import Crash, crashes, describe
from tracegen.systems.amberio.sim.recorder import Operation
from tracegen.systems.amberio.sim.simulation import quiet_logs
from tracegen.systems.amberio.targets.crash import log_files
from tracegen.systems.amberio.targets.crash.check import faults
from tracegen.systems.amberio.targets.crash.log_engine import SUBJECTS, Subject
from tracegen.systems.amberio.targets.crash.witness import Witness
from tracegen.systems.amberio.targets.crash.workload import Workload, make_old

MEMORY: Final = "/dev/shm" if Path("/dev/shm").is_dir() else None
"""Where the states are written: in memory, so that syncs take no time."""
NODE: Final = "n1"
"""The name of the data directory, which the server creates itself."""
STEPS: Final = 12
STEPS_AFTER_MIGRATION: Final = 2
LOG_TIER: Final = "log-tier"
"""Stands in the place of an engine's name for the files of the log tier."""

Check = Callable[[Path, int], Awaitable[list[str]]]
"""What is wrong with the disk in this directory, after a workload got this many answers."""


class Fault(msgspec.Struct, frozen=True):
    """What is wrong after a crash: the call before which it came, and what it left of the earlier calls."""

    before: str
    left: str
    says: str

    def __str__(self) -> str:
        return f"{self.says}\n    after a crash before {self.before}, which left {self.left}"


class Outcome(msgspec.Struct):
    """The result of one workload: calls that changed its disk, crashes tried, and distinct states that they left.

    If a state has faults, all of them are listed.
    """

    seed: int
    is_migration: bool
    calls: int
    crashes: int
    states: int
    faults: list[Fault]
    engine: str

    def __str__(self) -> str:
        return (
            f"seed {self.seed}, {kind_of(self.engine, self.is_migration)}: {self.calls} calls, "
            f"{self.crashes:,} crashes, {self.states:,} different states tried"
        )


def kind_of(engine: str, is_migration: bool) -> str:
    """A workload in words."""
    return "a migration" if is_migration else f"a new disk of {engine}"


async def try_seed(
    seed: int, is_migration: bool, mutant: str | None = None, is_first_enough: bool = False, engine: str = "sqlite"
) -> Outcome:
    """Run the workload of a seed, and check what crashes may leave of it. Raises HarnessError without FUSE.

    With a mutant, it runs in a separate process that has the mutant.
    """
    mutants = () if mutant is None else (mutant,)
    if mutants != mutants_here():
        there = partial(call_with, mutants, _try_there, seed, is_migration, mutant, is_first_enough, engine)
        found: Outcome = await asyncio.to_thread(there)
        return found
    tested = Outcome(seed, is_migration, 0, 0, 0, [], engine)
    if engine != LOG_TIER:
        await _try_store(tested, is_first_enough)
    for subject in SUBJECTS if engine == LOG_TIER else ():
        await _try_log_tier(tested, subject, is_first_enough)
    return tested


def _try_there(seed: int, is_migration: bool, mutant: str | None, is_first_enough: bool, engine: str) -> Outcome:
    quiet_logs()
    return asyncio.run(try_seed(seed, is_migration, mutant, is_first_enough, engine))


async def _try_store(tested: Outcome, is_first_enough: bool) -> None:
    """Run the workload of a store, on a new disk or one in an old format, and try its crashes."""
    async with recorded_disk() as (mountpoint, operations):
        witness = Witness(mountpoint)
        if tested.is_migration:
            make_old(mountpoint / NODE, witness)
        witness.begin()
        workload = Workload(mountpoint / NODE, witness, Random(tested.seed), tested.engine)
        await workload.run(STEPS_AFTER_MIGRATION if tested.is_migration else STEPS)

    async def check(directory: Path, answers: int) -> list[str]:
        return await faults(directory / NODE, tested.engine, witness, witness.owed(answers))

    await _try_crashes(tested, operations, check, is_first_enough)


async def _try_log_tier(tested: Outcome, subject: Subject, is_first_enough: bool) -> None:
    async with recorded_disk() as (mountpoint, operations):
        expected, wrong = log_files.work(subject, mountpoint, tested.seed)
    tested.faults += [Fault("the end", "everything", text) for text in wrong]

    async def check(directory: Path, answers: int) -> list[str]:
        return log_files.faults(subject, directory, expected[answers:])

    if not wrong:
        await _try_crashes(tested, operations, check, is_first_enough)


@asynccontextmanager
async def recorded_disk() -> AsyncIterator[tuple[Path, list[Operation]]]:
    """The mount point of a new disk, and a list that has the disk's operations once the context is left."""
    operations: list[Operation] = []
    with tempfile.TemporaryDirectory(prefix="amberio-crash-") as name:
        backing_store, mountpoint, log, file = (Path(name, each) for each in ("platter", "mount", "log", "operations"))
        disk = MountedDisk(
            "tracegen.systems.amberio.targets.crash.recording", backing_store, mountpoint, log, (str(file),)
        )
        await disk.mount()
        try:
            yield mountpoint, operations
        finally:
            await disk.unmount()
        operations += msgspec.msgpack.decode(file.read_bytes(), type=list[Operation])


async def _try_crashes(tested: Outcome, operations: Sequence[Operation], check: Check, is_first_enough: bool) -> None:
    """Check each distinct state that a crash may leave of these operations, and add the results to `tested`."""
    tested.calls += len(operations)
    states: dict[object, Crash] = {}
    for crash in crashes(operations):
        tested.crashes += 1
        states[crash.image.contents()] = crash  # the last such crash, as most must be durable by then
    for crash in states.values():
        if is_first_enough and tested.faults:
            return
        tested.states += 1
        with tempfile.TemporaryDirectory(prefix="amberio-crash-", dir=MEMORY) as directory:
            crash.image.write_to(Path(directory))
            found = await check(Path(directory), crash.answers)
        before = describe(operations[crash.after]) if crash.after < len(operations) else "the end"
        tested.faults += [Fault(f"call {crash.after}, {before}", crash.left, text) for text in found]
