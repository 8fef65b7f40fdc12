"""Fills a store once for a seed, and tries each damage on a copy of it."""

import asyncio
import shutil
from pathlib import Path
from random import Random

from impl.storage.layout import DATABASE
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.sim.simulation import quiet_logs
from tracegen.systems.amberio.targets.bit_rot.check import fault
from tracegen.systems.amberio.targets.bit_rot.contents import fill
from tracegen.systems.amberio.targets.bit_rot.damage import damages
from tracegen.systems.amberio.targets.case import Case, RunResult
from tracegen.systems.amberio.targets.crash.archive import faults_after_damage


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Try the damages of a seed, up to the first that the store does not cope with."""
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
        if (anomaly := await fault(copy, contents, damage, rng, is_only_copy)) is not None:
            return RunResult.of([f"{damage}{', in the only copy' if is_only_copy else ''}: {anomaly}"], counts)
        shutil.rmtree(copy)
    return RunResult.of([anomaly async for anomaly in faults_after_damage(directory / "archive", rng)], counts)
