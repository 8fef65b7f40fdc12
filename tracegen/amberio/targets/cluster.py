"""Runs a scenario on a whole cluster, simulated or real, and checks the run."""

import asyncio
from collections import Counter

from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.system import execute_on
from tracegen.amberio.targets import simulator
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.backends import check_backend
from tracegen.runner.checking import verify
from tracegen.runner.report import read_faults


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run a case's scenario on a simulated or real cluster, write the run directory, and return the checked result."""
    scenario = scenarios.find(case.scenario) if isinstance(case.scenario, str) else case.scenario
    check_backend(case.backend, scenario)
    if case.backend != "sim":
        asyncio.run(execute_on(case.backend, scenario, case.seed, run_paths, mutants=mutants_here()))
        verdict = asyncio.run(verify(run_paths))
        return RunResult(verdict=verdict, counts={"events": verdict.events})
    try:
        report = simulator.simulate(scenario, case.seed, run_paths, mutants=mutants_here())
    except HarnessError as error:
        return RunResult.of([str(error)])  # in virtual time no machine is too busy, so the server is to blame
    verdict, reached = check_run(run_paths)
    injections = read_faults(run_paths)
    return RunResult(
        verdict=verdict,
        counts={"operations": report.operations["total"], "events": verdict.events},
        injected=Counter(injection.kind for injection in injections),
        effective=Counter(injection.kind for injection in injections if injection.took_effect),
        reached=reached,
    )
