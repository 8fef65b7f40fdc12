"""Runs many cases of any target: in this process, in several, or on a Dask cluster, with bounded work in flight.

A run's directory is kept only if it is needed. If a Dask worker dies, its cases are run again elsewhere. This is safe:
workers store nothing, and the same case gives the same run.
"""

import gc
import shutil
import tempfile
import traceback
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tracegen.amberio.cluster.checking import HARNESS, own_cpu_s
from tracegen.amberio.mutants.process import call_with, first_line, mutants_here
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.search.workers import Job, Workers

CHUNK_CASES: Final = 10
"""The maximum number of cases that a process runs before it reports them."""
CHUNKS_MIN: Final = 4
"""The minimum number of chunks into which cases are split if possible, so that a few cases still run in parallel."""

Chunk = Sequence[Case]
"""A batch of cases that one worker process runs before it reports their results."""


def run_case(case: Case, runs: Path, mutants: Sequence[str] = (), *, keep: bool = False) -> RunResult:
    """Run and check one case, and return its result. An unexpected exception is returned as a finding.

    Args:
        case: The target, seed and scenario to run.
        runs: The directory below which the run's files are kept if it fails.
        mutants: The deliberate bugs to apply. If they differ from this process's, the case runs in a worker process.
        keep: Whether to keep a passing run too, provided that it exercised enough and TLC can check it.

    Raises:
        HarnessError: This machine cannot run the case's target.
    """
    if tuple(mutants) != mutants_here():
        result: RunResult = call_with(mutants, partial(run_case, case, runs, mutants, keep=keep))
        return result
    began_s = own_cpu_s()
    with tempfile.TemporaryDirectory(
        prefix="amberio-sim-", dir=IN_MEMORY if case.backend == "sim" else None
    ) as scratch:
        run_paths = RunPaths(Path(scratch) / case.name)
        try:
            result = find_target(case.target).simulate(case, run_paths)
        except HarnessError:
            raise
        except Exception:  # one seed must not end a search of thousands
            result = RunResult.of([traceback.format_exc()], by=HARNESS)
        if (result.found and run_paths.root.exists()) or (keep and result.is_adequate and run_paths.run.exists()):
            result = replace(result, kept=str(shutil.move(run_paths.root, _vacated(runs / case.name))))
    gc.collect(1)  # nothing is collected during a simulation, so all of its objects are young
    return replace(result, case=case.name, seed=case.seed, cpu_s=round(own_cpu_s() - began_s, 2))


@dataclass(frozen=True)
class SeedSearch:
    """A runner for many cases, in local processes or on a Dask cluster.

    Attributes:
        runs: The directory below which failing runs are kept.
        mutants: The deliberate bugs to apply in every run.
        jobs: The number of local processes, if there is no Dask cluster.
        cluster: The address of a Dask scheduler, or None to run on this machine.
        keep_all: Whether to keep passing runs too, provided that they exercised enough to count as evidence.
    """

    runs: Path
    mutants: tuple[str, ...] = ()
    jobs: int = 1
    cluster: str | None = None
    keep_all: bool = False

    def results(self, cases: Sequence[Case]) -> Iterator[RunResult]:
        """Run all cases, and yield their results in no particular order. Raises HarnessError if workers fail."""
        if self.cluster is None and self.jobs == 1:
            yield from (run_case(case, self.runs, self.mutants, keep=self.keep_all) for case in cases)
            return
        workers = Workers(self.runs, self.jobs, self.cluster, first_line(self.mutants))
        jobs = (
            Job(f"{each[0].name} to {each[-1].name}", partial(_run_chunk, each, self.keep_all))
            for each in _chunks(cases)
        )
        finished = workers.results(jobs)
        with closing(finished):
            for _, results in finished:
                if isinstance(results, HarnessError):
                    raise results
                yield from (replace(each, kept=each.kept and str(self.runs / each.case)) for each in results)


def _chunks(cases: Sequence[Case]) -> Iterator[Chunk]:
    size = max(1, min(CHUNK_CASES, len(cases) // CHUNKS_MIN))
    return (cases[at : at + size] for at in range(0, len(cases), size))


def _run_chunk(chunk: Chunk, keep: bool, runs: Path) -> list[RunResult]:
    return [run_case(case, runs, mutants_here(), keep=keep) for case in chunk]


def _vacated(directory: Path) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.parent.mkdir(parents=True, exist_ok=True)
    return directory
