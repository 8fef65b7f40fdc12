"""The targets `model` and `model-cluster`, which check generated sequences against the reference model.

A sequence of operations runs on one node or on a cluster, and TLC checks its traces.
"""

import asyncio
from collections import Counter

from msgspec.structs import replace

from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.sequences.directed import DirectedGenerator
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import STEPS, Generator
from tracegen.amberio.sequences.goals import Goal, reached_by
from tracegen.amberio.sequences.run import check_sequence, run_sequence, shrink
from tracegen.amberio.sequences.system import SequenceSystem
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.runner.report import read_faults
from tracegen.runner.run import run


def setup_of(case: Case) -> Setup:
    """Return the seed, the number of nodes and the features with which a case's sequence runs.

    If the case has a plan, the plan decides. Otherwise the case's scenario lists the features, separated by commas, or
    the seed draws them. A cluster has three nodes, or four for every fourth seed, so that it has more nodes than
    replicas.

    Raises:
        HarnessError: The scenario is not a valid list of features.
    """
    if case.plan:
        return Setup(case.plan.seed, case.plan.nodes, case.plan.features)
    nodes = 1 if case.target == "model" else 3 if case.seed % 4 else 4
    return Setup.named(case.seed, nodes, str(case.scenario)) if case.scenario else Setup.draw(case.seed, nodes)


def generator_of(case: Case) -> Generator:
    """Return a new generator of a case's steps."""
    setup, plan = setup_of(case), case.plan
    if plan is None:
        return Generator(setup)
    goals = set(map(Goal._make, plan.goals))
    generator = DirectedGenerator(setup, goals, plan.known_errors) if goals else Generator(setup, plan.steps or STEPS)
    generator.forks = plan.forks
    return generator


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run a case's sequence against the reference model, write the run directory, and return the checked result."""
    if case.backend != "sim":
        system = SequenceSystem.of(setup_of(case))
        scenario = system.bound(Scenario("", "", seed=case.seed))
        return RunResult(verdict=asyncio.run(run(system, scenario, run_paths, backend=case.backend)))
    result = run_sequence(setup_of(case), generator := generator_of(case), run_paths)
    goals = frozenset((first, second) for first, second in reached_by(result, generator.used))
    actions = (each.step.operation for each in result.observed if each.step.api == "operator")
    exercised = frozenset((*result.setup.features, *actions))
    if not result.setup.is_traced or not run_paths.run.exists():
        run_paths.run.unlink(missing_ok=True)  # there is nothing for TLC
        return replace(
            RunResult.of([result.failure] if result.failure else [], +result.counts), exercised=exercised, goals=goals
        )
    (verdict, reached), faults = check_run(run_paths), read_faults(run_paths)
    return RunResult(
        verdict=verdict,
        counts={**+result.counts, "events": verdict.events},
        injected=Counter(fault.kind for fault in faults),
        effective=Counter(fault.kind for fault in faults if fault.took_effect),
        reached=reached,
        exercised=exercised,
        goals=goals,
    )


def shrunk_test(case: Case) -> str:
    """Return the source of a short test that fails like this case, or "" if the case passes."""
    result = check_sequence(setup_of(case), generator_of(case))
    return shrink(result).as_test() if result.failure else ""
