"""The functions that run a sequence in the simulator, and reduce a failing sequence to a short test."""

import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.verdict import Anomaly
from checker.verdict.identity import PROBLEM, gist
from tracegen.amberio.cluster.checking import FailedRun, check_run, own_cpu_s
from tracegen.amberio.model.oracle import Observation
from tracegen.amberio.model.request import is_read
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.system import SequenceSystem
from tracegen.amberio.sequences.workload import as_test, kind_of
from tracegen.core.ddmin import ddmin
from tracegen.core.run_paths import IN_MEMORY, RunPaths

SHRINK_RUNS_MAX: Final = 300
SHRINK_CPU_S_MAX: Final = 300.0
"""The limit on the processor time for shrinking a failure.

One run of a cluster can take half a minute, so the number of runs alone does not bound the time.
"""


@dataclass(frozen=True)
class SequenceResult:
    """The outcome of running a sequence in the simulator.

    Attributes:
        steps: The steps that were taken, up to any failure.
        failure: The description of what went wrong, or "" if the run passed.
        kind: A value that is equal for failures with the same cause.
        observed: The completed steps with their responses.
        counts: Statistics by name, such as "operations".
    """

    setup: Setup
    steps: Sequence[Step]
    failure: str
    kind: object
    observed: Sequence[Observation]
    counts: Counter[str]

    def as_test(self) -> str:
        """Return the source of a Python test module that replays this run, and so reproduces any failure."""
        return as_test(self.setup, self.steps)


def run_sequence(
    setup: Setup, steps: Sequence[Step] | Generator | None = None, run_paths: RunPaths | None = None
) -> SequenceResult:
    """Run steps on a simulated cluster, and check each response against the reference model.

    A failure is reported in the result, and not raised. Traces are not checked; see `check_sequence`.

    Args:
        steps: A list of steps, a generator, or None to generate steps from the setup's seed.
        run_paths: The directory for the run's files. If it is None, the files are discarded.
    """
    if run_paths is None:
        with tempfile.TemporaryDirectory(dir=IN_MEMORY) as scratch:
            return run_sequence(setup, steps, RunPaths(Path(scratch)))
    steps = Generator(setup) if steps is None else steps
    workload, problems = SequenceSystem.of(setup).simulate(setup, steps, run_paths)
    driver, failure = workload.driver, "\n".join(problems[:3])
    kind = workload.kind or kind_of(failure.strip().rpartition("\n")[2])
    return SequenceResult(setup, driver.taken, failure, kind, driver.requests.observed, driver.requests.counts)


def check_sequence(setup: Setup, steps: Sequence[Step] | Generator | None = None) -> SequenceResult:
    """Run steps in the simulator, and check the responses against the model and the traces against the TLA+ spec.

    If `steps` is None, steps are generated from the setup's seed. A failure is reported in the result, and not raised.
    """
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as scratch:
        result = run_sequence(setup, steps, run_paths := RunPaths(Path(scratch)))
        if result.failure or not setup.is_traced or not (anomalies := check_run(run_paths)[0].anomalies):
            return result
    return replace(result, failure=anomalies[0].explanation, kind=kind_of(anomalies[0].name))


def replay(setup: Setup, *steps: Step) -> None:
    """Run the given steps on a simulated cluster as a test, and read everything back at the end.

    Raises:
        FailedRun: The reference model does not allow a response, or the TLA+ spec does not allow the traces.
    """
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as scratch:
        failure = run_sequence(setup, steps, run_paths := RunPaths(Path(scratch))).failure
        anomalies = [Anomaly(PROBLEM, failure)] if failure else []
        if setup.is_traced and (run_paths.run.exists() or not failure):
            anomalies += check_run(run_paths)[0].anomalies
    if anomalies:
        raise FailedRun(anomalies[0].explanation, anomalies)


def shrink(failing: SequenceResult) -> SequenceResult:
    """Rerun a failed sequence with fewer steps, parameters and features, and return the smallest failure found.

    Only failures with the same `kind` and `gist` count. `SHRINK_RUNS_MAX` and `SHRINK_CPU_S_MAX` limit the search.
    """
    best, runs, end_s = failing, iter(range(SHRINK_RUNS_MAX)), own_cpu_s() + SHRINK_CPU_S_MAX

    def fails(steps: Sequence[Step], setup: Setup | None = None) -> bool:
        nonlocal best
        if next(runs, None) is None or own_cpu_s() >= end_s:
            return False
        result = check_sequence(setup or best.setup, steps)
        if (result.kind, gist(result.failure)) != (failing.kind, gist(failing.failure)):
            return False
        best = result
        return True

    refused = {each.step.number for each in failing.observed if each.reply.error}
    *before, last = failing.steps
    fails([*(step for step in before if step.number not in refused and not is_read(step.name)), last])
    *before, last = best.steps
    ddmin(before, lambda kept: fails([*kept, last]))
    fails(best.steps[:-1])
    ddmin(best.setup.features, lambda kept: fails(best.steps, replace(best.setup, features=tuple(kept)).permitted()))
    for number, name in [(step.number, name) for step in best.steps for name in step.arguments]:
        fails([step.but(**{name: None}) if step.number == number else step for step in best.steps])
    return best
