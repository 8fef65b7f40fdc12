"""Runs a workload on a recording disk, and starts the store on each state that a crash may have left."""

import asyncio
import shutil
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import msgspec

from tracegen.backend.sim.logs import quiet_logs
from tracegen.crash.check import faults
from tracegen.crash.recorder import Operation
from tracegen.crash.states import Crash, crashes, describe
from tracegen.crash.witness import Witness
from tracegen.crash.workload import Workload, make_old
from tracegen.disk.power import MountedDisk
from tracegen.mutants.process import call_with, mutants_here

MEMORY: Final = Path("/dev/shm")
"""Where the states are written: in memory, so that syncs take no time."""
NODE: Final = "n1"
"""The name of the data directory, which the server creates itself."""
STEPS: Final = 12
STEPS_AFTER_MIGRATION: Final = 2


class Fault(msgspec.Struct, frozen=True):
    """What is wrong after a crash: the call before which it came, and what it left of the earlier calls."""

    before: str
    left: str
    says: str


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
    with tempfile.TemporaryDirectory(prefix="amberio-crash-") as directory:
        operations, witness = await record(Path(directory), seed, is_migration, engine)
    tested = Outcome(seed, is_migration, len(operations), 0, 0, [], engine)
    states: dict[object, Crash] = {}
    for crash in crashes(operations):
        tested.crashes += 1
        states[crash.image.contents()] = crash  # the last such crash, as most must be durable by then
    for crash in states.values():
        tested.states += 1
        for text in await _faults(crash, engine, witness):
            before = describe(operations[crash.after]) if crash.after < len(operations) else "the end"
            tested.faults.append(Fault(f"call {crash.after}, {before}", crash.left, text))
        if is_first_enough and tested.faults:
            break
    return tested


def _try_there(seed: int, is_migration: bool, mutant: str | None, is_first_enough: bool, engine: str) -> Outcome:
    quiet_logs()
    return asyncio.run(try_seed(seed, is_migration, mutant, is_first_enough, engine))


async def record(directory: Path, seed: int, is_migration: bool, engine: str) -> tuple[Sequence[Operation], Witness]:
    """Run the workload, on a new disk or one in an old format. Returns its disk operations and its witness."""
    mountpoint, file = directory / "mount", directory / "operations"
    disk = MountedDisk("tracegen.crash.recording", directory / "platter", mountpoint, directory / "log", (str(file),))
    await disk.mount()
    try:
        witness = Witness(mountpoint)
        if is_migration:
            make_old(mountpoint / NODE, witness)
        witness.begin()
        workload = Workload(mountpoint / NODE, witness, Random(seed), engine)
        await workload.run(STEPS_AFTER_MIGRATION if is_migration else STEPS)
    finally:
        await disk.unmount()
    return msgspec.msgpack.decode(file.read_bytes(), type=list[Operation]), witness


async def _faults(crash: Crash, engine: str, witness: Witness) -> list[str]:
    directory = Path(tempfile.mkdtemp(prefix="amberio-crash-", dir=MEMORY if MEMORY.is_dir() else None))
    try:
        crash.image.write_to(directory)
        return await faults(directory / NODE, engine, witness, witness.owed(crash.answers))
    finally:
        shutil.rmtree(directory)
