"""A benchmark of how far and how fast the simulator shrinks a failing run.

`python -m ci.bench.shrinking` prints a row for each mutant (deliberate bug), from the first seed that exposes it. The
column "seconds" is elapsed time. On a busy machine, compare the CPU seconds instead.
"""

import shutil
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Annotated

import typer

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.shrink.shrinking import BUDGET_S, Shrunk, shrink
from tracegen.amberio.targets.case import Case
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

OPERATIONS_MAX = 12
FAULTS_MAX = 2
SHARE = 0.9


@dataclass(frozen=True)
class ShrinkResult:
    mutant: str
    seed: int | None
    shrunk: Shrunk | None
    cpu_s: float
    why: str = ""

    @property
    def is_small(self) -> bool:
        if self.shrunk is None or self.shrunk.seconds > BUDGET_S + 1:
            return False
        small = self.shrunk.scenario
        return len(small.operations) <= OPERATIONS_MAX and len(small.faults) <= FAULTS_MAX

    def __str__(self) -> str:
        if self.shrunk is None:
            return f"{self.mutant:30}{self.seed or '-':>5}   {self.why}"
        small = self.shrunk.scenario
        operations = f"{self.shrunk.operations_before} -> {len(small.operations)}"
        faults = f"{self.shrunk.faults_before} -> {len(small.faults)}"
        shape = f"{small.cluster.nodes} nodes"
        return (
            f"{self.mutant:30}{self.seed:>5}{operations:>14}{faults:>9}   {shape:9}{self.shrunk.runs:>5}"
            f"{self.shrunk.seconds:>9.1f}{self.cpu_s:>7.1f}{'' if self.is_small else '   TOO BIG, OR TOO LATE'}"
        )


def measure(mutant: str, seeds: int) -> ShrinkResult:
    """Find the first of the seeds 1 to `seeds` that exposes a mutant (deliberate bug), and shrink that run.

    If no run can be found or shrunk, the result's `shrunk` is None and its `why` has the reason.
    """
    directory = Path(tempfile.mkdtemp(prefix="amberio-bench-"))
    try:
        for seed in range(1, seeds + 1):
            outcome = run_case(Case(seed), directory, (mutant,))
            if not outcome.found:
                continue
            if not outcome.kept:
                return ShrinkResult(mutant, seed, None, 0.0, f"nothing to shrink: {outcome.found[0][:80]}")
            began_s = time.process_time()
            try:
                shrunk = shrink(RunPaths(Path(outcome.kept)))
            except HarnessError as error:
                return ShrinkResult(mutant, seed, None, time.process_time() - began_s, str(error)[:80])
            return ShrinkResult(mutant, seed, shrunk, time.process_time() - began_s)
        return ShrinkResult(mutant, None, None, 0.0, f"not shown by {seeds} seeds")
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def main(
    seeds: Annotated[int, typer.Option(help="How many are tried for each mutant.")] = 200,
    jobs: Annotated[int, typer.Option(help="Processes at a time.")] = 2,
    only: Annotated[list[str] | None, typer.Option(help="Only this mutant (repeatable).")] = None,
) -> None:
    """Shrink a failing run of each mutant, and print how small it gets."""
    titles = ("operations", "faults", "on", "runs", "seconds", "CPU s")
    print("{:30}{:>5}{:>14}{:>9}   {:9}{:>5}{:>9}{:>7}".format("mutant", "seed", *titles))
    rows = []
    with ProcessPoolExecutor(jobs, get_context("forkserver")) as pool:
        for row in pool.map(partial(measure, seeds=seeds), only or catalogue.names("cluster")):
            rows.append(row)
            print(row, flush=True)
    small = sum(row.is_small for row in rows)
    print(
        f"\n{small} of {len(rows)} have shrunk to {OPERATIONS_MAX} operations and {FAULTS_MAX} faults at most, "
        f"in {BUDGET_S:g} s each"
    )
    if small < SHARE * len(rows):
        sys.exit(1)


if __name__ == "__main__":
    typer.run(main)
