"""Runs and checks one case of any target of the simulator. The run's directory is kept only if it is needed."""

import gc
import shutil
import tempfile
import traceback
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from tracegen.amberio.cluster.checking import HARNESS, own_cpu_s
from tracegen.amberio.mutants.process import call_with, mutants_here
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY, RunPaths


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


def _vacated(directory: Path) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.parent.mkdir(parents=True, exist_ok=True)
    return directory
