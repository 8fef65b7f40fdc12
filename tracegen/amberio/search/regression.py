"""Turns a failing simulated run into a regression test: a small pytest module that fails until the bug is fixed.

The module lists the run's steps wherever the target has any, so that it outlives changes of the generators:

- A sequence of the reference model becomes its shrunk list of requests and operator actions.
- A cluster's scenario becomes its shrunk list of operations and faults.
- If clients choose their operations while they run (`cache`, `volumes`), only the scenario's faults are reduced.
- The other targets are single scripts that a seed varies. Their test names the script and the seed.
"""

import re
import runpy
import tempfile
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import chdir, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from tracegen.amberio.cluster.checking import own_cpu_s
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.shrink.shrinking import BUDGET_S, shrink
from tracegen.amberio.search.tally import failure_lines
from tracegen.amberio.sequences.workload import TEST_FILE
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target
from tracegen.core.ddmin import ddmin
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.runner.scenario_file import to_toml

RUNS: Final = Path("runs/regressions")
"""The directory in which a regression test keeps its run if it fails."""
COMMENT_COLUMNS: Final = 118


def replay_seed(target: str, seed: int, scenario: str | AmberioScenario = "") -> None:
    """Simulate one seed of a target, and assert that the run passes. Generated regression tests call this.

    Args:
        target: The name of the simulator target.
        seed: The seed of the run.
        scenario: A scenario or its name, or "" to let the seed decide.

    Raises:
        AssertionError: The run failed. The message lists the first findings.
    """
    result = run_case(Case(seed, target, scenario), RUNS, mutants_here())
    if result.found:
        raise AssertionError("\n".join(failure_lines(result)))


def replay_scenario(target: str, text: str) -> None:
    """Simulate a scenario, given as TOML text, on a target, and assert that the run passes.

    Raises:
        AssertionError: The run failed. The message lists the first findings.
    """
    with tempfile.TemporaryDirectory() as scratch:
        (file := Path(scratch, "scenario.toml")).write_text(text, encoding="utf-8")
        scenario = scenarios.load(file)
    replay_seed(target, scenario.seed, scenario)


def write_test(case: Case, result: RunResult, directory: Path, source: str = "") -> Path:
    """Write a pytest module that reproduces a failing run into `directory`, and return the module's path.

    `source` is the code of a shrunk test. If it is "", the test repeats the whole run.
    """
    source = source or _whole_source(case, result)
    finding = "".join(filter(str.isprintable, result.headline))
    lines = [f"`tracegen search` found this in {case.name}:", *textwrap.wrap(finding, COMMENT_COLUMNS, max_lines=4)]
    file = directory / f"test_{re.sub('[^a-z0-9]', '_', case.name.lower())}.py"
    # The first two lines are fixed, because Python would read a finding with "coding:" there as an encoding.
    file.write_text(
        "# A regression test.\n" + "".join(f"# {line}\n" for line in lines) + "\n" + source, encoding="utf-8"
    )
    return file


def shrunk_source(case: Case, result: RunResult) -> str:
    """Shrink a failing run, and return the source of a small regression test for it, or "" if none was found.

    The test has been run once and seen to fail. The calling process must have the same mutants as the run.
    """
    return next((source for source in _candidates(case, result) if source and failure_of(source)), "")


def failure_of(source: str) -> str:
    """Execute the only test in a regression module's source. Return its message, which is empty if it passes."""
    with tempfile.TemporaryDirectory() as scratch:
        (file := Path(scratch, "regression.py")).write_text(source, encoding="utf-8")
        (test,) = (value for name, value in runpy.run_path(str(file)).items() if name.startswith("test_"))
        try:
            with chdir(scratch):
                test()
        except AssertionError as error:
            return str(error) or repr(error)
    return ""


def _whole_source(case: Case, result: RunResult) -> str:
    """Return a test of a whole run. It lists the steps or the scenario, if any, so that it needs no generator."""
    if result.kept and (steps := Path(result.kept, TEST_FILE)).exists():
        return steps.read_text(encoding="utf-8")
    scenario = case.scenario or find_target(case.target).drawn_scenario(case.seed)
    if isinstance(scenario, AmberioScenario):
        return _scenario_source(case.target, replace(scenario, seed=case.seed))
    imports, arguments = f"from {__name__} import replay_seed\n", f"{case.target!r}, {case.seed}"
    if case.scenario:
        arguments += f", {case.scenario!r}"
    return f"{imports}\n\ndef test_seed() -> None:\n    replay_seed({arguments})\n"


def _candidates(case: Case, result: RunResult) -> Iterator[str]:
    """Yield the sources of possible tests, the smallest first."""
    target = find_target(case.target)
    yield target.shrunk_test(case)
    if target.generator and result.kept and not result.is_crash:
        with suppress(HarnessError):  # the run cannot be repeated operation by operation
            yield _scenario_source(case.target, shrink(RunPaths(Path(result.kept))).scenario)
    scenario = case.scenario or target.drawn_scenario(case.seed)
    if isinstance(scenario, AmberioScenario):
        yield _scenario_source(case.target, _with_fewer_faults(case, replace(scenario, seed=case.seed), result))


def _with_fewer_faults(case: Case, scenario: AmberioScenario, result: RunResult) -> AmberioScenario:
    end_s = own_cpu_s() + BUDGET_S

    def still_fails(faults: Sequence[FaultSpec]) -> bool:
        if own_cpu_s() >= end_s:
            return False
        with tempfile.TemporaryDirectory() as runs:
            again = run_case(
                replace(case, scenario=replace(scenario, faults=tuple(faults))), Path(runs), mutants_here()
            )
        return not again.verdict.findings.keys().isdisjoint(result.verdict.findings)

    return replace(scenario, faults=ddmin(scenario.faults, still_fails))


def _scenario_source(target: str, scenario: AmberioScenario) -> str:
    text = to_toml(replace(scenario, description="A failure that `tracegen search` found."))
    return (
        f"from {__name__} import replay_scenario\n\nSCENARIO = r'''\n{text}'''\n\n\n"
        f"def test_scenario() -> None:\n    replay_scenario({target!r}, SCENARIO)\n"
    )
