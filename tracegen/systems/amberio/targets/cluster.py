"""Runs a scenario on a whole cluster. A simulated run gets the fast checks (`watch`), one on real nodes TLC."""

import asyncio
from collections import Counter

from checker.verdict import run_check
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants.process import mutants_here
from tracegen.runner.backends import check_backend
from tracegen.runner.checking import verify
from tracegen.runner.report import read_faults
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio import simulator
from tracegen.systems.amberio.system import execute_on
from tracegen.systems.amberio.targets.case import Case, RunResult
from tracegen.systems.amberio.watch.check import check_run


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Execute the run, write its directory, and check it."""
    scenario = scenarios.find(case.scenario) if isinstance(case.scenario, str) else case.scenario
    check_backend(case.backend, scenario)
    if case.backend != "sim":
        asyncio.run(execute_on(case.backend, scenario, case.seed, run_paths, mutants=mutants_here()))
        verdict = asyncio.run(verify(run_paths))
        return RunResult(verdict=verdict, counts={"events": verdict.events})
    try:
        report = simulator.simulate(scenario, case.seed, run_paths, mutants=mutants_here())
        verdict, reached = check_run(run_paths)
    except HarnessError as error:
        return RunResult.of([str(error)])  # in virtual time no machine is too busy, so the server is to blame
    injections = read_faults(run_paths)
    return RunResult(
        verdict=verdict.extended(run_check((), report.inadequate)),
        counts={"operations": report.operations["total"], "events": verdict.events},
        injected=Counter(injection.kind for injection in injections),
        effective=Counter(injection.kind for injection in injections if injection.took_effect),
        reached=reached,
    )
