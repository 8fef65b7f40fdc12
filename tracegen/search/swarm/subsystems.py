"""Tries seeds of a subsystem that has a simulation of its own, such as volumes."""

import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Protocol, TypeVar

from checker.progress import Progress
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.mutants.process import call_with


class _Judged(Protocol):
    @property
    def found(self) -> Sequence[str]: ...


Outcome = TypeVar("Outcome", bound=_Judged)


def try_seeds(
    name: str,
    simulate: Callable[[int, RunPaths], Outcome],
    seeds: Sequence[int],
    mutants: Sequence[str],
    runs: Path,
    keep: bool,
) -> Iterator[Outcome]:
    """The outcome of each seed; with mutants, up to the first finding. Runs with findings are kept, or all."""
    with Progress(name) as progress:
        for seed in seeds:
            progress.notify(f"seed {seed}")
            run_paths = new_run(runs, f"{name}-{seed}")
            outcome: Outcome = call_with(mutants, simulate, seed, run_paths)
            yield outcome
            if not (outcome.found or keep):
                shutil.rmtree(run_paths.root)
            if outcome.found and mutants:
                return
