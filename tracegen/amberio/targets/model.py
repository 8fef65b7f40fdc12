"""The targets that check generated sequences against the reference model, on one node or on a cluster.

`model` and `model-cluster` run long sequences with many features. `narrow` and `narrow-cluster` run short ones.
"""

import asyncio
from collections import Counter
from typing import Final

from msgspec.structs import replace

from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.narrow import NarrowGenerator
from tracegen.amberio.sequences.run import check_sequence, run_sequence, shrink
from tracegen.amberio.sequences.system import SequenceSystem
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.runner.report import read_faults
from tracegen.runner.run import run

WITHOUT_TLC: Final = "runs without TLC"
"""The name of the counter that is 1 for a run that only the reference model has checked."""


def nodes_of(case: Case) -> int:
    """Return a case's number of nodes. A cluster has three, or for every fourth seed one more than it has replicas."""
    return (3 if case.seed % 4 else 4) if case.target.endswith("-cluster") else 1


def generator_of(case: Case) -> Generator:
    """Return a new generator of a case's steps, which also has the run's setup.

    The case's scenario is a list of names, separated by commas: the features of a long run, or the features and
    operations on which a narrow run focuses. If there are none, the seed draws them.

    Raises:
        HarnessError: The scenario is not a valid list.
    """
    nodes, names = nodes_of(case), str(case.scenario)
    if case.target.startswith("narrow"):
        return NarrowGenerator(case.seed, nodes, [*filter(None, names.split(","))])
    return Generator(Setup.named(case.seed, nodes, names) if names else Setup.draw(case.seed, nodes))


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run a case's sequence against the reference model, write the run directory, and return the checked result."""
    setup = (generator := generator_of(case)).setup
    if case.backend != "sim":
        if isinstance(generator, NarrowGenerator):
            raise HarnessError(f"the target {case.target} runs only in the simulator; use the target model")
        system = SequenceSystem.of(setup)
        scenario = system.bound(Scenario("", "", seed=case.seed))
        return RunResult(verdict=asyncio.run(run(system, scenario, run_paths, backend=case.backend)))
    sequence = run_sequence(setup, generator, run_paths)
    faults = read_faults(run_paths) if run_paths.run.exists() else []
    if not setup.is_traced:
        run_paths.run.unlink(missing_ok=True)  # there is nothing for TLC
    if run_paths.run.exists() and not (case.may_skip_tlc and setup.nodes == 1):
        verdict, reached = check_run(run_paths)
        result = RunResult(verdict=verdict, counts={**+sequence.counts, "events": verdict.events}, reached=reached)
    else:
        result = RunResult.of([sequence.failure] if sequence.failure else [], {**+sequence.counts, WITHOUT_TLC: 1})
    outcomes = {(each.step.operation, each.reply.error) for each in sequence.observed if each.step.number}
    return replace(
        result,
        injected=Counter(fault.kind for fault in faults),
        effective=Counter(fault.kind for fault in faults if fault.took_effect),
        exercised=frozenset((*setup.features, *(operation for operation, error in outcomes if not error))),
        errors=frozenset((operation, error) for operation, error in outcomes if error),
    )


def shrunk_test(case: Case) -> str:
    """Return the source of a short test that fails like this case, or "" if the case passes."""
    generator = generator_of(case)
    result = check_sequence(generator.setup, generator)
    return shrink(result).as_test() if result.failure else ""
