"""Fills a store once for a seed, and tries each damage on a copy of it."""

import asyncio
import shutil
import tempfile
from pathlib import Path
from random import Random

import msgspec

from impl.storage.layout import DATABASE
from tracegen.mutants.process import call_with, mutants_here
from tracegen.systems.amberio.sim.simulation import quiet_logs
from tracegen.systems.amberio.targets.crash.archive import faults_after_damage
from tracegen.systems.amberio.targets.crash.rot.check import fault
from tracegen.systems.amberio.targets.crash.rot.contents import fill
from tracegen.systems.amberio.targets.crash.rot.damage import damages
from tracegen.systems.amberio.targets.crash.run import MEMORY


class Outcome(msgspec.Struct):
    """The result of one seed: the size of its database, how many damages were tried, and what went wrong after them."""

    seed: int
    size_bytes: int
    damages: int
    faults: list[str]

    def __str__(self) -> str:
        return f"seed {self.seed}, a database of {self.size_bytes:,} bytes: {self.damages} damaged pages tried"


def try_seed(seed: int, mutant: str | None = None, is_first_enough: bool = False) -> Outcome:
    """Try the damages of a seed. With a mutant, this runs in a separate process that has the mutant."""
    mutants = () if mutant is None else (mutant,)
    if mutants != mutants_here():
        found: Outcome = call_with(mutants, try_seed, seed, mutant, is_first_enough)
        return found
    quiet_logs()
    with tempfile.TemporaryDirectory(prefix="amberio-rot-", dir=MEMORY) as directory:
        return asyncio.run(_try(Path(directory), seed, is_first_enough))


async def _try(directory: Path, seed: int, is_first_enough: bool) -> Outcome:
    rng, whole, copy = Random(seed), directory / "whole", directory / "copy"
    whole.mkdir()
    contents = await fill(whole, rng)
    tested = Outcome(seed, (whole / DATABASE).stat().st_size, 0, [])
    for damage in damages(whole / DATABASE, rng):
        tested.damages += 1
        is_only_copy = (seed + tested.damages) % 2 == 0
        shutil.copytree(whole, copy)
        if (says := await fault(copy, contents, damage, rng, is_only_copy)) is not None:
            tested.faults.append(f"{damage}{', in the only copy' if is_only_copy else ''}: {says}")
            if is_first_enough:
                break
        shutil.rmtree(copy)
    tested.faults += [says async for says in faults_after_damage(directory / "archive", rng)]
    return tested
